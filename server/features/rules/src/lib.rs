//! The rules API, `/v1/policies…`: validates, drafts, reviews, activates and rolls back rule documents.
//!
//! Only ACL policies on [`PATH`] control access, so a bad rule can never block its own rollback.

mod change;
mod check;
mod denials;
mod directory;
mod draft;
mod effects;
mod explain;
mod principals;
mod read;
mod replay;
mod resources;
mod review;
mod rollback;
mod sentences;
mod shadow;
mod who_can;

use std::time::Duration;

use http::header::IF_MATCH;
use keyward_api::routes::policies as routes;
use keyward_core::error::{Problem, Refusal};
use keyward_core::identity::scopes::Scope::{PoliciesActivate, PoliciesApprove, PoliciesRead, PoliciesWrite};
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Engine, Guard, Handler, Safeguard, ScopeRule};
use keyward_core::request::input::invalid;
use keyward_core::runtime::due::TenantJob;
use keyward_core::runtime::job::{RunsOn, repeat};
use keyward_core::tables::engine::MountPoint;
use keyward_model::event::EventKind;
use keyward_policy::{AclRequest, Operation};

pub use self::directory::ENDPOINTS as DIRECTORY_ENDPOINTS;
pub use self::principals::unmatched_names;
pub use self::replay::coverage::losses as losses_by_coverage;
pub use self::review::APPROVAL_S;
pub use self::review::inbox::KIND as DRAFT_KIND;
pub use self::review::job::{ENDED_KEPT_S, run as run_job};

/// The ACL path for reading rules (`read`) and changing them (`update` with `sudo`).
const PATH: &str = "sys/authz/policies";
/// Maximum length of a reason, in bytes.
const REASON_BYTES_MAX: usize = 512;
/// How often reviews are examined for lapses.
const JOB_INTERVAL: Duration = Duration::from_secs(10);

/// Records lapsed approvals of drafts.
pub const JOB: TenantJob = TenantJob {
    next_due: review::job::next_due,
    run: |worker, stop| Box::pin(repeat(worker, stop, "rule reviews", (RunsOn::Leader, JOB_INTERVAL), run_job)),
};

/// The rules API, as registered with the enforcement point.
pub static API: Engine = Engine {
    kind: "policies",
    family: RouteFamily::Policies,
    mount_point: MountPoint::Fixed("policies/"),
    endpoints: &[ENDPOINTS],
    ..Engine::SECRETS
};

