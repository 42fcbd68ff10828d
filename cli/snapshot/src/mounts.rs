//! The mount tables of secrets engines and auth methods.

use std::collections::BTreeMap;

use keyward_api::import::content::{Lifetimes, Lockout};
use keyward_model::OrderBy as _;

use crate::Error;
use crate::json::Json;
use crate::snapshot::Store;

const LISTS: [&str; 4] = [
    "audit_non_hmac_request_keys",
    "audit_non_hmac_response_keys",
    "passthrough_request_headers",
    "allowed_response_headers",
];

/// A secrets engine or an auth method.
#[derive(Clone, Debug)]
pub struct Mount {
    /// Mount path with a trailing slash, without `auth/` for an auth method.
    pub path: String,
    /// The type, such as `kv`, `pki`, `approle` or `oidc`.
    pub kind: String,
    /// Operator-defined description.
    pub description: String,
    /// Stays the same when the mount is moved.
    pub uuid: String,
    /// The accessor that aliases and templated policies refer to.
    pub accessor: String,
    /// Such as `version` of KV.
    pub options: BTreeMap<String, String>,
    /// Not replicated to other clusters.
    pub local: bool,
    /// Whether Vault was unmounting or moving it, and so not serving it.
    pub tainted: bool,
    /// Plugin version, such as `v0.26.2+builtin`.
    pub plugin_version: String,
    /// Tunable settings.
    pub config: MountConfig,
    /// Storage prefix, with a trailing slash.
    pub(crate) folder: String,
    /// The folder under that prefix in which KV 2 stores its data.
    pub(crate) backend_uuid: String,
}

/// Settings changed by `tune`. A zero TTL means the server default, which is in the configuration file and not in the
/// snapshot.
#[derive(Clone, Debug, Default)]
pub struct MountConfig {
    /// The TTLs of its tokens or leases.
    pub lifetimes: Lifetimes,
    /// `default-service`, `default-batch`, `service` or `batch`; `default` for a secrets engine.
    pub token_type: &'static str,
    /// `unauth`, `hidden` or empty.
    pub listing_visibility: String,
    /// The settings for the audit log and for headers, by name.
    pub lists: BTreeMap<String, Vec<String>>,
    /// `None` if the server's settings apply.
    pub user_lockout: Option<Lockout>,
    /// The stored names of all settings but the lockout that are set, including unknown ones.
    pub names: Vec<String>,
}

impl Mount {
    /// 1 or 2 for a KV engine.
    pub fn kv_version(&self) -> Option<u8> {
        let second = self.options.get("version").is_some_and(|version| version == "2");
        matches!(self.kind.as_str(), "kv" | "generic").then_some(if second { 2 } else { 1 })
    }

    /// Whether the server creates this mount itself.
    pub fn is_builtin(&self) -> bool {
        matches!(self.kind.as_str(), "system" | "identity" | "cubbyhole" | "token" | "agent_registry")
    }
}

/// Reads the `mounts` or `auth` table, including its local mounts.
pub(crate) fn table(store: &Store, name: &str) -> Result<Vec<Mount>, Error> {
    let prefix = if name == "auth" { "auth" } else { "logical" };
    let mut mounts: Vec<Mount> = Vec::new();
    for path in [format!("core/{name}"), format!("core/local-{name}")] {
        let whole = store.json(&path, |mut table| {
            table.take_objects("entries")?.into_iter().map(|entry| mount(prefix, entry)).collect()
        })?;
        // OpenBao stores each mount as a separate entry.
        let single =
            || store.objects(&format!("{path}/"), |_, entry| mount(prefix, entry)).collect::<Result<Vec<_>, _>>();
        mounts.extend(whole.map_or_else(single, Ok)?.into_iter().flatten());
    }

    if mounts.is_empty() {
        return Err(Error::entry("is missing; the server was never unsealed, or the copy is incomplete")
            .at(&format!("core/{name}")));
    }

    mounts.order_by(|a, b| a.path.cmp(&b.path));
    Ok(mounts)
}

/// Returns `None` for a mount outside the root namespace.
fn mount(prefix: &str, mut entry: Json) -> Result<Option<Mount>, Error> {
    if !matches!(entry.text("namespace_id")?.as_str(), "" | "root") {
        return Ok(None);
    }

    let mut config = entry.take_object("config")?.unwrap_or_default();
    let user_lockout = config.take_object("user_lockout_config")?.map(|lockout| lockout_of(&lockout)).transpose()?;
    let uuid = entry.text("uuid")?;

    Ok(Some(Mount {
        path: entry.text("path")?,
        kind: entry.text("type")?,
        description: entry.text("description")?,
        accessor: entry.text("accessor")?,
        options: entry.pairs("options")?,
        local: entry.flag("local")?,

        tainted: entry.flag("tainted")?,
        plugin_version: entry.text("running_plugin_version")?,
        config: MountConfig {
            lifetimes: Lifetimes {
                default_s: config.seconds("default_lease_ttl")?.cast_signed(),
                max_s: config.seconds("max_lease_ttl")?.cast_signed(),
            },
            token_type: config.token_type("token_type")?,
            listing_visibility: config.text("listing_visibility")?,
            lists: LISTS
                .iter()
                .map(|name| Ok(((*name).to_owned(), config.texts(name)?)))
                .collect::<Result<_, Error>>()?,
            user_lockout,
            names: config.names().into_iter().filter(|name| config.is_set(name)).collect(),
        },
        folder: format!("{prefix}/{uuid}/"),
        backend_uuid: entry.text("backend_aware_uuid")?,
        uuid,
    }))
}

fn lockout_of(stored: &Json) -> Result<Lockout, Error> {
    Ok(Lockout {
        threshold: u32::try_from(stored.count("lockout_threshold")?).unwrap_or(u32::MAX),
        duration_s: stored.seconds("lockout_duration")?.cast_signed(),
        reset_s: stored.seconds("lockout_counter_reset")?.cast_signed(),
        disabled: stored.flag("disable_lockout")?,
    })
}
