//! Checks whether a presented grant covers the request, and determines what must be written before the request
//! proceeds.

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

/// Header that names the request's workflow run.
const WORKFLOW_RUN: &str = "keyward-workflow-run";
/// Header that names the step of that workflow.
const WORKFLOW_NODE: &str = "keyward-workflow-node";

/// A grant presented by its holder.
#[derive(Clone, Debug)]
pub struct Presented {
    /// The grant as stored in its row.
    pub opened: Arc<OpenedGrant>,
    /// The write required before the request proceeds.
    pub owed: Owed,
}

/// The write required before a request that presents a grant can proceed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Owed {
    /// No write is needed.
    Nothing,
    /// Record a use, and any limits that a new decision narrowed, provided that the decision's inputs are unchanged.
    Use(Inputs, Option<Bounds>),
    /// Record that the grant was presented without its bound key.
    Drift,
    /// Revoke the grant, because a new decision denies its action.
    Revocation,
}

impl Worker {
    /// Looks up and checks the grant that a request presents.
    ///
    /// # Errors
    /// The grant is unknown, belongs to another holder, is no longer active, or does not cover the request. Only its
    /// holder, with the bound key, learns the details.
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
                return Err(Refusal::Denied); // the grant stays valid for the entity's other tokens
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
            // An earlier attempt of this same request may have consumed the last use.
            let (_, done) = Mark::find(self, request, true, &session.key)?;
            return if done.is_some() { refuse(Problem::USE_ALREADY_CONSUMED) } else { Err(ended(counts, standing)) };
        }
        let writes = grant.max_uses.is_some() || bounds.is_some();
        let owed = if writes { Owed::Use(inputs, bounds) } else { Owed::Nothing };
        Ok(Presented { opened, owed })
    }
}

impl Worker {
    /// Whether a request presents a limited-use grant, according to this node's state. Only the leader counts uses.
    pub fn counts_a_use(&self, request: &Request) -> bool {
        if !request.presents_grant {
            return false;
        }
        let handle = request.headers.get(GRANT_HEADER).and_then(|value| value.to_str().ok()).and_then(Handle::read);
        let found = handle.and_then(|handle| self.grant(&handle.key()).ok().flatten());
        found.is_some_and(|found| found.grant.max_uses.is_some())
    }

    /// Decides one use of `grant` in the same way as a plain read of its secret.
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
        // An unbound grant does not satisfy a rule that requires a binding, even if this request has a client
        // certificate.
        if ruling.is_allowed() && !is_bound && !matches!(sender, Sender::Unbound) {
            return decide(&Sender::Unbound);
        }
        Ok(ruling)
    }
}

/// Counts and returns the error for a grant that is no longer active.
pub(super) fn ended(counts: &Counts, standing: Standing) -> Refusal {
    counts.note_ended(standing);
    Refusal::Problem(match standing {
        Standing::Active | Standing::Exhausted => Problem::GRANT_EXHAUSTED,
        Standing::Revoked => Problem::GRANT_REVOKED,
        Standing::Expired => Problem::GRANT_EXPIRED,
    })
}
