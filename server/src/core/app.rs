//! Where everything meets: what all workers share, and what each has for itself.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::rc::{Rc, Weak};
use std::sync::{Arc, Mutex, PoisonError};

use arc_swap::ArcSwapOption;
use keyward_audit::Journal;
use keyward_crypto::Keyring;
use keyward_model::event::{EventOutcome, LogPlace};
use keyward_model::{Change, Command, Outcome, Table, Timestamp};
use keyward_policy::Policy;
use keyward_state::ThreadReader;
use keyward_state::error::storage;
use keyward_state::idempotency::Remembered;
use keyward_state::keys::KeySlot;
use keyward_state::seal;
use keyward_state::{Barrier, Committed, Draft, Generations};
use keyward_storage::{Position, Reader, Store};
use tokio::sync::{Semaphore, watch};

use super::{backup, formats, pause, policies};
use crate::config::{Config, Tls};
use crate::core::audit_stream::AuditStream;
use crate::core::ceremony::{Generating, Unsealing};
use crate::core::copies::Copies;
use crate::core::decision::refused::Refusals;
use crate::core::detached::Begun;
use crate::core::events::Events;
use crate::core::grants::OpenedGrant;
use crate::core::grants::counts::Counts;
use crate::core::login::Logins;
use crate::core::mounts::{Closed, MountTable};
use crate::core::provider::elsewhere::Kept;
use crate::core::provider::outgoing::Outgoing;
use crate::core::quotas::{self, Quotas};
use crate::core::record::{Facts, Others, Outcomes, Receipt, Recorder};
use crate::core::refusal::Refusal;
use crate::core::registry::Registry;
use crate::core::rekey::Rekeying;
use crate::core::rules::active::Active;
use crate::core::rules::compiler::Compiler;
use crate::core::rules::rows::Seen;
use crate::core::sender::proofs::Proofs;
use crate::core::token::imported::Long;
use crate::core::token::{self, Session, Sessions, batch};
use crate::limits::Gate;
use crate::metrics::{Count, Decisions, Traffic};
use crate::peers::Cluster;
use crate::peers::leader_link::LeaderLink;
use crate::tls::Acceptor;

/// What all workers share.
pub struct App {
    /// Sealed reads and writes.
    pub barrier: Arc<Barrier>,
    /// This node among its peers.
    pub cluster: Arc<Cluster>,
    /// Opened rows.
    pub copies: Arc<OpenedRows>,
    /// Opened batch tokens. Apart from those with rows, so that many of them push none of those out.
    batches: Sessions,
    /// The configuration.
    pub config: Config,
    /// The state database, for more readers.
    pub store: Store,
    /// The unseal ceremony.
    pub unsealing: Unsealing,
    /// The generation of a root token.
    pub generating: Generating,
    /// The change of seals in progress.
    pub rekeying: Rekeying,
    /// Changes on their way to other stores.
    pub outgoing: Outgoing,
    /// What is kept of mounts whose secrets stand elsewhere.
    pub stores: Kept,
    /// What log-ins share.
    pub logins: Logins,
    /// Queues for compiling rules.
    pub compiler: Compiler,
    /// Proofs of senders' keys, and the nonces for them.
    pub proofs: Proofs,
    /// When the node started.
    pub started: Timestamp,
    /// One rotation of the keyring at a time.
    pub rotating: tokio::sync::Mutex<()>,
    /// Turns to make a backup.
    pub backups: Arc<Semaphore>,
    /// One restore at a time.
    pub restoring: Arc<tokio::sync::Mutex<()>>,
    /// Limits before parsing.
    pub gate: Gate,
    /// What goes between the nodes, counted.
    pub traffic: Traffic,
    /// What rules said, counted.
    pub decisions: Decisions,
    /// The last of what policies refused.
    pub refusals: Refusals,
    /// How often data of this node turned out to be damaged. Once it did, the node leaves the lead to others.
    pub damage: Count,
    /// TLS of the API, or `None` for plain HTTP.
    pub tls: Option<Acceptor>,
    /// The plain stream of the audit, where one is wanted.
    pub audit_stream: Option<AuditStream>,
    /// All that can answer.
    pub registry: &'static Registry,
    journal: Arc<Journal>,
    outcomes: Arc<Outcomes>,
    pub(crate) failure: Arc<Failure>,
    tables: ArcSwapOption<Tables>,
    loading: Mutex<()>,
}