const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "policies.active",
        handler: Handler::Sync(|context, _| read::active(context)),
        ..READ.serving(&routes::GET_ACTIVE_POLICIES)
    },
    Endpoint {
        name: "policies.documents.read",
        handler: Handler::Sync(read::document),
        ..READ.serving(&routes::GET_POLICY_DOCUMENT)
    },
    Endpoint {
        name: "policies.versions",
        handler: Handler::Sync(|context, _| read::versions(context)),
        ..READ.serving(&routes::LIST_POLICY_VERSIONS)
    },
    Endpoint {
        name: "policies.versions.read",
        handler: Handler::Sync(read::version),
        ..READ.serving(&routes::GET_POLICY_VERSION)
    },
    Endpoint {
        name: "policies.validate",
        scopes: ScopeRule::AnyOf(&[PoliciesRead, PoliciesWrite]),
        handler: Handler::Async(|context, _| Box::pin(check::validate(context))),
        ..READ.serving(&routes::VALIDATE_POLICIES)
    },
    Endpoint {
        name: "policies.explain",
        handler: Handler::Sync(|context, _| explain::explain(context)),
        ..READ.serving(&routes::EXPLAIN_DECISION)
    },
    Endpoint {
        name: "policies.who-can",
        handler: Handler::Async(|context, _| Box::pin(who_can::who_can(context))),
        ..READ.serving(&routes::WHO_CAN)
    },
    Endpoint {
        name: "policies.drafts.simulate",
        scopes: ScopeRule::AnyOf(&[PoliciesRead, PoliciesWrite]),
        handler: Handler::Async(|context, id| Box::pin(replay::simulate(context, id))),
        ..READ.serving(&routes::SIMULATE_DRAFT)
    },
    Endpoint {
        name: "policies.drafts",
        handler: Handler::Sync(|context, _| read::drafts(context)),
        ..READ.serving(&routes::LIST_DRAFTS)
    },
    Endpoint {
        name: "policies.drafts.create",
        verb: "create",
        handler: Handler::Async(|context, _| Box::pin(draft::create(context))),
        ..DRAFT.serving(&routes::CREATE_DRAFT)
    },
    Endpoint { name: "policies.drafts.read", handler: Handler::Sync(read::draft), ..READ.serving(&routes::GET_DRAFT) },
    Endpoint {
        name: "policies.drafts.edit",
        verb: "edit",
        handler: Handler::Async(|context, id| Box::pin(draft::edit(context, id))),
        ..DRAFT.serving(&routes::EDIT_DRAFT)
    },
    Endpoint {
        name: "policies.drafts.submit",
        verb: "submit",
        audit: audit_spec(EventKind::PolicySubmitted, "policy_write"),
        handler: Handler::Async(|context, id| Box::pin(draft::submit(context, id))),
        ..DRAFT.serving(&routes::SUBMIT_DRAFT)
    },
    Endpoint {
        name: "policies.drafts.approve",
        effect: Effect::Neutral,
        verb: "approve",
        scopes: ScopeRule::AnyOf(&[PoliciesApprove]),
        audit: audit_spec(EventKind::PolicyApproved, "policy_approve"),
        handler: Handler::Async(|context, id| Box::pin(review::answer::approve_route(context, id))),
        ..WRITE.serving(&routes::APPROVE_DRAFT)
    },
    Endpoint {
        name: "policies.drafts.reject",
        effect: Effect::Neutral,
        verb: "reject",
        scopes: ScopeRule::AnyOf(&[PoliciesApprove]),
        audit: audit_spec(EventKind::PolicyRejected, "policy_approve"),
        handler: Handler::Async(|context, id| Box::pin(review::answer::reject_route(context, id))),
        ..WRITE.serving(&routes::REJECT_DRAFT)
    },
    Endpoint {
        name: "policies.drafts.activate",
        effect: Effect::Widens(Safeguard::Review),
        verb: "activate",
        scopes: ScopeRule::AnyOf(&[PoliciesActivate]),
        handler: Handler::Async(|context, id| Box::pin(change::activate(context, id))),
        ..WRITE.serving(&routes::ACTIVATE_DRAFT)
    },
    Endpoint {
        name: "policies.drafts.withdraw",
        verb: "withdraw",
        audit: audit_spec(EventKind::PolicyWithdrawn, "policy_write"),
        handler: Handler::Async(|context, id| Box::pin(review::answer::withdraw_route(context, id))),
        ..DRAFT.serving(&routes::WITHDRAW_DRAFT)
    },
    Endpoint {
        name: "policies.drafts.shadow",
        verb: "shadow",
        audit: SHADOW_AUDIT,
        handler: Handler::Async(|context, id| Box::pin(shadow::start(context, id))),
        ..DRAFT.serving(&routes::START_SHADOW)
    },
    Endpoint {
        name: "policies.drafts.shadow.end",
        verb: "end_shadow",
        audit: SHADOW_AUDIT,
        handler: Handler::Async(|context, id| Box::pin(shadow::end(context, id))),
        ..DRAFT.serving(&routes::END_SHADOW)
    },
    Endpoint {
        name: "policies.rollback",
        effect: Effect::Widens(Safeguard::Review),
        verb: "rollback",
        scopes: ScopeRule::AnyOf(&[PoliciesActivate]),
        audit: audit_spec(EventKind::PolicyRolledBack, "policy_activate"),
        handler: Handler::Async(|context, _| Box::pin(rollback::roll_back(context))),
        ..WRITE.serving(&routes::ROLL_BACK_POLICIES)
    },
];

