//! The generic store: a lending library.

use super::*;
use crate::tests::changes::Team;

const POLICIES: &str = r#"
    @id("members") permit (principal in team::"members", action == Action::"borrow", resource is book)
    when { resource.state == "shelved" };
    permit (principal, action == Action::"renew", resource is book)
    when { resource has holder && resource.holder == principal && action has days && action.days <= 14 };
    permit (principal, action == Action::"weed", resource) when { principal has role && principal.role == "librarian" };
    @id("closed") forbid (principal, action, resource) when { context has closed && context.closed };"#;

fn entity(kind: &str, id: &str) -> Value {
    json!({ "type": kind, "id": id })
}

fn about(who: &str, action: &str, book: &str) -> Value {
    json!({ "subject": entity("user", who), "action": { "name": action }, "resource": entity("book", book) })
}

async fn open_library(worker: &Rc<Worker>) {
    let lent = json!({ "state": "lent", "holder": { "__entity": entity("user", "ann") } });
    let entities = json!([
        with(&entity("user", "ann"), "parents", json!([entity("team", "adults")])),
        with(&entity("user", "lee"), "properties", json!({ "role": "librarian" })),
        with(&entity("team", "adults"), "parents", json!([entity("team", "members")])),
        with(&entity("book", "atlas"), "properties", json!({ "state": "shelved" })),
        with(&entity("book", "novel"), "properties", lent),
        entity("audio-book", "tape"),
    ]);
    as_root(worker, "POST", "sys/authz/store/policies/lending", json!({ "policy": POLICIES })).await;
    as_root(worker, "POST", "sys/authz/store/entities/all", json!({ "entities": entities })).await;
    as_root(worker, "POST", "sys/authz/store", json!({ "profile": "generic" })).await;
}

#[test]
fn stored_and_stated_attributes_decide() {
    on_a_node(async |worker, _| {
        open_library(worker).await;
        for (mut asked, member, properties, expected) in [
            (about("ann", "borrow", "atlas"), "subject", json!(null), "permit"),
            (about("ann", "borrow", "novel"), "subject", json!({ "any": [1, 2.5, { "a": null }] }), "no_permit"),
            (about("ann", "borrow", "novel"), "resource", json!({ "state": "shelved" }), "permit"),
            (about("ann", "borrow", "unknown"), "subject", json!(null), "policy_error"),
            (about("lee", "borrow", "atlas"), "subject", json!(null), "no_permit"),
            (about("ann", "renew", "novel"), "action", json!({ "days": 14 }), "permit"),
            (about("ann", "renew", "novel"), "action", json!({ "days": 15 }), "no_permit"),
            (about("new", "weed", "atlas"), "subject", json!({ "role": "librarian" }), "permit"),
            (about("new", "weed", "atlas"), "subject", json!({ "role": { "__extn": 1 } }), "schema"),
        ] {
            asked[member]["properties"] = properties;
            assert_eq!(reason(worker, &asked).await, expected, "{asked}");
        }
        let borrow = about("ann", "borrow", "atlas");
        assert_eq!(reason(worker, &with(&borrow, "context", json!({ "closed": true }))).await, "forbidden");

        assert_eq!(ids(&ask(worker, "search/subject", &borrow).await), ["ann"]);
        assert_eq!(ids(&ask(worker, "search/resource", &borrow).await), ["atlas"]);
        assert_eq!(ids(&ask(worker, "search/action", &about("lee", "", "novel")).await), ["weed"]);
        let tapes = with(&about("lee", "weed", ""), "resource", json!({ "type": "audio-book" }));
        assert_eq!(ask(worker, "search/resource", &tapes).await, json!({ "results": [entity("audio-book", "tape")] }));
    });
}

