//! Egress rules, request templates and request signatures. No I/O.

pub mod rule;
