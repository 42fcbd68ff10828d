//! An incident follows values, whatever happens to their versions.

use keyward_tests::checklist;
use serde_json::json;

use super::{FRESH, LEAKED, Team, data, edit_often, put, refused, set};

const OTHER: &str = "Zt8w25NcXa61uRf4";

/// `copy` shares the key of `dev`, which also has a password.
fn with_a_copy() -> Team {
    let mut team = Team::start();
    put(&mut team.olga, "copy", LEAKED).expect(200);
    set(&mut team.olga, "dev", "PASSWORD", OTHER);
    team
}

fn replace_and_close(team: &mut Team, incident: &str, names: &[&str]) {
    team.assert_lists(incident, names);
    names.iter().for_each(|name| set(&mut team.olga, name, "VENDOR", FRESH));

    refused(team.olga.post(&format!("{incident}/close"), &json!({})), 409, "stays open");
    let closed = team.revoke_and_close(incident);
    assert!(checklist::open(&closed).is_empty() && closed["warnings"].is_null(), "{closed}");
}

#[test]
fn one_key_is_replaced_without_the_password_beside_it() {
    let mut team = with_a_copy();
    let incident = team.report(&json!({ "secret": "secret/dev#VENDOR" }));
    edit_often(&mut team.olga, "dev");

    replace_and_close(&mut team, &incident, &["dev", "copy"]);
}

#[test]
fn a_reported_key_counts_although_it_looks_like_a_setting() {
    let mut team = Team::start();
    super::make_a_setting(&mut team.olga);
    let incident = team.report(&json!({ "secret": "secret/dev#VENDOR" }));

    replace_and_close(&mut team, &incident, &["dev"]);
}

#[test]
fn a_wrong_report_is_refused_with_its_cause() {
    let mut team = with_a_copy();
    for (body, cause) in [
        (json!({ "secret": "secret/dev#VENDR" }), "no key `VENDR`"),
        (json!({ "secret": "secret/dev#PASSWORD", "version": 1 }), "no key `PASSWORD`"),
        (json!({ "secret": "secret/dev", "version": 3 }), "no such version"),
        (json!({ "principal": "ann", "version": 1 }), "`version` needs"),
        (json!({ "value": "TZ=Europe/Berlin" }), "no credential"),
        (json!({ "value": " \n" }), "must have 1 to"),
    ] {
        refused(team.olga.post("sys/incidents", &body), 400, cause);
    }
}

#[test]
fn a_value_or_a_file_names_its_variables() {
    let file = format!("\u{feff}TZ=Europe/Berlin\r\nexport KEY=\"{LEAKED}\" # live\r\n");
    for text in [format!("{LEAKED}\n"), file, json!({ "key": LEAKED }).to_string()] {
        let mut team = with_a_copy();
        let incident = team.report(&json!({ "value": text }));

        replace_and_close(&mut team, &incident, &["copy", "dev"]);
    }
}

#[test]
fn a_password_with_punctuation_is_found_in_a_log_and_in_a_stored_file() {
    let password = "p(ss;W0rd&9'x";
    let mut team = Team::start();
    set(&mut team.olga, "dev", "VENDOR", password);
    set(&mut team.olga, "prod", "VENDOR", &format!("login(app, {password}) # live"));
    let incident = team.report(&json!({ "value": format!("\u{1b}[31mrefused `{password}`.\u{1b}[0m") }));

    let gaps = checklist::open_ids(&data(team.olga.get(&incident)), "gap");
    team.olga.post(&format!("{incident}/confirm"), &json!({ "items": gaps, "reason": "only a message" })).expect(200);

    // The copy outlasts the version that has leaked.
    set(&mut team.olga, "dev", "VENDOR", FRESH);
    team.server.client().post("secret/destroy/dev", &json!({ "versions": [2] })).expect(204);
    replace_and_close(&mut team, &incident, &["prod"]);
}

#[test]
fn a_token_and_a_secret_id_in_the_text_must_be_contained() {
    let mut team = Team::start();
    let web = data(team.olga.post("sys/machines", &json!({ "name": "web", "address": "https://keyward.example" })));
    let [token, secret_id] = [team.ann.token(), web["secret_id"].as_str().unwrap()].map(str::to_owned);
    refused(team.olga.post("sys/incidents", &json!({ "value": secret_id })), 400, "a secret id of web");

    let incident = team.report(&json!({ "value": format!("A={LEAKED}\nB='{secret_id}'\nIt fails with {token}.") }));
    set(&mut team.olga, "dev", "VENDOR", FRESH);
    let logins = checklist::tasks(&team.revoke(&incident), "login");
    let principals = logins.split("-principal=").skip(1).map(|rest| rest.split('`').next().unwrap());
    let others: Vec<_> = principals.map(|principal| team.open(principal)).collect();
    assert_eq!(others.len(), 2, "{logins}");

    let of_secret_id = data(team.olga.get(&others[1]));
    assert!(of_secret_id["notes"].to_string().contains("keyward machine rotate"), "{of_secret_id}");

    let status = data(team.olga.get(&incident));
    assert!(checklist::open_of(&status, "login").is_empty(), "{status}");
    for other in others {
        assert!(status["warnings"].to_string().contains(other.trim_start_matches("sys/incidents/")), "{status}");
    }
    team.ann.get("secret/data/dev").expect(403);
    let login = json!({ "role_id": web["role_id"], "secret_id": secret_id });
    assert!(team.olga.post("auth/approle/login", &login).status >= 400);
}

