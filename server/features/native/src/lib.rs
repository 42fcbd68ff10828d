//! The native API for secrets, their events and leases. It combines the engines with grants, rotation and break-glass.

pub mod bulk;
pub mod events;
pub mod leases;
pub mod sdk;
mod search;
pub mod secrets;
