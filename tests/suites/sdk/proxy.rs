//! An HTTP/1.1 proxy in front of each node, which records requests and injects faults.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use keyward_tests::suite;
use serde_json::Value;

pub(crate) const READ: &str = "secrets/read";
pub(crate) const EVENTS: &str = "events";

/// The proxies of a cluster. They last until the process ends.
#[derive(Clone)]
pub(crate) struct Proxy {
    /// The URLs, by the number of the node.
    pub(crate) urls: Vec<String>,
    state: Arc<Mutex<State>>,
}

/// A treatment of one request.
#[derive(Clone)]
pub(crate) enum Fault {
    /// Closes the connection, and forwards nothing.
    Cut,
    /// Forwards the request late.
    Delay(Duration),
    /// Forwards the request, and closes the connection when the response arrives.
    LoseResponse,
    /// Sends this text, and closes the connection.
    Answer(String),
    /// Sends this text, and then nothing.
    Stall(String),
    /// Sends this text, and then spaces without end.
    Trickle(String),
}

/// A request, and as much of its response as has arrived.
#[derive(Clone, Default)]
pub(crate) struct Exchange {
    pub(crate) node: usize,
    /// The path below `/v1/`, without the query.
    pub(crate) path: String,
    pub(crate) body: Value,
    head: String,
    response: String,
}

type Rule = Box<dyn FnMut(&Exchange) -> Option<Fault> + Send>;

#[derive(Default)]
struct State {
    nodes: Vec<String>,
    rule: Option<Rule>,
    records: Vec<Arc<Mutex<Record>>>,
}

struct Record {
    exchange: Exchange,
    client: Arc<TcpStream>,
    delivery: Delivery,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Delivery {
    Forward,
    Discard,
    Close,
}

impl Proxy {
    /// Listens before the nodes start, because their configuration names the URLs.
    pub(crate) fn listen(nodes: usize) -> Self {
        let state: Arc<Mutex<State>> = Arc::default();
        let listen = |node| {
            let (listener, state) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::clone(&state));
            let url = format!("http://{}", listener.local_addr().unwrap());
            thread::spawn(move || {
                for client in listener.incoming().flatten() {
                    let state = Arc::clone(&state);
                    thread::spawn(move || serve(&state, node, &Arc::new(client)).ok());
                }
            });
            url
        };
        Self { urls: (0..nodes).map(listen).collect(), state }
    }

    /// Sets the URLs of the nodes.
    pub(crate) fn forward_to<'a>(&self, nodes: impl Iterator<Item = &'a str>) {
        self.state.lock().unwrap().nodes = nodes.map(|url| url.trim_start_matches("http://").to_owned()).collect();
    }

    /// Lets `rule` choose the fault of each later request.
    pub(crate) fn inject(&self, rule: impl FnMut(&Exchange) -> Option<Fault> + Send + 'static) {
        self.state.lock().unwrap().rule = Some(Box::new(rule));
    }

    /// Applies `fault` to all later requests whose path contains `part`.
    pub(crate) fn always(&self, part: &'static str, fault: Fault) {
        self.inject(move |request| request.path.contains(part).then(|| fault.clone()));
    }

    /// Applies `fault` to the next request whose path contains `part`.
    pub(crate) fn once(&self, part: &'static str, fault: Fault) {
        let mut fault = Some(fault);
        self.inject(move |request| fault.take_if(|_| request.path.contains(part)));
    }

    /// Forwards all later requests.
    pub(crate) fn restore(&self) {
        self.state.lock().unwrap().rule = None;
    }

    /// Cuts the event streams and all later requests.
    pub(crate) fn outage(&self) {
        self.always("", Fault::Cut);
        self.each_stream(|record| record.client.shutdown(Shutdown::Both).unwrap_or(()));
    }

    /// Keeps the event streams open, and discards their data.
    pub(crate) fn stall_streams(&self) {
        self.each_stream(|record| record.delivery = Delivery::Discard);
    }

    /// Removes the rule, and forgets all requests.
    pub(crate) fn reset(&self) {
        self.restore();
        self.state.lock().unwrap().records.clear();
    }

    /// The requests so far whose path contains `part`.
    pub(crate) fn seen(&self, part: &str) -> Vec<Exchange> {
        let state = self.state.lock().unwrap();
        let exchanges = state.records.iter().map(|record| record.lock().unwrap().exchange.clone());
        exchanges.filter(|exchange| exchange.path.contains(part)).collect()
    }

    /// The number of those that a node has answered with success.
    pub(crate) fn successes(&self, part: &str) -> usize {
        self.seen(part).iter().filter(|exchange| exchange.is_success()).count()
    }

    /// The number of attempts to read a URI that contains `reference`.
    pub(crate) fn reads(&self, reference: &str) -> usize {
        self.seen(READ)
            .iter()
            .filter(|read| read.body["uri"].as_str().is_some_and(|uri| uri.contains(reference)))
            .count()
    }

    /// All tokens, login secrets, grant handles and passwords that have passed.
    pub(crate) fn credentials(&self) -> Vec<String> {
        let mut found = Vec::new();
        for exchange in self.seen("") {
            found.extend(exchange.token().map(str::to_owned));
            let (body, answer) = (&exchange.body, exchange.answer());
            let members = [
                &body["secret_id"],
                &body["jwt"],
                &answer["auth"]["client_token"],
                &answer["handle"],
                &answer["data"]["password"],
            ];
            found.extend(members.into_iter().filter_map(Value::as_str).map(str::to_owned));
        }
        found.retain(|credential| !credential.is_empty());
        found
    }

    fn each_stream(&self, change: impl Fn(&mut Record)) {
        for record in &self.state.lock().unwrap().records {
            let mut record = record.lock().unwrap();
            if record.exchange.path == EVENTS {
                change(&mut record);
            }
        }
    }
}

