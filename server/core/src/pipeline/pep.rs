//! The policy enforcement point (PEP), through which every request of every API passes.
//!
//! The steps are authenticate, canonicalise, decide, execute, record and respond. Each consumes a proof made by the previous one;
//! the proofs have private fields, so that no other module can forge one or skip a step. An endpoint declares its requirements
//! in its [`Endpoint`](crate::pipeline::endpoint::Endpoint). All errors take one path too: [`lifecycle`]
//! records and renders them.
//!
//! ```
//! // Other modules can name a permit,
//! fn named(_: keyward_core::pipeline::pep::Permit) {}
//! ```
//!
//! ```compile_fail
//! // but cannot access its fields or construct one.
//! fn opened(permit: keyward_core::pipeline::pep::Permit) {
//!     let _ = permit.caller;
//! }
//! ```

mod aside;

mod audit_stop;

pub mod lifecycle;

pub mod advice;

mod decision_counts;

pub mod delegate;

mod external;

mod offline;

mod permit;

mod denial_details;

mod remote;

mod sampling;

pub mod scopes;

mod unchanged;

pub mod use_counts;

mod uses;

mod verdict;

use std::cell::RefCell;
use std::future::ready;
use std::sync::Arc;
use std::time::Instant;

use keyward_api::offline::OFFLINE_HEADER;
use keyward_api::unchanged::UNCHANGED_HEADER;
use keyward_model::event::{EventKind, EventOutcome};
use keyward_model::secret_uri::is_alias;
use keyward_node::limits::ReadMemory;
use keyward_policy::{KeysFilter, Operation};
use keyward_trace::Span;
use keyward_wire::fields::{Check, Params};
use keyward_wire::response::ApiResponse;

pub use self::lifecycle::{
    ForwardReason, confirm_leadership, enforce, leader_term, reject, reject_malformed, reject_unknown_mount,
};
pub use self::verdict::acl_verdict;
use crate::audit::record::AuditContext;
use crate::audit::recorder::Receipt;
use crate::authorization::secret::{Authorizer, VersionSelector};
use crate::error::{Problem, Refusal};
use crate::identity::external::{KEYS_WANTED, Keys, is_jwt};
use crate::identity::sender;
use crate::identity::token::Session;
use crate::pipeline::context::Context;
use crate::pipeline::endpoint::{Call, Guard, Handler};
use crate::pipeline::grants::PresentedGrant;
use crate::pipeline::grants::present::PendingWrite;
use crate::pipeline::grants::settle::settle;
use crate::pipeline::names::response::{add_labels, wants_labels};
use crate::pipeline::route::Route;
use crate::pipeline::{login, tenancy, wrapping};
use crate::request::evidence::Sender;
use crate::request::input::INVALID_PURPOSE;
use crate::request::{Reply, Request};
use crate::runtime::worker::Worker;

/// Error message for a request that presents a grant to an endpoint that accepts none.
const GRANT_NOT_ACCEPTED: &str = "Keyward-Grant is accepted only for reading a value under `/v1/secrets` and for `POST /v1/leases`: nothing was done";

/// Error message for any other use of a token that can only enrol a second factor.
const ENROLMENT_ONLY: &str = "permission denied: this token can only set up a second factor; run `keyward mfa enrol`";

/// The proof of step 1: the authenticated caller.
#[derive(Clone, Debug, Default)]
pub struct Caller {
    session: Option<Arc<Session>>,
    /// Whether this request must consume a use of a limited-use token.
    consumes_use: bool,
    /// Whether this request consumed the token's last use, so that the token is revoked afterwards.
    last_use: bool,
    /// Whether a [`delegate::Delegate`] made the request, which then has no token of its own.
    is_delegated: bool,
    /// The sender proof that accompanied the token.
    sender: Sender,
}

/// The proof of step 2: the request's target, in the canonical form that policy, audit and storage all use.
pub struct Target {
    route: Route,
    /// The parsed request, for an API other than Vault's.
    call: Option<Box<dyn Call>>,
}

