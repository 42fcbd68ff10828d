//! Mount management: `sys/mounts`, `sys/auth`, `sys/remount` and the preflight check at `sys/internal/ui/mounts`.

pub mod closing;

mod config;

pub mod import;

pub mod migration;

mod enable;

mod plugin;

mod tune;

mod remount;

mod store;

mod preflight;

use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{Act, Endpoint, Guard, Told};
use keyward_core::tables::mounts::{Closed, Mount, current_at, put};
use keyward_policy::Operation;
use keyward_secrets::engines::kv2;
use keyward_state::Draft;
use keyward_wire::answer::Answer;
use keyward_wire::fields::Field;
use keyward_wire::gotext::quote;
use serde_json::{Map, Value};

use crate::sys::mounts::closing::Closing;

/// Maximum length of a mount path, in bytes.
const PATH_BYTES_MAX: usize = 512;
/// List settings that are stored and returned unchanged.
const LISTS: [&str; 4] = [
    "audit_non_hmac_request_keys",
    "audit_non_hmac_response_keys",
    "passthrough_request_headers",
    "allowed_response_headers",
];
/// Parameters of the mount endpoints.
const FIELDS: [Field; 11] = [
    Field::captured("path"),
    Field::text("type"),
    Field::text("description"),
    Field::map("config"),
    Field::bool("local"),
    Field::bool("seal_wrap"),
    Field::bool("external_entropy_access"),
    Field::text("plugin_name"),
    Field::pairs("options"),
    Field::text("plugin_version"),
    Field::map("store"),
];
/// Prefixes reserved for current and future system paths.
const PROTECTED: [&str; 5] = ["audit/", "auth/", "sys/", "cubbyhole/", "identity/"];
/// Top-level paths of the native API. A mount there would conflict with its routes. The exception is a KV v2 mount at
/// `secrets`, whose paths take precedence over the native routes.
const NATIVE_NOUNS: [&str; 11] = [
    "grants",
    "execute",
    "policies",
    "rotations",
    "break-glass",
    "bulk",
    "events",
    "leases",
    "audit",
    "sdk",
    "secrets",
];

/// Mount endpoints.
pub const ENDPOINTS: &[Endpoint] = &[
    Endpoint { name: "sys.mounts", at: "mounts", act: Act::Now(|context, _| table(context, false)), ..READ },
    Endpoint {
        name: "sys.mounts.tune.read",
        at: "mounts/**/tune",
        act: Act::Now(|context, path| tune::read(context, &place(false, path))),
        ..READ
    },
    Endpoint {
        name: "sys.mounts.tune",
        at: "mounts/**/tune",
        act: Act::Later(|context, path| Box::pin(async move { tune::write(context, &place(false, path)).await })),
        ..WRITE
    },
    Endpoint { name: "sys.mounts.migration.read", at: "mounts/**/migration", act: Act::Now(migration::read), ..READ },
    Endpoint {
        name: "sys.mounts.migration",
        at: "mounts/**/migration",
        act: Act::Later(|context, path| Box::pin(migration::write(context, path))),
        ..WRITE
    },
    Endpoint {
        name: "sys.mounts.store.read",
        at: "mounts/**/store",
        act: Act::Later(|context, path| Box::pin(store::read(context, path))),
        ..READ
    },
    Endpoint {
        name: "sys.mounts.store",
        at: "mounts/**/store",
        act: Act::Later(|context, path| Box::pin(store::write(context, path))),
        ..WRITE
    },
    Endpoint {
        name: "sys.mounts.read",
        at: "mounts/**",
        act: Act::Now(|context, path| read(context, false, path)),
        ..READ
    },
    Endpoint {
        name: "sys.mounts.write",
        at: "mounts/**",
        verbs: &[Operation::Update, Operation::Delete],
        act: Act::Later(|context, path| Box::pin(change(context, false, path))),
        ..WRITE
    },
    Endpoint { name: "sys.auth", at: "auth", act: Act::Now(|context, _| table(context, true)), ..READ },
    Endpoint {
        name: "sys.auth.tune.read",
        at: "auth/**/tune",
        act: Act::Now(|context, path| tune::read(context, &place(true, path))),
        ..READ
    },
    Endpoint {
        name: "sys.auth.tune",
        at: "auth/**/tune",
        act: Act::Later(|context, path| Box::pin(async move { tune::write(context, &place(true, path)).await })),
        ..WRITE
    },
    Endpoint { name: "sys.auth.read", at: "auth/**", act: Act::Now(|context, path| read(context, true, path)), ..READ },
    Endpoint {
        name: "sys.auth.write",
        at: "auth/**",
        verbs: &[Operation::Update, Operation::Delete],
        act: Act::Later(|context, path| Box::pin(change(context, true, path))),
        ..WRITE
    },
    Endpoint { name: "sys.remount.status", at: "remount/status/**", act: Act::Now(remount::status), ..READ },
    Endpoint {
        name: "sys.remount",
        at: "remount",
        act: Act::Later(|context, _| Box::pin(remount::remount(context))),
        ..WRITE
    },
    Endpoint {
        name: "sys.internal.ui.mounts",
        at: "internal/ui/mounts",
        act: Act::Now(|context, _| preflight::all(context)),
        ..PREFLIGHT
    },
    Endpoint {
        name: "sys.internal.ui.mounts.nothing",
        at: "internal/ui/mounts/",
        verbs: &[Operation::Read, Operation::List, Operation::Scan, Operation::Delete],
        act: Act::Now(|_, _| Err(Refusal::AbsentBecause("unsupported path".into()))),
        ..PREFLIGHT
    },
    Endpoint {
        name: "sys.internal.ui.mounts.path",
        at: "internal/ui/mounts/**",
        act: Act::Now(preflight::one),
        ..PREFLIGHT
    },
];

