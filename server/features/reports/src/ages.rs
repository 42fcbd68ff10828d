//! `stale`, `rotations` and `unowned`: the reports that need no counts.
//!
//! They walk through the selected secrets and use only stored metadata, not the counts of reads. An `Age` has the time
//! when a value last changed, its deadline and the state of its rotation.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use keyward_api::reports::{OwnerRotations, SecretAge, UnownedSecret};
use keyward_api::schedules::{Deadline, RotationStatus};
use keyward_core::error::Refusal;
use keyward_kv::{Resolution, Selector};
use keyward_model::Timestamp;
use keyward_rotation::schedules::{Age, Ages};

use crate::input::DAY_S;
use crate::output::{Encoded, Head, time};
use crate::selection::Selection;
use crate::walk::{State, Walk};

/// The values that have reached their maximum age, or with `since` those that were written before it.
pub(crate) async fn stale(selection: &Selection<'_>) -> Result<Encoded, Refusal> {
    let mut rows = Vec::new();
    let hidden = each(selection, |age| {
        if selection.since.map_or(age.is_stale, |since| age.changed < since) {
            rows.push(Box::new(row(age, selection.now)));
        }
    })
    .await?;
    head(selection, hidden)?.encode(rows, |a, b| by_deadline(a, b))
}

pub(crate) async fn by_secret(selection: &Selection<'_>) -> Result<Encoded, Refusal> {
    let mut rows = Vec::new();
    let hidden = each(selection, |age| rows.push(Box::new(row(age, selection.now)))).await?;
    let mut head = head(selection, hidden)?;
    // It lists every secret, whatever the period.
    head.summary.since = None;
    head.encode(rows, |a, b| by_deadline(a, b))
}

pub(crate) async fn by_owner(selection: &Selection<'_>) -> Result<Encoded, Refusal> {
    let mut owners = BTreeMap::<Option<String>, OwnerRotations>::new();
    let hidden = each(selection, |age| {
        let sum = owners.entry(age.deadline.owner).or_default();
        sum.secrets += 1;
        sum.scheduled += u64::from(age.is_scheduled);
        sum.rotated += u64::from(age.is_replacement && age.changed >= selection.start());
        *match age.deadline.rotation_status {
            RotationStatus::Ok => &mut sum.ok,
            RotationStatus::Due => &mut sum.due,
            RotationStatus::Overdue => &mut sum.overdue,
            RotationStatus::InProgress => &mut sum.in_progress,
            RotationStatus::Failed => &mut sum.failed,
        } += 1;
    })
    .await?;

    let rows: Vec<_> = owners.into_iter().map(|(owner, sum)| OwnerRotations { owner, ..sum }).collect();
    let head = head(selection, hidden)?;
    head.encode(rows, |a, b| (b.overdue + b.failed, b.owner.is_some()).cmp(&(a.overdue + a.failed, a.owner.is_some())))
}

/// Static roles are left out, since they cannot have an owner.
pub(crate) async fn unowned(selection: &Selection<'_>) -> Result<Encoded, Refusal> {
    let mut rows = Vec::new();
    Walk::new(selection)
        .visit_all(false, |secret| {
            if let State::Secret(record) = secret.state
                && let Resolution::Live(current) = record.resolve(Selector::Current, selection.now)
                && selection.admits(secret)?
                && secret.owner().is_none()
            {
                rows.push(Box::new(UnownedSecret {
                    secret: secret.name(),
                    classification: secret.classification(),
                    created: time(record.created),
                    last_rotated: time(current.created),
                }));
            }
            Ok(())
        })
        .await?;

    let head = Head::new(selection).with_skipped_mounts()?;
    head.encode(rows, |a, b| b.classification.cmp(&a.classification).then_with(|| a.secret.cmp(&b.secret)))
}

/// Visits the admitted secrets and static roles that have a current value, and counts the hidden ages.
async fn each(selection: &Selection<'_>, mut visit: impl FnMut(Age)) -> Result<u64, Refusal> {
    let mut hidden = 0;
    let mut ages = Ages::new(selection.worker)?;
    Walk::new(selection)
        .visit_all(true, |secret| {
            if selection.admits(secret)? {
                let age = match secret.state {
                    State::Secret(record) => {
                        ages.of(selection.caller, secret.mount, secret.path, record, &selection.fetched.borrow())?
                    }
                    State::Role(standing) => Age::of_role(secret.name(), standing),
                };
                if matches!(secret.state, State::Role(standing) if standing.due.is_none()) {
                    selection.unscheduled.set(selection.unscheduled.get() + 1);
                }
                hidden += u64::from(age.as_ref().is_some_and(|age| age.is_hidden));
                age.into_iter().for_each(&mut visit);
            }
            Ok(())
        })
        .await?;
    Ok(hidden)
}

fn head<'s, 'a>(selection: &'s Selection<'a>, hidden: u64) -> Result<Head<'s, 'a>, Refusal> {
    let mut head = Head::new(selection).with_skipped_mounts()?;
    if hidden > 0 {
        head.note(format!("secrets that may be older than shown, because you may write but not read them: {hidden}"));
    }
    Ok(head)
}

fn row(age: Age, now: Timestamp) -> SecretAge {
    let Deadline { path, owner, classification, rotation_status, last_rotated, deadline, next_rotation, error } =
        age.deadline;
    let age_days = u64::try_from((now.seconds() - age.changed.seconds()) / DAY_S).unwrap_or(0);

    SecretAge {
        secret: path,
        owner,
        classification,
        rotation_status,
        last_rotated,
        age_days,
        deadline,
        next_rotation,
        error,
    }
}

fn by_deadline(a: &SecretAge, b: &SecretAge) -> Ordering {
    (&a.deadline, &a.secret).cmp(&(&b.deadline, &b.secret))
}
