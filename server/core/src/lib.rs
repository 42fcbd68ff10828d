//! The enforcement core: every request passes through it, whichever feature handles it.
//!
//! The modules are layers, declared from the bottom up; each uses only those before it. Start with [`pipeline::pep`], which has
//! the steps of a request.

pub mod error;

pub mod formats;

pub mod metrics;

pub mod request;

pub mod audit;

pub mod runtime;

pub mod rows;

pub mod tables;

pub mod identity;

pub mod authorization;

pub mod pipeline;

pub mod jobs;