const READ: Endpoint = Endpoint {
    scopes: ScopeRule::AnyOf(&[PoliciesRead]),
    guard: Guard::Authenticated,
    audit: audit_spec(EventKind::SysRead, "policy_read"),
    ..Endpoint::READ
};
const WRITE: Endpoint = Endpoint {
    guard: Guard::Authenticated,
    audit: audit_spec(EventKind::PolicyActivated, "policy_activate"),
    ..Endpoint::WRITE
};
/// A change of a draft, which decides no request until it is activated.
const DRAFT: Endpoint = Endpoint {
    effect: Effect::Neutral,
    scopes: ScopeRule::AnyOf(&[PoliciesWrite]),
    audit: audit_spec(EventKind::PolicyDrafted, "policy_write"),
    ..WRITE
};

const SHADOW_AUDIT: AuditSpec =
    AuditSpec { object: Some("shadow rules"), ..audit_spec(EventKind::SysConfig, "policy_write") };

const fn audit_spec(kind: EventKind, action: &'static str) -> AuditSpec {
    AuditSpec { object: Some("rules"), ..AuditSpec::new(kind, action, "system") }
}

/// Checks that the caller may read rules.
///
/// # Errors
/// Permission is denied.
fn require_read(context: &Context<'_>) -> Result<(), Refusal> {
    check_acl(context, Operation::Read).map(drop)
}

/// Checks that the caller may change rules.
///
/// # Errors
/// Permission is denied.
fn require_write(context: &Context<'_>) -> Result<(), Refusal> {
    if check_acl(context, Operation::Update)? { Ok(()) } else { Err(Refusal::Denied) }
}

/// Checks `operation` on [`PATH`], and returns whether the caller also has `sudo`.
fn check_acl(context: &Context<'_>, operation: Operation) -> Result<bool, Refusal> {
    let request =
        AclRequest { operation, path: PATH, parameters: Some(context.params), wrap_ttl: context.request.wrap_ttl };
    let rights = context.rights()?;
    let verdict = rights.acl(&request);
    if verdict.allowed { Ok(verdict.sudo) } else { Err(Refusal::Denied) }
}

/// Checks the request's `If-Match`, if it has one, against the active version.
///
/// # Errors
/// `POLICY_VERSION_CONFLICT`.
fn check_if_match(context: &Context<'_>, active: u64) -> Result<(), Refusal> {
    let fields = context.request.headers.get_all(IF_MATCH);
    let active = version_name(active);
    let mut tags = fields.iter().flat_map(|field| field.to_str().unwrap_or_default().split(',')).peekable();
    // Without the header there is nothing to check.
    if tags.peek().is_none() || tags.any(|tag| tag.trim() == "*" || tag.trim().trim_matches('"') == active) {
        return Ok(());
    }
    Err(Refusal::explained(Problem::POLICY_VERSION_CONFLICT, "`If-Match` does not name the active version"))
}

/// The caller's name, as recorded in versions.
fn caller_name(context: &Context<'_>) -> Result<String, Refusal> {
    Ok(context.session()?.token.display_name.clone())
}

/// Checks the length of a `reason`.
fn reason(given: Option<String>) -> Result<Option<String>, Refusal> {
    match given {
        Some(reason) if reason.len() > REASON_BYTES_MAX => Err(invalid("`reason` must be at most 512 bytes")),
        reason => Ok(reason),
    }
}

/// Parses a member that names a version.
fn version(name: Option<&str>, message: &'static str) -> Result<Option<u64>, Refusal> {
    name.map(|name| number(name).ok_or_else(|| invalid(message))).transpose()
}

/// Formats a version number as `pv_<n>`.
fn version_name(number: u64) -> String {
    format!("pv_{number}")
}

/// Parses a `pv_<n>` version name.
fn number(name: &str) -> Option<u64> {
    name.strip_prefix("pv_")?.parse().ok().filter(|number| version_name(*number) == name)
}
