//! The replicated state: sealed rows and version blobs, changed only by `apply`, first in memory and then in SQLite.
//!
//! This crate sees only ciphertext and holds no key. It stores rows, maintains the sum over all of them with every
//! change, and detects when the file differs from what it wrote.
//!
//! A [`Store`] has one [`Writer`], which applies log entries, and a [`Reader`] per thread. A background thread calls
//! [`Store::flush`] and [`Store::checkpoint`].
//!
//! - Writes: [`writer`] validates each command (`plan`) and adds it to the `memtable`. `base` flushes that to SQLite,
//!   and `scrub` overwrites erased data.
//! - Reads: [`reader`] merges the memtable with the database (`lookup`), for one [`scope`].
//! - Files: `current`, `connect` and `migrate` open the database. [`snapshot`] and [`load`] create new ones.
//! - Integrity: [`digest`], `indexes` and `copies`.

pub mod error;

pub mod entry;

pub mod digest;

pub mod store;

mod current;

mod connect;

mod migrate;

mod sql;

mod row_map;

mod memtable;

mod scrub;

mod base;

pub mod writer;

mod plan;

mod token_filter;

mod lookup;

mod indexes;

mod copies;

pub mod reader;

pub mod scope;

pub mod checkpoint;

pub mod snapshot;

pub mod load;

#[cfg(test)]
mod query_plans;

pub use checkpoint::{Checkpoint, Kind};
pub use digest::{DigestedRow, row_digest};
pub use entry::{Content, Entry, Position};
pub use error::StoreError;
pub use reader::{Meta, Reader, SecretsStamp, Verification};
pub use scope::Scope;
pub use snapshot::{Snapshot, examine};
pub use store::{Options, Store};
pub use writer::Writer;
