//! `sys/hooks`: defines, lists, tests and deletes hooks, and replaces their signing keys.

use std::cell::RefCell;

use keyward_api::Hidden;
use keyward_api::envelope::KeyList;
use keyward_api::hooks as api;
use keyward_api::routes::hooks as routes;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::credential;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Handler, RunsOn, Safeguard};
use keyward_core::pipeline::listing;
use keyward_model::event::EventKind;
use keyward_model::text::pasted;
use keyward_model::{Id, SecretBytes};
use keyward_notifications::manage::{new_key, overlap_s};
use keyward_notifications::signature;
use keyward_state::Draft;
use keyward_wire::response::ApiResponse;
use serde_json::json;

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
    Endpoint { name: "sys.hooks.list", handler: Handler::Sync(list), ..READ.serving(&routes::LIST_HOOKS) },
    Endpoint { name: "sys.hooks.read", handler: Handler::Sync(read), ..READ.serving(&routes::GET_HOOK) },
    Endpoint {
        name: "sys.hooks.write",
        credential: Some(&credential::SIGNING_KEY),
        effect: Effect::Widens(Safeguard::Approval),
        handler: Handler::Async(|context, name| Box::pin(write(context, name))),
        ..WRITE.serving(&routes::SET_HOOK)
    },
    Endpoint {
        name: "sys.hooks.delete",
        effect: Effect::Neutral,
        handler: Handler::Async(|context, name| Box::pin(delete(context, name))),
        ..WRITE.serving(&routes::DELETE_HOOK)
    },
    Endpoint {
        name: "sys.hooks.rotate-key",
        credential: Some(&credential::SIGNING_KEY),
        effect: Effect::Widens(Safeguard::Approval),
        verb: "rotate_key",
        handler: Handler::Async(|context, name| Box::pin(rotate_key(context, name))),
        ..WRITE.serving(&routes::ROTATE_HOOK_KEY)
    },
    Endpoint {
        name: "sys.hooks.test",
        effect: Effect::Neutral,
        verb: "test",
        handler: Handler::Async(|context, name| Box::pin(test(context, name))),
        ..WRITE.serving(&routes::TEST_HOOK)
    },
];

// Only the leader knows how the last call ended.
const READ: Endpoint = Endpoint { runs_on: RunsOn::Leader, audit: AuditSpec::system("hook"), ..Endpoint::READ };
const WRITE: Endpoint = Endpoint { audit: AuditSpec::config("hook"), ..Endpoint::WRITE };

fn list(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    let keys = listing::page(context, rows::all(context.worker)?.into_iter().map(|hook| hook.name).collect())?;
    if keys.is_empty() { Err(Refusal::Absent) } else { respond(&routes::LIST_HOOKS, &KeyList { keys }) }
}

fn read(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let hook = rows::load(context.worker, name)?.ok_or(Refusal::Absent)?;
    respond(&routes::GET_HOOK, &describe(context, &hook))
}

/// Creates a hook, or changes the given settings of one. Only the creation returns the signing key.
async fn write(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let request = context.input(&routes::SET_HOOK)?;
    let is_name = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte);
    if name.len() > NAME_BYTES_MAX || !name.bytes().all(is_name) {
        return Err(Refusal::malformed(format!("the name of a hook is 1 to {NAME_BYTES_MAX} of a-z, 0-9, - and _")));
    }

    let url = text(request.url.as_deref(), "url", TEXT_BYTES_MAX)?;
    let ca_cert = text(request.ca_cert.as_deref(), "ca_cert", CA_BYTES_MAX)?;
    let secrets = request.secrets.as_deref().map(patterns).transpose()?;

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
            Some(_) if request.signing_key.is_some() => {
                return Err(Refusal::malformed(
                    "the hook exists: change its key with `keyward rotate hook rotate-key`",
                ));
            }
            Some(known) => Hook { url, ca_cert, secrets: secrets.clone().unwrap_or(known.secrets), ..known },
            None => {
                let missing = Refusal::malformed("`secrets` is missing: name the secrets that may use the hook");
                let secrets = secrets.clone().ok_or(missing)?;
                let key = new_key(request.signing_key.as_ref(), draft)?;
                Hook { name: name.to_owned(), url, ca_cert, secrets, key, previous_keys: Vec::new() }
            }
        };
        approval::gate(context, draft, &hook)?;
        rows::put(draft, &hook).map(|()| (hook, is_new))
    };
    let (hook, is_new) = context.write(decide).await?;
    respond(&routes::SET_HOOK, &if is_new { with_key(context, &hook) } else { describe(context, &hook) })
}

async fn delete(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let response =
        context.write_with_response(|draft| rows::remove(draft, name), |()| respond(&routes::DELETE_HOOK, &()));
    response.await.inspect(|_| client::forget(&context.worker.app, name))
}

/// Replaces the signing key. No earlier key signs for longer than `overlap`.
async fn rotate_key(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let request = context.input(&routes::ROTATE_HOOK_KEY)?;
    let overlap_s = overlap_s(&request)?;
    let decide = |draft: &mut Draft<'_>| {
        let mut hook = rows::get(draft, name)?.ok_or_else(no_such_hook)?;
        signature::replace(
            (&mut hook.key, &mut hook.previous_keys),
            new_key(request.signing_key.as_ref(), draft)?,
            draft.wall_time(),
            overlap_s,
        )?;
        approval::gate_key(context, draft, &hook)?;
        rows::put(draft, &hook).map(|()| hook)
    };
    respond(&routes::ROTATE_HOOK_KEY, &with_key(context, &context.write(decide).await?))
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
    respond(&routes::TEST_HOOK, &result.into())
}

fn describe(context: &Context<'_>, hook: &Hook) -> api::Hook {
    let app = &context.worker.app;
    let until = hook.previous_keys.iter().map(|(_, until)| *until).filter(|until| app.barrier.now() < *until).max();
    api::Hook {
        signing_key: None,
        name: hook.name.clone(),
        url: hook.url.clone(),
        ca_cert: hook.ca_cert.clone(),
        secrets: hook.secrets.clone(),
        previous_key_until: until.map(|until| until.rounded_to_second().rfc3339()),
        last_error: client::last_error(app, &hook.name),
    }
}

fn with_key(context: &Context<'_>, hook: &Hook) -> api::Hook {
    api::Hook { signing_key: Some(Hidden(hook.key.to_text())), ..describe(context, hook) }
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

fn text(given: Option<&str>, name: &str, bytes_max: usize) -> Result<Option<String>, Refusal> {
    let Some(text) = given else { return Ok(None) };
    if text.len() > bytes_max {
        return Err(Refusal::malformed(format!("`{name}` must be at most {bytes_max} bytes")));
    }
    Ok(Some(pasted(text).to_owned()))
}

fn no_such_hook() -> Refusal {
    Refusal::AbsentBecause("there is no hook of this name".into())
}
