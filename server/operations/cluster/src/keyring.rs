//! The keyring: its status, and rotation (`sys/key-status`, `sys/rotate`).

use keyward_api::seals::KeyStatus;
use keyward_core::error::Refusal;
use keyward_core::identity::scopes::Scope::SysOperate;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Handler, ScopeRule};
use keyward_core::runtime::keyring::{INTERVAL_MIN_S, OPERATIONS_MAX, OPERATIONS_MIN, RotatedKeyring, Settings};
use keyward_state::Draft;
use keyward_state::seal::root::RootRotation;
use keyward_wire::duration;
use keyward_wire::fields::Field;
use keyward_wire::response::ApiResponse;
use serde_json::{Value, json};

/// Parameters of the rotation configuration.
const SETTINGS: &[Field] = &[Field::bool("enabled"), Field::duration("interval"), Field::int64("max_operations")];

/// The keyring endpoints.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.key-status",
        pattern: "key-status",
        scopes: ScopeRule::AnyOf(&[SysOperate]),
        fields: &[],
        handler: Handler::Sync(status),
        ..READ
    },
    Endpoint { name: "sys.rotate", pattern: "rotate", fields: &[], effect: Effect::Neutral, verb: "rotate", ..ROTATE },
    Endpoint {
        name: "sys.rotate.keyring",
        pattern: "rotate/keyring",
        fields: &[],
        effect: Effect::Neutral,
        verb: "rotate",
        ..ROTATE
    },
    Endpoint {
        name: "sys.rotate.config.read",
        pattern: "rotate/config",
        fields: SETTINGS,
        handler: Handler::Sync(settings),
        ..READ
    },
    Endpoint { name: "sys.rotate.config.write", pattern: "rotate/config", effect: Effect::Neutral, ..SET },
    Endpoint {
        name: "sys.rotate.keyring.config.read",
        pattern: "rotate/keyring/config",
        fields: SETTINGS,
        handler: Handler::Sync(settings),
        ..READ
    },
    Endpoint {
        name: "sys.rotate.keyring.config.write",
        pattern: "rotate/keyring/config",
        effect: Effect::Neutral,
        ..SET
    },
];

const READ: Endpoint = Endpoint { audit: AuditSpec::system("keyring"), ..Endpoint::READ };
const WRITE: Endpoint = Endpoint { audit: AuditSpec::config("keyring"), ..Endpoint::WRITE };
const ROTATE: Endpoint = Endpoint { handler: Handler::Async(|context, _| Box::pin(rotate(context))), ..WRITE };
const SET: Endpoint =
    Endpoint { fields: SETTINGS, handler: Handler::Async(|context, _| Box::pin(set(context))), ..WRITE };

fn status(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    let keys = context.keys()?;
    let active = keys.active_epoch();
    let epoch = keys.epochs().into_iter().find(|epoch| epoch.number == active);
    let (installed, uses) = epoch.map_or((context.worker.app.started, 0), |epoch| (epoch.created, epoch.uses));
    let status = KeyStatus {
        term: Some(active.into()),
        install_time: Some(installed.rfc3339()),
        encryptions: Some(uses),
        keyward_root_rotation_time: RootRotation::load(context.reader())?.map(|rotation| rotation.at.rfc3339()),
    };
    Ok(ApiResponse::injected(&json!(status)))
}

/// Starts a new epoch for all new data. Existing data is rewrapped in the background.
async fn rotate(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let app = &context.worker.app;
    let _guard = app.rotating.lock().await;
    let rotated = RotatedKeyring::of(app)?;
    context.write_with_response(|draft| rotated.put(app, draft), |()| Ok(ApiResponse::no_content())).await
}

fn settings(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    let Settings { enabled, interval_s, max_operations } = Settings::load(context.reader())?;
    let interval = match interval_s {
        0 => Value::from(0),
        seconds => duration::format_seconds(seconds).into(),
    };
    Ok(ApiResponse::data(&json!({ "enabled": enabled, "interval": interval, "max_operations": max_operations })))
}

/// Updates the given settings and leaves the others unchanged.
async fn set(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let params = context.params;
    let enabled = params.bool("enabled")?;
    let interval_s = params.duration("interval")?;
    let max_operations = params.int64("max_operations")?;

    let decide = |draft: &mut Draft<'_>| {
        let before = Settings::of_draft(draft)?;
        let settings = Settings {
            enabled: enabled.unwrap_or(before.enabled),
            interval_s: interval_s.unwrap_or(before.interval_s),
            max_operations: max_operations.unwrap_or(before.max_operations),
        };

        if settings.interval_s != 0 && settings.interval_s < INTERVAL_MIN_S {
            let least = duration::format_seconds(INTERVAL_MIN_S);
            return Err(Refusal::malformed(format!("interval must be greater or equal to {least}")));
        }
        if !(OPERATIONS_MIN..=OPERATIONS_MAX).contains(&settings.max_operations) {
            let range = format!("max_operations must be in the range [{OPERATIONS_MIN},{OPERATIONS_MAX}]");
            return Err(Refusal::malformed(range));
        }

        settings.put(draft)
    };
    context.write_with_response(decide, |()| Ok(ApiResponse::no_content())).await
}