/// What this process remembers of the state: opened copies of rows that requests look at all the time, and the last changes.
#[derive(Debug, Default)]
pub struct OpenedRows {
    /// Tokens.
    pub sessions: Sessions,
    /// Grants.
    pub grants: Copies<OpenedGrant>,
    /// What happened to them.
    pub grant_counts: Counts,
    /// The last changes, for those who watch.
    pub events: Events,
}

impl OpenedRows {
    /// A row changed.
    fn forget(&self, table: Table, key: &[u8]) {
        match table {
            Table::Tokens => self.sessions.forget(key),
            Table::Grants => self.grants.forget(key),
            _ => {}
        }
    }

    fn clear(&self) {
        self.sessions.clear();
        self.grants.clear();
        self.events.clear();
    }
}

/// That the node cannot go on: what it promised to keep would be at risk. Whoever waits for it stops the process.
#[derive(Debug)]
pub struct Failure(watch::Sender<bool>);

impl Default for Failure {
    fn default() -> Self {
        Self(watch::channel(false).0)
    }
}

impl Failure {
    /// The node must stop, for this reason.
    pub fn stop(&self, why: &str) {
        tracing::error!(error = %why, "the node stops: it cannot go on without risking what it acknowledged");
        self.0.send_replace(true);
    }

    /// Becomes true when the node must stop.
    pub fn watch(&self) -> watch::Receiver<bool> {
        self.0.subscribe()
    }

    /// Whether it did.
    pub fn happened(&self) -> bool {
        *self.0.borrow()
    }
}

/// The opened control tables: small, read by every request, replaced as a whole when one of their rows changes.
#[derive(Debug)]
pub struct Tables {
    /// All mounts.
    pub mounts: Arc<MountTable>,
    /// All policies by name.
    pub policies: Arc<HashMap<String, Arc<Policy>>>,
    /// The rules in force.
    pub rules: Arc<Active>,
    /// The rate-limit quotas.
    pub quotas: Arc<Quotas>,
    /// Whether anything but ACL policies has a say about secrets.
    pub guarded: bool,
    /// The generation of the mounts that these are.
    pub mounts_generation: u64,
    /// The format of the data that is in use.
    pub format: u32,
    /// The generation of the policies that these are.
    pub policies_generation: u64,
    /// The generation of the rules that these are.
    pub rules_generation: u64,
    tenants_generation: u64,
}

impl App {
    /// Puts the shared parts together.
    pub fn new(
        barrier: Arc<Barrier>,
        cluster: Arc<Cluster>,
        copies: Arc<OpenedRows>,
        config: Config,
        store: Store,
        outcomes: Arc<Outcomes>,
        registry: &'static Registry,
    ) -> Self {
        let (started, gate) = (barrier.now(), Gate::new(&config.limits));
        let proofs = Proofs::new(barrier.entropy());
        Self {
            barrier,
            cluster,
            copies,
            batches: Sessions::default(),
            config,
            store,
            unsealing: Unsealing::default(),
            generating: Generating::default(),
            rekeying: Rekeying::default(),
            outgoing: Outgoing::default(),
            stores: Kept::default(),
            logins: Logins::default(),
            compiler: Compiler::default(),
            proofs,
            started,
            rotating: tokio::sync::Mutex::new(()),
            backups: Arc::new(Semaphore::new(backup::AT_ONCE_MAX)),
            restoring: Arc::default(),
            gate,
            traffic: Traffic::default(),
            decisions: Decisions::default(),
            refusals: Refusals::default(),
            damage: Count::default(),
            tls: None,
            audit_stream: None,
            registry,
            journal: Arc::clone(outcomes.journal()),
            failure: Arc::clone(outcomes.failure()),
            outcomes,
            tables: ArcSwapOption::empty(),
            loading: Mutex::new(()),
        }
    }

    /// With a plain stream of the audit.
    pub fn with_audit_stream(self, audit_stream: Option<AuditStream>) -> Self {
        Self { audit_stream, ..self }
    }

    /// With TLS on the API.
    pub fn with_tls(self, tls: Option<Acceptor>) -> Self {
        Self { tls, ..self }
    }

    /// Whether there are keys and a root token.
    pub fn is_initialised(&self) -> bool {
        self.store.reader().ok().and_then(|reader| seal::installation(&reader).ok()).flatten().is_some()
    }

    /// The audit journal.
    pub fn journal(&self) -> &Arc<Journal> {
        &self.journal
    }

