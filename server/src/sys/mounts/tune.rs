//! `sys/mounts/<path>/tune`: reads and changes a mount's settings, and upgrades KV v1 to v2.

use std::collections::BTreeMap;

use keyward_api::error::Code;
use keyward_approvals::changes;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::registry::Registry;
use keyward_core::tables::lockout::LockoutConfig;
use keyward_core::tables::mounts::{Closed, Mount, put};
use keyward_core::tables::resources::RULES_OPTION;
use keyward_secrets::engines::{kv1, kv2};
use keyward_secrets::store::is_kv1;
use keyward_wire::duration;
use keyward_wire::fields::Field;
use keyward_wire::gotext::quote;
use keyward_wire::json::Raw;
use keyward_wire::response::ApiResponse;
use serde_json::{Map, Value, json};

use super::{LIST_SETTINGS, approval, config, enable, plugin, regions};
use crate::sys::mounts::closing::Closing;

/// Parameters of the tune endpoint.
const SETTINGS: &[Field] = &[
    Field::captured("path"),
    Field::text("default_lease_ttl"),
    Field::text("max_lease_ttl"),
    Field::text("description"),
    Field::texts("audit_non_hmac_request_keys").harmless(NO_BODIES),
    Field::texts("audit_non_hmac_response_keys").harmless(NO_BODIES),
    Field::pairs("options"),
    Field::text("listing_visibility"),
    Field::texts("passthrough_request_headers").harmless(FIXED_HEADERS),
    Field::texts("allowed_response_headers").harmless(FIXED_HEADERS),
    Field::text("token_type"),
    Field::text("plugin_version"),
    Field::map("user_lockout_config").restricts().with_members(LOCKOUT),
];
const LOCKOUT: &[Field] = &[
    Field::text("lockout_threshold").restricts().in_any_case(),
    Field::text("lockout_duration").restricts().in_any_case(),
    Field::text("lockout_counter_reset_duration").restricts().in_any_case(),
    Field::bool("lockout_disable").in_any_case(),
];
pub(super) const FIELDS: &[Field] = &[
    Field::group(SETTINGS),
    Field::texts("allowed_managed_keys").harmless("Keyward lacks this feature"),
    Field::texts("delegated_auth_accessors").harmless("Keyward lacks this feature"),
    Field::text("identity_token_key").harmless("Keyward lacks this feature"),
    Field::bool("trim_request_trailing_slashes").harmless("Keyward lacks this feature"),
];
const NO_BODIES: &str = "audit records contain no values from the bodies of requests and responses";
const FIXED_HEADERS: &str = "each engine reads and sends a fixed set of headers";
/// System mounts, which cannot be tuned.
const FIXED: [&str; 4] = ["cubbyhole/", "sys/", "audit/", "identity/"];
/// Parameters that are allowed even on system mounts.
const NOT_FIXED: [&str; 3] = ["path", "audit_non_hmac_request_keys", "audit_non_hmac_response_keys"];

/// Returns a mount's settings.
///
/// # Errors
/// Fails if the mount does not exist.
pub(super) fn read(context: &Context<'_>, mount_path: &str) -> Result<ApiResponse, Refusal> {
    let tables = context.worker.tables()?;
    let (mount, _) = tables
        .mounts
        .resolve(mount_path)
        .ok_or_else(|| Refusal::malformed(format!("cannot fetch sysview for path {}", quote(mount_path))))?;

    let mut out = Map::new();
    out.insert("default_lease_ttl".into(), json!(mount.default_lease()));
    out.insert("max_lease_ttl".into(), json!(mount.max_lease()));
    out.insert("description".into(), json!(mount.description));
    out.insert("force_no_cache".into(), json!(mount.force_no_cache));

    if let Some(options) = mount.options.as_ref().filter(|options| !options.is_empty()) {
        out.insert("options".into(), json!(options));
    }
    if !mount.regions.is_empty() {
        out.insert("regions".into(), json!(mount.regions));
    }
    if !mount.listing_visibility.is_empty() {
        out.insert("listing_visibility".into(), json!(mount.listing_visibility));
    }
    if mount.external_entropy_access {
        out.insert("external_entropy_access".into(), json!(true));
    }

    for (name, values) in mount.reported_lists() {
        out.insert(name, json!(values));
    }

    if let Some(kind) = &mount.token_type {
        out.insert("token_type".into(), json!(kind));
    }
    out.extend(mount.lockout.iter().flat_map(LockoutConfig::to_json));
    Ok(regions::with_warning(ApiResponse::injected(&Value::Object(out)), mount))
}

