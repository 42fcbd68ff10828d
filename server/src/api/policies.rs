//! The rules API, `/v1/policies…`: validates, drafts, activates and rolls back rule documents.
//!
//! Only ACL policies on [`PATH`] control access, so a bad rule can never block its own rollback.

mod change;

mod check;

mod effects;

mod explain;

mod look;

pub(super) mod somebody;

mod who_can;

use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{Act, Endpoint, Engine, Guard, Told};
use keyward_core::tables::engine::Stands;
use keyward_model::event::EventKind;
use keyward_policy::{Ask, Operation};

/// The ACL path for reading rules (`read`) and changing them (`update` with `sudo`).
const PATH: &str = "sys/authz/policies";

/// The rules API, as registered with the enforcement point.
pub static FACE: Engine =
    Engine { kind: "policies", stands: Stands::Fixed("policies/"), endpoints: &[ENDPOINTS], ..Engine::SECRETS };

const ENDPOINTS: &[Endpoint] = &[
    Endpoint { name: "policies.active", at: "active", act: Act::Now(|context, _| look::active(context)), ..READ },
    Endpoint { name: "policies.documents.read", at: "documents/*", act: Act::Now(look::document), ..READ },
    Endpoint { name: "policies.versions", at: "versions", act: Act::Now(|context, _| look::versions(context)), ..READ },
    Endpoint { name: "policies.versions.read", at: "versions/*", act: Act::Now(look::version), ..READ },
    Endpoint {
        name: "policies.validate",
        at: "validate",
        verbs: &[Operation::Update],
        act: Act::Later(|context, _| Box::pin(check::validate(context))),
        ..READ
    },
    Endpoint {
        name: "policies.explain",
        at: "explain",
        verbs: &[Operation::Update],
        act: Act::Now(|context, _| explain::explain(context)),
        ..READ
    },
    Endpoint {
        name: "policies.who-can",
        at: "who-can",
        verbs: &[Operation::Update],
        act: Act::Later(|context, _| Box::pin(who_can::who_can(context))),
        ..READ
    },
    Endpoint { name: "policies.drafts", at: "drafts", act: Act::Now(|context, _| look::drafts(context)), ..READ },
    Endpoint {
        name: "policies.drafts.create",
        at: "drafts",
        told: told(EventKind::PolicyDrafted, "policy_write"),
        act: Act::Later(|context, _| Box::pin(change::propose(context))),
        ..WRITE
    },
    Endpoint { name: "policies.drafts.read", at: "drafts/*", act: Act::Now(look::draft), ..READ },
    Endpoint {
        name: "policies.drafts.activate",
        at: "drafts/*/activate",
        act: Act::Later(|context, id| Box::pin(change::activate(context, id))),
        ..WRITE
    },
    Endpoint {
        name: "policies.drafts.withdraw",
        at: "drafts/*/withdraw",
        told: told(EventKind::PolicyWithdrawn, "policy_write"),
        act: Act::Later(|context, id| Box::pin(change::withdraw(context, id))),
        ..WRITE
    },
    Endpoint {
        name: "policies.rollback",
        at: "rollback",
        told: told(EventKind::PolicyRolledBack, "policy_activate"),
        act: Act::Later(|context, _| Box::pin(change::roll_back(context))),
        ..WRITE
    },
];

const READ: Endpoint = Endpoint { guard: Guard::Own, told: told(EventKind::SysRead, "policy_read"), ..Endpoint::READ };
const WRITE: Endpoint =
    Endpoint { guard: Guard::Own, told: told(EventKind::PolicyActivated, "policy_activate"), ..Endpoint::WRITE };

const fn told(kind: EventKind, action: &'static str) -> Told {
    Told { object: Some("rules"), ..Told::new(kind, action, "system") }
}

/// Checks that the caller may read rules.
///
/// # Errors
/// Permission is denied.
fn may_look(context: &Context<'_>) -> Result<(), Refusal> {
    may(context, Operation::Read).map(drop)
}

/// Checks that the caller may change rules.
///
/// # Errors
/// Permission is denied.
fn may_change(context: &Context<'_>) -> Result<(), Refusal> {
    if may(context, Operation::Update)? { Ok(()) } else { Err(Refusal::Denied) }
}

/// Checks `operation` on [`PATH`], and returns whether the caller also has `sudo`.
fn may(context: &Context<'_>, operation: Operation) -> Result<bool, Refusal> {
    let ask = Ask { operation, path: PATH, parameters: Some(context.params), wrap_ttl: context.request.wrap_ttl };
    let rights = context.rights()?;
    let verdict = rights.acl(&ask);
    if verdict.allowed { Ok(verdict.sudo) } else { Err(Refusal::Denied) }
}

/// Formats a version number as `pv_<n>`.
fn pv(number: u64) -> String {
    format!("pv_{number}")
}

/// Parses a `pv_<n>` version name.
fn number(name: &str) -> Option<u64> {
    name.strip_prefix("pv_")?.parse().ok().filter(|number| pv(*number) == name)
}

#[cfg(test)]
mod tests;
