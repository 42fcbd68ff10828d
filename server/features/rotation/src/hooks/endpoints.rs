//! `sys/hooks`: defines, lists, tests and deletes hooks, and replaces their signing keys.

use std::cell::RefCell;

use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::credential;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Handler, RunsOn, Safeguard};
use keyward_core::pipeline::listing;
use keyward_model::event::EventKind;
use keyward_model::{Id, SecretBytes};
use keyward_notifications::manage::new_key;
use keyward_notifications::signature::{self, OVERLAP_DEFAULT_S};
use keyward_policy::Operation;
use keyward_state::Draft;
use keyward_wire::fields::Field;
use keyward_wire::response::ApiResponse;
use serde_json::{Value, json};

use super::rows::{self, Hook};
use super::{approval, client};

/// Maximum length of a name, in bytes.
const NAME_BYTES_MAX: usize = 64;
/// Maximum length of a URL or of a path in `secrets`, in bytes.
const TEXT_BYTES_MAX: usize = 1024;
/// Maximum size of `ca_cert`, in bytes.
const CA_BYTES_MAX: usize = 64 << 10;
/// Maximum number of paths in `secrets`.
const SECRETS_MAX: usize = 64;

/// The endpoints below `sys/`.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.hooks.list",
        pattern: "hooks/",
        verbs: &[Operation::List],
        handler: Handler::Sync(list),
        ..READ
    },
    Endpoint { name: "sys.hooks.read", handler: Handler::Sync(read), ..READ },
    Endpoint {
        name: "sys.hooks.write",
        credential: Some(&credential::SIGNING_KEY),
        effect: Effect::Widens(Safeguard::Approval),
        fields: &[
            Field::text("url"),
            Field::text("ca_cert"),
            Field::texts("secrets"),
            Field::text("signing_key"),
            Field::NO_OTHERS,
        ],
        handler: Handler::Async(|context, name| Box::pin(write(context, name))),
        ..WRITE
    },
    Endpoint {
        name: "sys.hooks.delete",
        effect: Effect::Neutral,
        verbs: &[Operation::Delete],
        handler: Handler::Async(|context, name| Box::pin(delete(context, name))),
        ..WRITE
    },
    Endpoint {
        name: "sys.hooks.rotate-key",
        pattern: "hooks/*/rotate-key",
        credential: Some(&credential::SIGNING_KEY),
        effect: Effect::Widens(Safeguard::Approval),
        verb: "rotate_key",
        fields: &[Field::text("signing_key"), Field::duration("overlap"), Field::NO_OTHERS],
        handler: Handler::Async(|context, name| Box::pin(rotate_key(context, name))),
        ..WRITE
    },
    Endpoint {
        name: "sys.hooks.test",
        pattern: "hooks/*/test",
        effect: Effect::Neutral,
        verb: "test",
        fields: &[Field::NO_OTHERS],
        handler: Handler::Async(|context, name| Box::pin(test(context, name))),
        ..WRITE
    },
];

// Only the leader knows how the last call ended.
const READ: Endpoint =
    Endpoint { pattern: "hooks/*", runs_on: RunsOn::Leader, audit: AuditSpec::system("hook"), ..Endpoint::READ };
const WRITE: Endpoint = Endpoint { pattern: READ.pattern, audit: AuditSpec::config("hook"), ..Endpoint::WRITE };

fn list(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    listing::response(context, rows::all(context.worker)?.into_iter().map(|hook| hook.name).collect())
}

fn read(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let hook = rows::load(context.worker, name)?.ok_or(Refusal::Absent)?;
    Ok(ApiResponse::data(&describe(context, &hook)))
}

/// Creates a hook, or changes the given settings of one. Only the creation returns the signing key.
async fn write(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let is_name = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte);
    if name.len() > NAME_BYTES_MAX || !name.bytes().all(is_name) {
        return Err(Refusal::malformed(format!("the name of a hook is 1 to {NAME_BYTES_MAX} of a-z, 0-9, - and _")));
    }

    let url = text(context, "url", TEXT_BYTES_MAX)?;
    let ca_cert = text(context, "ca_cert", CA_BYTES_MAX)?;
    let secrets = context.params.strings("secrets")?.map(|paths| patterns(&paths)).transpose()?;

    // Loading the authorities takes too long for the lock of a write.
    let known = rows::load(context.worker, name)?;
    let url = url.or_else(|| Some(known.as_ref()?.url.clone())).ok_or(Refusal::malformed("`url` is missing"))?;
    let ca_cert = ca_cert.or_else(|| known?.ca_cert).filter(|pem| !pem.is_empty());
    client::HOOKS.client(&context.worker.app, &url, ca_cert.as_deref())?;

    let decide = |draft: &mut Draft<'_>| {
        let url = url.clone();
        let ca_cert = ca_cert.clone();
        let known = rows::get(draft, name)?;
        let is_new = known.is_none();
        let hook = match known {
            Some(_) if context.params.get("signing_key").is_some() => {
                return Err(Refusal::malformed(
                    "the hook exists: change its key with `keyward rotate hook rotate-key`",
                ));
            }
            Some(known) => Hook { url, ca_cert, secrets: secrets.clone().unwrap_or(known.secrets), ..known },
            None => {
                let missing = Refusal::malformed("`secrets` is missing: name the secrets that may use the hook");
                let secrets = secrets.clone().ok_or(missing)?;
                let key = new_key(context, draft)?;
                Hook { name: name.to_owned(), url, ca_cert, secrets, key, previous_keys: Vec::new() }
            }
        };
        approval::gate(context, draft, &hook)?;
        rows::put(draft, &hook).map(|()| (hook, is_new))
    };
    let (hook, is_new) = context.write(decide).await?;
    Ok(if is_new { with_key(context, &hook) } else { ApiResponse::data(&describe(context, &hook)) })
}