/// Parameters of a tune request. Omitted settings are unchanged.
struct TuneParams {
    default_lease_s: Option<i64>,
    max_lease_s: Option<i64>,
    /// User lockout settings.
    lockout: Option<config::LockoutParams>,
    description: Option<String>,
    /// Not yet validated.
    plugin_version: Option<String>,
    lists: BTreeMap<&'static str, Vec<String>>,
    listing_visibility: Option<String>,
    token_type: Option<String>,
    options: BTreeMap<String, String>,
}

impl TuneParams {
    fn of(context: &Context<'_>) -> Result<Self, Refusal> {
        let params = context.params;
        let ttl = |name: &str| -> Result<Option<i64>, Refusal> {
            match params.string(name)?.as_deref() {
                None | Some("") => Ok(None),
                Some("system") => Ok(Some(0)),
                Some(text) => duration::parse(text)
                    .map(|nanos| Some(nanos / 1_000_000_000))
                    .map_err(|why| Refusal::malformed(why.into_owned())),
            }
        };

        // Null counts as an empty string.
        let text = |name: &str| -> Result<Option<String>, Refusal> {
            let given = params.get(name).is_some();
            Ok(params.string(name)?.map(std::borrow::Cow::into_owned).or_else(|| given.then(String::new)))
        };

        let mut lists = BTreeMap::new();
        for name in LIST_SETTINGS {
            if let Some(list) = params.strings(name)? {
                lists.insert(name, list);
            }
        }

        let lockout = params.map("user_lockout_config")?;
        let lockout = lockout.as_deref().map(Raw::trusted).filter(|object| object.members().next().is_some());
        let lockout = lockout.map(|object| {
            let lockout_params = config::LockoutParams::of(object);
            lockout_params.ok_or(Refusal::malformed("unable to convert given user lockout config information"))
        });

        Ok(Self {
            default_lease_s: ttl("default_lease_ttl")?,
            max_lease_s: ttl("max_lease_ttl")?,
            lockout: lockout.transpose()?,
            description: text("description")?,
            plugin_version: text("plugin_version")?,
            lists,
            listing_visibility: text("listing_visibility")?,
            token_type: text("token_type")?,
            options: params.pairs("options")?.unwrap_or_default(),
        })
    }
}

/// Rejects parameters that cannot be tuned on a system mount.
fn check_tunable(context: &Context<'_>, mount_path: &str) -> Result<(), Refusal> {
    if !FIXED.iter().any(|fixed| mount_path.starts_with(fixed)) {
        return Ok(());
    }
    let named = SETTINGS.iter().map(|field| field.name()).filter(|name| context.params.get(name).is_some());
    let options = context.params.pairs("options")?.unwrap_or_default();
    let opts_in = mount_path == "identity/" && options.len() == 1 && options.contains_key(RULES_OPTION);
    let is_allowed = |name: &str| NOT_FIXED.contains(&name) || (opts_in && name == "options");
    match named.into_iter().find(|name| !is_allowed(name)) {
        Some(name) => Err(Refusal::malformed(format!("cannot tune parameter {name} of {mount_path}"))),
        None => Ok(()),
    }
}

