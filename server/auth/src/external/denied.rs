//! `sys/oauth/denied`: the deny lists of access tokens and SVIDs.

use keyward_api::Hidden;
use keyward_api::external::{CredentialDenial, CredentialDenialRequest, CredentialDenials};
use keyward_api::routes::logins::{DENY_CREDENTIAL, LIST_CREDENTIAL_DENIALS, REMOVE_CREDENTIAL_DENIAL};
use keyward_approvals::changes::{self, Change};
use keyward_core::error::Refusal;
use keyward_core::identity::external::denied::{self, Addition, DENIALS_MAX, Entry, OWN_DENIALS_MAX, Target};
use keyward_core::pipeline::author;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Handler, Safeguard};
use keyward_model::event::EventKind;
use keyward_model::{Id, Timestamp};
use keyward_state::Draft;
use keyward_state::tenant::size::Allowance;
use keyward_wire::fields::parse_time;
use keyward_wire::response::ApiResponse;
use serde_json::json;

use super::access_token::LEEWAY_S;
use super::entries;
use super::issuer::{ACCESS_TOKEN_LIFETIME_S_MAX, Issuer, is_claim};
use super::profile::BACKDATING_S_MAX;
use super::spiffe_id::{SCHEME, SpiffeId};

/// Seconds after which every token that was issued until now has expired, whatever its issuer's settings become.
const KEPT_S: i64 = ACCESS_TOKEN_LIFETIME_S_MAX + BACKDATING_S_MAX + 2 * LEEWAY_S;

const USAGE: &str = "give `issuer` with one of `jti` and `subject`, or `spiffe_id`; `issued_before` is not for a `jti`";

/// The endpoints of the deny lists.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.oauth.denied.read",
        audit: AuditSpec::system("deny list"),
        handler: Handler::Sync(|context, _| read(context)),
        ..Endpoint::READ.serving(&LIST_CREDENTIAL_DENIALS)
    },
    Endpoint {
        name: "sys.oauth.denied.add",
        effect: Effect::Neutral,
        verb: "add",
        handler: Handler::Async(|context, _| Box::pin(add(context))),
        ..WRITE.serving(&DENY_CREDENTIAL)
    },
    Endpoint {
        name: "sys.oauth.denied.remove",
        effect: Effect::Widens(Safeguard::Approval),
        handler: Handler::Async(|context, id| Box::pin(remove(context, id))),
        ..WRITE.serving(&REMOVE_CREDENTIAL_DENIAL)
    },
];

const WRITE: Endpoint = Endpoint { audit: AuditSpec::config("deny list"), ..Endpoint::WRITE };

/// Revokes the caller's own access token.
pub(crate) async fn deny_own(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let token = &context.session()?.token;
    let Some((external, jti)) = token.external.as_ref().and_then(|it| Some((it, it.jti.clone()?))) else {
        return Err(Refusal::malformed("an SVID cannot revoke itself: an administrator denies it at sys/oauth/denied"));
    };

    context.update_audit(|audit| audit.set(EventKind::TokenRevoked, "revoke", "token"));
    let entry = Entry { issuer: external.issuer.clone(), target: Target::Token(jti), expires: token.expires };
    let addition = Addition::new(context.worker, entry)?;
    let warnings = keyward_leases::irrevocable::of_owner(context.worker, &external.ids.owner(), false);

    context
        .write_with_response(
            |draft| addition.write(draft, OWN_DENIALS_MAX),
            |_| Ok(ApiResponse::no_content().and_warn(warnings.clone())),
        )
        .await
}

fn read(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let entries = denied::entries(context.worker)?.into_iter().map(describe).collect();
    respond(&LIST_CREDENTIAL_DENIALS, &CredentialDenials { entries })
}

async fn add(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let addition = Addition::new(context.worker, requested(context, &context.input(&DENY_CREDENTIAL)?)?)?;
    let decide = |draft: &mut Draft<'_>| {
        draft.allow(Allowance::Unlimited); // a revocation
        let (id, entry) = addition.write(draft, DENIALS_MAX)?;
        author::note_removal(draft, id)?;
        let subject = match &entry.target {
            Target::Token(_) => "a token",
            Target::Subject { name, .. } => name.as_str(),
        };
        context.name_object(&format!("sys/oauth/denied/{}", id.to_uuid()), &format!("{subject} of {}", entry.issuer));
        Ok((id, entry))
    };
    context.write_with_response(decide, |added| respond(&DENY_CREDENTIAL, &describe(added))).await
}

fn requested(context: &Context<'_>, request: &CredentialDenialRequest) -> Result<Entry, Refusal> {
    let now = context.worker.app.barrier.now();
    let time = |text| {
        parse_time(text).ok_or(Refusal::malformed("`issued_before` must be a time in RFC 3339, or Unix seconds"))
    };
    let given = request.issued_before.as_deref().map(time).transpose()?;

    // An issuer's clock may be ahead, so a credential that exists now can have a later time.
    let issued_before = given.unwrap_or(now.plus_seconds(LEEWAY_S + 1));
    let subject = |name: &str| Target::Subject { name: name.to_owned(), issued_before };
    let jti = request.jti.as_ref().map(Hidden::expose);
    let sub = request.subject.as_ref().map(Hidden::expose);

    let (name, target, last_issued) = match (&request.issuer, jti, sub, &request.spiffe_id) {
        (Some(name), Some(jti), None, None) if is_claim(jti) && given.is_none() => {
            (name, Target::Token(jti.to_owned()), now)
        }
        (Some(name), None, Some(sub), None) if is_claim(sub) => (name, subject(sub), issued_before),
        (None, None, None, Some(text)) => {
            let id = SpiffeId::parse(text).ok_or(Refusal::malformed("spiffe_id is not the SPIFFE ID of a workload"))?;
            // An SVID has no limit on its lifetime.
            return Ok(Entry { issuer: format!("{SCHEME}{}", id.domain), target: subject(text), expires: None });
        }
        _ => return Err(Refusal::malformed(USAGE)),
    };

    let issuer = entries::find::<Issuer>(context.worker, name)?;
    let issuer = issuer.ok_or(Refusal::malformed("`issuer` must be a name below sys/oauth/issuers"))?.issuer;
    Ok(Entry { issuer, target, expires: Some(last_issued.plus_seconds(KEPT_S)) })
}

async fn remove(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    // An addition only takes access away, and needs no `sudo`. A removal gives it back.
    entries::require_sudo(context)?;

    let id = Id::from_uuid(id).ok_or(Refusal::malformed("the path must end with the `id` of an entry"))?;
    let entry = denied::entries(context.worker)?.into_iter().find(|(other, _)| *other == id).map(describe);
    let remove = |draft: &mut Draft<'_>| {
        let Some(entry) = &entry else { return Ok(()) };
        let change = Change::new("deny list", "remove an entry of the deny list")
            .with_texts(format!("{:#}\n", json!(entry)), "");
        changes::gate(draft, context.authorizer()?, &change)?;
        denied::remove(draft, id)
    };
    context.write_no_content(remove).await
}

fn describe((id, entry): (Id, Entry)) -> CredentialDenial {
    let expire_time = entry.expires.map(Timestamp::rfc3339);
    let shown = CredentialDenial { id: id.to_uuid(), issuer: entry.issuer, expire_time, ..CredentialDenial::default() };
    match entry.target {
        Target::Token(jti) => CredentialDenial { jti: Some(jti), ..shown },
        Target::Subject { name, issued_before } => {
            CredentialDenial { subject: Some(name), issued_before: Some(issued_before.rfc3339()), ..shown }
        }
    }
}
