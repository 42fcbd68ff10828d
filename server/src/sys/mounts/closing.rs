//! What closed a mount is done to its end: entries become versions, or everything below it goes.
//!
//! A mount is closed in one command and stays so until the work is done, in as many bounded commands as it takes. The
//! request that closed it does that; after a restart, or where the request ended early, the jobs do. Two at once do no
//! harm: each command looks at what is left.

use std::cell::RefCell;
use std::sync::Arc;

use keyward_core::audit::record::Facts;
use keyward_core::authorization::secret::OperatorAuthorization;
use keyward_core::error::Refusal;
use keyward_core::identity::{credentials, subjects, token};
use keyward_core::request::Reply;
use keyward_core::runtime::job::On;
use keyward_core::runtime::worker::Worker;
use keyward_core::runtime::workflow::{Left, Steps, Workflow};
use keyward_core::tables::ledger;
use keyward_core::tables::mounts::{Closed, Mount, decode, facts_of_server, key_of, put};
use keyward_model::event::EventKind;
use keyward_model::{Id, Table};
use keyward_secrets::engines::kv2;
use keyward_secrets::migration;
use keyward_secrets::store::{MountWalk, SecretStore};
use keyward_state::Draft;

/// Leaves that one command moves, or leaves and folders that it removes, at most.
const LEAVES_PER_COMMAND: usize = 256;

/// The work on one closed mount, and where it stands.
#[derive(Debug)]
pub struct Closing {
    mount: Id,
    operator: OperatorAuthorization,
    walk: MountWalk,
}

/// Closed mounts that are not done: a line in the registry.
pub static WORKFLOW: Workflow = Workflow {
    name: "closed mount",
    on: On::Leader,
    unfinished: |worker| {
        let tables = worker.tables()?;
        let ends = |mount: &&Arc<Mount>| matches!(mount.closed, Some(Closed::Raising | Closed::Removing));
        Ok(tables.mounts.iter().filter(ends).map(|mount| mount.id).collect())
    },
    resume: |worker, mount, _| {
        Box::new(Resumed { closing: Closing::of_id(mount), facts: RefCell::new(facts_of_server(worker)) })
    },
};

/// The work on a closed mount, done by the server itself.
struct Resumed {
    closing: Closing,
    facts: RefCell<Facts>,
}

impl Steps for Resumed {
    fn step<'a>(&'a mut self, worker: &'a Worker) -> Reply<'a, Left> {
        Box::pin(self.closing.step(worker, &self.facts))
    }
}

impl Closing {
    /// The work on this mount, from its beginning.
    pub fn of(mount: &Mount) -> Self {
        Self::of_id(mount.id)
    }

    fn of_id(mount: Id) -> Self {
        #[expect(clippy::disallowed_methods, reason = "a caller with the right to `sys/mounts` closed the mount")]
        let operator = OperatorAuthorization::assume(mount);
        Self { mount, operator, walk: SecretStore::walk_entries(operator) }
    }

    /// Does a bounded piece, with `facts` as its record.
    ///
    /// # Errors
    /// Sealed, a row does not open, or nothing can be written: what was done before stays done.
    pub async fn step(&mut self, worker: &Worker, facts: &RefCell<Facts>) -> Result<Left, Refusal> {
        let opened = worker.app.barrier.read(worker.reader(), Table::Mounts, &key_of(self.mount))?;
        let mount = opened.map(|opened| decode(opened.body.expose())).transpose()?;
        match mount.and_then(|mount| mount.closed) {
            Some(Closed::Raising) => self.raise_some(worker, facts).await,
            Some(Closed::Removing) => self.remove_some(worker, facts).await,
            None | Some(Closed::Moving) => Ok(Left::Nothing),
        }
    }

    /// All pieces, for the request that closed the mount.
    ///
    /// # Errors
    /// As [`Closing::step`]; the jobs go on with what is left.
    pub async fn finish(mut self, worker: &Worker, facts: &RefCell<Facts>) -> Result<(), Refusal> {
        while self.step(worker, facts).await? == Left::Some {}
        Ok(())
    }

    /// Makes some entries of a KV v1 mount the first versions of secrets, and opens the mount as v2 when none is left.
    async fn raise_some(&mut self, worker: &Worker, facts: &RefCell<Facts>) -> Result<Left, Refusal> {
        let mut walk = self.walk.clone();
        let paths = SecretStore::next_paths(worker, &mut walk, LEAVES_PER_COMMAND)?;
        let (left, _) = worker
            .write(facts, |draft| {
                let Some(mut mount) = self.still(draft, Closed::Raising)? else { return Ok(Left::Nothing) };
                for path in &paths {
                    SecretStore::upgrade_entry(draft, self.operator, path)?;
                }
                if !paths.is_empty() {
                    return Ok(Left::Some);
                }
                mount.kind = kv2::KIND.into();
                mount.closed = None;
                put(draft, &mount)?;
                Ok(Left::Nothing)
            })
            .await?;
        self.walk = walk;
        Ok(left)
    }

    /// Removes some of what is below the mount, and with the last of it the mount.
    async fn remove_some(&self, worker: &Worker, facts: &RefCell<Facts>) -> Result<Left, Refusal> {
        let (left, _) = worker
            .write(facts, |draft| {
                let Some(mount) = self.still(draft, Closed::Removing)? else { return Ok(Left::Nothing) };
                let mut left = LEAVES_PER_COMMAND;
                if !token::revoke_of_method(draft, self.mount, &mut left)?
                    || !subjects::change::remove_aliases_of_method(draft, self.mount, &mut left)?
                {
                    return Ok(Left::Some);
                }
                if !SecretStore::clear(draft, self.operator, &mut left)? {
                    return Ok(Left::Some);
                }
                if !migration::forget(draft, self.mount, &mut left)? || !ledger::clear(draft, self.mount, &mut left)? {
                    return Ok(Left::Some);
                }
                if mount.is_auth() {
                    credentials::end(draft, self.mount)?;
                }
                draft.remove(Table::Mounts, &key_of(self.mount))?;
                Ok(Left::Nothing)
            })
            .await?;
        Ok(left)
    }

    /// The mount, if it is still closed for this.
    fn still(&self, draft: &mut Draft<'_>, closed: Closed) -> Result<Option<Mount>, Refusal> {
        let Some(opened) = draft.get(Table::Mounts, &key_of(self.mount))? else { return Ok(None) };
        Ok(Some(decode(opened.body.expose())?).filter(|mount| mount.closed == Some(closed)))
    }
}

#[cfg(test)]
mod tests;
