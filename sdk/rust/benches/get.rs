//! Measures a cached `get`. The target is one microsecond.

#![allow(clippy::print_stdout, reason = "a benchmark prints its results")]

use std::hint::black_box;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Instant;

use keyward_client::{Client, Credential, Login};

const REFERENCE: &str = "secret/prod/app/db#password";
const CALLS: u32 = 500_000;
const SAMPLES: usize = 9;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = format!("http://{}", listener.local_addr()?);
    std::thread::spawn(move || listener.incoming().try_for_each(|stream| respond(&stream?)));
    let login = Login::token(Credential::text("token"));
    let client = Client::builder().environment([("KEYWARD_ADDR", address)]).login(login).build()?;
    client.get(REFERENCE)?;

    let mut times = Vec::new();
    for _ in 0..SAMPLES {
        let started = Instant::now();
        for _ in 0..CALLS {
            black_box(client.get(black_box(REFERENCE))?.reveal()?);
        }
        times.push(started.elapsed() / CALLS);
    }
    times.sort();
    println!("cached get and reveal: median {:?}, slowest sample {:?}", times[SAMPLES / 2], times[SAMPLES - 1]);
    Ok(())
}

/// Answers the one read that fills the cache, and refuses everything else.
fn respond(mut stream: &TcpStream) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream);
    let head: Vec<_> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    reader.read_exact(&mut vec![0; length.unwrap_or(0)])?;
    let (status, body) = match head.first() {
        Some(line) if line.contains("/secrets/read") => (200, r#"{"version":1,"data":{"password":"s3cr3t"}}"#),
        _ => (404, r#"{"errors":[]}"#),
    };
    write!(stream, "HTTP/1.1 {status} \r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len())
}
