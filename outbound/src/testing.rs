//! A server of the tests' own, which does what a store should not.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

/// What the server does with a request.
pub(crate) enum Does {
    /// Answers with this status and body.
    Answers(u16, String),
    /// Sends these bytes and closes the connection.
    SaysAndCloses(String),
    /// Sends these bytes, and then one after the other.
    Drips(String),
    /// Sends nothing.
    Waits,
}

/// A server that ends with the runtime of its test.
pub(crate) struct Server {
    pub(crate) port: u16,
    seen: Arc<Mutex<Vec<String>>>,
    connections: Arc<Mutex<usize>>,
}

impl Server {
    /// Starts one; `does` is told what is asked, and how many requests came before.
    pub(crate) async fn start(does: impl Fn(&str, usize) -> Does + Send + Sync + 'static) -> Self {
        Self::start_with(None, does).await
    }

    /// The same behind TLS.
    pub(crate) async fn start_with(
        tls: Option<TlsAcceptor>,
        does: impl Fn(&str, usize) -> Does + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = Self { port, seen: Arc::default(), connections: Arc::default() };
        let (does, seen, connections) = (Arc::new(does), Arc::clone(&server.seen), Arc::clone(&server.connections));
        drop(tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                *connections.lock().unwrap() += 1;
                let (tls, does, seen) = (tls.clone(), Arc::clone(&does), Arc::clone(&seen));
                drop(tokio::spawn(async move {
                    match tls {
                        None => talk(stream, &*does, &seen).await,
                        Some(tls) => match tls.accept(stream).await {
                            Ok(stream) => talk(stream, &*does, &seen).await,
                            Err(_) => None,
                        },
                    }
                }));
            }
        }));
        server
    }

    pub(crate) fn address(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// The requests that came, each with its body.
    pub(crate) fn seen(&self) -> Vec<String> {
        self.seen.lock().unwrap().clone()
    }

    pub(crate) fn connections(&self) -> usize {
        *self.connections.lock().unwrap()
    }
}

/// Answers the requests of one connection until it ends.
async fn talk(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    does: &(dyn Fn(&str, usize) -> Does + Send + Sync),
    seen: &Mutex<Vec<String>>,
) -> Option<()> {
    loop {
        let request = request(&mut stream).await?;
        let before = {
            let mut seen = seen.lock().unwrap();
            seen.push(request.clone());
            seen.len() - 1
        };
        match does(&request, before) {
            Does::Answers(status, body) => {
                let head = format!("HTTP/1.1 {status} Some\r\ncontent-length: {}\r\n\r\n", body.len());
                stream.write_all((head + &body).as_bytes()).await.ok()?;
            }
            Does::SaysAndCloses(text) => return stream.write_all(text.as_bytes()).await.ok(),
            Does::Drips(text) => {
                stream.write_all(text.as_bytes()).await.ok()?;
                loop {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                    stream.write_all(b"x").await.ok()?;
                }
            }
            Does::Waits => std::future::pending().await,
        }
    }
}

/// Reads a request with its body; `None` at the end of the connection.
async fn request(stream: &mut (impl AsyncRead + Unpin)) -> Option<String> {
    let mut text = Vec::new();
    loop {
        text.push(stream.read_u8().await.ok()?);
        if text.ends_with(b"\r\n\r\n") {
            break;
        }
    }
    let mut text = String::from_utf8(text).unwrap();
    let length = text.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok()).unwrap_or(0);
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await.ok()?;
    text.push_str(&String::from_utf8(body).unwrap());
    Some(text)
}
