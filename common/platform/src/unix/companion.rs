//! The calls of a process that stays beside a program which has replaced its parent.

use std::fs::{self, File};
use std::io;
use std::os::fd::{OwnedFd, RawFd};
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use rustix::io::{Errno, dup, dup2};
use rustix::process::{Pid, getpgid, setsid};

/// True if a program can replace this process, and so may need a companion.
pub const IS_POSSIBLE: bool = true;
const STDERR: RawFd = 2;

/// The command for another process of this executable, with the same name and arguments.
pub fn same_command() -> Command {
    let mut arguments = std::env::args_os();
    let mut command = Command::new(crate::own_binary());
    command.arg0(arguments.next().unwrap_or_default()).args(arguments);
    command
}

/// Leaves the terminal, whose signals then no longer reach this process.
pub fn leave_terminal() -> io::Result<()> {
    Ok(setsid().map(drop)?)
}

/// A program that is no child of this process, and shares its standard error.
pub struct Watched {
    program: u32,
    stderr: Option<OwnedFd>,
}

impl Watched {
    /// Watches the process with this id. No other thread may open anything meanwhile.
    pub fn new(program: u32) -> Self {
        Self { program, stderr: own_stderr().ok() }
    }

    /// A zombie has ended too: its parent may reap it only after this process has closed their standard error.
    ///
    /// # Errors
    /// The process exists, but its state is hidden.
    pub fn is_running(&self) -> io::Result<bool> {
        // Except on Linux, a zombie has no process group.
        let exists = || getpgid(Pid::from_raw(self.program.cast_signed())) != Err(Errno::SRCH);
        if !cfg!(target_os = "linux") {
            return Ok(exists());
        }

        match fs::read(format!("/proc/{}/stat", self.program)) {
            // The state follows the program's name, which is in brackets.
            Ok(stat) => Ok(!stat.rsplit(|byte| *byte == b')').next().is_some_and(|rest| rest.starts_with(b" Z"))),
            Err(error) if exists() => Err(error),
            Err(_) => Ok(false),
        }
    }

    /// Gives up standard error if the program has closed it.
    pub fn follow_stderr(&mut self) {
        if let Some(stderr) = &mut self.stderr
            && has_closed_stderr(self.program)
            && let Ok(null) = File::options().write(true).open("/dev/null")
        {
            dup2(null, stderr).ok();
        }
    }
}

/// Closes the locks, pipes and sockets that are meant for the program. The caller must have opened nothing itself.
pub fn close_inherited() -> io::Result<()> {
    let entries = fs::read_dir("/proc/self/fd").or_else(|_| fs::read_dir("/dev/fd"))?;
    let open: Vec<RawFd> = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok()).collect();
    for descriptor in open {
        if descriptor > STDERR {
            nix::unistd::close(descriptor).ok();
        }
    }
    Ok(())
}

/// Takes ownership of standard error: a copy gets the lowest free number, while no other thread opens anything.
fn own_stderr() -> io::Result<OwnedFd> {
    let copy = dup(io::stderr())?;
    nix::unistd::close(STDERR)?;
    Ok(dup(copy)?)
}

/// Returns whether standard error is a pipe or a socket that the program has closed, so that its reader expects the end.
fn has_closed_stderr(program: u32) -> bool {
    let Some(own) = fs::read_link("/proc/self/fd/2").ok().filter(|own| own.is_relative()) else { return false };
    let is_other = |entry: fs::DirEntry| fs::read_link(entry.path()).is_ok_and(|target| target != own);
    fs::read_dir(format!("/proc/{program}/fd")).is_ok_and(|entries| entries.flatten().all(is_other))
}
