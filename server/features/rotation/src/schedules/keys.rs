//! Chooses the keys whose ages decide the schedule and the deadline of a secret.

use keyward_kv::keys::KeyChange;
use keyward_model::Timestamp;
use keyward_secrets::store::KeyAge;

use super::rows::Schedule;
use crate::rotation::{Rotation, State};

/// The deciding ages. A time that is not exact counts as the earliest possible one.
pub(super) struct OldestKeys {
    /// The change from which the schedule counts.
    pub(super) scheduled: KeyChange,
    /// The key from which the deadline counts, if it is older than the current version.
    pub(super) credential: Option<KeyAge>,
    /// Whether another key has changed since that one.
    pub(super) has_newer_key: bool,
}

impl OldestKeys {
    /// `written` is the time of the current version, and `last` the newest rotation.
    pub(super) fn of(mut keys: Vec<KeyAge>, scheduled: &[String], written: Timestamp, last: Option<&Rotation>) -> Self {
        // A rotation proves a change even after its versions are erased.
        if let Some(last) = last.filter(|last| last.entered(State::RollingBack).is_none())
            && let Some(promoted) = last.entered(State::Promoted)
        {
            for key in keys.iter_mut().filter(|key| last.keys.contains(&key.name)) {
                key.change.earliest = key.change.earliest.max(promoted).min(key.change.latest);
            }
        }

        let newest = keys.iter().map(|key| key.change.latest).max();
        let own = keys.iter().filter(|key| scheduled.contains(&key.name)).map(|key| key.change);
        let own = own.min_by_key(|change| change.earliest);

        // A setting that never changes must not make its secret overdue for good.
        keys.retain(|key| (key.is_credential || scheduled.contains(&key.name)) && key.change.earliest < written);
        let credential = keys.into_iter().min_by_key(|key| key.change.earliest);
        let oldest = credential.as_ref().map_or(KeyChange::at(written), |key| key.change);
        Self { scheduled: own.unwrap_or(oldest), credential, has_newer_key: newest > Some(oldest.latest) }
    }
}

/// The reason why a schedule must not generate values for a secret with these keys.
pub(super) fn reason_to_skip(schedule: &Schedule, keys: &[KeyAge]) -> Option<&'static str> {
    let named = &schedule.settings.keys;
    let is_rotated = |key: &KeyAge| if named.is_empty() { keys.len() == 1 } else { named.contains(&key.name) };
    if keys.iter().any(|key| key.is_structured && is_rotated(key)) {
        return Some("skipped, since a random text cannot replace a URL or PEM: give it a schedule with -paused");
    }
    // The failure of a start reports a damaged value, or a mistake in a secret's own schedule.
    if keys.is_empty() || !super::is_folder(&schedule.path) {
        return None;
    }

    let has_hook = schedule.settings.hooks.as_ref().is_some_and(|hooks| hooks.apply.is_some());
    match keys {
        _ if !named.iter().all(|name| keys.iter().any(|key| key.name == *name)) => {
            Some("skipped, since it lacks a key that was named: give it a schedule with -key or -paused")
        }
        _ if !named.is_empty() => None,
        [only] if only.is_password || has_hook => None,
        [_] => Some("skipped, since it is not plainly a password: give it a schedule with -key, a hook or -paused"),
        _ => Some("skipped, since it does not have exactly one key: give it a schedule with -key or -paused"),
    }
}
