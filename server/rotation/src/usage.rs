//! The remaining users of a rotation's old version.

use keyward_api::rotations::{Reader, Usage};
use keyward_core::error::Refusal;
use keyward_core::runtime::pause;

use crate::calls::describe;
use crate::rotation::{Rotation, State};
use crate::scope::Scope;
use crate::view::time;

/// A subject uses a version for this many seconds after it has read it.
const QUIET_S: i64 = 600;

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
    let (counts, connections) =
        tokio::join!(keyward_usage::watch(scope.worker, rotation.usage_key, rotation.from), connections);
    let (counts, now) = (counts?, scope.worker.app.barrier.now());
    let since = now.plus_seconds(-QUIET_S);
    let readers = counts.since(rotation.from, since).map(|reader| Reader {
        subject: reader.subject.clone(),
        reads: reader.reads,
        last_read: time(reader.last_read),
        seconds_ago: u64::try_from(now.seconds() - reader.last_read.seconds()).unwrap_or(0),
    });
    let mut usage = Usage { readers: readers.collect(), connections: 0, incomplete: counts.gaps_since(since) };
    match connections {
        Ok(connections) => usage.connections = connections,
        Err(refusal) => usage.incomplete.push(format!("the open connections are unknown: {}", describe(&refusal))),
    }
    Ok(Some(usage))
}
