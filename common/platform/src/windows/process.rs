//! Starts other programs, and reports how they ended.
//!
//! For a batch file, the standard library quotes the arguments by the rules of `cmd.exe`, and refuses a line break.

use std::ffi::{OsStr, OsString};
use std::path::{self, Path, PathBuf};
use std::process::{self, Child, Command, ExitStatus};
use std::{env, io};

use super::console;
use crate::executables;

/// A signal, of which Windows has none.
#[derive(Clone, Copy, Debug)]
pub enum Signal {}

/// The command for a program that is found in `PATH`, with the extensions of `PATHEXT`.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    search(program.as_ref(), &env::var_os("PATH").unwrap_or_default(), None)
}

/// The command for a program that the user has typed. `own_path` is the `PATH` that the program gets in place of ours.
///
/// `cmd.exe` also searches the current folder. It comes last here, so that no file in a repository stands in for an
/// installed program.
pub fn typed_command(program: &str, own_path: Option<&str>) -> Command {
    let folders = own_path.map(OsString::from).or_else(|| env::var_os("PATH")).unwrap_or_default();
    let current = env::var_os("NoDefaultCurrentDirectoryInExePath").is_none().then(|| PathBuf::from("."));
    search(program.as_ref(), &folders, current)
}

fn search(program: &OsStr, folders: &OsStr, last: Option<PathBuf>) -> Command {
    let extensions = env::var("PATHEXT").unwrap_or_default();
    let found = executables::find(Path::new(program), env::split_paths(folders).chain(last), &extensions);
    found.and_then(|found| path::absolute(found).ok()).map_or_else(|| Command::new(program), Command::new)
}

/// Runs the program, and exits with its code. Returns only if it cannot be started.
pub fn exec(command: &mut Command) -> io::Error {
    match outlive(command) {
        Ok(status) => process::exit(exit_code(status)),
        Err(error) => error,
    }
}

/// Runs a program to its end. The console gives it Ctrl-C, which this process survives.
pub fn outlive(command: &mut Command) -> io::Result<ExitStatus> {
    ignore_interrupts()?;
    command.status()
}

/// Starts a program for [`kill_group`].
pub fn spawn_group(command: &mut Command) -> io::Result<Child> {
    command.spawn()
}

/// Kills a program of [`spawn_group`], without its subprocesses.
pub fn kill_group(child: &mut Child) -> io::Result<()> {
    child.kill()
}

/// The exit code of a program, which has 32 bits.
pub fn exit_code(status: ExitStatus) -> i32 {
    status.code().unwrap_or(1)
}

/// The status with which this process passes on a program's exit code. `main` can return only a byte, so with any other
/// code the process exits here.
pub fn exit_status(code: i32) -> u8 {
    u8::try_from(code).unwrap_or_else(|_| process::exit(code))
}

/// Lets this process survive Ctrl-C. Its children still get it.
pub fn ignore_interrupts() -> io::Result<()> {
    console::catch_interrupts()
}

/// Fails with the reason.
pub fn reload_signal(_name: &str) -> Result<Signal, &'static str> {
    Err("Windows has no signals; without -signal, the program is restarted")
}
