//! All of Keyward's own routes, by subject. Vault's routes are not here, because they take loose input.
//!
//! The name of a constant becomes the id of its operation in the OpenAPI document. The first paragraph of its comment
//! is the summary, and the rest is the description.

/// Declares the routes of one tag of the OpenAPI document.
///
/// The schemas of `responses` require each field that their default value sends. `schemas` lists the types that no
/// route names, such as the data of an event. With an empty tag the operations have none, and their ids are in snake case.
macro_rules! routes {
    (
        tag = $tag:literal, $description:literal;
        $(responses = [$($response:ty),* $(,)?];)?
        $(schemas = [$($schema:ty),* $(,)?];)?
        $($(#[doc = $comment:literal])+ pub const $name:ident: $type:ty = $route:expr;)*
    ) => {
        $($(#[doc = $comment])+ pub const $name: $type = $route;)*

        /// The routes of this module, without their types.
        pub(super) static DECLARATIONS: &[$crate::route::Declaration] = &[$($name.declaration),*];

        #[cfg(test)]
        pub(super) fn describe(document: &mut $crate::openapi::Document) {
            document.begin_tag($tag, $description);
            $($(document.add_response::<$response>();)*)?
            $($(document.add_schema::<$schema>();)*)?
            $(document.add_route(&$name, stringify!($name), &[$($comment),+]);)*
        }
    };
}

macro_rules! subjects {
    ($($name:ident)*) => {
        /// Every route.
        pub fn all() -> impl Iterator<Item = &'static crate::route::Declaration> {
            [$($name::DECLARATIONS),*].into_iter().flatten()
        }

        #[cfg(test)]
        pub(crate) fn describe(document: &mut crate::openapi::Document) {
            $($name::describe(document);)*
        }
    };
}

pub mod approvals;
pub mod audit;
pub mod authzen;
pub mod backups;
pub mod break_glass;
pub mod bulk;
pub mod by_uri;
pub mod cluster;
pub mod engines;
pub mod events;
pub mod execute;
pub mod grants;
pub mod hooks;
pub mod incidents;
pub mod leases;
pub mod logins;
pub mod mfa;
pub mod notifications;
pub mod policies;
pub mod reports;
pub mod rotations;
pub mod sdk;
pub mod secrets;
pub mod team;
pub mod tenants;

subjects! {
    approvals
    audit
    authzen
    backups
    break_glass
    bulk
    by_uri
    cluster
    engines
    events
    execute
    grants
    hooks
    incidents
    leases
    logins
    mfa
    notifications
    policies
    reports
    rotations
    sdk
    secrets
    team
    tenants
}
