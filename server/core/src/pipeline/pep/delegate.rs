//! Further requests in the name of a caller who is already authenticated. Each is decided and recorded like the caller's own.

use std::cell::RefCell;
use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Uri, header};
use keyward_api::route::{self, Call, EncodedRequest};
use keyward_model::secret_uri::escaped;
use keyward_model::{Id, Secret};
use keyward_state::Watch;
use keyward_wire::response::ApiResponse;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Caller, audit_stop, lifecycle, remote, scopes};
use crate::audit::caller_name::Subject;
use crate::audit::record::AuditContext;
use crate::authorization::secret::Authorizer;
use crate::error::{Problem, Refusal};
use crate::identity::token::Session;
use crate::pipeline::author::Author;
use crate::pipeline::context::Context;
use crate::pipeline::route::Route;
use crate::request::consultation::Mode;
use crate::request::evidence::Sender;
use crate::request::{Head, Parent, Reply, Request};
use crate::runtime::enforcement;
use crate::runtime::worker::Worker;

/// A caller in whose name the server takes steps.
#[derive(Debug)]
pub struct Delegate {
    /// What its requests inherit; by default nothing.
    pub parent: Parent,
    /// The entities that approved its next steps, for their records.
    pub approvers: Option<Arc<[String]>>,
    /// See [`Request::watch`]; for its next steps.
    pub watch: Option<Watch>,
    session: Arc<Session>,
    sender: Sender,
    request: Request,
}

impl Delegate {
    /// The caller of a request.
    ///
    /// # Errors
    /// The request has no token.
    pub fn of(context: &Context<'_>) -> Result<Self, Refusal> {
        let session = Arc::clone(context.session()?);
        context.worker.origin_refs(&session)?;
        let sender = context.permit.sender().clone();
        Ok(Self {
            parent: Parent::default(),
            approvers: None,
            watch: None,
            session,
            sender,
            request: context.request.without_body(),
        })
    }

