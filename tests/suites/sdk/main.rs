//! The scenarios that the client libraries of all languages pass.
