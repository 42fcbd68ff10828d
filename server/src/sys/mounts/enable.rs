//! `POST sys/mounts/<path>`: enables a secrets engine or auth method.

use std::collections::BTreeMap;
use std::sync::Arc;

use keyward_api::error::Code;
use keyward_api::mounts::StoreChange;
use keyward_api::routes::engines::CHANGE_STORE;
use keyward_approvals::changes;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::Engine;
use keyward_core::pipeline::registry::Registry;
use keyward_core::pipeline::tenancy;
use keyward_core::rows::StateView;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::engine::{EngineType, MountPoint};
use keyward_core::tables::mounts::{Mount, current, generate_accessor, put};
use keyward_kv::KvConfig;
use keyward_model::{Id, Table};
use keyward_secrets::engines::{kv1, kv2};
use keyward_wire::json::Raw;
use keyward_wire::response::ApiResponse;

use super::{api_mount_path, approval, check_mount_path, check_reachable, config, plugin, regions};
use crate::sys::mounts::config::Config;

/// Mount options as strings; `None` if null.
type Options = Option<BTreeMap<String, String>>;

/// Valid `token_type` values of an auth method.
pub(super) const TOKEN_TYPES: [&str; 5] = ["", "default-service", "default-batch", "service", "batch"];

/// Creates the requested mount.
///
/// # Errors
/// Fails if the parameters are invalid or the path is in use.
pub(super) async fn enable(context: &Context<'_>, auth: bool, mount_path: &str) -> Result<ApiResponse, Refusal> {
    let checked_generation = context.worker.tables()?.mounts_generation;
    let mut mount = mount_from_request(context, auth, mount_path)?;
    let entropy = context.worker.app.barrier.entropy();
    mount.id = Id::random(entropy);

    let prefix = if auth { "auth_" } else { "" };
    mount.accessor = generate_accessor(&format!("{prefix}{}", mount.type_name()), entropy);
    let settled = match Registry::of(&context.worker.app).engine(&mount.kind).and_then(|engine| engine.external_store) {
        // Such a store is reached with the node's files, credentials and network.
        Some(_) if !context.worker.app.tenant().is_default() => return Err(tenancy::cluster_only()),
        Some(external) => {
            let store = read_store(context)?;
            let settings = (external.validate)(context, None, &store).await?;
            mount.scheme = Some(settings.scheme.unwrap_or(external.scheme).into());
            Some(settings)
        }
        None if context.params.get("store").is_some() => {
            return Err(Refusal::malformed(format!("mount type \"{}\" has no external store", mount.type_name())));
        }
        None => None,
    };
    check_rules(context.worker, mount_path, mount.scheme())?;

    let mount_path = mount_path.to_owned();
    let warnings = config::check_names(context.params)?;
    context
        .write_with_response(
            |draft| {
                if !draft.is_unchanged_since(Table::Mounts, checked_generation)
                    && let Some(taken) = current(draft)?
                        .iter()
                        .find(|m| m.path.starts_with(&mount_path) || mount_path.starts_with(&m.path))
                {
                    return Err(Refusal::malformed_as(
                        Code::PATH_IN_USE,
                        format!("path is already in use at {}", api_mount_path(taken)),
                    ));
                }

                let mut mount = mount.clone();
                if let Some(value) = regions::option(&mount).map(str::to_owned) {
                    regions::apply(&mut mount, &value)?;
                }

                if let Some(settled) = &settled {
                    if let Some(change) = approval::further_files(&current(draft)?, &mount_path, settled) {
                        changes::gate(draft, context.authorizer()?, &change)?;
                    }
                    settled.put(draft, &mut mount)?;
                }

                put(draft, &mount)
            },
            |()| Ok(ApiResponse::no_content().and_warn(warnings.clone())),
        )
        .await
}

/// Checks that the active rules refer to secrets at this mount path by the mount's scheme.
///
/// # Errors
/// Fails if a rule uses another scheme and would stop applying.
pub(super) fn check_rules(worker: &Worker, mount_path: &str, scheme: &str) -> Result<(), Refusal> {
    let rules = Arc::clone(&worker.tables()?.rules);
    let keyring = worker.app.barrier.keyring()?;
    let mut seen = StateView { keyring: &keyring, reader: worker.reader() };
    rules.check_scheme(&mut seen, mount_path.trim_end_matches('/'), scheme)
}

