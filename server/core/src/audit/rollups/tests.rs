use keyward_model::SeededEntropy;

use super::*;

fn key(resource: usize) -> RollupKey {
    RollupKey {
        tenant: None,
        event: EventKind::Listed,
        subject: ("entity", "web".into()),
        resource_ref: Some(format!("rr1.1.{resource}")),
    }
}

/// Writes to a disk with space for `appends` appends. Returns the sum of the written counts.
fn write(rollups: &Rollups, mut appends: usize) -> (u64, Result<(), JournalError>) {
    let mut sum = 0;
    let written = rollups.write(Timestamp(0), &SeededEntropy::new(1), |records| {
        appends = appends.checked_sub(1).ok_or(JournalError::Full)?;
        sum += records.iter().map(|it| it.details.as_ref().unwrap().rollup.as_ref().unwrap().count).sum::<u64>();
        Ok(())
    });
    (sum, written)
}

#[test]
fn a_full_table_counts_only_known_keys() {
    let rollups = Rollups::default();
    assert!((0..PENDING_ROLLUPS_MAX).all(|resource| rollups.count(key(resource)).is_some()));
    assert!(rollups.count(key(PENDING_ROLLUPS_MAX)).is_none());
    assert!(rollups.count(key(0)).is_some());
    assert!(rollups.count(RollupKey { event: EventKind::SecretPermit, ..key(0) }).is_none());
    let counted = PENDING_ROLLUPS_MAX as u64 + 1;
    assert_eq!(rollups.totals().map(|(_, total)| total).sum::<u64>(), counted);
    assert_eq!(write(&rollups, usize::MAX).0, counted);
    assert!(rollups.count(key(PENDING_ROLLUPS_MAX)).is_some());
}

#[test]
fn a_full_disk_loses_no_count_and_suspends_sampling() {
    let rollups = Rollups::default();
    assert!((0..1800).all(|n| rollups.count(key(n % 600)).is_some()));
    let (before, failed) = write(&rollups, 1);
    assert!(before > 0 && failed.is_err());
    assert!(rollups.count(key(0)).is_none());
    let (after, written) = write(&rollups, usize::MAX);
    assert!(written.is_ok());
    assert_eq!(before + after, 1800);
    assert!(rollups.count(key(0)).is_some());
}

#[test]
fn events_counted_during_a_write_go_to_the_next() {
    let rollups = Rollups::default();
    rollups.count(key(0)).unwrap();
    let failed = rollups.write(Timestamp(0), &SeededEntropy::new(1), |_| {
        rollups.count(key(0)).unwrap();
        Err(JournalError::Full)
    });
    assert!(failed.is_err());
    assert_eq!(write(&rollups, 1).0, 2);
}
