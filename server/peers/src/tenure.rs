//! Since when this node leads.

use std::sync::{Mutex, PoisonError};

use keyward_model::Timestamp;
use keyward_raft::Leadership;

/// The term that this node led in last, and when that was first seen.
#[derive(Debug, Default)]
pub struct Tenure(Mutex<Option<(u64, Timestamp)>>);

impl Tenure {
    /// Since when this node leads, `None` if it does not. `now` counts where its term was not seen before, so this is called
    /// often enough.
    pub fn since(&self, leadership: Leadership, now: Timestamp) -> Option<Timestamp> {
        let mut seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !leadership.leads {
            return None;
        }
        match *seen {
            Some((term, since)) if term == leadership.term => Some(since),
            _ => {
                *seen = Some((leadership.term, now));
                Some(now)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_leads_since_it_was_first_seen_to_lead_in_its_term() {
        let tenure = Tenure::default();
        let at = |term, leads, now| tenure.since(Leadership { term, leader: None, leads }, Timestamp(now));
        assert_eq!(at(1, false, 5), None);
        assert_eq!([at(2, true, 6), at(2, true, 9)], [Some(Timestamp(6)); 2]);
        assert_eq!(at(3, false, 10), None);
        assert_eq!(at(4, true, 11), Some(Timestamp(11)));
    }
}
