//! Parsing and validation of grant requests.

use keyward_api::Nullable;
use keyward_api::grant_requests::{GrantBatchRequest, GrantItem, GrantRequest};
use keyward_api::grants::{Confirmation, GrantSelector};
use keyward_cedar::Action;
use keyward_core::authorization::decision;
use keyward_core::authorization::resources::{check_uri_for, require_served};
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::grants::issue::{GrantParams, Uses};
use keyward_core::pipeline::grants::revoke::Selector;
use keyward_core::pipeline::grants::rows;
use keyward_core::pipeline::subject;
use keyward_core::request::input::{check_purpose, default_action, destination, invalid};
use keyward_model::SecretUri;
use keyward_model::secret_uri::{ARN_PREFIX, Form};
use keyward_node::config::{GRANT_TTL_S_MAX, GRANT_USES_MAX};
use keyward_wire::fields::Params;
use keyward_wire::gotext::is_printable;
use keyward_wire::json::Raw;

/// The message for an action that no grant has.
const INVALID_ACTION: &str = "`action` must be \"read\", \"use\", or \"issue_lease\" for a database role";
const INVALID_USES: &str = "`max_uses` must be a number from 1 to 10000, or null for any number of uses";
/// Maximum grants per request.
const ITEMS_MAX: usize = 100;
/// Maximum length of a caller-supplied id, in bytes.
const ID_BYTES_MAX: usize = 128;

/// Parses a canonical secret URI. Other spellings are rejected, not normalized.
pub(super) fn uri(text: &str) -> Result<SecretUri, Refusal> {
    Ok(SecretUri::parse(text, Form::Secret)?)
}

/// The secret of a request for one grant, or of the first item of a batch.
pub(super) fn first_secret(params: &Params<'_>) -> Option<(SecretUri, Action)> {
    let body = params.body()?.raw();
    let item = body.get("items").map_or(Some(body), |items| items.elements().next())?;
    let uri = uri(&item.get("uri")?.string()?).ok()?;
    let named = item.get("action").and_then(Raw::string).and_then(|name| action(&name).ok());
    let action = named.unwrap_or(default_action(&uri));
    Some((uri, action))
}

/// Parses a grant's action.
pub(super) fn action(name: &str) -> Result<Action, Refusal> {
    match Action::named(name) {
        Some(action @ (Action::Read | Action::Use | Action::IssueLease)) => Ok(action),
        _ => Err(invalid(INVALID_ACTION)),
    }
}

/// Checks a request for one grant.
pub(super) fn single(context: &Context<'_>, body: &GrantRequest) -> Result<GrantParams, Refusal> {
    if body.aud.as_ref().is_some_and(|audience| *audience != context.worker.app.config.enforcement.secrets_audience) {
        return Err(invalid(
            "`aud` must be the audience of this server: `enforcement.secrets_audience` in its configuration",
        ));
    }

    let uri = uri(&body.uri)?;
    let action = body.action.as_deref().map_or(Ok(default_action(&uri)), action)?;
    require_served(&context.worker.app, &uri)?;
    check_uri_for(&uri, action)?;

    let ttl = |seconds| number(seconds, GRANT_TTL_S_MAX, "`ttl_seconds` must be a number from 1 to 3600");
    Ok(GrantParams {
        uri,
        action,
        destination: destination(body.destination.get(), action)?,
        purpose: body
            .purpose
            .clone()
            .or_else(|| context.request.purpose_header().map(str::to_owned))
            .map(check_purpose)
            .transpose()?,
        ttl_s: body.ttl_seconds.map(ttl).transpose()?,
        uses: match body.max_uses {
            Nullable::Absent => Uses::Unspecified,
            Nullable::Present(None) => Uses::Unlimited,
            Nullable::Present(Some(uses)) => Uses::Count(number(uses, GRANT_USES_MAX, INVALID_USES)?),
        },
        workflow_run: caller_id(
            body.workflow_run_id.as_deref(),
            "`workflow_run_id` must be 1 to 128 visible ASCII characters",
        )?,
        workflow_node: caller_id(body.node_id.as_deref(), "`node_id` must be 1 to 128 visible ASCII characters")?,
        batch: None,
        approval: None,
    })
}

