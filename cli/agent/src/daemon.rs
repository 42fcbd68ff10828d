//! The agent as a process of its own.

#[cfg_attr(windows, path = "daemon/absent.rs")]
mod running;

use std::sync::Arc;
use std::thread;

use keyward_sdk::{Client, Error};

use crate::state::State;
use crate::{Config, Explain};

/// An agent that is ready to run.
pub struct Agent {
    /// The configuration.
    pub config: Config,
    /// A client for the server, without a token.
    pub client: Client,
    /// The client that logs in. It differs from `client` by the files of [`Config::cert_files`].
    pub login_client: Client,
    /// Describes errors for the log.
    pub explain: Explain,
    /// Called once, when the token and all files are written.
    pub on_ready: fn(),
}

impl Agent {
    /// Runs until a signal or a request to quit arrives or, with `exit_after_auth`, until everything is written.
    ///
    /// # Errors
    /// The configuration cannot be applied, it says to exit after a failure, or this system has no agent.
    pub fn run(self) -> Result<(), Error> {
        running::run(self)
    }
}

pub(crate) fn spawn(state: &Arc<State>, work: impl FnOnce(&State) + Send + 'static) {
    let state = Arc::clone(state);
    thread::spawn(move || work(&state));
}
