//! Starts other programs, and reports how they ended.

use std::ffi::OsStr;
use std::io;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Child, Command, ExitStatus};
use std::sync::{Arc, mpsc};
use std::time::Duration;

pub use rustix::process::Signal;
use rustix::process::{Pid, kill_process, kill_process_group};
use signal_hook::consts::{SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use signal_hook::iterator::Signals;

/// The command for a program that is found in `PATH`.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    Command::new(program)
}

/// The command for a program that the user has typed. The standard library searches the program's own `PATH`.
pub fn typed_command(program: &str, _own_path: Option<&str>) -> Command {
    Command::new(program)
}

/// Replaces this process with the program. Returns only if that fails.
pub fn exec(command: &mut Command) -> io::Error {
    command.exec()
}

/// Runs a program to its end, and passes on the signals that would end this process first.
pub fn outlive(command: &mut Command) -> io::Result<ExitStatus> {
    let mut signals = Signals::new([SIGCHLD, SIGTERM])?;
    let mut child = command.spawn()?;

    // Only now, so that the program ignores these two if this process did, as under `nohup`.
    signals.add_signal(SIGHUP)?;
    signals.add_signal(SIGINT)?;
    let (sender, received) = mpsc::sync_channel(1);
    std::thread::spawn(move || signals.forever().try_for_each(|number| sender.send(number)));
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(status);
        }

        // The wait has a limit, because the caller may have blocked SIGCHLD.
        let number = received.recv_timeout(Duration::from_secs(1)).ok().filter(|number| *number != SIGCHLD);
        if let Some(signal) = number.and_then(crate::signal) {
            kill_process(Pid::from_child(&child), signal).ok();
        }
    }
}

/// Starts a program in a process group of its own, for [`kill_group`].
pub fn spawn_group(command: &mut Command) -> io::Result<Child> {
    command.process_group(0).spawn()
}

/// Kills a program of [`spawn_group`] with its subprocesses.
pub fn kill_group(child: &mut Child) -> io::Result<()> {
    Ok(kill_process_group(Pid::from_child(child), Signal::KILL)?)
}

/// The exit code of a program; 128 plus the signal's number if it was killed.
pub fn exit_code(status: ExitStatus) -> i32 {
    status.code().or(status.signal().map(|signal| 128 + signal)).unwrap_or(1)
}

/// The status with which this process passes on a program's exit code.
pub fn exit_status(code: i32) -> u8 {
    u8::try_from(code).unwrap_or(1)
}

/// Lets this process survive the signals that ask it to end. Its children still get them.
pub fn ignore_interrupts() -> io::Result<()> {
    for signal in [SIGHUP, SIGINT, SIGQUIT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::default())?;
    }
    Ok(())
}

/// Reads the name of a signal that asks a program to read its files again.
pub fn reload_signal(name: &str) -> Result<Signal, &'static str> {
    match name.to_ascii_uppercase().trim_start_matches("SIG") {
        "HUP" => Ok(Signal::HUP),
        "USR1" => Ok(Signal::USR1),
        "USR2" => Ok(Signal::USR2),
        _ => Err("expected HUP, USR1 or USR2"),
    }
}