/// The proof of step 3: the request is authorized.
pub struct Permit {
    caller: Caller,
    target: Target,
    /// Whether the request is permitted only as the retry of a completed one: it may get the earlier result but must
    /// not execute.
    replay_only: bool,
    /// `Create` or `Update`, if the caller may do only one of them. The handler determines which applies.
    only_operation: Option<Operation>,
    /// The grant that authorizes the request.
    grant: Option<Box<PresentedGrant>>,
    by_acl: bool,
    sudo: bool,
    pagination_limit: Option<u64>,
    keys_filter: Option<Box<KeysFilter>>,
    /// See [`keyward_cedar::Decision::only_names`].
    pub(super) only_names: Option<Arc<[Arc<str>]>>,
}

/// The result of step 4: a response that is not disclosed without an audit receipt.
#[derive(Debug)]
pub struct Undisclosed {
    response: ApiResponse,
    receipt: Option<Receipt>,
}

/// Runs all steps. Returns `None` if the request needs its own task; nothing has been done in that case.
async fn run_steps(
    worker: &Worker,
    request: &Request,
    route: Route,
    audit: &RefCell<AuditContext>,
    cancellation: lifecycle::Cancellation,
) -> Result<Option<ApiResponse>, Refusal> {
    let has_raw_body = route.endpoint.is_published && request.operation == Operation::Update;
    let params = if has_raw_body { Params::from_body(None, Check::Handler) } else { request.parameters()? };
    let params = &params;

    // An access token may need keys of its issuer that are being fetched. The request waits once, and then uses the
    // keys that the node has.
    let caller = match authenticate(worker, request, params, &route, audit, Keys::Fresh) {
        Err(refusal) if refusal == KEYS_WANTED => None,
        caller => Some(caller?),
    };
    let caller = match caller {
        Some(caller) => caller,
        None => {
            Box::pin(external::wait_for_keys(worker, request)).await;
            authenticate(worker, request, params, &route, audit, Keys::Cached)?
        }
    };
    if caller.consumes_use && cancellation == lifecycle::Cancellation::OnDisconnect {
        return Ok(None); // consuming a token use is a write
    }

    if let Some(purpose) = request.purpose_header().filter(|_| caller.session.is_some()) {
        if !keyward_cedar::is_purpose(purpose) {
            return Err(Refusal::Described(Problem::INVALID_FIELD, INVALID_PURPOSE.into()));
        }
        audit.borrow_mut().set_purpose(purpose);
    }

    // Checking a ticket may call the hook, which an anonymous caller must not cause.
    if let Some(ticket) = request.ticket_header().filter(|_| caller.session.is_some()) {
        Box::pin(worker.present_ticket(request, ticket, audit)).await;
    }

    // The use is taken before the decision, so a denied request costs one too, as in Vault.
    let caller = if caller.consumes_use { Box::pin(uses::consume(worker, caller, audit)).await? } else { caller };
    let spent = if caller.last_use { caller.session.clone() } else { None };

    let began = Instant::now();
    if worker.app.config.enforcement.pdp_url.is_some() {
        remote::introduce(worker, request, &caller);
    }
    let permit = if worker.needs_remote_permit() {
        Box::pin(remote::decide(worker, request, params, (caller, route), audit)).await
    } else {
        canonicalise(worker, request, params, route, audit)
            .and_then(|target| decide(worker, request, params, caller, target, audit))
    };
    if cancellation == lifecycle::Cancellation::OnDisconnect && permit.as_ref().is_ok_and(Permit::has_pending_write) {
        return Ok(None); // so is consuming a grant use
    }
    decision_counts::count(worker, request, &permit, &audit.borrow(), began);

    let outcome = match &permit {
        Ok(permit) => finish(worker, request, params, permit, audit, cancellation).await,
        Err(refusal) => Err(refusal.clone()),
    };

    if let Some(session) = spent {
        // A failure here does not affect the response: the token is already unusable, and only its row remains.
        if let Err(refusal) = Box::pin(uses::revoke_spent(worker, request, &session)).await {
            tracing::warn!(request.id = %request.id, error = %refusal, "cannot revoke a token after its last use");
        }
    }

    outcome
}

