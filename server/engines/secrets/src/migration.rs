//! `sys/mounts/<path>/migration`: migrates a mount's secrets from an external store to local storage, and back.
//!
//! Secrets are copied into rows under the mount, which stay invisible while the mount is of another kind. One command
//! then turns it into a local KV mount. `row` holds the progress, `workflow` runs the steps, `pass`, `secret` and `entry`
//! copy and verify, and `switch` and `back` change the mount's kind.

mod back;
mod entry;
mod pass;
mod plan;
mod row;
pub(crate) mod secret;
mod settings;
pub(crate) mod source;
mod switch;
mod walk;
mod workflow;

use std::sync::Arc;

use keyward_api::migration::{MigrationRequest, MigrationResult, MigrationStatus, MigrationStep};
use keyward_api::outcome::{Finding, HarmKind};
use keyward_api::routes::engines::{GET_MIGRATION, START_MIGRATION_STEP};
use keyward_approvals::changes::{self, Change};
use keyward_core::authorization::secret::OperatorAuthorization;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::provider::external;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::{self, Closed, Mount, current_at, put};
use keyward_model::{Id, Table, Timestamp};
use keyward_state::Draft;
use keyward_wire::gotext::quote;
use keyward_wire::response::ApiResponse;
use row::{Migration, State};
use source::Source;

pub use self::workflow::WORKFLOW;
use crate::engines::{kv1, kv2};
use crate::store::{SecretStore, in_background};

/// Returns the status of a mount's migration.
///
/// # Errors
/// The row cannot be read.
pub fn read(context: &Context<'_>, mount: &Mount) -> Result<ApiResponse, Refusal> {
    let migration = row::load(context.worker, mount.id)?.unwrap_or_default();
    // A switch may have been applied since the request was routed, so the mount is read again, after its migration.
    let row = context.worker.app.barrier.read(context.reader(), Table::Mounts, &mounts::key_of(mount.id))?;
    let mount = mounts::decode(row.ok_or_else(Refusal::mount_closed)?.body.expose())?;
    respond(&GET_MIGRATION, &status(&mount, &migration))
}

fn status(mount: &Mount, migration: &Migration) -> MigrationStatus {
    let seen = &migration.seen;
    // Until the switch, the store's settings apply, and not those of the mount's row.
    let config = if migration.before.is_some() { mount.kv } else { None };
    MigrationStatus {
        mount: mount.path.clone(),
        here: is_served_locally(mount),
        state: migration.state,
        began: (migration.began != Timestamp::default()).then(|| migration.began.rfc3339()),
        trouble: migration.trouble.clone(),
        secrets: seen.secrets,
        versions: seen.versions,
        copied: seen.copied,
        bytes: seen.bytes,
        removed: seen.removed,
        notes: migration.notes.clone(),
        notes_in_all: migration.noted,
        settings: config.map(settings::describe),
    }
}

/// Starts a step. The leader continues it in the background, whether or not a client waits.
///
/// # Errors
/// The step is unknown or not allowed in the current state.
pub async fn write(context: &Context<'_>, mount: &Arc<Mount>) -> Result<ApiResponse, Refusal> {
    let MigrationRequest { step, force } = context.input(&START_MIGRATION_STEP)?;
    let target = match step {
        MigrationStep::Plan => {
            check_store(mount)?;
            let plan = in_background(plan::make(&Source::of(context.worker, mount, &mount.kind)?)).await?;
            return respond(&START_MIGRATION_STEP, &MigrationResult::Plan(plan));
        }
        MigrationStep::Copy => State::Copying,
        MigrationStep::Verify => State::Verifying,
        MigrationStep::Switch => State::Switching,
        MigrationStep::Back => State::Returning,
        MigrationStep::Cancel => State::Cancelling,
        MigrationStep::Finish => State::Finishing,
    };
    if matches!(target, State::Copying | State::Verifying | State::Switching) {
        check_store(mount)?;
    }

    let config = match target {
        State::Verifying | State::Switching => {
            match settings::read(&Source::of(context.worker, mount, &mount.kind)?).await {
                Err(refusal) if target == State::Switching && !force.covers(HarmKind::Drops) => {
                    if !source::is_denied(&refusal) {
                        return Err(refusal);
                    }
                    Refusal::unless_accepted(&force, vec![settings_unread()])?;
                    None
                }
                // A failure is left to the step, which retries or reports it.
                read => read.ok().flatten(),
            }
        }
        _ => None,
    };

    let decide = |draft: &mut Draft<'_>| {
        // The mount may have been replaced or switched since the request was routed.
        let found = current_at(draft, &mount.path)?.filter(|now| now.id == mount.id && now.kind == mount.kind);
        let mut mount = found.ok_or_else(Refusal::mount_closed)?;
        mount.ensure_readable()?;

        // Asking for the step that is running only reports it, so a client can repeat its request.
        let mut migration = row::current(draft, mount.id)?.unwrap_or_default();
        if migration.state != target {
            check_transition(&mount, &migration, target)?;
            if matches!(target, State::Switching | State::Returning) {
                SecretStore::ensure_no_rotation(draft, operator(mount.id))?;
            }

            if target == State::Finishing && migration.before.as_ref().is_some_and(|it| it.left_behind) {
                Refusal::unless_accepted(&force, vec![left_behind(&mount)])?;
            }

            // The way back hands every local value to another system.
            if target == State::Returning {
                let summary = format!("write the secrets of {} back to their external store", quote(&mount.path));
                let change = Change::new("mount", summary).bound_to(&mount.id.0);
                changes::gate(draft, context.authorizer()?, &change)?;
            }

            // The step that is replaced may have blocked writes, and can no longer unblock them.
            if mount.closed.take() == Some(Closed::Moving) {
                put(draft, &mount)?;
            }
            migration.begin(target, draft.now());
            migration.put(draft, mount.id)?;
        }

        let status = status(&mount, &migration);
        Ok(MigrationStatus { settings: config.map(settings::describe).or(status.settings), ..status })
    };
    context.write_with_response(decide, |status| respond(&START_MIGRATION_STEP, &MigrationResult::Status(status))).await
}

