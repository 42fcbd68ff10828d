//! The `sys/` endpoints that Vault's tools use: leases, quotas, password policies, the plugin catalog, Raft members and
//! the OpenAPI document.

use std::collections::BTreeSet;

use keyward_tests::client::Client;
use keyward_tests::cluster::Cluster;
use keyward_tests::server::Server;
use serde_json::{Value, json};

fn token(client: &mut Client, path: &str, body: &Value) -> Client {
    let response = client.post(path, body).expect(200).json();
    client.with_token(response["auth"]["client_token"].as_str().unwrap())
}

fn is_valid(client: &mut Client) -> bool {
    client.get("auth/token/lookup-self").status == 200
}

#[test]
fn revoke_prefix_revokes_only_tokens_under_the_prefix() {
    let server = Server::dev();
    let (mut root, plain) = (server.client(), json!({"policies": ["default"]}));
    let mut many: Vec<_> = (0..300).map(|_| token(&mut root, "auth/token/create", &plain)).collect();
    let mut orphan = token(&mut root, "auth/token/create-orphan", &plain);
    let listed = root.list("sys/leases/lookup/auth/token/create-orphan").expect(200).json();
    let name = listed["data"]["keys"][0].as_str().unwrap();
    // A policy for one lease prefix must not allow revoking a lease under another.
    let other_lease = json!({"lease_id": format!("auth/token/create-orphan/{name}")});
    root.put(&format!("sys/leases/revoke/auth/other/{name}"), &other_lease).expect(204);
    orphan.put("sys/leases/revoke-prefix/auth/token/create", &json!({})).expect(403);

    root.post("sys/auth/people", &json!({"type": "userpass"})).expect(204);
    root.post("auth/people/users/amy", &json!({"password": "pw"})).expect(204);
    let mut amy = token(&mut root, "auth/people/login/AMY", &json!({"password": "pw"}));
    root.post("sys/remount", &json!({"from": "auth/people", "to": "auth/staff"})).expect(200);
    root.put("sys/leases/revoke-prefix/auth/staff/login/amy", &json!({"sync": false})).expect(202);
    assert!(!is_valid(&mut amy));
    root.put("sys/leases/tidy", &json!({})).expect(202);

    root.put("sys/leases/revoke-prefix/auth/token/create", &json!({})).expect(204);
    assert!(!many.iter_mut().any(is_valid) && is_valid(&mut orphan));
}

#[test]
fn the_older_path_revokes_a_prefix_with_sudo_only() {
    let server = Server::dev();
    let mut root = server.client();
    let policy = "path \"sys/revoke-prefix/*\" { capabilities = [\"update\"] }";
    root.put("sys/policies/acl/weak", &json!({"policy": policy})).expect(204);
    let mut weak = token(&mut root, "auth/token/create", &json!({"policies": ["weak"]}));
    weak.put("sys/revoke-prefix/auth/token/create", &json!({})).expect(403);
    assert!(is_valid(&mut weak));
    root.put("sys/revoke-prefix/auth/token/create", &json!({})).expect(204);
    assert!(!is_valid(&mut weak));
}

#[test]
fn the_most_specific_quota_limits_every_api() {
    let server = Server::dev();
    let mut root = server.client();
    for name in ["a", "wide"] {
        root.put(&format!("secret/data/prod/{name}"), &json!({"data": {"k": "v"}})).expect(200);
    }
    for bad in [json!({}), json!({"rate": -1}), json!({"rate": 1, "path": "none"}), json!({"rate": 1, "role": "r"})] {
        root.put("sys/quotas/rate-limit/bad", &bad).expect(400);
    }
    for (name, path, rate) in [("all", "", 4.0), ("mount", "secret", 2.0), ("wide", "secret/data/prod/w*", 5.5)] {
        let quota = json!({"path": path, "rate": rate, "interval": "1h"});
        root.put(&format!("sys/quotas/rate-limit/{name}"), &quota).expect(204);
    }
    root.put("sys/quotas/rate-limit/twin", &json!({"path": "secret/", "rate": 1})).expect(400);
    // New connections reach different threads, which must share their counters.
    let passed = |path: &str| (0..9).filter(|_| server.client().get(path).status == 200).count();
    root.get("secrets/prod/a").expect(200);
    assert_eq!(passed("secret/data/prod/a"), 1);
    root.get("secrets/prod/a").expect(429);
    assert_eq!(["secret/data/prod/wide", "sys/mounts", "sys/health"].map(passed), [6, 2, 9]);

    root.put("sys/quotas/config", &json!({"enable_rate_limit_response_headers": true})).expect(204);
    let refused = root.without_token().get("secret/data/prod/a").expect(429);
    assert_eq!(refused.json()["errors"][0], "request path \"secret/data/prod/a\": rate limit quota exceeded");
    assert_eq!(refused.header("x-ratelimit-limit"), Some("2"));
    assert!(refused.header("retry-after").unwrap().parse::<u32>().unwrap() > 3000);
    root.delete("sys/quotas/rate-limit/all").expect(204);
    assert_eq!(passed("sys/mounts"), 9);
}

