//! `sys/audit`: presents the audit log as Vault audit devices. They can only be changed in the configuration file.

use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_wire::response::ApiResponse;
use serde_json::{Value, json};

const CONFIGURED: &str =
    "audit device via API; the audit is always on, and `[audit]` in the configuration file sets it up";

/// Lists this node's audit devices.
pub(super) fn list(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    Ok(context.with_parameter_warnings(ApiResponse::injected(&devices(context)), &[]))
}

pub(super) fn enable(_: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    Err(Refusal::malformed(format!("cannot enable {CONFIGURED}")))
}

pub(super) fn disable(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    match devices(context).get(format!("{name}/")) {
        Some(_) => Err(Refusal::malformed(format!("cannot disable {CONFIGURED}"))),
        None => Ok(ApiResponse::no_content()),
    }
}

fn devices(context: &Context<'_>) -> Value {
    let config = &context.worker.app.config;
    let all = [
        (
            "audit/",
            std::path::absolute(config.data.join("audit")).ok(),
            "every request, before it is answered; always on",
        ),
        ("stream/", config.audit.stream.clone(), "a copy of every record; set by audit.stream in the configuration"),
    ];
    all.into_iter()
        .filter_map(|(path, file, description)| {
            let options = json!({ "file_path": file?.to_string_lossy() });
            Some((
                path,
                json!({ "description": description, "local": true, "options": options, "path": path, "type": "file" }),
            ))
        })
        .collect()
}
