//! The audit side of a request: what is to be recorded, and the proof that it is durable.
//!
//! Reads and refusals: the record of one event-loop turn's requests is appended with one write and one flush by the
//! worker's [`Recorder`]; each request waits for its own. Writes: the intent travels in the command and is durable with
//! it; the outcome follows in the audit file without a flush of its own.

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

use crate::core::app::Failure;
use crate::core::decision::Question;
use crate::core::decision::refused::Refused;
use crate::core::endpoint::Wanted;
use crate::core::formats;
use crate::core::mounts::HERE;
use crate::core::references::References;
use crate::core::refusal::Refusal;
use crate::core::route::Route;
use crate::core::rules::change::Hashes;
use crate::core::token::SessionName;

/// Proof that the audit record of what is about to be released is durable.
///
/// A [`Recorder`] makes one, a committed command, and for the one listed exception [`Receipt::of_open_status`]; so nothing
/// else that demands a receipt can be had without a record.
#[derive(Debug)]
pub struct Receipt(());

impl Receipt {
    /// The listed exception: status that says nothing of any secret, needs no token, and is asked every second by load
    /// balancers (`sys/health`, `sys/seal-status`, `sys/leader`, reading `sys/init` and `sys/generate-root`).
    pub(crate) fn of_open_status() -> Self {
        Self(())
    }

    /// The intent of a committed command is durable with the command.
    pub fn of_commit(_: &Committed) -> Self {
        Self(())
    }
}

/// What is known of a request for its record. Filled in step by step; holds references and constants, never a path.
#[derive(Debug, Clone)]
pub struct Facts {
    /// The request's id.
    pub request: Id,
    /// When it came in.
    pub at: Timestamp,
    /// Something was committed for it, or recorded as about to take effect: whatever comes now, it is not true that nothing
    /// was changed.
    pub begun: bool,
    /// A use of its token was taken for it, or may have been.
    pub use_taken: bool,
    /// The term in which this node led when it began to look, where it speaks for all nodes: what it found then is told and
    /// committed in no other.
    pub term: Option<u64>,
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
    /// see [`LOGINS`](crate::core::references::LOGINS).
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
            begun: false,
            use_taken: false,
            term: None,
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

