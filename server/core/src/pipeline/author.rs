//! The author of a schedule, a lease or a folder's egress rules, in whose name they apply.
//!
//! The token's properties are stored, not the token, so an author outlives it. Its account, its policies, its entity
//! and the rules are evaluated as they are at each use.

mod presence;
pub mod settings;

use std::cell::RefCell;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwapOption;
use http::{HeaderMap, Method, Uri};
use keyward_cedar::Sender;
use keyward_model::{Id, Table, Timestamp};
use serde::{Deserialize, Serialize};

use self::presence::Presence;
pub use self::presence::{Reissue, TOKEN_ROLES, note_account_removal, note_removal};
use crate::audit::origins::keyed;
use crate::audit::record::AuditContext;
use crate::authorization::secret::Authorizer;
use crate::error::Refusal;
use crate::identity::origins;
use crate::identity::token::{LoginOrigin, Session, Token};
use crate::pipeline::context::Context;
use crate::request::access::AccessRequest;
use crate::request::consultation::Mode;
use crate::request::{Head, Request};
use crate::runtime::worker::Worker;
use crate::tables::mounts::MountTable;
use crate::tables::parsed;

/// The tables of which one changes when an author goes.
const ACCOUNT_TABLES: [Table; 5] = [Table::Credentials, Table::Mounts, parsed::TABLE, Table::Subjects, Table::Tenants];

/// The caller who stored a setting.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Author {
    token: Token,
    source: IpAddr,
    #[serde(with = "StoredSender")]
    sender: Sender,
    /// The oldest ancestor of a child token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ancestor: Option<Box<Token>>,
    /// The earlier removals of accounts with the author's names.
    #[serde(default)]
    removals: u64,
    /// The last result, with the generations of [`ACCOUNT_TABLES`].
    #[serde(skip)]
    presence: Arc<ArcSwapOption<([u64; 5], Presence)>>,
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
    presence: Presence,
    request: Request,
    sender: Sender,
}

impl Author {
    /// The caller of a request.
    ///
    /// # Errors
    /// The request has no token.
    pub fn of(context: &Context<'_>) -> Result<Self, Refusal> {
        let session = context.session()?;
        let token = &session.token;
        let mut parent = session.parent.clone();
        let mut ancestor = None;
        while let Ok(key) = <[u8; 32]>::try_from(parent.as_slice()) {
            let found = context.worker.session_by_key(&key)?.ok_or(Refusal::Unauthenticated)?;
            parent = found.parent.clone();
            ancestor = Some(Box::new(Token { credential: None, ..found.token.clone() }));
        }

        let author = Self {
            // A rule that wants a recent second factor must refuse the setting now, and not end it silently later.
            token: Token { mfa_at: token.mfa_at.map(|_| Timestamp(0)), credential: None, ..token.clone() },
            source: context.request.source,
            sender: context.permit.sender().proof(),
            ancestor,
            removals: 0,
            presence: Arc::default(),
            session: OnceLock::new(),
        };
        Ok(Self { removals: author.count_removals(context.worker)?, ..author })
    }

    /// A person as if they had just logged in, with this display name; `None` if they could not.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn of_login(
        context: &Context<'_>,
        login: LoginOrigin,
        role: Option<&str>,
        name: &str,
    ) -> Result<Option<Self>, Refusal> {
        let Some(session) = context.worker.repeated_login(&login, role)? else { return Ok(None) };
        let meta = role.map(|role| [("role".to_owned(), role.to_owned())].into());
        let author = Self {
            token: Token { login: Some(login), display_name: name.to_owned(), meta, ..session.token },
            source: context.request.source,
            sender: Sender::Unbound,
            ancestor: None,
            removals: 0,
            presence: Arc::default(),
            session: OnceLock::new(),
        };
        Ok(Some(Self { removals: author.count_removals(context.worker)?, ..author }))
    }

    /// The [origins] of their token.
    pub fn origins(&self, mounts: &MountTable) -> Vec<Id> {
        self.ancestor.as_deref().into_iter().chain([&self.token]).flat_map(|it| origins::of_token(mounts, it)).collect()
    }

    /// The entities with which they go: that of their token, and that of its oldest ancestor.
    pub fn entities(&self) -> impl Iterator<Item = Id> {
        self.token.entity.into_iter().chain(self.ancestor.as_ref().and_then(|ancestor| ancestor.entity))
    }

    /// The time at which their token was created.
    pub fn issued(&self) -> Timestamp {
        self.token.created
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
    /// The server is sealed, or a row cannot be read.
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
        let id = Id::random(barrier.entropy());
        let now = barrier.now();
        let request = head.with_body(id, now, HeaderMap::new(), Default::default(), self.source)?;

        let session = self.session.get_or_init(|| Arc::new(Session::new([0; 32], self.token.clone(), Vec::new())));
        if session.audit_id.origins.get().is_none() {
            // The session has no parent, so only the author knows the ancestor.
            let ids = self.origins(&worker.tables()?.mounts);
            let references = keyed(&*barrier.keyring()?, &ids);
            session.audit_id.origins.get_or_init(|| references);
        }

        // Read first: a concurrent change then makes the result stale, never wrongly current.
        let generations = ACCOUNT_TABLES.map(|table| barrier.generations().of(table));
        let presence = match self.presence.load_full().filter(|known| known.0 == generations) {
            Some(known) => known.1.clone(),
            None => {
                let found = self.find_presence(worker, session)?;
                self.presence.store(Some(Arc::new((generations, found.clone()))));
                found
            }
        };

        Ok(Caller { session: Arc::clone(session), presence, request, sender: self.sender })
    }
}

impl Caller {
    /// The author's session and a request of theirs, unless they are gone or their policies have changed.
    pub(crate) fn into_unchanged(self) -> Option<(Arc<Session>, Request)> {
        matches!(self.presence, Ok(None)).then_some((self.session, self.request))
    }

    /// The reason why the author is gone, such as a deleted user.
    pub fn departure(&self) -> Option<&'static str> {
        self.presence.as_ref().err().copied()
    }

    /// Whether the author is still there, and `allows` holds both with the policies of their token and with those that
    /// their account has now. So a setting loses rights with its author's account, but never gains any.
    ///
    /// # Errors
    /// Those of `allows`.
    pub fn may(
        &self,
        worker: &Worker,
        allows: impl Fn(Authorizer<'_>) -> Result<bool, Refusal>,
    ) -> Result<bool, Refusal> {
        let Ok(current) = &self.presence else { return Ok(false) };
        let unused = RefCell::new(AuditContext::new(Id::ZERO, self.request.received, None, "system"));
        for session in std::iter::once(&self.session).chain(current) {
            if !allows(Authorizer::new(worker, session, &self.request, self.sender, &unused))? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// [`Worker::end_of_right`] for the author's token.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn end_of_right(&self, worker: &Worker, question: AccessRequest<'_>) -> Result<Option<Timestamp>, Refusal> {
        worker.end_of_right(&self.session, &self.request, &AccessRequest { sender: self.sender, ..question })
    }

    /// Decides in the author's name, after [`Caller::may`]. Also names the author in `audit`.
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
