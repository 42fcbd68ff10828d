//! Checks codes within a command. The leader decides one command at a time, so a code is accepted once in the cluster,
//! and parallel guesses are all counted.

use std::sync::atomic::{AtomicU64, Ordering};

use keyward_api::error::Code as ErrorCode;
use keyward_api::mfa::{LOCKED, WRONG_CODE};
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::records::Entity;
use keyward_core::pipeline::context::Context;
use keyward_core::runtime::app::App;
use keyward_core::runtime::state::NodeState;
use keyward_model::Timestamp;
use keyward_model::event::EventKind;
use keyward_notifications::Notification;
use keyward_state::Draft;
use keyward_state::tenant::size::Allowance;

use super::config::Config;
use super::factors::{Code, Factors, Outcome};
use super::notify;

/// The values of the metric's label.
const OUTCOMES: [&str; 4] = ["success", "failure", "locked", "recovery_code"];

/// The outcome of the codes that a command checked, if it checked any.
#[derive(Default)]
pub(super) struct Attempt(Option<Outcome>);

/// Counts in the order of [`OUTCOMES`].
#[derive(Default)]
struct Counts([AtomicU64; 4]);

impl NodeState for Counts {
    fn is_shared() -> bool {
        true
    }
}

/// The number of attempts that this node decided, by outcome.
pub fn counts(app: &App) -> impl Iterator<Item = (&'static str, u64)> {
    OUTCOMES.into_iter().zip(app.state::<Counts>().0.each_ref().map(|count| count.load(Ordering::Relaxed)))
}

/// Like [`Context::write_step`], but a command that is refused for a wrong code is committed first, since it counts the
/// failure. An idempotency key is not stored: a retry would be told that such a request was done.
pub(super) async fn write<T>(
    context: &Context<'_>,
    mut decide: impl FnMut(&mut Draft<'_>, &mut Attempt) -> Result<T, Refusal>,
) -> Result<T, Refusal> {
    let kind = context.audit().borrow().kind;
    let object = context.audit().borrow().object;
    let describe = |kind, object| {
        context.update_audit(|audit| {
            audit.kind = kind;
            audit.object = object;
        });
    };

    let written = context.write_step(|draft| {
        describe(kind, object);
        let mut attempt = Attempt::default();
        match (decide(draft, &mut attempt), attempt.0) {
            (Err(refusal), outcome @ Some(Outcome::Wrong(_) | Outcome::Locked(_))) => {
                // The record of a command always says `success`. The refusal gets one of its own.
                describe(EventKind::SysConfig, Some("second factor failures"));

                // A full quota must not make guesses free.
                draft.allow(Allowance::Unlimited);
                Ok((Err(refusal), outcome))
            }
            (decided, outcome) => Ok((Ok(decided?), outcome)),
        }
    });

    let result = written.await.and_then(|(decided, outcome)| {
        let index = outcome.map(|outcome| match outcome {
            Outcome::Right => 0,
            Outcome::Wrong(_) => 1,
            Outcome::Locked(_) => 2,
            Outcome::RecoveryCode => 3,
        });
        if let Some(index) = index {
            context.worker.app.state::<Counts>().0[index].fetch_add(1, Ordering::Relaxed);
        }
        decided
    });

    if result.is_err() {
        describe(kind, object);
    }
    result
}

impl Attempt {
    /// Checks `codes` and writes the entity's row. Returns whether a recovery code was used.
    ///
    /// # Errors
    /// A code is wrong, or the entity is locked.
    pub(super) fn check(
        &mut self,
        draft: &mut Draft<'_>,
        config: &Config,
        (entity, factors): (&Entity, &mut Factors),
        codes: &[Code],
    ) -> Result<bool, Refusal> {
        let now = draft.wall_time();
        let outcome = factors.check(config, codes, now);
        if !matches!(outcome, Outcome::Locked(_)) {
            factors.put(draft, entity.id)?;
        }

        let result = match outcome {
            Outcome::Right => Ok(false),
            Outcome::RecoveryCode => {
                let used = Notification::new("mfa.recovery_code_used", "A recovery code was used");
                notify(draft, entity, used.field("codes_left", factors.recovery.left()))?;
                Ok(true)
            }
            Outcome::Wrong(None) => Err(wrong_code()),
            Outcome::Wrong(Some(until)) => {
                let title =
                    "A second factor is locked after wrong codes; its first factor may be known to somebody else";
                notify(draft, entity, Notification::new("mfa.locked", title).field("until", until.rfc3339()))?;
                Err(locked(until, now))
            }
            Outcome::Locked(until) => Err(locked(until, now)),
        };
        self.0 = Some(outcome);
        result
    }
}

/// The object in the audit record of a code that was accepted.
pub(super) fn audit_object(is_recovery_code: bool) -> Option<&'static str> {
    Some(if is_recovery_code { "recovery code" } else { "second factor" })
}

/// One text for a wrong code and a used one, so that a guess does not learn that it was right.
pub(super) fn wrong_code() -> Refusal {
    Refusal::forbidden_as(
        ErrorCode::MFA_CODE_WRONG,
        format!("{WRONG_CODE}: wait for the next one, and check the clock of your device"),
    )
}

fn locked(until: Timestamp, now: Timestamp) -> Refusal {
    let seconds = (until.seconds() - now.seconds()).max(1);
    Refusal::forbidden_as(
        ErrorCode::MFA_LOCKED,
        format!("{LOCKED}: try again in {seconds} seconds, or use a recovery code"),
    )
}
