//! Requests as data, and two ways to send them.
//!
//! Vault's error responses have no request id. A cell therefore sends from a loopback address of its own, and finds its
//! audit records by their `source.ip`. The oracle and the fixture reuse their connections.

use std::cell::RefCell;
use std::fmt;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use keyward_tests::client::{Client, Response};
use keyward_tests::cluster::SETTLE_MAX;
use serde_json::Value;
use socket2::{Domain, Socket, Type};

use crate::callers::Login;

/// The event that ends the replay of an event stream. Every watcher gets it, and the fixture causes it last.
const LAST_EVENT: &str = "event: policy_activated";

#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) verb: &'static str,
    /// Path and query.
    pub(crate) target: String,
    pub(crate) headers: Vec<(&'static str, String)>,
    pub(crate) body: Option<Arc<[u8]>>,
}

/// A connection that stays open.
pub(crate) struct Connection {
    address: String,
    client: RefCell<Client>,
}

/// Sends the requests of one cell to one node.
pub(crate) struct Sender<'a> {
    pub(crate) address: &'a str,
    pub(crate) source: Ipv4Addr,
}

impl Request {
    /// `path` is below `/v1/` unless it begins with a slash.
    pub(crate) fn new(verb: &'static str, path: impl AsRef<str>) -> Self {
        let path = path.as_ref();
        let target = if path.starts_with('/') { path.to_owned() } else { format!("/v1/{path}") };
        Self { verb, target, headers: Vec::new(), body: None }
    }

    pub(crate) fn get(path: impl AsRef<str>) -> Self {
        Self::new("GET", path)
    }

    pub(crate) fn post(path: impl AsRef<str>, body: &Value) -> Self {
        Self::new("POST", path).json(body)
    }

    pub(crate) fn json(self, body: &Value) -> Self {
        let kind = if self.verb == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        Self { body: Some(body.to_string().into_bytes().into()), ..self }.header("Content-Type", kind)
    }

    pub(crate) fn header(mut self, name: &'static str, value: &str) -> Self {
        self.headers.push((name, value.to_owned()));
        self
    }

    pub(crate) fn query(mut self, name: &str, value: &str) -> Self {
        let separator = if self.target.contains('?') { '&' } else { '?' };
        let value = value.replace('#', "%23").replace('?', "%3F").replace('=', "%3D");
        self.target += &format!("{separator}{name}={value}");
        self
    }

    pub(crate) fn path(&self) -> &str {
        self.target.split('?').next().unwrap()
    }

    pub(crate) fn body_json(&self) -> Option<Value> {
        serde_json::from_slice(self.body.as_ref()?).ok()
    }
}

impl fmt::Display for Request {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {}", self.verb, self.target)?;
        for (name, value) in self.headers.iter().filter(|(name, _)| *name != "Content-Type") {
            write!(out, " [{name}: {value}]")?;
        }
        match &self.body {
            Some(_) if self.target.starts_with("/v1/sys/restore") => write!(out, " <backup>"),
            Some(body) => write!(out, " {}", String::from_utf8_lossy(body)),
            None => Ok(()),
        }
    }
}

impl Connection {
    pub(crate) fn new(address: &str) -> Self {
        Self { address: address.to_owned(), client: RefCell::new(Client::new(address, "")) }
    }

    pub(crate) fn send(&self, login: &Login, request: &Request) -> Response {
        login.authenticate(&self.address, request, |headers| {
            let sent = self.client.borrow_mut().send(request.verb, &request.target, headers, request.body.as_deref());
            sent.unwrap_or_else(|error| panic!("{request}: {error}"))
        })
    }
}

impl<'a> Sender<'a> {
    pub(crate) fn new(address: &'a str) -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(Ipv4Addr::new(127, 200, 0, 1).to_bits());
        Self { address, source: Ipv4Addr::from_bits(NEXT.fetch_add(1, Ordering::Relaxed)) }
    }

    /// An event stream is read up to [`LAST_EVENT`].
    pub(crate) fn send(&self, login: &Login, request: &Request) -> Response {
        self.send_until(login, request, LAST_EVENT)
    }

    /// An event stream is read up to the first chunk that contains `end`.
    pub(crate) fn send_until(&self, login: &Login, request: &Request, end: &str) -> Response {
        login.authenticate(self.address, request, |headers| {
            self.exchange(request, headers, end).unwrap_or_else(|error| panic!("{request}: {error}"))
        })
    }

    fn exchange(&self, request: &Request, headers: &[(&str, &str)], end: &str) -> std::io::Result<Response> {
        let host = self.address.trim_start_matches("http://");
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.bind(&SocketAddr::from((self.source, 0)).into())?;
        socket.connect(&host.parse::<SocketAddr>().unwrap().into())?;
        let mut stream = TcpStream::from(socket);
        stream.set_read_timeout(Some(SETTLE_MAX))?;

        let mut head = format!("{} {} HTTP/1.1\r\nHost: {host}\r\n", request.verb, request.target);
        for (name, value) in headers {
            head += &format!("{name}: {value}\r\n");
        }
        if let Some(body) = &request.body {
            head += &format!("Content-Length: {}\r\n", body.len());
        }
        stream.write_all(&[head.as_bytes(), b"\r\n", request.body.as_deref().unwrap_or_default()].concat())?;
        read_response(&mut BufReader::new(stream), end)
    }
}

fn read_response(stream: &mut BufReader<TcpStream>, end: &str) -> std::io::Result<Response> {
    let status = read_line(stream)?.split(' ').nth(1).unwrap().parse().unwrap();
    let mut response = Response { status, headers: Vec::new(), body: Vec::new() };
    while let Some((name, value)) = read_line(stream)?.split_once(':') {
        response.headers.push((name.to_owned(), value.trim().to_owned()));
    }
    if let Some(length) = response.header("content-length") {
        response.body = vec![0; length.parse().unwrap()];
        stream.read_exact(&mut response.body)?;
    } else if response.header("transfer-encoding").is_some() {
        loop {
            let size = usize::from_str_radix(&read_line(stream)?, 16).unwrap();
            let mut chunk = vec![0; size + "\r\n".len()];
            stream.read_exact(&mut chunk)?;
            response.body.extend_from_slice(&chunk[..size]);
            if size == 0 || String::from_utf8_lossy(&chunk).contains(end) {
                break;
            }
        }
    }
    Ok(response)
}

fn read_line(stream: &mut BufReader<TcpStream>) -> std::io::Result<String> {
    let mut line = String::new();
    match stream.read_line(&mut line)? {
        0 => Err(std::io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(line.trim_end().to_owned()),
    }
}
