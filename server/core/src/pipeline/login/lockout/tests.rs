use keyward_model::SeededEntropy;

use super::*;
use crate::tables::lock_rules::LockRules;

fn key(source: [u8; 4], name: u8) -> Key {
    Key { source: party(IpAddr::from(source)), name: Id([name; 16]) }
}

const HERE: [u8; 4] = [192, 0, 2, 1];
const THERE: [u8; 4] = [192, 0, 2, 2];

#[test]
fn five_failures_lock_name_for_source() {
    let keyring = Keyring::generate(Id::ZERO, Timestamp(0), &SeededEntropy::new(1));
    let mount = Mount::identity(&keyring);
    let (failures, now) = (Failures::default(), Timestamp(0).plus_seconds(1_000_000));
    let wrong = |key, at: Timestamp| failures.note(&mount, key, "ann", at);
    for _ in 0..4 {
        wrong(key(HERE, 1), now);
    }
    assert!(!failures.is_locked(&mount, key(HERE, 1), now) && failures.locked(now).is_empty());
    wrong(key(HERE, 1), now);
    assert!(failures.is_locked(&mount, key(HERE, 1), now.plus_seconds(899)));
    assert!(!failures.is_locked(&mount, key(HERE, 1), now.plus_seconds(900)), "the lock expires");
    assert!(!failures.is_locked(&mount, key(THERE, 1), now), "another source is not locked out");
    assert!(!failures.is_locked(&mount, key(HERE, 2), now), "nor is another name");
    assert_eq!(failures.locked(now), [Locked { mount: mount.id, name: "ann".into() }]);
    // The count restarts after the lock expires.
    wrong(key(HERE, 1), now.plus_seconds(900));
    assert!(!failures.is_locked(&mount, key(HERE, 1), now.plus_seconds(900)));

    for second in [0, 900, 1800, 2700, 3600] {
        wrong(key(THERE, 3), now.plus_seconds(second));
        assert!(!failures.is_locked(&mount, key(THERE, 3), now.plus_seconds(second)), "they are too far apart");
    }
    let locked = Key { name: digest(&keyring, mount.id, "bob"), ..key(HERE, 0) };
    wrong(locked, now);
    failures.unlock(&keyring, mount.id, "bob");
    assert!(!failures.lock().contains_key(&locked));
    failures.forget(key(HERE, 1));
    failures.forget(key(THERE, 3));
    assert!(failures.lock().is_empty());

    let rules = LockRules { threshold: 2, duration_s: 10, ..LockRules::default() };
    let strict = Mount { lockout: Some(rules), ..Mount::clone(&mount) };
    failures.note(&strict, key(HERE, 1), "ann", now);
    failures.note(&strict, key(HERE, 1), "ann", now);
    assert!(failures.is_locked(&strict, key(HERE, 1), now.plus_seconds(9)));
    assert!(!failures.is_locked(&strict, key(HERE, 1), now.plus_seconds(10)));
    let lax = Mount { lockout: Some(LockRules { disabled: true, ..LockRules::default() }), ..strict };
    assert!(!failures.is_locked(&lax, key(HERE, 1), now));
}

#[test]
fn flood_of_names_evicts_entries_of_same_source() {
    let mut counts = BTreeMap::new();
    let count = || Count { mount: Id::ZERO, wrong: 1, over: Timestamp(0), locked: None };
    for name in 0..100 {
        counts.insert(key(HERE, name), count());
    }
    counts.insert(key([10, 0, 0, 1], 1), count());
    counts.insert(key([250, 0, 0, 1], 1), count());
    for name in 100..199 {
        make_room(&mut counts, key(HERE, name % 99));
    }
    assert!(counts.contains_key(&key([10, 0, 0, 1], 1)) && counts.contains_key(&key([250, 0, 0, 1], 1)));
}

#[test]
fn groups_sources_by_ipv4_address_or_ipv6_network() {
    let party = |text: &str| party(text.parse().unwrap());
    assert_eq!(party("192.0.2.1"), party("::ffff:192.0.2.1"));
    assert_ne!(party("192.0.2.1"), party("192.0.2.2"));
    assert_eq!(party("2001:db8:1:2::1"), party("2001:db8:1:2:ffff::9"));
    assert_ne!(party("2001:db8:1:2::1"), party("2001:db8:1:3::1"));
}