/// Changes a mount's settings.
///
/// # Errors
/// Fails if the mount does not exist or the values are inconsistent.
pub(super) async fn write(context: &Context<'_>, mount_path: &str) -> Result<ApiResponse, Refusal> {
    super::name_in_audit(context, mount_path, "");
    check_tunable(context, mount_path)?;
    let absent = || Refusal::malformed(format!("tune of path {} failed: no mount entry found", quote(mount_path)));

    // Require the exact mount path. Accepting a path inside the mount would bypass a policy that denies the mount's own
    // path.
    let tables = context.worker.tables()?;
    let (present, _) = tables.mounts.resolve(mount_path).filter(|(_, below)| below.is_empty()).ok_or_else(absent)?;

    let params = TuneParams::of(context)?;
    let changes_paths = is_kv1(present) && params.options.get("version").is_some_and(|version| version == "2");
    let accepted = context.request.accepted();
    if changes_paths && !accepted.is_all() {
        let programs = Box::pin(super::harm::of_reads(context, present)).await?;
        let findings = super::denials::check_upgrade(&tables, present).into_iter().chain(programs).collect();
        Refusal::unless_accepted(&accepted, findings)?;
    }

    let warnings = config::check_options(context.params)?;
    let mut closed = None;
    let response = context
        .write_with_response(
            |draft| {
                let mut mount = tables.mounts.current_at(draft, mount_path)?.ok_or_else(absent)?;
                mount.ensure_open()?;

                let before = mount.clone();
                let engine = Registry::of(&context.worker.app).engine(&mount.kind);
                let upgrade = change(&mut mount, &params, engine.is_some_and(|engine| engine.supports_lockout))?;
                if let Some(value) = params.options.get(regions::OPTION) {
                    regions::apply(&mut mount, value)?;
                }

                if let Some(value) = params.options.get(RULES_OPTION)
                    && engine.is_some_and(|engine| engine.predates_rules())
                {
                    // There is no way back, by which a tenant could leave the operator's `strict` or remote engine.
                    if value != "all" {
                        return Err(Refusal::malformed("the option `rules` can only be set to `all`"));
                    }
                    mount.all_rules = true;
                }

                if let Some(change) = approval::tuning(&before, &mount) {
                    changes::gate(draft, context.authorizer()?, &change)?;
                }

                let upgraded = before.kind != mount.kind;
                if upgraded {
                    mount.kind = before.kind; // becomes version 2 once its entries are upgraded
                    mount.closed = Some(Closed::Raising);
                }

                put(draft, &mount)?;
                closed = upgraded.then_some(mount);
                Ok(upgrade)
            },
            |upgrade| Ok(ApiResponse::with_warnings(upgrade.map(|upgrade| upgrade.warning()).into_iter().collect())),
        )
        .await?;

    if let Some(mount) = closed {
        Closing::of(&mount).finish(context.worker, context.audit()).await?;
    }
    Ok(response.and_warn(warnings))
}

/// A KV version upgrade: from unspecified (0) to 1, or from either to 2.
#[derive(Clone, Copy)]
struct Upgrade {
    from: i64,
    to: i64,
}

impl Upgrade {
    fn warning(self) -> String {
        format!(
            "Upgrading mount from version {} to version {}. This mount will be unavailable for a brief period and will resume service shortly.",
            self.from, self.to
        )
    }
}

