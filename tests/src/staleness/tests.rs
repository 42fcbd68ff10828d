//! The checker accepts stale reads within the guarantees, and rejects a history that breaks any one of them.

use super::*;

const AGE_MAX: Duration = Duration::from_millis(1000);

fn ms(time: u64) -> Duration {
    Duration::from_millis(time)
}

/// A write at a voter that takes 10 ms. Its value is 100 more than its version.
fn write(version: u64, acknowledged: u64) -> Write {
    let (called, acknowledged) = (ms(acknowledged - 10), Some((ms(acknowledged), version)));
    Write { key: 1, value: 100 + version, called, acknowledged, through_replica: false }
}

/// A read that takes 10 ms.
fn read(version: u64, called: u64, age: u64) -> Read {
    let found = (version > 0).then_some((version, 100 + version));
    Read { key: 1, called: ms(called), returned: ms(called + 10), found, age: ms(age) }
}

fn broken(writes: &[Write], reads: &[Read]) -> Option<Guarantee> {
    History { writes: writes.to_vec(), reads: reads.to_vec() }.check(AGE_MAX).err().map(|(broken, _)| broken)
}

#[test]
fn read_may_lack_only_the_writes_within_its_age() {
    let writes = [write(1, 100), write(2, 500)];
    assert_eq!(broken(&writes, &[read(0, 300, 200), read(1, 700, 200), read(2, 900, 0)]), None);
    assert_eq!(broken(&writes, &[read(1, 700, 199)]), Some(Guarantee::StalenessBound));
    assert_eq!(broken(&writes, &[read(0, 101, 0)]), Some(Guarantee::StalenessBound));
    assert_eq!(broken(&writes, &[read(2, 2000, 1001)]), Some(Guarantee::AgeLimit));
    let history = History { writes: writes.to_vec(), reads: vec![read(1, 400, 200), read(1, 700, 200)] };
    assert_eq!(history.stale_reads(), 1);
}

#[test]
fn late_acknowledgement_of_an_older_version_hides_no_newer_one() {
    assert_eq!(broken(&[write(2, 100), write(1, 200)], &[read(1, 300, 0)]), Some(Guarantee::StalenessBound));
}

#[test]
fn no_age_excuses_a_missing_write_through_the_replica() {
    let writes = [write(1, 100), Write { through_replica: true, ..write(2, 500) }];
    assert_eq!(broken(&writes, &[read(1, 495, 900)]), None, "the write is still running");
    assert_eq!(broken(&writes, &[read(1, 501, 900)]), Some(Guarantee::ReadYourWrites));
}

#[test]
fn reads_do_not_go_back_unless_they_overlap() {
    let writes = [write(1, 100), write(2, 500)];
    assert_eq!(broken(&writes, &[read(2, 600, 900), read(1, 605, 900)]), None);
    assert_eq!(broken(&writes, &[read(1, 611, 900), read(2, 600, 900)]), Some(Guarantee::MonotonicReads));
}

#[test]
fn value_needs_a_write_that_may_have_happened() {
    let unknown = Write { acknowledged: None, ..write(1, 100) };
    assert_eq!(broken(&[unknown], &[read(0, 500, 0), read(1, 600, 0)]), None);
    for writes in
        [&[][..], &[write(1, 700)], &[Write { key: 2, ..write(1, 100) }], &[Write { value: 101, ..write(2, 600) }]]
    {
        assert_eq!(broken(writes, &[read(1, 600, 0)]), Some(Guarantee::WrittenValue), "{writes:?}");
    }
}

#[test]
fn keys_are_independent() {
    let writes = [Write { key: 0, ..write(5, 50) }, write(1, 100), Write { key: 2, ..write(7, 50) }];
    assert_eq!(broken(&writes, &[read(0, 70, 0), read(1, 200, 0)]), None);
}
