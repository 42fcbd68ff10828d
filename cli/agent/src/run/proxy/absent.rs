//! Takes the place of `start` on Windows, which has no proxy.

use std::net::TcpListener;

use keyward_platform::support::Part;

use super::router::Router;
use super::{Failure, Proxy};

pub(super) fn listen(_: Router, _: Vec<TcpListener>, _: Option<u32>, _: &str) -> Result<Proxy, Failure> {
    Err(Part::Proxy.absence().into())
}
