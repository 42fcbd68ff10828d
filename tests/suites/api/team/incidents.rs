//! Incidents about `.env` files, as a team's administrator handles them.

mod edits;
mod late_reads;
mod values;

use keyward_tests::checklist;
use keyward_tests::client::{Client, Response};
use keyward_tests::server::Server;
use serde_json::{Value, json};

use super::{PASSWORD, accept, administrator, data, entry, invite, log_in, machine, refused};

const LEAKED: &str = "Qm4x81LwZp07aTc2";
const FRESH: &str = "Ek3r60MvCd47lJo8";
const LOGIN: &str = "auth/userpass/login/ann";

struct Team {
    server: Server,
    olga: Client,
    ann: Client,
}

impl Team {
    /// Ann has read `dev`, which shares only a setting with `prod`.
    fn start() -> Self {
        let server = Server::dev();
        let mut olga = administrator(&mut server.client(), "olga");
        accept(&mut invite(&mut olga, &json!({ "name": "ann" }))).expect(200);
        for name in ["olga", "ann"] {
            olga.post("sys/access/allow", &entry(name, "write", "secret/")).expect(200);
        }
        put(&mut olga, "dev", LEAKED).expect(200);
        put(&mut olga, "prod", "Hj5c73PqWe18oXz6").expect(200);

        let mut ann = log_in(&olga, LOGIN, &json!({ "password": PASSWORD }));
        ann.get("secret/data/dev").expect(200);
        Self { server, olga, ann }
    }

    fn open(&mut self, principal: &str) -> String {
        self.report(&json!({ "principal": principal }))
    }

    fn report(&mut self, body: &Value) -> String {
        let opened = data(self.olga.post("sys/incidents", body));
        format!("sys/incidents/{}", opened["summary"]["id"].as_str().unwrap_or_default())
    }

    fn step(&mut self, incident: &str, step: &str) -> Value {
        data(self.olga.post(&format!("{incident}/{step}"), &json!({})))
    }

    #[track_caller]
    fn assert_lists(&mut self, incident: &str, names: &[&str]) {
        let places: Vec<_> = names.iter().map(|name| format!("secret/{name}#VENDOR")).collect();
        assert_eq!(checklist::served(&data(self.olga.get(incident))), [places]);
    }

    /// States that the replaced credentials are revoked.
    fn revoke(&mut self, incident: &str) -> Value {
        let revoked = checklist::withdrawn(&data(self.olga.get(incident)));
        data(self.olga.post(&format!("{incident}/confirm"), &json!({ "revoked": revoked })))
    }

    fn revoke_and_close(&mut self, incident: &str) -> Value {
        self.revoke(incident);
        self.step(incident, "close")
    }

    /// The checklist in the report about Ann, in the form of an incident.
    fn reported(&mut self) -> Value {
        json!({ "rows": data(self.olga.get("sys/reports/exposure?principal=ann"))["checklist"] })
    }
}

fn put(client: &mut Client, name: &str, value: &str) -> Response {
    client.post(&format!("secret/data/{name}"), &json!({ "data": { "VENDOR": value, "TZ": "Europe/Berlin" } }))
}

fn set(client: &mut Client, name: &str, key: &str, value: &str) {
    let path = format!("secret/data/{name}");
    let mut variables = data(client.get(&path))["data"].take();
    variables[key] = json!(value);
    client.post(&path, &json!({ "data": variables })).expect(200);
}

/// Pushes all earlier versions out.
fn edit_often(client: &mut Client, name: &str) {
    (0..12).for_each(|number| set(client, name, "PORT", &number.to_string()));
}

fn make_a_setting(client: &mut Client) {
    client.post("sys/key-classes", &json!({ "name": "VENDOR", "class": "setting" })).expect(204);
}

#[test]
fn a_secret_is_listed_once_it_shares_more_than_a_setting() {
    let mut team = Team::start();
    let incident = team.open("ann");
    team.assert_lists(&incident, &["dev"]);

    put(&mut team.olga, "prod", LEAKED).expect(200);
    team.assert_lists(&incident, &["dev", "prod"]);
}

