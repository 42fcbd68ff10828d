//! The state: sealed rows and version blobs, changed by `apply` alone, in memory first and then in SQLite.
//!
//! This crate sees ciphertext only and holds no key: it keeps rows where they are put, keeps the sum over all of them with
//! every change, and says so when the file under it is not what it wrote.
//!
//! One [`Writer`] applies log entries; a [`Reader`] per thread looks things up; a thread in the background calls
//! [`Store::settle`] and [`Store::checkpoint`]. Reading order: [`entry`] (what is applied), [`digest`] (what a row adds to
//! the sum), [`store`] (the state), `current` (its file), `connect` and `migrate` (how that is opened), `memtable` (what is not
//! in there yet), `scrub` (what must not stay there), `base` (how it gets there), [`writer`], `plan` (whether a command fits), `lookup` (what the database says), `indexes` (whether they are sound), `recent` (what a reader was asked
//! for again), [`reader`], [`checkpoint`], [`snapshot`], [`load`].

pub mod error;

pub mod entry;

pub mod digest;

pub mod store;

mod current;

mod connect;

mod migrate;

mod sql;

mod memtable;

mod scrub;

mod base;

pub mod writer;

mod plan;

mod lookup;

mod indexes;

mod recent;

pub mod reader;

pub mod checkpoint;

pub mod snapshot;

pub mod load;

#[cfg(test)]
mod query_plans;

pub use checkpoint::{Checkpoint, Kind};
pub use digest::row_digest;
pub use entry::{Content, Entry, Position};
pub use error::StoreError;
pub use reader::{Meta, Reader, Verification};
pub use snapshot::{Snapshot, examine};
pub use store::{Options, Store};
pub use writer::Writer;
