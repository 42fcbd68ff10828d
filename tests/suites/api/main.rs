//! The HTTP API: conformance with OpenBao, auth methods, policies and malformed input.

#![expect(clippy::unwrap_used, clippy::panic, reason = "tests fail by panicking")]
#![expect(clippy::print_stderr, reason = "tests print their measurements")]

mod approle;
mod authzen;
mod canary;
mod conformance;
mod descriptors;
mod egress;
mod errors;
mod folders;
mod identity_templates;
mod malformed;
mod memory;
mod openapi;
mod parameters;
mod rules;
mod system;
mod team;
mod true_answers;
mod variables;
mod warnings;
