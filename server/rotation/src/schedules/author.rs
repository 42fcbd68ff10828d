//! The author of a schedule, in whose name it runs.
//!
//! The token's properties are stored, not the token, so a schedule outlives it. Its policies, its entity and the rules
//! are evaluated as they are at each rotation.

use std::cell::RefCell;
use std::net::IpAddr;
use std::sync::Arc;

use http::{HeaderMap, Method, Uri};
use keyward_cedar::{Action, Sender};
use keyward_core::audit::record::AuditContext;
use keyward_core::authorization::secret::{Authorizer, KvRoute, SecretOperation};
use keyward_core::error::Refusal;
use keyward_core::identity::token::{Session, Token};
use keyward_core::pipeline::context::Context;
use keyward_core::request::{Head, Request};
use keyward_core::runtime::worker::Worker;
use keyward_model::Id;
use keyward_policy::Operation;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Sets or removes a schedule. ACL policies see an update of the metadata with the parameter `rotation_schedule`.
#[derive(Debug)]
pub struct Administer;

impl SecretOperation for Administer {
    fn action(&self) -> Action {
        Action::Administer
    }

    fn routes(&self) -> &'static [KvRoute] {
        &[KvRoute { verb: Operation::Update, family: "metadata" }]
    }

    fn parameters(&self, _: KvRoute, _: usize) -> Vec<(&'static str, Value)> {
        vec![("rotation_schedule", Value::Bool(true))]
    }
}

/// The caller who set a schedule.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Author {
    token: Token,
    source: IpAddr,
    #[serde(with = "StoredSender")]
    sender: Sender,
}

/// The proof that the author gave of their key.
#[derive(Serialize, Deserialize)]
#[serde(remote = "Sender")]
enum StoredSender {
    Unbound,
    Dpop,
    Mtls,
}

/// An author as the caller of a request that arrives now. The session is not stored, so it authenticates nobody.
#[derive(Debug)]
pub(super) struct Caller {
    session: Arc<Session>,
    request: Request,
    sender: Sender,
}

impl Author {
    pub(super) fn of(context: &Context<'_>) -> Result<Self, Refusal> {
        Ok(Self {
            token: context.session()?.token.clone(),
            source: context.request.source,
            sender: context.permit.sender().proof(),
        })
    }

    pub(super) fn name(&self) -> &str {
        &self.token.display_name
    }

    pub(super) fn caller(&self, worker: &Worker) -> Result<Caller, Refusal> {
        let barrier = &worker.app.barrier;
        let head = Head::read(&Method::GET, &Uri::from_static("/v1/rotations"));
        let head = head.map_err(|_| Refusal::internal("the request of a schedule is malformed"))?;
        let (id, now) = (Id::random(barrier.entropy()), barrier.now());
        let request = head.with_body(id, now, HeaderMap::new(), Default::default(), self.source)?;
        Ok(Caller {
            session: Arc::new(Session::new([0; 32], self.token.clone(), Vec::new())),
            request,
            sender: self.sender,
        })
    }
}

impl Caller {
    /// Also names the author in `audit`.
    pub(super) fn authorizer<'a>(&'a self, worker: &'a Worker, audit: &'a RefCell<AuditContext>) -> Authorizer<'a> {
        audit.borrow_mut().token = Some(Arc::clone(&self.session.audit_id));
        Authorizer::new(worker, &self.session, &self.request, self.sender, audit)
    }
}
