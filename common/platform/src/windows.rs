//! The modules for Windows, with the same items as those of `unix`. `docs/operate/systems.md` lists what differs.
//!
//! `security`, `console`, `job`, `memory` and `calls` wrap the system's functions, and have all unsafe code.

mod calls;
pub mod companion;
mod console;
pub mod files;
pub mod held_files;
mod job;
pub mod memory;
pub mod owner;
pub mod private;
pub mod process;
pub mod program;
pub(crate) mod replacement;
mod security;
pub mod streams;
pub mod terminal;

use std::io::{self, Write as _};
use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

/// Does nothing: Windows lets a user's processes read each other's memory.
pub fn hide_process() -> io::Result<()> {
    Ok(())
}

/// Does nothing: starting a program gives it no privileges.
pub fn forbid_new_privileges() -> io::Result<()> {
    Ok(())
}

/// The path of the running binary, or an empty one, which cannot be run.
pub fn own_binary() -> PathBuf {
    std::env::current_exe().unwrap_or_default()
}

/// The owner of a socket is unknown.
pub fn socket_owner(_: SocketAddrV4, _: SocketAddrV4) -> Option<u32> {
    None
}

/// A file in a private temporary folder. It stays there if this process is killed.
pub struct SecretFile(TempDir);

impl SecretFile {
    /// Creates a file that only this user can read.
    pub fn new(content: &[u8]) -> io::Result<Self> {
        let mut file = Self(private::temp_dir("keyward-")?);
        file.replace(content).map(|()| file)
    }

    /// Replaces the content atomically. The path stays the same.
    pub fn replace(&mut self, content: &[u8]) -> io::Result<()> {
        write_unflushed(Path::new(&self.path()), content)
    }

    /// The path for other processes.
    pub fn path(&self) -> String {
        self.0.path().join("value").display().to_string()
    }
}

/// Replaces a private file without forcing its content to the disk, which a short-lived secret may then never reach.
fn write_unflushed(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = replacement::create(path, crate::replacement::Readers::Caller)?;
    file.write_all(content)?;
    replacement::commit(file, path)
}
