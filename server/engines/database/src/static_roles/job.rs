//! The job that rotates static roles when they are due, and finishes what a crash has interrupted.

use std::cell::RefCell;
use std::collections::BTreeMap;

use keyward_api::outcome::Accepted;
use keyward_core::audit::record::AuditContext;
use keyward_core::error::Refusal;
use keyward_core::rows::decode;
use keyward_core::runtime::due::{Due, TenantRows};
use keyward_core::runtime::job::{Job, RunsOn};
use keyward_core::runtime::queue::{Items, Key, Outcome, RowDue, Work};
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, Row, Table};
use keyward_state::draft::open;

use super::locked::{Halt, Locked};
use super::state::{STATIC_ROLES, StaticRole, Task};

const NAME: &str = "static roles";
/// The most roles of one connection that are worked on at a time. Further ones wait.
const TASKS_PER_CONNECTION_MAX: usize = 4;

/// The job.
pub(crate) const JOB: Job = Job { name: NAME, run: |worker, stop| WORK.job(worker, stop) };

static WORK: Work = Work {
    name: NAME,
    on: RunsOn::ResumedLeader,
    items: Items::Rows(Table::Entries, |worker| Ok(folders(worker)?.into_keys().collect()), due),
    group_max: TASKS_PER_CONNECTION_MAX,
    run: |worker, key| Box::pin(run(worker, key)),
};

pub(crate) fn next_due(tenant: &TenantRows<'_>, mount: Id) -> Due {
    let folder = STATIC_ROLES.prefix(tenant.keys, mount);
    let due = |role: StaticRole| role.task(tenant.now).map(|(_, at)| at);
    tenant.unless_suspended(tenant.first_of(Table::Entries, &folder.0, due))
}

/// The mount of each folder of static roles.
fn folders(worker: &Worker) -> Result<BTreeMap<Key, Id>, Refusal> {
    let keys = worker.app.barrier.keyring()?;
    let tables = worker.tables()?;
    let mounts = tables.mounts.iter().filter(|mount| mount.kind == crate::KIND);
    Ok(mounts.map(|mount| (STATIC_ROLES.prefix(&keys, mount.id).0.to_vec(), mount.id)).collect())
}

/// A role's group is its folder and its connection.
fn due(worker: &Worker, row: &Row) -> RowDue {
    let role: StaticRole = decode(open(&*worker.app.barrier.keyring()?, Table::Entries, row)?.body.expose())?;
    let group: Key = row.key.iter().copied().take(size_of::<Id>()).chain(role.settings.db_name.bytes()).collect();
    Ok(role.task(worker.app.barrier.effective_now()).map(|(_, at)| (at, group)))
}

async fn run(worker: &Worker, key: &[u8]) -> Result<Outcome, Refusal> {
    let mount = folders(worker)?.into_iter().find(|(folder, _)| key.starts_with(folder));
    let row = worker.app.barrier.read(worker.reader(), Table::Entries, key)?;
    let Some(((_, mount), row)) = mount.zip(row) else { return Ok(Outcome::Done) };
    let name = decode::<StaticRole>(row.body.expose())?.name;
    let result = Box::pin(work(worker, mount, &name)).await;
    if let Err(halt @ (Halt::Database(_) | Halt::Refused(_))) = &result {
        tracing::warn!(job = NAME, error = %halt, "a step of a static role failed and will be retried");
    }
    Ok(if result.is_ok() { Outcome::Done } else { Outcome::Retry(0) })
}

async fn work(worker: &Worker, mount: Id, name: &str) -> Result<(), Halt> {
    let audit = RefCell::new(AuditContext::for_server(&worker.app.barrier));
    let Some(mut locked) = Locked::for_server(worker, mount, name, &audit).await? else { return Ok(()) };
    let now = locked.now();
    let result = match locked.role.task(now).filter(|(_, at)| *at <= now) {
        Some((Task::Delete, _)) => locked.delete().await,
        Some((Task::Rotate, _)) => locked.rotate(&Accepted::NONE).await,
        Some((Task::Retire, _)) => locked.retire(false).await,
        None => Ok(()),
    };
    if let Err(halt) = &result {
        locked.note(halt).await;
    }
    result
}