    /// Takes over what the endpoint says of its records. A verb that it does not take is none of its events.
    pub fn tell(&mut self, route: &Route) {
        let told = &route.endpoint.told;
        if route.wrong_verb {
            return self.set(EventKind::SysRead, "", told.engine);
        }
        self.set(told.kind, told.action, told.engine);
        self.object = told.object;
        if let Some(mount) = &route.mount {
            self.provider = mount.keeper();
        }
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
    /// its own. [`Worker::write`](crate::core::app::Worker::write) begins without any each time it decides.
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

/// Records that share one flush, give or take those of one turn; more would only make the first of them wait.
const SHARED_MAX: usize = 32;

/// Appends the records of one worker: all of one event-loop turn with one write and one flush.
pub struct Recorder {
    journal: Arc<Journal>,
    failure: Arc<Failure>,
    batch: RefCell<Batch>,
    flight: RefCell<Rc<Flight>>,
    scheduled: Cell<bool>,
    /// Flushes that this worker waits for.
    flushing: Cell<u32>,
}

/// The requests that wait for the same flush.
#[derive(Default)]
struct Flight {
    done: Cell<Option<bool>>,
    waiting: RefCell<Vec<Waker>>,
}

impl Recorder {
    /// A recorder for the current thread.
    pub fn new(journal: Arc<Journal>, failure: Arc<Failure>) -> Rc<Self> {
        let journal_batch = journal.batch();
        Rc::new(Self {
            journal,
            failure,
            batch: RefCell::new(journal_batch),
            flight: RefCell::new(Rc::new(Flight::default())),
            scheduled: Cell::new(false),
            flushing: Cell::new(0),
        })
    }

    /// Makes `event` durable. The flush runs as a task queued behind everything that is ready in this turn, so that
    /// requests which arrive together share it.
    ///
    /// # Errors
    /// [`Refusal::AuditUnavailable`]: nothing may be released.
    pub fn record(self: &Rc<Self>, event: &Event<'_>) -> impl Future<Output = Result<Receipt, Refusal>> + use<> {
        self.batch.borrow_mut().push(event);
        let flight = Rc::clone(&self.flight.borrow());
        if !self.scheduled.replace(true) {
            let recorder = Rc::clone(self);
            tokio::task::spawn_local(async move { recorder.flush().await });
        }
        poll_fn(move |context| match flight.done.get() {
            Some(true) => Poll::Ready(Ok(Receipt(()))),
            Some(false) => Poll::Ready(Err(Refusal::AuditUnavailable)),
            None => {
                flight.waiting.borrow_mut().push(context.waker().clone());
                Poll::Pending
            }
        })
    }

    async fn flush(&self) {
        let mut seen = 0;
        // As long as each look at the event loop brings more, those share the flush.
        while (seen + 1..SHARED_MAX).contains(&self.batch.borrow().len()) {
            seen = self.batch.borrow().len();
            tokio::task::yield_now().await;
        }
        self.scheduled.set(false);
        let flight = self.flight.replace(Rc::default());
        let durable = match self.append().await {
            Ok(()) => true,
            Err(JournalError::Fatal(error)) => {
                self.failure.stop(&format!("the audit journal could not be flushed: {error}"));
                false
            }
            Err(error) => {
                tracing::error!(error = %error, "audit records could not be written: the requests are refused");
                false
            }
        };
        flight.done.set(Some(durable));
        for waker in flight.waiting.take() {
            waker.wake();
        }
    }

    /// A record that is alone is flushed here, since handing it over takes as long as the flush. Where there are several,
    /// this thread has more to do than to wait for the disk.
    async fn append(&self) -> Result<(), JournalError> {
        let flushed = {
            let mut batch = self.batch.borrow_mut();
            let alone = batch.len() == 1 && self.flushing.get() == 0;
            let appended = if alone {
                self.journal.append(&mut batch).map(|()| None)
            } else {
                self.journal.append_shared(&mut batch).map(Some)
            };
            batch.clear();
            appended?
        };
        let Some(flushed) = flushed else { return Ok(()) };
        self.flushing.set(self.flushing.get() + 1);
        let flushed = flushed.await;
        self.flushing.set(self.flushing.get() - 1);
        flushed
    }
}

/// Records of applied commands that may wait for the audit file, in bytes: those of all the commands that a leader may have
/// taken before it hears that it must not, and more.
const WAITING_BYTES_MAX: usize = 16 << 20;

/// The records of applied commands on their way into the audit file. Their intents are durable in the log, so they are
/// appended without a flush, and what a full disk does not take now is kept and appended later.
pub struct Outcomes {
    journal: Arc<Journal>,
    failure: Arc<Failure>,
    batch: Mutex<Batch>,
    late: AtomicBool,
    /// While the node starts: what is applied then goes into the file afterwards, behind what a crash kept from it.
    held: AtomicBool,
    /// What the file had before.
    known: Known,
}

/// How far the file is that a start finds. WHY: the state may be behind it, and then entries are applied again.
struct Known {
    /// The last entry that a record names.
    last: u64,
    /// The records of that entry, if others of it may be missing.
    there: Vec<String>,
}

impl Known {
    /// How many of the entry `index`'s records, given by their intents, are in the file already.
    fn of<'a>(&self, index: u64, intents: impl Iterator<Item = &'a [u8]>) -> usize {
        if index != self.last || self.there.is_empty() {
            return if index <= self.last { usize::MAX } else { 0 };
        }
        let is_there =
            |intent: &[u8]| keyward_audit::id_of(intent).is_some_and(|id| self.there.iter().any(|known| known == id));
        intents.enumerate().filter(|(_, intent)| is_there(intent)).last().map_or(0, |(at, _)| at + 1)
    }
}

impl Outcomes {
    /// None yet, and none taken before [`Outcomes::open`]. `failure` is told when the journal takes nothing any more.
    pub fn new(journal: Arc<Journal>, failure: Arc<Failure>) -> Self {
        let batch = Mutex::new(journal.batch());
        let known = Known { last: journal.last_index(), there: journal.unfinished().to_vec() };
        Self { journal, failure, batch, late: AtomicBool::new(false), held: AtomicBool::new(true), known }
    }