    /// The public key of the audit trail, in hex: what a verifier is given.
    pub fn audit_key(&self) -> String {
        hex::encode(self.journal.public_key())
    }

    /// Where clients reach this node.
    pub fn address(&self) -> String {
        if let Some(address) = &self.config.cluster.api_address {
            return address.clone();
        }
        let plain = matches!(self.config.listen.tls, Tls::Plain | Tls::PlainAnywhere);
        format!("{}://{}", if plain { "http" } else { "https" }, self.config.listen.address)
    }

    /// Whether audit records can be written. Asked before a write is proposed: its outcome has to be recorded, too.
    ///
    /// # Errors
    /// [`Refusal::AuditUnavailable`].
    pub fn audit_ready(&self) -> Result<(), Refusal> {
        if self.outcomes.is_late() { Err(Refusal::AuditUnavailable) } else { Ok(()) }
    }

    /// Tries to write the records that wait for the audit file. False if they go on waiting.
    pub fn catch_up_audit(&self) -> bool {
        self.outcomes.flush()
    }

    /// Whether records of writes wait for the audit file. Only looks.
    pub fn audit_is_late(&self) -> bool {
        self.outcomes.is_late()
    }

    /// The state of this node stays as it is until this is dropped.
    #[cfg(test)]
    pub(crate) fn hold_state(&self) -> impl Drop {
        self.outcomes.hold()
    }

    /// Counts a refusal if data of this node is the reason that is not what it wrote.
    pub fn note_damage(&self, refusal: &Refusal) {
        if !matches!(refusal, Refusal::Integrity(_)) {
            return;
        }
        if self.damage.get() == 0 && !self.barrier.node().is_alone() {
            tracing::error!(
                "data of this node is damaged: it leaves the lead to others until its next start; let a new node take its \
                 place (`keyward operator join-token -replace=NODE`)"
            );
        }
        self.damage.note();
    }

    /// The node must stop, for this reason.
    pub fn fail(&self, why: &str) {
        self.failure.stop(why);
    }

    /// Takes keys and opened copies away.
    pub fn seal(&self) {
        self.barrier.seal();
        self.tables.store(None);
        self.copies.clear();
        self.batches.clear();
        self.stores.clear();
        self.refusals.clear();
        self.logins.clear();
        self.unsealing.reset();
        self.generating.cancel();
        self.rekeying.cancel();
    }
}

impl std::fmt::Debug for App {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("App").field("barrier", &self.barrier).finish_non_exhaustive()
    }
}

/// What one thread has for itself: a reader, a recorder. Never shared, hence no locks.
#[derive(Debug)]
pub struct Worker {
    /// The shared parts.
    pub app: Arc<App>,
    /// What this thread reads from.
    pub desk: ThreadReader,
    /// Requests that this thread does to their end.
    pub begun: Rc<Begun>,
    /// Its link to the leader, where that is another node.
    pub(crate) leader_link: LeaderLink,
    pub(super) quotas: quotas::Cached,
    recorder: Rc<Recorder>,
    /// Itself, for tasks that outlive a request.
    own: Weak<Self>,
}

impl Worker {
    /// A worker for the current thread.
    ///
    /// # Errors
    /// The state database cannot be opened for reading.
    pub fn new(app: Arc<App>) -> Result<Self, keyward_storage::StoreError> {
        let desk = ThreadReader::new(app.store.reader()?, Arc::clone(app.barrier.generations()));
        let recorder = Recorder::new(Arc::clone(app.journal()), Arc::clone(&app.failure));
        Ok(Self {
            app,
            desk,
            begun: Rc::default(),
            leader_link: LeaderLink::default(),
            quotas: quotas::Cached::default(),
            recorder,
            own: Weak::new(),
        })
    }

    /// The same for a thread that serves: its tasks share it.
    ///
    /// # Errors
    /// As [`Worker::new`].
    pub fn shared(app: Arc<App>) -> Result<Rc<Self>, keyward_storage::StoreError> {
        let worker = Self::new(app)?;
        Ok(Rc::new_cyclic(|own| Self { own: Weak::clone(own), ..worker }))
    }

    /// Itself, for a task that goes on after its request; `None` on a thread that serves nobody.
    pub fn handle(&self) -> Option<Rc<Self>> {
        self.own.upgrade()
    }

    /// This thread's reader, at the newest state. To be used before the next await.
    pub fn reader(&self) -> &Reader {
        self.desk.reader()
    }

