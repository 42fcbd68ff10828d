//! No program replaces its parent on Windows, so the parent stays and no companion starts.

use std::io;
use std::process::Command;

/// True if a program can replace this process, and so may need a companion.
pub const IS_POSSIBLE: bool = false;

/// The command for another process of this executable, with the same arguments.
pub fn same_command() -> Command {
    let mut command = Command::new(crate::own_binary());
    command.args(std::env::args_os().skip(1));
    command
}

/// Fails.
pub fn leave_terminal() -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Fails.
pub fn close_inherited() -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// A program that is no child of this process.
pub struct Watched(());

impl Watched {
    /// Stands for the process with this id.
    pub fn new(_program: u32) -> Self {
        Self(())
    }

    /// Fails.
    pub fn is_running(&self) -> io::Result<bool> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Does nothing.
    pub fn follow_stderr(&mut self) {}
}
