//! The result of evaluating rules.

use std::sync::Arc;

use keyward_model::Timestamp;

use crate::Origins;

/// The decision of the rules. If no rule permits or forbids, ACL policies decide.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Decision {
    /// The outcome.
    pub effect: Effect,
    /// IDs of the rules that determined the outcome.
    pub determining: Vec<Arc<str>>,
    /// IDs of the guards that would have denied in strict mode.
    pub would_deny: Vec<Arc<str>>,
    /// IDs of the rules that failed to evaluate and need fixing.
    pub errors: Vec<Arc<str>>,
    /// The strictest of each limit that the permitting rules put on a grant.
    pub terms: Terms,
    /// The obligations of the permitting rules.
    pub obligations: Vec<Obligation>,
    /// The names that a listing may show, if only `listParents` permits it.
    pub only_names: Option<Arc<[Arc<str>]>>,
    /// Whether every permitting rule has `keepRetention`.
    pub keeps_retention: bool,
    /// Whether every permitting rule has `keepControls`.
    pub keeps_controls: bool,
    /// The offline copies that the permitting rules allow.
    pub offline: Vec<OfflineTerms>,
    /// The number of rules and guards that the index could not exclude.
    pub candidates: u64,
    /// For a request without an address or a channel: those for which the decision may be more restrictive.
    pub origins: Option<Box<Origins>>,
}

impl Decision {
    /// Creates a decision to which no rule contributed.
    pub(crate) fn without_rules(effect: Effect) -> Self {
        Self {
            effect,
            determining: Vec::new(),
            would_deny: Vec::new(),
            errors: Vec::new(),
            terms: Terms::default(),
            obligations: Vec::new(),
            only_names: None,
            keeps_retention: false,
            keeps_controls: false,
            offline: Vec::new(),
            candidates: 0,
            origins: None,
        }
    }
}

impl Effect {
    /// Whether this denies the request, even if an ACL policy allows it.
    pub fn denies(self) -> bool {
        matches!(self, Self::Forbid | Self::PolicyError | Self::Schema)
    }
}

/// The outcome of a decision.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// A rule permits, and none forbids.
    Permit,
    /// A rule forbids.
    Forbid,
    /// No rule applies.
    NotApplicable,
    /// A rule failed to evaluate. Its result is unknown, so the request is denied.
    PolicyError,
    /// The request does not match the schema and is denied.
    Schema,
}

/// The limits that one permit with `offlineSeconds` puts on an offline copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OfflineTerms {
    /// The greatest age, in seconds.
    pub age_s: u32,
    /// The end of the permit.
    pub until: Option<Timestamp>,
}

impl OfflineTerms {
    /// The end of a copy that is made at the time `now`.
    pub fn end(self, now: Timestamp) -> Timestamp {
        now.plus_seconds(self.age_s.into()).min(self.until.unwrap_or(Timestamp::MAX))
    }
}

/// Limits on a grant.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Terms {
    /// Maximum TTL, in seconds.
    pub ttl_s: Option<u32>,
    /// Maximum number of uses.
    pub max_uses: Option<u32>,
    /// The revalidation mode.
    pub revalidate: Revalidate,
    /// Whether the grant can be renewed.
    pub renewable: bool,
}

impl Terms {
    /// Returns the stricter of each limit.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        let least = |one: Option<u32>, other: Option<u32>| one.into_iter().chain(other).min();
        Self {
            ttl_s: least(self.ttl_s, other.ttl_s),
            max_uses: least(self.max_uses, other.max_uses),
            revalidate: self.revalidate.and(other.revalidate),
            renewable: self.renewable && other.renewable,
        }
    }
}

impl Revalidate {
    /// Returns the stricter mode.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::EachUse, _) | (_, Self::EachUse) => Self::EachUse,
            (Self::Interval(one), Self::Interval(other)) => Self::Interval(one.min(other)),
            (Self::Interval(seconds), Self::OnChange) | (Self::OnChange, Self::Interval(seconds)) => {
                Self::Interval(seconds)
            }
            (Self::OnChange, Self::OnChange) => Self::OnChange,
        }
    }
}

/// The revalidation mode of a grant. Later variants are stricter.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub enum Revalidate {
    /// When an input of the decision changes.
    #[default]
    OnChange,
    /// On change, and also after this many seconds.
    Interval(u32),
    /// On every use.
    EachUse,
}

/// A requirement that a permit attaches to access.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Obligation {
    /// `custom`, `notification`, `step-up` …
    pub kind: String,
    /// The properties, as JSON.
    pub properties: String,
}
