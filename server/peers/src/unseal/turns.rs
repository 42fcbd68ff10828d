//! How often a member may ask for the root key.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

/// Questions of one member in one minute: one that gets nothing asks less and less often.
const PER_MINUTE_MAX: u32 = 12;

/// How often members asked in the minute that is.
#[derive(Debug, Default)]
pub struct Turns(Mutex<BTreeMap<u64, (i64, u32)>>);

impl Turns {
    /// Takes a turn; `false` if the member had too many.
    pub fn take(&self, member: u64, now_s: i64) -> bool {
        let mut turns = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let minute = now_s / 60;
        turns.retain(|_, (then, _)| *then == minute);
        let (_, count) = turns.entry(member).or_insert((minute, 0));
        *count += 1;
        *count <= PER_MINUTE_MAX
    }

    /// As in the next minute.
    #[doc(hidden)]
    pub fn forget(&self) {
        self.0.lock().unwrap().clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_has_so_many_turns_in_a_minute_and_the_others_theirs() {
        let turns = Turns::default();
        assert!((0..PER_MINUTE_MAX).all(|_| turns.take(1, 60)));
        assert!(!turns.take(1, 119) && turns.take(2, 119));
        assert!(turns.take(1, 120));
    }
}
