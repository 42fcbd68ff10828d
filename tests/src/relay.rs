//! A client of `POST /v1/execute/stream` that writes and reads the frames itself.

use std::io::{self, BufRead as _, BufReader, Read, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::{Value, json};

use crate::client::Client;
use crate::target::Target;

/// The placeholder of the slot `key` in [`head`].
pub const PLACEHOLDER: &str = "placeholder-0123456789";

const WAIT_MAX: Duration = Duration::from_secs(30);

/// The head of a request without a body, with the placeholder of `uri` as its bearer token.
pub fn head(uri: &str, method: &str, url: &str) -> Value {
    json!({
        "slots": {"key": {"uri": uri, "placeholder": PLACEHOLDER}},
        "method": method,
        "url": url,
        "headers": [["authorization", format!("Bearer {PLACEHOLDER}")]],
        "body_bytes": 0,
    })
}

/// Like [`head`], for a `POST` with a body of unknown length.
pub fn post(uri: &str, url: &str) -> Value {
    let mut head = head(uri, "POST", url);
    head["body_bytes"] = Value::Null;
    head
}

/// Like [`head`], for the handshake of a WebSocket.
pub fn handshake(uri: &str, url: &str) -> Value {
    let mut head = head(uri, "GET", url);
    let more =
        [["connection", "upgrade"], ["upgrade", "websocket"], ["sec-websocket-extensions", "permessage-deflate"]];
    head["headers"].as_array_mut().unwrap().extend(more.map(|pair| json!(pair)));
    head["body_bytes"] = Value::Null;
    head
}

/// A WebSocket frame as a server sends it, with a text of at most 125 bytes.
pub fn socket_frame(first: u8, text: &str) -> Vec<u8> {
    [&[first, u8::try_from(text.len()).unwrap()], text.as_bytes()].concat()
}

/// Stores `value` at `path` of a KV v2 mount, with a rule for a bearer token at `target` that also has the members of
/// `more`. Returns the URI of the value.
pub fn allow(root: &mut Client, (mount, path): (&str, &str), value: &str, target: &Target, more: &Value) -> String {
    root.post(&format!("{mount}/data/{path}"), &json!({"data": {"value": value}})).expect(200);
    let mut rule = json!({
        "scheme": target.scheme(), "host": "127.0.0.1", "host_ip": true, "port": target.port(),
        "network": "private", "cidrs": ["127.0.0.1/32"], "placements": ["header:authorization"],
    });
    if target.scheme() == "https" {
        rule["tls"] = json!({"ca_pem": target.ca_pem()});
    }
    rule.as_object_mut().unwrap().extend(more.as_object().cloned().unwrap_or_default());
    root.put(&format!("sys/egress/{mount}/{path}"), &json!({"rules": [rule]})).expect(200);
    format!("keyward+kv2://{mount}/{path}#value")
}

/// One relayed request on a connection of its own. Dropping it disconnects.
pub struct Exchange {
    /// Sends the frames after the head.
    pub writer: Writer,
    reader: Chunks,
    /// The server's status, once its headers are read.
    status: Option<u16>,
}

/// The sending side of an [`Exchange`].
pub struct Writer(TcpStream);

/// A frame of the response. Pings are skipped.
#[derive(Debug, PartialEq, Eq)]
pub enum Frame {
    /// The target's status and headers.
    Head(Value),
    /// A piece of the body.
    Data(Vec<u8>),
    /// The trailers.
    Trailers(Value),
    /// The end.
    End,
    /// An error frame, or the problem document of a refusal.
    Error(Value),
    /// The response stopped without an end or an error.
    Broken,
}

/// The rest of a response.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The head; null if there was none.
    pub head: Value,
    /// The data.
    pub body: Vec<u8>,
    /// The trailers; null if there were none.
    pub trailers: Value,
    /// The error; null if the response is complete.
    pub error: Value,
}

impl Exchange {
    /// Connects to the server at `http://host:port` and sends the head, and the end if the head states no body.
    pub fn open(address: &str, token: &str, head: &Value) -> Self {
        let mut exchange = Self::connect(address, token);
        exchange.writer.frame(b'H', head.to_string().as_bytes()).unwrap();
        if head["body_bytes"] == 0 {
            exchange.writer.end();
        }
        exchange
    }

    /// Like [`Exchange::open`], without any frame.
    pub fn connect(address: &str, token: &str) -> Self {
        let host = address.strip_prefix("http://").expect("an address with http://").trim_end_matches('/');
        let mut socket = TcpStream::connect(host).unwrap();
        socket.set_nodelay(true).unwrap();
        socket.set_read_timeout(Some(WAIT_MAX)).unwrap();
        let start = format!(
            "POST /v1/execute/stream HTTP/1.1\r\nHost: {host}\r\nX-Vault-Token: {token}\r\n\
             Content-Type: application/vnd.keyward.relay\r\nTransfer-Encoding: chunked\r\n\r\n"
        );
        socket.write_all(start.as_bytes()).unwrap();
        let reader = Chunks { socket: BufReader::new(socket.try_clone().unwrap()), remaining: 0 };
        Self { writer: Writer(socket), reader, status: None }
    }

