//! Tables have names in place of ids, times in whole seconds, and one line for each command.

use std::time::Duration;

use keyward_tests::suite;

use crate::project::Home;

/// The words of each row below the headings.
fn rows(table: &str) -> Vec<Vec<&str>> {
    table.lines().skip(2).map(|line| line.split_whitespace().collect()).collect()
}

fn has_whole_seconds(time: &str) -> bool {
    time.len() == "2027-01-10T09:34:59Z".len() && time.ends_with('Z')
}

#[test]
fn a_history_names_a_rollback_and_its_author() {
    let team = Home::new();
    team.out("set -secret=secret/prod/shop KEY=Zx81kQpw7Lm2Vb82Lq0xTe5d");
    for step in ["start -generate secret/prod/shop#KEY", "promote secret/prod/shop", "rollback secret/prod/shop"] {
        team.out(&format!("rotate {step}"));
    }

    let history = team.out("history secret/prod/shop");
    let changes = rows(&history);
    assert_eq!(changes.iter().map(|row| row[1]).collect::<Vec<_>>(), ["rollback", "set", "set"], "{history}");
    assert!(changes.iter().all(|row| has_whole_seconds(row[3]) && row[4] == changes[2][4]), "{history}");

    let variables = team.out("get secret/prod/shop");
    assert!(has_whole_seconds(rows(&variables)[0][1]), "{variables}");
}

#[test]
fn a_history_names_the_rollback_of_a_whole_secret() {
    let team = Home::new();
    for port in [1, 2] {
        team.out(&format!("set -secret=secret/dev/shop PORT={port}"));
    }
    team.out("kv rollback -version=1 secret/dev/shop");
    team.out("set -secret=secret/dev/shop PORT=2");

    let history = team.out("history secret/dev/shop");
    let kinds: Vec<_> = rows(&history).iter().map(|row| row[1]).collect();
    assert_eq!(kinds, ["set", "rollback", "set", "set"], "{history}");
}

#[test]
fn a_history_names_the_rollback_of_one_variable() {
    let team = Home::new();
    team.out("set -secret=secret/dev/shop PORT=1");
    team.out("set -secret=secret/dev/shop PORT=2 HOST=a");
    team.out("kv rollback -version=1 secret/dev/shop#PORT");
    team.out("set -secret=secret/dev/shop PORT=2");

    let history = team.out("history secret/dev/shop#PORT");
    let changes = rows(&history);
    assert_eq!(changes.iter().map(|row| row[1]).collect::<Vec<_>>(), ["set", "rollback", "set", "set"], "{history}");
    assert_eq!(changes[1][4], "root", "{history}");
}

#[test]
fn rights_have_the_level_that_was_given_and_no_id() {
    let team = Home::new();
    team.out("set -secret=secret/dev/shop PORT=1");
    team.out("people add ann -group=developers");
    team.out("access allow developers names secret/prod/");
    team.out("access allow developers write secret/dev/");

    let shown = team.run("access show ann").expect(0);
    let levels: Vec<_> = rows(&shown.out).iter().map(|row| [row[0], row[1]]).collect();
    assert_eq!(levels, [["secret/dev/", "write"], ["secret/prod/", "names"]], "{}", shown.out);
    assert!(!shown.err.contains("egressOnly"), "{}", shown.err);

    for command in ["access show ann", "report access", "authz policy list", "authz policy list -history"] {
        let text = team.out(command);
        assert!(["access-", "pv_"].iter().all(|id| !text.contains(id)), "{command}: {text}");
    }
}

#[test]
fn the_audit_has_one_line_for_a_command() {
    let team = Home::new();
    team.out("set -secret=secret/dev/shop PORT=1");
    team.out("copy secret/dev/shop secret/dev/mail");
    team.out("diff secret/dev/shop secret/dev/mail");

    let lines = |flags: &str| {
        let table = team.out(&format!("audit search -secret=secret/dev/{flags}"));
        table.lines().skip(2).map(str::to_owned).collect::<Vec<_>>()
    };
    let has_diff = |lines: &Vec<String>| lines.last().is_some_and(|line| line.contains("shop, secret/dev/mail"));
    let (commands, _) = suite::wait_for("the records", Duration::from_secs(30), || Some(lines("")).filter(has_diff));

    assert_eq!(commands.len(), 3, "{commands:#?}");
    assert!(commands[1].contains("read, write") && commands.iter().all(|it| it.ends_with("success")), "{commands:#?}");
    assert!(lines(" -all").len() > commands.len());
}

#[test]
fn the_audit_has_one_line_for_a_denied_command() {
    let team = Home::new();
    team.out("set -secret=secret/dev/shop PORT=1");
    team.write("reader.hcl", r#"path "secret/*" { capabilities = ["read", "list"] }"#);
    team.out("policy write reader reader.hcl");
    let token = team.out("token create -policy=reader -field=token");
    // Without another environment, `destroy` compares nothing, so no line depends on the time between two requests.
    team.run_as(token.trim(), "destroy -force=erases secret/dev/shop#PORT").expect(2);

    let search = || Some(team.out("audit search -secret=secret/dev/shop")).filter(|table| table.contains("denied"));
    let (table, _) = suite::wait_for("the denial", Duration::from_secs(30), search);
    let commands = rows(&table);
    assert!(commands.len() == 2 && commands[0].contains(&"write") && commands[1].contains(&"destroy"), "{table}");
}
