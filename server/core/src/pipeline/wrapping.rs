//! Response wrapping: the response is stored encrypted, and the client receives a single-use token that unwraps it.

use keyward_api::error::Code;
use keyward_api::kv::WRAP_KEY_HEADER;
use keyward_kv::keys::members;
use keyward_model::event::EventKind;
use keyward_model::secret_uri::unescape;
use keyward_model::{Id, Secret, Table, Timestamp};
use keyward_state::{Columns, Draft};
use keyward_wire::response::{ApiResponse, Envelope, ResponseBody};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::authorization::regions;
use crate::error::Refusal;
use crate::identity::token;
use crate::identity::token::{Token, TokenKind};
use crate::pipeline::context::Context;
use crate::pipeline::endpoint::Guard;
use crate::request::Request;
use crate::rows::Records;
use crate::runtime::worker::Worker;
use crate::tables::mounts::Mount;

/// A wrapped response, stored under the key of its wrapping token.
#[derive(Serialize, Deserialize)]
pub struct Wrapped {
    /// The response's status code.
    pub status: u16,
    /// The request path.
    pub path: String,
    /// The time of wrapping.
    pub created: Timestamp,
    /// The TTL in whole seconds.
    pub ttl_s: i64,
    /// The TTL in nanoseconds.
    pub ttl_nanos: i64,
    /// The accessor of a token or secret id in the response.
    pub accessor_inside: Option<String>,
    /// The response body.
    pub body: String,
    /// The secrets engine that the response came from. Earlier releases do not store it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
}

/// The mount of a wrapped response, whose regions apply to unwrapping it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Origin {
    mount: Id,
    /// Its regions at the time of wrapping, which apply once the mount is gone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    regions: Vec<String>,
}

impl Origin {
    fn of(mount: &Mount) -> Option<Self> {
        (!mount.is_auth() && !mount.is_fixed()).then(|| Self { mount: mount.id, regions: mount.regions.clone() })
    }
}

impl Wrapped {
    /// The secrets engine that the response came from, if any.
    ///
    /// # Errors
    /// The mounts cannot be read.
    pub fn find_origin(&self, worker: &Worker) -> Result<Option<Origin>, Refusal> {
        let mounts = &worker.tables()?.mounts;
        Ok(match &self.origin {
            Some(stored) => mounts.by_id(stored.mount).map_or_else(|| Some(stored.clone()), |it| Origin::of(it)),
            None => mounts.resolve(&self.path).and_then(|(mount, _)| Origin::of(mount)),
        })
    }

    /// Checks that the response may be unwrapped from the region of `request`.
    ///
    /// # Errors
    /// Its mount is limited to other regions.
    pub fn check_region(&self, worker: &Worker, request: &Request) -> Result<(), Refusal> {
        let Some(region) = worker.region_of(request) else { return Ok(()) };
        self.find_origin(worker)?.map_or(Ok(()), |origin| regions::check(&origin.regions, Some(region)))
    }
}

/// Wraps a response if the request asks for it. Errors, 204 responses and responses without an envelope are never
/// wrapped.
///
/// # Errors
/// The wrapped response cannot be written.
pub async fn wrap_if_requested(context: &Context<'_>, mut response: ApiResponse) -> Result<ApiResponse, Refusal> {
    let Some(ttl_nanos) = requested_ttl(context) else { return Ok(response) };
    let ResponseBody::Envelope(envelope) = &mut response.form else { return Ok(response) };
    let guard = context.permit.route().endpoint.guard;
    if (context.permit.session().is_none() && !matches!(guard, Guard::Login)) || envelope.wrap_info.is_some() {
        return Ok(response);
    }

    let key = keep_requested_key(context, envelope)?;
    envelope.injected = false;
    let wrapped_accessor = envelope.accessor.take().map(String::from);
    let body = String::from_utf8(response.body(context.request.id))
        .map_err(|_| Refusal::internal("a response is not UTF-8"))?;
    let body = body.trim_end_matches('\n').to_owned();
    let path = context.request.path.clone();

    // The action is unchanged: this is the only audit record of a wrapped read.
    context.update_audit(|audit_context| {
        (audit_context.kind, audit_context.engine) = (EventKind::WrapIssued, Some("wrapping"))
    });

    let origin = context.permit.mount().and_then(|mount| Origin::of(mount));
    let mut wrapped =
        issue(context, WrapParams { status: response.status, body, path, ttl_nanos, wrapped_accessor, origin }, None)
            .await?;
    if let (Some(key), ResponseBody::Envelope(Envelope { wrap_info: Some(info), .. })) = (key, &mut wrapped.form) {
        info["key"] = key.into();
    }

    // The sender of the parameters never sees the wrapped body.
    let mut warned = ApiResponse::no_content();
    context.params.warn(context.permit.route().endpoint.fields, &mut warned);
    wrapped.headers.append(&mut warned.headers);
    Ok(wrapped)
}

