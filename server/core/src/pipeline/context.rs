//! What an endpoint is given: the permitted request, and the ways to read, to write and to say what happened.

use std::cell::{Cell, OnceCell, RefCell};
use std::sync::Arc;

use keyward_model::Table;
use keyward_model::event::{EventKind, EventOutcome};
use keyward_policy::grant::Grant;
use keyward_state::Draft;
use keyward_state::keys::Keys;
use keyward_storage::Reader;
use keyward_wire::answer::Answer;
use keyward_wire::fields::{Field, Params};

use crate::audit::record::Facts;
use crate::audit::recorder::Receipt;
use crate::error::Refusal;
use crate::error::replay::{Done, Kept};
use crate::identity::token;
use crate::identity::token::Session;
use crate::pipeline::pep::Permit;
use crate::request::Request;
use crate::runtime::events::tell_place;
use crate::runtime::idempotency::Mark;
use crate::runtime::worker::Worker;
use crate::tables::mounts;
use crate::tables::mounts::Mount;

/// What a write with an id is told where no more of them can be remembered.
pub const FULL: &str = "too many writes with an Idempotency-Key are remembered, of this token or in all: nothing was changed; \
                    try again in some minutes, or without";

/// A permitted request in the hands of its endpoint.
pub struct Context<'a> {
    /// The thread's own parts, and through it the shared ones.
    pub worker: &'a Worker,
    /// What is asked.
    pub request: &'a Request,
    /// Its parameters.
    pub params: &'a Params<'a>,
    /// That it may be done.
    pub permit: &'a Permit,
    facts: &'a RefCell<Facts>,
    receipt: Cell<Option<Receipt>>,
    /// The grant by which it may be done, as it stands after this use.
    grant: OnceCell<Box<Grant>>,
    /// Of a request with an id of its caller's, until its work is done.
    mark: Cell<Option<Mark>>,
}

impl<'a> Context<'a> {
    /// For the PEP only: it alone has a permit.
    pub fn new(
        worker: &'a Worker,
        request: &'a Request,
        params: &'a Params<'a>,
        permit: &'a Permit,
        facts: &'a RefCell<Facts>,
    ) -> Self {
        Self {
            worker,
            request,
            params,
            permit,
            facts,
            receipt: Cell::new(None),
            grant: OnceCell::new(),
            mark: Cell::new(None),
        }
    }

    /// The receipt of what was written, if anything was.
    pub fn into_receipt(self) -> Option<Receipt> {
        self.receipt.into_inner()
    }

    /// Keeps the grant as it stands after this use.
    pub(super) fn hold_grant(&self, grant: Grant) {
        self.grant.set(Box::new(grant)).ok();
    }

    /// The grant by which it may be done, as it stands after this use.
    pub fn grant(&self) -> Option<&Grant> {
        self.grant.get().map(|grant| &**grant)
    }

    /// What was written for this request says something else than what was done: it gets a record more.
    pub(super) fn record_anew(&self) {
        self.receipt.set(None);
    }

    /// The keys.
    ///
    /// # Errors
    /// Sealed meanwhile.
    pub fn keys(&self) -> Result<Arc<Keys>, Refusal> {
        Ok(self.worker.app.barrier.keyring()?)
    }

    /// This thread's reader.
    pub fn reader(&self) -> &Reader {
        self.worker.reader()
    }

    /// The mount that answers.
    ///
    /// # Errors
    /// There is none: a path outside of any mount.
    pub fn mount(&self) -> Result<&Arc<Mount>, Refusal> {
        self.permit.mount().ok_or_else(|| Refusal::NoRoute(self.request.path.clone()))
    }

    /// That the mount, if there is one, is not closed for now.
    ///
    /// # Errors
    /// [`Refusal::mount_closed`].
    pub fn serving(&self) -> Result<(), Refusal> {
        let changes = self.permit.route().changes;
        self.permit.mount().map_or(Ok(()), |mount| if changes { mount.serving() } else { mount.readable() })
    }

    /// The path below the mount.
    pub fn rest(&self) -> &str {
        self.request.path.get(self.permit.route().rest..).unwrap_or_default()
    }