#[test]
fn only_a_valid_change_with_sudo_takes_effect() {
    on_a_node(async |worker, _| {
        open_library(worker).await;
        let cycle = json!([with(&entity("team", "members"), "parents", json!([entity("team", "adults")]))]);
        for (path, body, why) in [
            ("/policies/lending", json!({ "policy": "permit (principal,\n action);" }), "lending:"),
            ("/policies/lending", json!({ "policy": " ".repeat(300 << 10) }), "split it"),
            ("/policies/lending", json!({ "text": "" }), "the parameter policy"),
            ("/entities/more", json!({ "entities": [entity("user", "ann")] }), "defined twice"),
            ("/entities/more", json!({ "entities": cycle }), "its own ancestor"),
            ("/entities/more", json!({ "entities": [{ "type": "user" }] }), "entity 0"),
            ("", json!({ "profile": "open" }), "keyward or generic"),
        ] {
            let path = format!("sys/authz/store{path}");
            let (status, refusal) = send_request(worker, "root", "POST", &path, &body.to_string()).await;
            assert!(status == 400 && refusal.to_string().contains(why), "{path}: {refusal}");
        }
        let text = r#"path "sys/authz/store*" { capabilities = ["read", "update", "delete"] }"#;
        let (editor, _) = token(worker, "editor", text, json!({})).await;
        let path = "sys/authz/store/policies/lending";
        for (verb, path, body, status) in [
            ("GET", path, "", 200),
            ("POST", path, r#"{"policy":""}"#, 403),
            ("DELETE", path, "", 403),
            ("POST", "sys/authz/store", r#"{"profile":"keyward"}"#, 403),
        ] {
            assert_eq!(send_request(worker, &editor, verb, path, body).await.0, status, "{verb} {path}");
        }
        let expected =
            json!({ "profile": "generic", "policy_version": "pv_3", "policies": ["lending"], "entities": ["all"] });
        assert_eq!(as_root(worker, "GET", "sys/authz/store", json!({})).await["data"], expected);

        let borrow = about("ann", "borrow", "atlas");
        assert_eq!(reason(worker, &borrow).await, "permit");
        as_root(worker, "DELETE", path, json!({})).await;
        assert_eq!(reason(worker, &borrow).await, "no_permit");
        as_root(worker, "POST", "sys/authz/store", json!({ "profile": "keyward" })).await;
        assert_eq!(reason(worker, &borrow).await, "schema");
    });
}

#[test]
fn every_change_needs_an_approval() {
    on_a_node(async |worker, _| {
        let (team, path) = (Team::new(worker).await, "sys/authz/store/policies/p");
        team.require(1).await;
        let all = json!({ "policy": "permit (principal, action, resource);" });
        let shown = team.needs_approval("POST", path, &all, r#"write the policy "p" of the AuthZEN store"#).await;
        assert_eq!(shown["diff"], "+permit (principal, action, resource);\n");
        team.passes("POST", path, &all).await;
        let (entities, summary) = (json!({ "entities": [] }), r#"write the entities "e" of the AuthZEN store"#);
        team.needs_approval("POST", "sys/authz/store/entities/e", &entities, summary).await;
        let summary = r#"set the profile of the AuthZEN store to "generic""#;
        team.needs_approval("POST", "sys/authz/store", &json!({ "profile": "generic" }), summary).await;
        assert_eq!(reason(worker, &about("ann", "borrow", "atlas")).await, "permit");
        team.needs_approval("DELETE", path, &Value::Null, r#"delete the policy "p" of the AuthZEN store"#).await;
        assert_eq!(reason(worker, &about("ann", "borrow", "atlas")).await, "no_permit");
    });
}

#[test]
fn slow_policies_end_at_the_time_limit_and_delay_no_other_request() {
    on_a_node(async |worker, _| {
        let condition = ["context.a.containsAll(context.a)"; 10].join(" && ");
        let text = format!("permit (principal, action, resource) when {{ {condition} }};").repeat(100);
        as_root(worker, "POST", "sys/authz/store/policies/slow", json!({ "policy": text })).await;
        as_root(worker, "POST", "sys/authz/store", json!({ "profile": "generic" })).await;
        let asked =
            |count| with(&about("ann", "read", "a"), "context", json!({ "a": (0..count).collect::<Vec<u32>>() }));
        assert_eq!(reason(worker, &asked(1)).await, "permit");

        let batch = with(&asked(3900), "evaluations", json!(vec![json!({}); 100]));
        let has_ended = std::cell::Cell::new(false);
        let slow = async {
            let answer = call(worker, "root", "evaluations", &batch).await;
            has_ended.set(true);
            answer
        };
        let other = async {
            write(worker, "prod/db").await;
            assert!(!has_ended.get());
        };
        let ((status, problem), ()) = tokio::join!(slow, other);
        assert!(status == 503 && problem.to_string().contains("take too long"), "{status} {problem}");
    });
}
