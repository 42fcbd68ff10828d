//! Tests of races and bad input, which the scenario suite cannot force on a real server.

#[allow(dead_code, reason = "it is only compiled")]
#[path = "../benches/get.rs"]
mod benchmark;
mod caching;
mod calls;
mod parsing;
mod server;
mod settings;
mod tokens;
