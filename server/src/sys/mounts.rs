//! Mount management: `sys/mounts`, `sys/auth`, `sys/remount` and the preflight check at `sys/internal/ui/mounts`.

mod approval;

pub mod closing;

mod config;

mod denials;

mod harm;

pub mod import;

pub mod migration;

mod enable;

mod plugin;

mod tune;

mod regions;

mod remount;

mod store;

mod preflight;

use keyward_api::routes::engines::{CHANGE_STORE, GET_MIGRATION, GET_STORE, START_MIGRATION_STEP};
use keyward_approvals::changes;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Guard, Handler, Safeguard, ScopeRule};
use keyward_core::tables::mounts::{Closed, Mount, put};
use keyward_leases::{Mode, Selector};
use keyward_model::Id;
use keyward_policy::Operation;
use keyward_secrets::engines::kv2;
use keyward_state::Draft;
use keyward_state::tenant::size::Allowance;
use keyward_wire::fields::Field;
use keyward_wire::gotext::quote;
use keyward_wire::response::ApiResponse;
use serde_json::{Map, Value};

use crate::sys::initialise::FIRST_MOUNTS;
use crate::sys::mounts::closing::Closing;

/// Maximum length of a mount path, in bytes.
const PATH_BYTES_MAX: usize = 512;
/// List settings that are stored and returned unchanged.
const LIST_SETTINGS: [&str; 4] = [
    "audit_non_hmac_request_keys",
    "audit_non_hmac_response_keys",
    "passthrough_request_headers",
    "allowed_response_headers",
];
/// Parameters of the mount endpoints.
const FIELDS: &[Field] = &[
    Field::captured("path"),
    Field::text("type"),
    Field::text("description"),
    Field::map("config"),
    Field::bool("local").harmless("every node stores every mount; the option `regions` limits where it is served"),
    Field::bool("seal_wrap").harmless("the keyring encrypts all mounts, and the seal adds no second layer"),
    Field::bool("external_entropy_access").harmless("random bytes come from the operating system"),
    Field::text("plugin_name"),
    Field::pairs("options"),
    Field::text("plugin_version"),
    Field::map("store"),
];
/// Prefixes reserved for current and future system paths.
const PROTECTED: [&str; 5] = ["audit/", "auth/", "sys/", "cubbyhole/", "identity/"];
/// Top-level paths of the native API. A mount there would conflict with its routes. The exception is a KV v2 mount at
/// `secrets`, whose paths take precedence over the native routes.
const NATIVE_API_PATHS: [&str; 11] = [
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
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.mounts",
        pattern: "mounts",
        fields: &[],
        handler: Handler::Sync(|context, _| list_mounts(context, false)),
        ..READ
    },
    Endpoint {
        name: "sys.mounts.tune.read",
        pattern: "mounts/**/tune",
        fields: tune::FIELDS,
        handler: Handler::Sync(|context, path| tune::read(context, &full_mount_path(false, path))),
        ..READ
    },
    Endpoint {
        name: "sys.mounts.tune",
        pattern: "mounts/**/tune",
        effect: Effect::Widens(Safeguard::Approval),
        verb: "tune",
        fields: tune::FIELDS,
        handler: Handler::Async(|context, path| {
            Box::pin(async move { tune::write(context, &full_mount_path(false, path)).await })
        }),
        ..WRITE
    },
    Endpoint {
        name: "sys.mounts.migration.read",
        handler: Handler::Sync(migration::read),
        ..READ.serving(&GET_MIGRATION)
    },
    Endpoint {
        name: "sys.mounts.migration",
        effect: Effect::Widens(Safeguard::Approval),
        verb: "migrate",
        handler: Handler::Async(|context, path| Box::pin(migration::write(context, path))),
        ..WRITE.serving(&START_MIGRATION_STEP)
    },
    Endpoint {
        name: "sys.mounts.store.read",
        handler: Handler::Async(|context, path| Box::pin(store::read(context, path))),
        ..READ.serving(&GET_STORE)
    },
    Endpoint {
        name: "sys.mounts.store",
        effect: Effect::Widens(Safeguard::Approval),
        verb: "set_store",
        handler: Handler::Async(|context, path| Box::pin(store::write(context, path))),
        ..WRITE.serving(&CHANGE_STORE)
    },
    Endpoint {
        name: "sys.mounts.read",
        pattern: "mounts/**",
        fields: FIELDS,
        handler: Handler::Sync(|context, path| read(context, false, path)),
        ..READ
    },
    Endpoint {
        name: "sys.mounts.write",
        pattern: "mounts/**",
        effect: Effect::WidensAndDestroys(Safeguard::Approval),
        verbs: &[Operation::Update, Operation::Delete],
        fields: FIELDS,
        handler: Handler::Async(|context, path| Box::pin(change(context, false, path))),
        ..WRITE
    },
    Endpoint {
        name: "sys.auth",
        pattern: "auth",
        fields: &[],
        handler: Handler::Sync(|context, _| list_mounts(context, true)),
        ..READ
    },
    Endpoint {
        name: "sys.auth.tune.read",
        pattern: "auth/**/tune",
        fields: tune::FIELDS,
        handler: Handler::Sync(|context, path| tune::read(context, &full_mount_path(true, path))),
        ..READ
    },
    Endpoint {
        name: "sys.auth.tune",
        pattern: "auth/**/tune",
        effect: Effect::Widens(Safeguard::Policy),
        verb: "tune",
        fields: tune::FIELDS,
        handler: Handler::Async(|context, path| {
            Box::pin(async move { tune::write(context, &full_mount_path(true, path)).await })
        }),
        ..WRITE
    },
    Endpoint {
        name: "sys.auth.read",
        pattern: "auth/**",
        fields: FIELDS,
        handler: Handler::Sync(|context, path| read(context, true, path)),
        ..READ
    },
    Endpoint {
        name: "sys.auth.write",
        pattern: "auth/**",
        effect: Effect::Widens(Safeguard::Approval),
        verbs: &[Operation::Update, Operation::Delete],
        fields: FIELDS,
        handler: Handler::Async(|context, path| Box::pin(change(context, true, path))),
        ..WRITE
    },
    Endpoint {
        name: "sys.remount.status",
        pattern: "remount/status/**",
        fields: &[Field::captured("migration_id")],
        handler: Handler::Sync(remount::status),
        ..READ
    },
    Endpoint {
        name: "sys.remount",
        pattern: "remount",
        effect: Effect::Widens(Safeguard::Approval),
        verb: "move",
        fields: &[Field::text("from"), Field::text("to")],
        handler: Handler::Async(|context, _| Box::pin(remount::remount(context))),
        ..WRITE
    },
    Endpoint {
        name: "sys.internal.ui.mounts",
        pattern: "internal/ui/mounts",
        fields: &[Field::text("lookups"), Field::text("classes")],
        handler: Handler::Sync(|context, _| preflight::list_mounts(context)),
        ..PREFLIGHT
    },
    Endpoint {
        name: "sys.internal.ui.mounts.nothing",
        pattern: "internal/ui/mounts/",
        verbs: &[Operation::Read, Operation::List, Operation::Scan, Operation::Delete],
        handler: Handler::Sync(|_, _| Err(Refusal::UNSUPPORTED_PATH_BARE)),
        ..PREFLIGHT
    },
    Endpoint {
        name: "sys.internal.ui.mounts.path",
        pattern: "internal/ui/mounts/**",
        scopes: ScopeRule::Open,
        fields: &[Field::captured("path")],
        handler: Handler::Sync(preflight::read_mount),
        ..PREFLIGHT
    },
];

