//! `sys/audit`: presents the audit log and its copies as Vault's audit devices.

use std::path::Path;

use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Handler, SYS_WRITE, Safeguard};
use keyward_node::config::{AuditDevice, Config};
use keyward_policy::Operation;
use keyward_sinks::devices::{self, Device, Devices, resolved};
use keyward_state::Draft;
use keyward_wire::fields::Field;
use keyward_wire::response::ApiResponse;
use serde_json::{Map, Value, json};

/// The name under which the audit log itself is listed.
const BUILT_IN: &str = "audit";
/// Maximum number of devices from the API. Each has threads on every node.
const DEVICES_MAX: usize = 8;
/// Options whose other values would change the records.
const FIXED_OPTIONS: [(&str, &str); 4] = [("format", "json"), ("prefix", ""), ("filter", ""), ("exclude", "")];
/// Maximum size of the names and values of all options.
const OPTIONS_BYTES_MAX: usize = 8 << 10;
/// Alerts that match nothing are silent, so whoever enables a device must learn this.
const OWN_FORMAT: &str = "the records have Keyward's format, so alerts for Vault's audit log match none of them; \
                          docs/guides/from-vault.md maps the fields";

pub(super) const ENABLE: Endpoint = Endpoint {
    name: "sys.audit.enable",
    pattern: "audit/**",
    effect: Effect::Widens(Safeguard::Policy),
    audit: AuditSpec::config("audit device"),
    fields: &[
        Field::captured("path"),
        Field::text("type"),
        Field::text("description"),
        Field::pairs("options"),
        Field::bool("local"),
    ],
    handler: Handler::Async(|context, name| Box::pin(enable(context, name))),
    ..SYS_WRITE
};
pub(super) const DISABLE: Endpoint = Endpoint {
    name: "sys.audit.disable",
    verbs: &[Operation::Delete],
    handler: Handler::Async(|context, name| Box::pin(disable(context, name))),
    ..ENABLE
};

/// Lists this node's audit devices.
pub(super) fn list(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    Ok(ApiResponse::injected(&Value::Object(all(context)?)))
}

/// Whether the caller's tenant can see a device of this name.
pub(super) fn exists(context: &Context<'_>, name: &str) -> Result<bool, Refusal> {
    Ok(context.reader().scope().is_default() && all(context)?.contains_key(&format!("{}/", name.trim_matches('/'))))
}

async fn enable(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let config = &context.worker.app.config;
    let name = name.trim_matches('/');
    if !config.audit.unsafe_allow_api_audit_creation {
        return Err(Refusal::malformed(
            "cannot enable audit device via API without `unsafe_allow_api_audit_creation = true` in the server's \
             configuration; the audit is always on, and an `audit` block or `audit.stream` there adds a copy",
        ));
    }

    let device = parse(context, name)?;
    let known = devices::load(context.worker.reader())?;
    check_room(config, &known, name)?;

    let mut others = config.audit.copies().chain(known.values().filter_map(|other| other.settings.target()));
    if device.settings.target().is_some_and(|target| others.any(|other| resolved(other) == resolved(target))) {
        return Err(Refusal::malformed("another audit device already writes to this `file_path`"));
    }
    devices::probe(config, &device.settings)
        .map_err(|error| Refusal::malformed(format!("cannot use `file_path`: {error}")))?;

    let ignored: Vec<_> = device.options.iter().filter(|(option, value)| !is_honoured(option, value)).collect();
    let render = |()| {
        let mut response = ApiResponse::no_content();
        response.warn(OWN_FORMAT.to_owned());
        for (option, _) in &ignored {
            response.warn(format!("the option `{option}` is ignored: the device gets Keyward's records unchanged"));
        }
        Ok(response)
    };

    let decide = |draft: &mut Draft<'_>| {
        devices::update(draft, |all| {
            check_room(config, all, name)?;
            all.insert(name.to_owned(), device.clone());
            Ok(())
        })
    };

    // The device begins at the last look at the row. The job repeats and logs a look that fails.
    devices::apply(context.worker).await.ok();
    let response = context.write_with_response(decide, render).await?;
    devices::apply(context.worker).await.ok();

    // HashiCorp's command line and Terraform show no warning of this response.
    tracing::warn!(device = name, "{OWN_FORMAT}");
    Ok(response)
}

