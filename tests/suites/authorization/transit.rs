//! The matrix for transit keys: each route needs one capability on its own path, and nothing else opens it.

use keyward_tests::client::Client;
use keyward_tests::server::{ROOT, Server};
use serde_json::{Value, json};

use crate::database::{send, token};
use crate::http::Request;

pub(crate) const MOUNT: &str = "transit";
const CAPABILITIES: [&str; 7] = ["create", "read", "update", "patch", "delete", "list", "sudo"];
const INPUT: &str = "aW5wdXQ=";

/// Valid inputs for the routes.
#[derive(Default)]
struct Inputs {
    ciphertext: Value,
    signature: Value,
    backup: Value,
    public_key: Value,
}

pub(crate) fn requests() -> Vec<Request> {
    routes(&Inputs::default()).into_iter().map(|(_, request)| request).collect()
}

/// Each route with its capability, in an order in which all succeed.
fn routes(inputs: &Inputs) -> Vec<(&'static str, Request)> {
    let path = |path: &str| format!("{MOUNT}/{path}");
    let update = |to, body: Value| ("update", Request::post(path(to), &body));
    let read = |from| ("read", Request::get(path(from)));
    let (input, ciphertext) = (json!({ "input": INPUT }), json!({ "ciphertext": inputs.ciphertext }));
    let public_key = json!({ "type": "ecdsa-p256", "public_key": inputs.public_key });
    vec![
        ("list", Request::new("LIST", path("keys/"))),
        read("keys/aes"),
        update("keys/new", json!({})),
        update("encrypt/aes", json!({ "plaintext": INPUT })),
        ("create", Request::post(path("encrypt/upserted"), &json!({ "plaintext": INPUT }))),
        update("decrypt/aes", ciphertext.clone()),
        update("rewrap/aes", ciphertext),
        update("datakey/plaintext/aes", json!({})),
        update("datakey/wrapped/aes", json!({})),
        update("hmac/aes/sha2-512", input.clone()),
        update("sign/ec", input),
        update("verify/ec", json!({ "input": INPUT, "signature": inputs.signature })),
        read("export/encryption-key/aes"),
        read("byok-export/rsa/aes"),
        read("backup/aes"),
        update("restore", json!({ "backup": inputs.backup, "force": true })),
        update("restore/restored", json!({ "backup": inputs.backup })),
        update("keys/imported/import", public_key.clone()),
        update("keys/imported/import_version", public_key),
        update("keys/aes/rotate", json!({})),
        update("keys/aes/config", json!({ "min_decryption_version": 2, "min_encryption_version": 2 })),
        update("keys/aes/trim", json!({ "min_available_version": 2 })),
        ("delete", Request::new("DELETE", path("keys/aes/soft-delete"))),
        update("keys/aes/soft-delete-restore", json!({})),
        ("delete", Request::new("DELETE", path("keys/aes"))),
        update("config/keys", json!({ "disable_upsert": true })),
    ]
}

#[test]
fn each_route_needs_its_capability_on_its_path() {
    let server = Server::dev();
    let mut root = server.client().with_token(ROOT);
    for (number, (needed, request)) in routes(&prepare(&mut root)).into_iter().enumerate() {
        let path = request.path().trim_start_matches("/v1/");
        let (all, others) =
            (CAPABILITIES.join(" "), CAPABILITIES.map(|it| if it == needed { "sudo" } else { it }).join(" "));
        let (everywhere, elsewhere) = (format!("{MOUNT}/*"), format!("{path}x"));
        let mut refused = vec![root.without_token()];
        for (kind, acl) in [
            ("others", vec![(&*everywhere, &*all), (path, &*others)]),
            ("denied", vec![(&*everywhere, &*all), (path, "deny")]),
            ("elsewhere", vec![(&*elsewhere, &*all), ("secret/*", &*all)]),
        ] {
            refused.push(token(&mut root, &format!("{kind}-{number}"), &acl));
        }
        let before = state(&mut root);
        for mut client in refused {
            let response = send(&mut client, &request, &[]);
            assert_eq!(response.status, 403, "{request}: {}", response.text());
            assert_eq!(response.json().as_object().unwrap().keys().collect::<Vec<_>>(), ["errors"]);
        }
        assert_eq!(state(&mut root), before, "{request}");
        let response = send(&mut token(&mut root, &format!("allowed-{number}"), &[(path, needed)]), &request, &[]);
        assert!(response.status < 300, "{request}: {}", response.text());
    }
}

