//! A server whose responses the test writes one by one, and a clock that only the test moves.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant, SystemTime};

use serde_json::{Value, json};

use crate::{Builder, Client, Clock, Credential, Login, Result, Secret};

pub(super) const REFERENCE: &str = "secret/app/db#password";
pub(super) const URI: &str = "keyward+kv2://secret/app/db";
pub(super) const PATIENCE: Duration = Duration::from_secs(20);

/// Monotonic and wall seconds.
#[derive(Default)]
pub(super) struct TestClock(Mutex<(u64, i64)>);

impl TestClock {
    pub(super) fn shift(&self, monotonic: u64, wall: i64) {
        let mut now = self.0.lock().unwrap();
        *now = (now.0 + monotonic, now.1 + wall);
    }

    pub(super) fn advance(&self, seconds: u32) {
        self.shift(seconds.into(), seconds.into());
    }
}

impl Clock for TestClock {
    fn monotonic(&self) -> Duration {
        Duration::from_secs(self.0.lock().unwrap().0)
    }

    fn wall(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000_u64.saturating_add_signed(self.0.lock().unwrap().1))
    }
}

/// A request that waits for its response. Dropping it closes the connection.
pub(super) struct Pending {
    head: Vec<String>,
    pub(super) body: Value,
    stream: TcpStream,
}

impl Pending {
    fn read(stream: TcpStream) -> Option<Self> {
        let mut reader = BufReader::new(stream.try_clone().ok()?);
        let head = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let request = Self { head, body: Value::Null, stream };
        let mut body = vec![0; request.header("content-length").map_or(0, |length| length.parse().unwrap())];
        reader.read_exact(&mut body).ok()?;
        (!request.head.is_empty()).then(|| Self { body: serde_json::from_slice(&body).unwrap_or_default(), ..request })
    }

    fn path(&self) -> &str {
        self.head[0].split(' ').nth(1).unwrap().strip_prefix("/v1/").unwrap()
    }

    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.head.iter().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    pub(super) fn write(&mut self, text: &str) {
        self.stream.write_all(text.as_bytes()).ok();
    }

    pub(super) fn respond_text(mut self, status: u16, body: &str) {
        self.write(&format!("HTTP/1.1 {status} \r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len()));
    }

    pub(super) fn respond(self, body: &Value) {
        self.respond_text(200, &body.to_string());
    }

    pub(super) fn refuse(self, status: u16, code: &str) {
        self.respond_text(status, &json!({ "code": code, "title": "Refused" }).to_string());
    }

    pub(super) fn give_version(self, version: u64) {
        self.respond(&json!({ "version": version, "data": { "password": format!("hunter{version}") } }));
    }

    pub(super) fn give_token(self, token: &str, ttl: u64) {
        self.respond(&json!({ "auth": { "client_token": token, "lease_duration": ttl, "renewable": true } }));
    }

    pub(super) fn send_event(&mut self, id: u64, data: &Value) {
        self.write(&format!("id: {id}\ndata: {data}\n\n"));
    }
}

pub(super) struct Server {
    address: String,
    pub(super) clock: Arc<TestClock>,
    /// The TTL with which a lookup of the token is answered.
    pub(super) token_ttl: Arc<AtomicU64>,
    requests: Receiver<Pending>,
    streams: Receiver<Pending>,
    reports: Receiver<Value>,
}

impl Server {
    pub(super) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        let (requests, streams, reports) = (channel(), channel(), channel());
        let senders = (requests.0, streams.0, reports.0);
        let token_ttl = Arc::<AtomicU64>::default();
        let ttl = Arc::clone(&token_ttl);
        thread::spawn(move || {
            for request in listener.incoming().filter_map(|stream| Pending::read(stream.ok()?)) {
                route(request, ttl.load(Relaxed), &senders.0, &senders.1, &senders.2);
            }
        });
        Self { address, clock: Arc::default(), token_ttl, requests: requests.1, streams: streams.1, reports: reports.1 }
    }

    pub(super) fn builder(&self) -> Builder {
        Client::builder()
            .environment([("KEYWARD_ADDR", &self.address)])
            .login(Login::token(Credential::text("s.hunter-token")))
            .timeout(PATIENCE)
            .clock(self.clock.clone())
    }

    pub(super) fn client(&self) -> Client {
        self.builder().build().unwrap()
    }

    /// The next request, which must be for `path`.
    #[track_caller]
    pub(super) fn expect(&self, path: &str) -> Pending {
        let request = self.requests.recv_timeout(PATIENCE).unwrap();
        assert_eq!(request.path(), path);
        request
    }

    #[track_caller]
    pub(super) fn read(&self) -> Pending {
        self.expect("secrets/read")
    }

    #[track_caller]
    pub(super) fn stream(&self) -> Pending {
        self.streams.recv_timeout(PATIENCE).unwrap()
    }

    /// The next report for which `is_wanted` holds.
    #[track_caller]
    pub(super) fn report(&self, is_wanted: impl Fn(&Value) -> bool) -> Value {
        std::iter::from_fn(|| self.reports.recv_timeout(PATIENCE).ok()).find(is_wanted).unwrap()
    }

    pub(super) fn has_new_stream(&self) -> bool {
        self.streams.try_recv().is_ok()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.requests.try_recv().is_err()
    }

    /// Lets the client read version 1.
    pub(super) fn fill(&self, client: &Client) -> Secret {
        let caller = get(client);
        self.read().give_version(1);
        caller.join().unwrap().unwrap()
    }
}

fn route(
    mut request: Pending,
    ttl: u64,
    requests: &Sender<Pending>,
    streams: &Sender<Pending>,
    reports: &Sender<Value>,
) {
    match request.path() {
        "auth/token/lookup-self" => request.respond(&json!({ "data": { "ttl": ttl } })),
        "sys/internal/ui/mounts/secret" => request.respond(&json!({ "data": { "options": { "version": "2" } } })),
        "sdk/report" => {
            reports.send(request.body.take()).ok();
            request.respond_text(204, "");
        }
        "events" => {
            request.write("HTTP/1.1 200 \r\ncontent-type: text/event-stream\r\n\r\nid: 1\n\n");
            streams.send(request).ok();
        }
        _ => drop(requests.send(request)),
    }
}

pub(super) fn spawn<T: Send + 'static>(
    client: &Client,
    call: impl FnOnce(Client) -> T + Send + 'static,
) -> JoinHandle<T> {
    let client = client.clone();
    thread::spawn(move || call(client))
}

pub(super) fn get(client: &Client) -> JoinHandle<Result<Secret>> {
    spawn(client, |client| client.get(REFERENCE))
}

#[track_caller]
pub(super) fn version(caller: JoinHandle<Result<Secret>>) -> u64 {
    caller.join().unwrap().unwrap().version().unwrap()
}

#[track_caller]
pub(super) fn wait_until(condition: impl Fn() -> bool) {
    let started = Instant::now();
    while !condition() {
        assert!(started.elapsed() < PATIENCE, "the condition never held");
        thread::park_timeout(Duration::from_millis(5));
    }
}