/// Applies `params` to `mount`. `locks` is whether its engine supports user lockout.
fn change(mount: &mut Mount, params: &TuneParams, locks: bool) -> Result<Option<Upgrade>, Refusal> {
    leases(mount, params)?;
    if let Some(lockout) = &params.lockout {
        if !locks {
            return Err(Refusal::malformed(format!(
                "tuning of user lockout configuration for auth type \"{}\" not allowed",
                mount.type_name()
            )));
        }
        lockout.apply(mount.lockout.get_or_insert_default())?;
    }

    if let Some(description) = &params.description {
        mount.description.clone_from(description);
    }

    if let Some(requested) = &params.plugin_version
        && let Some(version) = plugin::non_builtin_version(requested)?
    {
        let name = mount.type_name();
        return Err(Refusal::malformed_as(
            Code::UNKNOWN_MOUNT_TYPE,
            format!("plugin not found in the catalog: {name}, version={version}"),
        ));
    }

    if let Some(visibility) = &params.listing_visibility {
        if !["", "hidden", "unauth"].contains(&visibility.as_str()) {
            return Err(Refusal::malformed(format!("invalid listing_visibility {visibility}")));
        }
        mount.listing_visibility.clone_from(visibility);
    }

    if let Some(kind) = &params.token_type {
        if !mount.is_auth() {
            return Err(Refusal::malformed("'token_type' can only be modified on auth mounts"));
        }
        if mount.path == "auth/token/" {
            return Err(Refusal::malformed("'token_type' cannot be set for 'token' or 'ns_token' auth mounts"));
        }
        if !enable::TOKEN_TYPES.contains(&kind.as_str()) {
            return Err(Refusal::malformed("invalid value for 'token_type'"));
        }
        mount.token_type = Some(enable::token_type(kind.clone()));
    }

    for (name, values) in &params.lists {
        mount.lists.insert((*name).to_owned(), values.clone());
    }

    mount.lists.retain(|_, values| !values.is_empty());
    options(mount, &params.options)
}

fn leases(mount: &mut Mount, params: &TuneParams) -> Result<(), Refusal> {
    let is_token = mount.is_auth();
    if is_token && [params.default_lease_s, params.max_lease_s].into_iter().flatten().any(|lease_s| lease_s < 0) {
        return Err(Refusal::malformed("the lease of a token cannot be negative: no token would live"));
    }

    // A negative TTL may have been stored before such values were rejected.
    let sanitise = |lease_s: i64| if is_token { lease_s.max(0) } else { lease_s };
    let default = params.default_lease_s.unwrap_or_else(|| sanitise(mount.default_lease_s));
    let max = params.max_lease_s.unwrap_or_else(|| sanitise(mount.max_lease_s));
    if (default, max) != (mount.default_lease_s, mount.max_lease_s) && default != 0 && max != 0 && max < default {
        return Err(Refusal::malformed(format!(
            "backend max lease TTL of {max} would be less than backend default lease TTL of {default}"
        )));
    }

    mount.default_lease_s = default;
    mount.max_lease_s = max;
    Ok(())
}

/// Sets options with non-empty values and removes those with empty values.
fn options(mount: &mut Mount, requested: &BTreeMap<String, String>) -> Result<Option<Upgrade>, Refusal> {
    let upgrade = match requested.get("version") {
        Some(text) => version(mount, text)?,
        None => None,
    };
    if requested.is_empty() {
        return Ok(upgrade);
    }

    let options = mount.options.get_or_insert_default();
    for (name, value) in requested.iter().filter(|(name, _)| *name != "version") {
        if value.is_empty() {
            options.remove(name);
        } else {
            options.insert(name.clone(), value.clone());
        }
    }

    if let Some(upgrade) = upgrade {
        options.insert("version".into(), upgrade.to.to_string());
    }
    Ok(upgrade)
}

/// Applies the requested KV version and returns the upgrade, if the version changes.
fn version(mount: &mut Mount, text: &str) -> Result<Option<Upgrade>, Refusal> {
    let named = mount.options.as_ref().and_then(|options| options.get("version"));
    let from = match &*mount.kind {
        kv2::KIND => 2,
        kv1::KIND => i64::from(named.is_some_and(|text| !text.is_empty())),
        _ => {
            return Err(Refusal::malformed(format!(
                "secrets engine \"{}\" does not allow setting a version",
                mount.type_name()
            )));
        }
    };

    let to = if text.is_empty() { Ok(0) } else { duration::decimal(text) }.map_err(|why| {
        Refusal::malformed(format!("unable to parse options: strconv.ParseInt: parsing {}: {why}", quote(text)))
    })?;
    if to != 1 && to != 2 {
        return Err(Refusal::malformed(format!("invalid version provided: {to}")));
    }
    if to < from {
        return Err(Refusal::malformed(format!("cannot downgrade mount from version {from}")));
    }

    if to == 2 {
        mount.kind = kv2::KIND.into();
    }
    Ok((to > from).then_some(Upgrade { from, to }))
}