async fn finish(
    worker: &Worker,
    request: &Request,
    params: &Params<'_>,
    permit: &Permit,
    audit: &RefCell<AuditContext>,
    cancellation: lifecycle::Cancellation,
) -> Result<Option<ApiResponse>, Refusal> {
    if let Some(call) = &permit.target.call {
        worker.count_native_request(request, call.path())?;
    }

    let mut effect = if worker.needs_remote_permit() {
        Box::pin(remote::execute(worker, request, params, permit, audit)).await?
    } else {
        execute(worker, request, params, permit, audit).await?
    };

    // A read without room drops its response, and begins again when it is its turn.
    if cancellation == lifecycle::Cancellation::OnDisconnect && lifecycle::is_untouched(audit) {
        request.read_memory.replace(worker.app.gate.reserve_read(effect.response.data_bytes()));
        if matches!(*request.read_memory.borrow(), ReadMemory::Wanted(_)) {
            worker.counts.discard(request.id);
            return Ok(None);
        }
    }

    // The response may rest on a state that has been superseded, for example by a revocation.
    request.staleness.check()?;
    confirm_leadership(worker, audit).await?;

    use_counts::count(worker, request, permit, audit);
    let receipt = record(worker, request, &mut effect, audit, permit).await?;

    let response = if wants_labels(request, permit) {
        Box::pin(with_labels(worker, request, permit, respond(effect, receipt))).await
    } else {
        respond(effect, receipt)
    };

    if worker.counts.has_pending(request.id) {
        return Box::pin(after_counts(worker, request, audit, response)).await.map(Some);
    }
    Ok(Some(response))
}

/// Owns the response, because a borrowed one would enlarge the future of every request.
async fn with_labels(worker: &Worker, request: &Request, permit: &Permit, mut response: ApiResponse) -> ApiResponse {
    add_labels(worker, request, permit, &mut response).await;
    response
}

/// Holds a response back until the counts that its record did not carry are durable.
async fn after_counts(
    worker: &Worker,
    request: &Request,
    audit: &RefCell<AuditContext>,
    response: ApiResponse,
) -> Result<ApiResponse, Refusal> {
    match worker.counts.settle(request.id).await {
        // The index cannot be written, so a further record carries the counts.
        Err(Refusal::AuditUnavailable) => {
            let recorded = worker.record(&audit.borrow(), EventOutcome::Success, None);
            let _receipt = recorded.await?;
            worker.counts.settle(request.id).await.map(|()| response)
        }
        settled => settled.map(|()| response),
    }
}

