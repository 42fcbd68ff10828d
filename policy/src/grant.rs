//! A grant: a decision that its caller carries. What it allows, for how long and how often, and what becomes of it.
//!
//! Pure functions. The leader asks them inside the command that changes the grant, so that one order of changes holds for the
//! whole cluster: uses never decrease, the end never moves back, and what has ended stays ended.

use keyward_model::event::Ulid;
use keyward_model::{Id, Timestamp};
use serde::{Deserialize, Serialize};

/// Uses from another sender after which a grant is revoked.
const DRIFTS_MAX: u8 = 3;

/// A grant, as its row keeps it. The handle by which it is presented is not in it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Grant {
    /// `gr_…` without the prefix.
    pub id: Ulid,
    /// Whose it is.
    pub holder: Holder,
    /// Row key of the token that made it. Another one of the holder's may have fewer rights.
    #[serde(default)]
    pub made_with: [u8; 32],
    /// What may be done.
    pub action: String,
    /// The canonical URI of what it may be done with, key and version included.
    pub uri: String,
    /// What for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub purpose: Option<String>,
    /// Where it is good.
    pub audience: String,
    /// Thumbprint of the key that its sender must prove to hold.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jkt: Option<String>,
    /// Thumbprint of the client certificate that its sender must present (RFC 8705). Never set together with `jkt`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub x5t: Option<String>,
    /// When it was made.
    pub issued: Timestamp,
    /// When it ends.
    pub expires: Timestamp,
    /// Uses that it allows; `None` for any number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_uses: Option<u32>,
    /// Uses so far. Of a grant without a number of uses they are not counted.
    #[serde(default)]
    pub uses: u32,
    /// When it is decided anew.
    pub revalidate: Revalidate,
    /// Whether another one can be had for it.
    #[serde(default)]
    pub renewable: bool,
    /// The decision that it carries (`ev_…`).
    pub decision: String,
    /// The version of the rules that decided.
    pub policy_version: u64,
    /// How often somebody without its key presented it.
    #[serde(default)]
    pub drifts: u8,
    /// The request that made it with others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub batch: Option<String>,
    /// The run of a workflow that it is for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workflow_run: Option<String>,
    /// The step of that workflow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workflow_node: Option<String>,
    /// Somebody took it back, or a decision did.
    #[serde(default)]
    pub revoked: bool,
}

/// Whose a grant is. It ends with them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Holder {
    /// Every token of this entity.
    Entity(Id),
    /// The token with this row key, which stands for no entity.
    Token([u8; 32]),
}

/// When a grant is decided anew.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Revalidate {
    /// When something changed that it was decided by.
    #[default]
    OnChange,
    /// Also when so many seconds have passed.
    Interval(u32),
    /// At each use.
    EachUse,
}

/// Where a grant stands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Standing {
    /// It can be used.
    Active,
    /// All uses are taken.
    Exhausted,
    /// It was taken back.
    Revoked,
    /// Its time is up.
    Expired,
}

/// Bounds that a new decision puts on a grant.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bounds {
    /// Seconds from its beginning.
    pub ttl_s: u32,
    /// Uses, those so far included.
    pub max_uses: Option<u32>,
    /// When it is decided anew.
    pub revalidate: Revalidate,
}

impl Holder {
    /// By what the rows of one holder are found.
    pub fn group(&self) -> &[u8] {
        match self {
            Self::Entity(id) => &id.0,
            Self::Token(key) => key,
        }
    }
}

impl Revalidate {
    /// The stricter of two.
    #[must_use]
    pub fn stricter(self, other: Self) -> Self {
        match (self, other) {
            (Self::EachUse, _) | (_, Self::EachUse) => Self::EachUse,
            (Self::Interval(a), Self::Interval(b)) => Self::Interval(a.min(b)),
            (Self::Interval(s), Self::OnChange) | (Self::OnChange, Self::Interval(s)) => Self::Interval(s),
            (Self::OnChange, Self::OnChange) => Self::OnChange,
        }
    }

    /// As the API shows it.
    pub fn text(self) -> String {
        match self {
            Self::OnChange => "on_change".to_owned(),
            Self::Interval(seconds) => format!("interval:{seconds}"),
            Self::EachUse => "each_use".to_owned(),
        }
    }
}

impl Standing {
    /// As the API shows it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Exhausted => "exhausted",
            Self::Revoked => "revoked",
            Self::Expired => "expired",
        }
    }
}

impl Grant {
    /// Its public name: `gr_…`.
    pub fn name(&self) -> String {
        format!("gr_{}", String::from_utf8_lossy(&self.id.text()))
    }

    /// Where it stands.
    pub fn standing(&self, now: Timestamp) -> Standing {
        match () {
            () if self.revoked => Standing::Revoked,
            () if self.expires <= now => Standing::Expired,
            () if self.max_uses.is_some_and(|max| self.uses >= max) => Standing::Exhausted,
            () => Standing::Active,
        }
    }

    /// Uses that are left; `None` for any number.
    pub fn uses_left(&self) -> Option<u32> {
        self.max_uses.map(|max| max.saturating_sub(self.uses))
    }

    /// Seconds that it holds in all.
    pub fn ttl_s(&self) -> u64 {
        u64::try_from((self.expires.0 - self.issued.0) / 1_000_000_000).unwrap_or(0)
    }

