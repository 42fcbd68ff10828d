//! The life of a credential: it works from its approval until it is revoked or used up, and at no other time.

use std::collections::BTreeSet;

use super::{Span, Verdict};

/// No access after a revocation or a denial.
pub(crate) const REVOCATION: &str = "revocation";
/// No use beyond the limit, and each use counted once.
pub(crate) const LIMIT: &str = "use-limit";
/// No access before an approval.
pub(crate) const APPROVAL: &str = "approval";
/// No denial without a cause.
pub(crate) const VALIDITY: &str = "validity";

/// The terms on which a credential was issued.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Terms {
    /// A noun, such as "token".
    pub(crate) kind: &'static str,
    /// The number of uses, if it is limited.
    pub(crate) limit: Option<u32>,
    /// Whether it works only after [`Fact::Approved`].
    pub(crate) needs_approval: bool,
    /// Whether it expires so soon that a clock jump can end it, on one node or on all.
    pub(crate) is_brief: bool,
}

/// The result of one request about a credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fact {
    /// A use succeeded. `left` is the number of remaining uses, if the response has it.
    Granted {
        left: Option<u32>,
    },
    /// A use was denied.
    Denied,
    /// A use disclosed nothing, and may have been counted.
    MaybeUsed,
    /// The server reported this number of uses.
    Counted(u32),
    Revoked,
    MaybeRevoked,
    Approved,
    MaybeApproved,
}

/// A fact and its request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Event {
    pub(crate) span: Span,
    pub(crate) fact: Fact,
    /// The idempotency key of a use. Uses with the same key count as one.
    pub(crate) key: Option<u64>,
}

impl Event {
    pub(crate) fn new(span: Span, fact: Fact) -> Self {
        Self { span, fact, key: None }
    }

    fn is_granted(&self) -> bool {
        matches!(self.fact, Fact::Granted { .. })
    }

    /// A node repeats a request with a key by itself, so a denial may follow an attempt that was counted.
    fn may_be_counted(&self) -> bool {
        self.is_granted() || self.fact == Fact::MaybeUsed || (self.fact == Fact::Denied && self.key.is_some())
    }
}

/// Judges the events of one credential whose issue was acknowledged before all of them.
///
/// Without `has_steady_clock`, brief credentials and idempotency keys may expire at any time.
pub(crate) fn check(terms: Terms, events: &[Event], has_steady_clock: bool, verdict: &mut Verdict) {
    let history = History { terms, events, has_steady_clock };
    for event in events {
        match event.fact {
            Fact::Granted { .. } | Fact::Denied => history.check_use(event, verdict),
            Fact::Counted(count) => history.check_count(event, count, verdict),
            _ => {}
        }
    }
    if let Some(limit) = terms.limit {
        history.check_limit(limit, verdict);
    }
}

struct History<'a> {
    terms: Terms,
    events: &'a [Event],
    has_steady_clock: bool,
}

