//! A node that people unseal is unsealed by another member when its process starts, where both are configured to.
//!
//! [`giver`] is the side that is unsealed, [`asker`] the one that starts.

pub mod asker;

pub mod automatic;
pub mod giver;
