//! The tables of secrets engines and log-in methods.

use std::collections::BTreeMap;

use crate::Error;
use crate::json::Json;
use crate::snapshot::Store;

/// A secrets engine or a log-in method.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Mount {
    /// With a slash at its end, and for a log-in method without `auth/`.
    pub path: String,
    /// The type, such as `kv`, `pki`, `approle` or `oidc`.
    pub kind: String,
    /// What the operator wrote about it.
    pub description: String,
    /// Stays the same when the mount is moved.
    pub uuid: String,
    /// What aliases and templated policies know it by.
    pub accessor: String,
    /// Such as `version` of KV.
    pub options: BTreeMap<String, String>,
    /// Not replicated to other clusters.
    pub local: bool,
    /// Vault Enterprise would wrap its entries with the seal.
    pub seal_wrap: bool,
    /// Vault was removing or moving it, and served nothing from it.
    pub tainted: bool,
    /// The release of its plugin, such as `v0.26.2+builtin`.
    pub plugin_version: String,
    /// What `tune` sets.
    pub config: MountConfig,
    /// Where its entries stand, with a slash at the end.
    pub(crate) folder: String,
    /// The folder below that in which KV 2 keeps everything.
    pub(crate) backend_uuid: String,
}

/// What `tune` sets. A TTL of zero means the server's, which stands in its configuration file and in no snapshot.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MountConfig {
    /// Seconds.
    pub default_lease_ttl: u64,
    /// Seconds.
    pub max_lease_ttl: u64,
    /// Vault's cache is off for it.
    pub force_no_cache: bool,
    /// `default-service`, `default-batch`, `service` or `batch`; `default` for a secrets engine.
    pub token_type: &'static str,
    /// `unauth`, `hidden` or empty.
    pub listing_visibility: String,
    /// Fields of requests that the audit shows in clear.
    pub audit_non_hmac_request_keys: Vec<String>,
    /// Fields of answers that the audit shows in clear.
    pub audit_non_hmac_response_keys: Vec<String>,
    /// Headers that reach the plugin.
    pub passthrough_request_headers: Vec<String>,
    /// Headers that the plugin may set.
    pub allowed_response_headers: Vec<String>,
    /// `None` where the server's settings hold.
    pub user_lockout: Option<Lockout>,
}

/// When failed log-ins lock a user out. Zero means the server's setting.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lockout {
    /// Failed log-ins.
    pub threshold: u64,
    /// Seconds.
    pub duration: u64,
    /// Seconds after which failures are forgotten.
    pub counter_reset: u64,
    /// Nobody is locked out.
    pub disabled: bool,
}

impl Mount {
    /// 1 or 2 for a KV engine.
    pub fn kv_version(&self) -> Option<u8> {
        let second = self.options.get("version").is_some_and(|version| version == "2");
        matches!(self.kind.as_str(), "kv" | "generic").then_some(if second { 2 } else { 1 })
    }

    /// Whether the server made it, and no operator.
    pub fn is_builtin(&self) -> bool {
        matches!(self.kind.as_str(), "system" | "identity" | "cubbyhole" | "token" | "agent_registry")
    }
}

/// The table `mounts` or `auth`, with its local part.
pub(crate) fn table(store: &Store, name: &str) -> Result<Vec<Mount>, Error> {
    let room = if name == "auth" { "auth" } else { "logical" };
    let mut mounts = Vec::new();
    for path in [format!("core/{name}"), format!("core/local-{name}")] {
        let whole = store.json(&path, |mut table| {
            table.take_objects("entries")?.into_iter().map(|entry| mount(room, entry)).collect()
        })?;
        // OpenBao stores each mount by itself.
        let single =
            || store.objects(&format!("{path}/"), |_, entry| mount(room, entry)).collect::<Result<Vec<_>, _>>();
        mounts.extend(whole.map_or_else(single, Ok)?);
    }
    if mounts.is_empty() {
        return Err(Error::entry("is missing; the server was never unsealed, or the copy is incomplete")
            .at(&format!("core/{name}")));
    }
    mounts.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(mounts)
}

fn mount(room: &str, mut entry: Json) -> Result<Mount, Error> {
    if !matches!(entry.text("namespace_id")?.as_str(), "" | "root") {
        return Err(Error::Namespaces);
    }
    let mut config = entry.take_object("config")?.unwrap_or_default();
    let user_lockout = config.take_object("user_lockout_config")?.map(|lockout| lockout_of(&lockout)).transpose()?;
    let uuid = entry.text("uuid")?;
    Ok(Mount {
        path: entry.text("path")?,
        kind: entry.text("type")?,
        description: entry.text("description")?,
        accessor: entry.text("accessor")?,
        options: entry.pairs("options")?,
        local: entry.flag("local")?,
        seal_wrap: entry.flag("seal_wrap")?,
        tainted: entry.flag("tainted")?,
        plugin_version: entry.text("running_plugin_version")?,
        config: MountConfig {
            default_lease_ttl: config.seconds("default_lease_ttl")?,
            max_lease_ttl: config.seconds("max_lease_ttl")?,
            force_no_cache: config.flag("force_no_cache")?,
            token_type: config.token_type("token_type")?,
            listing_visibility: config.text("listing_visibility")?,
            audit_non_hmac_request_keys: config.texts("audit_non_hmac_request_keys")?,
            audit_non_hmac_response_keys: config.texts("audit_non_hmac_response_keys")?,
            passthrough_request_headers: config.texts("passthrough_request_headers")?,
            allowed_response_headers: config.texts("allowed_response_headers")?,
            user_lockout,
        },
        folder: format!("{room}/{uuid}/"),
        backend_uuid: entry.text("backend_aware_uuid")?,
        uuid,
    })
}

fn lockout_of(stored: &Json) -> Result<Lockout, Error> {
    Ok(Lockout {
        threshold: stored.count("lockout_threshold")?,
        duration: stored.seconds("lockout_duration")?,
        counter_reset: stored.seconds("lockout_counter_reset")?,
        disabled: stored.flag("disable_lockout")?,
    })
}
