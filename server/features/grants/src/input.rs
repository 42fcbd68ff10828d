//! Parsing and validation of grant requests.

use keyward_api::grants::GrantSelector;
use keyward_cedar::Action;
use keyward_core::authorization::decision;
use keyward_core::authorization::resources::{check_uri_for, require_served};
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::grants::issue::{GrantParams, Uses};
use keyward_core::pipeline::grants::revoke::Selector;
use keyward_core::pipeline::grants::rows;
use keyward_core::pipeline::subject;
use keyward_core::request::input::{Members, default_action, destination, invalid, purpose};
use keyward_model::SecretUri;
use keyward_model::secret_uri::Form;
use keyward_node::config::{GRANT_TTL_S_MAX, GRANT_USES_MAX};
use keyward_wire::fields::Params;
use keyward_wire::gotext::is_printable;
use keyward_wire::json::{Kind, Raw};

/// Members of a request for one grant.
pub(super) const CREATE: [&str; 11] = [
    "uri",
    "action",
    "destination",
    "purpose",
    "ttl_seconds",
    "max_uses",
    "aud",
    "jti",
    "workflow_run_id",
    "node_id",
    "cnf",
];
/// Members of a batch request.
pub(super) const BATCH: [&str; 9] =
    ["items", "purpose", "ttl_seconds", "max_uses", "aud", "jti", "workflow_run_id", "node_id", "cnf"];
/// The message for an action that no grant has.
const INVALID_ACTION: &str = "`action` must be \"read\", \"use\", or \"issue_lease\" for a database role";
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

/// Parses the grant parameters: the URI, action and destination from `item`, the limits from `body`.
pub(super) fn grant_params(
    context: &Context<'_>,
    item: Members<'_>,
    body: Members<'_>,
) -> Result<GrantParams, Refusal> {
    let text = item.text("uri", "`uri` must be the URI of a secret")?;
    let text =
        text.ok_or_else(|| invalid("`uri` must be given: the URI of a secret, like keyward+kv2://secret/prod/app/db"))?;
    let named = item.text("action", INVALID_ACTION)?;
    let audience = body.text("aud", "`aud` must be a string")?;
    if audience.is_some_and(|audience| audience != context.worker.app.config.enforcement.secrets_audience) {
        return Err(invalid(
            "`aud` must be the audience of this server: `enforcement.secrets_audience` in its configuration",
        ));
    }
    let uri = uri(&text)?;
    let action = named.map_or(Ok(default_action(&uri)), |name| action(&name))?;
    require_served(&context.worker.app, &uri)?;
    check_uri_for(&uri, action)?;
    Ok(GrantParams {
        uri,
        action,
        destination: destination(item, action)?,
        purpose: purpose(body)?,
        ttl_s: body
            .get("ttl_seconds")
            .map(|raw| {
                number(raw, GRANT_TTL_S_MAX).ok_or_else(|| invalid("`ttl_seconds` must be a number from 1 to 3600"))
            })
            .transpose()?,
        uses: match body.get("max_uses") {
            None => Uses::Unspecified,
            Some(raw) if raw.kind() == Kind::Null => Uses::Unlimited,
            Some(raw) => number(raw, GRANT_USES_MAX).map(Uses::Count).ok_or_else(|| {
                invalid("`max_uses` must be a number from 1 to 10000, or null for any number of uses")
            })?,
        },
        workflow_run: caller_id(
            body,
            "workflow_run_id",
            "`workflow_run_id` must be 1 to 128 visible ASCII characters",
        )?,
        workflow_node: caller_id(body, "node_id", "`node_id` must be 1 to 128 visible ASCII characters")?,
        batch: None,
        approval: None,
    })
}

/// Parses the items of a batch, each with its `required` flag (denying a required item rejects the batch).
pub(super) fn items(context: &Context<'_>, body: Members<'_>) -> Result<Vec<(GrantParams, bool)>, Refusal> {
    const MESSAGE: &str = "`items` must be a list of 1 to 100 objects with a `uri`";
    let items = body.get("items").filter(|raw| raw.kind() == Kind::Array).ok_or_else(|| invalid(MESSAGE))?;
    let items: Vec<_> = items.elements().take(ITEMS_MAX + 1).collect();
    if !(1..=ITEMS_MAX).contains(&items.len()) || items.iter().any(|item| item.kind() != Kind::Object) {
        return Err(invalid(MESSAGE));
    }
    let batch = Some(decision::id(context.request.id, context.request.received).replacen("ev_", "gb_", 1));
    let read = |item| {
        let item = Members::within(item, &["uri", "action", "destination", "required"])?;
        let required = match item.get("required").map(|raw| raw.text()) {
            None | Some("false") => false,
            Some("true") => true,
            Some(_) => return Err(invalid("`required` must be true or false")),
        };
        Ok((GrantParams { batch: batch.clone(), ..grant_params(context, item, body)? }, required))
    };
    items.into_iter().map(read).collect()
}

/// The caller-supplied request id, which prevents replays.
pub(super) fn jti(body: Members<'_>) -> Result<Option<String>, Refusal> {
    caller_id(body, "jti", "`jti` must be 1 to 128 visible ASCII characters")
}

/// Checks that `cnf`, if given, names exactly the key or certificate that this request proves possession of.
pub(super) fn check_binding(context: &Context<'_>, body: Members<'_>) -> Result<(), Refusal> {
    let Some(raw) = body.get("cnf") else { return Ok(()) };
    let [jkt, x5t] = ["jkt", "x5t#S256"].map(|name| raw.get(name).and_then(Raw::string));
    let (requested, sender) = ((jkt.as_deref(), x5t.as_deref()), context.permit.sender());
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

fn caller_id(body: Members<'_>, name: &str, message: &'static str) -> Result<Option<String>, Refusal> {
    let Some(text) = body.text(name, message)? else { return Ok(None) };
    let fits = (1..=ID_BYTES_MAX).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_graphic());
    if fits { Ok(Some(text.into_owned())) } else { Err(invalid(message)) }
}

fn number(raw: Raw<'_>, max: u32) -> Option<u32> {
    (raw.kind() == Kind::Number).then(|| raw.text().parse().ok()).flatten().filter(|number| (1..=max).contains(number))
}
