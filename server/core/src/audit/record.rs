//! The fields of an audit record, collected while a request is handled.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::Instant;

use keyward_audit::{Batch, Journal, JournalError};
use keyward_cedar::{Action, Decision};
use keyward_model::event::{
    Auth, Details, Event, EventKind, EventOutcome, GrantUse, LogPlace, ObjectChange, Subject, Ulid,
};
use keyward_model::{Entropy, Id, Timestamp};
use keyward_policy::grant::Grant;
use keyward_state::keys::Keys;
use keyward_state::{Barrier, Committed, Draft};
use sha2::Digest as _;

use crate::audit::denial::Refused;
use crate::audit::references::References;
use crate::audit::token_name::SessionName;
use crate::error::Refusal;
use crate::error::failure::Failure;
use crate::formats;
use crate::request::Progress;
use crate::request::question::{Question, Wanted};

/// What is known of a request for its record. Filled in step by step; holds references and constants, never a path.
#[derive(Debug, Clone)]
pub struct Facts {
    /// The request's id.
    pub request: Id,
    /// When it came in.
    pub at: Timestamp,
    /// Whether the request has changed anything yet.
    pub progress: Progress,
    /// Where it came from.
    pub source: Option<IpAddr>,
    /// What happens if all goes well.
    pub kind: EventKind,
    /// What was asked: `read`, `write` …
    pub action: Option<&'static str>,
    /// `vault`, `native` or `system`.
    pub channel: &'static str,
    /// The engine that answers.
    pub engine: Option<&'static str>,
    /// Who keeps the secret.
    pub provider: &'static str,
    /// The token that called, or that a log-in gave.
    pub token: Option<Arc<SessionName>>,
    /// The log-in, if this is one: its kind is [`EventKind::AuthSuccess`], and the record of a refusal says `AUTH_FAILURE`.
    pub login: Option<Login>,
    /// The other member, where it is one that asks or gives: its id.
    pub member: Option<Id>,
    /// Keyed reference of the resource.
    pub resource_ref: Option<String>,
    /// Keyed reference of the key and version of the resource.
    pub pointer_ref: Option<String>,
    /// What few records say.
    pub details: Option<Box<Details<'static>>>,
    /// Kind of the object that an administrative change touches.
    pub object: Option<&'static str>,
    /// Hashes of its text, where that is no secret.
    pub changed: Option<Box<Hashes>>,
    /// The version concerned.
    pub version: Option<u64>,
    /// The alias concerned.
    pub alias: Option<String>,
    /// The status that the version has, or is to get.
    pub version_status: Option<&'static str>,
    /// What a policy refused, where that is how it ends.
    pub refused: Option<Arc<Refused>>,
    /// The question that was refused, if it differs from that of the request's own path.
    pub refused_question: Option<Arc<Question<'static>>>,
    /// What else the command does that this is the record of.
    pub others: Others,
}

/// A log-in, as its record tells it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    /// `userpass`, `approle` …
    pub method: &'static str,
    /// Who logs in, as far as that is known.
    pub principal: Option<Principal>,
}

/// Who logs in. Names do not stand here in clear.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Principal {
    /// An entity.
    Entity(Id),
    /// A user or role that has no entity, or did not prove to be it: its reference by the mount of its method and its name,
    /// see [`LOGINS`](crate::audit::references::LOGINS).
    Alias(String),
}

/// The format of the data from which on a command carries several records.
const RECORDS_FORMAT: u32 = 2;

/// Further records of a command. Only [`Facts::also`] adds one.
#[derive(Debug, Clone, Default)]
pub struct Others(Vec<Facts>);

impl Facts {
    /// What is known of any request.
    pub fn new(request: Id, at: Timestamp, source: Option<IpAddr>, channel: &'static str) -> Self {
        Self {
            request,
            at,
            progress: Progress::default(),
            source,
            kind: EventKind::SysRead,
            action: None,
            channel,
            engine: None,
            provider: HERE,
            token: None,
            login: None,
            member: None,
            resource_ref: None,
            pointer_ref: None,
            details: None,
            object: None,
            changed: None,
            version: None,
            alias: None,
            version_status: None,
            refused: None,
            refused_question: None,
            others: Others::default(),
        }
    }

