//! Other places where secrets stand: OpenBao, HashiCorp Vault, YAML files and folders of files. Each is asked in the same words
//! ([`kv`]) and refuses in the same words ([`Fault`]). Whether somebody may ask is decided elsewhere.

mod fault;
#[cfg(test)]
#[path = "../../outbound/src/testing.rs"]
#[expect(dead_code, reason = "only the tests of `outbound` use all of the mock server")]
mod testing;

pub mod file;

mod folder;

pub mod kv;

mod only_version;

mod text;

pub mod vault;

pub mod yaml;

pub use fault::Fault;
