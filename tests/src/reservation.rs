//! Reservations of ports and address ranges among all test processes of a machine.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{self, UnixListener};

/// Below Linux's ephemeral ports, so that neither an outgoing connection nor a listener on port 0 takes one.
const PORTS: Range<u32> = 20_000..30_000;

/// A number that no other test holds for the same purpose, until this is dropped or the process ends.
pub struct Reservation {
    /// The reserved number.
    pub number: u32,
    /// The kernel gives an abstract socket name to one process at a time, and frees it even after `kill -9`.
    _lock: UnixListener,
}

impl Reservation {
    /// Reserves one of `numbers`.
    pub fn new(purpose: &str, numbers: Range<u32>) -> Self {
        Self::candidates(purpose, numbers).next().unwrap_or_else(|| panic!("every {purpose} is reserved"))
    }

    /// Reserves each free number in turn. The start depends on the process, so that a number is rarely reused at once.
    fn candidates(purpose: &str, numbers: Range<u32>) -> impl Iterator<Item = Self> {
        let first = numbers.start + std::process::id() % (numbers.end - numbers.start);
        (first..numbers.end).chain(numbers.start..first).filter_map(move |number| {
            let name = net::SocketAddr::from_abstract_name(format!("keyward-tests/{purpose}/{number}")).unwrap();
            Some(Self { number, _lock: UnixListener::bind_addr(&name).ok()? })
        })
    }
}

/// A free port on 127.0.0.1, for a program that cannot choose its own or must keep it across restarts.
pub struct Port(Reservation);

impl Port {
    /// Reserves a port.
    pub fn reserve() -> Self {
        let mut ports = Reservation::candidates("port", PORTS).map(Self);
        ports.find(|port| TcpListener::bind(port.address()).is_ok()).expect("a free port")
    }

    /// The address to listen on.
    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, u16::try_from(self.0.number).unwrap()).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_reserved_once() {
        let purpose = format!("test-{}", std::process::id());
        let (first, second) = (Reservation::new(&purpose, 5..7), Reservation::new(&purpose, 5..7));
        assert_eq!(first.number + second.number, 5 + 6);
        assert!(Reservation::candidates(&purpose, 5..7).next().is_none());
    }
}
