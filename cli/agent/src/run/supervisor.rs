//! Supervises the child process: forwards signals, restarts or signals it when values change, and exits when it does.

use std::io;
use std::path::Path;
use std::process::ExitStatus;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use keyward_platform::held_files::Paths;
use keyward_platform::process::exit_code;
use keyward_platform::program::{Notice, Program};
use keyward_platform::systemd::Relay;
use keyward_sdk::Error;

use super::holder::Holder;
use super::proxy::Proxy;
use super::source::Failure;
use super::values::Values;
use super::{Exit, Options, Reporter, sockets};
use crate::withdrawal::REPLACED;

/// Capacity of the supervisor's event queue.
pub(super) const EVENTS_MAX: usize = 16;
/// Polling interval while the program stops: we get no signal when its subprocesses exit.
const STOPPING_POLL: Duration = Duration::from_millis(20);
/// The time between checks for the program's files. logind empties a user's part of `/dev/shm` at their last logout.
const FILES_POLL: Duration = Duration::from_secs(1);
/// The exit code for a secret that cannot be used.
const UNUSABLE_SECRET: i32 = 2;

pub(super) enum Event {
    /// The system has news of a signal or of the program.
    System(Notice),
    /// The values were read again, except those of these failures.
    Read(Result<Values, Error>, Vec<Failure>),
    /// The lease of this secret has ended, and nothing replaces it.
    LeaseEnded(String),
    /// A line for the user.
    Warning(String),
}

/// Runs the program until it exits, by itself or after we receive a terminating signal. `is_plain` means that
/// it would have replaced this process, except as process 1.
pub(super) fn run(
    reporter: &mut dyn Reporter,
    options: &Options,
    proxy: Option<&Proxy>,
    is_plain: bool,
    values: Values,
    events: &Receiver<Event>,
) -> Result<Exit, Error> {
    let relay = Relay::start(options.watch).unwrap_or_else(|error| {
        reporter.report(&format!("the unit needs `NotifyAccess=all`, since no messages can be passed on: {error}"));
        None
    });

    let mut supervisor = Supervisor {
        reporter,
        options,
        proxy,
        values,
        files: Holder::default(),
        paths: Paths::new(),
        relay,
        warnings: Vec::new(),
    };
    loop {
        let created = supervisor.files.set(&supervisor.values.passed.files);
        supervisor.paths =
            created.map_err(|error| Error::Local(format!("cannot create an in-memory file: {error}")))?;
        let mut program = match supervisor.start(is_plain) {
            Ok(program) => program,
            Err(error) => return Ok(Exit::NotStarted(error)),
        };
        let ended = supervisor.supervise(&mut program, events).map_err(|error| {
            program.stop();
            Error::Local(format!("cannot supervise the program: {error}"))
        })?;
        if let Some(status) = ended {
            return Ok(Exit::Code(exit_code(status)));
        }

        // Without `watch`, only the end of a lease stops the program, and there are no new values for it.
        if !options.watch {
            return Ok(Exit::Code(UNUSABLE_SECRET));
        }
    }
}

struct Supervisor<'a> {
    reporter: &'a mut dyn Reporter,
    options: &'a Options,
    proxy: Option<&'a Proxy>,
    values: Values,
    files: Holder,
    paths: Paths,
    relay: Option<Relay>,
    /// The failures of the last read, so that they are not repeated.
    warnings: Vec<String>,
}

impl Supervisor<'_> {
    fn start(&self, is_plain: bool) -> io::Result<Program> {
        let program = sockets::child(&self.options.program, self.values.passed.value("PATH"));
        let mut command = self.options.command(program, &self.values);
        command.envs(&self.paths);
        if let Some(relay) = &self.relay {
            relay.configure(&mut command);
        }
        if let Some(proxy) = self.proxy {
            proxy.configure(&mut command);
        }
        Program::start(&mut command, is_plain)
    }

    /// Handles events until the program exits. Returns `None` if it was stopped because its values are outdated.
    fn supervise(&mut self, program: &mut Program, events: &Receiver<Event>) -> io::Result<Option<ExitStatus>> {
        let mut stopping = None::<Instant>;
        let mut terminating = false;
        loop {
            let mut ended = program.status();

            // The program has stopped only once its subprocesses have, since they hold the old values too.
            if let Some(since) = stopping
                && (ended.is_none() || program.has_subprocesses())
            {
                ended = None;
                if since.elapsed() >= self.options.kill_after {
                    self.reporter.report("the program did not stop in time and is killed");
                    program.kill();
                    ended = Some(program.wait()?);
                }
            }

            if ended.is_some() {
                let is_outdated = stopping.is_some() && !terminating;
                return Ok(if is_outdated { None } else { ended });
            }

            program.follow_suspension();

            if stopping.is_none() && !terminating && !self.paths.values().all(|path| Path::new(path).exists()) {
                self.files.set(&self.values.passed.files)?;
            }

            let idle = if self.paths.is_empty() { Duration::MAX } else { FILES_POLL };
            match events.recv_timeout(stopping.map_or(idle, |_| STOPPING_POLL)) {
                Ok(Event::System(Notice::Signal(received))) => {
                    terminating |= received.is_terminating();
                    program.pass_on(received);
                }
                Ok(Event::Read(Ok(values), failures)) => {
                    self.warn(&failures);
                    if terminating || stopping.is_some() {
                        self.values = values;
                    } else {
                        stopping = self.update(program, values)?.then(Instant::now);
                    }
                }
                Ok(Event::Read(Err(error), _)) => self.warn(&[Failure::All(error)]),
                Ok(Event::Warning(text)) => self.reporter.report(&text),
                Ok(Event::LeaseEnded(secret)) if !terminating => {
                    self.reporter.report(&format!("the lease of `{secret}` has ended: stopping the program"));
                    program.stop();
                    stopping = Some(Instant::now());
                }
                Ok(Event::System(Notice::Child) | Event::LeaseEnded(_)) | Err(_) => {}
            }
        }
    }

    /// Applies new values. Returns whether the program was signalled to stop for a restart.
    fn update(&mut self, program: &mut Program, values: Values) -> io::Result<bool> {
        let changed = self.values.changed(&values);
        if changed.is_empty() {
            return Ok(false);
        }

        let same_environment = changed
            .iter()
            .all(|name| self.values.passed.files.contains_key(*name) && values.passed.files.contains_key(*name));
        let changed = changed.join(", ");
        self.values = values;

        // The environment of a running program cannot be changed, so only new files can do without a restart.
        if let Some(signal) = self.options.signal
            && same_environment
        {
            self.reporter.report(&format!("{changed} changed: signalling the program"));
            self.files.set(&self.values.passed.files)?;
            program.signal(signal);
            return Ok(false);
        }

        self.reporter.report(&format!("{changed} changed: restarting the program"));
        program.stop();
        Ok(true)
    }

    fn warn(&mut self, failures: &[Failure]) {
        let cause = |error: &Error| self.reporter.describe(error);
        let describe = |failure: &Failure| match failure {
            Failure::All(error) => format!("the program keeps its values: {}", cause(error)),
            Failure::Kept(error) => {
                format!("the program keeps its values: {}; other secrets are updated", cause(error))
            }
            Failure::Replaced(error) => format!("{}; {REPLACED}", cause(error)),
        };
        let warnings: Vec<_> = failures.iter().map(describe).collect();

        if warnings.is_empty() && !self.warnings.is_empty() {
            self.reporter.report("the secrets can be read again");
        }
        for warning in warnings.iter().filter(|warning| !self.warnings.contains(warning)) {
            self.reporter.report(warning);
        }
        self.warnings = warnings;
    }
}