#[test]
fn a_value_is_compared_only_with_what_the_caller_may_read() {
    let mut team = Team::start();
    let mut root = team.server.client();
    root.post("sys/mounts/other", &json!({ "type": "kv" })).expect(204);
    root.post("other/db", &json!({ "PASSWORD": OTHER })).expect(204);

    let [right, wrong] = [OTHER, FRESH].map(|it| team.olga.post("sys/incidents", &json!({ "value": it })).expect(400));
    assert_eq!(right.json()["errors"], wrong.json()["errors"]);

    let incident = team.report(&json!({ "value": format!("{LEAKED} {OTHER}") }));
    set(&mut team.olga, "dev", "VENDOR", FRESH);
    assert!(!checklist::gaps(&data(root.get(&incident))).is_empty());
}

#[test]
fn a_key_that_was_replaced_first_is_named_with_its_version() {
    let mut team = with_a_copy();
    set(&mut team.olga, "dev", "VENDOR", "Vb7n52KdYr93sHe6");
    let incident = team.report(&json!({ "secret": "secret/dev#VENDOR" }));

    let status = data(team.olga.get(&incident));
    assert!(status["warnings"].to_string().contains("-version=2"), "{status}");
}

#[test]
fn an_earlier_version_lists_only_the_places_that_still_serve_it() {
    let mut team = with_a_copy();
    set(&mut team.olga, "dev", "VENDOR", FRESH);
    let incident = team.report(&json!({ "secret": "secret/dev#VENDOR", "version": 2 }));

    replace_and_close(&mut team, &incident, &["copy"]);
}

#[test]
fn a_reader_of_a_pruned_version_knows_its_values_and_no_later_one() {
    let mut team = with_a_copy();
    edit_often(&mut team.olga, "dev");
    let incident = team.open("ann");

    replace_and_close(&mut team, &incident, &["dev", "copy"]);
}

#[test]
fn a_copy_is_found_whenever_its_source_was_replaced_and_pruned() {
    for edits in [0, 6, 7, 8, 9] {
        let mut team = with_a_copy();
        (0..edits).for_each(|number| set(&mut team.olga, "dev", "PORT", &number.to_string()));
        set(&mut team.olga, "dev", "VENDOR", FRESH);
        (0..2).for_each(|_| edit_often(&mut team.olga, "dev"));
        let incident = team.open("ann");

        replace_and_close(&mut team, &incident, &["copy"]);
        refused(put(&mut team.olga, "dev", LEAKED), 400, "leaked in incident");
    }
}

#[test]
fn a_password_stays_known_when_its_url_gets_another_host() {
    let mut team = Team::start();
    for host in ["one", "two"] {
        set(&mut team.olga, "dev", "VENDOR", &format!("postgres://app:{LEAKED}@{host}/app"));
        edit_often(&mut team.olga, "dev");
    }
    let incident = team.open("ann");

    replace_and_close(&mut team, &incident, &["dev"]);
}

#[test]
fn a_forgotten_value_is_not_taken_for_replaced_everywhere() {
    for is_destroyed in [true, false] {
        let mut team = with_a_copy();
        for number in 0..if is_destroyed { 1 } else { 50 } {
            set(&mut team.olga, "dev", "VENDOR", &format!("{FRESH}{number}"));
        }
        team.server.client().post("secret/destroy/dev", &json!({ "versions": [1, 2] })).expect(204);
        let incident = team.open("ann");

        let status = data(team.olga.get(&incident));
        assert!(checklist::served(&status).is_empty(), "{status}");
        assert!(checklist::open(&status).iter().any(|row| row["title"].to_string().contains("secret/dev")), "{status}");
    }
}

#[test]
fn an_overwritten_value_without_versions_is_unknown() {
    let mut team = Team::start();
    team.server.client().post("sys/mounts/old", &json!({ "type": "kv" })).expect(204);
    for name in ["olga", "ann"] {
        team.olga.post("sys/access/allow", &super::entry(name, "write", "old/")).expect(200);
    }
    team.olga.post("old/db", &json!({ "PASSWORD": OTHER })).expect(204);
    team.ann.get("old/db").expect(200);
    team.olga.post("old/db", &json!({ "PASSWORD": FRESH })).expect(204);
    let incident = team.open("ann");

    let gaps = checklist::gaps(&data(team.olga.get(&incident)));
    assert!(gaps.contains("old/db may have had other values"), "{gaps}");
}