impl Exchange {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(':'));
        headers.find(|(given, _)| given.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
    }

    pub(crate) fn token(&self) -> Option<&str> {
        self.header("x-vault-token").or_else(|| self.header("authorization")?.split(' ').nth(1))
    }

    pub(crate) fn is_success(&self) -> bool {
        self.response.starts_with("HTTP/1.1 2")
    }

    /// The JSON of the response, or null.
    fn answer(&self) -> Value {
        self.response.split_once("\r\n\r\n").and_then(|(_, body)| serde_json::from_str(body).ok()).unwrap_or_default()
    }

    /// One line for the report of a failure.
    pub(crate) fn summary(&self) -> String {
        let status = self.response.split(' ').nth(1).unwrap_or("no response of the node");
        let (uri, answer) = (self.body["uri"].as_str().unwrap_or_default(), self.answer());
        format!("node {} {} {uri}: {status} {}", self.node, self.path, answer["code"].as_str().unwrap_or_default())
    }
}

/// The text of a complete response. Further header lines may follow the status, each after `\r\n`.
pub(crate) fn response(status: &str, content_type: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "HTTP/1.1 {status}\r\ncontent-type: {content_type}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
    )
}

fn serve(state: &Mutex<State>, node: usize, client: &Arc<TcpStream>) -> io::Result<()> {
    let address = state.lock().unwrap().nodes.get(node).cloned().ok_or(io::ErrorKind::NotConnected)?;
    let server = TcpStream::connect(address)?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let current = Mutex::new(None);
    let close = || [&server, &**client].into_iter().for_each(|socket| socket.shutdown(Shutdown::Both).unwrap_or(()));
    thread::scope(|scope| {
        scope.spawn(|| {
            carry_responses(&server, client, &current).ok();
            close();
        });
        carry_requests(state, node, client, &server, &current).ok();
        close();
    });
    Ok(())
}

/// The record of the latest request on a connection.
type Current = Mutex<Option<Arc<Mutex<Record>>>>;

fn carry_requests(
    state: &Mutex<State>,
    node: usize,
    client: &Arc<TcpStream>,
    mut server: &TcpStream,
    current: &Current,
) -> io::Result<()> {
    let (mut reader, mut writer) = (BufReader::new(&**client), &**client);
    loop {
        let (exchange, bytes) = read_request(&mut reader, node)?;
        let mut shared = state.lock().unwrap();
        let fault = shared.rule.as_mut().and_then(|rule| rule(&exchange));
        let delivery = if matches!(fault, Some(Fault::LoseResponse)) { Delivery::Close } else { Delivery::Forward };
        let record = Arc::new(Mutex::new(Record { exchange, client: Arc::clone(client), delivery }));
        shared.records.push(Arc::clone(&record));
        drop(shared);
        *current.lock().unwrap() = Some(record);
        match fault {
            None | Some(Fault::LoseResponse) => server.write_all(&bytes)?,
            Some(Fault::Delay(delay)) => {
                suite::rest(delay);
                server.write_all(&bytes)?;
            }
            Some(Fault::Cut) => return Ok(()),
            Some(Fault::Answer(text)) => return writer.write_all(text.as_bytes()),
            Some(Fault::Stall(text)) => writer.write_all(text.as_bytes())?,
            Some(Fault::Trickle(text)) => {
                writer.write_all(text.as_bytes())?;
                loop {
                    suite::rest(Duration::from_millis(50));
                    writer.write_all(b" ")?;
                }
            }
        }
    }
}

fn carry_responses(mut server: &TcpStream, mut client: &TcpStream, current: &Current) -> io::Result<()> {
    let mut buffer = vec![0; 16 << 10];
    while let count @ 1.. = server.read(&mut buffer)? {
        let Some(record) = current.lock().unwrap().clone() else { break };
        let mut record = record.lock().unwrap();
        record.exchange.response.push_str(&String::from_utf8_lossy(&buffer[..count]));
        let delivery = record.delivery;
        drop(record);
        match delivery {
            Delivery::Forward => client.write_all(&buffer[..count])?,
            Delivery::Discard => {}
            Delivery::Close => break,
        }
    }
    Ok(())
}

/// Returns the next request, and its bytes.
fn read_request(reader: &mut BufReader<&TcpStream>, node: usize) -> io::Result<(Exchange, Vec<u8>)> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let path = head.split([' ', '?']).nth(1).unwrap_or_default().trim_start_matches("/v1/").to_owned();
    let mut exchange = Exchange { node, path, head, ..Exchange::default() };
    assert_eq!(exchange.header("transfer-encoding"), None, "the proxy needs the length of {}", exchange.path);
    let mut body = vec![0; exchange.header("content-length").map_or(0, |length| length.parse().unwrap())];
    reader.read_exact(&mut body)?;
    exchange.body = serde_json::from_slice(&body).unwrap_or_default();
    let bytes = [exchange.head.as_bytes(), &body].concat();
    Ok((exchange, bytes))
}
