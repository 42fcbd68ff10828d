//! Applies the given settings of a request to a stored schedule.

use keyward_api::schedules::{ScheduleRequest, Settings};
use keyward_api::{Null, parse_text};
use keyward_core::error::Refusal;
use serde_json::{Value, json};

use super::rows::Schedule;
use super::{NewSchedule, is_folder};

/// Completes a request with `changes` from `stored`, the schedules at its path.
pub(super) fn onto(mut new: NewSchedule, path: &str, stored: &[Schedule]) -> Result<NewSchedule, Refusal> {
    let Some(changes) = &new.changes else { return Ok(new) };

    // One further key gets a schedule of its own, so that the others keep theirs.
    if let (None, [named], false) = (&new.key, new.settings.keys.as_slice(), is_folder(path)) {
        let has_own = stored.iter().any(|it| it.key.as_ref() == Some(named));
        let has_others = stored.iter().any(|it| it.key.is_none() && it.settings.keys.iter().any(|key| key != named));
        new.key = (has_own || has_others).then(|| named.clone());
    }

    let own = stored.iter().find(|it| it.key == new.key);
    let shared = stored.iter().find(|it| new.key.as_ref().is_some_and(|key| it.settings.keys.contains(key)));
    let Some(before) = own.or(shared) else { return Ok(new) };

    let mut settings = merged(&before.settings, changes, &new.settings)?;
    if new.key.is_some() {
        settings.keys = new.settings.keys;
    }
    new.settings = settings;
    Ok(new)
}

/// `given` is the parsed form of `changes`, which also tells a member that is false or null from one that is left out.
fn merged(before: &Settings, changes: &Value, given: &Settings) -> Result<Settings, Refusal> {
    let mut kept = before.clone();
    if given.interval.is_some() || given.cron.is_some() {
        kept.interval = None;
        kept.cron = None;
    }
    if given.max_age.is_some() {
        kept.loosen = false;
    }
    if kept.generator.iter().chain(&given.generator).any(|it| it.policy.is_some()) && given.generator.is_some() {
        kept.generator = None;
    }

    let mut all = json!(kept);
    for (name, value) in changes.as_object().into_iter().flatten() {
        match (&mut all[name], value) {
            (Value::Object(members), Value::Object(changed)) if name != "window" => members.extend(changed.clone()),
            (member, _) => member.clone_from(value),
        }
    }

    let mut settings = parse_text::<ScheduleRequest>(&all.to_string(), Null::OnlyInOption)?.into_settings();
    settings.blackouts = kept.blackouts;
    settings.blackouts.extend(given.blackouts.iter().filter(|it| !before.blackouts.contains(it)).cloned());
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_given_members_change() {
        let [first, second] = ["0 0 * * SAT", "0 0 * * SUN"].map(|cron| json!({ "cron": cron, "duration": "1h" }));
        for (before, changes, after) in [
            (json!({ "interval": "1d", "paused": true }), json!({ "paused": false }), json!({ "interval": "1d" })),
            (json!({ "interval": "1d" }), json!({ "cron": "0 0 * * *" }), json!({ "cron": "0 0 * * *" })),
            (json!({ "max_age": "9d", "loosen": true }), json!({ "max_age": "1d" }), json!({ "max_age": "1d" })),
            (json!({ "interval": "1d", "window": first }), json!({ "window": null }), json!({ "interval": "1d" })),
            (
                json!({ "blackouts": [first], "hooks": { "apply": "a" } }),
                json!({ "blackouts": [second, first], "hooks": { "revoke": "b" } }),
                json!({ "blackouts": [first, second], "hooks": { "apply": "a", "revoke": "b" } }),
            ),
            (
                json!({ "generator": { "length": 20 } }),
                json!({ "generator": { "policy": "p" } }),
                json!({ "generator": { "policy": "p" } }),
            ),
        ] {
            let [before, given] = [&before, &changes].map(|it| serde_json::from_value::<Settings>(it.clone()).unwrap());
            assert_eq!(json!(merged(&before, &changes, &given).unwrap()), after);
        }
    }
}
