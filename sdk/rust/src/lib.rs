//! The Keyward client library for applications.