    /// Takes a use.
    ///
    /// # Errors
    /// Where it stands, if it cannot be used.
    pub fn take(&mut self, now: Timestamp) -> Result<(), Standing> {
        match self.standing(now) {
            Standing::Active => {
                self.uses = self.uses.saturating_add(u32::from(self.max_uses.is_some()));
                Ok(())
            }
            standing => Err(standing),
        }
    }

    /// Takes it back, and says whether that changed anything.
    pub fn revoke(&mut self, now: Timestamp) -> bool {
        let ends = matches!(self.standing(now), Standing::Active | Standing::Exhausted);
        self.revoked |= ends;
        ends
    }

    /// Notes that somebody presented it without its key. The third time revokes it.
    pub fn drift(&mut self, now: Timestamp) {
        self.drifts = self.drifts.saturating_add(1);
        if self.drifts >= DRIFTS_MAX {
            self.revoke(now);
        }
    }

    /// Whether these bounds are stricter than what it has.
    pub fn exceeds(&self, bounds: &Bounds) -> bool {
        let mut narrowed = self.clone();
        narrowed.narrow(bounds);
        narrowed != *self
    }

    /// Puts it within bounds. Nothing ever widens it.
    pub fn narrow(&mut self, bounds: &Bounds) {
        self.expires = self.expires.min(self.issued.plus_seconds(i64::from(bounds.ttl_s)));
        self.max_uses = match (self.max_uses, bounds.max_uses) {
            (Some(a), Some(b)) => Some(a.min(b)),
            (a, b) => a.or(b),
        };
        self.revalidate = self.revalidate.stricter(bounds.revalidate);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SECOND: i64 = 1_000_000_000;

    fn grant(max_uses: Option<u32>) -> Grant {
        Grant {
            id: Ulid(7),
            holder: Holder::Entity(Id([1; 16])),
            made_with: [0; 32],
            action: "read".into(),
            uri: "keyward+kv2://secret/a".into(),
            purpose: None,
            audience: "keyward.secrets".into(),
            jkt: None,
            x5t: None,
            issued: Timestamp(0),
            expires: Timestamp(100 * SECOND),
            max_uses,
            uses: 0,
            revalidate: Revalidate::OnChange,
            renewable: false,
            decision: String::new(),
            policy_version: 0,
            drifts: 0,
            batch: None,
            workflow_run: None,
            workflow_node: None,
            revoked: false,
        }
    }

    #[test]
    fn a_grant_is_used_as_often_as_it_says() {
        let mut two = grant(Some(2));
        assert_eq!((two.take(Timestamp(1)), two.uses_left()), (Ok(()), Some(1)));
        assert_eq!((two.take(Timestamp(1)), two.uses_left()), (Ok(()), Some(0)));
        assert_eq!(two.take(Timestamp(1)), Err(Standing::Exhausted));
        assert_eq!(two.take(two.expires), Err(Standing::Expired));
        let mut any = grant(None);
        assert!((0..100).all(|_| any.take(Timestamp(1)).is_ok()));
        assert_eq!((any.uses, any.uses_left()), (0, None));
    }

    #[test]
    fn the_third_foreign_sender_ends_it() {
        let mut grant = grant(None);
        grant.drift(Timestamp(1));
        grant.drift(Timestamp(1));
        assert_eq!(grant.standing(Timestamp(1)), Standing::Active);
        grant.drift(Timestamp(1));
        assert_eq!(grant.standing(Timestamp(1)), Standing::Revoked);
    }

    #[derive(Clone, Copy, Debug)]
    enum Step {
        Take,
        Revoke,
        Drift,
        Narrow(u32, Option<u32>),
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            6 => Just(Step::Take),
            1 => Just(Step::Revoke),
            1 => Just(Step::Drift),
            1 => (0..200u32, proptest::option::of(0..6u32)).prop_map(|(ttl, uses)| Step::Narrow(ttl, uses)),
        ]
    }

    proptest! {
        #[test]
        fn nothing_widens_a_grant_and_no_end_is_undone(
            max in proptest::option::of(1..5u32),
            steps in proptest::collection::vec((0..60i64, step()), 0..24),
        ) {
            let (mut grant, mut now, mut taken) = (grant(max), Timestamp(0), 0u32);
            for (later, step) in steps {
                now = now.plus_seconds(later);
                let before = grant.clone();
                match step {
                    Step::Take => taken += u32::from(grant.take(now).is_ok()),
                    Step::Revoke => { grant.revoke(now); }
                    Step::Drift => grant.drift(now),
                    Step::Narrow(ttl_s, max_uses) => {
                        let bounds = Bounds { ttl_s, max_uses, revalidate: Revalidate::EachUse };
                        grant.narrow(&bounds);
                        prop_assert!(!grant.exceeds(&bounds));
                    }
                }
                prop_assert!(grant.expires <= before.expires && grant.uses >= before.uses);
                prop_assert!(max.is_none_or(|max| taken <= max && grant.max_uses.is_some_and(|now| now <= max)));
                if matches!(before.standing(now), Standing::Revoked | Standing::Expired) {
                    prop_assert_eq!(before.standing(now), grant.standing(now));
                    prop_assert_eq!(before.uses, grant.uses);
                }
            }
        }
    }
}
