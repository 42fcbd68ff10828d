//! The author of a schedule or of a folder's egress rules, in whose name they apply.
//!
//! The token's properties are stored, not the token, so an author outlives it. Its policies, its entity and the rules
//! are evaluated as they are at each use.

use std::cell::RefCell;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use http::{HeaderMap, Method, Uri};
use keyward_cedar::Sender;
use keyward_model::{Id, Timestamp};
use serde::{Deserialize, Serialize};

use crate::audit::record::AuditContext;
use crate::authorization::secret::Authorizer;
use crate::error::Refusal;
use crate::identity::token::{Session, Token};
use crate::pipeline::context::Context;
use crate::request::consultation::Mode;
use crate::request::{Head, Request};
use crate::runtime::worker::Worker;

/// The caller who stored a setting.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Author {
    token: Token,
    source: IpAddr,
    #[serde(with = "StoredSender")]
    sender: Sender,
    /// Keeps the compiled policies between uses.
    #[serde(skip)]
    session: OnceLock<Arc<Session>>,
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
pub struct Caller {
    session: Arc<Session>,
    request: Request,
    sender: Sender,
}

impl Author {
    /// The caller of a request.
    ///
    /// # Errors
    /// The request has no token.
    pub fn of(context: &Context<'_>) -> Result<Self, Refusal> {
        let token = &context.session()?.token;
        Ok(Self {
            // A rule that wants a recent second factor must refuse the setting now, and not end it silently later.
            token: Token { mfa_at: token.mfa_at.map(|_| Timestamp(0)), ..token.clone() },
            source: context.request.source,
            sender: context.permit.sender().proof(),
            session: OnceLock::new(),
        })
    }

    /// The display name of their token.
    pub fn name(&self) -> &str {
        &self.token.display_name
    }

    /// Whether both used one token in the same way, and so have the same rights.
    pub fn is_same_as(&self, other: &Self) -> bool {
        matches!((serde_json::to_vec(self), serde_json::to_vec(other)), (Ok(one), Ok(other)) if one == other)
    }

    /// The author as the caller of a request that arrives now, to find out where the setting applies. Only local
    /// policies decide.
    ///
    /// # Errors
    /// None in practice: the request is a constant.
    pub fn caller(&self, worker: &Worker) -> Result<Caller, Refusal> {
        self.acting_caller(worker).inspect(|caller| caller.request.consultation().set_mode(Mode::Local))
    }

    /// The same for an access in the author's name, which needs the remote decision point too: see [`Caller::consult`].
    ///
    /// # Errors
    /// As [`Author::caller`].
    pub fn acting_caller(&self, worker: &Worker) -> Result<Caller, Refusal> {
        let barrier = &worker.app.barrier;
        let head = Head::read(&Method::GET, &Uri::from_static("/v1/rotations"));
        let head = head.map_err(|_| Refusal::internal("the request of an author is malformed"))?;
        let (id, now) = (Id::random(barrier.entropy()), barrier.now());
        let request = head.with_body(id, now, HeaderMap::new(), Default::default(), self.source)?;
        let session = self.session.get_or_init(|| Arc::new(Session::new([0; 32], self.token.clone(), Vec::new())));
        Ok(Caller { session: Arc::clone(session), request, sender: self.sender })
    }
}

impl Caller {
    /// Decides in the author's name. Also names the author in `audit`.
    pub fn authorizer<'a>(&'a self, worker: &'a Worker, audit: &'a RefCell<AuditContext>) -> Authorizer<'a> {
        audit.borrow_mut().token = Some(Arc::clone(&self.session.audit_id));
        audit.borrow_mut().consultation = worker.needs_remote_permit().then(|| Arc::clone(self.request.consultation()));
        Authorizer::new(worker, &self.session, &self.request, self.sender, audit)
    }

    /// Runs `attempt` until the remote decision point has answered its questions: see [`Worker::consult`].
    ///
    /// # Errors
    /// There is no decision, or the error of `attempt`.
    pub async fn consult<T>(
        &self,
        worker: &Worker,
        attempt: impl AsyncFnMut() -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        worker.consult(&self.request, attempt).await
    }
}
