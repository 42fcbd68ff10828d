//! `keyward-chaos` runs workloads on real clusters while it injects faults. docs/internals/chaos.md is its manual.
//!
//! A [`workload`] sends its requests through a [`session`]; [`workloads`] lists them all.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a panic makes the run invalid")]

pub mod differential;
pub mod session;
pub mod workload;
pub mod workloads;
