//! Responses that span mounts leave out those of other regions.

use super::*;

#[test]
fn a_search_and_a_report_name_the_mount_that_they_leave_out() {
    on_a_node(async |worker, _| {
        let far = prepare(worker).await;
        let found = far.ok("POST", "secrets/search", &json!({ "name": "db" })).await;
        assert_eq!(found["secrets"], json!([{ "path": "secret/prod/db", "uri": OPEN_URI }]));
        assert_eq!(found["unavailable"], json!(["eu/"]));

        let report = far.get("sys/reports/unowned").await.1["data"].take();
        let text = report.to_string();
        assert!(text.contains("secret/prod/db") && !text.contains("eu/prod"), "{text}");
        assert!(report["incomplete"] == true && text.contains("limited to other regions: eu/"), "{text}");
        let text = far.in_region("eu").get("sys/reports/unowned").await.1.to_string();
        assert!(text.contains("eu/prod/db") && !text.contains("other regions"), "{text}");
    });
}

#[test]
fn lists_of_rotations_and_schedules_leave_it_out() {
    on_a_node(async |worker, _| {
        let far = prepare(worker).await;
        let schedule = json!({ "uri": URI, "interval": "P30D", "keys": ["password"] });
        as_root(worker, "PUT", "rotations/schedule", schedule).await;
        as_root(worker, "POST", "rotations", json!({ "uri": URI, "value": { "password": "new" } })).await;
        for path in ["rotations", "rotations/schedules"] {
            let shows = async |via: Via<'_>| via.ok("GET", path, &Value::Null).await.to_string().contains("eu/prod/db");
            assert_eq!((shows(far).await, shows(far.in_region("eu")).await), (false, true), "{path}");
        }
    });
}

#[test]
fn authzen_decides_alike_everywhere_and_lists_no_names() {
    on_a_node(async |worker, _| {
        let far = prepare(worker).await;
        policy(worker, "reader", r#"path "*" { capabilities = ["read", "list"] }"#).await;
        let created = as_root(worker, "POST", "auth/token/create", json!({ "policies": ["reader"] })).await;
        let id = format!("token:{}", created["auth"]["accessor"].as_str().unwrap());
        let question = json!({ "subject": { "type": "workload", "id": id }, "action": { "name": "read" },
            "resource": { "type": "secret", "id": URI } });
        assert_eq!(far.ok("POST", "access/v1/evaluation", &question).await["decision"], true);
        for (via, expected) in [(far, vec![OPEN_URI]), (far.in_region("eu"), vec![URI, OPEN_URI])] {
            let found = via.ok("POST", "access/v1/search/resource", &question).await;
            let ids: Vec<_> =
                found["results"].as_array().unwrap().iter().map(|it| it["id"].as_str().unwrap()).collect();
            assert_eq!(ids, expected);
        }
    });
}
