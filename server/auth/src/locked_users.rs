//! `sys/locked-users`: lists and unlocks users that failed logins have locked out.

use std::collections::BTreeMap;

use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Handler, RunsOn, Safeguard};
use keyward_core::pipeline::login::Logins;
use keyward_core::pipeline::login::lockout::Locked;
use keyward_wire::fields::Field;
use keyward_wire::response::ApiResponse;
use serde_json::json;

use crate::namespace;

/// The object type in audit records.
const OBJECT: &str = "locked user";

/// The locked-user endpoints. Only the leader has the lockout state, since it handles all logins.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.locked-users",
        pattern: "locked-users",
        runs_on: RunsOn::Leader,
        fields: &[Field::text("mount_accessor")],
        handler: Handler::Sync(|context, _| list(context)),
        audit: AuditSpec::system(OBJECT),
        ..Endpoint::READ
    },
    Endpoint {
        name: "sys.locked-users.unlock",
        pattern: "locked-users/**",
        effect: Effect::Widens(Safeguard::Policy),
        verb: "unlock",
        fields: &[],
        handler: Handler::Async(|context, path| Box::pin(unlock(context, path))),
        audit: AuditSpec::config(OBJECT),
        ..Endpoint::WRITE
    },
];

/// Lists the names that are locked for at least one source address, by mount.
fn list(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let wanted = context.params.text("mount_accessor")?;
    let tables = context.worker.tables()?;
    let mut names: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for locked in context.worker.app.state::<Logins>().failures.locked(context.worker.app.barrier.now()) {
        let Some(mount) = tables.mounts.by_id(locked.mount) else { continue };
        if wanted.is_empty() || wanted == mount.accessor {
            names.entry(&mount.accessor).or_default().push(locked.name);
        }
    }

    let total: usize = names.values().map(Vec::len).sum();
    let mounts = names.iter().map(
        |(accessor, names)| json!({ "mount_accessor": accessor, "counts": names.len(), "alias_identifiers": names }),
    );
    let mounts: Vec<_> = mounts.collect();
    let tenant = context.worker.app.tenant();
    let own = json!({ "namespace_id": namespace::id(tenant), "namespace_path": namespace::path(tenant), "counts": total, "mount_accessors": mounts });
    let by_namespace = if total == 0 { json!([]) } else { json!([own]) };
    Ok(ApiResponse::data(&json!({ "by_namespace": by_namespace, "total": total })))
}

/// Handles `<accessor>/unlock/<name>`. For Vault's clients, a name that is not locked is not an error.
async fn unlock(context: &Context<'_>, path: &str) -> Result<ApiResponse, Refusal> {
    let (accessor, name) =
        path.split_once("/unlock/").filter(|(_, name)| !name.is_empty()).ok_or(Refusal::UnsupportedPath)?;
    let tables = context.worker.tables()?;
    let mount = tables.mounts.iter().find(|mount| mount.accessor == accessor);
    let failures = &context.worker.app.state::<Logins>().failures;
    // Usernames are stored in lower case, role IDs unchanged.
    let names = [name.to_owned(), name.to_lowercase()];

    let is_meant = |lock: &Locked| mount.is_some_and(|mount| mount.id == lock.mount) && names.contains(&lock.name);
    if context.request.is_from_keyward() && !failures.locked(context.worker.app.barrier.now()).iter().any(is_meant) {
        let text = "this name is not locked at this accessor: copy both from `keyward read sys/locked-users`";
        return Err(Refusal::AbsentBecause(text.into()));
    }

    if let Some(mount) = mount {
        // Lockouts are not replicated state, so there is no command to carry the audit record.
        context.audit_before_effect().await?;
        for name in &names {
            failures.unlock(&*context.keys()?, mount.id, name);
        }
    }

    Ok(ApiResponse::no_content())
}
