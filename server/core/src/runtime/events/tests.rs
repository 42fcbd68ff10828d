use keyward_model::{Id, StateSum, Timestamp};

use super::*;

fn command(kinds: &[&str]) -> Command {
    let records: Vec<_> =
        kinds.iter().map(|kind| format!("{{\"action\":\"a\",\"event\":\"{kind}\",\"v\":1}}")).collect();
    Command {
        request: Id::ZERO,
        at: Timestamp(0),
        before: StateSum::default(),
        signature: [0; 32],
        changes: Vec::new(),
        intent: records.join("\n").into_bytes(),
    }
}

fn places(news: &News) -> Vec<String> {
    news.changes.iter().map(|change| change.place.to_string()).collect()
}

#[test]
fn position_round_trips() {
    for (text, place) in [("7", Place::end_of(7)), ("7.1", Place { index: 7, nth: 1 })] {
        assert_eq!((Place::parse(text), place.to_string().as_str()), (Some(place), text));
    }
    for text in ["", "x", "7.", "7.x", "-1", "7.1.1"] {
        assert_eq!(Place::parse(text), None, "{text}");
    }
    assert!(Place { index: 7, nth: 9 } < Place::end_of(7) && Place::end_of(7) < Place { index: 8, nth: 1 });
}

#[test]
fn positions_match_across_nodes_and_no_change_is_missed() {
    let entries = [
        (
            10,
            vec![
                (command(&["SYS_READ", "VERSION_CREATED"]), Outcome::Done),
                (command(&["ALIAS_MOVED"]), Outcome::Stale),
            ],
        ),
        (11, vec![(command(&["TOKEN_ISSUED"]), Outcome::Done)]),
        (12, vec![(command(&["GRANT_REVOKED", "GRANT_REVOKED"]), Outcome::Done)]),
    ];
    let events = Events::default();
    entries.iter().for_each(|(index, commands)| events.hear(*index, commands));
    assert_eq!(events.now(), Place::end_of(12));
    let all = events.after(Place::end_of(9), 9);
    assert_eq!(
        (places(&all), all.upto, all.gap),
        (vec!["10.2".into(), "12.1".into(), "12.2".into()], events.now(), false)
    );
    let some = events.after(Place::end_of(9), 2);
    assert_eq!((some.upto.to_string(), places(&events.after(some.upto, 9))), ("12.1".into(), vec!["12.2".into()]));

    // A node that starts with the first two entries applied finds them in its log.
    let started = Events::default();
    started.hear(12, &entries[2].1);
    let held = |range: RangeInclusive<u64>| {
        let there = entries[..2].iter().filter(|(index, _)| range.contains(index));
        Ok::<_, ()>(
            there
                .map(|(index, commands)| {
                    let commands = commands.iter().filter(|(_, outcome)| *outcome == Outcome::Done);
                    (
                        Position { term: 1, leader: 1, index: *index },
                        commands.map(|(command, _)| command.clone()).collect(),
                    )
                })
                .collect(),
        )
    };
    started.recall(11, held).unwrap();
    assert_eq!(places(&started.after(Place::end_of(9), 9)), places(&all));
    for (after, gap) in [(Place::end_of(8), true), (Place::end_of(12), false), (Place::end_of(13), true)] {
        assert_eq!(started.after(after, 9).gap, gap, "{after}");
    }
    started.skip_to(20);
    assert!(started.after(Place::end_of(12), 9).gap && !started.after(Place::end_of(20), 9).gap);
}

#[test]
fn evicted_changes_are_reported_as_a_gap() {
    let events = Events::default();
    let long = "x".repeat(BYTES_MAX / 4);
    for index in 1..=5 {
        let mut command = command(&["VERSION_CREATED"]);
        command.intent.extend_from_slice(long.as_bytes());
        events.hear(index, &[(command, Outcome::Done)]);
    }
    assert!(events.after(Place::end_of(0), 9).gap);
    assert_eq!(places(&events.after(Place { index: 2, nth: 1 }, 9)), ["3.1", "4.1", "5.1"]);
}

#[test]
fn limits_streams_per_subject() {
    let events = Events::default();
    assert!((0..STREAMS_MAX).all(|_| events.admit(b"a")) && !events.admit(b"a") && events.admit(b"b"));
    events.leave(b"a");
    assert!(events.admit(b"a"));
}