/// Step 1. Looks up the token by its keyed hash. A token that is expired, used up or bound to other addresses is
/// treated as absent. Checks its binding and its scopes, and determines whether the request consumes a use.
fn authenticate(
    worker: &Worker,
    request: &Request,
    params: &Params<'_>,
    route: &Route,
    audit: &RefCell<AuditContext>,
    keys: Keys,
) -> Result<Caller, Refusal> {
    let _span = Span::start("authenticate");
    let endpoint = route.endpoint;
    let anonymous = Caller::default();

    if endpoint.guard.is_public(worker.app.config.listener(request.listener)) {
        route.fill_audit(&mut audit.borrow_mut());
        route.name_object(worker, request, &mut audit.borrow_mut());
        return Ok(anonymous);
    }

    if request.was_sealed.get() || worker.app.barrier.is_sealed() {
        return Err(Refusal::Sealed);
    }
    if worker.app.cluster.is_recovering() {
        return Err(Refusal::unavailable("this node is finishing a recovery or a restore; try again in a moment"));
    }

    // Clients send their old token with a login. It must neither fail the request nor lose a use.
    let ignores_token = matches!(endpoint.guard, Guard::Login) || endpoint.is_published;
    let session = if ignores_token { None } else { identify(worker, request, audit, keys)? };
    // The caller is identified first, so that the record of a refusal names the caller.
    tenancy::check(worker, request)?;

    let is_write = matches!(request.operation, Operation::Update | Operation::Patch);
    if is_write && request.path.ends_with('/') && !endpoint.accepts_folder {
        return Err(Refusal::malformed("cannot write to a path ending in '/'"));
    }

    route.fill_audit(&mut audit.borrow_mut());
    route.name_object(worker, request, &mut audit.borrow_mut());
    if let Some(check) = endpoint.pre_auth_check {
        check(worker, request, params)?;
    }

    let Some(session) = session else {
        return match endpoint.guard {
            Guard::Anonymous | Guard::Login => Ok(anonymous),
            // No handler runs for a wrong verb, and its error needs no token.
            Guard::Authenticated if route.wrong_verb => Ok(anonymous),
            _ => Err(Refusal::Unauthenticated),
        };
    };

    // A valid token may still be limited to an enrolment, to the holder of a key, or to scopes.
    if session.token.enrols.is_some() && !endpoint.accepts_enrolment_token {
        return Err(Refusal::Forbidden(ENROLMENT_ONLY.into()));
    }
    let sender = sender::prove(worker, request, session.token.binding.as_ref(), audit)?;
    external::check_same_subject(worker, request, &session)?;
    scopes::check(worker, request, params, endpoint, &session)?;

    let consumes_use = session.token.uses != 0
        && !endpoint.skips_token_use.is_some_and(|skips| skips(request, params, &session.token));
    Ok(Caller { session: Some(session), consumes_use, sender, ..Caller::default() })
}

/// Like [`identify`], for a caller that cannot wait for an issuer's keys.
fn session(worker: &Worker, request: &Request, audit: &RefCell<AuditContext>) -> Result<Option<Arc<Session>>, Refusal> {
    identify(worker, request, audit, Keys::Cached)
}

/// Returns the session of the request's token or SVID, if it is valid from the client's address. Rejects the token of
/// a disabled entity.
fn identify(
    worker: &Worker,
    request: &Request,
    audit: &RefCell<AuditContext>,
    keys: Keys,
) -> Result<Option<Arc<Session>>, Refusal> {
    let session = match request.token() {
        Some(token) if !is_jwt(token) => worker.session(token)?,
        _ => external::session(worker, request, audit, keys)?,
    };

    // The audit record names the caller regardless of the outcome.
    audit.borrow_mut().token = session.as_ref().map(|session| worker.named_audit_id(session)).transpose()?;

    let session = session.filter(|session| session.token.allows_source(request.source));
    if let Some(session) = &session
        && worker.is_entity_disabled(session)?
    {
        return Err(Refusal::ENTITY_DISABLED);
    }

    Ok(session)
}

/// Step 2. Uses only the request and the mount table; whether the target exists is irrelevant. (The native API also
/// resolves an id to its path; an unknown id is denied like a forbidden one.)
fn canonicalise(
    worker: &Worker,
    request: &Request,
    params: &Params<'_>,
    mut route: Route,
    audit: &RefCell<AuditContext>,
) -> Result<Target, Refusal> {
    if request.is_relative {
        audit.borrow_mut().kind = EventKind::UriRejected;
        return Err(Refusal::Problem(Problem::ILLEGAL_SEGMENT));
    }

    if route.endpoint.guard.is_public(worker.app.config.listener(request.listener)) {
        return Ok(Target { route, call: None });
    }

    // The route was found without the mounts. Even if they can be read by now, it does not prove that there is none.
    if route.mounts_generation.is_none() {
        return worker.tables().and(Err(Refusal::unavailable("this node was not ready; try again")));
    }

    if let Handler::Call(read) = route.endpoint.handler {
        let call = read(worker, request, params, &mut audit.borrow_mut())?;
        route.mount = call.mount().cloned();
        if let Some(wanted) = call.read_target() {
            audit.borrow_mut().set_target(&*worker.app.barrier.keyring()?, &wanted);
        }
        return Ok(Target { route, call: Some(call) });
    }

    if route.endpoint.audit.secret
        && let Some(mount) = &route.mount
        && let Ok(keys) = worker.app.barrier.keyring()
    {
        let path = route.captured(request);
        if !path.is_empty() || request.operation.is_listing() {
            let selects = request.operation == Operation::Read && mount.has_uris();
            let selected = selects.then(|| selector(params)).flatten();
            audit.borrow_mut().set_secret(mount.references(&keys, path, selected.as_deref()));
        }
    }

    if let (Some(access), Some(mount)) = (route.endpoint.audit.resource, &route.mount) {
        let name = (access.name)(route.captured(request));
        audit.borrow_mut().set_secret(mount.references(&*worker.app.barrier.keyring()?, name, None));
    }

    Ok(Target { route, call: None })
}