    /// The control tables as they are now.
    ///
    /// # Errors
    /// Sealed, or a row cannot be read.
    pub fn tables(&self) -> Result<Arc<Tables>, Refusal> {
        let app = &self.app;
        let generations = app.barrier.generations();
        let current = |tables: &Tables| {
            tables.mounts_generation == generations.of(Table::Mounts)
                && tables.policies_generation == generations.of(Table::Policies)
                && tables.rules_generation == generations.of(Table::PolicySets)
                && tables.tenants_generation == generations.of(Table::Tenants)
        };
        if let Some(tables) = app.tables.load_full().filter(|tables| current(tables)) {
            return Ok(tables);
        }
        let _loading = app.loading.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(tables) = app.tables.load_full().filter(|tables| current(tables)) {
            return Ok(tables);
        }
        let keyring = app.barrier.keyring()?;
        // The generations are read first: a change that comes in between makes these tables old, never wrongly new.
        let (mounts_generation, policies_generation) = (generations.of(Table::Mounts), generations.of(Table::Policies));
        let (rules_generation, tenants_generation) =
            (generations.of(Table::PolicySets), generations.of(Table::Tenants));
        let (reader, enforcement) = (self.reader(), &app.config.enforcement);
        let format = formats::load(&keyring, reader)?;
        formats::check(format).inspect_err(|why| app.fail(why)).map_err(|why| Refusal::Unavailable(why.into()))?;
        // What did not change is not read again.
        let before = app.tables.load_full();
        let mounts = match before.as_ref().filter(|before| before.mounts_generation == mounts_generation) {
            Some(before) => Arc::clone(&before.mounts),
            None => Arc::new(MountTable::load(&keyring, reader, app.registry)?),
        };
        let policies = match before.as_ref().filter(|before| before.policies_generation == policies_generation) {
            Some(before) => Arc::clone(&before.policies),
            None => Arc::new(policies::load(&keyring, reader)?),
        };
        let mut seen = Seen { keyring: &keyring, reader };
        let rules = Active::load(&mut seen, before.as_ref().map(|before| &before.rules), enforcement.strict)?;
        let quotas = match before.as_ref().filter(|before| before.tenants_generation == tenants_generation) {
            Some(before) => Arc::clone(&before.quotas),
            None => Arc::new(Quotas::load(&keyring, reader, before.as_ref().map(|before| &*before.quotas))?),
        };
        let tables = Arc::new(Tables {
            quotas,
            format,
            mounts,
            policies,
            guarded: !rules.is_silent() || enforcement.tenant_allowed_mounts.is_some(),
            rules,
            mounts_generation,
            policies_generation,
            rules_generation,
            tenants_generation,
        });
        app.tables.store(Some(Arc::clone(&tables)));
        Ok(tables)
    }

    /// The session that belongs to a token; `None` if there is no such token or it has ended.
    ///
    /// # Errors
    /// Sealed, or the row cannot be read.
    pub fn session(&self, token: &str) -> Result<Option<Arc<Session>>, Refusal> {
        let keyring = self.app.barrier.keyring()?;
        let key = token::key_of(&keyring, token);
        match self.opened_batch(&keyring, &key, token) {
            Some(session) => Ok(self.batch_lives(&session)?.then_some(session)),
            None => match (self.session_by_key(&key)?, Long::read(token)) {
                (Some(session), Some(long)) => Ok(long.is_signed_for(self, &session.token)?.then_some(session)),
                (session, _) => Ok(session),
            },
        }
    }

    /// The batch token, opened; `None` if it is none.
    fn opened_batch(&self, keyring: &Keyring, key: &[u8; 32], token: &str) -> Option<Arc<Session>> {
        if !batch::is_like(token) {
            return None;
        }
        let (found, generation) = self.app.batches.get(key);
        found.or_else(|| {
            let (opened, parent) = batch::open(keyring, token)?;
            if pause::is_revoked(self, opened.created).unwrap_or(true) {
                return None;
            }
            let session = Arc::new(Session::of_batch(*key, opened, parent, token));
            self.app.batches.put(*key, Arc::clone(&session), generation);
            Some(session)
        })
    }