/// Builds the mount from the request, validating in the same order as Vault.
fn mount_from_request(context: &Context<'_>, auth: bool, mount_path: &str) -> Result<Mount, Refusal> {
    let params = context.params;
    let text = |name: &str| params.text(name).map(String::from);
    let object = params.map("config")?.filter(|text| text != "null");
    let config = Config::of(object.as_deref().map(Raw::trusted), if auth { "auth" } else { "mount" })?;
    if auth && !TOKEN_TYPES.contains(&config.token_type.as_str()) {
        return Err(Refusal::malformed("invalid value for 'token_type'"));
    }

    let requested = match text("type")? {
        kind if kind.is_empty() => return Err(Refusal::malformed("backend type must be specified as a string")),
        kind if kind != "plugin" => kind,
        _ if !config.plugin_name.is_empty() => config.plugin_name.clone(),
        _ => text("plugin_name")?,
    };
    if requested.is_empty() {
        return Err(Refusal::malformed("plugin_name must be provided for plugin backend"));
    }

    let mut options = options(context)?;
    let name = normalise_type(auth, &requested, &mut options)?;
    check_plugin_version(auth, name, &config.plugin_version)?;
    if !["", "hidden", "unauth"].contains(&config.listing_visibility.as_str()) {
        return Err(Refusal::malformed(format!("invalid listing_visibility {}", config.listing_visibility)));
    }

    check_mount_path(auth, mount_path, name)?;
    if auth && name == "token" {
        return Err(Refusal::malformed("token credential backend cannot be instantiated"));
    }

    // The path is checked before the type.
    if let Some(taken) = context.worker.tables()?.mounts.conflict(mount_path) {
        return Err(Refusal::malformed_as(
            Code::PATH_IN_USE,
            format!("path is already in use at {}", api_mount_path(taken)),
        ));
    }

    let kind = engine(Registry::of(&context.worker.app), auth, name, version(&options))?;
    check_reachable(mount_path, kind)?;

    let declared = Registry::of(&context.worker.app).engine(kind).filter(|engine| engine.resources.is_some());
    Ok(Mount {
        engine: declared.map(|engine| engine as &dyn EngineType),
        description: text("description")?,
        options,
        default_lease_s: config.default_lease_s,
        max_lease_s: config.max_lease_s,
        force_no_cache: config.force_no_cache,
        listing_visibility: config.listing_visibility,
        local: params.flag("local")?,
        seal_wrap: params.flag("seal_wrap")?,
        external_entropy_access: params.flag("external_entropy_access")?,
        lists: config.lists,
        token_type: auth.then(|| token_type(config.token_type)),
        kv: (!auth).then(KvConfig::default),
        enabled: auth.then_some(context.request.received),
        all_rules: declared.is_some_and(Engine::predates_rules),
        ..Mount::new(mount_path, kind)
    })
}

/// Returns the `options` parameter: `None` if null, empty if absent.
fn options(context: &Context<'_>) -> Result<Options, Refusal> {
    let null = matches!(context.params.map("options"), Ok(Some(text)) if text == "null");
    let given = context.params.pairs("options")?;
    Ok(if null { None } else { Some(given.unwrap_or_default()) })
}

fn version(options: &Options) -> &str {
    options.as_ref().and_then(|options| options.get("version")).map_or("", String::as_str)
}

/// Normalises the type name: `kv-v1` and `kv-v2` become `kv` with a `version` option. No other type has versions.
fn normalise_type<'a>(auth: bool, requested: &'a str, options: &mut Options) -> Result<&'a str, Refusal> {
    let settled = match requested {
        "kv" if !auth => return Ok("kv"),
        "kv-v1" if !auth => "1",
        "kv-v2" if !auth => "2",
        other if version(options).is_empty() => return Ok(other),
        other => {
            let what = if auth { "auth method" } else { "secrets engine" };
            return Err(Refusal::malformed(format!("{what} \"{other}\" does not allow setting a version")));
        }
    };
    options.get_or_insert_default().insert("version".into(), settled.into());
    Ok("kv")
}

/// Rejects any plugin version other than the built-in one.
fn check_plugin_version(auth: bool, name: &str, requested: &str) -> Result<(), Refusal> {
    if requested.is_empty() {
        return Ok(());
    }
    let Some(version) = plugin::non_builtin_version(requested)? else { return Ok(()) };
    let built_in = match (auth, name) {
        (false, "kv" | "generic") => "secrets plugin kv",
        (false, "cubbyhole") => "secrets plugin cubbyhole",
        (true, "token") => "auth plugin token",
        (_, other) => {
            return Err(Refusal::malformed_as(
                Code::UNKNOWN_MOUNT_TYPE,
                format!("plugin not found in the catalog: {other}, version={version}"),
            ));
        }
    };
    Err(Refusal::malformed(format!("cannot select non-builtin version of {built_in}")))
}

/// Returns the `token_type` to store, applying the default.
pub(super) fn token_type(given: String) -> String {
    if given.is_empty() { "default-service".to_owned() } else { given }
}

fn engine(registry: &Registry, auth: bool, name: &str, version: &str) -> Result<&'static str, Refusal> {
    match (auth, name, version) {
        (false, "kv", "" | "1") => Ok(kv1::KIND),
        (false, "kv", "2") => Ok(kv2::KIND),
        (false, "kv", _) => Err(Refusal::malformed("nil backend of type \"kv\" returned from factory")),
        (false, "generic", _) => Ok(kv1::GENERIC.kind),
        (true, name, _) => {
            let engine = registry.engine(name).filter(|engine| engine.mount_point == MountPoint::Auth);
            engine.map(|engine| engine.kind).ok_or_else(|| plugin::not_found(auth, name))
        }
        (false, other, _) => {
            let is_other = |engine: &&&Engine| match engine.external_store {
                Some(external) => external.name == other,
                None => engine.resources.is_some_and(|resources| resources.type_name == other),
            };
            let found =
                registry.engines.iter().filter(|engine| engine.mount_point == MountPoint::Secrets).find(is_other);
            found.map(|engine| engine.kind).ok_or_else(|| plugin::not_found(auth, other))
        }
    }
}

/// Reads the parameter `store`, which Keyward adds to Vault's route.
fn read_store(context: &Context<'_>) -> Result<StoreChange, Refusal> {
    let text = context.params.map("store")?.filter(|text| text != "null");
    let text = text.as_deref().unwrap_or("{}");
    keyward_api::parse_text(text, CHANGE_STORE.declaration.null).map_err(|error| {
        let Some(known) = error.known_fields() else { return Refusal::malformed(format!("in `store`: {error}")) };
        let mut names = Raw::trusted(text).members().map(|(name, _)| name.into_owned());
        let name = names.find(|name| !known.contains(&name.as_str())).unwrap_or_default();
        Refusal::malformed(format!("`store` has no member `{name}`; it has `{}`", known.join("`, `")))
    })
}
