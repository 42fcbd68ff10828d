//! Every node, leader or follower, returns the correct response.

use keyward_dpop::Key;
use keyward_model::{Clock as _, OsEntropy, SystemClock};
use keyward_tests::client::{Client, Response};
use keyward_tests::cluster::Cluster;
use serde_json::json;

/// Starts a two-node cluster. Returns it with the indexes of the leader and the follower.
fn two_nodes() -> (Cluster, usize, usize) {
    let cluster = Cluster::start(2);
    let leader = cluster.await_leader(&[0, 1]).0;
    let follower = cluster.others(&[leader])[0];
    (cluster, leader, follower)
}

#[test]
fn acknowledged_write_is_readable_on_the_other_node() {
    let (cluster, leader, follower) = two_nodes();
    let (mut follower_client, mut leader_client) = (cluster.client(follower), cluster.client(leader));
    for number in 1..=50 {
        let (write, read) = if number % 2 == 0 {
            (&mut follower_client, &mut leader_client)
        } else {
            (&mut leader_client, &mut follower_client)
        };
        let written = write.post("secret/data/app", &json!({"data": {"n": number}})).expect(200);
        assert_eq!(written.json()["data"]["version"], number);
        assert_eq!(read.get("secret/data/app").expect(200).json()["data"]["data"]["n"], number);
    }
    // Rejections are also based on the latest state.
    let stale = json!({"options": {"cas": 49}, "data": {"n": 0}});
    follower_client.post("secret/data/app", &stale).expect(400);
    follower_client.delete("secret/data/app").expect(204);
    leader_client.get("secret/data/app").expect(404);
    follower_client.list("secret/metadata/").expect(200);
}

#[test]
fn token_uses_and_wrapping_tokens_are_consumed_once_cluster_wide() {
    let (cluster, leader, follower) = two_nodes();
    let (mut follower_client, mut leader_client) = (cluster.client(follower), cluster.client(leader));
    let twice = json!({"num_uses": 2, "policies": ["default"]});
    let created = follower_client.post("auth/token/create", &twice).expect(200).json();
    let token = created["auth"]["client_token"].as_str().unwrap().to_owned();
    follower_client.with_token(&token).get("auth/token/lookup-self").expect(200);
    leader_client.with_token(&token).get("auth/token/lookup-self").expect(200);
    follower_client.with_token(&token).get("auth/token/lookup-self").expect(403);

    follower_client.post("secret/data/app", &json!({"data": {"k": "v"}})).expect(200);
    let wrapped =
        follower_client.call_with("GET", "secret/data/app", &[("X-Vault-Wrap-TTL", "60s")], None).expect(200).json();
    let token = wrapped["wrap_info"]["token"].as_str().unwrap().to_owned();
    let unwrapped = leader_client.with_token(&token).post("sys/wrapping/unwrap", &json!({})).expect(200).json();
    assert_eq!(unwrapped["data"]["data"]["k"], "v");
    follower_client.with_token(&token).post("sys/wrapping/unwrap", &json!({})).expect(400);
    // A revocation takes effect on all nodes immediately.
    let created = leader_client.post("auth/token/create", &json!({"policies": ["default"]})).expect(200).json();
    let token = created["auth"]["client_token"].as_str().unwrap().to_owned();
    follower_client.with_token(&token).get("auth/token/lookup-self").expect(200);
    leader_client.post("auth/token/revoke", &json!({"token": token})).expect(204);
    follower_client.with_token(&token).get("auth/token/lookup-self").expect(403);
}

#[test]
fn batch_token_validity_is_the_same_on_every_node() {
    let (cluster, leader, follower) = two_nodes();
    let (mut follower_client, mut leader_client) = (cluster.client(follower), cluster.client(leader));
    let text = |created: serde_json::Value| created["auth"]["client_token"].as_str().unwrap().to_owned();
    let parent =
        text(follower_client.post("auth/token/create", &json!({"policies": ["root"], "ttl": "1h"})).expect(200).json());
    let batch = json!({"type": "batch", "policies": ["default"], "ttl": "1h"});
    let child = text(follower_client.with_token(&parent).post("auth/token/create", &batch).expect(200).json());
    let orphan = text(leader_client.with_token(&parent).post("auth/token/create-orphan", &batch).expect(200).json());
    follower_client.put("sys/rotate", &json!({})).expect(204);
    for (token, after) in [(&child, 403), (&orphan, 200)] {
        follower_client.with_token(token).get("auth/token/lookup-self").expect(200);
        leader_client.with_token(token).get("auth/token/lookup-self").expect(200);
        if after == 403 {
            leader_client.post("auth/token/revoke", &json!({"token": parent})).expect(204);
        }
        follower_client.with_token(token).get("auth/token/lookup-self").expect(after);
        leader_client.with_token(token).get("auth/token/lookup-self").expect(after);
    }
}

