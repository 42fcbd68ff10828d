//! The outer shell: connections, limits, TLS, and the translation between HTTP and requests.

pub mod forward;

pub mod serve;

mod routes;

mod waiting;

mod plain;

mod quota;
