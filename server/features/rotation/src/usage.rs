//! The remaining users of a rotation's old version.

use keyward_api::directory::short_name;
use keyward_api::readers::Holder;
use keyward_api::rotations::{Reader, Usage};
use keyward_core::error::{Problem, Refusal};
use keyward_core::runtime::pause;
use keyward_model::Timestamp;
use keyward_usage::{OldValue, holders};

use crate::calls::describe;
use crate::rotation::{Rotation, State};
use crate::scope::Scope;
use crate::view::time;

/// A read of the old version that is later than this after the promotion has asked for that version.
const IN_FLIGHT_S: i64 = 5;
/// Most holders that a refusal names.
const HOLDERS_NAMED_MAX: usize = 3;

/// Asks all nodes and the target. `None` unless the rotation is between promotion and completion.
///
/// # Errors
/// The members cannot be read from the state.
pub async fn of(scope: &Scope<'_>, rotation: &Rotation) -> Result<Option<Usage>, Refusal> {
    if !matches!(rotation.state, State::Promoted | State::OverlapDone) {
        return Ok(None);
    }
    let connections = async {
        pause::ensure_resumed(scope.worker)?;
        scope.target().connections(scope, rotation).await
    };

    // Edits before the promotion have left the old values in several versions.
    let candidates = rotation.from..=rotation.to.unwrap_or(0).max(rotation.from);
    let versions: Vec<_> = candidates.filter(|number| rotation.replaces(*number)).collect();
    let old = OldValue {
        key: rotation.usage_key,
        mount: rotation.mount,
        path: &rotation.path,
        versions: &versions,
        created: Timestamp(i64::MIN),
    };
    let (users, connections) = tokio::join!(old.users(scope.worker), connections);
    let users = users?;

    let now = scope.worker.app.barrier.now();
    let promoted = rotation.entered(State::Promoted).unwrap_or(now);
    let is_of_new_value = |read: &keyward_usage::Reader| {
        rotation.to.is_some_and(|to| read.version.number >= to) && read.last_read >= promoted
    };
    let has_moved = |old: &keyward_usage::Reader| {
        old.last_read <= promoted.plus_seconds(IN_FLIGHT_S)
            && users.reads_after(old).any(is_of_new_value)
            && users.holders.iter().all(|holder| holder.subject != old.subject)
    };
    let readers = users.readers.iter().map(|reader| Reader {
        moved: has_moved(reader),
        subject: reader.subject.clone(),
        reads: reader.reads,
        last_read: time(reader.last_read),
        seconds_ago: u64::try_from(now.seconds() - reader.last_read.seconds()).unwrap_or(0),
    });
    let readers: Vec<_> = readers.collect();

    let mut usage = Usage {
        readers,
        incomplete: users.gaps,
        holders: users.holders.into_iter().map(|holder| show_holder(holder, now)).collect(),
        connections: 0,
    };
    match connections {
        Ok(connections) => usage.connections = connections,
        Err(refusal) => usage.incomplete.push(format!("the open connections are unknown: {}", describe(&refusal))),
    }
    Ok(Some(usage))
}

/// A holder as the API shows it.
pub fn show_holder(holder: holders::Holder, now: Timestamp) -> Holder {
    let holders::Holder { version, subject, instances, clients, last_report } = holder;
    let seconds_ago = u64::try_from(now.seconds() - last_report.seconds()).unwrap_or(0);
    Holder { version, subject, instances, clients, last_report: time(last_report), seconds_ago }
}

/// The refusal of a completion that names the holders of the old version, if there are any.
pub(crate) fn refusal_for_holders(usage: &Usage) -> Option<Refusal> {
    let version = usage.holders.first()?.version;
    let name = |holder: &Holder| {
        format!(
            "{} ({} instance{})",
            short_name(&holder.subject),
            holder.instances,
            if holder.instances == 1 { "" } else { "s" }
        )
    };
    let mut names = usage.holders.iter().take(HOLDERS_NAMED_MAX).map(name).collect::<Vec<_>>().join(", ");
    if usage.holders.len() > HOLDERS_NAMED_MAX {
        names = format!("{names} and {} more", usage.holders.len() - HOLDERS_NAMED_MAX);
    }
    let text = format!("version {version} is still cached by {names}: wait, or use `force` with a reason");
    Some(Refusal::Described(Problem::ROTATION_STATE_CONFLICT, text.into()))
}