/// Step 3. Checks the token's policies, including `sudo` on paths that require it. Denies by default. For secrets, any
/// Cedar rules apply too: see [`decision`](crate::authorization::decision).
fn decide(
    worker: &Worker,
    request: &Request,
    params: &Params<'_>,
    caller: Caller,
    target: Target,
    audit: &RefCell<AuditContext>,
) -> Result<Permit, Refusal> {
    let route = &target.route;
    if !needs_policy(worker, request, route) {
        return Ok(Permit::new(caller, target));
    }

    let _span = Span::start("decision");
    let Some(session) = &caller.session else { return Err(Refusal::Unauthenticated) };

    // A presented grant decides: if it fails, the request does not fall back to the token's policies.
    if request.presents_grant {
        let wanted = target.call.as_ref().and_then(|call| call.read_target());
        let wanted = wanted.ok_or(Refusal::malformed(GRANT_NOT_ACCEPTED))?;
        let grant = worker.check_presented_grant(request, session, &caller.sender, &wanted)?;
        let permit = Permit { grant: Some(Box::new(grant)), ..Permit::new(caller, target) };
        return confirm(worker, request, params, permit);
    }

    let rights = worker.rights(session)?;
    let verdict::AclResult { verdict, replay_only, only_operation } =
        verdict::check_acl(worker, request, params, &target, session, &rights)?;

    let sender = caller.sender.proof();
    let lease = match route.endpoint.lease {
        Some(find) if !route.wrong_verb => find(worker, params, route.captured(request))?,
        _ => None,
    };

    // Each arm returns the denial as an error, so the request is allowed after this.
    let by_rule = match lease {
        Some(access) => {
            let authorizer = Authorizer::new(worker, session, request, sender, audit);
            authorizer.authorize_lease_route(&access, (&request.path, &verdict), &caller.sender)?;
            None
        }
        None => verdict::apply_rules(
            (session, &rights),
            &verdict,
            request,
            params,
            &target,
            sender,
            &mut audit.borrow_mut(),
        )?,
    };

    // A rule permits the action `write`, which is both `create` and `update`.
    let only_operation = only_operation.filter(|_| by_rule.is_none());
    let sudo = verdict.sudo;
    let pagination_limit = verdict.pagination_limit;
    let keys_filter = verdict.keys_filter.cloned().map(Box::new);

    let permit = Permit {
        replay_only,
        only_operation,
        by_acl: verdict.allowed,
        sudo,
        pagination_limit,
        keys_filter,
        only_names: by_rule.and_then(|permit| permit.only_names),
        ..Permit::new(caller, target)
    };
    confirm(worker, request, params, permit)
}

/// The end of step 3, for a request that policies or a grant allow: checks the token's scopes and the mount's regions.
fn confirm(worker: &Worker, request: &Request, params: &Params<'_>, permit: Permit) -> Result<Permit, Refusal> {
    let permit = scopes::confirm(worker, request, params, permit)?;
    if let Some(mount) = permit.mount().filter(|_| !permit.has_failed_grant()) {
        worker.check_region(request, mount)?;
    }
    Ok(permit)
}

