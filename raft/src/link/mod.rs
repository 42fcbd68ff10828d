//! The transport between nodes.
//!
//! This crate handles neither addresses nor keys. The caller that starts a node supplies a [`Dialer`], and passes
//! inbound connections to [`Node::accept`](crate::Node::accept) with the ID of the authenticated peer.
//!
//! Modules: `frame` and `message` (wire format), `connect` and `call` (outbound links), `connection_table` (all
//! links), `ping` (round trips), `commits` (commit index throttling), `serve` (inbound links).

pub(crate) mod frame;

pub(crate) mod message;

mod connect;

pub(crate) mod call;

mod connection_table;

mod ping;

mod commits;

mod serve;

mod fuzz;

use std::future::Future;
use std::io;
use std::pin::Pin;

use tokio::io::{AsyncRead, AsyncWrite};

pub(crate) use commits::CommitThrottle;
pub(crate) use connect::connect;
pub(crate) use connection_table::ConnectionTable;
pub use fuzz::fuzz_frames;
pub(crate) use ping::ping_members;
pub(crate) use serve::LinkServer;

/// An authenticated, encrypted byte stream to one other node.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// A connection attempt in progress.
pub type DialFuture<'a> = Pin<Box<dyn Future<Output = io::Result<Box<dyn Connection>>> + Send + 'a>>;

/// Opens connections to other nodes.
pub trait Dialer: Send + Sync + 'static {
    /// Connects to `node` at `address` and verifies its identity. The future runs on the raft thread's runtime and must
    /// not block. It is dropped on timeout.
    fn dial<'a>(&'a self, node: u64, address: &'a str) -> DialFuture<'a>;
}

/// A dialer that always fails, for a standalone node.
#[derive(Clone, Copy, Debug)]
pub struct NoopDialer;

impl Dialer for NoopDialer {
    fn dial<'a>(&'a self, _node: u64, _address: &'a str) -> DialFuture<'a> {
        Box::pin(async { Err(io::Error::new(io::ErrorKind::NotConnected, "this node was started in standalone mode")) })
    }
}
