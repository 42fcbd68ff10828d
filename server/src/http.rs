//! The HTTP layer: connections, limits, TLS, request parsing, and forwarding to the leader.

pub mod forward;

pub mod serve;

mod authzen;

mod console;

mod routes;

mod request_meter;

mod request_timer;

mod plain;

mod quota;

mod spans;

pub(crate) mod tenant;
