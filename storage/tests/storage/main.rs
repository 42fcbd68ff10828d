//! The state database through its public interface.

#![expect(clippy::unwrap_used, reason = "tests fail by panicking")]

mod apply;
mod bit_flips;
mod build;
mod common;
mod concurrency;
mod damage;
mod durable;
mod erased;
mod model;
mod older;
mod reader;
mod schema;