#[test]
fn quotas_and_exemptions_move_with_their_mount() {
    let server = Server::dev();
    let mut root = server.client();
    root.post("sys/mounts/secret-2", &json!({"type": "kv"})).expect(204);
    let quotas = [
        ("mount", "secret/", "moved/"),
        ("part", "secret/data/a*", "moved/data/a*"),
        ("other", "secret-2/", "secret-2/"),
    ];
    for (name, path, _) in quotas {
        root.put(&format!("sys/quotas/rate-limit/{name}"), &json!({"path": path, "rate": 1, "interval": "1h"}))
            .expect(204);
    }
    root.put("sys/quotas/config", &json!({"rate_limit_exempt_paths": ["secret/data/free"]})).expect(204);

    root.post("sys/remount", &json!({"from": "secret", "to": "moved"})).expect(200);
    for (name, _, path) in quotas {
        assert_eq!(root.get(&format!("sys/quotas/rate-limit/{name}")).expect(200).json()["data"]["path"], path);
    }
    assert_eq!(["b", "b", "free"].map(|name| root.get(&format!("moved/data/{name}")).status), [404, 429, 404]);
}

#[test]
fn passwords_follow_their_policy() {
    let server = Server::dev();
    let (mut root, path) = (server.client(), "sys/policies/password/db");
    for policy in [
        "\u{feff}length = 6\r\nrule \"charset\" { charset = \"abä\" }\r\nrule \"charset\" {\r\ncharset = \"1\"\r\nmin-chars = 3\r\n}",
        r#"{"length": 6, "rule": [{"charset": [{"charset": "abä"}]}, {"charset": {"charset": "1", "min-chars": 3}}]}"#,
    ] {
        root.put(path, &json!({"policy": policy})).expect(204);
        let mut seen = BTreeSet::new();
        for _ in 0..200 {
            let response = root.get(&format!("{path}/generate")).expect(200).json();
            let password = response["data"]["password"].as_str().unwrap();
            assert!(password.chars().count() == 6 && password.matches('1').count() >= 3, "{password}");
            seen.extend(password.chars().enumerate());
        }
        assert_eq!(seen.len(), 6 * 4, "every character occurs at every position");
    }
    for (length, rule) in [(3, ""), (101, ""), (8, "min-chars = 9"), (8, "min_chars = 1"), (8, "min-chars = -1")] {
        let policy = format!("length = {length}\nrule \"charset\" {{\ncharset = \"ab\"\n{rule}\n}}");
        root.put(path, &json!({"policy": policy})).expect(400);
    }
    assert_eq!(root.list("sys/policies/password").expect(200).json()["data"]["keys"], json!(["db"]));
    root.delete(path).expect(204);
    root.get(&format!("{path}/generate")).expect(404);
}

#[test]
fn catalog_and_openapi_describe_the_server_to_authorized_callers() {
    let server = Server::dev();
    let mut root = server.client();
    root.put("sys/audit/file", &json!({"type": "file"})).expect(400);
    root.delete("sys/audit/audit").expect(400);
    for name in root.list("sys/plugins/catalog/auth").expect(200).json()["data"]["keys"].as_array().unwrap() {
        root.post(&format!("sys/auth/{}", name.as_str().unwrap()), &json!({"type": name})).expect(204);
    }
    assert_eq!(root.get("sys/plugins/catalog/secret/kv").expect(200).json()["data"]["builtin"], true);
    root.put("sys/plugins/catalog/secret/mine", &json!({"command": "mine"})).expect(400);

    let paths = |client: &mut Client| client.get("sys/internal/specs/openapi").expect(200).json()["paths"].take();
    let all = paths(&mut root);
    assert!(["get", "post", "patch", "delete"].iter().all(|verb| all["/secret/data/{path}"][verb].is_object()));
    assert_eq!(all["/sys/audit"]["x-vault-sudo"], true);
    assert_eq!(all["/auth/approle/login"]["x-vault-unauthenticated"], true);
    let limited = paths(&mut token(&mut root, "auth/token/create", &json!({"policies": ["default"]})));
    assert!(limited.get("/secret/data/{path}").is_none() && limited.get("/auth/token/lookup-self").is_some());
    assert_eq!(paths(&mut root.without_token()), json!({}));
}

#[test]
fn a_cluster_shares_its_quotas_and_reports_a_lost_member() {
    let mut cluster = Cluster::start(3);
    let (leader, _) = cluster.await_leader(&[0, 1, 2]);
    let others = cluster.others(&[leader]);
    let (follower, lost) = (others[0], others[1]);
    let mut client = cluster.client(follower);
    client.put("sys/quotas/rate-limit/q", &json!({"path": "secret", "rate": 2, "interval": "1h"})).expect(204);
    cluster.await_applied(&[0, 1, 2]);
    for node in [follower, leader] {
        let statuses = [(); 3].map(|()| cluster.client(node).put("secret/data/a", &json!({"data": {}})).status);
        assert_eq!(statuses, [200, 200, 429], "a forwarded request counts where it arrived");
    }

    let await_state = |cluster: &Cluster, healthy: bool| {
        let state = || Some(cluster.query(follower, "sys/storage/raft/autopilot/state")?["data"].take());
        let is_expected =
            |state: &Value| state["healthy"] == healthy && state["failure_tolerance"] == u8::from(healthy);
        cluster.wait("the autopilot state", || state().filter(is_expected)).0
    };
    assert_eq!(await_state(&cluster, true)["voters"], json!(["node0", "node1", "node2"]));
    cluster.kill(lost);
    let name = format!("node{lost}");
    cluster.wait("the killed node is unhealthy", || {
        (await_state(&cluster, false)["servers"][&name]["healthy"] == false).then_some(())
    });
    let misspelt = client.post("sys/storage/raft/remove-peer", &json!({"server_id": name, "force": "lockout"}));
    assert!(misspelt.expect(400).text().contains("the kinds of harm are"));
    client.post("sys/storage/raft/remove-peer", &json!({"server_id": name})).expect(204);
    cluster.wait("two members", || {
        let response = cluster.query(follower, "sys/storage/raft/configuration")?;
        (response["data"]["config"]["servers"].as_array()?.len() == 2).then_some(())
    });
}