#[test]
fn group_changes_apply_to_existing_tokens_on_every_node() {
    let (cluster, leader, follower) = two_nodes();
    let (mut follower_client, mut leader_client) = (cluster.client(follower), cluster.client(leader));
    let home = r#"path "secret/data/{{identity.entity.name}}/*" { capabilities = ["create", "read"] }"#;
    leader_client.post("sys/policies/acl/home", &json!({"policy": home})).expect(204);
    leader_client.post("sys/auth/userpass", &json!({"type": "userpass"})).expect(204);
    leader_client.post("auth/userpass/users/ann", &json!({"password": "pw"})).expect(204);
    let auth =
        follower_client.without_token().post("auth/userpass/login/ann", &json!({"password": "pw"})).expect(200).json();
    let (token, entity) = (auth["auth"]["client_token"].as_str().unwrap(), &auth["auth"]["entity_id"]);
    leader_client
        .post(&format!("identity/entity/id/{}", entity.as_str().unwrap()), &json!({"name": "ann"}))
        .expect(204);
    leader_client.post("identity/group", &json!({"name": "crew", "policies": ["home"]})).expect(200);
    let (mut ann_on_follower, mut ann_on_leader) =
        (cluster.client(follower).with_token(token), leader_client.with_token(token));
    for round in 0..20 {
        let (change, members, expected) = if round % 2 == 0 {
            (&mut follower_client, json!([entity]), 404)
        } else {
            (&mut leader_client, json!([]), 403)
        };
        change.post("identity/group/name/crew", &json!({"member_entity_ids": members})).expect(204);
        ann_on_follower.get("secret/data/ann/k").expect(expected);
        ann_on_leader.get("secret/data/ann/k").expect(expected);
    }
}

#[test]
fn a_keyring_rotated_on_one_node_is_used_by_all() {
    let (cluster, leader, follower) = two_nodes();
    let (mut follower_client, mut leader_client) = (cluster.client(follower), cluster.client(leader));
    for round in 2..5 {
        follower_client.put("sys/rotate", &json!({})).expect(204);
        leader_client.put("sys/rotate/config", &json!({"interval": 86400 * round})).expect(204);
        let interval = format!("{}h0m0s", 24 * round);
        assert_eq!(follower_client.get("sys/rotate/config").expect(200).json()["data"]["interval"], interval);
        assert_eq!(follower_client.get("sys/key-status").expect(200).json()["data"]["term"], round);
        assert_eq!(leader_client.get("sys/key-status").expect(200).json()["data"]["term"], round);
        leader_client.post("secret/data/app", &json!({"data": {"n": round}})).expect(200);
        assert_eq!(follower_client.get("secret/data/app").expect(200).json()["data"]["data"]["n"], round);
    }
    // The next leader has the latest keyring and can decrypt everything.
    follower_client.put("sys/step-down", &json!({})).expect(204);
    cluster.wait("the follower becomes leader", || {
        (cluster.leader_among(&[leader, follower]) == Some(follower)).then_some(())
    });
    follower_client.post("secret/data/app", &json!({"data": {"n": 9}})).expect(200);
    assert_eq!(leader_client.get("secret/data/app").expect(200).json()["data"]["data"]["n"], 9);
}

