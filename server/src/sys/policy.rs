//! ACL policies: `sys/policies/acl`, and the older `sys/policy`.

mod approval;

pub mod import;

mod lint;

mod text;

mod write;

use std::cmp::Ordering;

use keyward_api::routes::policies::LINT_ACL_POLICY;
use keyward_core::error::Refusal;
use keyward_core::identity::scopes::Scope::PoliciesRead;
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Guard, Handler, Safeguard, ScopeRule};
use keyward_core::tables::policies;
use keyward_core::tables::policies::StoredPolicy;
use keyward_model::{Table, Timestamp};
use keyward_policy::{AclRequest, Operation};
use keyward_wire::fields::Field;
use keyward_wire::response::ApiResponse;
use serde_json::{Value, json};

const FIELDS: &[Field] = &[
    Field::bool("allow_slashes_in_identity_templates"),
    Field::bool("allow_wildcards_in_identity_templates"),
    Field::int("cas"),
    Field::bool("cas_required"),
    Field::time("expiration").restricts(),
    Field::captured("name"),
    Field::text("policy"),
    Field::duration("ttl"),
];
const LEGACY_FIELDS: &[Field] = &[Field::group(FIELDS), Field::text("rules")];

const DETAILED: &[Field] = &[Field::bool("list"), Field::captured("name")];

/// The two APIs for ACL policies.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PolicyApi {
    /// `sys/policies/acl`.
    Acl,
    /// `sys/policy`.
    Legacy,
}

/// Policy endpoints.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.policies.acl.read",
        pattern: "policies/acl/**",
        scopes: ScopeRule::AnyOf(&[PoliciesRead]),
        fields: FIELDS,
        handler: Handler::Sync(|context, name| read_or_list(context, PolicyApi::Acl, name)),
        ..READ
    },
    Endpoint {
        name: "sys.policies.acl.write",
        pattern: "policies/acl/**",
        verbs: &[Operation::Update, Operation::Patch, Operation::Delete],
        fields: FIELDS,
        handler: Handler::Async(|context, name| Box::pin(change(context, PolicyApi::Acl, name))),
        ..WRITE
    },
    Endpoint { name: "sys.policies.acl", pattern: "policies/acl", verbs: &[], ..READ },
    Endpoint {
        name: "sys.policies.detailed",
        pattern: "policies/detailed/acl/**",
        scopes: ScopeRule::AnyOf(&[PoliciesRead]),
        verbs: &[Operation::List],
        fields: DETAILED,
        handler: Handler::Sync(detailed),
        ..READ
    },
    Endpoint { name: "sys.policies.detailed.read", pattern: "policies/detailed/acl", verbs: &[], ..READ },
    Endpoint {
        name: "sys.policies.lint",
        guard: Guard::Authenticated,
        handler: Handler::Sync(lint::preview),
        ..READ.serving(&LINT_ACL_POLICY)
    },
    Endpoint {
        name: "sys.policy.list",
        pattern: "policy",
        scopes: ScopeRule::AnyOf(&[PoliciesRead]),
        verbs: &[Operation::Read],
        fields: &[],
        handler: Handler::Sync(|context, _| list(context, PolicyApi::Legacy, "")),
        ..READ
    },
    Endpoint {
        name: "sys.policy.read",
        pattern: "policy/**",
        scopes: ScopeRule::AnyOf(&[PoliciesRead]),
        fields: LEGACY_FIELDS,
        handler: Handler::Sync(|context, name| read_or_list(context, PolicyApi::Legacy, name)),
        ..READ
    },
    Endpoint {
        name: "sys.policy.write",
        pattern: "policy/**",
        verbs: &[Operation::Update, Operation::Delete],
        fields: LEGACY_FIELDS,
        handler: Handler::Async(|context, name| Box::pin(change(context, PolicyApi::Legacy, name))),
        ..WRITE
    },
];

const READ: Endpoint = Endpoint {
    family: Some(RouteFamily::Policies),
    verbs: &[Operation::Read, Operation::List],
    audit: AuditSpec::system("policy"),
    ..Endpoint::READ
};
const WRITE: Endpoint = Endpoint {
    effect: Effect::Widens(Safeguard::Approval),
    family: Some(RouteFamily::Policies),
    audit: AuditSpec::config("policy"),
    ..Endpoint::WRITE
};

fn read_or_list(context: &Context<'_>, api: PolicyApi, name: &str) -> Result<ApiResponse, Refusal> {
    let listing = context.request.operation == Operation::List;
    match name {
        "" if listing || api == PolicyApi::Legacy => list(context, api, name),
        "" => Err(Refusal::UnsupportedOperation),
        _ if listing => list(context, api, name),
        _ => read(context, api, &policy_name(context, name)?),
    }
}

async fn change(context: &Context<'_>, api: PolicyApi, given: &str) -> Result<ApiResponse, Refusal> {
    if given.is_empty() {
        return Err(Refusal::UnsupportedOperation);
    }
    let name = policy_name(context, given)?;
    match context.request.operation {
        Operation::Delete => delete(context, &name).await,
        _ => write::write(context, api, given, &name).await,
    }
}

/// Returns the normalised policy name, after checking that the caller may access it.
fn policy_name(context: &Context<'_>, given: &str) -> Result<String, Refusal> {
    let given = given.strip_suffix('/').unwrap_or(given);
    let name = given.to_lowercase().trim().to_owned();
    if name != given {
        authorise_normalised_name(context, given, &name)?;
    }
    context.name_object(&format!("sys/policies/acl/{name}"), "");
    let reference = policies::reference(&*context.keys()?, &name);
    context.update_audit(|audit_context| audit_context.resource_ref = Some(reference));
    Ok(name)
}

