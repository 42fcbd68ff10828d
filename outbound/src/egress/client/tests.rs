//! Calls to servers that the tests start on loopback.