    /// The body as a JSON object, a form as an object of strings. `None` if it is empty.
    pub fn body_text(&self) -> Option<String> {
        if let Some(body) = self.params.body().filter(|body| !body.is_empty()) {
            return Some(body.raw().text().to_owned());
        }
        let names = self.params.names();
        if names.is_empty() {
            return None;
        }
        let members = names.into_iter().filter_map(|name| {
            let value = self.params.string(&name).ok().flatten()?.into_owned();
            Some((name.into_owned(), value.into()))
        });
        serde_json::to_string(&members.collect::<serde_json::Map<_, _>>()).ok()
    }

    /// The token that called.
    ///
    /// # Errors
    /// None was presented, on a path that judges the token itself.
    pub fn session(&self) -> Result<&Arc<Session>, Refusal> {
        self.permit.session().ok_or(Refusal::Unauthenticated)
    }

    /// What the record of this request says, for work that it goes on with in commands of its own.
    pub fn facts(&self) -> &'a RefCell<Facts> {
        self.facts
    }

    /// Adds to what the record of this request says.
    pub fn note(&self, change: impl FnOnce(&mut Facts)) {
        change(&mut self.facts.borrow_mut());
    }

    /// Adds a record to the command that is being decided, see [`Facts::also`].
    ///
    /// # Errors
    /// As [`Facts::also`].
    pub fn also(&self, draft: &mut Draft<'_>, facts: Facts) -> Result<(), Refusal> {
        self.facts.borrow_mut().also(draft, facts)
    }

    /// Whether the mount is still what this request found: a write that was on its way while a mount was closed, raised
    /// or removed would end where nobody looks.
    fn mount_stands(&self, draft: &mut Draft<'_>) -> Result<(), Refusal> {
        let Some(mount) = self.permit.mount().filter(|mount| !mount.is_fixed()) else { return Ok(()) };
        if self.permit.route().mounts_generation.is_some_and(|generation| draft.stands(Table::Mounts, generation)) {
            return Ok(());
        }
        mounts::demand_unchanged(draft, mount).map_err(|refusal| match refusal {
            Refusal::NoRoute(_) => Refusal::NoRoute(self.request.path.clone()),
            other => other,
        })
    }

    /// Whether the token whose cubbyhole this is about still stands: what is written there after the token was removed would
    /// stay for ever.
    fn token_stands(&self, draft: &mut Draft<'_>) -> Result<(), Refusal> {
        if self.permit.mount().is_none_or(|mount| mount.kind != "cubbyhole") {
            return Ok(());
        }
        let now = draft.now();
        match token::get(draft, &self.session()?.key)? {
            Some((token, _)) if !token.is_expired(now) => Ok(()),
            _ => Err(Refusal::Unauthenticated),
        }
    }

    /// Looks whether this request came before, with its caller's id, and was done.
    ///
    /// # Errors
    /// [`Refusal::Repeated`] if so; the id stands for another request.
    pub fn refuse_again(&self) -> Result<(), Refusal> {
        let Some(session) = self.permit.session() else { return Ok(()) };
        match Mark::find(self.worker, self.request, self.permit.changes(), &session.key)? {
            (_, Some(done)) => Err(Refusal::Repeated(done)),
            (mark, None) => {
                self.mark.set(mark);
                Ok(())
            }
        }
    }

    /// The answer to a request that was done before, if it was kept. Its record says that nothing was changed.
    ///
    /// # Errors
    /// [`Refusal::Repeated`]: it was not kept.
    pub fn answer_again(&self, done: Box<Done>) -> Result<Answer, Refusal> {
        let Some(answer) = done.answer() else { return Err(Refusal::Repeated(done)) };
        self.note(|facts| {
            facts.kind = EventKind::RequestRepeated;
            facts.version = done.version;
        });
        Ok(answer)
    }

    /// Decides and writes, with this request's record as the intent: what `decide` notes is in it. What it gives is the
    /// result. A repetition of the request is told that it was done, and no more.
    ///
    /// # Errors
    /// What `decide` refuses, and those of [`Worker::write`]; [`Refusal::Repeated`].
    pub async fn write<T>(&self, decide: impl FnMut(&mut Draft<'_>) -> Result<T, Refusal>) -> Result<T, Refusal> {
        self.write_marked(self.mark.take(), decide, |_| None).await
    }

    /// The same for an answer that holds no secret: a repetition of the request gets it again. `render` makes it of what
    /// `decide` gives.
    ///
    /// # Errors
    /// As [`Context::write`], and what `render` refuses.
    pub async fn write_answer<T>(
        &self,
        mut decide: impl FnMut(&mut Draft<'_>) -> Result<T, Refusal>,
        render: impl Fn(T) -> Result<Answer, Refusal>,
    ) -> Result<Answer, Refusal> {
        match self.mark.take() {
            None => render(self.write_piece(decide).await?),
            mark => self.write_marked(mark, |draft| render(decide(draft)?), Kept::of).await,
        }
    }

    /// The same for a step of work that takes several, but for the last: when a request comes again, it goes on with them.
    ///
    /// # Errors
    /// What `decide` refuses, and those of [`Worker::write`].
    pub async fn write_piece<T>(&self, decide: impl FnMut(&mut Draft<'_>) -> Result<T, Refusal>) -> Result<T, Refusal> {
        self.write_marked(None, decide, |_| None).await
    }

    /// Puts the record of a request that had its effect elsewhere into the log, so that whoever watches hears of it at every node;
    /// and the answer, if the request came with its caller's id. What was done stays done, whatever becomes of this.
    pub async fn remember(&self, answer: Answer) -> Answer {
        let (mark, version) = (self.mark.take(), self.facts.borrow().version);
        let Some(mount) = self.permit.mount() else { return answer };
        let path = self.permit.route().captured(self.request);
        let remember = |draft: &mut Draft<'_>| {
            tell_place(draft, mount.id, path)?;
            mark.as_ref().map_or(Ok(()), |mark| mark.remember(draft, self.request.id, version, Kept::of(&answer)))
        };
        match self.worker.write(self.facts, remember).await {
            Ok((_, committed)) => self.receipt.set(committed.as_ref().map(Receipt::of_commit)),
            Err(refusal) => {
                tracing::warn!(request.id = %self.request.id, ?refusal, "a write elsewhere is not remembered")
            }
        }
        answer
    }

    async fn write_marked<T>(
        &self,
        mark: Option<Mark>,
        mut decide: impl FnMut(&mut Draft<'_>) -> Result<T, Refusal>,
        keep: impl Fn(&T) -> Option<Kept>,
    ) -> Result<T, Refusal> {
        let decide = |draft: &mut Draft<'_>| {
            if let Some(mark) = &mark {
                mark.refuse_again(draft)?;
            }
            self.token_stands(draft)?;
            self.mount_stands(draft)?;
            let decided = decide(draft)?;
            if let Some(mark) = mark.filter(|_| draft.changes_anything()) {
                let (kind, version) = (self.facts.borrow().kind, self.facts.borrow().version);
                if self.worker.app.barrier.generations().repeats().has_room(mark.key()) {
                    mark.remember(draft, self.request.id, version, keep(&decided))?;
                } else if kind != EventKind::TokenRevoked {
                    // A revocation is never put off for this: done twice, it does no more than once.
                    return Err(Refusal::Unavailable(FULL.into()));
                }
            }
            Ok(decided)
        };
        let (result, committed) = self.worker.write(self.facts, decide).await?;
        if let Some(committed) = &committed {
            self.receipt.set(Some(Receipt::of_commit(committed)));
        }
        Ok(result)
    }

    /// Makes this request's record durable now, before what it is about takes effect: for what changes this node, its members
    /// or its leader and not the rows, so that no command carries the record. Where it fails afterwards that is a record more.
    ///
    /// # Errors
    /// [`Refusal::AuditUnavailable`]: it must not be done.
    pub async fn record_first(&self) -> Result<(), Refusal> {
        let recorded = self.worker.record(&self.facts.borrow(), EventOutcome::Success, None);
        self.receipt.set(Some(recorded.await?));
        self.note(|facts| facts.progress.begun = true);
        Ok(())
    }

    /// Adds the warnings about parameters that the path does not declare, or gives itself.
    pub fn with_parameter_warnings(&self, mut answer: Answer, fields: &[Field]) -> Answer {
        self.params.warnings(fields).into_iter().for_each(|warning| answer.warn(warning));
        answer
    }
}

impl std::fmt::Debug for Context<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Context").field("request", &self.request.id).finish_non_exhaustive()
    }
}
