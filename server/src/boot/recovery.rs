//! Offline phase of quorum recovery: inspects a stopped node and, irreversibly, makes it the only member.

use std::borrow::Cow;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

use keyward_audit::Journal;
use keyward_backup::status::BackupStatus;
use keyward_backup::survivor::SurvivingData;
use keyward_model::event::{Event, EventKind, EventOutcome, ObjectChange, Subject, Ulid};
use keyward_model::{Clock, Entropy, Id, SystemClock};
use keyward_node::config::Config;
use keyward_node::identity::Identity;
use keyward_peers::node::ClusterError;
use keyward_peers::recovery::Recovery;
use keyward_peers::rows;
use keyward_peers::rows::NodeRow;
use keyward_raft::{REMOVED, Survivor};
pub use keyward_raft::{Role, SurvivorSummary};
use keyward_state::seal;
use keyward_storage::Store;

use super::BootError;

/// A stopped node, locked so that it cannot be started during recovery.
pub struct StoppedNode {
    config: Config,
    node: Id,
    number: u64,
    cluster: Id,
    rows: Vec<(u64, NodeRow)>,
    survivor: Survivor,
    journal: Journal,
    store: Store,
}

/// A member that recovery would remove.
#[derive(Debug, Clone)]
pub struct OtherMember {
    /// Raft node id.
    pub number: u64,
    /// Raft role; `None` if the node was admitted but not yet added to the membership.
    pub role: Option<Role>,
    /// The node's row in the state, if any.
    pub row: Option<NodeRow>,
    /// Cluster address (host and port), from the row or else from the Raft log.
    pub address: Option<String>,
}

impl OtherMember {
    /// Returns whether the member is a read replica.
    pub fn is_replica(&self) -> bool {
        self.row.as_ref().is_some_and(NodeRow::is_replica)
    }
}

impl StoppedNode {
    /// Opens the data directory of a stopped node.
    ///
    /// # Errors
    /// Fails if the node is running, belongs to another user, was never initialised, is corrupt, has no peers, or was
    /// removed (its own state would then exclude it from the recovered cluster).
    pub fn open(config: &Config, entropy: Arc<dyn Entropy>) -> Result<Self, BootError> {
        let refuse = |why: &str| Err(ClusterError::Content(format!("{}: {why}", config.data.display())).into());
        let store = lock_node(config)?;
        let identity = Identity::load(&config.data, &*entropy)?;
        let node = identity.node;
        let number = identity.raft_id();
        let log = super::log_options(None);
        let survivor = Survivor::open(number, config.data.join("log"), log, &store, entropy, Arc::new(SystemClock))?;

        // Read the state only now: the log may have been ahead of it.
        let reader = store.reader()?;
        let Some(installation) = seal::installation(&reader)? else {
            return refuse(
                "this node was never initialised and never received a cluster's state: there is no data to recover",
            );
        };
        if rows::is_removed(&reader, number)? {
            return refuse(REMOVED);
        }

        let rows = rows::nodes(&reader)?;
        drop(reader);
        let in_progress = Recovery::read(&config.data.join("cluster"))?.is_some();
        if survivor.is_alone() && !in_progress {
            return refuse("this node is the only member of its cluster: there is nothing to recover from");
        }

        let journal = super::open_journal(config, identity)?;
        let cluster = installation.cluster;
        Ok(Self { config: config.clone(), node, number, cluster, rows, survivor, journal, store })
    }

    /// Returns the node's id.
    pub fn node(&self) -> Id {
        self.node
    }

    /// Returns the id of the node's cluster.
    pub fn cluster(&self) -> Id {
        self.cluster
    }

    /// Returns the node's surviving Raft state.
    pub fn remains(&self) -> &SurvivorSummary {
        self.survivor.summary()
    }

    /// Returns what the backups are compared with.
    ///
    /// # Errors
    /// The log or the state cannot be read.
    pub fn data(&self) -> Result<SurvivingData, BootError> {
        let reader = self.store.reader()?;
        let status = BackupStatus::load(&reader).map_err(|refusal| ClusterError::Content(refusal.to_string()))?;

        let path = self.config.data.join("log");
        let mut signatures = self.survivor.unapplied_signatures().map_err(BootError::file(path))?;
        signatures.push(reader.meta()?.signature);
        Ok(SurvivingData { status, applied: self.remains().applied.unwrap_or(0), signatures })
    }

    /// Returns the node's role, or `None` if its last known membership does not include it.
    pub fn role(&self) -> Option<Role> {
        self.remains().members.iter().find(|member| member.node == self.number).map(|member| member.role)
    }

    /// Returns whether the node is a read replica.
    pub fn is_replica(&self) -> bool {
        self.rows.iter().any(|(number, row)| *number == self.number && row.is_replica())
    }

    /// Returns the number of voters, including this node if it is one.
    pub fn voters(&self) -> usize {
        self.remains().members.iter().filter(|member| member.role == Role::Voter).count()
    }

