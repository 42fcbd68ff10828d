//! Updates caches, keys and the audit when Raft applies a command.

use std::io;
use std::sync::Arc;

use keyward_model::event::RaftPosition;
use keyward_model::{Change, Command, Outcome, Table};
use keyward_state::error::storage;
use keyward_state::idempotency::IdempotencyCounts;
use keyward_state::keys::KeySlot;
use keyward_state::{Generations, seal};
use keyward_storage::{Position, Reader, Store};

use crate::audit::write_recorder::WriteRecorder;
use crate::runtime::events::Events;
use crate::runtime::state::{NodeState, NodeStates};
/// The parts of a node that the observer updates. They exist before the [`App`](super::app::App), which needs Raft running.
#[derive(Clone, Debug)]
pub struct Observed {
    pub(super) states: Arc<NodeStates>,
    /// Recent changes, for watchers.
    pub events: Arc<Events>,
    /// The audit records of applied commands.
    pub write_recorder: Arc<WriteRecorder>,
}

impl Observed {
    /// Starts without any state or events.
    pub fn new(outcomes: WriteRecorder) -> Self {
        Self { states: Arc::default(), events: Arc::default(), write_recorder: Arc::new(outcomes) }
    }
}

/// Observes every applied command on the writer thread, before its submitter gets a response. Evicts changed rows from
/// caches and appends the audit records.
pub struct ApplyObserver {
    generations: Arc<Generations>,
    keys: Arc<KeySlot>,
    observed: Observed,
    on_failure: Box<dyn Fn(&str) + Send + Sync>,
}

impl ApplyObserver {
    /// An observer that calls `on_failure` when the node must stop.
    pub fn new(
        generations: Arc<Generations>,
        keys: Arc<KeySlot>,
        observed: Observed,
        on_failure: Box<dyn Fn(&str) + Send + Sync>,
    ) -> Self {
        Self { generations, keys, observed, on_failure }
    }

    /// Switches to the keyring that was just applied. If it cannot be decrypted, the node seals itself, since it could
    /// not read new data.
    fn update_keys(&self, sealed: &[u8]) {
        if let Err(error) = self.keys.reload(sealed) {
            tracing::error!(error = %error, "the keyring was changed and does not open: this node seals itself");
            self.keys.clear();
        }
    }

    fn invalidate_caches(&self, command: &Command) {
        for change in &command.changes {
            if matches!(
                change,
                Change::Put { table: Table::Repeats, .. } | Change::Remove { table: Table::Repeats, .. }
            ) {
                self.generations.idempotency_counts().record(change);
            }
            let table = match change {
                Change::Put { table, .. } | Change::Remove { table, .. } => *table,
                Change::AddVersion { .. } | Change::Rewrap { .. } | Change::EraseVersion { .. } => continue,
            };
            self.generations.invalidate(table);
            let key = match change {
                Change::Put { row, .. } => &row.key,
                Change::Remove { key, .. } => key,
                _ => continue,
            };
            if let Change::Put { table: Table::Config, row } = change
                && seal::is_keyring(&row.key)
            {
                self.update_keys(&row.body);
            }
            self.observed.states.each().for_each(|state| state.on_row_change(table, key));
        }
    }
}

impl keyward_raft::Observer for ApplyObserver {
    fn applied(&self, position: Position, commands: &[(Command, Outcome)]) {
        let raft_position = RaftPosition { term: position.term, index: position.index };
        // A stale command is retried by its submitter, and the retry is recorded.
        let done = commands.iter().filter(|(_, outcome)| *outcome == Outcome::Done).map(|(command, _)| command);
        self.observed.write_recorder.record(raft_position, done.clone().map(|command| command.intent.as_slice()));
        // Advance the readers before evicting, so that a cache miss from here on reads the new state.
        self.generations.advance();
        for command in done {
            self.generations.record_time(command.at);
            self.invalidate_caches(command);
        }
        self.observed.events.on_applied(position.index, commands);
    }

    fn has_room(&self) -> bool {
        self.observed.write_recorder.has_room()
    }

    fn before_purge(&self) -> io::Result<()> {
        match self.observed.write_recorder.make_durable() {
            Ok(true) => Ok(()),
            Ok(false) => Err(io::Error::other("audit records of writes are pending")),
            Err(error) => {
                (self.on_failure)(&error.to_string());
                Err(io::Error::other(error))
            }
        }
    }

    fn replaced(&self, store: &Store) {
        self.generations.advance();
        let read = |reader: Reader| {
            self.generations.record_time(reader.newest().map_err(storage)?);
            *self.generations.idempotency_counts() = IdempotencyCounts::load(&reader).map_err(storage)?;
            seal::keyring_row(&reader)
        };
        match store.reader().map_err(storage).and_then(read) {
            Ok(Some(sealed)) => self.update_keys(&sealed),
            Ok(None) => {}
            Err(_) => (self.on_failure)("the state that came from another node cannot be read"),
        }
        self.observed.states.each().for_each(NodeState::on_snapshot);
        self.observed.events.clear();
        let applied = store.reader().and_then(|reader| reader.meta()).ok().and_then(|meta| meta.applied);
        self.observed.events.skip_to(applied.map_or(0, |at| at.index));
        self.generations.invalidate_all();
    }

    fn failed(&self, error: &str) {
        (self.on_failure)(error);
    }
}

impl std::fmt::Debug for ApplyObserver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ApplyObserver").finish_non_exhaustive()
    }
}