const READ: Endpoint = Endpoint { told: Told::system("mount"), ..Endpoint::READ };
const WRITE: Endpoint = Endpoint { told: Told::config("mount"), ..Endpoint::WRITE };
/// Template for preflight endpoints, which accept any token and do not consume a token use.
const PREFLIGHT: Endpoint = Endpoint { guard: Guard::Own, spares_use: Some(|_, _, _| true), ..READ };

async fn change(context: &Context<'_>, auth: bool, path: &str) -> Result<Answer, Refusal> {
    if path.trim_matches('/').is_empty() {
        return Err(Refusal::UnsupportedPath);
    }
    let place = place(auth, path);
    context.params.check(&FIELDS)?;
    match context.request.operation {
        Operation::Delete => disable(context, auth, &place).await,
        _ => enable::enable(context, auth, &place).await,
    }
}

/// Returns the full mount path, with a trailing slash. `sys/mounts/auth/x` and `sys/auth/x` name the same mount.
fn place(auth: bool, path: &str) -> String {
    format!("{}{}/", if auth { "auth/" } else { "" }, path.trim_matches('/'))
}

/// Reads the mount at `path`. For secrets engines, `path` may also be inside the mount.
fn read(context: &Context<'_>, auth: bool, path: &str) -> Result<Answer, Refusal> {
    if path.trim_matches('/').is_empty() {
        return Err(Refusal::UnsupportedPath);
    }
    context.params.check(&FIELDS)?;
    let place = &*place(auth, path);
    let tables = context.worker.tables()?;
    let found = tables.mounts.resolve(place).filter(|(_, below)| !auth || below.is_empty());
    let (mount, _) = found.ok_or_else(|| {
        let what = if auth { "No auth engine at" } else { "No secret engine mount at" };
        Refusal::malformed(format!("{what} {}", if auth { &place["auth/".len()..] } else { place }))
    })?;
    Ok(context.with_parameter_warnings(Answer::injected(&mount.info()), &FIELDS))
}

/// Lists all auth methods or all secrets engines, keyed by display path.
fn table(context: &Context<'_>, auth: bool) -> Result<Answer, Refusal> {
    let tables = context.worker.tables()?;
    let mounts = tables.mounts.iter().filter(|mount| mount.is_auth() == auth);
    let shown: Map<String, Value> = mounts.map(|mount| (shown(mount), mount.info())).collect();
    Ok(context.with_parameter_warnings(Answer::injected(&Value::Object(shown)), &[]))
}

/// Returns the path shown by the API, which omits `auth/` for auth methods.
fn shown(mount: &Mount) -> String {
    mount.path.strip_prefix("auth/").unwrap_or(&mount.path).to_owned()
}

/// Rejects protected or malformed mount paths, and types that cannot be mounted.
fn check_place(auth: bool, place: &str, kind: &str) -> Result<(), Refusal> {
    if !auth {
        if PROTECTED.iter().any(|protected| place.starts_with(protected)) {
            return Err(Refusal::malformed(format!("cannot mount {}", quote(place))));
        }
        if ["cubbyhole", "system", "identity", "token", "ns_cubbyhole"].contains(&kind) {
            return Err(Refusal::malformed(format!("mount type of \"{kind}\" is not mountable")));
        }
    }
    if place.len() > PATH_BYTES_MAX || place.split('/').rev().skip(1).any(|s| s.is_empty() || s == "." || s == "..") {
        return Err(Refusal::malformed("the mount's path has an empty or relative segment, or is too long"));
    }
    Ok(())
}

/// Rejects paths reserved for the native API. Under `secrets/`, only a KV v2 mount at exactly that path is reachable.
fn check_reachable(place: &str, kind: &str) -> Result<(), Refusal> {
    let place = place.trim_end_matches('/');
    let is_kept = match place.split_once('/') {
        Some((noun, _)) => noun == "secrets",
        None => NATIVE_NOUNS.contains(&place) && !(place == "secrets" && kind == kv2::KIND),
    };
    if is_kept {
        return Err(Refusal::malformed(format!(
            "\"{place}\" is kept for Keyward's own API, so a mount there could not be reached; choose another name"
        )));
    }
    Ok(())
}

async fn disable(context: &Context<'_>, auth: bool, place: &str) -> Result<Answer, Refusal> {
    if auth && place == "auth/token/" {
        return Err(Refusal::malformed("token credential backend cannot be disabled"));
    }
    if ["sys/", "cubbyhole/", "identity/", "auth/token/"].contains(&place) {
        return Err(Refusal::malformed(format!("cannot unmount \"{place}\"")));
    }
    // Close the mount first to block writes, then delete its data in bounded commands.
    let mut found = None;
    let close = |draft: &mut Draft<'_>| {
        found = current_at(draft, place)?;
        let Some(mount) = &mut found else { return Ok(()) };
        mount.closed = Some(Closed::Removing);
        put(draft, mount)
    };
    let answer = context.write_answer(close, |()| Ok(Answer::no_content())).await?;
    if let Some(mount) = found {
        Closing::of(&mount).finish(context.worker, context.facts()).await?;
    }
    Ok(answer)
}