fn settings_unread() -> Finding {
    let text = "the store does not let Keyward read the engine's settings, so the mount would lose them, such as \
                `cas_required` and `max_versions`";
    Finding::new(HarmKind::Drops, text).remedy("give Keyward `read` on the engine's `config` there")
}

fn left_behind(mount: &Mount) -> Finding {
    let text = "the store has deleted versions or secrets that were not copied, and that would be lost with it";
    Finding::new(HarmKind::Erases, text).remedy(format!(
        "return with `keyward migrate switch -back {mount}`; `keyward migrate copy {mount}` then names them: undelete, \
         rename or destroy each, and switch again",
        mount = mount.path.trim_end_matches('/')
    ))
}

/// Checks that a mount's secrets are in an external store that supports migration.
fn check_store(mount: &Mount) -> Result<(), Refusal> {
    let quoted_path = quote(&mount.path);
    if let Some(resources) = mount.resources() {
        return Err(Refusal::malformed(format!(
            "mount {quoted_path} has {}s, and only KV secrets migrate",
            resources.noun
        )));
    }
    if mount.has_secrets() && mount.is_local() {
        return Err(Refusal::malformed(format!("the secrets of {quoted_path} are already stored locally")));
    }
    if mount.is_local() {
        return Err(Refusal::malformed(format!("mount {quoted_path} has no external store")));
    }
    Ok(())
}

/// Whether this server serves the mount's secrets. It does not need the engine, which a row that was just read lacks.
fn is_served_locally(mount: &Mount) -> bool {
    mount.kind == kv2::KIND || mount.kind == kv1::KIND
}

/// The mounts that can be switched back, as they were before their switch.
///
/// # Errors
/// Sealed, or a row cannot be read.
pub fn previous_mounts(worker: &Worker) -> Result<Vec<Arc<Mount>>, Refusal> {
    let tables = worker.tables()?;
    let migrations = row::all(worker)?;
    let previous = migrations.iter().filter_map(|(id, migration)| {
        let before = migration.before.as_ref()?;
        let mount = tables.mounts.by_id(*id)?;
        Some(Source::of(worker, mount, &before.kind).ok()?.mount)
    });
    Ok(previous.collect())
}

/// Whether the mount is about to be served by another store.
pub(crate) fn is_changing_stores(draft: &mut Draft<'_>, mount: Id) -> Result<bool, Refusal> {
    Ok(row::current(draft, mount)?
        .is_some_and(|migration| matches!(migration.state, State::Switching | State::Returning)))
}

/// Checks that the step is allowed in the current state.
fn check_transition(mount: &Mount, migration: &Migration, target: State) -> Result<(), Refusal> {
    let is_local = is_served_locally(mount);
    let reason = match (target, migration.state) {
        (State::Returning | State::Finishing, _) if migration.before.is_none() => {
            "the secrets of this mount did not come from another store, or switching back is no longer possible"
        }
        (State::Copying | State::Verifying | State::Switching | State::Cancelling, _) if is_local => {
            "the secrets of this mount are stored locally; `back` returns them to the store, `finish` gives up that option"
        }
        (State::Cancelling, State::None) => "nothing was copied",
        (State::Verifying | State::Switching, State::None | State::Copying | State::Cancelling) => {
            "not all secrets are copied yet"
        }
        (_, State::Cancelling | State::Finishing) => "what was copied is being removed; wait until that is done",
        _ => return Ok(()),
    };
    Err(Refusal::malformed(reason))
}

/// Removes a migration's bookkeeping rows, as many as `left` and the command allow. Returns whether all were removed.
///
/// # Errors
/// A row cannot be read.
pub fn forget(draft: &mut Draft<'_>, mount: Id, left: &mut usize) -> Result<bool, Refusal> {
    SecretStore::track_removals(draft, operator(mount), false)?;
    if !SecretStore::forget_removals(draft, operator(mount), left)?
        || !SecretStore::forget_baselines(draft, operator(mount), left)?
    {
        return Ok(false);
    }

    // The migration's own row goes last, so that an interrupted removal is resumed.
    external::remove_detached_settings(draft, mount)?;
    draft.remove(Table::Works, &row::key(mount))?;
    Ok(true)
}

/// The authorization for the secrets of a mount that is migrated.
#[expect(
    clippy::disallowed_methods,
    reason = "a caller with the right to `sys/mounts/<path>/migration` began each step"
)]
const fn operator(mount: Id) -> OperatorAuthorization {
    OperatorAuthorization::assume(mount)
}
