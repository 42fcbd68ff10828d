//! A request that presents a grant: whether it covers what is asked, and what has to be written before the request goes on.

use std::sync::Arc;

use keyward_cedar::Action;
use keyward_model::SecretUri;
use keyward_model::secret_uri::Form;
use keyward_policy::grant::{Bounds, Grant, Standing};

use super::cache::{CacheKey, CachedDecision};
use super::counts::Counts;
use super::handle::Handle;
use super::inputs::Inputs;
use super::{OpenedGrant, issue, rows};
use crate::authorization::decision::Ruling;
use crate::error::{Problem, Refusal};
use crate::identity::token::Session;
use crate::pipeline::grants::GrantState;
use crate::request::evidence::Sender;
use crate::request::question::{Question, Wanted};
use crate::request::{GRANT_HEADER, Request};
use crate::runtime::idempotency::Mark;
use crate::runtime::worker::Worker;

/// The run of a workflow that a request belongs to.
const WORKFLOW_RUN: &str = "keyward-workflow-run";
/// The step of that workflow.
const WORKFLOW_NODE: &str = "keyward-workflow-node";

/// A grant that covers the request that presents it.
#[derive(Clone, Debug)]
pub struct Presented {
    /// As its row had it.
    pub opened: Arc<OpenedGrant>,
    /// What is to be written first.
    pub owed: Owed,
}

/// What is written before a request goes on that presents a grant.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Owed {
    /// Nothing.
    Nothing,
    /// That it is used, and what a new decision narrowed, if by then nothing has changed that decided.
    Use(Inputs, Option<Bounds>),
    /// That somebody without its key presented it.
    Drift,
    /// That it ended, because a new decision refuses what it allows.
    Revocation,
}

impl Worker {
    /// The grant that a request presents.
    ///
    /// # Errors
    /// It is none, belongs to somebody else, has ended, or covers something else. Only its holder with its key learns which.
    pub fn present(
        &self,
        request: &Request,
        session: &Session,
        sender: &Sender,
        wanted: &Wanted<'_>,
    ) -> Result<Presented, Refusal> {
        let counts = &self.app.state::<GrantState>().counts;
        let refuse = |problem| {
            counts.miss.note();
            Err(Refusal::Problem(problem))
        };
        let field = |name: &str| request.headers.get(name).and_then(|value| value.to_str().ok());
        let handle = field(GRANT_HEADER).and_then(Handle::read);
        let opened = handle.map(|handle| self.grant(&handle.key())).transpose()?.flatten();
        let Some(opened) = opened else { return refuse(Problem::GRANT_NOT_FOUND) };
        let grant = &opened.grant;
        if !rows::is_holder(session, &grant.holder) {
            return refuse(Problem::GRANT_SUBJECT_MISMATCH);
        }
        if !sender.fits(grant) {
            return Ok(Presented { opened, owed: Owed::Drift });
        }
        let barrier = &self.app.barrier;
        let now = barrier.judged_at();
        let standing = grant.standing(now);
        if matches!(standing, Standing::Revoked | Standing::Expired) {
            return Err(ended(counts, standing));
        }
        let purpose = wanted.purpose.is_none_or(|purpose| grant.purpose.as_deref() == Some(purpose));
        let audience = grant.audience == self.app.config.enforcement.secrets_audience;
        if grant.uri != *wanted.uri || grant.action != Action::Read.name() || !purpose || !audience {
            return refuse(Problem::GRANT_MISMATCH);
        }
        let elsewhere = |bound: &Option<String>, name| bound.as_ref().is_some_and(|bound| field(name) != Some(bound));
        if elsewhere(&grant.workflow_run, WORKFLOW_RUN) || elsewhere(&grant.workflow_node, WORKFLOW_NODE) {
            return refuse(Problem::GRANT_CONTEXT_MISMATCH);
        }
        let key = CacheKey::of(self, request, session, sender, grant)?;
        let (inputs, cached) = (key.inputs, opened.decided.load_full());
        let mut bounds = None;
        if !cached.as_ref().is_some_and(|cached| cached.covers(&key, now, grant.revalidate)) {
            let uri = SecretUri::parse(&grant.uri, Form::Secret)?;
            let ruling = self.decide_use(request, session, sender, grant, &uri)?;
            if !ruling.is_allowed() && session.key != grant.made_with {
                return Err(Refusal::Denied); // it stays good for the others
            }
            if !ruling.is_allowed() {
                return Ok(Presented { opened, owed: Owed::Revocation });
            }
            let found = issue::bounds(&ruling.terms().unwrap_or_default());
            bounds = Some(found).filter(|bounds| grant.exceeds(bounds));
            // A cache hit would skip new bounds that are not written yet, and a counted use drops the cache with its row.
            if bounds.is_none() && grant.max_uses.is_none() {
                let decision = CachedDecision::new(self, session, &uri, key, now, cached.as_deref())?;
                opened.decided.store(Some(Arc::new(decision)));
            }
        }
        if standing == Standing::Exhausted {
            // Maybe this very request took the last use, when it came before.
            let (_, done) = Mark::find(self, request, true, &session.key)?;
            return if done.is_some() { refuse(Problem::USE_ALREADY_CONSUMED) } else { Err(ended(counts, standing)) };
        }
        let writes = grant.max_uses.is_some() || bounds.is_some();
        let owed = if writes { Owed::Use(inputs, bounds) } else { Owed::Nothing };
        Ok(Presented { opened, owed })
    }
}

impl Worker {
    /// Whether a request uses a grant that counts its uses, as far as this node knows: the leader counts them.
    pub fn counts_a_use(&self, request: &Request) -> bool {
        if !request.presents_grant {
            return false;
        }
        let handle = request.headers.get(GRANT_HEADER).and_then(|value| value.to_str().ok()).and_then(Handle::read);
        let found = handle.and_then(|handle| self.grant(&handle.key()).ok().flatten());
        found.is_some_and(|found| found.grant.max_uses.is_some())
    }

    /// Decides one use of `grant` as a plain read of its secret is decided.
    fn decide_use(
        &self,
        request: &Request,
        session: &Session,
        sender: &Sender,
        grant: &Grant,
        uri: &SecretUri,
    ) -> Result<Ruling, Refusal> {
        let decide = |sender: &Sender| {
            let (purpose, sender) = (grant.purpose.as_deref(), sender.proof());
            self.rule(session, request, &Question { purpose, sender, ..Question::of_uri(uri, Action::Read) })
        };
        let ruling = decide(sender)?;
        let is_bound = grant.jkt.is_some() || grant.x5t.is_some();
        // An unbound grant does not meet a rule that demands a binding, even if this request has a client certificate.
        if ruling.is_allowed() && !is_bound && !matches!(sender, Sender::Unbound) {
            return decide(&Sender::Unbound);
        }
        Ok(ruling)
    }
}

/// What the holder of a grant that has ended is told.
pub(super) fn ended(counts: &Counts, standing: Standing) -> Refusal {
    counts.note_ended(standing);
    Refusal::Problem(match standing {
        Standing::Active | Standing::Exhausted => Problem::GRANT_EXHAUSTED,
        Standing::Revoked => Problem::GRANT_REVOKED,
        Standing::Expired => Problem::GRANT_EXPIRED,
    })
}
