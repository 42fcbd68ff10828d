//! The native API for secrets, their events and leases. It combines the engines with grants, rotation and break-glass.

pub mod bulk;
pub mod events;
pub mod leases;
pub mod offline;
pub mod sdk;
mod search;
pub mod secrets;

/// The value of a request, for the scanner of stored JSON.
fn raw(value: &keyward_api::SecretJson) -> keyward_wire::json::Raw<'_> {
    keyward_wire::json::Raw::trusted(value.expose().get())
}