#[test]
fn an_accepted_copy_is_shown_as_served() {
    let mut team = Team::start();
    put(&mut team.olga, "copy", LEAKED).expect(200);
    let incident = team.open("ann");
    put(&mut team.olga, "dev", FRESH).expect(200);
    let confirmation = json!({ "secrets": ["secret/copy"], "reason": "public" });
    team.olga.post(&format!("{incident}/confirm"), &confirmation).expect(200);

    let closed = team.step(&incident, "close");
    let row = closed["rows"].as_array().unwrap().iter().find(|row| row["kind"] == "credential").unwrap();
    assert_eq!([&row["state"], &row["fate"], &row["detail"]], ["accepted", "served", "public"], "{closed}");
    team.olga.get("secret/data/copy").expect(200);
}

#[test]
fn a_correction_applies_to_an_open_incident_and_its_copies() {
    let mut team = Team::start();
    put(&mut team.olga, "prod", LEAKED).expect(200);
    let incident = team.open("ann");

    make_a_setting(&mut team.olga);
    assert!(checklist::open(&team.step(&incident, "close")).is_empty());
}

#[test]
fn the_principals_own_correction_does_not_count() {
    let mut team = Team::start();
    team.olga.post("sys/people/ann", &json!({ "admin": true })).expect(200);
    make_a_setting(&mut team.ann);

    let incident = team.open("ann");
    team.assert_lists(&incident, &["dev"]);
}

#[test]
fn after_the_close_only_the_leaked_credential_is_refused() {
    let mut team = Team::start();
    let incident = team.open("ann");
    put(&mut team.olga, "dev", FRESH).expect(200);
    team.revoke_and_close(&incident);

    team.olga.post("secret/data/dev", &json!({ "data": { "LOG_LEVEL": "debug" } })).expect(200);
    team.olga.get("secret/data/dev?version=2").expect(200);
    refused(put(&mut team.olga, "dev", LEAKED), 400, "leaked in incident");
    put(&mut team.olga, "dev", FRESH).expect(200);
}

#[test]
fn a_replacement_is_seen_after_the_known_version_is_pushed_out() {
    let mut team = Team::start();
    let incident = team.open("ann");
    for _ in 0..10 {
        put(&mut team.olga, "dev", LEAKED).expect(200);
    }
    team.assert_lists(&incident, &["dev"]);

    put(&mut team.olga, "dev", FRESH).expect(200);
    team.revoke_and_close(&incident);
}

#[test]
fn a_lift_replaces_the_stolen_password_with_an_invitation() {
    let mut team = Team::start();
    let incident = team.open("ann");
    let lifted = team.step(&incident, "lift");

    team.ann.without_token().post(LOGIN, &json!({ "password": PASSWORD })).expect(400);
    accept(&mut team.ann.with_token(lifted["login"]["invitation"].as_str().unwrap())).expect(200);
    log_in(&team.ann, LOGIN, &json!({ "password": PASSWORD })).get("secret/data/dev").expect(200);
}