#[test]
fn parameters_are_constrained_and_denials_name_the_key() {
    let server = Server::dev();
    let mut root = server.client().with_token(ROOT);
    root.post("sys/mounts/transit", &json!({ "type": "transit" })).expect(204);
    root.post("transit/keys/k", &json!({ "derived": true })).expect(200);
    let mut client = token(&mut root, "tenant", &[]);
    let policy = r#"
        path "transit/encrypt/k" {
          capabilities = ["update"]
          required_parameters = ["context"]
          allowed_parameters = { "plaintext" = [], "context" = ["b3du"] }
        }
        path "transit/keys/k/config" {
          capabilities = ["update"]
          denied_parameters = { "exportable" = [] }
        }"#;
    root.put("sys/policies/acl/tenant", &json!({ "policy": policy })).expect(204);
    let item = |context: &str| json!({ "plaintext": INPUT, "context": context });
    client.post("transit/encrypt/k", &item("b3du")).expect(200);
    client.post("transit/encrypt/k", &item("b3RoZXI=")).expect(403);
    client.post("transit/encrypt/k", &json!({ "context": "b3du", "batch_input": [item("b3RoZXI=")] })).expect(403);
    client.post("transit/keys/k/config", &json!({ "exportable": true })).expect(403);
    client.post("transit/keys/k/config", &json!({ "deletion_allowed": true })).expect(200);
    client.post("transit/hmac/k/sha2-512", &json!({ "input": INPUT })).expect(403);

    let found = root.post("audit/resolve", &json!({ "uri": "transit/k" })).expect(200).json();
    let records = root.get("audit/records").expect(200).json();
    let about_key = |record: &&Value| record["resource_ref"] == found["data"]["refs"][0] && record["outcome"] == "deny";
    let denied = records["data"]["records"].as_array().unwrap().iter().filter(about_key);
    let mut actions: Vec<_> = denied.map(|record| record["action"].as_str().unwrap()).collect();
    actions.sort_unstable();
    assert_eq!(actions, ["configure_key", "encrypt", "encrypt", "hmac"]);
}

fn prepare(root: &mut Client) -> Inputs {
    root.post(&format!("sys/mounts/{MOUNT}"), &json!({ "type": "transit" })).expect(204);
    let mut post = |path: &str, body| root.post(&format!("{MOUNT}/{path}"), &body).expect(200).json()["data"].take();
    post("keys/aes", json!({ "exportable": true, "allow_plaintext_backup": true }));
    post("keys/aes/config", json!({ "deletion_allowed": true }));
    post("keys/rsa", json!({ "type": "rsa-2048" }));
    Inputs {
        public_key: post("keys/ec", json!({ "type": "ecdsa-p256" }))["keys"]["1"]["public_key"].take(),
        ciphertext: post("encrypt/aes", json!({ "plaintext": INPUT }))["ciphertext"].take(),
        signature: post("sign/ec", json!({ "input": INPUT }))["signature"].take(),
        backup: root.get(&format!("{MOUNT}/backup/aes")).expect(200).json()["data"]["backup"].take(),
    }
}

/// The settings of the mount and of all its keys.
fn state(root: &mut Client) -> Vec<Value> {
    let listed = root.list(&format!("{MOUNT}/keys")).expect(200).json();
    let keys = listed["data"]["keys"].as_array().unwrap().iter().map(|name| format!("keys/{}", name.as_str().unwrap()));
    let paths = keys.chain(["config/keys".to_owned()]);
    paths.map(|path| root.get(&format!("{MOUNT}/{path}")).expect(200).json()["data"].take()).collect()
}
