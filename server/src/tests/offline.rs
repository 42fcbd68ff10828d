//! Offline copies: the entry's setting, the permit of a read, and the list of holders.

use std::cell::RefCell;
use std::rc::Rc;

use keyward_api::offline::OFFLINE_HEADER;
use keyward_core::audit::record::AuditContext;
use keyward_core::pipeline::pep;
use keyward_core::runtime::worker::Worker;
use keyward_model::Table;
use keyward_state::Columns;
use keyward_state::format::{FLOOR, ROW};
use serde_json::{Value, json};

use crate::testing::people::{as_root, person, policy, turn_on_approvals};
use crate::testing::{activate_rules, on_a_node, request_with, send_request};

const APP: &str = "secret/dev/app";
const DAY_S: i64 = 86_400;

/// Stores `APP`, and returns the token of `ann`, who has just proved a second factor.
async fn set_up(worker: &Rc<Worker>) -> String {
    put(worker, "dev/app").await;
    person(worker, "ann", &[], &["developers"], true).await.token
}

async fn put(worker: &Rc<Worker>, path: &str) {
    as_root(worker, "POST", &format!("secret/data/{path}"), json!({ "data": { "password": "hunter2" } })).await;
}

fn entry(mut more: Value) -> Value {
    for (name, usual) in [("who", "developers"), ("level", "read"), ("path", "secret/dev/")] {
        more.as_object_mut().unwrap().entry(name).or_insert_with(|| usual.into());
    }
    more
}

async fn allow(worker: &Rc<Worker>, more: Value) -> Value {
    as_root(worker, "POST", "sys/access/allow", entry(more)).await["data"].take()
}

/// The seconds that a successful read permits, which must be the same on Vault's path and the native one.
async fn permit(worker: &Rc<Worker>, token: &str, path: &str) -> Option<i64> {
    let fields = [("x-vault-token", token), (OFFLINE_HEADER, "true"), ("keyward-purpose", "debug")];
    let native = json!({ "uri": format!("keyward+kv2://secret/{path}") }).to_string();
    let mut found = Vec::new();
    for (method, route, body) in
        [("GET", format!("secret/data/{path}"), ""), ("POST", "secrets/read".into(), native.as_str())]
    {
        let request = Rc::new(request_with(worker, &fields, method, &route, body));
        let response = pep::enforce(worker, &request).await.unwrap();
        assert_eq!(response.status, 200, "{route}");
        let header = response.headers.iter().find(|(name, _)| name.as_str() == OFFLINE_HEADER);
        found.push(header.map(|(_, value)| value.to_str().unwrap().parse::<i64>().unwrap()));
    }
    assert_eq!(found[0], found[1], "{path}");
    found[0]
}

/// Reports one copy of each secret, and returns the permitted seconds.
async fn report(worker: &Rc<Worker>, token: &str, copies: &[(&str, u64)], starts: Value) -> Value {
    let copy = |(index, (path, version)): (usize, &(&str, u64))| {
        let id = format!("00000000-0000-4000-8000-{index:012}");
        json!({ "id": id, "uri": format!("keyward+kv2://{path}"), "version": version })
    };
    let body = json!({ "copies": copies.iter().enumerate().map(copy).collect::<Vec<_>>(), "starts": starts });
    let (status, mut response) = send_request(worker, token, "POST", "sys/offline", &body.to_string()).await;
    assert_eq!(status, 200, "{response}");
    response["data"]["seconds"].take()
}

async fn shown(worker: &Rc<Worker>) -> Value {
    as_root(worker, "GET", "sys/directory/access?name=ann", Value::Null).await["data"].take()
}

#[test]
fn a_permit_ends_with_its_age_or_its_entry() {
    on_a_node(async |worker, _| {
        let ann = set_up(worker).await;
        allow(worker, json!({})).await;
        assert_eq!(permit(worker, &ann, "dev/app").await, None);

        assert_eq!(allow(worker, json!({ "offline": "168h" })).await["entry"]["offline"], "7d");
        assert_eq!(permit(worker, &ann, "dev/app").await, Some(7 * DAY_S));
        assert_eq!(permit(worker, "root", "dev/app").await, None);

        // A new end keeps the setting.
        allow(worker, json!({ "until": "2d" })).await;
        assert_eq!(permit(worker, &ann, "dev/app").await, Some(2 * DAY_S));

        assert!(allow(worker, json!({ "offline": "0" })).await["entry"]["offline"].is_null());
        assert_eq!(permit(worker, &ann, "dev/app").await, None);
    });
}

#[test]
fn an_entry_is_refused_if_no_copy_could_follow_from_it() {
    on_a_node(async |worker, _| {
        set_up(worker).await;
        let refusal = async |more: Value| {
            let (status, body) =
                send_request(worker, "root", "POST", "sys/access/allow", &entry(more).to_string()).await;
            assert_eq!(status, 400, "{body}");
            body.to_string()
        };
        assert!(refusal(json!({ "offline": "91d" })).await.contains("at most 90d"));
        assert!(refusal(json!({ "offline": "7d", "level": "names" })).await.contains("`read` or `write`"));
        assert!(refusal(json!({ "offline": "7d", "purpose": "debug" })).await.contains("needs a purpose"));

        let row = json!({ "name": "default", "format": FLOOR }).to_string();
        let audit = RefCell::new(AuditContext::for_server(&worker.app.barrier));
        worker
            .write(&audit, |draft| Ok(draft.put(Table::Tenants, ROW, Columns::default(), row.as_bytes())?))
            .await
            .unwrap();
        assert!(refusal(json!({ "offline": "7d" })).await.contains("formats -upgrade"));
    });
}