    /// Returns all other members, sorted by Raft node id.
    pub fn other_members(&self) -> Vec<OtherMember> {
        let members = &self.remains().members;
        let mut numbers: Vec<u64> = members.iter().map(|member| member.node).collect();
        numbers.extend(self.rows.iter().map(|(number, _)| *number));
        numbers.sort_unstable();
        numbers.dedup();

        let other = |number: u64| {
            let member = members.iter().find(|member| member.node == number);
            let row = self.rows.iter().find(|(known, _)| *known == number).map(|(_, row)| row.clone());
            let address = row.as_ref().map(|row| &row.node_address).or(member.map(|member| &member.address)).cloned();
            OtherMember { number, role: member.map(|member| member.role), row, address }
        };
        numbers.into_iter().filter(|number| *number != self.number).map(other).collect()
    }

    /// Makes this node the only member. Writes an audit record before and after.
    ///
    /// # Errors
    /// Fails if a write fails. It is always safe to retry.
    pub fn recover(self, clock: &dyn Clock, entropy: &dyn Entropy) -> Result<Recovery, BootError> {
        let last = self.remains().last.map_or((0, 0), |last| (last.index, last.term));
        let recovery = Recovery::begin(Id::random(entropy), clock.now(), last);
        let own = self.remains().members.iter().find(|member| member.node == self.number);
        let row = || self.rows.iter().find(|(number, _)| *number == self.number).map(|(_, row)| &row.node_address);
        let address = own.map(|own| &own.address).or_else(row).cloned().unwrap_or_default();
        let left_out: Vec<String> = self.other_members().iter().map(|other| format!("{:016x}", other.number)).collect();
        let object = format!(
            "cluster, alone from entry {} of term {} as {}, without {}",
            recovery.index,
            recovery.term,
            recovery.cluster.to_uuid(),
            left_out.join(" ")
        );

        let record = |outcome| {
            let mut event = Event::new(Ulid::new(clock.now(), entropy), clock.now(), EventKind::SysConfig, outcome);
            event.action = Some("recover");
            event.channel = Some("cli");
            let user = rustix::process::getuid().as_raw().to_string();
            event.subject = Some(Subject::new("host-user", Cow::Owned(user)));
            event.change = Some(ObjectChange::new(Cow::Borrowed(&object)));
            let mut batch = self.journal.batch();
            batch.push(&event);
            self.journal.append(&mut batch).and_then(|()| self.journal.sync())
        };
        record(EventOutcome::Intent)?;
        recovery.save(&self.config.data.join("cluster"))?;

        let path = self.config.data.join("log");
        let result = self.survivor.force_single_member(&address).map_err(BootError::file(path));
        record(if result.is_ok() { EventOutcome::Success } else { EventOutcome::Error })?;
        result.map(|()| recovery)
    }
}

impl std::fmt::Debug for StoppedNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Stopped").field("node", &self.node).finish_non_exhaustive()
    }
}

/// Removes the marker of a restore that was interrupted before its state was installed, so the node continues
/// unchanged.
pub(super) fn clear_aborted_restore(data: &Path) -> Result<(), BootError> {
    let dir = data.join("cluster");
    let Some(in_progress) = Recovery::read(&dir)?.filter(|in_progress| in_progress.restore.is_some()) else {
        return Ok(());
    };
    if Store::open(&data.join("state"), &keyward_storage::Options::default())?.installed() != Some(in_progress.index) {
        tracing::warn!("a restore was interrupted before it changed anything: run it again");
        Recovery::remove(&dir)?;
    }
    Ok(())
}

/// Opens the state of a stopped node of this user. The node cannot start until the result is dropped.
pub(super) fn lock_node(config: &Config) -> Result<Store, BootError> {
    let refuse = |why: &str| Err(ClusterError::Content(format!("{}: {why}", config.data.display())).into());
    if matches!(config.data.join("state").try_exists(), Ok(false)) {
        return refuse(
            "there is no node here: specify its data directory with --data, or its configuration with --config",
        );
    }

    let dir = fs::metadata(config.data.join("state")).map_err(BootError::file(&config.data))?;
    if let Some(why) = owner_mismatch(dir.uid(), rustix::process::geteuid().as_raw()) {
        return refuse(&why);
    }
    Ok(Store::open(&config.data.join("state"), &keyward_storage::Options::default())?)
}

/// Returns an error message unless `me` is the directory's `owner`, who could not read files written by another user.
fn owner_mismatch(owner: u32, me: u32) -> Option<String> {
    (owner != me).then(|| {
        format!(
            "it is owned by uid {owner}, but this command runs as uid {me}: the server could not read the files \
             written here\nrun it as that user: sudo -u '#{owner}' keyward operator …"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_directory_of_another_user_even_for_root() {
        assert_eq!(owner_mismatch(998, 998), None);
        assert!(owner_mismatch(998, 0).unwrap().contains("sudo -u '#998'"));
    }
}
