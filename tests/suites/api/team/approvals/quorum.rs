//! A quorum fits the approvers that a team has when the request is made.

use keyward_tests::server::Server;
use serde_json::json;

use super::super::{administrator, data, entry, invite};
use super::{CONFIG, Team};

/// Olga, Omar and Otto, whose changes need two approvals.
fn three_administrators() -> Team {
    let server = Server::dev();
    let [mut olga, omar, _] = ["olga", "omar", "otto"].map(|name| administrator(&mut server.client(), name));
    server.client().retire_root();
    olga.post(CONFIG, &json!({ "approvals": 2, "memberships": true, "require_mfa": false })).expect(200);
    Team { olga, omar, _server: server }
}

#[test]
fn two_administrators_can_give_a_whole_mount() {
    let mut team = Team::new();
    let id = team.draft(&entry("carl", "read", "secret/"));
    team.activate(&id).expect(403);
    team.approve(&id);
    team.activate(&id).expect(200);
}

#[test]
fn the_last_administrator_still_needs_an_approval() {
    let mut team = Team::new();
    team.passes("sys/people/omar", &json!({ "admin": false, "force": ["locks-out"] }));
    let id = team.draft(&entry("olga", "read", "secret/"));
    team.activate(&id).expect(403);
}

#[test]
fn removing_an_approver_does_not_lower_the_number_that_the_team_has_set() {
    for (path, removal) in [
        ("sys/people/otto", json!({ "admin": false, "force": ["locks-out"] })),
        ("identity/entity/name/otto", json!({ "disabled": true })),
    ] {
        let mut team = three_administrators();
        team.passes(path, &removal);
        assert!(team.olga.get(CONFIG).text().contains("too few independent approvers"));

        let off = json!({ "approvals": 0 });
        let change = team.held(CONFIG, &off);
        team.approve(&change);
        team.held(CONFIG, &off);

        let draft = team.draft(&entry("olga", "read", "secret/a"));
        team.approve(&draft);
        team.activate(&draft).expect(403);
    }
}

#[test]
fn a_team_is_warned_before_it_loses_a_needed_approver_and_is_told_the_way_out_afterwards() {
    let mut team = three_administrators();
    assert!(data(team.olga.get("sys/people/otto"))["approver_warning"].is_string());

    let change = team.held(CONFIG, &json!({ "approvals": 1 }));
    let request = format!("sys/approvals/{change}");
    assert!(!team.omar.get(&request).text().contains("generate-root"));

    team.passes("sys/people/otto", &json!({ "admin": false, "force": ["locks-out"] }));
    assert!(team.omar.get(&request).text().contains("generate-root"));
    assert!(data(team.olga.get("sys/people/otto"))["approver_warning"].is_null());
}

#[test]
fn an_emergency_without_enough_approvers_is_reported_beforehand() {
    for resource in ["secret/prod/db", "secret/prod/*", "prod/*"] {
        let server = Server::dev();
        let mut root = server.client();
        invite(&mut root, &json!({ "name": "gus", "groups": ["on-call"] }));
        let rule = json!({
            "effect": "allow", "principal": "group:on-call", "actions": ["secrets:read-break-glass"],
            "resources": [resource], "conditions": { "mfa": true, "ticketRequired": true },
        });
        let changes = json!({ "changes": [{ "name": "on-call", "text": rule.to_string() }] });
        let draft = root.post("policies/drafts", &changes).expect(201).json();
        root.post(&format!("policies/drafts/{}/activate", draft["id"].as_str().unwrap()), &json!({})).expect(200);

        let obstacles = data(root.get(CONFIG))["obstacles"].to_string();
        assert!(obstacles.contains("an emergency of `gus` could not be approved"), "{resource}: {obstacles}");

        invite(&mut root, &json!({ "name": "hal", "groups": ["on-call"] }));
        assert!(data(root.get(CONFIG))["obstacles"].is_null(), "{resource}");
    }
}
