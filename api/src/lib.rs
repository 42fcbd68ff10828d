//! Messages.

pub mod import;
