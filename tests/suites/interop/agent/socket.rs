//! The listeners and the cache.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;

use keyward_tests::client::Client;
use keyward_tests::server::ROOT;
use keyward_tests::tenant;

use super::*;

const DB: &str = "secret/data/db";
const TCP: &str = r#"listener "tcp" { address = "127.0.0.1:0" tls_disable = true }"#;

fn token(client: &mut Client, settings: &Value) -> String {
    text(&client.post("auth/token/create", settings).expect(200).json()["auth"]["client_token"])
}

/// Starts an agent with the policy `app`, and returns it with a tokenless client of its TCP listener.
fn agent(server: &Server, config: &str) -> (Process, Client) {
    let token = token(&mut server.client(), &json!({"policies": ["app"], "ttl": "1h"}));
    let agent = Process::with(&[("token", &token)]).agent(&server.address, &format!("{BY_TOKEN}\n{TCP}\n{config}"));
    let client = Client::new(&format!("http://{}", agent.logged_after("listening on ")), "");
    agent.wait("log", "the agent is ready");
    (agent, client)
}

#[test]
fn listeners_use_the_auto_auth_token_without_revealing_it() {
    let server = server();
    let unix = r#"listener "unix" { address = "sock" socket_mode = "660" require_request_header = true }"#;
    let config = format!("{unix}\n{PASSWORD}\napi_proxy {{ use_auto_auth_token = true }}");
    let (first, mut client) = agent(&server, &config);
    assert_eq!(client.get(DB).expect(200).json()["data"]["data"]["password"], "hunter1");
    client.put(DB, &json!({"data": {}})).expect(403);
    client.with_token("wrong").get(DB).expect(403);
    client.with_token(ROOT).put("secret/data/a%20b", &json!({"data": {"long": "x".repeat(100_000)}})).expect(200);
    assert_eq!(client.list("secret/metadata").json()["data"]["keys"], json!(["a b", "db"]));
    for response in [client.get("auth/token/lookup-self"), client.post("auth/token/renew-self", &json!({}))] {
        assert!(!response.expect(200).text().contains(&first.read("token")));
    }
    client.call_with("GET", DB, &[("Origin", "https://example.com")], None).expect(403);
    let rebound = client.raw(b"GET /v1/secret/data/db HTTP/1.1\r\nHost: example.com\r\n\r\n", false);
    rebound.unwrap().expect(403);
    client.get("secret/%2e%2e/sys/health").expect(404);
    let status = client.send("GET", "/agent/v1/status", &[], None).unwrap().json();
    assert_eq!((&status["logged_in"], &status["files"]["password"]["secrets"][DB]), (&json!(true), &json!(1)));

    let request = |agent: &Process, path: &str, header: &str| {
        let mut stream = UnixStream::connect(agent.path("sock")).unwrap();
        stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
        write!(stream, "GET /v1/{path} HTTP/1.1\r\nHost: agent\r\n{header}\r\n").unwrap();
        BufReader::new(stream).lines().map(Result::unwrap)
    };
    assert_eq!(first.mode("sock"), 0o660);
    assert!(request(&first, DB, "").next().unwrap().contains("412"));
    let mut events = request(&first, "events", "X-Vault-Request: true\r\n");
    assert!(events.any(|line| line.starts_with("id: ")));
    put(&server, "db", &json!({"password": "hunter2"}));
    assert!(events.any(|line| line == "event: version_created"));

    // A socket in use is left alone, and that of a killed agent is taken over.
    let mut first = first;
    let second = first.command(binary(), &["agent", "-config=agent.hcl"]).output().unwrap();
    assert!(String::from_utf8_lossy(&second.stderr).contains("cannot listen on `sock`") && first.path("sock").exists());
    first.signal("KILL");
    first.child.take().unwrap().wait().unwrap();
    let mut third =
        first.agent(&server.address, &format!("{BY_TOKEN}\n{unix}\ncache {{ use_auto_auth_token = \"force\" }}"));
    third.wait("log", "the agent is ready");
    assert!(request(&third, DB, "X-Vault-Request: true\r\nX-Vault-Token: wrong\r\n").next().unwrap().contains("200"));
    third.signal("TERM");
    third.expect_exit(0);
    assert!(!third.path("sock").exists());
}

