use keyward_model::Timestamp;
use keyward_model::event::EventKind::{
    ApprovalGiven, Bulk, Listed, MetadataRead, PolicyActivated, PolicyDrafted, RotationStarted, SecretDeny,
    SecretPermit, SysConfig, SysRead, VersionCreated,
};
use keyward_model::event::EventOutcome;

use super::*;

fn at(second: i64, record: Record) -> Record {
    Record { ts: Timestamp(0).plus_seconds(second).rfc3339(), ..record }
}

fn record(request: &str, event: EventKind, action: &str, secret: &str) -> Record {
    let mut record = Record {
        request_id: Some(request.to_owned()),
        event: Some(event),
        event_name: event.name().to_owned(),
        action: action.to_owned(),
        outcome: Some(if event == SecretDeny { EventOutcome::Deny } else { EventOutcome::Success }),
        resource_ref: (!secret.is_empty()).then(|| secret.to_owned()),
        ..Record::default()
    };
    record.auth.token_jti_hash = Some("token".to_owned());
    at(0, record)
}

fn names(request: &str, secret: &str) -> Record {
    Record { names_only: true, ..record(request, SecretPermit, "read", secret) }
}

fn refused_batch(request: &str) -> Record {
    Record { outcome: Some(EventOutcome::Deny), ..record(request, Bulk, "", "") }
}

fn step(command: &str, record: Record) -> Record {
    Record { correlation_id: Some(command.to_owned()), ..record }
}

fn in_words(record: Record) -> Record {
    Record { summary: Some("reference".to_owned()), ..record }
}

/// The lines, with the positions of their records.
fn shown(records: &[Record]) -> Vec<Vec<usize>> {
    let position = |record: &Record| records.iter().position(|other| std::ptr::eq(record, other)).unwrap();
    lines(records).into_iter().map(|line| line.into_iter().map(position).collect()).collect()
}

#[test]
fn a_refused_batch_has_the_line_of_its_item() {
    let records = [record("1", SecretDeny, "destroy", "shop"), refused_batch("1")];
    assert_eq!(shown(&records), [[0]]);
    assert_eq!(shown(&records[1..]), [[0]]);
}

#[test]
fn a_batch_that_is_refused_as_a_whole_names_its_secret() {
    assert_eq!(shown(&[names("1", "shop"), names("2", "shop"), refused_batch("2")]), [[2, 1]]);
}

#[test]
fn views_without_an_object_have_one_line() {
    let records = ["1", "2", "3"].map(|request| record(request, SysRead, "administer", ""));
    assert_eq!(shown(&records), [[2]]);
}

#[test]
fn an_approval_has_one_line() {
    let records = [
        record("1", PolicyActivated, "policy_activate", ""),
        in_words(record("1", ApprovalGiven, "administer", "")),
        step("1", record("2", SysRead, "policy_read", "")),
    ];
    assert_eq!(shown(&records), [[1]]);
}

#[test]
fn a_copy_has_one_line_even_if_it_changes_nothing() {
    let records = [
        record("1", Listed, "list", "folder"),
        record("2", MetadataRead, "read_metadata", "prod"),
        names("3", "dev"),
        names("4", "prod"),
        record("4", SecretPermit, "read", "dev"),
        record("4", VersionCreated, "write", "prod"),
        record("4", Bulk, "", ""),
    ];
    assert_eq!(shown(&records), [[4, 5]]);
}

#[test]
fn a_denied_change_has_no_lines_for_the_views_around_it() {
    let records = [
        record("1", Listed, "list", "folder"),
        names("2", "dev"),
        names("2", "prod"),
        record("3", SecretDeny, "destroy", "dev"),
        refused_batch("3"),
        record("4", MetadataRead, "read_metadata", "dev"),
        record("5", Listed, "list", "folder"),
    ];
    assert_eq!(shown(&records), [[3]]);
}

#[test]
fn denials_and_reads_of_values_join_their_change() {
    let denied = [record("1", SecretDeny, "read", "shop"), record("2", SecretDeny, "write", "shop")];
    assert_eq!(shown(&denied), [[0, 1]]);

    let read = |request, version| Record { kv_version: Some(version), ..record(request, SecretPermit, "read", "shop") };
    let write = record("3", VersionCreated, "write", "shop");
    assert_eq!(shown(&[read("1", 2), read("2", 1), write.clone()]), [[0, 1, 2]]);
    assert_eq!(shown(&[read("1", 2), read("2", 2), write]), [[0], [1], [2]]);
}

