//! Messages to the service manager; see sd_notify(3).

#[cfg(target_os = "linux")]
mod relay;

use std::ffi::OsStr;
use std::io;

#[cfg(target_os = "linux")]
pub use self::relay::Relay;

const SOCKET_VARIABLE: &str = "NOTIFY_SOCKET";

/// Sends a message, if a service manager listens.
pub fn notify(message: &str) -> io::Result<()> {
    std::env::var_os(SOCKET_VARIABLE).map_or(Ok(()), |socket| send(&socket, message))
}

#[cfg(unix)]
fn send(socket: &OsStr, message: &str) -> io::Result<()> {
    let sender = std::os::unix::net::UnixDatagram::unbound()?;
    sender.send_to_addr(message.as_bytes(), &crate::socket_address(socket)?).map(drop)
}

#[cfg(windows)]
fn send(_socket: &OsStr, _message: &str) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// A relay of a program's messages, which exists only on Linux.
#[cfg(not(target_os = "linux"))]
pub struct Relay(());

#[cfg(not(target_os = "linux"))]
impl Relay {
    /// Returns `None`, since this system has no systemd.
    pub fn start(_restarts: bool) -> io::Result<Option<Self>> {
        Ok(None)
    }

    /// Leaves the program as it is.
    pub fn configure(&self, _program: &mut std::process::Command) {}
}
