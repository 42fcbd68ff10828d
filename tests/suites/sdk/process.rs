//! A program that answers each line of its input with one line.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;

use keyward_tests::suite;
use tempfile::NamedTempFile;

use crate::world::{DEADLINE, eventually};

pub(crate) type Environment = BTreeMap<String, String>;

/// A running program. It is killed on drop.
pub(crate) struct Process {
    child: Child,
    lines: Receiver<String>,
    stderr: NamedTempFile,
}

impl Process {
    /// Starts a program with no other variables than these and `PATH`.
    pub(crate) fn start(mut command: Command, environment: &Environment) -> Self {
        let stderr = NamedTempFile::new().unwrap();
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).envs(environment);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(stderr.reopen().unwrap());
        let mut child = command.spawn().unwrap();
        let (output, (sender, lines)) = (BufReader::new(child.stdout.take().unwrap()), mpsc::channel());
        thread::spawn(move || output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Self { child, lines, stderr }
    }

    #[track_caller]
    pub(crate) fn ask(&mut self, line: &str) -> String {
        // If the program has ended, the failure below shows why.
        self.child.stdin.as_mut().unwrap().write_all(format!("{line}\n").as_bytes()).ok();
        match self.lines.recv_timeout(DEADLINE) {
            Ok(reply) => reply,
            Err(error) => panic!("no reply to {line}: {error}\n{}", suite::read(self.stderr.path())),
        }
    }

    /// Ends the input, expects the exit code 0, and returns the standard error.
    pub(crate) fn finish(&mut self) -> String {
        drop(self.child.stdin.take());
        let status = eventually("the program exits at the end of its input", || self.child.try_wait().unwrap());
        let stderr = suite::read(self.stderr.path());
        assert!(status.success(), "{status}\n{stderr}");
        stderr
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}
