//! An application: one client of a library, used through its driver (tests/sdk/README.md).

use std::collections::BTreeSet;
use std::process::Command;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;

use serde_json::{Value, json};

use crate::process::{Environment, Process};
use crate::proxy::Proxy;
use crate::rust_driver;
use crate::world::{DEADLINE, MARKER, eventually};

/// A running driver. On drop it must exit, although its client is open.
pub(crate) struct App {
    driver: Driver,
    proxy: Proxy,
    /// Everything that the library has printed. It is searched on drop, when all credentials are known.
    printed: Vec<String>,
}

enum Driver {
    Process(Process),
    /// The Rust driver has a thread, so that a call that hangs fails its scenario.
    Thread(Sender<Value>, Receiver<Value>),
}

impl App {
    /// Starts `command`, or else the Rust driver.
    pub(crate) fn start(command: Option<Command>, environment: Environment, proxy: &Proxy) -> Self {
        let driver = if let Some(command) = command {
            Driver::Process(Process::start(command, &environment))
        } else {
            let ((requests, incoming), (outgoing, replies)) = (mpsc::channel(), mpsc::channel());
            thread::spawn(move || {
                let driver = rust_driver::Driver::new(environment);
                incoming.iter().try_for_each(|request| outgoing.send(driver.call(&request)).ok())
            });
            Driver::Thread(requests, replies)
        };
        Self { driver, proxy: proxy.clone(), printed: Vec::new() }
    }

    /// Returns the result or the error of an operation.
    #[track_caller]
    pub(crate) fn call(&mut self, op: &str, mut fields: Value) -> Result<Value, Value> {
        fields["op"] = op.into();
        let reply: Value = match &mut self.driver {
            Driver::Process(process) => process.ask(&fields.to_string()).parse().unwrap(),
            Driver::Thread(requests, replies) => {
                requests.send(fields).unwrap();
                replies.recv_timeout(DEADLINE).unwrap_or_else(|error| panic!("no reply to {op}: {error}"))
            }
        };
        self.printed.extend(reply["ok"]["text"].as_str().map(str::to_owned));
        let Some(error) = reply.get("error") else { return Ok(reply["ok"].clone()) };
        self.printed.push(error.to_string());
        Err(error.clone())
    }

    #[track_caller]
    pub(crate) fn ok(&mut self, op: &str, fields: Value) -> Value {
        match self.call(op, fields) {
            Ok(result) => result,
            Err(error) => panic!("{op} failed: {error}"),
        }
    }

    /// Expects an error of this kind, and returns it.
    #[track_caller]
    pub(crate) fn fails(&mut self, kind: &str, op: &str, fields: Value) -> Value {
        match self.call(op, fields) {
            Err(error) if error["kind"] == kind => error,
            other => panic!("{op} must fail as `{kind}`: {other:?}"),
        }
    }

    #[track_caller]
    pub(crate) fn try_get(&mut self, reference: &str) -> Result<Value, Value> {
        self.call("get", json!({ "ref": reference }))
    }

    #[track_caller]
    pub(crate) fn get(&mut self, reference: &str) -> Value {
        self.ok("get", json!({ "ref": reference }))
    }

    #[track_caller]
    pub(crate) fn get_fails(&mut self, kind: &str, reference: &str) -> Value {
        self.fails(kind, "get", json!({ "ref": reference }))
    }

    /// Expects that one `get` returns this version as stale.
    #[track_caller]
    pub(crate) fn get_stale(&mut self, reference: &str, version: u64) {
        let secret = self.get(reference);
        assert!(secret["version"] == version && secret["stale"] == true, "not version {version}, stale: {secret}");
    }

    /// Repeats `get` until it returns this version, not stale.
    #[track_caller]
    pub(crate) fn await_version(&mut self, reference: &str, version: u64) {
        eventually(&format!("{reference} has version {version}"), || {
            self.try_get(reference).ok().filter(|secret| secret["version"] == version && secret["stale"] == false)
        });
    }

    /// Repeats `get` until it fails with this kind.
    #[track_caller]
    pub(crate) fn await_error(&mut self, kind: &str, reference: &str) {
        eventually(&format!("{reference} fails as `{kind}`"), || {
            self.try_get(reference).err().filter(|error| error["kind"] == kind)
        });
    }

    /// Moves both readings of the client's clock forward.
    pub(crate) fn advance(&mut self, seconds: i64) {
        self.ok("advance", json!({ "monotonic": seconds, "wall": seconds }));
    }
}

impl Drop for App {
    fn drop(&mut self) {
        if thread::panicking() {
            return;
        }
        if let Driver::Process(process) = &mut self.driver {
            let stderr = process.finish();
            eprint!("{stderr}");
            self.printed.push(stderr);
        }
        let printed = self.printed.join("\n");
        for secret in BTreeSet::from_iter(self.proxy.credentials()).iter().map(String::as_str).chain([MARKER]) {
            let line = printed.lines().find(|line| line.contains(secret));
            assert_eq!(line, None, "the library printed the secret {secret}");
        }
    }
}
