//! Tests of the feature crates that need a running node, which only this crate can start.

mod access_requests;
mod acme;
mod audit_devices;
mod auth;
mod authzen;
mod backup;
mod changes;
pub(crate) mod cluster;
mod conditions;
mod core;
mod egress_rules;
mod http;
mod inbox;
mod incidents;
mod leases;
mod notifications;
mod pki;
pub(crate) mod regions;
mod reports;
mod revocation;
mod schedules;
mod secrets;
mod ssh;
mod tenant_features;
mod tenants;
mod transit;

mod break_glass;
