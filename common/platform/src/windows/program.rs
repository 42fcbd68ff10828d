//! A supervised program and its subprocesses.
//!
//! The program shares our console, which gives it Ctrl-C. Windows has no other request to end that reaches only one
//! program, so a stop terminates it.

use std::io;
use std::os::windows::io::AsHandle as _;
use std::process::{Child, Command, ExitStatus};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use super::calls::{BRIEFLY, poll};
use super::console;
use super::job::{self, Job};
use super::process::Signal;

/// The time that subprocesses get for their cleanup after an interrupt, once the program itself has ended.
const CLEANUP_MAX: Duration = Duration::from_secs(5);

static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);
static LISTENER: OnceLock<Box<dyn Fn(Notice) -> bool + Send + Sync>> = OnceLock::new();

/// A reason for the supervisor to wake up.
pub enum Notice {
    /// The console has interrupted its processes.
    Signal(Received),
    /// The program exited.
    Child,
}

/// Ctrl-C, Ctrl-Break, or the closing of the console.
#[derive(Clone, Copy)]
pub struct Received;

impl Received {
    /// Returns true: each of them asks the program to end.
    pub fn is_terminating(self) -> bool {
        true
    }
}

/// Sends notices from now on. A process can call this only once.
pub fn catch(send: impl Fn(Notice) -> bool + Send + Sync + 'static) -> io::Result<()> {
    LISTENER.set(Box::new(send)).map_err(|_| io::Error::from(io::ErrorKind::AlreadyExists))?;
    console::ON_INTERRUPT.get_or_init(|| interrupt);
    console::catch_interrupts()
}

fn interrupt() {
    IS_INTERRUPTED.store(true, Ordering::Relaxed);
    notify(Notice::Signal(Received));
}

fn notify(notice: Notice) {
    if let Some(send) = LISTENER.get() {
        send(notice);
    }
}

/// Returns false: orphans get no new parent.
pub fn would_inherit_orphans(_program: &str) -> bool {
    false
}

/// A running program. Its remaining subprocesses end when this is dropped.
pub struct Program {
    child: Child,
    job: Job,
}

impl Program {
    /// Starts the program.
    pub fn start(command: &mut Command, _is_plain: bool) -> io::Result<Self> {
        let job = Job::new()?;
        let child = job.spawn(command)?;
        let process = child.as_handle().try_clone_to_owned()?;
        thread::spawn(move || {
            job::wait_for(&process);
            notify(Notice::Child);
        });
        Ok(Self { child, job })
    }

    /// `None` while it runs.
    pub fn status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Waits for its end.
    pub fn wait(&mut self) -> io::Result<ExitStatus> {
        self.child.wait()
    }

    /// Does nothing: the program has the interrupt from the console, and a second one would cut its cleanup short.
    pub fn pass_on(&mut self, _: Received) {}

    /// Does nothing: a console suspends no program.
    pub fn follow_suspension(&mut self) {}

    /// Terminates the program and its subprocesses.
    pub fn stop(&mut self) {
        self.job.terminate();
    }

    /// The same as [`Self::stop`].
    pub fn kill(&mut self) {
        self.job.terminate();
    }

    /// Cannot be called, since there is no signal.
    pub fn signal(&mut self, signal: Signal) {
        match signal {}
    }

    /// Returns whether any subprocess is still running after the program exited.
    pub fn has_subprocesses(&mut self) -> bool {
        !self.job.is_empty()
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // A launcher such as npm may end at Ctrl-C, before the program that it has started.
        if IS_INTERRUPTED.load(Ordering::Relaxed) {
            poll(CLEANUP_MAX, || self.job.is_empty());
        }

        // The program's files cannot be removed while a subprocess has them open.
        self.job.terminate();
        poll(BRIEFLY, || self.job.is_empty());
    }
}
