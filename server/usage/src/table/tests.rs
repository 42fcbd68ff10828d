use keyward_model::Id;

use super::*;

fn key(number: usize) -> SecretKey {
    SecretKey::of_id(Id((number as u128).to_le_bytes()))
}

fn read(version: u64, subject: &Subject, at: usize) -> Count {
    Count { version: version.into(), subject: subject.clone(), reads: 1, last_read: Timestamp(at as i64) }
}

/// The latest time at which a result admits a read.
fn latest((counts, lost_until): (Vec<Count>, Option<Timestamp>)) -> Option<i64> {
    counts.iter().map(|count| count.last_read).max().max(lost_until).map(|time| time.0)
}

#[test]
fn reads_add_up_by_version_and_subject() {
    let (mut table, web, job) = (Table::default(), Subject::named("web"), Subject::named("job"));
    for count in [read(1, &web, 9), read(1, &web, 5), read(2, &web, 6), read(1, &job, 7)] {
        table.add(key(1), count);
    }
    let (counts, lost_until) = table.of_secret(key(1));
    let found: Vec<_> = counts.iter().map(|c| (c.version.number, c.subject.name(), c.reads, c.last_read.0)).collect();
    assert_eq!((found, lost_until), (vec![(1, "web", 2, 9), (2, "web", 1, 6), (1, "job", 1, 7)], None));
    assert_eq!(latest(table.of_secret(key(2))), None);
}

#[test]
fn a_full_table_hides_no_read_and_does_not_affect_a_watched_version() {
    let (mut table, web) = (Table::default(), Subject::named("web"));
    table.add(key(0), read(7, &web, 1));
    table.watch(key(0), 7, Timestamp(1));
    let total = COUNTS_MAX + COUNTS_MAX / 2;
    for number in 1..total {
        table.add(key(number), read(1, &web, number + 1));
        assert!(table.len() <= COUNTS_MAX);
    }
    assert_eq!(table.len(), table.secrets.len());
    for number in (1..total).step_by(97) {
        assert!(latest(table.of_secret(key(number))) > Some(number as i64), "secret {number}");
    }
    assert!(table.of_secret(key(0)).0.is_empty());
    assert_eq!(latest(table.watch(key(0), 7, Timestamp(2))), Some(1));

    // A secret that returns to the table, or is watched late, may have had reads that were dropped.
    table.add(key(1), read(2, &web, total));
    assert!(latest(table.watch(key(1), 1, Timestamp(3))) >= Some(2));
    assert_eq!(table.of_secret(key(total - 1)).0.len(), 1);
}

#[test]
fn many_readers_of_a_new_version_do_not_affect_the_old_one_or_other_secrets() {
    let mut table = Table::default();
    table.add(key(1), read(7, &Subject::named("old"), 1));
    table.watch(key(1), 7, Timestamp(1));
    for number in 2..1000 {
        table.add(key(1), read(8, &Subject::named(&format!("token-{number}")), number));
        assert!(table.len() <= COUNTS_PER_SECRET_MAX);
    }
    assert!(table.of_secret(key(1)).1 > Some(Timestamp(500)));
    assert_eq!(latest(table.watch(key(1), 7, Timestamp(2))), Some(1));
    assert_eq!(latest(table.of_secret(key(2))), None);
}

#[test]
fn a_gap_applies_to_every_secret_and_survives_loading() {
    let (mut saved, mut table, web) = (Table::default(), Table::default(), Subject::named("web"));
    saved.add(key(1), read(1, &web, 1));
    table.add(key(1), read(1, &web, 4));
    table.add_gap(Timestamp(3));
    table.add_saved(saved);
    let (counts, lost_until) = table.watch(key(1), 1, Timestamp(5));
    assert_eq!((counts[0].reads, counts.len(), lost_until), (2, 1, Some(Timestamp(3))));
    assert_eq!(latest(table.of_secret(key(2))), Some(3));
}

#[test]
fn watches_are_bounded() {
    let mut table = Table::default();
    for number in 0..=WATCHES_MAX {
        table.watch(key(number), 1, Timestamp(number as i64));
    }
    assert!(table.watches.len() < WATCHES_MAX);
    assert!(table.watches.contains_key(&(key(WATCHES_MAX - 1), 1)));
}
