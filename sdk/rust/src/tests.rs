//! Tests of races and bad input, which the scenario suite cannot force on a real server.

#[allow(dead_code, reason = "it is only compiled")]
#[path = "../benches/get.rs"]
mod benchmark;
#[allow(dead_code, reason = "it is only compiled")]
#[path = "../examples/app.rs"]
mod example;