    /// A stored caller, who proves no key; `None` if they are gone, or their account has other policies now.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn of_author(worker: &Worker, author: &Author) -> Result<Option<Self>, Refusal> {
        let found = author.acting_caller(worker)?.into_unchanged();
        Ok(found.map(|(session, request)| Self {
            parent: Parent::default(),
            approvers: None,
            watch: None,
            session,
            sender: Sender::default(),
            request,
        }))
    }

    /// The caller's session.
    pub fn session(&self) -> &Arc<Session> {
        &self.session
    }

    /// A request for decisions whose failure concerns no other step.
    pub fn request(&self) -> Request {
        self.request.without_body()
    }

    /// The same for decisions that disclose nothing, about which the remote decision point is not asked.
    pub fn local_request(&self) -> Request {
        let request = self.request();
        request.consultation().set_mode(Mode::Local);
        request
    }

    /// The audit context of a request of the caller.
    pub fn audit(&self, worker: &Worker, request: &Request) -> RefCell<AuditContext> {
        let mut audit = lifecycle::audit_context(worker, request);
        // A denial is counted under this name.
        Subject::of(worker, &self.session);
        audit.token = Some(Arc::clone(&self.session.audit_id));
        audit.approvers.clone_from(&self.approvers);
        RefCell::new(audit)
    }

    /// Decides in the caller's name.
    pub fn authorizer<'a>(
        &'a self,
        worker: &'a Worker,
        request: &'a Request,
        audit: &'a RefCell<AuditContext>,
    ) -> Authorizer<'a> {
        Authorizer::new(worker, &self.session, request, self.sender.proof(), audit)
    }

    /// Like [`Self::send`], for one of Keyward's own routes. It returns the request's id and the route's message.
    ///
    /// # Errors
    /// The request is refused.
    pub async fn call<Out: DeserializeOwned>(
        &self,
        worker: &Worker,
        call: &Call<Out>,
        cause: &str,
    ) -> Result<(Id, Out), Refusal> {
        let request = &call.request;
        let body = request.body.as_ref().unwrap_or(&Value::Null);
        let (id, response) = self.send(worker, (request.route.method.http(), &target_of(request)), body, cause).await?;
        Ok((id, call.read(&response).map_err(Refusal::internal)?))
    }

    /// Runs a request on this node, and returns its id and the body of its response. `target` is the escaped path and
    /// query after `/v1/`. Audit records get `cause` as their correlation id.
    pub fn send<'a>(
        &'a self,
        worker: &'a Worker,
        (method, target): (Method, &'a str),
        body: &'a Value,
        cause: &'a str,
    ) -> Reply<'a, (Id, Value)> {
        Box::pin(async move {
            let request = self.build(worker, &method, target, body)?;
            let route = Route::find(worker, &request);
            let audit = self.audit(worker, &request);

            // This request does not go through `lifecycle::attempt`, so the state of the node is checked here.
            let is_exempt = route.endpoint.is_essential || self.parent.is_essential;
            if audit_stop::applies(&worker.app, route.endpoint) && !is_exempt {
                return Err(Refusal::Problem(Problem::AUDIT_UNAVAILABLE));
            }
            if enforcement::is_weaker(worker) && !is_exempt {
                return Err(Refusal::unavailable("this node lacks enforcement settings of its cluster"));
            }
            if route.needs_leader() {
                audit.borrow_mut().progress.term =
                    Some(lifecycle::leader_term(worker, &route).ok_or(Refusal::NotLeader)?);
            }

            audit.borrow_mut().progress.is_revocation = route.writes && is_exempt;
            audit.borrow_mut().ticket = Some(cause).filter(|cause| !cause.is_empty()).map(Arc::from);

            match self.run(worker, &request, route, &audit).await {
                Ok(response) if response.status < 400 => {
                    let body = Secret::new(response.body(request.id));
                    Ok((request.id, serde_json::from_slice(body.expose()).unwrap_or_default()))
                }
                Ok(response) => Err(Refusal::malformed(format!("the request failed with status {}", response.status))),
                Err(refusal) => {
                    lifecycle::fail(worker, &request, audit.into_inner(), &refusal).await;
                    Err(refusal)
                }
            }
        })
    }

    fn build(&self, worker: &Worker, method: &Method, target: &str, body: &Value) -> Result<Request, Refusal> {
        let head = format!("/v1/{target}").parse::<Uri>().ok().and_then(|uri| Head::read(method, &uri).ok());
        let head = head.ok_or(Refusal::malformed("no request can name this path"))?;
        let barrier = &worker.app.barrier;
        let mut headers = HeaderMap::new();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));

        let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
        let mut request =
            head.with_body(Id::random(barrier.entropy()), barrier.now(), headers, body, self.request.source)?;
        request.set_forwarding_region(self.request.forwarding_region());
        request.parent = self.parent;
        request.watch = RefCell::new(self.watch.clone());
        request.listener = self.request.listener;
        request.ticket = self.request.ticket.clone();
        Ok(request)
    }

    async fn run(
        &self,
        worker: &Worker,
        request: &Request,
        route: Route,
        audit: &RefCell<AuditContext>,
    ) -> Result<ApiResponse, Refusal> {
        let params = request.parameters()?;
        route.fill_audit(&mut audit.borrow_mut());
        route.name_object(worker, request, &mut audit.borrow_mut());
        worker.ensure_tenant_active()?;
        scopes::check(worker, request, &params, route.endpoint, &self.session)?;

        let session = Some(Arc::clone(&self.session));
        let sender = self.sender.clone();
        let caller = Caller { session, sender, is_delegated: true, ..Caller::default() };
        let permit = if worker.needs_remote_permit() {
            remote::introduce(worker, request, &caller);
            Box::pin(remote::decide(worker, request, &params, (caller, route), audit)).await?
        } else {
            let target = super::canonicalise(worker, request, &params, route, audit)?;
            super::decide(worker, request, &params, caller, target, audit)?
        };
        let finished =
            Box::pin(super::finish(worker, request, &params, &permit, audit, lifecycle::Cancellation::Never));
        finished.await?.ok_or_else(|| Refusal::internal("a delegated request asked for its own task"))
    }
}

/// The escaped path and query.
fn target_of(request: &EncodedRequest) -> String {
    let list = (request.route.method == route::Method::List).then_some(("list", "true"));
    let mut target = escaped(&request.path());
    for (index, (name, value)) in list.into_iter().chain(request.query_pairs()).enumerate() {
        let separator = if index == 0 { '?' } else { '&' };
        target.push_str(&format!("{separator}{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC)));
    }
    target
}