#[test]
fn a_new_second_factor_needs_a_review_after_a_theft_but_not_at_a_departure() {
    for (offboard, expected) in [(false, vec!["second factor"]), (true, vec![])] {
        let mut team = Team::start();
        super::second_factor::enrol(&mut team.ann);

        let opened = data(team.olga.post("sys/incidents", &json!({ "principal": "ann", "offboard": offboard })));
        let changes = opened["changes"].as_array().unwrap().iter().map(|it| it["object"].as_str().unwrap());
        assert_eq!(changes.filter(|object| object.contains("factor")).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn a_lift_keeps_a_password_that_was_set_during_the_block() {
    let mut team = Team::start();
    let incident = team.open("ann");
    team.olga.post("auth/userpass/users/ann/password", &json!({ "password": FRESH })).expect(204);

    team.step(&incident, "lift");
    log_in(&team.ann, LOGIN, &json!({ "password": FRESH }));
}

#[test]
fn a_lift_gives_a_machine_a_secret_id_that_outlasts_a_retry() {
    let mut team = Team::start();
    machine(&mut team.olga, "web");
    let incident = team.open("web");
    let new = team.step(&incident, "lift")["login"].take();

    team.step(&incident, "retry");
    log_in(&team.olga, "auth/approle/login", &json!({ "role_id": new["role_id"], "secret_id": new["secret_id"] }));
}

#[test]
fn a_lift_keeps_the_networks_and_the_end_of_a_secret_id() {
    let mut team = Team::start();
    machine(&mut team.olga, "web");
    let limits = json!({ "cidr_list": "192.0.2.0/24", "metadata": "zone=west" });
    team.olga.post("auth/approle/role/web/secret-id", &limits).expect(200);
    let look_up = |team: &mut Team, login: &Value| {
        data(team.olga.post("auth/approle/role/web/secret-id/lookup", &json!({ "secret_id": login["secret_id"] })))
    };
    let old =
        data(team.olga.post("sys/machines/web/rotate", &json!({ "overlap": "0", "until": "2099-03-31T18:00:00Z" })));
    assert_eq!(look_up(&mut team, &old)["expiration_time"], "2099-03-31T18:00:00Z");

    let incident = team.open("web");
    let new = team.step(&incident, "lift")["login"].take();
    let found = look_up(&mut team, &new);
    assert_eq!((&found["cidr_list"], &found["metadata"]), (&json!(["192.0.2.0/24"]), &json!({ "zone": "west" })));
    assert_eq!(found["expiration_time"], "2099-03-31T18:00:00Z");
}

#[test]
fn a_retry_keeps_a_secret_id_that_was_made_during_the_block() {
    let mut team = Team::start();
    machine(&mut team.olga, "web");
    let incident = team.open("web");
    let mut login = data(team.olga.get("auth/approle/role/web/role-id"));
    login["secret_id"] = data(team.olga.post("auth/approle/role/web/secret-id", &json!({})))["secret_id"].take();

    team.step(&incident, "retry");
    team.step(&incident, "lift");
    log_in(&team.olga, "auth/approle/login", &login);
}

#[test]
fn an_administrators_incident_asks_about_root_tokens() {
    let mut team = Team::start();
    administrator(&mut team.server.client(), "omar");

    let incident = team.open("omar");
    let status = data(team.olga.get(&incident));
    assert!(checklist::gaps(&status).contains("root token"), "{status}");
}

#[test]
fn the_report_has_the_rows_of_a_plan() {
    let mut team = Team::start();
    put(&mut team.olga, "prod", LEAKED).expect(200);

    assert_eq!(checklist::served(&team.reported()), [["secret/dev#VENDOR", "secret/prod#VENDOR"]]);
}

#[test]
fn the_report_has_the_rows_of_an_open_incident() {
    let mut team = Team::start();
    let opened = data(team.olga.post("sys/incidents", &json!({ "principal": "ann", "block_only": true })));

    let logins = checklist::tasks(&team.reported(), "login");
    assert!(logins.contains("it is only blocked"), "{logins}");
    assert_eq!(logins, checklist::tasks(&opened, "login"));
}

#[test]
fn the_report_has_writes_and_copies() {
    let mut team = Team::start();
    put(&mut team.ann, "own", FRESH).expect(200);
    team.ann.post("secret/data/own", &json!({ "data": { "VENDOR": FRESH, "TZ": "UTC" } })).expect(200);
    put(&mut team.olga, "prod", LEAKED).expect(200);

    let mut served = checklist::served(&team.reported()).concat();
    served.sort();
    assert_eq!(served, ["secret/dev#VENDOR", "secret/own#VENDOR", "secret/prod#VENDOR"]);
}

#[test]
fn the_report_does_not_call_a_copy_read() {
    let mut team = Team::start();
    put(&mut team.olga, "prod", LEAKED).expect(200);

    let rows = data(team.olga.get("sys/reports/exposure?principal=ann"))["rows"].take();
    assert!(rows[0]["secret"] == "secret/dev" && rows[1].is_null(), "{rows}");
}

#[test]
fn the_report_agrees_with_a_closed_incident() {
    let mut team = Team::start();
    put(&mut team.olga, "settings", "off").expect(200);
    team.ann.get("secret/data/settings").expect(200);
    let incident = team.open("ann");

    put(&mut team.olga, "dev", FRESH).expect(200);
    team.olga.post("secret/destroy/dev", &json!({ "versions": [1] })).expect(204);
    team.revoke_and_close(&incident);
    let report = team.reported();
    assert!(checklist::open(&report).is_empty(), "{report}");
}