/// Parses the items of a batch, each with its `required` flag (denying a required item rejects the batch).
pub(super) fn items(context: &Context<'_>, body: &GrantBatchRequest) -> Result<Vec<(GrantParams, bool)>, Refusal> {
    if !(1..=ITEMS_MAX).contains(&body.items.len()) {
        return Err(invalid("`items` must be a list of 1 to 100 objects with a `uri`"));
    }
    let batch = Some(decision::id(context.request.id, context.request.received).replacen("ev_", "gb_", 1));
    let read = |item: &GrantItem| {
        Ok((GrantParams { batch: batch.clone(), ..single(context, &body.for_item(item))? }, item.required))
    };
    body.items.iter().map(read).collect()
}

/// The caller-supplied request id, which prevents replays.
pub(super) fn jti(given: Option<&str>) -> Result<Option<String>, Refusal> {
    caller_id(given, "`jti` must be 1 to 128 visible ASCII characters")
}

/// Checks that `cnf`, if given, names exactly the key or certificate that this request proves possession of.
pub(super) fn check_binding(context: &Context<'_>, cnf: Option<&Confirmation>) -> Result<(), Refusal> {
    let Some(cnf) = cnf else { return Ok(()) };
    let requested = (cnf.jkt.as_deref(), cnf.certificate.as_deref());
    let sender = context.permit.sender();
    if requested != (None, None) && requested == (sender.jkt(), sender.x5t()) {
        Ok(())
    } else {
        Err(Refusal::Problem(Problem::BINDING_MISMATCH))
    }
}

/// Checks the reason of a revocation.
pub(super) fn check_reason(reason: &str) -> Result<(), Refusal> {
    let fits = (1..=500).contains(&reason.chars().count()) && reason.chars().all(is_printable);
    if fits { Ok(()) } else { Err(invalid("`reason` must be a string of 1 to 500 characters on one line")) }
}

/// Checks the selector of grants to revoke. `is_admin` says whether the caller may revoke other callers' grants.
pub(super) fn selector(context: &Context<'_>, given: GrantSelector, is_admin: bool) -> Result<Selector, Refusal> {
    if given.tenant_all == Some(false) {
        return Err(invalid("`tenant_all` must be true if present"));
    }
    if given == GrantSelector::default() {
        return Err(invalid("`selector` must be an object that selects the grants to revoke"));
    }

    // An ARN that is still here is malformed or of another tenant, and would silently match nothing.
    if let Some(arn) = given.resource_prefix.as_deref().filter(|text| text.starts_with(ARN_PREFIX)) {
        SecretUri::parse(arn, Form::Secret)?;
    }

    let version = given.policy_version_before.map(|text| {
        let number = text.strip_prefix("pv_").and_then(|text| text.parse().ok());
        number.ok_or_else(|| invalid("`policy_version_before` must be a policy version, like \"pv_42\""))
    });

    let holder = given.subject.map(|subject| match subject::resolve(context, &subject) {
        Ok(session) => Ok(rows::holder(&session)),
        // Only an administrator learns whether an entity, a user or an auth mount exists.
        Err(refusal) if !is_admin && refusal.is_item_error() => Err(Refusal::Denied),
        Err(refusal) => Err(refusal),
    });

    Ok(Selector {
        holder: holder.transpose()?,
        prefix: given.resource_prefix,
        jkt: given.cnf_jkt,
        workflow_run: given.workflow_run_id,
        policy_version_before: version.transpose()?,
    })
}

fn caller_id(given: Option<&str>, message: &'static str) -> Result<Option<String>, Refusal> {
    let Some(text) = given else { return Ok(None) };
    let fits = (1..=ID_BYTES_MAX).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_graphic());
    if fits { Ok(Some(text.to_owned())) } else { Err(invalid(message)) }
}

fn number(given: u64, max: u32, message: &'static str) -> Result<u32, Refusal> {
    u32::try_from(given).ok().filter(|number| (1..=max).contains(number)).ok_or_else(|| invalid(message))
}
