//! The agent: a long-running client that takes the configuration of Vault's and OpenBao's agent. [`run`] is its smaller
//! sibling, which starts one program with secrets.
//!
//! Reading order: `config`, `method` (one login), `token` (keeps one alive), `template` (files), `events` (notices changes),
//! `proxy` (the socket and its cache). Each of the last four runs by itself; they meet in `state`, and `daemon` starts them.

pub mod run;

mod config;
mod daemon;
mod describe;
mod events;
mod file;
mod method;
mod proxy;
mod state;
mod template;
mod token;

pub use keyward_sdk::Error;

pub use self::config::{Config, config_files};
pub use self::daemon::Agent;
pub use self::describe::Explain;
pub use self::method::CertFiles;
