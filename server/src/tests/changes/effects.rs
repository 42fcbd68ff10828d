//! An effect has the same safeguard on every route to it.

use std::collections::BTreeSet;
use std::net::TcpListener;

use keyward_core::pipeline::endpoint::Safeguard;
use keyward_node::config::Config;
use serde_json::{Value, json};

use super::{OPS, Team, policy};
use crate::plugins::REGISTRY;
use crate::testing::people::{self, as_root};
use crate::testing::{on_a_node, on_a_node_with, send_request};

const NONE: &Value = &Value::Null;
const HOOK: &str = "sys/hooks/deploy";

/// Starts of names. These endpoints need a second server, a backup or much setup, and are held in tests of their own.
const HELD_ELSEWHERE: [&str; 16] = [
    "bulk",
    "identity.mfa.",
    "native.change",
    "native.create",
    "pki.",
    "rotations.start",
    "schedules.",
    "store.kv2.",
    "sys.authzen.",
    "sys.cluster.join-token",
    "sys.import.items",
    "sys.incidents.",
    "sys.mounts.migration",
    "sys.notifications.",
    "sys.snapshot.",
    "transit.",
];

/// Runs `test` with two folders of files, and the address of a listener that nothing may call.
fn with_team(test: impl AsyncFnOnce(&Team<'_>, &str)) {
    let (files, listener) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    for name in ["a", "b"] {
        std::fs::create_dir(files.path().join(name)).unwrap();
    }
    let address = listener.local_addr().unwrap().to_string();
    let set = |config: &mut Config| {
        config.enforcement.file_mount_path = Some(files.path().to_owned());
        config.rotation.hook_destinations = vec![address.clone()];
    };
    on_a_node_with(set, async |worker, _| test(&Team::new(worker).await, &address).await);
    listener.set_nonblocking(true).unwrap();
    assert!(listener.accept().is_err(), "a held change made a call");
}

fn hook(address: &str, secrets: &str) -> Value {
    json!({ "url": format!("http://{address}/in"), "secrets": secrets })
}

fn connection(address: &str, database: &str, verify: bool) -> Value {
    json!({
        "plugin_name": "postgresql-database-plugin", "allowed_roles": "*", "verify_connection": verify,
        "connection_url": format!("postgresql://admin:hunter2@{address}/{database}?sslmode=disable"),
    })
}

async fn mount_database(team: &Team<'_>, address: &str) {
    team.passes("POST", "sys/mounts/db", &json!({ "type": "database" })).await;
    team.passes("POST", "db/config/main", &connection(address, "app", false)).await;
    let role = json!({ "db_name": "main", "username": "app", "rotation_period": "24h", "skip_import_rotation": true, "password": "first" });
    team.passes("POST", "db/static-roles/app", &role).await;
}

#[test]
fn every_endpoint_that_declares_an_approval_asks_for_one() {
    with_team(async |team, address| {
        let files = |path: &str| json!({ "type": "file", "store": { "path": path } });
        let rules = json!({ "rules": [{ "host": "a.example.com", "port": 443, "placements": ["body"] }] });
        mount_database(team, address).await;
        for (path, body) in [
            ("secret/data/db", json!({ "data": { "k": "v" } })),
            ("sys/egress/secret/team/", rules.clone()),
            ("sys/mounts/old", json!({ "type": "kv" })),
            ("sys/mounts/files", files("a")),
            ("sys/auth/staff", json!({ "type": "userpass" })),
            ("sys/mounts/ssh", json!({ "type": "ssh" })),
            ("ssh/config/ca", json!({ "key_type": "ed25519" })),
            ("sys/tenants/shop", json!({})),
            ("sys/tenants/shop/suspend", json!({})),
            ("ssh/issuers/import/next", json!({ "key_type": "ed25519" })),
            ("sys/mounts/hosts", json!({ "type": "ssh" })),
            ("sys/mounts/aws", json!({ "type": "aws" })),
            ("identity/mfa/method/totp", json!({ "issuer": "Example", "method_name": "app" })),
            (HOOK, hook(address, "secret/db")),
        ] {
            team.passes("POST", path, &body).await;
        }
        let accessor = team.passes("GET", "sys/auth/staff", NONE).await["data"]["accessor"].take();
        let enforcement = json!({ "mfa_method_ids": "app", "auth_method_accessors": accessor });
        team.passes("POST", "identity/mfa/login-enforcement/staff", &enforcement).await;
        let denied =
            team.passes("POST", "sys/oauth/denied", &json!({ "spiffe_id": "spiffe://example.test/web" })).await;
        let denied = format!("sys/oauth/denied/{}", denied["data"]["id"].as_str().unwrap());
        let key = json!({ "key_type": "ed25519" });
        team.require(1).await;

        let (mut held, fewer) = (BTreeSet::new(), json!({ "max_versions": 1 }));
        for (method, path, body) in [
            ("POST", "secret/config", &fewer),
            ("POST", "secret/metadata/db", &fewer),
            ("DELETE", "secret/metadata/db", NONE),
            ("POST", "secret/destroy/db", &json!({ "versions": [1] })),
            ("POST", "db/config/main", &connection(address, "other", true)),
            ("DELETE", "db/config/main", NONE),
            (
                "POST",
                "db/static-roles/app",
                &json!({ "username": "app", "rotation_statements": "SELECT '{{password}}'" }),
            ),
            ("DELETE", "db/static-roles/app", NONE),
            ("POST", "sys/mounts/old/tune", &json!({ "options": { "version": "2" } })),
            ("POST", "sys/mounts/files/store", &json!({ "path": "b" })),
            ("POST", "sys/mounts/again", &files("a")),
            ("POST", "sys/remount", &json!({ "from": "old", "to": "new" })),
            ("DELETE", "sys/auth/staff", NONE),
            ("DELETE", "sys/mounts/auth/staff", NONE),
            ("DELETE", "ssh/config/ca", NONE),
            ("DELETE", "ssh/issuer/default", NONE),
            ("POST", "hosts/config/ca", &key),
            ("POST", "ssh/issuers/import", &key),
            ("POST", "ssh/issuers/import/third", &key),
            ("POST", "ssh/issuer/next", &json!({ "publish": true })),
            ("POST", "ssh/config/issuers", &json!({ "default": "next" })),
            ("POST", "db/roles/web", &json!({ "db_name": "main", "member_of": "admin", "verify": true })),
            (
                "POST",
                "db/static-roles/new",
                &json!({ "db_name": "main", "username": "new", "rotation_period": "24h", "member_of": "admin" }),
            ),
            ("POST", "aws/roles/web", &json!({ "credential_type": "session_token" })),
            ("DELETE", denied.as_str(), NONE),
            ("POST", "sys/tenants/shop/resume", NONE),
            ("DELETE", "sys/tenants/shop", NONE),
            ("DELETE", "sys/namespaces/shop", NONE),
            ("PUT", OPS, &policy("a")),
            ("PUT", "sys/policy/ops", &policy("a")),
            ("PUT", "sys/egress/secret/db", &rules),
            ("DELETE", "sys/egress/secret/team/", NONE),
            ("POST", "sys/approvals/config", &json!({ "approvals": 0 })),
            ("POST", HOOK, &hook(address, "secret/*")),
            ("POST", "sys/hooks/deploy/rotate-key", NONE),
        ] {
            team.held(&team.alice.token, method, path, body).await;
            held.insert(team.endpoint(method, path).name);
        }
        let headers = [("x-vault-token", "root"), ("content-type", "application/merge-patch+json")];
        let patch =
            crate::testing::request_with(team.worker, &headers, "PATCH", "secret/metadata/db", &fewer.to_string());
        assert!(crate::testing::execute_request(team.worker, patch).await.1.to_string().contains("needs an approval"));
        held.insert("kv2.metadata.patch");

        let engines = REGISTRY.engines.iter().chain(REGISTRY.native);
        let declared: BTreeSet<_> = engines
            .flat_map(|engine| engine.endpoints.iter().copied().flatten())
            .filter(|endpoint| endpoint.effect.safeguard() == Some(Safeguard::Approval))
            .map(|endpoint| endpoint.name)
            .filter(|name| !HELD_ELSEWHERE.iter().any(|start| name.starts_with(start)))
            .collect();
        assert_eq!(declared, held);
    });
}

#[test]
fn a_hook_is_held_if_values_can_reach_more_receivers() {
    with_team(async |team, address| {
        team.require(1).await;
        let summary = "send values of secrets, even egressOnly ones, to the hook \"deploy\"";
        let shown = team.needs_approval("POST", HOOK, &hook(address, "secret/prod/*"), summary).await;
        assert!(shown["diff"].as_str().unwrap().contains(address), "{shown}");
        for narrower in ["secret/prod/*", "secret/prod/db*", "secret/prod/db"] {
            team.passes("POST", HOOK, &hook(address, narrower)).await;
        }
        team.needs_approval("POST", HOOK, &hook(address, "secret/prod/db*"), summary).await;
        team.needs_approval("POST", HOOK, &json!({ "url": format!("http://{address}/other") }), summary).await;
        team.needs_approval(
            "POST",
            "sys/hooks/deploy/rotate-key",
            NONE,
            "replace the signing key of the hook \"deploy\"",
        )
        .await;
        team.passes("DELETE", HOOK, NONE).await;
    });
}

#[test]
fn the_approval_of_a_generated_authority_holds_for_the_repeated_request() {
    with_team(async |team, _| {
        for kind in ["ssh", "pki"] {
            team.passes("POST", &format!("sys/mounts/{kind}"), &json!({ "type": kind })).await;
        }
        let root = json!({ "common_name": "root", "key_type": "ec" });
        let outside = team.passes("POST", "pki/root/generate/exported", &root).await["data"]["certificate"].take();
        team.passes("DELETE", "pki/root", NONE).await;
        team.require(1).await;
        team.needs_approval(
            "POST",
            "ssh/config/ca",
            &json!({ "key_type": "ed25519" }),
            "change the SSH issuers of ssh/",
        )
        .await;
        team.passes("POST", "ssh/issuer/default", &json!({ "issuer_name": "first" })).await;
        team.passes("POST", "pki/root/generate/internal", &root).await;
        team.needs_approval(
            "POST",
            "pki/root/rotate/exported",
            &root,
            "add the root \"root\" with an exported key to pki/",
        )
        .await;
        let bundle = json!({ "pem_bundle": outside });
        team.needs_approval("POST", "pki/config/ca", &bundle, "add outside authorities to pki/").await;
        team.passes("POST", "pki/config/ca", &bundle).await;
    });
}

#[test]
fn a_database_role_is_held_only_if_its_statements_change() {
    with_team(async |team, address| {
        mount_database(team, address).await;
        team.passes("POST", "db/roles/web", &json!({ "db_name": "main", "creation_statements": "SELECT 1" })).await;
        team.require(1).await;
        team.passes("POST", "db/roles/web", &json!({ "default_ttl": "1h" })).await;
        for name in ["creation_statements", "renew_statements", "revocation_statements"] {
            let summary = "set the statements of the role \"web\" of db/";
            team.needs_approval("POST", "db/roles/web", &json!({ name: "SELECT 2" }), summary).await;
        }
    });
}

#[test]
fn opening_acme_is_held_and_closing_it_is_not() {
    with_team(async |team, address| {
        team.passes("POST", "sys/mounts/pki", &json!({ "type": "pki" })).await;
        team.passes("POST", "pki/config/cluster", &json!({ "path": format!("http://{address}/v1/pki") })).await;
        team.require(1).await;
        let summary = "let ACME clients get certificates from pki/";
        team.needs_approval("POST", "pki/config/acme", &json!({ "enabled": true }), summary).await;
        team.passes("POST", "pki/config/acme", &json!({ "enabled": false })).await;
    });
}

#[test]
fn a_tuning_is_held_if_it_widens_access() {
    with_team(async |team, _| {
        team.require(1).await;
        team.passes("POST", "sys/mounts/old", &json!({ "type": "kv" })).await;
        team.passes("POST", "old/db", &json!({ "k": "v" })).await;
        let (tune, option) = ("sys/mounts/old/tune", |name: &str, value: &str| json!({ "options": { name: value } }));
        for harmless in
            [option("version", "1"), option("regions", "eu,us"), option("regions", "eu"), json!({ "description": "x" })]
        {
            team.passes("POST", tune, &harmless).await;
        }
        for regions in ["ap", ""] {
            team.needs_approval(
                "POST",
                tune,
                &option("regions", regions),
                "tune the mount \"old/\": serve it in more regions",
            )
            .await;
        }
        let summary = "tune the mount \"old/\": upgrade it to KV version 2, whose paths its ACL denies no longer match";
        team.needs_approval("POST", tune, &option("version", "2"), summary).await;
        team.passes("GET", "old/data/db", NONE).await;
        team.passes("POST", tune, &option("version", "2")).await;
    });
}

#[test]
fn database_passwords_are_not_redirected_or_destroyed_alone() {
    with_team(async |team, address| {
        team.require(1).await;
        mount_database(team, address).await;
        let (main, role) = ("db/config/main", "db/static-roles/app");
        team.passes("POST", main, &json!({ "max_open_connections": 2, "verify_connection": false })).await;
        team.passes("POST", role, &json!({ "username": "app", "rotation_period": "48h" })).await;
        team.needs_approval("DELETE", main, NONE, "delete the connection \"main\" of db/, and destroy its password")
            .await;
        // The static role would follow a new connection of the same name.
        let summary = "change where the connection \"main\" of db/ sends passwords";
        let shown = team.needs_approval("POST", main, &connection(address, "other", false), summary).await;
        assert!(!shown.to_string().contains("hunter2"), "{shown}");
        team.needs_approval("DELETE", role, NONE, "delete the static role \"app\" of db/, and destroy its passwords")
            .await;
    });
}

#[test]
fn a_second_route_needs_sudo_like_the_first() {
    on_a_node(async |worker, _| {
        for (usual, second, body) in [
            ("sys/tenants/shop", "sys/namespaces/shop", json!({})),
            ("sys/auth/staff", "sys/mounts/auth/staff", json!({ "type": "userpass" })),
        ] {
            as_root(worker, "POST", usual, body).await;
            let created = as_root(worker, "POST", "auth/token/create", json!({ "policies": ["own"] })).await;
            let token = created["auth"]["client_token"].as_str().unwrap();
            let (plain, sudo) = (r#""delete""#, r#""delete", "sudo""#);
            for (on_usual, on_second, is_refused) in
                [(plain, plain, true), (r#""deny""#, sudo, true), (sudo, plain, false), (plain, sudo, false)]
            {
                let text = format!(
                    "path {usual:?} {{ capabilities = [{on_usual}] }}\npath {second:?} {{ capabilities = [{on_second}] }}"
                );
                people::policy(worker, "own", &text).await;
                let status = send_request(worker, token, "DELETE", second, "").await.0;
                assert!(if is_refused { status == 403 } else { status < 300 }, "{status}: {text}");
            }
        }
    });
}

#[test]
fn a_retention_is_held_when_it_is_chosen() {
    with_team(async |team, _| {
        team.passes("POST", "secret/data/db", &json!({ "data": { "k": "v" } })).await;
        team.require(1).await;
        let mut body = json!({ "uri": "keyward+kv2://secret/db", "destroy_after_seconds": 40 * 86_400 });
        team.needs_approval("POST", "rotations", &body, "destroy version 1 of secret/db after a rotation").await;
        body["interval"] = json!("30d");
        body["keys"] = json!(["k"]);
        team.needs_approval(
            "PUT",
            "rotations/schedule",
            &body,
            "destroy each old version of secret/db after a rotation",
        )
        .await;
    });
}