    /// What is known of something that the server does by itself.
    pub fn of_server(barrier: &Barrier) -> Self {
        Self::new(Id::random(barrier.entropy()), barrier.now(), None, "system")
    }

    /// Says what is asked, and of which engine.
    pub fn set(&mut self, kind: EventKind, action: &'static str, engine: &'static str) {
        self.kind = kind;
        self.action = Some(action).filter(|name| !name.is_empty());
        self.engine = Some(engine).filter(|name| !name.is_empty());
    }

    /// Says of which secret this is.
    pub fn tell_secret(&mut self, references: References) {
        (self.resource_ref, self.pointer_ref) = (Some(references.resource), Some(references.pointer));
    }

    /// Says how long who keeps the secret took since `began`.
    pub fn tell_latency(&mut self, began: Instant) {
        let took = u64::try_from(began.elapsed().as_micros()).ok();
        let details = self.details.get_or_insert_default();
        details.provider_us = Some(details.provider_us.unwrap_or(0).saturating_add(took.unwrap_or(u64::MAX)));
    }

    /// Says which value of a secret is read, and what for.
    pub fn tell_wanted(&mut self, keys: &Keys, wanted: &Wanted<'_>) {
        self.pointer_ref = Some(keys.references.pointer_ref(&wanted.uri));
        if let Some(purpose) = wanted.purpose {
            self.tell_purpose(purpose);
        }
    }

    /// Adds the purpose that the caller states.
    pub fn tell_purpose(&mut self, purpose: &str) {
        self.details.get_or_insert_default().purpose_of_use = Some(Cow::Owned(purpose.to_owned()));
    }

    /// Says what rules decided.
    pub fn tell_decision(&mut self, decision: &Decision, version: u64, id: String) {
        let details = self.details.get_or_insert_default();
        details.decision_id = Some(Cow::Owned(id));
        details.policy_version = Some(Cow::Owned(format!("pv_{version}")));
        details.determining = decision.determining.iter().map(|id| Cow::Owned(id.to_string())).collect();
    }

    /// Says of the thing what `other` says.
    pub fn tell_as(&mut self, other: Self) {
        let Self { action, resource_ref, pointer_ref, details, .. } = other;
        (self.action, self.resource_ref, self.pointer_ref, self.details) = (action, resource_ref, pointer_ref, details);
    }

    /// Says of which grant this is.
    pub fn tell_grant(&mut self, grant: &Grant) {
        self.action = Action::named(&grant.action).map(Action::name);
        let details = self.details.get_or_insert_default();
        details.purpose_of_use = grant.purpose.clone().map(Cow::Owned);
        details.decision_id = Some(Cow::Owned(grant.decision.clone()));
        details.workflow_run_id = grant.workflow_run.clone().map(Cow::Owned);
        details.node_id = grant.workflow_node.clone().map(Cow::Owned);
        details.grant = Some(GrantUse {
            id: Cow::Owned(grant.name()),
            uses: u64::from(grant.uses),
            max_uses: grant.max_uses.map(u64::from),
            ttl_s: grant.ttl_s(),
            batch_id: grant.batch.clone().map(Cow::Owned),
        });
    }

