//! AppRole login and policy-limited reads, replaying the request sequences of third-party clients.

use std::process::{Command, Stdio};

use keyward_tests::client::Client;
use keyward_tests::cluster::Cluster;
use keyward_tests::server::{Server, binary};
use serde_json::{Value, json};

const POLICY: &str = r#"path "secret/data/app" { capabilities = ["read"] }"#;

/// AppRole login credentials.
#[derive(Clone)]
struct Credentials {
    role_id: String,
    secret_id: String,
}

impl Credentials {
    fn body(&self) -> Value {
        json!({ "role_id": self.role_id, "secret_id": self.secret_id })
    }
}

/// Creates the role `app`, which may read `secret/app` but not `secret/other`, and a secret ID for it.
fn create_role(mut root: Client, secret_id: &Value) -> Credentials {
    for name in ["app", "other"] {
        root.put(&format!("secret/data/{name}"), &json!({ "data": { "word": name } })).expect(200);
    }
    root.put("sys/policies/acl/app", &json!({ "policy": POLICY })).expect(204);
    root.post("sys/auth/approle", &json!({ "type": "approle" })).expect(204);
    root.post("auth/approle/role/app", &json!({ "token_policies": "app", "token_ttl": "10m" })).expect(204);
    let role_id = root.get("auth/approle/role/app/role-id").expect(200).json();
    let created = root.post("auth/approle/role/app/secret-id", secret_id).expect(200).json();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    Credentials { role_id: text(&role_id["data"]["role_id"]), secret_id: text(&created["data"]["secret_id"]) }
}

#[test]
fn external_secrets() {
    let server = Server::dev();
    let credentials = create_role(server.client(), &json!({}));
    let login = server.client().without_token().put("auth/approle/login", &credentials.body()).expect(200).json();
    let mut client = server.client().with_token(login["auth"]["client_token"].as_str().unwrap());
    let token = client.get("auth/token/lookup-self").expect(200).json()["data"].clone();
    assert!(token["type"] == "service" && token["expire_time"].is_string(), "{token}");
    assert!(token["ttl"].as_i64().is_some_and(|ttl| (540..=600).contains(&ttl)), "{token}");
    assert_eq!(client.get("secret/data/app").expect(200).json()["data"]["data"], json!({ "word": "app" }));
    client.get("secret/data/other").expect(403);
    client.put("auth/token/revoke-self", &json!({})).expect(204);
    client.get("secret/data/app").expect(403);
}

#[test]
fn vault_action() {
    let server = Server::dev();
    let credentials = create_role(server.client(), &json!({}));
    let headers = [("X-Vault-Namespace", "")];
    let mut anonymous = server.client().without_token();
    let login =
        anonymous.call_with("POST", "auth/approle/login", &headers, Some(&credentials.body())).expect(200).json();
    assert!(login["auth"]["policies"].is_array() && login["auth"]["metadata"]["role_name"] == "app", "{login}");
    let mut client = server.client().with_token(login["auth"]["client_token"].as_str().unwrap());
    let read = client.call_with("GET", "secret/data/app", &headers, None).expect(200).json();
    assert_eq!(read["data"]["data"]["word"], "app");
    client.call_with("GET", "secret/data/other", &headers, None).expect(403);
}

#[test]
fn cli_logs_in_with_approle() {
    let server = Server::dev();
    let Credentials { role_id, secret_id } = create_role(server.client(), &json!({}));
    let home = tempfile::tempdir().unwrap();
    let run = |token: &str, arguments: &[&str]| {
        let mut command = Command::new(binary());
        command.args(arguments).env_clear().env("HOME", home.path()).env("KEYWARD_ADDR", &server.address);
        command.env("KEYWARD_TOKEN", token).stdin(Stdio::null()).output().unwrap()
    };
    let (role_id, secret_id) = (format!("role_id={role_id}"), format!("secret_id={secret_id}"));
    let login = run("", &["login", "-method=approle", "-token-only", &role_id, &secret_id]);
    assert!(login.status.success(), "{login:?}");
    let token = String::from_utf8(login.stdout).unwrap();
    let read = run(token.trim(), &["kv", "get", "-field=word", "secret/app"]);
    assert_eq!(String::from_utf8_lossy(&read.stdout).trim(), "app", "{read:?}");
    assert!(!run(token.trim(), &["kv", "get", "-field=word", "secret/other"]).status.success());
    assert!(!run("", &["login", "-method=approle", "-token-only", &role_id, "secret_id=wrong"]).status.success());
}

/// A secret ID with three uses yields three tokens, whichever nodes handle the logins. Each token is valid on every
/// node.
#[test]
fn secret_id_use_limit_is_cluster_wide() {
    let cluster = Cluster::start(3);
    let credentials = create_role(cluster.client(0), &json!({ "num_uses": 3 }));
    let attempts: Vec<_> = (0..30)
        .map(|number| {
            let (mut client, body) = (cluster.client(number % 3).without_token(), credentials.body());
            std::thread::spawn(move || client.post("auth/approle/login", &body))
        })
        .collect();
    let responses: Vec<_> = attempts.into_iter().map(|attempt| attempt.join().unwrap()).collect();
    let (created, refused): (Vec<_>, Vec<_>) = responses.into_iter().partition(|response| response.status == 200);
    assert_eq!(created.len(), 3, "{refused:?}");
    for response in refused {
        // Five failed logins lock the role for this source address.
        assert!([400, 403].contains(&response.status), "{response:?}");
    }
    for response in created {
        let token = response.json()["auth"]["client_token"].as_str().unwrap().to_owned();
        for node in 0..3 {
            let read = cluster.client(node).with_token(&token).get("secret/data/app").expect(200).json();
            assert_eq!(read["data"]["data"]["word"], "app");
        }
    }
}
