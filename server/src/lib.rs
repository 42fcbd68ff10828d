//! The server. Encrypted reads and writes are in the crate `keyward-state`, Vault's wire formats in `keyward-wire`.
//!
//! Reading order, from the bottom to the top; each room may use the ones above it in this list:
//! [`config`], [`identity`], [`files`], [`tls`], [`limits`] and the other files of this folder (what one process has for
//! itself), [`peers`] (the other nodes), [`core`] (enforcement: who calls, what for, whether they may, and the record),
//! [`secrets`] (the secret store), [`engines`] and [`auth`] (what answers below a mount), [`cluster`] (what nodes do for each other), and on top, where
//! everything meets: [`faces`], [`system`], [`jobs`], [`http`], [`boot`], and [`house`], the registry of all of them.

pub mod build;

pub mod config;

pub mod destination;

pub mod files;

pub mod identity;

pub mod key_file;

pub mod limits;

pub mod metrics;

pub mod telemetry;

pub mod tls;

mod uuid;

pub mod backup;

pub mod peers;

pub mod core;

pub mod secrets;

pub mod engines;

pub mod auth;

pub mod cluster;

pub mod faces;

pub mod system;

pub mod jobs;

pub mod http;

pub mod boot;

pub mod house;

#[cfg(test)]
mod testing;
