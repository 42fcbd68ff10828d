//! Peer unseal: transfers the root key from an unsealed node to a starting one. Contains the encrypted envelope, the
//! messages, the rate limit, and the marker that stops peers from unsealing a node that an operator sealed.

pub mod envelope;

pub mod manual_seal;

pub mod message;

pub mod rate_limit;
