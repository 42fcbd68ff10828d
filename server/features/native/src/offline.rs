//! Decides which values `keyward run` may keep for an outage, and serves `POST /v1/sys/offline`.
//!
//! A read tells the client that a copy is permitted. The client writes one only after its report has been stored, so
//! the list of holders has every copy.

use std::sync::Arc;

use keyward_api::offline::{NewCopy, OFFLINE_COPIES_MAX, Permits, Starts};
use keyward_api::routes::sdk::REPORT_OFFLINE_COPIES;
use keyward_cedar::Action;
use keyward_core::authorization::secret::{Authorizer, VersionSelector};
use keyward_core::error::Refusal;
use keyward_core::identity::scopes::Scope::SecretsRead;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Guard, Handler, ScopeRule};
use keyward_core::pipeline::names;
use keyward_core::pipeline::summary::Sentence;
use keyward_core::tables::mounts::Mount;
use keyward_model::secret_uri::Form;
use keyward_model::{Id, SecretUri, Timestamp};
use keyward_secrets::reference::Reference;
use keyward_secrets::store::{KV2, Readable};
use keyward_state::Draft;
use keyward_usage::offline::{self, CopyRecord};
use keyward_wire::response::ApiResponse;

use crate::secrets::cache::Bounds;

/// The endpoints below `sys/`.
pub static ENDPOINTS: &[Endpoint] = &[Endpoint {
    name: "sys.offline",
    serves_every_tenant: true,
    verb: "report",
    scopes: ScopeRule::AnyOf(&[SecretsRead]),
    guard: Guard::Authenticated,
    effect: Effect::Neutral,
    audit: AuditSpec::lookup("offline copy"),
    // A token with few uses needs them for its reads.
    skips_token_use: Some(|_, _, _| true),
    handler: Handler::Async(|context, _| Box::pin(report(context))),
    ..Endpoint::WRITE.serving(&REPORT_OFFLINE_COPIES)
}];

/// The time until which the caller may use an offline copy of a version. Rules permit it, and the secret's class,
/// labels and expiry limit it as they limit any cache.
///
/// # Errors
/// The server is sealed, or a row cannot be read.
pub fn permit(
    caller: Authorizer<'_>,
    mount: &Arc<Mount>,
    path: &str,
    version: &VersionSelector,
) -> Result<Option<Timestamp>, Refusal> {
    let Some(end) = caller.offline_end(mount, path, version)? else { return Ok(None) };

    let mut bounds = Bounds::DEFAULT;
    if mount.kind == KV2 {
        let Some((record, live)) = Readable::new(caller, mount, path).live_version(version)? else { return Ok(None) };
        bounds = Bounds::of_version(&record, &live);
    }
    let now = caller.worker().app.barrier.effective_now();
    Ok(Some(end.min(bounds.outage_end(now))).filter(|end| end.seconds() > now.seconds()))
}

async fn report(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let worker = context.worker;
    let given = context.input(&REPORT_OFFLINE_COPIES)?;
    if given.copies.len() > OFFLINE_COPIES_MAX {
        return Err(Refusal::malformed(format!("a report has at most {OFFLINE_COPIES_MAX} copies")));
    }
    let starts = given.starts.as_ref().map(checked).transpose()?;

    let mut decided = Vec::new();
    for copy in &given.copies {
        decided.push(decide(context, copy)?);
        // Rules may be evaluated for each copy.
        tokio::task::coop::consume_budget().await;
    }

    let token = &context.session()?.token;
    let now = worker.app.barrier.effective_now();
    let left_s = |end: Timestamp| u32::try_from((end.seconds() - now.seconds()).max(0)).unwrap_or(u32::MAX);
    let seconds = decided.iter().map(|copy| copy.as_ref().map_or(0, |copy| left_s(copy.until))).collect();
    let permits = Permits { seconds, login_seconds: token.expires.map(left_s) };

    let copies: Vec<CopyRecord> = decided.into_iter().flatten().collect();
    let Some(entity) = token.entity.filter(|_| !copies.is_empty() || starts.is_some()) else {
        return respond(&REPORT_OFFLINE_COPIES, &permits);
    };
    let name = names::of_id(worker, entity)?.map_or_else(|| token.display_name.clone(), |party| party.name);
    let store = |draft: &mut Draft<'_>| {
        context.update_audit(|audit| audit.sentences.extend(sentences(&copies, starts.as_ref())));
        offline::store(draft, entity, &name, &copies, starts.as_ref())
    };
    context.write_with_response(store, |()| respond(&REPORT_OFFLINE_COPIES, &permits)).await
}

fn checked(starts: &Starts) -> Result<Starts, Refusal> {
    let last = Timestamp::parse_rfc3339(&starts.last).filter(|_| starts.count > 0);
    let last = last.ok_or_else(|| Refusal::malformed("`starts` needs a `count` above 0, and `last` as a time"))?;
    Ok(Starts { last: last.rfc3339_seconds(), ..*starts })
}

/// `None` if the copy is not permitted, which says nothing about whether its secret exists.
fn decide(context: &Context<'_>, copy: &NewCopy) -> Result<Option<CopyRecord>, Refusal> {
    let id = Id::from_uuid(&copy.id).ok_or_else(|| Refusal::malformed("the `id` of a copy must be a UUID"))?;
    let Some(Reference { mount, path, version, .. }) = find(context, &copy.uri)? else { return Ok(None) };

    let until = permit(context.authorizer()?, &mount, &path, &version)?;
    Ok(until.map(|until| CopyRecord {
        id: Some(id),
        mount: mount.id,
        mount_path: mount.path.clone(),
        path,
        version: copy.version,
        until,
    }))
}

fn find(context: &Context<'_>, text: &str) -> Result<Option<Reference>, Refusal> {
    if let Ok(Some(found)) = Reference::resolve(context.worker, context.request, text, Action::Read) {
        return found.for_caller(context.worker, context.request, None).map(Some);
    }

    let Ok(uri) = SecretUri::parse(text, Form::Secret) else { return Ok(None) };
    let mount = context.worker.tables()?.mounts.named(uri.mount()).cloned();
    Ok(mount.filter(|mount| mount.accepts_scheme(&uri.scheme())).map(|mount| Reference {
        mount,
        path: uri.stored_path(),
        key: None,
        version: VersionSelector::from_uri(uri.selector()),
    }))
}

/// The words of the audit record. The reads before it name the secrets.
fn sentences(copies: &[CopyRecord], starts: Option<&Starts>) -> impl Iterator<Item = Sentence> {
    let end = copies.iter().map(|copy| copy.until).max();
    let kept = end.map(|end| format!("keep an offline copy until {}", end.rfc3339_seconds()));
    let started = starts.map(|starts| format!("report {starts}"));
    started.into_iter().chain(kept).map(|text| Sentence { text, paths: None })
}