    /// Whether a batch token may be used: its time is not up, its ancestors live, and the log-in method that made it stands.
    fn batch_lives(&self, session: &Session) -> Result<bool, Refusal> {
        let (now, generation) = (self.app.barrier.judged_at(), self.app.copies.sessions.generation());
        if session.token.is_expired(now) || !self.family_lives(session, generation, now)? {
            return Ok(false);
        }
        let Some(login) = &session.token.login else { return Ok(true) };
        Ok(self.tables()?.mounts.iter().any(|mount| mount.id == login.mount && mount.closed != Some(Closed::Removing)))
    }

    /// The session with this row key. Batch tokens have no row.
    ///
    /// # Errors
    /// Sealed, or the row cannot be read.
    pub fn session_by_key(&self, key: &[u8; 32]) -> Result<Option<Arc<Session>>, Refusal> {
        let now = self.app.barrier.judged_at();
        let (session, generation) = self.opened_token(key)?;
        let Some(session) = session else { return Ok(None) };
        let ended = session.token.uses < 0 || session.token.is_expired(now);
        Ok((!ended && self.family_lives(&session, generation, now)?).then_some(session))
    }

    /// The token, opened, as it stands in its row, and a generation of tokens in which it stood so.
    fn opened_token(&self, key: &[u8; 32]) -> Result<(Option<Arc<Session>>, u64), Refusal> {
        let sessions = &self.app.copies.sessions;
        let (found, generation) = sessions.get(key);
        if found.is_some() {
            return Ok((found, generation));
        }
        let Some(opened) = self.app.barrier.read(self.reader(), Table::Tokens, key)? else {
            return Ok((None, generation));
        };
        let session = Arc::new(Session::new(*key, token::decode(&opened)?, opened.group));
        sessions.put(*key, Arc::clone(&session), generation);
        Ok((Some(session), generation))
    }

    /// Whether all ancestors of a token live: it ends with the first of them, also before its row is removed. The answer
    /// is kept until any token changes.
    fn family_lives(&self, session: &Session, generation: u64, now: Timestamp) -> Result<bool, Refusal> {
        if session.parent.is_empty() {
            return Ok(true);
        }
        let remembered = |session: &Session| {
            session.family.load().as_ref().filter(|known| known.0 == generation).map(|known| known.1)
        };
        let until = match remembered(session) {
            Some(until) => until,
            None => {
                let mut until: Option<Timestamp> = None;
                let mut above = session.parent.clone();
                while !above.is_empty() {
                    let key = <[u8; 32]>::try_from(above.as_slice())
                        .map_err(|_| Refusal::internal("a token's parent is not a token's key"))?;
                    let Some(ancestor) = self.opened_token(&key)?.0 else { return Ok(false) };
                    let known = remembered(&ancestor);
                    for end in [ancestor.token.expires, known.flatten()].into_iter().flatten() {
                        until = Some(until.map_or(end, |until| until.min(end)));
                    }
                    above = if known.is_some() { Vec::new() } else { ancestor.parent.clone() };
                }
                session.family.store(Some(Arc::new((generation, until))));
                until
            }
        };
        Ok(until.is_none_or(|end| now < end))
    }

    /// Decides and writes: the one way in which anything is changed. `facts` are the record that travels with the command;
    /// what `decide` adds to them is in it. Without a change the second part is `None`.
    ///
    /// # Errors
    /// [`Refusal::AuditUnavailable`], and those of [`Barrier::write`].
    pub async fn write<T>(
        &self,
        facts: &RefCell<Facts>,
        mut decide: impl FnMut(&mut Draft<'_>) -> Result<T, Refusal>,
    ) -> Result<(T, Option<Committed>), Refusal> {
        self.app.audit_ready()?;
        let barrier = &self.app.barrier;
        let (request, term) = (facts.borrow().request, facts.borrow().term);
        // WHY: its token and policies were judged by the state of that term, and another leader may have changed them.
        let decide = |draft: &mut Draft<'_>| {
            facts.borrow_mut().others = Others::default();
            let leads_on = term.is_none() || barrier.node().settled_term() == term;
            if leads_on { decide(draft) } else { Err(Refusal::NotLeader) }
        };
        let intent = || facts.borrow().intent(barrier.entropy(), barrier.now());
        let written = barrier.write(&self.desk, request, &intent, decide).await?;
        facts.borrow_mut().begun |= written.1.is_some();
        Ok(written)
    }

