//! The end of an upgrade: the newest format, and the mounts that predate rules.

use std::cell::RefCell;
use std::rc::Rc;

use keyward_core::audit::record::AuditContext;
use keyward_core::error::Refusal;
use keyward_core::formats::{is_previous, obstacle, require_newest, too_old};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::{self, Mount};
use keyward_model::{Table, build};
use keyward_peers::rows::{self, NodeRow};
use keyward_state::format::{FLOOR, ROW, raise};
use keyward_state::{Columns, Draft};
use serde_json::{Value, json};

use crate::testing::people::{as_root, person, policy};
use crate::testing::{activate_rules, on_a_node, on_a_node_with, send_request, tenant};

const PATH: &str = "sys/cluster/formats";
/// The format before the newest. Only a leader's first command raises it to the floor, so a test can put it in use.
const PREVIOUS: u32 = build::FORMAT - 1;
/// A use of each kind of mount that can predate rules.
const USES: [(&str, &str, &str); 3] = [
    ("POST", "t/encrypt/k", r#"{"plaintext":"eA=="}"#),
    ("GET", "identity/oidc/token/web", ""),
    ("POST", "auth/approle/role/web/secret-id", ""),
];
const WEEK_AND_A_DAY_S: i64 = 8 * 86_400;

async fn write<T>(worker: &Worker, decide: impl FnMut(&mut Draft<'_>) -> Result<T, Refusal>) -> Result<T, Refusal> {
    let audit = RefCell::new(AuditContext::for_server(&worker.app.barrier));
    worker.write(&audit, decide).await.map(|(done, _)| done)
}

async fn use_previous_format(worker: &Worker) {
    let row = json!({ "name": "default", "format": PREVIOUS }).to_string();
    write(worker, |draft| Ok(draft.put(Table::Tenants, ROW, Columns::default(), row.as_bytes())?)).await.unwrap();
}

/// Makes mounts look as if an earlier release had made them. `sys/` stands for `identity/`.
async fn uncover(worker: &Worker, paths: &[&str]) {
    for path in paths {
        let earlier = Mount { all_rules: false, ..Mount::clone(worker.tables().unwrap().mounts.get(path).unwrap()) };
        write(worker, |draft| mounts::put(draft, &earlier)).await.unwrap();
    }
}

/// Sets up the previous format, and the mounts of [`USES`].
async fn set_up(worker: &Rc<Worker>) {
    for (path, body) in [
        ("sys/mounts/t", json!({ "type": "transit" })),
        ("t/keys/k", json!({})),
        ("identity/oidc/config", json!({ "issuer": "https://keyward.example.com" })),
        ("identity/oidc/role/web", json!({ "key": "default" })),
        ("sys/auth/approle", json!({ "type": "approle" })),
        ("auth/approle/role/web", json!({})),
    ] {
        as_root(worker, "POST", path, body).await;
    }
    policy(worker, "all", r#"path "*" { capabilities = ["create", "read", "update"] }"#).await;
    uncover(worker, &["sys/", "t/", "auth/approle/"]).await;
    use_previous_format(worker).await;
}

async fn deny_everything_to(worker: &Rc<Worker>, policy: &str) {
    let rule = json!({ "effect": "deny", "principal": format!("policy:{policy}"), "actions": ["secrets:*"], "resources": ["*"] });
    activate_rules(worker, &rule.to_string()).await;
}

async fn assert_uses(worker: &Rc<Worker>, token: &str, expected: u16) {
    for (method, path, body) in USES {
        let (status, response) = send_request(worker, token, method, path, body).await;
        assert_eq!(status, expected, "{path}: {response}");
    }
}

async fn upgrade(worker: &Rc<Worker>, body: &str) -> (u16, String) {
    let (status, response) = send_request(worker, "root", "POST", PATH, body).await;
    (status, response.to_string())
}

async fn old_mounts(worker: &Rc<Worker>) -> Value {
    as_root(worker, "GET", PATH, Value::Null).await["data"]["uncovered_mounts"].take()
}

#[test]
fn the_newest_format_waits_for_every_member_and_for_an_operator() {
    on_a_node(async |worker, _| {
        let (team, admin) = tenant(worker, "team").await;
        assert!(!team.tables().unwrap().is_previous_format(), "a new installation starts with the newest format");
        use_previous_format(worker).await;
        let set_member = async |format| {
            let row = NodeRow { name: "other".into(), format: Some(format), ..NodeRow::sample(2, "other:8201") };
            write(worker, |draft| Ok(rows::put_node(draft, 2, &row)?)).await.unwrap();
        };

        set_member(PREVIOUS).await;
        let (status, text) = upgrade(worker, "").await;
        assert!(status == 400 && text.contains("not every member knows: `other`"), "{text}");

        set_member(build::FORMAT).await;
        assert!(send_request(&team, &admin, "POST", PATH, "").await.0 >= 400);
        for worker in [worker, &team] {
            assert!(worker.tables().unwrap().is_previous_format() && write(worker, is_previous).await.unwrap());
            assert!(write(worker, require_newest).await.unwrap_err().to_string().contains("formats -upgrade"));
        }

        assert_eq!(upgrade(worker, "").await.0, 204);
        for worker in [worker, &team] {
            assert!(!worker.tables().unwrap().is_previous_format());
            write(worker, require_newest).await.unwrap();
        }
    });
}

#[test]
fn the_rollback_of_a_variable_is_logged_only_in_the_newest_format() {
    on_a_node(async |worker, _| {
        let run = async |operation: &Value| {
            let mut response = as_root(worker, "POST", "bulk", json!({ "operations": [operation] })).await;
            assert_eq!(response["results"][0]["status"], "done", "{response}");
            response["results"][0].take()
        };
        let uri = "keyward+kv2://secret/app";
        let set = json!({ "op": "edit", "uri": uri, "variables": { "PORT": { "value": "2", "overwrite": true } } });
        let copy = json!({ "PORT": { "copy": { "version": 1 }, "overwrite": true } });
        let rollbacks = [
            json!({ "op": "rollback", "uri": format!("{uri}#PORT"), "version": 1 }),
            json!({ "op": "edit", "uri": uri, "variables": copy }),
        ];
        as_root(worker, "POST", "secret/data/app", json!({ "data": { "PORT": "1" } })).await;

        for is_newest in [true, false] {
            if !is_newest {
                use_previous_format(worker).await;
            }
            for rollback in &rollbacks {
                run(&set).await;
                run(rollback).await;
                let found = run(&json!({ "op": "history", "uri": uri })).await;
                assert_eq!(found["history"][0]["rollback"].as_bool(), is_newest.then_some(true), "{found}");
                assert!(found["history"][1]["rollback"].is_null(), "{found}");
            }
        }
    });
}

#[test]
fn a_node_must_know_the_format_in_use() {
    on_a_node(async |worker, _| {
        use_previous_format(worker).await;
        assert_eq!(write(worker, |draft| obstacle(draft, FLOOR)).await.unwrap(), None);
        assert_eq!(write(worker, |draft| obstacle(draft, FLOOR - 1)).await.unwrap(), Some(too_old(FLOOR)));

        let next = build::FORMAT + 1;
        write(worker, |draft| Ok(raise(draft, next)?)).await.unwrap();
        let Err(Refusal::Unavailable(text)) = worker.tables() else { panic!("an unknown format was accepted") };
        assert_eq!(text.into_owned(), too_old(next));
    });
}

#[test]
fn an_upgrade_covers_old_mounts_unless_access_in_use_would_end() {
    on_a_node(async |worker, clock| {
        set_up(worker).await;
        deny_everything_to(worker, "all").await;
        clock.advance(WEEK_AND_A_DAY_S);
        let token = person(worker, "ann", &["all"], &[], false).await.token;
        assert_uses(worker, &token, 200).await;
        let listed = old_mounts(worker).await;

        let (status, text) = upgrade(worker, "").await;
        assert_eq!(status, 409, "{text}");
        for path in ["auth/approle/", "identity/", "t/"] {
            assert!(listed.as_array().unwrap().iter().any(|mount| mount["path"] == path), "{listed}");
            assert!(text.contains(&format!("ann uses {path} and would be denied")), "{text}");
        }
        assert!(worker.tables().unwrap().is_previous_format());
        assert_uses(worker, &token, 200).await;

        policy(worker, "other", "# nothing").await;
        deny_everything_to(worker, "other").await;
        assert_eq!(upgrade(worker, "").await, (204, "null".to_owned()));
        assert_eq!(old_mounts(worker).await, json!([]));
        assert_uses(worker, &token, 200).await;
        deny_everything_to(worker, "all").await;
        assert_uses(worker, &token, 403).await;
    });
}

#[test]
fn use_from_before_the_first_rule_is_unknown_and_needs_force() {
    on_a_node(async |worker, _| {
        set_up(worker).await;
        let token = person(worker, "ann", &["all"], &[], false).await.token;
        assert_uses(worker, &token, 200).await;
        deny_everything_to(worker, "all").await;

        let (status, text) = upgrade(worker, "").await;
        assert!(status == 409 && text.contains("not every request of the last 7 days"), "{text}");
        assert_eq!(upgrade(worker, r#"{"force":true}"#).await.0, 204);
        assert_uses(worker, &token, 403).await;
    });
}

#[test]
fn a_denial_for_a_folder_of_secrets_holds_up_no_upgrade() {
    on_a_node(async |worker, _| {
        set_up(worker).await;
        let rule = json!({ "effect": "deny", "principal": "policy:all", "actions": ["secrets:*"], "resources": ["secret/prod/*"] });
        activate_rules(worker, &rule.to_string()).await;
        assert_eq!(upgrade(worker, "").await, (204, "null".to_owned()));
    });
}

#[test]
fn a_strict_server_names_the_person_who_would_need_a_second_factor() {
    on_a_node_with(
        |config| config.enforcement.strict = true,
        async |worker, _| {
            set_up(worker).await;
            assert_uses(worker, &person(worker, "ann", &["all"], &[], false).await.token, 200).await;
            let (status, text) = upgrade(worker, "").await;
            assert!(status == 409 && text.contains("ann uses identity/") && !text.contains("uses t/"), "{text}");
        },
    );
}

#[test]
fn the_old_mounts_of_a_tenant_are_checked_and_covered_without_their_paths() {
    on_a_node(async |worker, _| {
        let (team, admin) = tenant(worker, "team").await;
        let send = async |path: &str, body: Value| {
            let (status, response) = send_request(&team, &admin, "POST", path, &body.to_string()).await;
            assert!(status < 300, "{path}: {response}");
            response
        };
        send("sys/mounts/t", json!({ "type": "transit" })).await;
        send("t/keys/k", json!({})).await;
        uncover(&team, &["t/"]).await;
        let text = r#"@id("none") forbid (principal, action, resource);"#;
        let draft = send("policies/drafts", json!({ "changes": [{ "name": "none", "text": text }] })).await;
        send(&format!("policies/drafts/{}/activate", draft["id"].as_str().unwrap()), json!({ "force": true })).await;
        send("t/encrypt/k", json!({ "plaintext": "eA==" })).await;

        assert_eq!(old_mounts(worker).await, json!([{ "tenant": "team", "path": "" }]));
        let (status, text) = upgrade(worker, "").await;
        assert!(status == 409 && text.contains("the tenant `team`") && !text.contains("t/"), "{text}");
        assert_eq!(upgrade(worker, r#"{"force":true}"#).await.0, 204);
        assert_eq!(send_request(&team, &admin, "POST", USES[0].1, USES[0].2).await.0, 403);
    });
}
