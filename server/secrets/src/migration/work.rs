//! The workflow that runs migrations on the leader, one step at a time.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use keyward_core::audit::record::Facts;
use keyward_core::error::Refusal;
use keyward_core::pipeline::provider::elsewhere;
use keyward_core::pipeline::provider::outgoing::Outgoing;
use keyward_core::request::Reply;
use keyward_core::runtime::job::On;
use keyward_core::runtime::worker::Worker;
use keyward_core::runtime::workflow::{Left, Steps, Workflow};
use keyward_core::tables::mounts::{Closed, Mount, facts_of_server};
use keyward_model::Id;
use keyward_providers::Fault;
use keyward_state::Draft;

use super::pass::{Pass, Task};
use super::row::{self, Migration, State, still};
use super::source::Source;
use super::{back, forget, operator, switch};
use crate::store::SecretStore;

/// How long a node must have been leader before it switches a mount, so that the previous leader's requests have
/// reached the store.
const LED_MIN: Duration = Duration::from_secs(10);
/// Secrets that one command removes at most.
const SECRETS_PER_COMMAND: usize = 256;

/// The migrations that have a step to do.
pub static WORKFLOW: Workflow = Workflow {
    name: "migrations",
    on: On::ResumedLeader,
    unfinished: |worker| {
        Ok(row::all(worker)?.into_iter().filter(|(_, found)| found.state.is_work()).map(|(mount, _)| mount).collect())
    },
    resume: |_, mount, leader_since| Box::new(Migrating { mount, leader_since, pass: None }),
};

/// The migration of one mount.
struct Migrating {
    mount: Id,
    leader_since: Instant,
    /// The pass in progress.
    pass: Option<Pass>,
}

impl Steps for Migrating {
    fn step<'a>(&'a mut self, worker: &'a Worker) -> Reply<'a, Left> {
        Box::pin(self.advance(worker))
    }

    fn failed<'a>(&'a self, worker: &'a Worker, _: &'static str, refusal: &'a Refusal) -> Reply<'a, ()> {
        Box::pin(tell(worker, self.mount, refusal))
    }
}

impl Migrating {
    async fn advance(&mut self, worker: &Worker) -> Result<Left, Refusal> {
        let id = self.mount;
        let (tables, migration) = (worker.tables()?, row::load(worker, id)?);
        let mount = tables.mounts.iter().find(|mount| mount.id == id);
        let (Some(mount), Some(migration)) = (mount, migration) else { return Ok(Left::Nothing) };
        if !matches!(mount.closed, None | Some(Closed::Moving)) {
            return Ok(Left::Nothing);
        }
        let facts = RefCell::new(facts_of_server(worker));
        match migration.state {
            State::Copying => self.pass(worker, &facts, mount, &migration, Task::Copy).await,
            State::Verifying => self.pass(worker, &facts, mount, &migration, Task::Compare).await,
            State::Switching => Box::pin(self.switch(worker, &facts, mount, &migration)).await,
            State::Returning => Box::pin(back::back(worker, &facts, mount, &migration)).await,
            State::Cancelling => cancel(worker, &facts, id, migration.pass).await,
            State::Finishing => finish(worker, &facts, id, migration.pass).await,
            State::None | State::Copied | State::Verified | State::Switched => Ok(Left::Nothing),
        }
    }

    async fn pass(
        &mut self,
        worker: &Worker,
        facts: &RefCell<Facts>,
        mount: &Mount,
        migration: &Migration,
        task: Task,
    ) -> Result<Left, Refusal> {
        let source = Source::of(worker, mount, &mount.kind)?;
        let known = self.pass.take().filter(|pass| pass.number == migration.pass);
        let mut pass = match known {
            Some(pass) => pass,
            None => Pass::from(&source, task, migration.pass, &migration.after).await?,
        };
        if pass.step(&source, facts).await? == Left::Some {
            self.pass = Some(pass);
            return Ok(Left::Some);
        }
        let state = if task == Task::Copy { State::Copied } else { State::Verified };
        settle(worker, facts, mount.id, migration.pass, state).await?;
        Ok(Left::Nothing)
    }