/// Drops all but the key that the request names, and returns that. Labels go too, as they may describe other keys.
fn keep_requested_key(context: &Context<'_>, envelope: &mut Envelope) -> Result<Option<String>, Refusal> {
    let Some(header) = context.request.headers.get(WRAP_KEY_HEADER) else { return Ok(None) };
    let key = header.to_str().ok().and_then(unescape);
    let key = key.ok_or_else(|| Refusal::malformed("the key to wrap must be escaped as in a URI"))?;

    let whole = Secret::new(envelope.data.take().unwrap_or_default());
    let fields = members(whole.expose());
    let is_versioned = context.permit.route().endpoint.audit.engine == "kv2";
    let value = match is_versioned {
        true => fields.get("data").and_then(|data| data.get(&key)),
        false => fields.get(key.as_str()).copied(),
    };
    let value = value.ok_or_else(|| Refusal::AbsentBecause("this version has no such key".into()))?.text();

    let name = json!(key);
    let data = if is_versioned {
        let version =
            fields.get("metadata").and_then(|metadata| metadata.get("version")).map_or("null", |it| it.text());
        format!(r#"{{"data":{{{name}:{value}}},"metadata":{{"version":{version}}}}}"#)
    } else {
        format!("{{{name}:{value}}}")
    };
    envelope.data = Some(data.into_bytes());
    Ok(Some(key))
}

/// The requested wrapping TTL in nanoseconds.
pub fn requested_ttl(context: &Context<'_>) -> Option<i64> {
    context.request.wrap_ttl.map(|ttl| i64::try_from(ttl.as_nanos()).unwrap_or(i64::MAX))
}

/// The parameters for wrapping a response.
pub struct WrapParams {
    /// The response's status code.
    pub status: u16,
    /// The response body.
    pub body: String,
    /// The request path.
    pub path: String,
    /// The TTL in nanoseconds.
    pub ttl_nanos: i64,
    /// The accessor of a token or secret id in the response.
    pub wrapped_accessor: Option<String>,
    /// The secrets engine that the response came from.
    pub origin: Option<Origin>,
}

/// Issues a wrapping token. `spent` is the key of a wrapping token to revoke in the same command.
///
/// # Errors
/// `spent` no longer wraps anything, or the wrapped response cannot be written.
pub async fn issue(context: &Context<'_>, params: WrapParams, spent: Option<[u8; 32]>) -> Result<ApiResponse, Refusal> {
    let lineage = context.permit.session().map(|session| context.worker.lineage(session)).transpose()?;
    let info = context
        .write(|draft| {
            if let Some(spent) = &spent {
                if draft.get(Table::Wrapped, spent)?.is_none() {
                    return Err(invalid_token_error());
                }
                token::revoke_one(draft, spent)?;
            }
            store(draft, &params, lineage.clone().unwrap_or_default())
        })
        .await?;

    Ok(ApiResponse::new(
        200,
        ResponseBody::Envelope(Envelope { wrap_info: Some(Box::new(info)), ..Envelope::default() }),
    ))
}

/// Stores a wrapped response under a new wrapping token, and returns the `wrap_info` with that token.
///
/// # Errors
/// A row cannot be read.
pub fn store(draft: &mut Draft<'_>, params: &WrapParams, lineage: Vec<Id>) -> Result<serde_json::Value, Refusal> {
    let text = token::generate_in(draft);
    let ttl_s = params.ttl_nanos / 1_000_000_000;
    let now = draft.now();
    let expires = Timestamp(now.0.saturating_add(params.ttl_nanos));
    let policies = vec!["response-wrapping".into()];
    let token = Token {
        display_name: String::new(),
        issued: Some(now),
        creation_ttl_s: ttl_s,
        ttl_s,
        expires: Some(expires),
        explicit_max_ttl_s: ttl_s,
        uses: 1,
        uses_made: 1,
        lineage,
        ..Token::new(TokenKind::Wrapping, &params.path, policies, now, draft.entropy())
    };
    let key = token::key_of(draft.keyring(), text.expose());
    token::put(draft, &key, &token, b"")?;

    let wrapped = Wrapped {
        status: params.status,
        path: params.path.clone(),
        created: now,
        ttl_s,
        ttl_nanos: params.ttl_nanos,
        accessor_inside: params.wrapped_accessor.clone(),
        body: params.body.clone(),
        origin: params.origin.clone(),
    };
    let columns = Columns { due: Some(expires.0), ..Columns::default() };
    Records::new(Table::Wrapped).put_with(draft, &key, columns, &wrapped)?;

    let mut info = json!({
        "token": text.expose(),
        "accessor": token.accessor,
        "ttl": ttl_s,
        "creation_time": now.rfc3339(),
        "creation_path": params.path,
    });
    if let Some(wrapped_accessor) = &params.wrapped_accessor {
        info["wrapped_accessor"] = json!(wrapped_accessor);
    }
    Ok(info)
}

/// The error for a token that wraps nothing.
pub fn invalid_token_error() -> Refusal {
    Refusal::malformed_as(Code::INVALID_WRAPPING_TOKEN, "wrapping token is not valid or does not exist")
}

/// Decodes the row of a wrapped response.
///
/// # Errors
/// The row is corrupt.
pub fn decode(body: &[u8]) -> Result<Wrapped, Refusal> {
    serde_json::from_slice(body).map_err(|error| Refusal::damaged("wrapped row", error))
}

/// Whether the caller presents a wrapping token.
pub fn is_wrapping(context: &Context<'_>) -> bool {
    context.permit.session().is_some_and(|session| session.token.kind == TokenKind::Wrapping)
}

/// Checks the region for [`legacy_unwrap`]. It runs before the token's only use is consumed, so that a refusal does not
/// lose the response.
///
/// # Errors
/// See [`Wrapped::check_region`].
pub fn check_legacy_region(worker: &Worker, request: &Request) -> Result<(), Refusal> {
    if worker.region_of(request).is_none() {
        return Ok(());
    }
    let Some(session) = worker.request_session(request)? else { return Ok(()) };
    match worker.app.barrier.read(worker.reader(), Table::Wrapped, &session.key)? {
        Some(opened) => decode(opened.body.expose())?.check_region(worker, request),
        None => Ok(()),
    }
}

/// Names the source of a response that may change hands in the audit record, where incidents look for it.
///
/// # Errors
/// A token cannot be read.
pub fn audit_receipt(context: &Context<'_>, key: &[u8; 32], path: &str) -> Result<(), Refusal> {
    let caller = context.session()?;
    let is_anonymous = caller.key == *key;
    if !is_anonymous {
        let lineage = context.worker.lineage(caller)?;
        if context.worker.session_by_key(key)?.is_some_and(|wrapping| wrapping.token.lineage == lineage) {
            return Ok(());
        }
    }

    context.name_object(path, "");
    context.update_audit(|audit| {
        audit.action = Some(if is_anonymous { "open_link" } else { "unwrap" });
        audit.object = Some("wrapped response");
        audit.verb = audit.action;
    });
    Ok(())
}

/// Handles `GET cubbyhole/response` with a wrapping token: returns the wrapped response as a string, for old clients.
/// The PEP has consumed the token's only use and revokes it afterwards.
///
/// # Errors
/// There is no wrapped response.
pub async fn legacy_unwrap(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    context.update_audit(|audit_context| audit_context.set(EventKind::WrapConsumed, "", "wrapping"));
    let key = context.session()?.key;
    audit_receipt(context, &key, &context.session()?.token.path)?;

    let wrapped = context
        .write(|draft: &mut Draft<'_>| {
            let opened = draft.get(Table::Wrapped, &key)?.ok_or(Refusal::Absent)?;
            draft.remove(Table::Wrapped, &key)?;
            decode(opened.body.expose())
        })
        .await?;
    let mut response = ApiResponse::data(&json!({ "response": wrapped.body }));
    response.warn(
        "Reading from 'cubbyhole/response' is deprecated. Please use sys/wrapping/unwrap to unwrap responses, as it provides additional security checks and other benefits."
            .into(),
    );
    Ok(response)
}
