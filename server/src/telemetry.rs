//! The log: one line per event on standard error, for people. It is not the audit.
//!
//! `KEYWARD_LOG` sets what is shown, in the usual form (`info`, `keyward_server=debug`). Values, tokens and paths are
//! never among the fields. Of openraft only errors are shown: it warns of every heartbeat that a dead node does not answer.

use std::io::{IsTerminal, stderr};

use tracing_subscriber::EnvFilter;

/// Starts logging. A second call changes nothing.
pub fn start() {
    start_at("info");
}

/// The same with this filter in place of `info`, unless the variable is set.
pub fn start_at(level: &str) {
    let said = std::env::var(VARIABLE).unwrap_or_default();
    let wanted = EnvFilter::try_new(if said.is_empty() { SHOWN.replacen("info", level, 1) } else { with_state(&said) });
    let refused = wanted.as_ref().err().map(ToString::to_string);
    let filter = wanted.unwrap_or_else(|_| EnvFilter::new(SHOWN));
    // A file or the system's journal wants no escape codes, and a person may want none either (no-color.org).
    let coloured = stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|said| said.is_empty());
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(stderr);
    drop(log.with_ansi(coloured).with_target(false).try_init());
    if let Some(why) = refused {
        tracing::warn!(
            "{VARIABLE} is not taken ({why}): it is `warn`, `info`, `debug`, or like `info,keyward_server=debug`"
        );
    }
}

/// A filter that names the server names what it reads and writes by, too: it is a crate of its own only for those who build it.
fn with_state(filter: &str) -> String {
    let of_state = filter.split(',').filter(|part| part.trim().starts_with("keyward_server"));
    let of_state: Vec<_> = of_state.map(|part| part.replacen("keyward_server", "keyward_state", 1)).collect();
    // The last of two that say the same counts.
    of_state.iter().map(String::as_str).chain([filter]).collect::<Vec<_>>().join(",")
}

const VARIABLE: &str = "KEYWARD_LOG";

/// `raft_inner` says as an error that the node stopped, at each orderly stop; why a node stops is said by the server.
const SHOWN: &str = "info,openraft=error,openraft::raft::raft_inner=off";

#[cfg(test)]
mod tests {
    use tracing::level_filters::LevelFilter;
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    #[test]
    fn the_server_and_its_state_are_one() {
        assert_eq!(with_state("info"), "info");
        assert_eq!(with_state("warn,keyward_server=debug"), "keyward_state=debug,warn,keyward_server=debug");
    }

    #[test]
    fn a_stop_is_no_error() {
        let log = tracing_subscriber::registry().with(EnvFilter::new(SHOWN));
        tracing::subscriber::with_default(log, || {
            assert!(!tracing::enabled!(target: "openraft::raft::raft_inner", tracing::Level::ERROR));
            assert!(tracing::enabled!(target: "openraft::core::raft_core", tracing::Level::ERROR));
            assert!(!tracing::enabled!(target: "openraft::core::raft_core", tracing::Level::WARN));
            assert_eq!(LevelFilter::current(), LevelFilter::INFO);
        });
    }
}