#[test]
fn a_follower_passes_on_the_leaders_warning() {
    let (cluster, _, follower) = two_nodes();
    let policy = json!({"policy": r#"path "secret/app" { capabilities = ["deny"] }"#});
    cluster.client(follower).put("sys/policies/acl/app", &policy).expect_warning("secret/data/app");
}

#[test]
fn policy_expires_on_a_node_without_a_leader() {
    let (mut cluster, leader, follower) = two_nodes();
    let mut follower_client = cluster.client(follower);
    follower_client.post("secret/data/app", &json!({"data": {"k": "v"}})).expect(200);
    let policy = json!({"policy": "path \"secret/data/app\" { capabilities = [\"read\"] }", "ttl": "4s"});
    follower_client.post("sys/policies/acl/brief", &policy).expect(204);
    let created = follower_client.post("auth/token/create", &json!({"policies": ["brief"]})).expect(200).json();
    let mut brief = cluster.client(follower).with_token(created["auth"]["client_token"].as_str().unwrap());
    brief.get("secret/data/app").expect(200);
    cluster.kill(leader);
    let stale = ("X-Keyward-Consistency", "stale");
    let (_, after) = cluster.wait("the policy to expire", || {
        let status = brief.call_with("GET", "secret/data/app", &[stale], None).status;
        assert!(matches!(status, 200 | 403), "{status}");
        (status == 403).then_some(())
    });
    assert!(after.as_secs() < 10, "it expired {after:?} after it was written");
    let gone = cluster.client(follower).call_with("GET", "sys/policies/acl/brief", &[stale], None);
    assert_eq!(gone.status, 404);
}

#[test]
fn remount_status_is_available_on_every_node() {
    let (cluster, leader, follower) = two_nodes();
    let (mut follower_client, mut leader_client) = (cluster.client(follower), cluster.client(leader));
    let moved = follower_client.post("sys/remount", &json!({"from": "secret", "to": "kept"})).expect(200).json();
    let status = format!("sys/remount/status/{}", moved["data"]["migration_id"].as_str().unwrap());
    let expected = json!({"source_mount": "secret/", "target_mount": "kept/", "status": "success"});
    for client in [&mut follower_client, &mut leader_client] {
        assert_eq!(client.get(&status).expect(200).json()["data"]["migration_info"], expected);
    }
    // The status survives a leader change and a second remount.
    leader_client.put("sys/step-down", &json!({})).expect(204);
    cluster.wait("the follower becomes leader", || {
        (cluster.leader_among(&[leader, follower]) == Some(follower)).then_some(())
    });
    leader_client.post("sys/remount", &json!({"from": "kept", "to": "secret"})).expect(200);
    for client in [&mut follower_client, &mut leader_client] {
        assert_eq!(client.get(&status).expect(200).json()["data"]["migration_info"], expected);
        client.get("sys/remount/status/00000000-0000-4000-8000-000000000000").expect(404);
    }
}

#[test]
fn stale_read_reports_its_age_and_respects_max_age() {
    let (mut cluster, leader, follower) = two_nodes();
    let mut follower_client = cluster.client(follower);
    follower_client.post("secret/data/app", &json!({"data": {"k": "v"}})).expect(200);
    let stale = ("X-Keyward-Consistency", "stale");
    assert!(
        follower_client.get("secret/data/app").expect(200).header("X-Keyward-Age-Ms").is_none(),
        "a consistent read has no age header"
    );
    let response = follower_client.call_with("GET", "secret/data/app", &[stale], None).expect(200);
    assert!(response.header("X-Keyward-Age-Ms").unwrap().parse::<u64>().unwrap() >= 1);
    // Without a leader, the node serves its local state for a limited time, and only to clients that accept stale
    // reads.
    cluster.kill(leader);
    cluster.wait("the age to grow", || {
        let response = follower_client.call_with("GET", "secret/data/app", &[stale], None);
        let age = response.header("X-Keyward-Age-Ms")?.parse::<u64>().ok()?;
        (response.status == 200 && age > 300).then_some(())
    });
    let narrow = [stale, ("X-Keyward-Max-Age-Ms", "100")];
    let refused = follower_client.call_with("GET", "secret/data/app", &narrow, None).expect(503);
    assert_eq!(refused.header("Retry-After"), Some("1"));
    follower_client.get("secret/data/app").expect(503);
    let refused = follower_client.post("secret/data/app", &json!({"data": {"k": "w"}})).expect(503);
    assert!(refused.text().contains("there is no leader"), "{}", refused.text());
    cluster.restart(leader);
    cluster.settle();
    assert_eq!(
        follower_client.get("secret/data/app").expect(200).json()["data"]["metadata"]["version"],
        1,
        "nothing was written"
    );
}

#[test]
fn ignores_forwarding_headers_sent_by_clients() {
    let (cluster, leader, follower) = two_nodes();
    let forged = [("X-Keyward-Client", "203.0.113.9"), ("X-Keyward-Request", "00000000-0000-0000-0000-000000000000")];
    for node in [leader, follower] {
        let response = cluster.client(node).call_with("POST", "secret/data/app", &forged, Some(&json!({"data": {}})));
        let response = response.expect(200).json();
        assert_ne!(response["request_id"], "00000000-0000-0000-0000-000000000000");
    }
    let mut audit_log = Vec::new();
    for node in [leader, follower] {
        for file in std::fs::read_dir(cluster.nodes[node].data.join("audit")).unwrap() {
            audit_log.extend(std::fs::read(file.unwrap().path()).unwrap());
        }
    }
    let audit_log = String::from_utf8_lossy(&audit_log);
    assert!(audit_log.contains("127."), "the caller's real address is recorded");
    assert!(!audit_log.contains("203.0.113.9"), "a forged address was recorded");
}

#[test]
fn each_node_reports_its_role() {
    let (cluster, leader, follower) = two_nodes();
    cluster.client(leader).get("sys/health").expect(200);
    let standby = cluster.client(follower).get("sys/health").expect(429).json();
    assert_eq!((&standby["standby"], &standby["sealed"]), (&json!(true), &json!(false)));
    cluster.client(follower).call("GET", "sys/health?standbyok=true", None).expect(200);
    cluster.client(follower).call("GET", "sys/health?standbycode=299", None).expect(299);
    for (node, is_self) in [(leader, true), (follower, false)] {
        let reported = cluster.client(node).get("sys/leader").expect(200).json();
        assert_eq!(reported["is_self"], json!(is_self));
        assert_eq!(reported["leader_address"], cluster.nodes[leader].address);
        assert_eq!(reported["leader_cluster_address"], format!("https://{}", cluster.nodes[leader].node_address));
        let all = cluster.client(node).get("sys/ha-status").expect(200).json();
        let nodes = all["data"]["nodes"].as_array().unwrap();
        assert_eq!(nodes.len(), 2);
        let active = nodes.iter().find(|node| node["active_node"] == true).unwrap();
        assert_eq!(active["api_address"], cluster.nodes[leader].address);
        let other = nodes.iter().find(|node| node["active_node"] == false).unwrap();
        assert!(active["version"] != "" && other["version"] == active["version"], "{all}");
    }
}

#[test]
fn leader_that_its_audit_sink_stops_hands_over_and_reports_ill_health() {
    let (mut cluster, ..) = two_nodes();
    let folder = cluster.folder().to_owned();
    let logs = |node: usize| folder.join(format!("logs{node}"));
    for node in [0, 1] {
        std::fs::create_dir(logs(node)).unwrap();
        let audit = format!("[audit]\nsinks_required = 2\nstream = {:?}", logs(node).join("audit.jsonl"));
        cluster.nodes[node].configure(|table| table.extend(audit.parse::<toml::Table>().unwrap()));
        cluster.stop(node);
        cluster.restart(node);
        cluster.settle();
    }
    let stopped = cluster.await_leader(&[0, 1]).0;
    let (mut client, mut other) = (cluster.client(stopped), cluster.client(1 - stopped));
    std::fs::rename(logs(stopped), folder.join("away")).unwrap();
    cluster.wait("the stop", || client.get("sys/policies/acl/default").text().contains("audit sink").then_some(()));
    cluster.wait("the handover", || (other.get("sys/health").status == 200).then_some(()));
    cluster.wait("ill health", || (client.get("sys/health?standbyok=true").status == 503).then_some(()));
    cluster.wait("ill health without standbyok", || (client.get("sys/health").status == 503).then_some(()));
    client.get("sys/health?standbyok=true&sealedcode=200").expect(200);
    // The leader executes and records a write.
    let write = json!({"data": {"a": "b"}});
    cluster.wait("a write", || (client.put("secret/data/app", &write).status == 200).then_some(()));
    client.get("secret/data/app").expect(503);

    std::fs::create_dir(logs(stopped)).unwrap();
    cluster.wait("good health", || (client.get("sys/health?standbyok=true").status == 200).then_some(()));
    client.get("secret/data/app").expect(200);
}

#[test]
fn node_without_quorum_reports_no_leader() {
    let all = [0, 1, 2];
    let mut cluster = Cluster::start(3);
    for was_leader in [true, false] {
        let leader = cluster.await_leader(&all).0;
        let survivor = if was_leader { leader } else { cluster.others(&[leader])[0] };
        let mut others = cluster.others(&[survivor]);
        // Kill the leader last, so that no election can succeed in between.
        others.sort_by_key(|node| *node == leader);
        others.iter().for_each(|node| cluster.kill(*node));
        let mut client = cluster.client(survivor);
        cluster.wait("the metrics report no leader", || {
            let metrics = client.get("sys/metrics?format=prometheus").expect(200).text();
            let is_zero = |name: &str| metrics.lines().any(|line| line == format!("{name} 0"));
            (is_zero("keyward_leader_known") && is_zero("keyward_leads")).then_some(())
        });
        // A load balancer that accepts standby nodes must not route requests here.
        for (query, status) in
            [("", 429), ("?standbyok=true", 503), ("?standbycode=200", 503), ("?standbycode=499", 499)]
        {
            assert_eq!(client.get(&format!("sys/health{query}")).status, status, "{query}");
        }
        let reported = client.get("sys/cluster/members").expect(200).json()["data"].clone();
        assert!(
            reported["leader"].is_null() && reported["can_be_lost"].is_null() && reported["term"].as_u64() > Some(0),
            "{reported}"
        );
        let members = reported["members"].as_array().unwrap();
        assert_eq!(members.len(), 3, "{reported}");
        assert_eq!(
            members.iter().filter(|member| member["candidacy"].is_null()).count(),
            2,
            "two members are unreachable: {reported}"
        );
        let nodes = client.get("sys/ha-status").expect(200).json()["data"]["nodes"].clone();
        assert!(nodes.as_array().unwrap().iter().all(|node| node["active_node"] == false), "{nodes}");
        client.with_token("nobody's").get("sys/cluster/members").expect(403);
        others.iter().for_each(|node| cluster.restart(*node));
        cluster.settle();
        cluster.wait("good health", || {
            (cluster.client(survivor).get("sys/health?standbyok=true").status == 200).then_some(())
        });
    }
}

#[test]
fn dpop_proof_is_accepted_once_cluster_wide() {
    const PATH: &str = "secret/data/app";
    let (cluster, leader, follower) = two_nodes();
    let key = Key::generate(&OsEntropy).unwrap();
    let token = cluster.client(leader).token().to_owned();
    cluster.client(leader).post(PATH, &json!({"data": {"k": "v"}})).expect(200);
    let prove = |node: usize, nonce: Option<&str>| {
        let url = format!("{}/v1/{PATH}", cluster.server(node).address);
        key.prove("GET", &url, &token, nonce, SystemClock.now(), &OsEntropy).unwrap()
    };
    let send_as = |client: &Client, proof: &str| {
        let headers = [("Authorization", &*format!("DPoP {}", client.token())), ("DPoP", proof)];
        client.without_token().call_with("GET", PATH, &headers, None)
    };
    let send = |node: usize, proof: &str| send_as(&cluster.client(node), proof);
    let nonce_of = |response: Response| response.expect(401).header("dpop-nonce").expect("a nonce").to_owned();

    // A nonce is valid on every node, and the proof must contain the URL of the node that receives it.
    let nonce = nonce_of(send(follower, &prove(follower, None)));
    send(leader, &prove(leader, Some(&nonce))).expect(200);
    assert!(send(leader, &prove(follower, Some(&nonce))).expect(401).header("dpop-nonce").is_none());
    for node in [leader, follower] {
        let (client, proof) = (cluster.client(node), prove(node, Some(&nonce)));
        let statuses = std::thread::scope(|scope| {
            let sent = [(); 8].map(|()| scope.spawn(|| send_as(&client, &proof).status));
            sent.map(|sent| sent.join().unwrap())
        });
        assert_eq!(statuses.iter().filter(|status| **status == 200).count(), 1, "{statuses:?}");
    }

    // A new leader rejects any proof that its predecessor may have accepted.
    let used_proof = prove(follower, Some(&nonce));
    send(follower, &used_proof).expect(200);
    cluster.client(leader).put("sys/step-down", &json!({})).expect(204);
    cluster.wait("the follower becomes leader", || {
        (cluster.leader_among(&[leader, follower]) == Some(follower)).then_some(())
    });
    let nonce = nonce_of(send(follower, &used_proof));
    for node in [leader, follower] {
        send(node, &prove(node, Some(&nonce))).expect(200);
    }
}