const READ: Endpoint = Endpoint { audit: AuditSpec::system("mount"), ..Endpoint::READ };
const WRITE: Endpoint = Endpoint { audit: AuditSpec::config("mount"), ..Endpoint::WRITE };
/// Template for preflight endpoints, which accept any token and do not consume a token use.
const PREFLIGHT: Endpoint = Endpoint {
    audit: AuditSpec::lookup("mount"),
    guard: Guard::Anonymous,
    skips_token_use: Some(|_, _, _| true),
    ..READ
};

/// Serves Vault's route for a mount whose path ends like one of Keyward's routes, such as `legacy/store`.
async fn change_namesake(context: &Context<'_>, path: &str) -> Result<ApiResponse, Refusal> {
    context.params.admit(FIELDS).map_err(Refusal::malformed)?;
    change(context, false, path).await
}

async fn change(context: &Context<'_>, auth: bool, path: &str) -> Result<ApiResponse, Refusal> {
    if path.trim_matches('/').is_empty() {
        return Err(Refusal::UnsupportedPath);
    }

    let mount_path = full_mount_path(auth, path);
    let is_removal = context.request.operation == Operation::Delete;
    name_in_audit(context, &mount_path, "");
    context.update_audit(|audit| audit.verb = Some(if is_removal { "disable" } else { "enable" }));
    if is_removal && !auth && mount_path.starts_with("auth/") {
        super::require_sudo_as_at(context, &format!("sys/{}", mount_path.trim_end_matches('/')))?;
    }

    match context.request.operation {
        Operation::Delete => disable(context, auth, &mount_path).await,
        _ => enable::enable(context, auth, &mount_path).await,
    }
}