    /// Waits for the server's own response.
    ///
    /// # Errors
    /// The problem document, if the server refuses the call.
    pub fn permitted(&mut self) -> Result<(), Value> {
        if self.status.is_some() {
            return Ok(());
        }
        let lines: Vec<_> =
            self.reader.socket.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
        self.status = lines[0].split(' ').nth(1).and_then(|status| status.parse().ok());
        if self.status == Some(200) {
            return Ok(());
        }
        let length = lines.iter().find_map(|line| line.strip_prefix("content-length: ")).expect("a length");
        let mut body = vec![0; length.parse().unwrap()];
        self.reader.socket.read_exact(&mut body).unwrap();
        Err(serde_json::from_slice(&body).unwrap())
    }

    /// Waits for the next frame.
    pub fn frame(&mut self) -> Frame {
        if let Err(problem) = self.permitted() {
            return Frame::Error(problem);
        }
        let mut read = || -> io::Result<(u8, Vec<u8>)> {
            let mut prefix = [0; 5];
            self.reader.read_exact(&mut prefix)?;
            let [kind, length @ ..] = prefix;
            let mut payload = vec![0; u32::from_be_bytes(length) as usize];
            self.reader.read_exact(&mut payload)?;
            Ok((kind, payload))
        };
        let json = |payload: Vec<u8>| serde_json::from_slice(&payload).unwrap();
        loop {
            return match read() {
                Ok((b'P', _)) => continue,
                Ok((b'H', payload)) => Frame::Head(json(payload)),
                Ok((b'D', payload)) => Frame::Data(payload),
                Ok((b'T', payload)) => Frame::Trailers(json(payload)),
                Ok((b'E', _)) => Frame::End,
                Ok((b'X', payload)) => Frame::Error(json(payload)),
                Ok((kind, _)) => panic!("a frame of the kind {kind}"),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => panic!("no frame within {WAIT_MAX:?}"),
                Err(_) => Frame::Broken,
            };
        }
    }

    /// Waits for the head, and returns the target's status.
    pub fn status(&mut self) -> u64 {
        match self.frame() {
            Frame::Head(head) => head["status"].as_u64().unwrap(),
            other => panic!("no head: {other:?}"),
        }
    }

    /// Waits for exactly this data, in any pieces.
    pub fn expect_data(&mut self, expected: &str) {
        let mut received = Vec::new();
        while received.len() < expected.len() {
            match self.frame() {
                Frame::Data(data) => received.extend(data),
                other => panic!("no data: {other:?}"),
            }
        }
        assert_eq!(String::from_utf8_lossy(&received), expected);
    }

    /// Reads to the end. A response that breaks off has the code `BROKEN`.
    pub fn finish(mut self) -> Outcome {
        let mut outcome = Outcome::default();
        loop {
            match self.frame() {
                Frame::Head(head) => outcome.head = head,
                Frame::Data(data) => outcome.body.extend(data),
                Frame::Trailers(trailers) => outcome.trailers = trailers,
                Frame::End => return outcome,
                Frame::Error(error) => return Outcome { error, ..outcome },
                Frame::Broken => return Outcome { error: json!({"code": "BROKEN"}), ..outcome },
            }
        }
    }
}

impl Writer {
    /// Sends one frame.
    ///
    /// # Errors
    /// The connection is closed, or the write timed out.
    pub fn frame(&mut self, kind: u8, payload: &[u8]) -> io::Result<()> {
        let (size, length) = (format!("{:x}\r\n", payload.len() + 5), u32::try_from(payload.len()).unwrap());
        self.0.write_all(&[size.as_bytes(), &[kind], &length.to_be_bytes(), payload, b"\r\n"].concat())
    }

    /// Sends data.
    pub fn data(&mut self, data: impl AsRef<[u8]>) {
        self.frame(b'D', data.as_ref()).unwrap();
    }

    /// Sends data until the other side has taken none for `pause`, and returns its size. No frame can follow.
    pub fn fill(&mut self, pause: Duration) -> usize {
        self.0.set_write_timeout(Some(pause)).unwrap();
        let piece = vec![b'x'; 1 << 16];
        (0..4096).take_while(|_| self.frame(b'D', &piece).is_ok()).count() * piece.len()
    }

    /// Sends the end frame, and ends the request.
    pub fn end(&mut self) {
        self.0.write_all(b"5\r\nE\0\0\0\0\r\n0\r\n\r\n").unwrap();
    }

    /// Ends the request without an end frame.
    pub fn cut(&mut self) {
        self.0.write_all(b"0\r\n\r\n").unwrap();
    }
}

impl Outcome {
    /// The code of the error; empty if the response is complete.
    pub fn code(&self) -> &str {
        self.error["code"].as_str().unwrap_or_default()
    }

    /// The first value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.head["headers"].as_array()?.iter().find(|pair| pair[0] == name)?[1].as_str()
    }

    /// The body of a response that must be complete.
    pub fn text(&self) -> String {
        assert!(self.error.is_null(), "{}", self.error);
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

/// Removes the chunked coding of HTTP/1.1.
struct Chunks {
    socket: BufReader<TcpStream>,
    remaining: usize,
}

impl Read for Chunks {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.remaining == 0 {
            let mut line = String::new();
            if self.socket.read_line(&mut line)? == 0 || line.trim() == "0" {
                return Ok(0);
            }
            self.remaining = usize::from_str_radix(line.trim(), 16).unwrap_or_default();
        }
        let wanted = buffer.len().min(self.remaining);
        let count = self.socket.read(&mut buffer[..wanted])?;
        self.remaining -= count;
        Ok(count)
    }
}
