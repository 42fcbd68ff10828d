//! `sys/config/auditing/request-headers`: selects the request headers that audit records include.

use http::HeaderName;
use keyward_api::backup::KEY_HEADER;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Handler, SYS_READ, SYS_WRITE, Safeguard};
use keyward_core::request::GRANT_HEADER;
use keyward_core::tables::audited_headers::{self, HeaderSettings};
use keyward_policy::Operation;
use keyward_state::Draft;
use keyward_wire::fields::Field;
use keyward_wire::response::ApiResponse;
use serde_json::json;

/// Limits that keep a record far below the longest line that readers accept.
const AUDITED_HEADERS_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 128;
/// Headers whose values would let a reader of the audit act as the caller.
const CREDENTIALS: [&str; 8] = [
    "authorization",
    "cookie",
    "dpop",
    "proxy-authorization",
    "x-vault-mfa",
    "x-vault-token",
    GRANT_HEADER,
    KEY_HEADER,
];

pub(super) const LIST: Endpoint = Endpoint {
    name: "sys.audit.headers",
    pattern: "config/auditing/request-headers",
    fields: &[],
    handler: Handler::Sync(list),
    ..SYS_READ
};
pub(super) const READ: Endpoint = Endpoint {
    name: "sys.audit.header.read",
    pattern: "config/auditing/request-headers/**",
    fields: &[Field::captured("header")],
    handler: Handler::Sync(read),
    ..SYS_READ
};
pub(super) const WRITE: Endpoint = Endpoint {
    name: "sys.audit.header.write",
    pattern: READ.pattern,
    effect: Effect::Widens(Safeguard::Policy),
    audit: AuditSpec::config("audited header"),
    fields: &[Field::captured("header"), Field::bool("hmac").restricts()],
    handler: Handler::Async(|context, name| Box::pin(write(context, name))),
    ..SYS_WRITE
};
pub(super) const DELETE: Endpoint = Endpoint {
    name: "sys.audit.header.delete",
    verbs: &[Operation::Delete],
    handler: Handler::Async(|context, name| Box::pin(delete(context, name))),
    ..WRITE
};

fn list(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    let tables = context.worker.tables()?;
    Ok(ApiResponse::injected(&json!({ "headers": tables.audited_headers })))
}

fn read(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let tables = context.worker.tables()?;
    let settings = tables.audited_headers.get(&name.to_ascii_lowercase());
    // Vault's status and wording.
    let settings = settings.ok_or_else(|| Refusal::malformed("Could not find header in config"))?;
    Ok(ApiResponse::data(&json!({ name: settings })))
}

async fn write(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let name = name.to_ascii_lowercase();
    if name.len() > NAME_BYTES_MAX || HeaderName::from_bytes(name.as_bytes()).is_err() {
        return Err(Refusal::malformed(format!(
            "the path must end in a header's name of at most {NAME_BYTES_MAX} bytes"
        )));
    }

    let hmac = context.params.flag("hmac")?;
    if !hmac && CREDENTIALS.contains(&name.as_str()) {
        return Err(Refusal::malformed(format!("`{name}` holds a credential: audit it with `hmac=true`")));
    }

    let decide = |draft: &mut Draft<'_>| {
        let mut all = audited_headers::load(draft)?;
        all.insert(name.clone(), HeaderSettings { hmac });
        if all.len() > AUDITED_HEADERS_MAX {
            return Err(Refusal::malformed(format!("at most {AUDITED_HEADERS_MAX} headers can be audited")));
        }
        audited_headers::store(draft, &all)
    };
    context.write_no_content(decide).await
}

async fn delete(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let decide = |draft: &mut Draft<'_>| {
        let mut all = audited_headers::load(draft)?;
        if all.remove(&name.to_ascii_lowercase()).is_some() { audited_headers::store(draft, &all) } else { Ok(()) }
    };
    context.write_no_content(decide).await
}