#[test]
fn cache_treats_all_ways_to_name_a_tenant_alike() {
    let mut server = server();
    let mut admin = tenant::create(&mut server.client(), "shop", &json!({}));
    admin.post("sys/mounts/secret", &json!({"type": "kv-v2"})).expect(204);
    let (_agent, anonymous) = agent(&server, "cache { use_auto_auth_token = true }");
    let mut own = anonymous.with_token(admin.token());
    let mut revoked = anonymous.with_token(&token(&mut admin, &json!({})));
    for name in ["db", "deleted"] {
        admin.post(&format!("secret/data/{name}"), &json!({"data": {"password": "of shop"}})).expect(200);
    }
    for client in [&mut own, &mut revoked] {
        client.get("shop/auth/token/lookup-self").expect(200);
        client.get("shop/secret/data/db").expect(200);
    }
    own.get("secret/data/deleted").expect(200);
    own.delete("shop/secret/data/deleted").expect(204);
    own.get("shop/sys/mounts").expect(200);

    server.kill();
    revoked.get(DB).expect(200);
    revoked.post("shop/auth/token/revoke-self", &json!({})).expect(502);
    revoked.get("shop/secret/data/db").expect(502);
    let named = |client: &mut Client, name| client.call_with("GET", DB, &[("X-Vault-Namespace", name)], None);
    assert!(named(&mut own, "shop/").expect(200).text().contains("of shop"));
    named(&mut own, "bank").expect(502);
    for path in ["secret/data/deleted", "shop/sys/mounts"] {
        own.get(path).expect(502);
    }
}

#[test]
fn cache_serves_during_an_outage_except_revoked_access() {
    let mut server = server();
    for name in ["deleted", "second", "unread"] {
        put(&server, name, &json!({"a": "b"}));
    }
    for name in ["asks", "silent"] {
        server.client().put(&format!("sys/policies/acl/{name}"), &json!({"policy": POLICY})).expect(204);
    }
    let (agent, mut own) = agent(&server, "cache {}\napi_proxy { use_auto_auth_token = true }");
    agent.wait("log", "listening for changes");
    let reader = |settings: Value| {
        let mut client = own.with_token(&token(&mut own.with_token(ROOT), &settings));
        client.get(DB).expect(200);
        client
    };
    let [mut valid, mut revoked, revoked_silent] = [(); 3].map(|()| reader(json!({"policies": ["app"]})));
    let [mut denied, mut denied_silent] = ["asks", "silent"].map(|name| reader(json!({"policies": [name]})));
    let mut counted = reader(json!({"policies": ["app"], "num_uses": 3}));
    let mut foreign = own.with_token(&token(&mut server.client(), &json!({"policies": ["app"]})));
    foreign.get(DB).expect(200);
    let wrap = |client: &mut Client| client.call_with("GET", DB, &[("X-Vault-Wrap-TTL", "1m")], None);
    wrap(&mut own).expect(200);
    let mount = "sys/internal/ui/mounts/secret/db";
    for path in [DB, "secret/data/deleted", mount] {
        own.get(path).expect(200);
    }
    denied_silent.get("secret/data/second").expect(200);

    server.client().delete("secret/data/deleted").expect(204);
    let revoke_access = |client: &Client, policy: &str| {
        server.client().post("auth/token/revoke", &json!({"token": client.token()})).expect(204);
        server.client().delete(&format!("sys/policies/acl/{policy}")).expect(204);
    };
    revoke_access(&revoked_silent, "silent");
    agent.wait("log", "dropped the cached responses of a token");
    agent.wait("log", "dropped 2 cached responses that their token may no longer read");
    revoke_access(&revoked, "asks");
    revoked.get(DB).expect(403);
    denied.get(DB).expect(403);
    // The agent has not consumed any of this token's uses.
    counted.get(DB).expect(200);

    server.kill();
    for client in [&mut own, &mut valid] {
        let response = client.get(DB).expect(200);
        assert_eq!(
            (response.header("x-cache"), &response.json()["data"]["data"]["password"]),
            (Some("HIT"), &json!("hunter1"))
        );
    }
    own.get(mount).expect(200);
    for (n, mut client) in [revoked, revoked_silent, denied, denied_silent, counted, foreign].into_iter().enumerate() {
        assert_eq!(client.get(DB).status, 502, "client {n}");
    }
    for response in [own.get("secret/data/deleted"), own.get("secret/data/unread"), wrap(&mut own)] {
        response.expect(502);
    }
    valid.post("auth/token/revoke-self", &json!({})).expect(502);
    valid.get(DB).expect(502);
}

