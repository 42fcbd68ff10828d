//! Other places where secrets stand: OpenBao, HashiCorp Vault, YAML files and folders of files. Each is asked in the same words
//! ([`kv`]) and refuses in the same words ([`Fault`]). Whether somebody may ask is decided elsewhere.

mod fault;
#[cfg(test)]
mod testing;

pub mod file;

mod folder;

pub mod kv;

mod only_version;

pub mod outbound;

pub mod s3;

mod text;

pub mod vault;

pub mod yaml;

pub use fault::Fault;
