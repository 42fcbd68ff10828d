//! The replacements on other systems. `docs/operate/systems.md` lists the protections that they lack.

use std::ffi::OsStr;
use std::io::{self, Write as _};
use std::net::SocketAddrV4;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, fchmod};
use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use tempfile::{NamedTempFile, TempDir};

use crate::Host;

/// Opens a file only to learn its type, or a directory to open files in it. It needs the right to read.
pub const OPEN_TO_INSPECT: OFlags = OFlags::NONBLOCK.union(OFlags::NOCTTY);
/// The page cache is always used.
pub const OPEN_DIRECT: Option<OFlags> = None;

/// Turns off core dumps. Other processes of the user may still read the environment.
pub fn hide_process() -> io::Result<()> {
    Ok(setrlimit(Resource::Core, Rlimit { current: Some(0), ..getrlimit(Resource::Core) })?)
}

/// Does nothing.
pub fn forbid_new_privileges() -> io::Result<()> {
    Ok(())
}

/// Does nothing: a thread has no user of its own.
pub fn set_thread_user(_: u32, _: u32, _: &[u32]) -> io::Result<()> {
    Ok(())
}

/// The path that the running binary had at its start, or an empty one, which cannot be run.
pub fn own_binary() -> PathBuf {
    std::env::current_exe().unwrap_or_default()
}

/// The signal with this number.
pub fn signal(number: i32) -> Option<Signal> {
    Signal::from_named_raw(number)
}

/// Fails, so the system's own timeout applies.
pub fn set_send_timeout(_: impl AsFd, _: u32) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// The address of a Unix socket.
pub fn socket_address(name: &OsStr) -> io::Result<SocketAddr> {
    SocketAddr::from_pathname(name)
}

/// The owner of a socket is unknown.
pub fn socket_owner(_: SocketAddrV4, _: SocketAddrV4) -> Option<u32> {
    None
}

pub(crate) fn open_beneath(_: BorrowedFd<'_>, _: &Path, _: OFlags) -> Result<OwnedFd, Errno> {
    Err(Errno::NOSYS)
}

/// The machine's uptime and memory are unknown.
pub fn host() -> Option<Host> {
    None
}

/// No limit is known.
pub fn memory_limit() -> Option<u64> {
    None
}

/// A file in a private temporary directory. It stays there if this process is killed.
pub struct SecretFile(TempDir);

impl SecretFile {
    /// Creates a file that only this user can read.
    pub fn new(content: &[u8]) -> io::Result<Self> {
        let private = std::fs::Permissions::from_mode(0o700);
        let mut file = Self(tempfile::Builder::new().prefix("keyward-").permissions(private).tempdir()?);
        file.replace(content).map(|()| file)
    }

    /// Replaces the content atomically. The path stays the same.
    pub fn replace(&mut self, content: &[u8]) -> io::Result<()> {
        let mut file = NamedTempFile::new_in(&self.0)?;
        fchmod(&file, Mode::RUSR)?;
        file.write_all(content)?;
        Ok(file.persist(self.path()).map(drop)?)
    }

    /// The path for other processes.
    pub fn path(&self) -> String {
        format!("{}/value", self.0.path().display())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    crate::common_tests!();

    #[test]
    fn hidden_process_dumps_no_core() {
        let limit = getrlimit(Resource::Core);
        setrlimit(Resource::Core, Rlimit { current: limit.maximum, ..limit }).unwrap();
        hide_process().unwrap();
        assert_eq!(getrlimit(Resource::Core).current, Some(0));
    }
}
