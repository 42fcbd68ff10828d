//! A rotation in words.

use keyward_api::rotations::{Pending, Rotation, State, Strategy, Usage};
use keyward_model::text::{printable, quoted};

use super::wait::Goal;
use crate::shared::grants::display::moment;

/// The lines of `rotate status`.
pub(super) fn status(rotation: &Rotation) -> Vec<String> {
    let mut lines = vec![steps(rotation)];
    match rotation.state {
        State::Preparing | State::Completing | State::RollingBack => {}
        State::Ready => lines.push(result(rotation, Goal::Prepared)),
        State::Canary => {
            lines.push(result(rotation, Goal::Canary));
            let until = rotation.canary.as_ref().and_then(|canary| canary.until.as_deref());
            lines.extend(until.map(|until| format!("the canary lasts at least until {}", moment(until))));
            lines.extend(reports(rotation));
        }
        State::Promoted | State::OverlapDone => {
            if let Some(unused) = rotation.unused_sentence() {
                lines.push(unused);
                lines.extend(overlap(rotation));
            }
            lines.extend(users(rotation));
        }
        State::Completed => lines.push(completed(rotation)),
        State::RolledBack | State::Aborted | State::Failed => lines.push(state(rotation)),
    }

    lines.extend(rotation.offline_copies.iter().map(|copy| printable(copy)));
    if rotation.pending.is_some() {
        lines.push(activity(rotation));
    }
    if !rotation.state.is_final() {
        lines.extend(rotation.error.as_deref().map(|error| format!("error: {}", printable(error))));
    }

    if rotation.overdue {
        lines.extend(rotation.deadline.as_deref().map(|deadline| format!("overdue since {}", moment(deadline))));
    }
    lines
}

/// The result of a step that is done.
pub(super) fn result(rotation: &Rotation, goal: Goal) -> String {
    let from = rotation.from_version;
    let new = new_version(rotation);
    let to = rotation.to_version.map_or_else(|| new.clone(), |version| version.to_string());
    let was_promoted = rotation.entered(State::Promoted).is_some();
    let kept = rotation.current_version.unwrap_or(from);
    let current = rotation.current_version.map_or_else(|| new.clone(), |number| format!("version {number}"));
    // After an edit, the rotation does not know which version was current before this step.
    let is_edited = rotation.current_version.is_some();

    match (goal, rotation.state) {
        (Goal::Completed, _) => format!("version {from} is retired; {current} is current"),
        (Goal::RolledBack | Goal::Aborted, _) if was_promoted => match rotation.strategy {
            Strategy::ProviderManaged => format!("{new} is withdrawn; a further version has the old value again"),
            _ if is_edited => format!("{new} is withdrawn; {current} is current"),
            _ => format!("current: {to} → {from}"),
        },
        (Goal::RolledBack | Goal::Aborted, _) => format!("{new} is withdrawn; version {kept} stays current"),
        (_, State::Canary) => format!("{new} is pending; readers of the alias `next` get it now"),
        (_, State::Ready) => {
            format!("{new} is pending; `keyward rotate promote {}` makes it current", argument(rotation))
        }
        _ if is_edited => format!("version {from} is replaced; {current} is current"),
        _ => format!("current: {from} → {to}"),
    }
}

/// A rotation that was completed earlier. Its version may no longer be current.
pub(super) fn completed(rotation: &Rotation) -> String {
    let end = rotation.destroy_at.as_ref().map(|at| format!(", and will be destroyed at {at}")).unwrap_or_default();
    format!("version {} is retired{end}; {} replaced it", rotation.from_version, new_version(rotation))
}

/// The state of a rotation, with its cause if it has one.
pub(super) fn state(rotation: &Rotation) -> String {
    let state = match rotation.state {
        State::Failed => "has failed".to_owned(),
        State::RolledBack => "was rolled back".to_owned(),
        State::Aborted => "was aborted".to_owned(),
        State::RollingBack => "is being rolled back".to_owned(),
        other => format!("is in the state `{}`", other.name()),
    };
    let ending = rotation.history.iter().filter(|entry| entry.state.is_final() || entry.state == State::RollingBack);
    let cause = rotation.error.as_deref().or_else(|| ending.rev().find_map(|entry| entry.reason.as_deref()));
    format!("the rotation {state}{}", cause.map(|cause| format!(": {}", printable(cause))).unwrap_or_default())
}