    /// Makes the record of a request durable.
    ///
    /// # Errors
    /// [`Refusal::AuditUnavailable`].
    pub fn record(
        &self,
        facts: &Facts,
        outcome: EventOutcome,
        code: Option<&'static str>,
    ) -> impl Future<Output = Result<Receipt, Refusal>> + use<> {
        let text = facts.request.to_uuid();
        let event = facts.event(&text, self.app.barrier.entropy(), self.app.barrier.now(), outcome, code);
        self.recorder.record(&event)
    }
}

/// Hears of every applied command, on the writer thread, before its submitter is answered: opened copies of changed
/// rows are dropped, and the outcome goes into the audit stream.
pub struct Applied {
    generations: Arc<Generations>,
    keys: Arc<KeySlot>,
    copies: Arc<OpenedRows>,
    outcomes: Arc<Outcomes>,
    on_failure: Box<dyn Fn(&str) + Send + Sync>,
}

impl Applied {
    /// An observer that calls `on_failure` when the node must stop.
    pub fn new(
        generations: Arc<Generations>,
        keys: Arc<KeySlot>,
        copies: Arc<OpenedRows>,
        outcomes: Arc<Outcomes>,
        on_failure: Box<dyn Fn(&str) + Send + Sync>,
    ) -> Self {
        Self { generations, keys, copies, outcomes, on_failure }
    }

    /// The keys are those of the keyring that was just applied. One that does not open seals the node: what is sealed from
    /// now on it could not read.
    fn follow(&self, sealed: &[u8]) {
        if let Err(error) = self.keys.follow(sealed) {
            tracing::error!(error = %error, "the keyring was changed and does not open: this node seals itself");
            self.keys.clear();
        }
    }

    fn forget(&self, command: &Command) {
        for change in &command.changes {
            if matches!(
                change,
                Change::Put { table: Table::Repeats, .. } | Change::Remove { table: Table::Repeats, .. }
            ) {
                self.generations.repeats().note(change);
            }
            let table = match change {
                Change::Put { table, .. } | Change::Remove { table, .. } => *table,
                Change::AddVersion { .. } | Change::Rewrap { .. } | Change::EraseVersion { .. } => continue,
            };
            self.generations.touched(table);
            let key = match change {
                Change::Put { row, .. } => &row.key,
                Change::Remove { key, .. } => key,
                _ => continue,
            };
            if let Change::Put { table: Table::Config, row } = change
                && seal::is_keyring(&row.key)
            {
                self.follow(&row.body);
            }
            self.copies.forget(table, key);
        }
    }
}

impl keyward_raft::Observer for Applied {
    fn applied(&self, position: Position, commands: &[(Command, Outcome)]) {
        let place = LogPlace { term: position.term, index: position.index };
        // A command that missed its state is decided anew by its submitter: that one will be recorded.
        let done = commands.iter().filter(|(_, outcome)| *outcome == Outcome::Done).map(|(command, _)| command);
        self.outcomes.record(place, done.clone().map(|command| command.intent.as_slice()));
        // First what readers see, then what they keep: whoever misses a kept copy from here on reads the new state.
        self.generations.advance();
        for command in done {
            self.generations.note_time(command.at);
            self.forget(command);
        }
        self.copies.events.hear(position.index, commands);
    }

    fn has_room(&self) -> bool {
        self.outcomes.has_room()
    }

    fn before_purge(&self) -> io::Result<()> {
        match self.outcomes.make_durable() {
            Ok(true) => Ok(()),
            Ok(false) => Err(io::Error::other("records of writes wait for the audit file")),
            Err(error) => {
                (self.on_failure)(&error.to_string());
                Err(io::Error::other(error))
            }
        }
    }

    fn replaced(&self, store: &Store) {
        self.generations.advance();
        let read = |reader: Reader| {
            self.generations.note_time(reader.newest().map_err(storage)?);
            *self.generations.repeats() = Remembered::of_state(&reader).map_err(storage)?;
            seal::keyring_row(&reader)
        };
        match store.reader().map_err(storage).and_then(read) {
            Ok(Some(sealed)) => self.follow(&sealed),
            Ok(None) => {}
            Err(_) => (self.on_failure)("the state that came from another node cannot be read"),
        }
        self.copies.clear();
        let applied = store.reader().and_then(|reader| reader.meta()).ok().and_then(|meta| meta.applied);
        self.copies.events.skip_to(applied.map_or(0, |at| at.index));
        self.generations.all();
    }

    fn failed(&self, error: &str) {
        (self.on_failure)(error);
    }
}

impl std::fmt::Debug for Applied {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Applied").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