/// Gives a mount the same reference on all its routes.
fn name_in_audit(context: &Context<'_>, mount_path: &str, label: &str) {
    let folder = if mount_path.starts_with("auth/") { "sys/" } else { "sys/mounts/" };
    context.name_object(&format!("{folder}{mount_path}"), label);
}

/// Returns the full mount path, with a trailing slash. `sys/mounts/auth/x` and `sys/auth/x` name the same mount.
fn full_mount_path(auth: bool, path: &str) -> String {
    format!("{}{}/", if auth { "auth/" } else { "" }, path.trim_matches('/'))
}

/// Reads the mount at `path`. For secrets engines, `path` may also be inside the mount.
fn read(context: &Context<'_>, auth: bool, path: &str) -> Result<ApiResponse, Refusal> {
    if path.trim_matches('/').is_empty() {
        return Err(Refusal::UnsupportedPath);
    }
    let mount_path = &*full_mount_path(auth, path);
    let tables = context.worker.tables()?;
    let found = tables.mounts.resolve(mount_path).filter(|(_, below)| !auth || below.is_empty());
    let (mount, _) = found.ok_or_else(|| {
        let what = if auth { "No auth engine at" } else { "No secret engine mount at" };
        Refusal::malformed(format!("{what} {}", if auth { &mount_path["auth/".len()..] } else { mount_path }))
    })?;
    Ok(regions::with_warning(ApiResponse::injected(&mount.info()), mount))
}

/// Lists all auth methods or all secrets engines, keyed by display path.
fn list_mounts(context: &Context<'_>, auth: bool) -> Result<ApiResponse, Refusal> {
    let tables = context.worker.tables()?;
    let mounts = tables.mounts.iter().filter(|mount| mount.is_auth() == auth);
    let display_path: Map<String, Value> = mounts.map(|mount| (api_mount_path(mount), mount.info())).collect();
    Ok(ApiResponse::injected(&Value::Object(display_path)))
}

/// Returns the path shown by the API, which omits `auth/` for auth methods.
fn api_mount_path(mount: &Mount) -> String {
    mount.path.strip_prefix("auth/").unwrap_or(&mount.path).to_owned()
}

/// Rejects protected or malformed mount paths, and types that cannot be mounted.
fn check_mount_path(auth: bool, mount_path: &str, kind: &str) -> Result<(), Refusal> {
    if !auth {
        if PROTECTED.iter().any(|protected| mount_path.starts_with(protected)) {
            return Err(Refusal::malformed(format!("cannot mount {}", quote(mount_path))));
        }
        if ["cubbyhole", "system", "identity", "token", "ns_cubbyhole"].contains(&kind) {
            return Err(Refusal::malformed(format!("mount type of \"{kind}\" is not mountable")));
        }
    }

    if mount_path.len() > PATH_BYTES_MAX
        || mount_path.split('/').rev().skip(1).any(|s| s.is_empty() || s == "." || s == "..")
    {
        return Err(Refusal::malformed("the mount's path has an empty or relative segment, or is too long"));
    }

    Ok(())
}