/// Whether step 3 decides about the request. Other endpoints are public or decide for themselves.
fn needs_policy(worker: &Worker, request: &Request, route: &Route) -> bool {
    let guard = route.endpoint.guard;
    matches!(guard, Guard::Token | Guard::PublicIf(_)) && !guard.is_public(worker.app.config.listener(request.listener))
}

/// Step 4. Runs the handler. Writes commit together with their audit intent. The response is not disclosed before the
/// receipt of step 5.
async fn execute(
    worker: &Worker,
    request: &Request,
    params: &Params<'_>,
    permit: &Permit,
    audit: &RefCell<AuditContext>,
) -> Result<Undisclosed, Refusal> {
    let context = Context::new(worker, request, params, permit, audit);
    let route = &permit.target.route;

    // Synchronous reads are handled inline. Handlers that may wait are boxed: their futures are large, and would be
    // moved with every request if they were part of this one.
    let result = match route.endpoint.handler {
        _ if route.wrong_verb => Err(route.endpoint.guard.wrong_verb_error()),
        Handler::Sync(handler) if !route.writes => {
            context.check_mount_open()?;
            context.admit_parameters()?;
            handler(&context, route.captured(request))
        }
        _ => match context.check_idempotency() {
            Ok(()) if permit.replay_only => Err(Refusal::Denied), // the idempotency key has expired since
            Ok(()) => match context.check_mount_open() {
                Ok(()) if permit.grant.is_some() => Box::pin(call_handler_with_grant(&context, permit)).await,
                Ok(()) if route.writes && request.headers.contains_key(UNCHANGED_HEADER) => {
                    Box::pin(call_handler_if_unchanged(&context, permit)).await
                }
                Ok(()) => call_handler(&context, permit).await,
                Err(refusal) => Err(refusal),
            },
            Err(refusal) => Err(refusal),
        },
    };

    let mut response = match result {
        Err(Refusal::Repeated(_)) if permit.grant.is_some() => {
            return Err(Refusal::Problem(Problem::USE_ALREADY_CONSUMED));
        }
        Err(Refusal::Repeated(done)) => context.replay_response(done)?,
        result => result?,
    };

    params.warn(route.endpoint.fields, &mut response);
    if matches!(route.endpoint.guard, Guard::Token) {
        response.set_mount_type(route.mount_type());
        if request.headers.contains_key(OFFLINE_HEADER) {
            offline::add_permit(&context, &mut response);
        }
    }

    let mut response = match request.wrap_ttl {
        Some(_) => Box::pin(wrapping::wrap_if_requested(&context, response)).await?,
        None => response,
    };

    if request.has_ignored_query && request.upload.is_none() {
        response.warn_in_header("the query has no effect: a write takes its parameters from the body");
    }

    Ok(Undisclosed { response, receipt: context.into_receipt() })
}

/// Calls a handler that may wait or write. Each handler's future is boxed separately, so that a write does not pay for
/// the size of the largest.
fn call_handler<'a>(context: &'a Context<'a>, permit: &'a Permit) -> Reply<'a> {
    let captured = permit.target.route.captured(context.request);
    let handler = permit.target.route.endpoint.handler;
    if let Err(refusal) = context.admit_parameters() {
        return match handler {
            // It is counted, recorded and delayed like any other failed login.
            Handler::Login(_) => Box::pin(login::run(context, Box::pin(ready(Err(refusal))))),
            _ => Box::pin(ready(Err(refusal))),
        };
    }

    match (handler, &permit.target.call) {
        (Handler::Sync(handler), _) => Box::pin(ready(handler(context, captured))),
        (Handler::Async(handler), _) => handler(context, captured),
        (Handler::Login(authenticate_caller), _) => {
            Box::pin(login::run(context, authenticate_caller(context, captured)))
        }
        (Handler::Call(_), Some(call)) => call.execute(context),
        (Handler::Call(_), None) => Box::pin(ready(Err(Refusal::internal("the call was not parsed")))),
    }
}