    /// Runs a copy pass while tracking concurrent changes, so that little remains to copy once writes are blocked.
    async fn switch(
        &mut self,
        worker: &Worker,
        facts: &RefCell<Facts>,
        mount: &Mount,
        migration: &Migration,
    ) -> Result<Left, Refusal> {
        let source = Source::of(worker, mount, &mount.kind)?;
        let known = self.pass.take().filter(|pass| pass.number == migration.pass);
        let mut pass = match known {
            Some(pass) => pass,
            None => {
                let led = self.leader_since.elapsed() >= LED_MIN;
                if !led && !worker.app.barrier.node().is_alone() {
                    return Ok(Left::Nothing);
                }
                // The previous attempt's tracked changes are lost, so start over.
                if !switch::begin(worker, facts, mount.id, migration.pass).await? {
                    return Ok(Left::Nothing);
                }
                worker.app.state::<Outgoing>().note(mount.id);
                Pass::from(&source, Task::Copy, migration.pass, "").await?
            }
        };
        if pass.step(&source, facts).await? == Left::Some {
            self.pass = Some(pass);
            return Ok(Left::Some);
        }
        switch::close(&source, facts, pass).await?;
        Ok(Left::Nothing)
    }
}

/// Stores the error in the migration's row for waiting clients. The step is retried.
async fn tell(worker: &Worker, mount: Id, refusal: &Refusal) -> Result<(), Refusal> {
    let why = match refusal {
        Refusal::Store(fault) => match &**fault {
            Fault::Invalid(_) | Fault::Protocol(_) => "the store's response is invalid".to_owned(),
            fault => fault.to_string(),
        },
        Refusal::Unavailable(why) => why.to_string(),
        Refusal::Sealed | Refusal::NotLeader | Refusal::OutcomeUnknown => return Ok(()),
        _ => "see the server log".to_owned(),
    };
    // The message is not logged, since it may name a secret.
    let (code, detail) = (refusal.parts().code, if let Refusal::Internal(detail) = refusal { &**detail } else { "" });
    tracing::warn!(%mount, code, detail, "a migration step failed; retrying");
    worker.app.note_damage(refusal);
    let write = |draft: &mut Draft<'_>| {
        let Some(mut found) = row::current(draft, mount)?.filter(|found| found.state.is_work()) else { return Ok(()) };
        if found.trouble.as_ref() == Some(&why) {
            return Ok(());
        }
        found.trouble = Some(why.clone());
        found.put(draft, mount)
    };
    worker.write(&RefCell::new(facts_of_server(worker)), write).await?;
    Ok(())
}

async fn settle(worker: &Worker, facts: &RefCell<Facts>, mount: Id, pass: u64, state: State) -> Result<(), Refusal> {
    let write = |draft: &mut Draft<'_>| {
        let Some((mut migration, _)) = still(draft, mount, pass)? else { return Ok(()) };
        migration.state = state;
        migration.trouble = None;
        migration.put(draft, mount)
    };
    worker.write(facts, write).await?;
    Ok(())
}

/// Removes a batch of copied secrets. Removes the migration once none are left.
async fn cancel(worker: &Worker, facts: &RefCell<Facts>, mount: Id, pass: u64) -> Result<Left, Refusal> {
    let paths = SecretStore::next_paths(worker, &mut SecretStore::walk_records(operator(mount)), SECRETS_PER_COMMAND)?;
    let write = |draft: &mut Draft<'_>| {
        if still(draft, mount, pass)?.is_none() {
            return Ok(Left::Nothing);
        }
        for path in &paths {
            if !draft.has_room(0) {
                break;
            }
            SecretStore::discard(draft, operator(mount), path)?;
        }
        if !paths.is_empty() {
            return Ok(Left::Some);
        }
        forget(draft, mount, &mut SECRETS_PER_COMMAND.clone())?;
        Ok(Left::Nothing)
    };
    Ok(worker.write(facts, write).await?.0)
}

/// Removes the data needed to switch back.
async fn finish(worker: &Worker, facts: &RefCell<Facts>, mount: Id, pass: u64) -> Result<Left, Refusal> {
    let write = |draft: &mut Draft<'_>| {
        if still(draft, mount, pass)?.is_none() {
            return Ok(Left::Nothing);
        }
        if !forget(draft, mount, &mut SECRETS_PER_COMMAND.clone())? {
            return Ok(Left::Some);
        }
        elsewhere::forget(draft, mount)?;
        Ok(Left::Nothing)
    };
    Ok(worker.write(facts, write).await?.0)
}
