//! The passwords of a rotated role: one that is in force opens the database, and a retired one does not.

use super::{Span, Verdict};

pub(crate) const OPENS: &str = "password-opens";
pub(crate) const RETIRED: &str = "password-retired";

/// An observation of one version of a role's password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fact {
    /// The server showed it as the current one, or as the former one of a rotation that is not complete.
    InForce,
    /// The server showed that the rotation which replaced it is complete.
    Retired,
    /// The database accepted it.
    Opened,
    /// The database refused it.
    Refused,
}

/// A fact and its request. Logins use only versions that were current before.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Event {
    pub(crate) span: Span,
    pub(crate) version: u64,
    pub(crate) fact: Fact,
}

/// Judges the events of one role.
///
/// A version that has left force never returns. One that is in force after a login was therefore in force during it.
pub(crate) fn check(role: &str, events: &[Event], verdict: &mut Verdict) {
    for login in events.iter().filter(|event| matches!(event.fact, Fact::Opened | Fact::Refused)) {
        let Event { span, version, fact } = *login;
        let all = |fact| events.iter().filter(move |event| event.version == version && event.fact == fact);
        if let Some(later) = all(Fact::InForce).find(|event| span.precedes(event.span)) {
            verdict.expect(OPENS, fact == Fact::Opened, || {
                format!(
                    "the database refused version {version} of `{role}` ({span}), which is in force ({})",
                    later.span
                )
            });
        }
        if let Some(earlier) = all(Fact::Retired).find(|event| event.span.precedes(span)) {
            verdict.expect(RETIRED, fact == Fact::Refused, || {
                format!(
                    "the database accepted version {version} of `{role}` ({span}), which is retired ({})",
                    earlier.span
                )
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Fact::{InForce, Opened, Refused, Retired};
    use super::*;

    fn broken(facts: &[(u64, Fact)]) -> Vec<&'static str> {
        let event = |(at, &(version, fact)): (u64, _)| Event { span: Span::at(2 * at, 2 * at + 1), version, fact };
        let mut verdict = Verdict::default();
        check("app", &(1..).zip(facts).map(event).collect::<Vec<_>>(), &mut verdict);
        verdict.broken()
    }

    #[test]
    fn rejects_a_lockout_and_a_retired_password_that_works() {
        assert_eq!(broken(&[(1, InForce), (1, Refused), (1, InForce)]), [OPENS]);
        assert_eq!(broken(&[(1, Retired), (1, Opened)]), [RETIRED]);
        assert!(broken(&[(1, InForce), (1, Opened), (1, Refused), (2, InForce), (1, Retired), (2, Opened)]).is_empty());
    }
}