/// The work that the server is doing for a rotation.
pub(super) fn activity(rotation: &Rotation) -> String {
    let Some(mut sentence) = rotation.pending_sentence() else { return state(rotation) };
    sentence.extend(rotation.next_attempt().map(|time| format!(" (next attempt at {})", moment(time))));
    if rotation.pending.as_ref().is_some_and(Pending::waits_for_users) {
        sentence += &format!("; to revoke it now, run `keyward rotate rollback {} -force -reason=TEXT`", rotation.id);
    }
    printable(&sentence)
}

/// The sum of the canary's reports, if there are or must be any.
pub(super) fn reports(rotation: &Rotation) -> Option<String> {
    let canary = rotation.canary.as_ref().filter(|canary| canary.reports > 0 || canary.reports_required > 0)?;
    let ok = canary.ok;
    let errors = canary.errors;
    let reports = canary.reports;
    let required = canary.reports_required;
    Some(format!("reports: {ok} ok, {errors} failed; readers that reported: {reports} ({required} required)"))
}

/// The reasons why a promoted rotation cannot be completed yet.
pub(super) fn obstacles(rotation: &Rotation) -> Vec<String> {
    users(rotation).into_iter().chain(overlap(rotation)).collect()
}

/// The flag that waits for the obstacles, with the time that a recent read needs.
pub(super) fn advice_to_wait(rotation: &Rotation) -> &'static str {
    if rotation.usage.as_ref().is_some_and(Usage::has_recent_reader) {
        "a read counts as a use for 10 minutes; to wait for that: -wait=11m"
    } else {
        "to wait: -wait=DURATION"
    }
}

/// The known and possible users of the old version. Empty only if it is certain that there are none.
fn users(rotation: &Rotation) -> Vec<String> {
    let gaps = rotation.usage.iter().flat_map(|usage| usage.gaps(&argument(rotation)));
    let lines = rotation.holders().into_iter().chain(gaps.map(|gap| format!("incomplete: {gap}")));
    lines.map(|line| printable(&line)).collect()
}

fn overlap(rotation: &Rotation) -> Option<String> {
    if rotation.state != State::Promoted {
        return None;
    }
    let until = rotation.overlap_until.as_deref()?;
    Some(format!("the overlap lasts until {}", moment(until)))
}

/// A name that means only this rotation in a command.
fn argument(rotation: &Rotation) -> String {
    let name = match rotation.keys.first() {
        _ if rotation.concurrent.is_empty() => rotation.path.clone(),
        Some(key) => format!("{}#{key}", rotation.path),
        None => rotation.id.clone(),
    };
    quoted(&printable(&name))
}

fn new_version(rotation: &Rotation) -> String {
    rotation.to_version.map_or_else(|| "the new version".to_owned(), |version| format!("version {version}"))
}

/// The steps in one line: ✓ done, … in progress, – skipped, ✗ the end of a rotation that was not completed.
fn steps(rotation: &Rotation) -> String {
    let entered = |state| rotation.state == state || rotation.entered(state).is_some();
    let is_promoted = entered(State::Promoted);
    let is_completing = entered(State::Completing) || entered(State::Completed);

    let mark = |is_done: bool, running: &[State], is_skipped: bool| match () {
        () if is_done => " ✓",
        () if running.contains(&rotation.state) => " …",
        () if is_skipped => " –",
        () => "",
    };
    let steps = [
        ("prepared", mark(entered(State::Ready) || entered(State::Canary) || is_promoted, &[State::Preparing], false)),
        ("canary", mark(entered(State::Canary) && is_promoted, &[State::Canary], is_promoted)),
        ("promoted", mark(is_promoted, &[], false)),
        ("overlap", mark(entered(State::OverlapDone), &[State::Promoted], is_completing)),
        ("complete", mark(entered(State::Completed), &[State::OverlapDone, State::Completing], false)),
    ];

    let end = match rotation.state {
        State::RollingBack => Some("rolling back …"),
        State::RolledBack => Some("rolled back ✗"),
        State::Aborted => Some("aborted ✗"),
        State::Failed => Some("failed ✗"),
        _ => None,
    };
    let shown = steps.into_iter().filter(|(_, mark)| end.is_none() || !mark.is_empty());
    shown.map(|(name, mark)| format!("{name}{mark}")).chain(end.map(str::to_owned)).collect::<Vec<_>>().join("  ")
}

#[cfg(test)]
mod tests {
    use keyward_api::readers::Holder;
    use keyward_api::rotations::State::*;
    use keyward_api::rotations::{Reader, Transition};

    use super::*;

