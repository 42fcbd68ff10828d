//! Searches among Keyward's own secrets, and their pages.

use super::*;
use crate::testing::people::person;

const POLICY: &str = r#"
    path "secret/data/*" { capabilities = ["read"] }
    path "secret/metadata/prod/*" { capabilities = ["read", "list"] }
    path "secret/data/prod/inner/denied" { capabilities = ["deny"] }"#;

#[test]
fn a_search_shows_only_what_the_subject_may_know() {
    on_a_node(async |worker, _| {
        for path in ["prod/db", "prod/inner/a", "prod/inner/denied", "dev/hidden"] {
            write(worker, path).await;
        }
        policy(worker, "app", POLICY).await;
        person(worker, "ann", &["app"], &[], false).await;
        person(worker, "bob", &[], &[], false).await;
        let ann = json!({ "type": "user", "id": "ann" });
        let read = question(&ann, "read", DB);
        let found = ask(worker, "search/resource", &read).await;
        assert_eq!((ids(&found), found.get("page")), (vec![DB, "keyward+kv2://secret/prod/inner/a"], None));
        let folders = ask(worker, "search/resource", &question(&ann, "list", "ignored/")).await;
        assert_eq!(ids(&folders), ["keyward+kv2://secret/prod/", "keyward+kv2://secret/prod/inner/"]);
        assert_eq!(ids(&ask(worker, "search/action", &read).await), ["read", "read_metadata"]);
        let subjects =
            ask(worker, "search/subject", &with(&read, "subject", json!({ "type": "user", "id": "bob" }))).await;
        assert_eq!(subjects["results"], json!([ann]));

        for (name, member, value) in [
            ("search/subject", "subject", json!({ "type": "workload" })),
            ("search/subject", "subject", json!({ "type": "spaceship" })),
            ("search/resource", "resource", json!({ "type": "spaceship" })),
            ("search/resource", "subject", json!({ "type": "user", "id": "nobody" })),
            ("search/action", "resource", json!({ "type": "secret", "id": "keyward+kv2://absent/a" })),
        ] {
            assert_eq!(ask(worker, name, &with(&read, member, value)).await["results"], json!([]), "{name} {member}");
        }
        for (name, member, kind) in [("search/subject", "subject", "User"), ("search/resource", "resource", "secrets")]
        {
            let answer = ask(worker, name, &with(&read, member, json!({ "type": kind }))).await;
            assert_eq!(answer["context"]["error"]["status"], 400, "{answer}");
        }
        let unlimited = ask(worker, "search/resource", &with(&read, "page", json!({ "limit": 0 }))).await;
        assert_eq!(unlimited["page"], json!({ "next_token": "", "count": 2 }));
        for (name, member, value) in [
            ("search/subject", "resource", json!({ "type": "secret" })),
            ("search/subject", "action", Value::Null),
            ("search/resource", "subject", json!({ "type": "user" })),
            ("search/action", "page", json!({ "limit": -1 })),
            ("search/action", "page", json!({ "token": "AQID" })),
        ] {
            assert_eq!(call(worker, "root", name, &with(&read, member, value)).await.0, 400, "{name} {member}");
        }
    });
}

#[test]
fn pages_show_each_result_once_and_belong_to_one_request() {
    on_a_node(async |worker, clock| {
        let paths: Vec<_> =
            (0..60).map(|number| format!("prod/{}{number}", if number < 55 { "a" } else { "b/" })).collect();
        for path in &paths {
            write(worker, path).await;
        }
        let (_, subject) = token(worker, "app", POLICY, json!({})).await;
        let search = question(&subject, "read", DB);
        let first = ask(worker, "search/resource", &with(&search, "page", json!({ "limit": 20 }))).await;
        let (mut page, mut found, mut counts) = (first.clone(), Vec::new(), Vec::new());
        loop {
            found.extend(ids(&page).into_iter().map(|id| id.replace("keyward+kv2://secret/", "")));
            counts.push(page["page"]["count"].as_u64().unwrap());
            if page["page"]["next_token"] == "" {
                break;
            }
            let next = with(&search, "page", json!({ "token": page["page"]["next_token"] }));
            page = ask(worker, "search/resource", &next).await;
        }
        assert_eq!(counts, [20, 20, 20]);
        assert!(paths.iter().all(|path| found.contains(path)), "{found:?}");

        let token = &first["page"]["next_token"];
        let next = with(&search, "page", json!({ "token": token, "limit": 20 }));
        let reordered = with(&next, "resource", json!({ "id": DB, "properties": null, "type": "secret" }));
        for (seconds, name, body, status) in [
            (0, "search/resource", reordered, 200),
            (0, "search/resource", with(&next, "action", json!({ "name": "read_metadata" })), 400),
            (0, "search/resource", with(&next, "page", json!({ "token": token, "limit": 21 })), 400),
            (0, "search/subject", next.clone(), 400),
            (599, "search/resource", next.clone(), 200),
            (1, "search/resource", next.clone(), 400),
        ] {
            clock.advance(seconds);
            assert_eq!(call(worker, "root", name, &body).await.0, status, "{body}");
        }
    });
}