/// Rejects paths reserved for the native API. Under `secrets/`, only a KV v2 mount at exactly that path is reachable.
fn check_reachable(mount_path: &str, kind: &str) -> Result<(), Refusal> {
    let mount_path = mount_path.trim_end_matches('/');
    let is_reserved = match mount_path.split_once('/') {
        Some((noun, _)) => noun == "secrets",
        None => NATIVE_API_PATHS.contains(&mount_path) && !(mount_path == "secrets" && kind == kv2::KIND),
    };
    if is_reserved {
        return Err(Refusal::malformed(format!(
            "\"{mount_path}\" is kept for Keyward's own API, so a mount there could not be reached; choose another name"
        )));
    }
    Ok(())
}

/// Removes a mount: checks the approval, revokes the leases while the mount is open, closes it, revokes the leases that
/// were issued meanwhile, and only then deletes the data, which a revocation may need.
async fn disable(context: &Context<'_>, auth: bool, mount_path: &str) -> Result<ApiResponse, Refusal> {
    if auth && mount_path == "auth/token/" {
        return Err(Refusal::malformed("token credential backend cannot be disabled"));
    }
    if FIRST_MOUNTS.contains(&mount_path) {
        return Err(Refusal::malformed(format!("cannot unmount \"{mount_path}\"")));
    }

    let open = context.worker.tables()?.mounts.get(mount_path).filter(|mount| mount.closed.is_none()).cloned();
    let accepted = context.request.accepted();
    if let Some(mount) = open.filter(|_| !accepted.is_all()) {
        Refusal::unless_accepted(&accepted, Box::pin(harm::of_removal(context, &mount)).await?)?;
    }

    // Leases are revoked before the command that consumes the approval.
    let check = |draft: &mut Draft<'_>| {
        let Some(mount) = context.worker.tables()?.mounts.current_at(draft, mount_path)? else { return Ok(()) };
        approval::removal(draft, &mount)?.map_or(Ok(()), |change| changes::check(draft, context.authorizer()?, &change))
    };
    context.write_step(check).await?;

    // The mount stays open if a revocation fails, so that an operator can repair its connection.
    let open = context.worker.tables()?.mounts.get(mount_path).filter(|mount| mount.closed.is_none()).cloned();
    let mut warnings = Vec::new();
    if let Some(mount) = &open {
        warnings = keyward_leases::irrevocable::of_mount(context.worker, mount).await?;
        revoke_leases(context, mount.id).await?;
        keyward_database::static_roles::delete_with_created_users(context.worker, mount.id, context.audit()).await?;
        Box::pin(keyward_incidents::remember_mount(context.worker, mount)).await?;
    }

    // Close the mount first to block writes, then delete its data in bounded commands.
    let mut found = None;
    let close = |draft: &mut Draft<'_>| {
        found = context.worker.tables()?.mounts.current_at(draft, mount_path)?;
        let Some(mount) = &mut found else { return Ok(()) };
        if let Some(change) = approval::removal(draft, mount)? {
            changes::gate(draft, context.authorizer()?, &change)?;
        }
        if mount.closed.replace(Closed::Removing) != Some(Closed::Removing) {
            keyward_secrets::store::SecretStore::record_mount_removal(draft, mount)?;
        }
        put(draft, mount)?;
        draft.allow(Allowance::Unlimited);
        keyward_leases::revoke_with_mount(draft, mount.id)
    };
    let response =
        context.write_with_response(close, |()| Ok(ApiResponse::no_content().and_warn(warnings.clone()))).await?;

    if let Some(mount) = found {
        // Some may have been issued before the mount was closed.
        if let Some(mount) = &open {
            Box::pin(keyward_incidents::remember_mount(context.worker, mount)).await?;
        }

        revoke_leases(context, mount.id).await?;
        if keyward_leases::in_mount(context.worker, mount.id)? {
            return Err(Refusal::unavailable(
                "the mount is closed, and is removed once its last leases are revoked: see `keyward lease queue`",
            ));
        }

        Closing::of(&mount).finish(context.worker, context.audit()).await?;
    }

    Ok(response)
}

async fn revoke_leases(context: &Context<'_>, mount: Id) -> Result<(), Refusal> {
    let left = keyward_leases::revoke_all(context, &Selector::Mount(mount), Mode::Sync).await?.unrevoked;
    left.map_or(Ok(()), |left| Err(left.for_vault()))
}