#[test]
fn a_value_that_needs_more_than_a_token_or_forbids_caching_has_no_permit() {
    on_a_node(async |worker, _| {
        let ann = set_up(worker).await;
        allow(worker, json!({ "offline": "7d" })).await;
        let excluded = ["factor", "purpose", "class", "label"];
        for name in excluded.into_iter().chain(["short"]) {
            put(worker, &format!("dev/{name}")).await;
        }

        let forbid = |name: &str, condition: &str| {
            format!(
                r#"@id("{name}") forbid (principal, action == Keyward::Action::"read",
                    resource == Keyward::Secret::"default|keyward+kv2://secret/dev/{name}") unless {{ {condition} }};"#
            )
        };
        activate_rules(worker, &(forbid("factor", "context.mfa") + &forbid("purpose", "context has purpose"))).await;
        let read = as_root(worker, "POST", "secrets/read", json!({ "uri": "keyward+kv2://secret/dev/class" })).await;
        let class = format!("secrets/{}/classification", read["secretId"].as_str().unwrap());
        as_root(worker, "PUT", &class, json!({ "classification": 3 })).await;
        for (name, seconds) in [("label", "0"), ("short", "600")] {
            let labels = json!({ "custom_metadata": { "cache_max_stale_seconds": seconds } });
            as_root(worker, "POST", &format!("secret/metadata/dev/{name}"), labels).await;
        }

        assert_eq!(permit(worker, &ann, "dev/app").await, Some(7 * DAY_S));
        assert_eq!(permit(worker, &ann, "dev/short").await, Some(600));
        for name in excluded {
            assert_eq!(permit(worker, &ann, &format!("dev/{name}")).await, None, "{name}");
            let path = format!("secret/dev/{name}");
            assert_eq!(report(worker, &ann, &[(path.as_str(), 1)], Value::Null).await, json!([0]));
        }
    });
}

#[test]
fn a_holder_is_named_until_the_copy_ends() {
    on_a_node(async |worker, clock| {
        let ann = set_up(worker).await;
        put(worker, "prod/app").await;
        allow(worker, json!({ "offline": "1h" })).await;

        // The answer is the same for a secret that she may not read and for one that does not exist.
        let copies = [(APP, 1), ("secret/prod/app", 1), ("secret/prod/none", 1), ("none/app", 1)];
        assert_eq!(report(worker, &ann, &copies, Value::Null).await, json!([3600, 0, 0, 0]));
        let starts = json!({ "count": 2, "last": "2027-01-02T03:04:05Z" });
        report(worker, &ann, &[], starts.clone()).await;

        let access = shown(worker).await;
        assert_eq!(access["offline_starts"], starts);
        assert!(access["rights"].as_array().unwrap().iter().any(|right| right["offline"] == "1h"), "{access}");
        let [held] = access["offline_copies"].as_array().unwrap().as_slice() else { panic!("{access}") };
        let until = held["until"].as_str().unwrap();
        let sentence = format!("ann may hold an offline copy of version 1 of {APP} until {until}");

        // The end of the entry does not reach her disk.
        as_root(worker, "POST", "sys/access/remove", entry(json!({}))).await;
        let review = as_root(worker, "GET", "sys/reports/access", Value::Null).await;
        assert_eq!(review["data"]["rows"][0]["offline_copy_until"], until, "{review}");

        let plan =
            json!({ "uri": format!("keyward+kv2://{APP}"), "value": { "password": "new" }, "auto_promote": false });
        let rotation = as_root(worker, "POST", "rotations", plan).await;
        let status =
            as_root(worker, "GET", &format!("rotations/{}", rotation["id"].as_str().unwrap()), Value::Null).await;
        assert_eq!(status["offline_copies"], json!([sentence]));

        clock.advance(3601);
        assert!(shown(worker).await["offline_copies"].is_null());
    });
}

#[test]
fn permitting_a_copy_needs_an_approval_and_ending_it_does_not() {
    on_a_node(async |worker, _| {
        let ann = set_up(worker).await;
        policy(worker, "all", r#"path "*" { capabilities = ["create", "read", "update", "delete", "list", "sudo"] }"#)
            .await;
        let olga = person(worker, "olga", &["all"], &[], true).await.token;
        allow(worker, json!({ "offline": "2d" })).await;
        turn_on_approvals(worker, json!({ "approvals": 1 })).await;

        let steps = [("7d", true, Some(2 * DAY_S)), ("1d", false, Some(DAY_S)), ("0", false, None), ("1h", true, None)];
        for (age, waits, in_force) in steps {
            let body = entry(json!({ "offline": age })).to_string();
            let (status, result) = send_request(worker, &olga, "POST", "sys/access/allow", &body).await;
            assert_eq!((status, result["data"]["pending"].is_string()), (200, waits), "{age}: {result}");
            assert_eq!(permit(worker, &ann, "dev/app").await, in_force, "{age}");
        }
    });
}