#[test]
fn cache_keeps_what_a_changed_policy_still_allows() {
    let mut server = server();
    put(&server, "lost", &json!({"a": "b"}));
    let (agent, mut client) = agent(&server, "cache { use_auto_auth_token = true }");
    agent.wait("log", "listening for changes");
    for path in [DB, "secret/data/lost"] {
        client.get(path).expect(200);
    }

    let policy = format!("{POLICY}\npath \"secret/data/lost\" {{ capabilities = [\"deny\"] }}");
    server.client().put("sys/policies/acl/app", &json!({"policy": policy})).expect(204);
    agent.wait("log", "read a cached response again");

    server.kill();
    assert_eq!(client.get(DB).expect(200).header("x-cache"), Some("HIT"));
    client.get("secret/data/lost").expect(502);
}

#[test]
fn versions_and_cached_responses_are_reported() {
    let server = server();
    put(&server, "other", &json!({"a": "b"}));
    let (agent, mut client) = agent(&server, &format!("{PASSWORD}\ncache {{ use_auto_auth_token = true }}"));
    let held = |name: &str| -> Vec<Value> {
        let readers = server.client().get(&format!("sys/readers/secret/{name}")).expect(200).json();
        readers["data"]["holders"].as_array().into_iter().flatten().map(|holder| holder["version"].clone()).collect()
    };
    client.get("secret/data/other").expect(200);
    put(&server, "db", &json!({"password": "hunter2"}));
    wait_until("the file and the cache are reported", || held("db") == [2] && held("other") == [1]);

    server.signal("STOP");
    assert_eq!(client.get("secret/data/other").expect(200).header("x-cache"), Some("HIT"), "{}", agent.read("log"));
    server.signal("CONT");
    put(&server, "db", &json!({"password": "hunter3"}));
    wait_until("the next report", || held("db") == [3]);
    let metrics = server.client().get("sys/metrics?format=prometheus").expect(200).text();
    assert!(metrics.lines().any(|line| line == "keyward_stale_secret_serves_total 1"), "{metrics}");
}

#[test]
fn cache_entries_expire_after_max_stale() {
    let mut server = server();
    let (_agent, mut client) = agent(&server, "cache { use_auto_auth_token = true, max_stale = \"1s\" }");
    client.get(DB).expect(200);
    server.kill();
    wait_until("the cached response expires", || {
        let response = client.get(DB);
        assert!(response.status == 502 || response.header("age") == Some("0"), "{}", response.text());
        response.status == 502
    });
}

#[test]
fn unresponsive_server_is_an_outage_but_a_sealed_one_is_not() {
    let mut server = server();
    let (_agent, mut client) = agent(&server, "cache { use_auto_auth_token = true }");
    client.get(DB).expect(200);
    server.signal("STOP");
    wait_until("the server process is stopped", || server.state() == 'T');
    assert_eq!(client.get(DB).expect(200).header("x-cache"), Some("HIT"));
    server.signal("CONT");
    server.client().put("sys/seal", &json!({})).expect(204);
    client.get(DB).expect(503);
    server.kill();
    client.get(DB).expect(502);
}
