//! `sys/quotas`: the settings of [rate-limit quotas](keyward_core::tables::quotas).

use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Handler};
use keyward_core::pipeline::listing;
use keyward_core::tables::quotas::{Quota, Settings};
use keyward_policy::Operation;
use keyward_wire::fields::Field;
use keyward_wire::response::ApiResponse;
use serde_json::json;

/// Maximum number of quotas, and of exempt paths.
const QUOTAS_MAX: usize = 256;
/// Maximum length of a name or path, in bytes.
const TEXT_BYTES_MAX: usize = 512;
/// Maximum `interval` and `block_interval`, in seconds.
const INTERVAL_MAX_S: i64 = 31 * 86_400;

/// Quota endpoints.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint { name: "sys.quotas.config.read", pattern: "quotas/config", handler: Handler::Sync(read_config), ..READ },
    Endpoint {
        name: "sys.quotas.config.write",
        pattern: "quotas/config",
        effect: Effect::Neutral,
        fields: &[
            Field::bool("enable_rate_limit_audit_logging"),
            Field::bool("enable_rate_limit_response_headers"),
            Field::texts("rate_limit_exempt_paths"),
            Field::texts("absolute_rate_limit_exempt_paths").harmless("only rate_limit_exempt_paths exempts a path"),
        ],
        handler: Handler::Async(|context, _| Box::pin(write_config(context))),
        ..WRITE
    },
    Endpoint {
        name: "sys.quotas.list",
        pattern: "quotas/rate-limit/",
        verbs: &[Operation::List],
        handler: Handler::Sync(list),
        ..READ
    },
    Endpoint { name: "sys.quotas.read", handler: Handler::Sync(read), ..READ },
    Endpoint {
        name: "sys.quotas.write",
        effect: Effect::Neutral,
        fields: &[
            Field::captured("name"),
            Field::text("path"),
            Field::text("rate"),
            Field::duration("interval").restricts(),
            Field::duration("block_interval").restricts(),
            Field::text("role").refused(BY_ADDRESS),
            Field::text("secondary_rate").refused(BY_ADDRESS).unless("0"),
            Field::text("group_by").refused(BY_ADDRESS).unless("ip"),
            Field::text("type").harmless("the path determines it").unless("rate-limit"),
            Field::bool("inheritable").harmless("namespaces are not nested"),
        ],
        handler: Handler::Async(|context, name| Box::pin(write(context, name))),
        ..WRITE
    },
    Endpoint {
        name: "sys.quotas.delete",
        effect: Effect::Neutral,
        verbs: &[Operation::Delete],
        handler: Handler::Async(|context, name| Box::pin(delete(context, name))),
        ..WRITE
    },
];

const BY_ADDRESS: &str = "quotas apply per path and source address";
const READ: Endpoint = Endpoint { pattern: "quotas/rate-limit/*", audit: AuditSpec::system("quota"), ..Endpoint::READ };
const WRITE: Endpoint = Endpoint { pattern: READ.pattern, audit: AuditSpec::config("quota"), ..Endpoint::WRITE };

fn read_config(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    let tables = context.worker.tables()?;
    let settings = &tables.quotas.settings;
    Ok(ApiResponse::data(&json!({
        "enable_rate_limit_audit_logging": settings.audit,
        "enable_rate_limit_response_headers": settings.headers,
        "rate_limit_exempt_paths": settings.exempt,
    })))
}

/// Updates the quota configuration. Omitted settings are unchanged.
async fn write_config(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let audit = context.params.bool("enable_rate_limit_audit_logging")?;
    let headers = context.params.bool("enable_rate_limit_response_headers")?;
    let exempt = context.params.strings("rate_limit_exempt_paths")?;
    if exempt.as_ref().is_some_and(|paths| paths.len() > QUOTAS_MAX) {
        return Err(Refusal::malformed(format!("at most {QUOTAS_MAX} paths can be exempt")));
    }

    exempt.iter().flatten().try_for_each(|path| check_length(path))?;
    edit(context, |settings| {
        settings.audit = audit.unwrap_or(settings.audit);
        settings.headers = headers.unwrap_or(settings.headers);
        if let Some(paths) = &exempt {
            let paths = paths.iter().map(|path| path.trim_start_matches('/')).filter(|path| !path.is_empty());
            settings.exempt = paths.map(str::to_owned).collect();
        }
        Ok(())
    })
    .await
}

fn list(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    listing::response(context, context.worker.tables()?.quotas.settings.quotas.keys().cloned().collect())
}

fn read(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let tables = context.worker.tables()?;
    let quota = tables.quotas.settings.quotas.get(name).ok_or(Refusal::Absent)?;
    Ok(ApiResponse::data(&json!({
        "block_interval": quota.block_s,
        "inheritable": quota.path.is_empty(),
        "interval": quota.interval_s,
        "name": name,
        "path": quota.path,
        "rate": if quota.rate.fract() == 0.0 { json!(quota.rate as u64) } else { json!(quota.rate) },
        "role": "",
        "type": "rate-limit",
    })))
}

/// Replaces the whole quota, as Vault does.
async fn write(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    check_length(name)?;

    let rate = context.params.text("rate")?.parse::<f64>().ok().filter(|rate| rate.is_finite() && *rate > 0.0);
    let quota = Quota {
        rate: rate.ok_or(Refusal::malformed("'rate' is invalid"))?,
        interval_s: seconds(context, "interval")?.max(1),
        block_s: seconds(context, "block_interval")?,
        path: path(context, context.params.text("path")?.trim_matches('/'))?,
    };

    edit(context, |settings| {
        settings.quotas.remove(name);
        if let Some((other, _)) = settings.quotas.iter().find(|(_, other)| other.path == quota.path) {
            let text = format!("quota rule with similar properties exists under the name \"{other}\"");
            return Err(Refusal::malformed(text));
        }
        if settings.quotas.len() >= QUOTAS_MAX {
            return Err(Refusal::malformed(format!("there are {QUOTAS_MAX} quotas: delete one first")));
        }
        settings.quotas.insert(name.to_owned(), quota.clone());
        Ok(())
    })
    .await
}

async fn delete(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    edit(context, |settings| {
        settings.quotas.remove(name);
        Ok(())
    })
    .await
}

async fn edit(
    context: &Context<'_>,
    change: impl Fn(&mut Settings) -> Result<(), Refusal>,
) -> Result<ApiResponse, Refusal> {
    context.write_no_content(|draft| Settings::edit(draft, &change)).await
}

fn path(context: &Context<'_>, given: &str) -> Result<String, Refusal> {
    check_length(given)?;
    if given.strip_suffix('*').unwrap_or(given).contains('*') {
        return Err(Refusal::malformed("`*` is allowed only at the end of the path"));
    }
    match context.worker.tables()?.mounts.resolve(given) {
        Some((mount, "")) => Ok(mount.path.clone()),
        None if !given.is_empty() => Err(Refusal::malformed(format!("invalid mount path \"{given}/\""))),
        _ => Ok(given.to_owned()),
    }
}

fn seconds(context: &Context<'_>, field: &str) -> Result<i64, Refusal> {
    match context.params.duration(field)?.unwrap_or(0) {
        seconds @ 0..=INTERVAL_MAX_S => Ok(seconds),
        _ => Err(Refusal::malformed(format!("'{field}' must be at most {INTERVAL_MAX_S} seconds"))),
    }
}

fn check_length(text: &str) -> Result<(), Refusal> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(Refusal::malformed(format!("quota names and paths must be at most {TEXT_BYTES_MAX} bytes")));
    }
    Ok(())
}
