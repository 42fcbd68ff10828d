//! Deletes connections.
//!
//! A connection that has leases or static roles is only hidden, and removed after the last of them. A refusal would
//! stop `terraform destroy`, which deletes the connection before the mount whose removal revokes the leases.

use std::cell::RefCell;
use std::time::Duration;

use keyward_api::outcome::{Finding, HarmKind};
use keyward_approvals::changes;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::rows::folder::Folder;
use keyward_core::runtime::due::{Due, TenantRows};
use keyward_core::runtime::job::{Job, RunsOn, repeat};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::background_audit_context;
use keyward_leases::Scope;
use keyward_model::{Id, Table};
use keyward_state::Draft;
use keyward_wire::response::ApiResponse;
use serde::Deserialize;

use super::{CONNECTIONS, Connection, approval};
use crate::KIND;
use crate::role::ROLES;
use crate::static_roles::STATIC_ROLES;

const NAME: &str = "deleted database connections";
const INTERVAL: Duration = Duration::from_secs(60);

/// Removes deleted connections that are no longer needed.
pub(crate) const JOB: Job = Job {
    name: NAME,
    run: |worker, stop| Box::pin(repeat(worker, stop, NAME, (RunsOn::Leader, INTERVAL), remove_unused)),
};

/// The part of a role's row that names its connection.
#[derive(Deserialize)]
struct Role {
    db_name: String,
}

pub(crate) async fn delete(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?.id;
    let render = |warning: Option<String>| Ok(ApiResponse::no_content().and_warn(Vec::from_iter(warning)));
    let decide = |draft: &mut Draft<'_>| {
        if context.request.is_guarded() {
            Refusal::unless_accepted(&context.request.accepted(), losses(draft, mount, name)?)?;
        }
        if let Some(change) = approval::removal(draft, context.mount()?, name)? {
            changes::gate(draft, context.authorizer()?, &change)?;
        }
        remove(draft, mount, name)
    };
    context.write_with_response(decide, render).await
}

fn losses(draft: &mut Draft<'_>, mount: Id, name: &str) -> Result<Vec<Finding>, Refusal> {
    let Some(found) = CONNECTIONS.get(draft, mount, name)?.filter(|it| !it.is_deleted) else { return Ok(Vec::new()) };

    let mut findings = Vec::new();
    let roles = count_roles(draft, mount, name)?;
    if roles > 0 {
        let finding = Finding::new(HarmKind::Breaks, format!("roles use this connection ({roles})"));
        findings.push(finding.remedy("delete them first with `keyward database delete-role`"));
    }
    if found.is_rotated || !found.candidates.is_empty() {
        let text = "only Keyward knows the password of this connection's administrator, and would delete it";
        let remedy = "give that account a password in the database, and store it with `keyward database connect` first";
        findings.push(Finding::new(HarmKind::Erases, text).remedy(remedy));
    }
    Ok(findings)
}

/// Counts the dynamic and the static roles of a connection.
pub(super) fn count_roles(draft: &mut Draft<'_>, mount: Id, name: &str) -> Result<usize, Refusal> {
    Ok(count_in(ROLES.name, draft, mount, name)? + count_in(STATIC_ROLES.name, draft, mount, name)?)
}

fn count_in(folder: &'static str, draft: &mut Draft<'_>, mount: Id, name: &str) -> Result<usize, Refusal> {
    Ok(Folder::<Role>::new(folder).all(draft, mount)?.iter().filter(|role| role.db_name == name).count())
}

/// Removes a connection, or hides it and returns a warning.
pub(crate) fn remove(draft: &mut Draft<'_>, mount: Id, name: &str) -> Result<Option<String>, Refusal> {
    let Some(connection) = CONNECTIONS.get(draft, mount, name)? else { return Ok(None) };
    let (leases, static_roles) = dependents(draft, mount, name)?;
    if (leases, static_roles) == (0, 0) {
        return CONNECTIONS.remove(draft, mount, name).map(|()| None);
    }
    CONNECTIONS.put(draft, mount, name, &Connection { is_deleted: true, ..connection })?;
    Ok(Some(format!(
        "the connection is deleted, but stays in use for its unrevoked leases ({leases}) and static roles \
         ({static_roles}) until they are gone"
    )))
}

pub(crate) fn next_due(tenant: &TenantRows<'_>, mount: Id) -> Due {
    let folder = CONNECTIONS.prefix(tenant.keys, mount);
    let again = tenant.every(INTERVAL.as_secs().cast_signed());
    tenant.first_of(Table::Entries, &folder.0, |connection: Connection| connection.is_deleted.then_some(again))
}

async fn remove_unused(worker: &Worker) -> Result<(), Refusal> {
    let tables = worker.tables()?;
    for mount in tables.mounts.iter().filter(|mount| mount.kind == KIND).map(|mount| mount.id) {
        for name in CONNECTIONS.names(worker, mount)? {
            if Connection::find(worker, mount, &name)?.is_some() {
                continue;
            }

            let decide = |draft: &mut Draft<'_>| {
                let is_deleted = CONNECTIONS.get(draft, mount, &name)?.is_some_and(|found| found.is_deleted);
                if is_deleted && dependents(draft, mount, &name)? == (0, 0) {
                    CONNECTIONS.remove(draft, mount, &name)?;
                }
                Ok(())
            };

            let mut audit = background_audit_context(worker);
            audit.object = Some("database connection");
            worker.write(&RefCell::new(audit), decide).await?;
        }
    }

    Ok(())
}

/// Counts the unrevoked leases and the static roles of a connection.
fn dependents(draft: &mut Draft<'_>, mount: Id, name: &str) -> Result<(u64, usize), Refusal> {
    let static_roles = count_in(STATIC_ROLES.name, draft, mount, name)?;
    Ok((keyward_leases::count(draft, mount, Scope::System(name))?, static_roles))
}
