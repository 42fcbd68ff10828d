//! The accounts in a database after their leases have ended.

use std::collections::BTreeSet;

use super::Verdict;

pub(crate) const ORPHANS: &str = "orphaned-accounts";

/// Judges the accounts that are `present` in the database. The server has confirmed the revocation of those in `revoked`.
///
/// Any other account belongs to a short lease, or to a request without a response. It may be present until `is_overdue`.
pub(crate) fn check(present: &[String], revoked: &BTreeSet<String>, is_overdue: bool, verdict: &mut Verdict) {
    for account in revoked {
        verdict.expect(ORPHANS, !present.contains(account), || format!("`{account}` exists after its revocation"));
    }
    for account in present.iter().filter(|account| is_overdue && !revoked.contains(*account)) {
        verdict.expect(ORPHANS, false, || format!("`{account}` still exists, long after all leases have ended"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_a_revoked_or_overdue_account() {
        let holds = |present: &str, is_overdue| {
            let mut verdict = Verdict::default();
            check(&[present.to_owned()], &["revoked".to_owned()].into(), is_overdue, &mut verdict);
            verdict.holds()
        };
        assert!(holds("undisclosed", false) && !holds("undisclosed", true) && !holds("revoked", false));
    }
}
