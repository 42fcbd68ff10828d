//! The parts of X.509 that the certificate login and the PKI engine share. No I/O.

pub mod constraints;
pub mod der;
pub mod names;
