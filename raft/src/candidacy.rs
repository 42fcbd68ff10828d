//! A node's eligibility for leadership.

/// A node's eligibility for leadership, ordered from least to most eligible.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Candidacy {
    /// Must not lead: the node cannot serve requests, is about to be removed, or is shutting down.
    Barred,
    /// Leads only if no other node can: the node could serve only reads.
    Reluctant,
    /// Fully eligible.
    Willing,
}

impl Candidacy {
    /// Returns the wire encoding.
    pub(crate) fn encode(self) -> u8 {
        match self {
            Self::Barred => 0,
            Self::Willing => 1,
            Self::Reluctant => 2,
        }
    }

    /// Decodes another node's response, or returns `None` if it is invalid.
    pub(crate) fn decode(body: &[u8]) -> Option<Self> {
        [Self::Barred, Self::Reluctant, Self::Willing].into_iter().find(|known| *body == [known.encode()])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn candidacy_round_trips() {
        for candidacy in [Candidacy::Barred, Candidacy::Reluctant, Candidacy::Willing] {
            assert_eq!(Candidacy::decode(&[candidacy.encode()]), Some(candidacy));
        }
        assert_eq!(Candidacy::decode(&[3]), None);
        assert_eq!(Candidacy::decode(&[1, 1]), None);
        assert_eq!(Candidacy::decode(&[]), None);
    }
}