/// Policy names are lowercased and trimmed. A caller who uses another spelling also needs access to the normalised
/// path.
fn authorise_normalised_name(context: &Context<'_>, given: &str, name: &str) -> Result<(), Refusal> {
    let path = context.request.path.trim_end_matches('/');
    let path = format!("{}{name}", path.strip_suffix(given).unwrap_or_default());
    let rights = context.rights()?;
    let acl_request = AclRequest {
        operation: context.request.operation,
        path: &path,
        parameters: Some(context.params),
        wrap_ttl: context.request.wrap_ttl,
    };
    if rights.decide(&acl_request).allowed { Ok(()) } else { Err(Refusal::Denied) }
}

fn stored(context: &Context<'_>, name: &str) -> Result<Option<StoredPolicy>, Refusal> {
    let stored = policies::ROWS.find(context.worker, &policies::key_of(&*context.keys()?, name))?;
    Ok(stored.filter(|stored| !stored.is_expired(context.worker.app.barrier.effective_now())))
}

/// Returns the names that start with `prefix`, in the order that Vault clients expect.
fn names(context: &Context<'_>, prefix: &str) -> Result<Vec<String>, Refusal> {
    let tables = context.worker.tables()?;
    let now = context.worker.app.barrier.effective_now();
    let active = tables.policies.iter().filter(|(name, policy)| name.starts_with(prefix) && !policy.is_expired(now));
    let mut names: Vec<String> = active.map(|(name, _)| name.clone()).collect();
    names.sort_unstable_by(|a, b| list_order(a, b));
    Ok(names)
}

/// List order: within a folder, names come first, then subfolders in reverse order.
fn list_order(a: &str, b: &str) -> Ordering {
    match (a.split_once('/'), b.split_once('/')) {
        (Some((a, below_a)), Some((b, below_b))) if a == b => list_order(below_a, below_b),
        (Some((a, _)), Some((b, _))) => b.cmp(a),
        (Some(_), None) => Ordering::Greater,
        (None, Some(_)) => Ordering::Less,
        (None, None) => a.cmp(b),
    }
}

/// Lists the names under `prefix`, or all names followed by `root`.
fn list(context: &Context<'_>, api: PolicyApi, prefix: &str) -> Result<ApiResponse, Refusal> {
    let mut names = names(context, prefix)?;
    if prefix.is_empty() {
        names.push("root".into());
    }
    Ok(match api {
        PolicyApi::Acl if names.is_empty() => return Err(Refusal::Absent),
        PolicyApi::Legacy if names.is_empty() => ApiResponse::injected(&json!({ "policies": null })),
        PolicyApi::Acl => ApiResponse::data(&json!({ "keys": names })),
        PolicyApi::Legacy => ApiResponse::injected(&json!({ "keys": names, "policies": names })),
    })
}

/// Lists policies with their details. Always includes `root`.
fn detailed(context: &Context<'_>, prefix: &str) -> Result<ApiResponse, Refusal> {
    let mut names = names(context, prefix)?;
    names.push("root".into());
    let mut info = serde_json::Map::new();
    for name in &names {
        if let Some(policy_data) = policy_response_data(context, name, true)? {
            info.insert(name.clone(), policy_data);
        }
    }
    Ok(ApiResponse::data(&json!({ "key_info": info, "keys": names })))
}

/// Returns a policy's response data. A plain policy has only name and text, unless `all` is set.
fn policy_response_data(context: &Context<'_>, name: &str, all: bool) -> Result<Option<Value>, Refusal> {
    let built_in = |text: &str| {
        Some(StoredPolicy { version: 0, ..StoredPolicy::new(name, text.to_owned(), Timestamp::default()) })
    };
    let stored = match name {
        "root" => built_in(""),
        "response-wrapping" => built_in(keyward_policy::RESPONSE_WRAPPING_POLICY),
        _ => stored(context, name)?,
    };

    Ok(stored.map(|stored| {
        let mut policy_data = json!({ "name": stored.name, "policy": stored.text });

        // Older clients compare the response against exactly these two fields.
        if stored.is_plain() && !all {
            return policy_data;
        }

        policy_data["version"] = stored.version.into();
        policy_data["cas_required"] = stored.cas_required.into();
        policy_data["allow_wildcards_in_identity_templates"] = stored.allow_wildcards_in_templates.into();
        policy_data["allow_slashes_in_identity_templates"] = stored.allow_slashes_in_templates.into();
        if stored.version > 0 {
            policy_data["modified"] = stored.modified.rfc3339().into();
        }
        if let Some(at) = stored.expires {
            policy_data["expiration"] = at.expiry_rfc3339().into();
        }
        policy_data
    }))
}

fn read(context: &Context<'_>, api: PolicyApi, name: &str) -> Result<ApiResponse, Refusal> {
    let mut policy_data = policy_response_data(context, name, false)?.ok_or(Refusal::Absent)?;
    let response = match api {
        PolicyApi::Acl => ApiResponse::data(&policy_data),
        PolicyApi::Legacy => {
            let text = policy_data.as_object_mut().and_then(|map| map.remove("policy")).unwrap_or_default();
            policy_data["rules"] = text;
            ApiResponse::injected(&policy_data)
        }
    };
    Ok(response)
}

async fn delete(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    match name {
        "root" | "response-wrapping" => return Err(Refusal::malformed(format!("cannot delete \"{name}\" policy"))),
        "default" => return Err(Refusal::malformed("cannot delete default policy")),
        _ => {}
    }
    context
        .write_no_content(|draft| {
            let before = policies::get(draft, name)?;
            approval::gate(context, draft, before.as_ref(), None, None)?;
            let key = policies::key_of(draft.keyring(), name);
            Ok(draft.remove(Table::Policies, &key)?)
        })
        .await
}

#[cfg(test)]
mod tests;
