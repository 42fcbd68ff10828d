//! The answer to a question such as "is it clean?", "is it unused?" or "has it moved?".
//!
//! Put the question so that "yes" is the answer on which somebody stops looking. There is no default and no conversion from
//! `bool`, so code that skips an item or meets an error has to say which answer that is.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Yes, no or unknown, with the evidence. No text contains a secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[must_use]
pub enum Verdict {
    /// The claim holds. The text says what was examined, such as `the reads on 3 nodes`.
    Yes(String),
    /// The claim is false. The text says what was found.
    No(String),
    /// Nothing contradicts the claim, but these things were not examined.
    Unknown(Vec<Gap>),
}

/// Something that was not examined. It is displayed as one line.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = VerdictGap))]
pub struct Gap {
    /// The thing and the cause, such as `node b did not answer`.
    pub what: String,
    /// The command that settles it.
    pub command: String,
}

impl Verdict {
    /// An unknown with one gap.
    pub fn unknown(what: impl Into<String>, command: impl Into<String>) -> Self {
        Self::Unknown(vec![Gap::new(what, command)])
    }

    /// The result of a search that found nothing against the claim: yes only if it left no gap.
    pub fn unless(gaps: Vec<Gap>, examined: impl Into<String>) -> Self {
        if gaps.is_empty() { Self::Yes(examined.into()) } else { Self::Unknown(gaps) }
    }

    /// Whether both claims hold. One "no" decides, and "yes" needs both.
    pub fn and(self, other: Self) -> Self {
        match (self, other) {
            (no @ Self::No(_), _) | (_, no @ Self::No(_)) => no,
            (Self::Unknown(mut gaps), Self::Unknown(mut further)) => {
                further.retain(|gap| !gaps.contains(gap));
                gaps.append(&mut further);
                Self::Unknown(gaps)
            }
            (unknown @ Self::Unknown(_), Self::Yes(_)) | (Self::Yes(_), unknown @ Self::Unknown(_)) => unknown,
            (Self::Yes(first), Self::Yes(second)) => Self::Yes(format!("{first}, {second}")),
        }
    }

    /// Whether the claim is proven. The opposite is not "no".
    pub const fn is_yes(&self) -> bool {
        matches!(self, Self::Yes(_))
    }

    /// The gaps of an unknown.
    pub fn gaps(&self) -> &[Gap] {
        match self {
            Self::Unknown(gaps) => gaps,
            Self::Yes(_) | Self::No(_) => &[],
        }
    }
}

impl Gap {
    /// `command` is a whole command line, without backticks.
    pub fn new(what: impl Into<String>, command: impl Into<String>) -> Self {
        Self { what: what.into(), command: command.into() }
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: run `{}`", self.what, self.command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_two_proven_claims_give_a_yes() {
        let yes = || Verdict::unless(Vec::new(), "node a");
        let no = || Verdict::No("billing reads it".into());
        let unknown = || Verdict::unknown("node b did not answer", "keyward doctor");

        assert!(yes().and(yes()).is_yes());
        for (one, other, expected) in [
            (yes(), unknown(), unknown()),
            (unknown(), unknown(), unknown()),
            (unknown(), no(), no()),
            (yes(), no(), no()),
        ] {
            assert_eq!(one.clone().and(other.clone()), expected);
            assert_eq!(other.and(one), expected);
        }
    }
}