#[test]
fn a_view_is_a_command_unless_its_caller_needs_it_at_once() {
    let write = record("2", VersionCreated, "write", "shop");
    let mut of_another = write.clone();
    of_another.auth.token_jti_hash = Some("with another token".to_owned());

    assert_eq!(shown(&[names("1", "shop"), write.clone()]), [[1]]);
    assert_eq!(shown(&[names("1", "mail"), write.clone()]), [[0], [1]]);
    assert_eq!(shown(&[names("1", "shop"), at(2, write.clone())]), [[0], [1]]);
    assert_eq!(shown(&[names("1", "shop"), of_another]), [[0], [1]]);
    assert_eq!(shown(&[write, names("3", "shop")]), [[0], [1]]);
}

#[test]
fn a_rotation_has_the_line_of_its_step() {
    let records = [
        record("1", RotationStarted, "rotate", "shop"),
        record("1", VersionCreated, "rotate", "shop"),
        record("2", MetadataRead, "read_metadata", "shop"),
    ];
    assert_eq!(shown(&records), [[0]]);
}

#[test]
fn a_team_command_has_one_line_with_its_changes_of_rights() {
    let change = |request| record(request, SysConfig, "administer", "");
    assert_eq!(shown(&[step("3", change("1")), step("3", in_words(change("2"))), change("3")]), [[2, 1]]);

    let failed = Record { outcome: Some(EventOutcome::Error), ..change("2") };
    assert_eq!(shown(&[step("2", change("1")), failed]), [[0], [1]]);

    let entry = [
        step("3", record("1", PolicyDrafted, "policy_write", "")),
        step("3", in_words(record("2", PolicyActivated, "policy_activate", ""))),
        change("3"),
    ];
    assert_eq!(shown(&entry), [[1]]);
}

#[test]
fn a_step_that_gives_a_value_is_shown() {
    let command = record("2", SysConfig, "administer", "");
    let rotation = record("1", RotationStarted, "rotate", "shop");
    for event in [SecretPermit, EventKind::GrantUsed, EventKind::LeaseIssued, EventKind::KeyExported] {
        let read = record("1", event, "read", "shop");
        assert_eq!(shown(&[step("2", read.clone()), command.clone()]), [[1, 0]]);
        assert_eq!(shown(&[read, rotation.clone()]), [[0], [1]]);
    }
}

#[test]
fn a_backup_and_an_identity_token_are_no_lookups() {
    let mut backup = record("1", SysRead, "administer", "");
    backup.change.object = Some("backup".to_owned());
    let mut token = record("2", SysRead, "administer", "");
    token.lease.id = Some(String::new());

    assert_eq!(shown(&[backup, token, record("3", VersionCreated, "write", "shop")]), [[0], [1], [2]]);
}

#[test]
fn a_ticket_does_not_hide_a_change_behind_an_ended_command() {
    let write = at(1, step("1", record("2", VersionCreated, "write", "shop")));
    assert_eq!(shown(&[record("1", SysConfig, "administer", ""), write]), [[0, 1]]);
}

#[test]
fn a_denial_is_shown_beside_any_other_record() {
    let failed = Record { outcome: Some(EventOutcome::Error), ..record("1", VersionCreated, "write", "shop") };
    assert_eq!(shown(&[failed, refused_batch("1")]), [[0], [1]]);

    let denied = |record| Record { outcome: Some(EventOutcome::Deny), ..record };
    let activation = denied(record("1", PolicyActivated, "policy_activate", ""));
    assert_eq!(shown(&[activation, in_words(record("1", ApprovalGiven, "administer", ""))]), [[0], [1]]);

    let hidden = Record { code: Code::SECRET_NOT_FOUND.as_str().to_owned(), ..denied(names("1", "shop")) };
    assert_eq!(shown(&[hidden]), [[0]]);
}

#[test]
fn a_long_result_is_divided_between_commands() {
    let records = [0, 5, 10, 10].map(|second| at(second, names("1", "shop")));
    assert_eq!(complete(&records), 2);
    assert_eq!(complete(&records[2..]), 2);
}
