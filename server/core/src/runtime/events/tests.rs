use keyward_model::{Id, Row, StateSum};

use super::*;
use crate::identity::subjects::rows::{self as subjects, ALIASES, ENTITIES, ENTITY_MEMBERS};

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

fn positions(batch: &ChangeBatch) -> Vec<String> {
    batch.changes.iter().map(|change| change.position.to_string()).collect()
}

#[test]
fn position_round_trips() {
    for (text, position) in [("7", LogPosition::end_of(7)), ("7.1", LogPosition { index: 7, nth: 1 })] {
        assert_eq!((LogPosition::parse(text), position.to_string().as_str()), (Some(position), text));
    }
    for text in ["", "x", "7.", "7.x", "-1", "7.1.1"] {
        assert_eq!(LogPosition::parse(text), None, "{text}");
    }
    assert!(
        LogPosition { index: 7, nth: 9 } < LogPosition::end_of(7)
            && LogPosition::end_of(7) < LogPosition { index: 8, nth: 1 }
    );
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
    entries.iter().for_each(|(index, commands)| events.on_applied(*index, commands));
    assert_eq!(events.now(), LogPosition::end_of(12));
    let all = events.after(Scope::DEFAULT, LogPosition::end_of(9), 9);
    assert_eq!(
        (positions(&all), all.upto, all.gap),
        (vec!["10.2".into(), "12.1".into(), "12.2".into()], events.now(), false)
    );
    let some = events.after(Scope::DEFAULT, LogPosition::end_of(9), 2);
    assert_eq!(
        (some.upto.to_string(), positions(&events.after(Scope::DEFAULT, some.upto, 9))),
        ("12.1".into(), vec!["12.2".into()])
    );

    // A node that starts with the first two entries applied finds them in its log.
    let started = Events::default();
    started.on_applied(12, &entries[2].1);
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
    started.load_from_log(11, held).unwrap();
    assert_eq!(positions(&started.after(Scope::DEFAULT, LogPosition::end_of(9), 9)), positions(&all));
    for (after, gap) in
        [(LogPosition::end_of(8), true), (LogPosition::end_of(12), false), (LogPosition::end_of(13), true)]
    {
        assert_eq!(started.after(Scope::DEFAULT, after, 9).gap, gap, "{after}");
    }
    started.skip_to(20);
    assert!(
        started.after(Scope::DEFAULT, LogPosition::end_of(12), 9).gap
            && !started.after(Scope::DEFAULT, LogPosition::end_of(20), 9).gap
    );
}

#[test]
fn evicted_changes_are_reported_as_a_gap() {
    let events = Events::default();
    let long = "x".repeat(BYTES_MAX / 4);
    for index in 1..=5 {
        let mut command = command(&["VERSION_CREATED"]);
        command.intent.extend_from_slice(long.as_bytes());
        events.on_applied(index, &[(command, Outcome::Done)]);
    }
    assert!(events.after(Scope::DEFAULT, LogPosition::end_of(0), 9).gap);
    assert_eq!(positions(&events.after(Scope::DEFAULT, LogPosition { index: 2, nth: 1 }, 9)), ["3.1", "4.1", "5.1"]);
}

fn put(table: Table, key: Vec<u8>, rev: u64, group: &[u8]) -> Change {
    Change::Put { table, row: Row { key, rev, group: group.to_vec(), due: None, head: None, body: Vec::new() } }
}

#[test]
fn changes_of_rights_precede_their_entry_and_leave_out_what_is_new() {
    let (entity, other) = (Id([1; 16]), Id([2; 16]));
    let new_entity = || put(Table::Subjects, subjects::key(ENTITIES, entity), 1, b"");
    let alias = |rev| put(Table::Subjects, subjects::key(ALIASES, other), rev, &entity.0);
    let member = || put(Table::Subjects, subjects::member_key(ENTITY_MEMBERS, other, entity), 1, &entity.0);
    let mount = |rev| put(Table::Mounts, other.0.to_vec(), rev, b"");
    for (event, changes, expected) in [
        ("AUTH_SUCCESS", vec![new_entity(), alias(1), alias(2), member()], vec![]),
        ("SYS_CONFIG", vec![new_entity(), mount(1)], vec![]),
        ("AUTH_SUCCESS", vec![alias(2), member()], vec![RightsChange::Login(entity), RightsChange::Membership(entity)]),
        ("SYS_CONFIG", vec![alias(1), alias(2)], vec![RightsChange::Subject(entity), RightsChange::Alias]),
        ("SYS_CONFIG", vec![mount(2)], vec![RightsChange::Mount(other)]),
        ("POLICY_ROLLED_BACK", vec![], vec![RightsChange::Rules]),
    ] {
        let entry = [command(&["VERSION_CREATED"]), Command { changes, ..command(&[event]) }];
        let found = extract_changes(7, entry.iter().map(|command| (command, true))).0;
        assert_eq!(found[0].rights, expected);
        assert_eq!(found[0].position.nth, u32::from(expected.is_empty()));
        assert!(extract_changes(7, entry.iter().map(|command| (command, false))).0.is_empty());
    }
}

#[test]
fn rows_of_a_command_are_counted_once() {
    let events = Events::default();
    let changes = (0..1000_u32).map(|number| put(Table::Secrets, number.to_be_bytes().repeat(64), 1, b"")).collect();
    events.on_applied(1, &[(Command { changes, ..command(&["VERSION_CREATED"; 200]) }, Outcome::Done)]);
    assert_eq!(events.after(Scope::DEFAULT, LogPosition::end_of(0), 999).changes.len(), 200);
}
