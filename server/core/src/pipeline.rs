//! The request pipeline: routing, the policy enforcement point (PEP), and the interfaces for handlers.

pub mod author;
pub mod certificates;
pub mod context;
pub mod credential;
pub mod declared;
pub mod endpoint;
pub mod grants;
pub mod import;
pub mod listing;
pub mod login;
pub mod names;
pub mod passes_on;
pub mod pep;
pub mod probe;
pub mod provider;
pub mod registry;
mod requested;
pub mod revocations;
pub mod route;
pub mod router;
pub mod short_paths;
pub mod subject;
pub mod summary;
pub mod team;
pub mod tenancy;
pub mod uses;
pub mod wrapping;
