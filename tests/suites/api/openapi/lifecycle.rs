//! Hooks, notification channels and incidents.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;

use serde_json::{Value, json};

use super::client::{Api, with};

/// The URL of a receiver that accepts every call.
fn receiver() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/in", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let head: Vec<_> = stream.by_ref().lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            stream.read_exact(&mut vec![0; length.unwrap_or(0)]).ok();
            stream.get_mut().write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n").ok();
        }
    });
    url
}

/// Calls the operations that hooks and channels share. `noun` is the part of their ids that differs.
fn define_and_test(api: &mut Api, noun: &str, settings: &Value) {
    let name = json!({ "name": "team" });
    let set = with(&name, &json!({ "body": settings }));
    let key = api.call(&format!("set{noun}"), &set)["data"]["signing_key"].take();
    assert!(key.is_string());
    assert_eq!(api.call(&format!("set{noun}"), &set)["data"].get("signing_key"), None);

    let overlap = with(&name, &json!({ "body": { "overlap": "1h" } }));
    let replaced = api.call(&format!("rotate{noun}Key"), &overlap)["data"].take();
    assert!(replaced["signing_key"].is_string() && replaced["signing_key"] != key);
    let shown = api.call(&format!("get{noun}"), &name)["data"].take();
    assert!(shown["previous_key_until"].is_string() && shown.get("signing_key").is_none(), "{shown}");

    assert_eq!(api.call(&format!("list{noun}s"), &json!({ "list": "true" }))["data"]["keys"], json!(["team"]));
    assert_eq!(api.call(&format!("test{noun}"), &name)["data"], json!({ "ok": true, "status": 200 }));
}

#[test]
fn hooks() {
    let mut api = Api::start();
    define_and_test(&mut api, "Hook", &json!({ "url": receiver(), "secrets": ["secret/prod/*"] }));
    api.send("deleteHook", &json!({ "name": "team" }), None).expect(204);
    api.refused("getHook", &json!({ "name": "team" }));
    api.assert_all_called("hooks");
}

#[test]
fn notifications() {
    let mut api = Api::start();
    define_and_test(&mut api, "Channel", &json!({ "url": receiver(), "format": "json", "events": ["break_glass"] }));
    assert_eq!(api.call("getNotificationStatus", &json!({}))["data"]["channels"][0]["name"], "team");
    api.send("deleteChannel", &json!({ "name": "team" }), None).expect(204);
    api.assert_all_called("notifications");
}

/// Alice reads the secret, and makes a token and a secret id for services.
fn act_as_alice(api: &Api) {
    let all = r#"path "*" { capabilities = ["create", "read", "update", "delete", "list", "sudo"] }"#;
    api.set_up("sys/policies/acl/all", &json!({ "policy": all }));
    for method in ["userpass", "approle"] {
        api.set_up(&format!("sys/auth/{method}"), &json!({ "type": method }));
    }
    api.set_up("auth/approle/role/web", &json!({ "token_policies": "all" }));
    api.set_up("auth/userpass/users/alice", &json!({ "password": "a long password", "token_policies": "all" }));

    let login = api.set_up("auth/userpass/login/alice", &json!({ "password": "a long password" }));
    let mut alice = api.server.client().with_token(login["auth"]["client_token"].as_str().unwrap());
    alice.get("secret/data/prod/db").expect(200);
    alice.post("auth/token/create-orphan", &json!({})).expect(200);
    alice.post("auth/approle/role/web/secret-id", &json!({})).expect(200);
}

#[test]
fn incidents() {
    let mut api = Api::start();
    act_as_alice(&api);
    let request = json!({ "principal": "alice", "block_only": true, "reason": "a lost laptop" });
    assert_eq!(api.post("planIncident", &request)["data"]["summary"]["id"], "");
    let opened = api.post("openIncident", &request)["data"].take();
    let incident = json!({ "incidentId": opened["summary"]["id"] });
    let step = |body: Value| with(&incident, &json!({ "body": body }));
    let shared = |kind: &str| {
        let mut items = opened["items"].as_array().unwrap().iter();
        items.find(|item| item["kind"] == kind && item["id"].is_string()).unwrap()["id"].clone()
    };

    let page = api.call("listIncidents", &json!({ "open": true }));
    assert_eq!(page["data"]["incidents"][0]["id"], incident["incidentId"]);
    api.call("retryIncident", &incident);
    api.call("keepIncidentItems", &step(json!({ "items": [shared("secret id")], "reason": "a service has it" })));
    api.call("endIncidentItems", &step(json!({ "items": [shared("token")] })));
    api.call("containIncident", &incident);
    api.call("rotateIncidentSecrets", &step(json!({ "secrets": ["secret/prod/db#password"], "overlap": "1h" })));

    let shown = api.call("getIncident", &incident)["data"].take();
    let credential = shown["rows"].as_array().unwrap().iter().find(|row| row["kind"] == "credential").unwrap();
    api.call("confirmIncidentRows", &step(json!({ "items": [credential["id"]], "reason": "it was never used" })));
    let closed = api.call("closeIncident", &step(json!({ "force": true, "reason": "all is reviewed" })));
    assert!(closed["data"]["summary"]["closed_at"].is_string(), "{closed}");
    assert_eq!(api.call("liftIncidentBlock", &incident)["data"]["summary"]["blocked"], false);
    api.assert_all_called("incidents");
}