impl History<'_> {
    fn check_use(&self, event: &Event, verdict: &mut Verdict) {
        let (kind, span) = (self.terms.kind, event.span);
        let ended = self.events.iter().find(|earlier| {
            earlier.span.precedes(span) && (earlier.fact == Fact::Revoked || self.is_final_denial(earlier))
        });
        if let Some(end) = ended {
            verdict.expect(REVOCATION, !event.is_granted(), || {
                format!("a {kind} worked ({span}) after {:?} ({})", end.fact, end.span)
            });
        }
        let may_precede = |facts: [Fact; 2]| self.not_after(span).any(|other| facts.contains(&other.fact));
        if self.terms.needs_approval && !may_precede([Fact::Approved, Fact::MaybeApproved]) {
            verdict.expect(APPROVAL, !event.is_granted(), || format!("a {kind} worked before its approval ({span})"));
        } else if event.is_granted() || self.is_final_denial(event) {
            let may_be_used_up = self.terms.limit.is_some_and(|limit| self.most_uses(span) >= limit);
            let holds = event.is_granted() || may_be_used_up || may_precede([Fact::Revoked, Fact::MaybeRevoked]);
            verdict.expect(VALIDITY, holds, || {
                format!("a {kind} was denied ({span}), though it was neither revoked nor used up: {}", self.uses())
            });
        }
    }

    fn check_count(&self, event: &Event, count: u32, verdict: &mut Verdict) {
        let least = self.events.iter().filter(|other| other.is_granted() && other.span.precedes(event.span)).count();
        let most = self.most_uses(event.span);
        verdict.expect(LIMIT, (least as u32..=most).contains(&count), || {
            format!(
                "a {} counts {count} uses ({}), not {least} to {most}: {}",
                self.terms.kind,
                event.span,
                self.uses()
            )
        });
    }

    fn check_limit(&self, limit: u32, verdict: &mut Verdict) {
        let granted: Vec<_> = self.events.iter().filter(|event| event.is_granted()).collect();
        let (mut remainders, mut keys) = (BTreeSet::new(), BTreeSet::new());
        let are_distinct = granted.iter().all(|event| {
            let is_new = match event.fact {
                Fact::Granted { left: Some(left) } => left < limit && remainders.insert(left),
                _ => true,
            };
            is_new && event.key.is_none_or(|key| keys.insert(key) || !self.has_steady_clock)
        });
        // A credential that was never used up says nothing about its limit.
        if granted.len() >= limit as usize || !are_distinct {
            verdict.expect(LIMIT, granted.len() <= limit as usize && are_distinct, || {
                format!(
                    "a {} for {limit} uses worked too often, or twice for one use: {}",
                    self.terms.kind,
                    self.uses()
                )
            });
        }
    }

    /// Whether this is a denial that only the end of the credential explains.
    fn is_final_denial(&self, event: &Event) -> bool {
        let is_approved =
            || self.events.iter().any(|other| other.fact == Fact::Approved && other.span.precedes(event.span));
        event.fact == Fact::Denied
            && (self.has_steady_clock || !self.terms.is_brief)
            && (!self.terms.needs_approval || is_approved())
    }

    /// The events that may have taken effect before `span` ended.
    fn not_after(&self, span: Span) -> impl Iterator<Item = &Event> {
        self.events.iter().filter(move |event| !span.precedes(event.span))
    }

    /// The most uses that can have been counted when `span` ended.
    fn most_uses(&self, span: Span) -> u32 {
        let mut keys = BTreeSet::new();
        let uses = self.not_after(span).filter(|event| event.may_be_counted());
        uses.filter(|event| event.key.is_none_or(|key| keys.insert(key) || !self.has_steady_clock)).count() as u32
    }

    fn uses(&self) -> String {
        let uses = self.events.iter().filter(|event| event.may_be_counted());
        format!("[{}]", uses.map(|event| format!("{:?} ({})", event.fact, event.span)).collect::<Vec<_>>().join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::Fact::{Approved, Counted, Denied, MaybeApproved, MaybeRevoked, MaybeUsed, Revoked};
    use super::*;

    const GRANTED: Fact = Fact::Granted { left: None };
    const UNLIMITED: Terms = Terms { kind: "token", limit: None, needs_approval: false, is_brief: false };
    const TWICE: Terms = Terms { limit: Some(2), ..UNLIMITED };

    fn events(facts: &[(u64, u64, Fact)]) -> Vec<Event> {
        facts.iter().map(|(called, returned, fact)| Event::new(Span::at(*called, *returned), *fact)).collect()
    }

    fn judge(terms: Terms, events: &[Event], has_steady_clock: bool) -> Verdict {
        let mut verdict = Verdict::default();
        check(terms, events, has_steady_clock, &mut verdict);
        verdict
    }

    fn broken(terms: Terms, facts: &[(u64, u64, Fact)]) -> Vec<&'static str> {
        judge(terms, &events(facts), true).broken()
    }

    #[test]
    fn rejects_access_after_a_revocation() {
        assert_eq!(broken(UNLIMITED, &[(1, 2, Revoked), (3, 4, GRANTED)]), [REVOCATION]);
        assert_eq!(broken(UNLIMITED, &[(1, 2, MaybeRevoked), (3, 4, Denied), (5, 6, GRANTED)]), [REVOCATION]);
        assert!(broken(UNLIMITED, &[(1, 3, Revoked), (2, 9, GRANTED), (4, 5, Denied)]).is_empty());
        assert!(broken(UNLIMITED, &[(1, 2, MaybeRevoked), (3, 4, GRANTED), (5, 6, Denied)]).is_empty());
    }

    #[test]
    fn rejects_a_use_beyond_the_limit() {
        let left = |left| Fact::Granted { left: Some(left) };
        assert_eq!(broken(TWICE, &[(1, 4, GRANTED), (2, 5, GRANTED), (3, 6, GRANTED)]), [LIMIT]);
        assert_eq!(broken(TWICE, &[(1, 4, left(1)), (2, 5, left(1))]), [LIMIT]);
        assert!(broken(TWICE, &[(1, 2, MaybeUsed), (3, 4, left(1)), (5, 6, left(0)), (7, 8, Denied)]).is_empty());
    }

    #[test]
    fn rejects_a_lost_or_doubled_count() {
        assert_eq!(broken(TWICE, &[(1, 2, GRANTED), (3, 4, Counted(0))]), [LIMIT]);
        assert_eq!(broken(TWICE, &[(1, 2, GRANTED), (3, 4, Counted(2))]), [LIMIT]);
        assert!(broken(TWICE, &[(1, 2, MaybeUsed), (3, 4, Counted(0)), (5, 6, Counted(1))]).is_empty());
    }

    #[test]
    fn uses_with_one_key_count_once() {
        let keyed = |facts: &[(u64, u64, Fact)]| -> Vec<_> {
            events(facts).into_iter().map(|event| Event { key: Some(7), ..event }).collect()
        };
        let twice = keyed(&[(1, 3, GRANTED), (2, 4, GRANTED)]);
        assert_eq!(judge(TWICE, &twice, true).broken(), [LIMIT]);
        assert!(judge(TWICE, &twice, false).holds());
        let counted = keyed(&[(1, 3, GRANTED), (2, 4, MaybeUsed), (5, 6, Counted(2))]);
        assert_eq!(judge(TWICE, &counted, true).broken(), [LIMIT]);
    }

    #[test]
    fn rejects_a_denial_without_a_cause() {
        assert_eq!(broken(UNLIMITED, &[(1, 2, Denied), (3, 4, Revoked)]), [VALIDITY]);
        assert_eq!(broken(TWICE, &[(1, 2, GRANTED), (3, 4, Denied)]), [VALIDITY]);
        assert!(broken(TWICE, &[(1, 2, GRANTED), (3, 4, MaybeUsed), (5, 6, Denied)]).is_empty());
        let expired_on_one_node = events(&[(1, 2, Denied), (3, 4, GRANTED)]);
        assert!(judge(Terms { is_brief: true, ..UNLIMITED }, &expired_on_one_node, false).holds());
        assert!(!judge(UNLIMITED, &expired_on_one_node, false).holds());
    }

    #[test]
    fn rejects_access_before_an_approval() {
        let terms = Terms { needs_approval: true, ..UNLIMITED };
        assert_eq!(broken(terms, &[(1, 2, GRANTED), (3, 4, Approved)]), [APPROVAL]);
        assert_eq!(broken(terms, &[(1, 2, Approved), (3, 4, Denied)]), [VALIDITY]);
        assert!(broken(terms, &[(1, 2, Denied), (3, 4, MaybeApproved), (5, 6, Denied), (7, 8, GRANTED)]).is_empty());
    }

    #[test]
    fn counts_only_the_cases_that_could_fail() {
        let idle = judge(TWICE, &events(&[(1, 2, GRANTED), (3, 4, Revoked)]), true);
        assert_eq!([REVOCATION, LIMIT, VALIDITY].map(|oracle| idle.cases(oracle)), [0, 0, 1]);
    }
}