/// Like [`call_handler`], for a write that names the state which it expects.
async fn call_handler_if_unchanged(context: &Context<'_>, permit: &Permit) -> Result<ApiResponse, Refusal> {
    unchanged::check(context).await?;
    call_handler(context, permit).await
}

/// Like [`call_handler`], for a request authorized by a grant: its pending write is committed first.
async fn call_handler_with_grant(context: &Context<'_>, permit: &Permit) -> Result<ApiResponse, Refusal> {
    let (Some(grant), Some(call)) = (&permit.grant, &permit.target.call) else { return Err(Refusal::Denied) };
    let wanted = call.read_target().ok_or(Refusal::Denied)?;
    if matches!(grant.pending_write, PendingWrite::Use(..)) {
        call.check_exists(context).await?;
    }

    context.set_grant(settle(context, grant, &wanted).await?);
    let audited_version = context.audit().borrow().version;
    let response = call.execute(context).await?;
    if context.audit().borrow().version != audited_version {
        context.discard_receipt(); // the current version changed in between
    }
    Ok(response)
}

/// Step 5. Makes the audit record durable before the response, unless a write already carried it or a rollup counts it.
async fn record(
    worker: &Worker,
    request: &Request,
    effect: &mut Undisclosed,
    audit: &RefCell<AuditContext>,
    permit: &Permit,
) -> Result<Receipt, Refusal> {
    if let Some(receipt) = effect.receipt.take() {
        return Ok(receipt);
    }

    // The documented exception to auditing: status endpoints that are polled constantly and reveal nothing about
    // secrets.
    let endpoint = permit.target.route.endpoint;
    let is_public_read =
        request.operation == Operation::Read && endpoint.guard.is_public(worker.app.config.listener(request.listener));
    if endpoint.is_published || is_public_read {
        return Ok(Receipt::for_public_status());
    }

    if let Some(receipt) = sampling::leave_out(worker, request, permit, &effect.response, audit) {
        return Ok(receipt);
    }

    let _span = Span::start("audit.record");
    let recorded = worker.record(&audit.borrow(), EventOutcome::Success, None);
    let repeated = audit.borrow().kind == EventKind::RequestRepeated;
    // The original request took effect even if this record fails.
    let receipt = recorded.await.map_err(|refusal| if repeated { Refusal::OutcomeUnknown } else { refusal })?;

    sampling::note_recorded(permit);
    Ok(receipt)
}

/// Step 6. Releases the response, which requires the audit receipt.
fn respond(effect: Undisclosed, _: Receipt) -> ApiResponse {
    effect.response
}

/// Returns the URI suffix for the version that the parameters of a read select.
fn selector(params: &Params<'_>) -> Option<String> {
    match VersionSelector::from_params(params).ok()? {
        VersionSelector::Number(number) => Some(format!("?version={number}")),
        VersionSelector::Alias(name) if is_alias(&name) && name != "current" => Some(format!("?alias={name}")),
        VersionSelector::Alias(_) | VersionSelector::Current => None,
    }
}

/// For endpoints without a guard of their own: requires a token with `update` and `sudo` on the path.
///
/// # Errors
/// The token is missing, invalid or lacks those rights, or the server has been sealed.
pub fn require_operator(context: &Context<'_>) -> Result<(), Refusal> {
    let worker = context.worker;
    let session = worker.request_session(context.request)?.ok_or(Refusal::Unauthenticated)?;
    let audit_id = worker.named_audit_id(&session)?;
    context.update_audit(|audit| audit.token = Some(audit_id));
    if !session.token.allows_source(context.request.source) {
        return Err(Refusal::Unauthenticated);
    }

    if let Some(binding) = &session.token.binding {
        sender::prove(worker, context.request, Some(binding), context.audit())?;
    }
    scopes::check(worker, context.request, context.params, context.permit.route().endpoint, &session)?;

    let rights = worker.rights(&session)?;
    let verdict = acl_verdict(&rights, context.request, context.params, Operation::Update);
    if verdict.allowed && verdict.sudo { Ok(()) } else { Err(Refusal::Denied) }
}