async fn delete(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let response = context.write_with_response(|draft| rows::remove(draft, name), |()| Ok(ApiResponse::no_content()));
    response.await.inspect(|_| client::forget(&context.worker.app, name))
}

/// Replaces the signing key. No earlier key signs for longer than `overlap`.
async fn rotate_key(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let overlap_s = context.params.duration("overlap")?.unwrap_or(OVERLAP_DEFAULT_S);
    let decide = |draft: &mut Draft<'_>| {
        let mut hook = rows::get(draft, name)?.ok_or_else(no_such_hook)?;
        signature::replace(
            (&mut hook.key, &mut hook.previous_keys),
            new_key(context, draft)?,
            draft.wall_time(),
            overlap_s,
        )?;
        approval::gate_key(context, draft, &hook)?;
        rows::put(draft, &hook).map(|()| hook)
    };
    Ok(with_key(context, &context.write(decide).await?))
}

/// Sends a signed event without a secret. A failure of the receiver is a result, not an error.
async fn test(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let hook = rows::load(context.worker, name)?.ok_or_else(no_such_hook)?;
    let barrier = &context.worker.app.barrier;
    let id = format!("test_{}", Id::random(barrier.entropy()).to_uuid());
    let body = json!({ "type": "hook.test", "timestamp": barrier.now().rounded_to_second().rfc3339(), "data": {} });
    let audit = RefCell::new(context.audit().borrow().clone());
    audit.borrow_mut().kind = EventKind::EgressIntent;

    let result =
        client::deliver(context.worker, &hook, &id, SecretBytes::new(body.to_string().into_bytes()), &audit).await;
    Ok(ApiResponse::data(&match result {
        Ok(status) => json!({ "ok": true, "status": status }),
        Err(error) => json!({ "ok": false, "error": error }),
    }))
}

fn describe(context: &Context<'_>, hook: &Hook) -> Value {
    let app = &context.worker.app;
    let until = hook.previous_keys.iter().map(|(_, until)| *until).filter(|until| app.barrier.now() < *until).max();
    json!({
        "name": hook.name,
        "url": hook.url,
        "ca_cert": hook.ca_cert,
        "secrets": hook.secrets,
        "previous_key_until": until.map(|until| until.rounded_to_second().rfc3339()),
        "last_error": client::last_error(app, &hook.name),
    })
}

fn with_key(context: &Context<'_>, hook: &Hook) -> ApiResponse {
    let rest = describe(context, hook).to_string();
    let key = hook.key.to_text();
    ApiResponse::json(["{\"signing_key\":\"", key.expose().as_str(), "\",", &rest[1..]].concat().into_bytes())
}

fn patterns(paths: &[String]) -> Result<Vec<String>, Refusal> {
    if !(1..=SECRETS_MAX).contains(&paths.len()) {
        return Err(Refusal::malformed(format!("`secrets` must have 1 to {SECRETS_MAX} paths")));
    }

    let pattern = |path: &String| {
        let path = path.trim().trim_start_matches('/');
        let fixed = path.strip_suffix('*').unwrap_or(path);
        if path.len() > TEXT_BYTES_MAX
            || fixed.contains('*')
            || path.contains("//")
            || (path != "*" && !path.contains('/'))
        {
            return Err(Refusal::malformed(
                "each of `secrets` is a path with its mount, like `secret/prod/db`, or a prefix like `secret/prod/*`",
            ));
        }

        Ok(if path.ends_with('/') { format!("{path}*") } else { path.to_owned() })
    };
    paths.iter().map(pattern).collect()
}

fn text(context: &Context<'_>, name: &str, bytes_max: usize) -> Result<Option<String>, Refusal> {
    let Some(text) = context.params.string(name)? else { return Ok(None) };
    if text.len() > bytes_max {
        return Err(Refusal::malformed(format!("`{name}` must be at most {bytes_max} bytes")));
    }
    Ok(Some(text.trim().to_owned()))
}

fn no_such_hook() -> Refusal {
    Refusal::AbsentBecause("there is no hook of this name".into())
}