    fn after(states: &[State]) -> Rotation {
        let history = states.iter().map(|state| Transition { state: *state, ..Transition::default() }).collect();
        Rotation {
            state: *states.last().unwrap(),
            history,
            from_version: 7,
            path: "secret/a".into(),
            to_version: Some(8),
            ..Rotation::default()
        }
    }

    #[test]
    fn steps_show_what_was_done_and_skipped() {
        for (states, line) in [
            (&[Preparing][..], "prepared …  canary  promoted  overlap  complete"),
            (&[Preparing, Ready, Canary], "prepared ✓  canary …  promoted  overlap  complete"),
            (&[Ready, Promoted, OverlapDone], "prepared ✓  canary –  promoted ✓  overlap ✓  complete …"),
            (&[Ready, Canary, Promoted, Completed], "prepared ✓  canary ✓  promoted ✓  overlap –  complete ✓"),
            (&[Ready, Canary, Promoted, RolledBack], "prepared ✓  canary ✓  promoted ✓  rolled back ✗"),
            (&[Preparing, Failed], "failed ✗"),
        ] {
            assert_eq!(steps(&after(states)), line);
        }
    }

    #[test]
    fn a_result_calls_only_a_version_current_that_is_or_was() {
        let undone = || after(&[Ready, Promoted, RolledBack]);
        assert_eq!(result(&undone(), Goal::RolledBack), "current: 8 → 7");

        let edited = Rotation { current_version: Some(10), ..undone() };
        assert_eq!(result(&edited, Goal::RolledBack), "version 8 is withdrawn; version 10 is current");

        let external = Rotation { strategy: Strategy::ProviderManaged, ..undone() };
        assert!(result(&external, Goal::RolledBack).ends_with("a further version has the old value again"));

        let merged = Rotation { to_version: Some(10), current_version: Some(10), ..after(&[Ready, Promoted]) };
        assert_eq!(result(&merged, Goal::Promoted), "version 7 is replaced; version 10 is current");
    }

    #[test]
    fn the_advice_after_a_recent_read_names_the_minutes() {
        for (seconds_ago, flag) in [(40, "-wait=11m"), (3_600, "-wait=DURATION")] {
            let usage = Usage { readers: vec![Reader { seconds_ago, ..Reader::default() }], ..Usage::default() };
            let advice = advice_to_wait(&Rotation { usage: Some(usage), ..after(&[Ready, Promoted]) });
            assert!(advice.ends_with(flag), "{advice}");
        }
    }

    #[test]
    fn a_failed_call_names_its_next_attempt_in_whole_seconds() {
        let next_attempt = "2030-01-02T03:04:05.678Z".to_owned();
        let pending = Pending { call: "apply".into(), failures: 1, next_attempt, cause: Some("it is down".into()) };
        assert_eq!(
            activity(&Rotation { pending: Some(pending), ..after(&[Preparing]) }),
            "applying the new credential: it is down (next attempt at 2030-01-02T03:04:05Z)"
        );
    }

    #[test]
    fn the_old_version_is_called_unused_only_if_that_is_known() {
        let lines = |usage| status(&Rotation { usage, ..after(&[Ready, Promoted]) })[1..].join("\n");
        assert_eq!(lines(Some(Usage::default())), "nobody has used version 7 in the last 10 minutes");
        assert!(lines(None).starts_with("the users of version 7 are shown"));
        let incomplete = vec!["node `b` did not answer".to_owned()];
        assert_eq!(
            lines(Some(Usage { incomplete, ..Usage::default() })),
            "incomplete: node `b` did not answer: run `keyward rotate complete secret/a -wait=20m`"
        );
        let subject = "approle role web".into();
        let clients = vec!["go/0.14.0".into(), "python/0.14.0".into()];
        let holders = vec![Holder { version: 7, subject, instances: 3, clients, seconds_ago: 12, ..Holder::default() }];
        assert_eq!(
            lines(Some(Usage { holders, ..Usage::default() })),
            "version 7 is cached by web (3 instances; go/0.14.0, python/0.14.0; last report 12 s ago)"
        );
        let readers = vec![Reader { subject: "web".into(), seconds_ago: 40, moved: true, ..Reader::default() }];
        assert_eq!(
            lines(Some(Usage { readers, ..Usage::default() })),
            "moved to version 8: web (last read of version 7 40 s ago)"
        );
        let readers = vec![Reader { subject: "approle role web".into(), seconds_ago: 40, ..Reader::default() }];
        assert_eq!(
            lines(Some(Usage { readers, connections: 2, ..Usage::default() })),
            "still on version 7: web (last read 40 s ago)\nstill on version 7: 2 database connections"
        );
    }
}