async fn disable(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let name = name.trim_matches('/');

    // Tools such as bank-vaults remove each device that their own file does not name, and stop at an error.
    if name == BUILT_IN && context.worker.app.config.audit.tolerates_disabling {
        context.update_audit(|audit| audit.verb = Some("keep"));
        let mut response = ApiResponse::no_content();
        response.warn_in_header("the device `audit/` is built in and stays on");
        return Ok(response);
    }

    let is_configured = configured(&context.worker.app.config).contains_key(&format!("{name}/"));
    let decide = |draft: &mut Draft<'_>| {
        devices::update(draft, |all| match all.remove(name) {
            None if is_configured => Err(Refusal::malformed(
                "cannot disable audit device via API; the audit is always on, and the configuration file sets up this device",
            )),
            _ => Ok(()),
        })
    };
    let response = context.write_no_content(decide).await?;
    devices::apply(context.worker).await.ok();
    Ok(response)
}

fn parse(context: &Context<'_>, name: &str) -> Result<Device, Refusal> {
    let params = context.params;
    if params.string("type")?.as_deref() != Some("file") {
        return Err(Refusal::malformed("`type` must be \"file\"; `audit.http` and `audit.kafka` reach other systems"));
    }

    let options = params.pairs("options")?.unwrap_or_default();
    if options.iter().map(|(option, value)| option.len() + value.len()).sum::<usize>() > OPTIONS_BYTES_MAX {
        return Err(Refusal::malformed(format!("`options` can have at most {OPTIONS_BYTES_MAX} bytes")));
    }

    for (option, only) in FIXED_OPTIONS {
        if options.get(option).is_some_and(|value| value != only) {
            return Err(Refusal::malformed(format!(
                "the option `{option}` is not supported: a device gets every record, as JSON"
            )));
        }
    }

    let settings = AuditDevice {
        file_path: options.get("file_path").or_else(|| options.get("path")).cloned().unwrap_or_default().into(),
        description: params.text("description")?.into_owned(),
        mode: options.get("mode").cloned(),
    };
    settings.check(name).map_err(Refusal::malformed)?;

    let local = params.flag("local")?;
    Ok(Device { settings, options, local, enabled_at: context.worker.app.barrier.now() })
}

fn is_honoured(option: &str, value: &str) -> bool {
    FIXED_OPTIONS.contains(&(option, value))
        || matches!(
            (option, value),
            ("file_path" | "path" | "mode", _) | ("log_raw", "false") | ("hmac_accessor", "true")
        )
}

fn check_room(config: &Config, known: &Devices, name: &str) -> Result<(), Refusal> {
    if known.contains_key(name) || configured(config).contains_key(&format!("{name}/")) {
        return Err(Refusal::malformed("path already in use"));
    }
    if known.len() >= DEVICES_MAX {
        return Err(Refusal::malformed(format!("at most {DEVICES_MAX} audit devices can be enabled")));
    }
    Ok(())
}

fn all(context: &Context<'_>) -> Result<Map<String, Value>, Refusal> {
    let mut all = configured(&context.worker.app.config);
    for (name, device) in devices::load(context.worker.reader())? {
        all.extend([entry(&name, &device.settings.description, device.local, &json!(device.options))]);
    }
    Ok(all)
}

fn configured(config: &Config) -> Map<String, Value> {
    let of_file = |name: &str, description: &str, file: &Path| {
        entry(name, description, true, &json!({ "file_path": file.to_string_lossy() }))
    };
    let own = std::path::absolute(config.data.join("audit")).unwrap_or_default();
    let mut all = Map::from_iter([of_file(BUILT_IN, "every request, before it is answered; always on", &own)]);
    let description = "a copy of every record; set by audit.stream in the configuration";
    all.extend(config.audit.stream.iter().map(|file| of_file("stream", description, file)));
    all.extend(config.audit.devices.iter().map(|(name, device)| of_file(name, &device.description, &device.file_path)));
    all
}

fn entry(name: &str, description: &str, local: bool, options: &Value) -> (String, Value) {
    let path = format!("{name}/");
    let device =
        json!({ "description": description, "local": local, "options": options, "path": path, "type": "file" });
    (path, device)
}