    /// What is told when the node must stop.
    pub fn failure(&self) -> &Arc<Failure> {
        &self.failure
    }

    /// The first entry that the file may lack something of.
    pub fn first_missing(&self) -> u64 {
        self.known.last + u64::from(self.known.there.is_empty())
    }

    /// Adds to `batch` what the file lacks of an entry that the state held before the start. `carried` is what each of its
    /// commands carries.
    pub fn make_good<'a>(&self, batch: &mut Batch, place: LogPlace, carried: impl Iterator<Item = &'a [u8]> + Clone) {
        let intents = carried.flat_map(keyward_audit::intents);
        let known = self.known.of(place.index, intents.clone());
        for intent in intents.skip(known) {
            if batch.push_intent(intent, place).is_err() {
                tracing::error!(index = place.index, "a command carries an audit record that cannot be read");
            }
        }
    }

    /// The file has everything that the state held before the start. What was applied since follows, and from now on outcomes
    /// are recorded as they come.
    pub fn open(&self) {
        // Who records has the batch, too.
        let mut batch = self.lock();
        if !batch.is_empty() {
            self.append(&mut batch);
        }
        // Last: until then the log keeps all intents.
        self.held.store(false, Ordering::Release);
    }

    /// Makes the records of everything applied so far durable, before the log lets go of their intents. False if some are
    /// not in the file yet.
    ///
    /// # Errors
    /// [`JournalError::Fatal`].
    pub fn make_durable(&self) -> Result<bool, JournalError> {
        if self.held.load(Ordering::Acquire) || !self.flush() {
            return Ok(false);
        }
        self.journal.sync().map(|()| true)
    }

    /// The journal that they go to.
    pub fn journal(&self) -> &Arc<Journal> {
        &self.journal
    }

    /// Records the commands of one log entry, as far as the file does not have them from before a start.
    pub fn record<'a>(&self, place: LogPlace, carried: impl Iterator<Item = &'a [u8]> + Clone) {
        let mut batch = self.lock();
        self.make_good(&mut batch, place, carried);
        // What waits already is tried again by a job, all at once: not with each entry.
        if !self.held.load(Ordering::Acquire) && !self.is_late() {
            self.append(&mut batch);
        }
    }

    /// As long as it is held, nothing that holds commands is applied.
    #[cfg(test)]
    pub(crate) fn hold(&self) -> MutexGuard<'_, Batch> {
        self.lock()
    }

    /// Whether there is room for the records of one more entry: those that wait have to get into the file at some time.
    pub fn has_room(&self) -> bool {
        !self.is_late() || self.lock().size() <= WAITING_BYTES_MAX || self.flush()
    }

    /// Tries again to write what waits. Whether everything so far is in the file; while it is not, the node takes no new writes.
    pub fn flush(&self) -> bool {
        if !self.is_late() {
            return true;
        }
        self.append(&mut self.lock())
    }

    fn lock(&self) -> MutexGuard<'_, Batch> {
        self.batch.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether some were not in the file when it was last tried.
    pub fn is_late(&self) -> bool {
        self.late.load(Ordering::Acquire)
    }

    fn append(&self, batch: &mut Batch) -> bool {
        let appended = self.journal.append_lazy(batch);
        let was_late = self.late.swap(appended.is_err(), Ordering::AcqRel);
        match &appended {
            Err(JournalError::Fatal(error)) => self.failure.stop(&format!("the audit journal takes nothing: {error}")),
            Err(error) if !was_late => tracing::warn!(
                error = %error,
                "records of writes wait for the audit file: this node takes no writes meanwhile, and follows others only a little way"
            ),
            Ok(()) if was_late => tracing::info!("the records of writes that waited are in the audit file"),
            Ok(()) | Err(_) => {}
        }
        appended.is_ok()
    }
}

impl std::fmt::Debug for Outcomes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Outcomes").field("late", &self.late).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for Recorder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Recorder").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