    /// The event of this request.
    pub fn event<'a>(
        &'a self,
        request_text: &'a str,
        entropy: &dyn Entropy,
        now: Timestamp,
        outcome: EventOutcome,
        code: Option<&'static str>,
    ) -> Event<'a> {
        let kind = match (outcome, self.kind) {
            (EventOutcome::Deny, _) if code == Some("INVALID_TOKEN") => EventKind::AuthFailure,
            (EventOutcome::Deny | EventOutcome::Error, EventKind::AuthSuccess) => EventKind::AuthFailure,
            (EventOutcome::Deny, EventKind::TenantViolation) => EventKind::TenantViolation,
            (EventOutcome::Deny, _) if self.resource_ref.is_some() => EventKind::SecretDeny,
            (EventOutcome::Error, EventKind::SecretPermit) => EventKind::SecretError,
            (_, kind) => kind,
        };
        let mut event = Event::new(Ulid::new(now, entropy), now, kind, outcome);
        event.code = code;
        event.request_id = Some(Cow::Borrowed(request_text));
        event.source_ip = self.source;
        event.action = self.action;
        event.channel = Some(self.channel);
        event.engine = self.engine;
        event.provider = event.engine.map(|_| self.provider);
        event.resource_ref = self.resource_ref.as_deref().map(Cow::Borrowed);
        event.pointer_ref = self.pointer_ref.as_deref().map(Cow::Borrowed);
        event.details.clone_from(&self.details);
        event.kv_version = self.version;
        event.alias = self.alias.as_deref().map(Cow::Borrowed);
        event.version_status = self.version_status;
        let hashes = self.changed.as_deref();
        event.change = self.object.map(|object| ObjectChange {
            before_sha256: hashes.and_then(|hashes| hashes.before),
            after_sha256: hashes.and_then(|hashes| hashes.after),
            ..ObjectChange::new(Cow::Borrowed(object))
        });
        if let Some(token) = &self.token {
            let (kind, id) = token.subject();
            event.subject = Some(Subject::new(kind, Cow::Borrowed(id)));
            let cnf_jkt = token.jkt.as_deref().map(Cow::Borrowed);
            let x5t_s256 = token.x5t.as_deref().map(Cow::Borrowed);
            event.auth =
                Some(Auth { token_jti_hash: Some(token.hash), cnf_jkt, x5t_s256, ..Auth::new(Cow::Borrowed("token")) });
        }
        if let Some(login) = &self.login {
            event.subject = login.principal.as_ref().map(|principal| match principal {
                Principal::Entity(id) => Subject::new("entity", Cow::Owned(id.to_uuid())),
                Principal::Alias(reference) => Subject::new("alias", Cow::Borrowed(reference)),
            });
            let token_jti_hash = self.token.as_ref().map(|token| token.hash);
            let x5t_s256 = self.token.as_ref().and_then(|token| token.x5t.as_deref()).map(Cow::Borrowed);
            event.auth = Some(Auth { token_jti_hash, x5t_s256, ..Auth::new(Cow::Borrowed(login.method)) });
        }
        if let Some(member) = &self.member {
            event.subject = Some(Subject::new("node", Cow::Owned(member.to_uuid())));
            event.auth = Some(Auth::new(Cow::Borrowed("mtls")));
        }
        let latency = now.0.saturating_sub(self.at.0) / 1000;
        event.latency_us = u64::try_from(latency).ok();
        event
    }

    /// Adds a record to the command that is being decided: for one that does several things, each of which has a record of
    /// its own. [`Worker::write`](crate::runtime::worker::Worker::write) begins without any each time it decides.
    ///
    /// # Errors
    /// A member runs a release that reads a single record from a command: see [`formats::demand`].
    pub fn also(&mut self, draft: &mut Draft<'_>, facts: Self) -> Result<(), Refusal> {
        formats::demand(draft, RECORDS_FORMAT)?;
        // Who makes it from this request's own record has copied the others, too.
        self.others.0.push(Self { others: Others::default(), ..facts });
        Ok(())
    }

    /// The records of a change, as they travel in the command that makes it: they enter the audit stream when the command
    /// is applied.
    pub fn intent(&self, entropy: &dyn Entropy, now: Timestamp) -> Vec<u8> {
        let text = self.request.to_uuid();
        let mut carried = keyward_audit::intent(&self.event(&text, entropy, now, EventOutcome::Success, None));
        for other in &self.others.0 {
            carried.push(b'\n');
            carried.append(&mut other.intent(entropy, now));
        }
        carried
    }
}

/// SHA-256 of what a version changed, before and after. Of a single document it is that of its text; of several that of the lines
/// `<hash>  <name>`, as `sha256sum` prints them. `None` where there was no text.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Hashes {
    /// Before.
    pub before: Option<[u8; 32]>,
    /// After.
    pub after: Option<[u8; 32]>,
}

/// Who keeps secrets that stand here.
pub const HERE: &str = "keyward";

#[cfg(test)]
mod tests;
