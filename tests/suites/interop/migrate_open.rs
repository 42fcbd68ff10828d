//! `keyward migrate open` with snapshots of a real HashiCorp Vault, whose API also provides the expected results.

mod pki;
mod seals;
mod ssh;
mod transit;

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use keyward_tests::client::Client;
use keyward_tests::cluster::Cluster;
use keyward_tests::database::{Database, Product, ROLE};
use keyward_tests::hashicorp::Vault;
use keyward_tests::hashicorp::filled::{self, PASSWORD};
use keyward_tests::hashicorp::forged::Forged;
use keyward_tests::moto::Moto;
use keyward_tests::server::{self, Server};
use keyward_tests::suite;
use serde_json::{Value, json};

const WAIT_MAX: Duration = Duration::from_secs(60);

#[test]
fn new_server_replaces_vault_and_clients_continue_working() {
    let Some(mut vault) = Vault::raft() else { return };
    let fixture = filled::fill(&vault);
    let (snapshot, keys, directory) = (vault.snapshot(), vault.keys[1..].join("\n"), tempfile::tempdir().unwrap());
    let mut keyward = Server::durable(directory.path());
    let at = keyward.client();

    let plan = open(&keyward.address, &at, &snapshot, &keys, &["-without-mfa", "-dry-run"]).succeeds();
    for expected in [
        "HashiCorp Vault 2.",
        "PKI issuers",
        "deploy: leases of ssh/creds/once",
        "imported only with -root-tokens",
        "batch tokens",
    ] {
        assert!(plan.out.contains(expected), "{expected}: {}", plan.out);
    }
    assert_eq!(keyward.seal_status()["initialized"], false);
    let opened = open(&keyward.address, &at, &snapshot, &keys, &["-without-mfa", "-format=json"]).succeeds();
    let report = opened.json();
    assert_eq!(remarks(&report, "refused"), [""; 0], "{report}");
    let mut root = at.with_token(report["init"]["root_token"].as_str().unwrap());

    let mut theirs = vault.client();
    for path in [
        "secret/metadata/app/db",
        "secret/metadata/app/few",
        "secret/metadata/app/planned",
        "secret/data/app/db",
        "secret/data/app/db?version=1",
        "secret/data/app/db?version=2",
        "secret/data/app/few?version=3",
        "secret/data/app/Gr%C3%BC%C3%9Fe%20an%20alle",
        "secret/metadata/app?list=true",
        "team/kv/config",
        "team/kv/data/note",
        "old/deep/_er/name",
        "sys/mounts/old/tune",
        "sys/auth/people/tune",
        "sys/policies/acl/app",
        "sys/policies/password/digits",
        "auth/token/roles/nightly",
        "auth/token/roles/once",
        "auth/approle/role/web",
        "auth/approle/role/open/role-id",
        "auth/approle/role/web/secret-id?list=true",
        "auth/people/users/ann",
        "auth/jwt/config",
        "auth/jwt/role/ci",
        "auth/kubernetes/config",
        "auth/kubernetes/role/web",
        "auth/cert/certs/web",
        "auth/cert/crls/revoked",
        "identity/entity/name/ann",
        "identity/entity/name/left",
        "identity/group/name/team",
        "identity/group/name/company",
        "identity/group/name/builders",
    ] {
        let (there, here) = (theirs.get(path), root.get(path));
        assert_eq!(there.status, here.status, "{path}: {}", here.text());
        assert_same(path, &there.json()["data"], &here.json()["data"]);
    }
    let tokens = [
        &fixture.token,
        &fixture.child,
        &fixture.counted,
        &fixture.periodic,
        &fixture.approle_token,
        &fixture.user_token,
        &fixture.jwt_token,
    ];
    for token in tokens {
        let lookup =
            |client: &mut Client| client.post("auth/token/lookup", &json!({ "token": token })).expect(200).json();
        let (mut there, here) = (lookup(&mut theirs), lookup(&mut root));
        // The root token is not imported, so its children become orphans.
        there["data"]["orphan"] = (token != &fixture.child).into();
        assert_same("a token", &there["data"], &here["data"]);
    }

    // Restart Keyward at Vault's address.
    vault.stop();
    let log = String::from_utf8(keyward.output()).unwrap() + &opened.out + &opened.err + &plan.out;
    assert!(vault.keys.iter().chain(tokens).all(|secret| !log.contains(secret)));
    keyward.stop();
    let listen = vault.address.trim_start_matches("http://");
    let _keyward = Server::start(&["--data", &directory.path().to_string_lossy(), "--listen", listen, "--plain"]);
    let (mut root, anonymous) = (vault.client().with_token(root.token()), vault.client().without_token());
    let reads = |token: &str| anonymous.with_token(token).get("secret/data/app/db").status;
    let login = |path: &str, body: Value| {
        anonymous.without_token().post(path, &body).expect(200).json()["auth"]["client_token"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    for token in [&fixture.token, &fixture.periodic, &fixture.approle_token, &fixture.user_token, &fixture.jwt_token] {
        assert_eq!(reads(token), 200);
        anonymous.with_token(token).post("auth/token/renew-self", &json!({})).expect(200);
    }
    assert_eq!([(); 3].map(|()| reads(&fixture.counted)), [200, 200, 403]);
    assert_eq!([&fixture.revoked, &fixture.batch, &fixture.wrapping, &vault.root].map(|token| reads(token)), [403; 4]);
    let approle = json!({ "role_id": fixture.role_id, "secret_id": fixture.secret_id });
    assert_eq!([(); 4].map(|()| reads(&login("auth/approle/login", approle.clone()))), [200; 4]);
    anonymous.without_token().post("auth/approle/login", &approle).expect(400);
    let fresh = root.post("auth/approle/role/web/secret-id", &json!({})).expect(200).json()["data"]["secret_id"].take();
    login("auth/approle/login", json!({ "role_id": fixture.role_id, "secret_id": fresh }));
    assert_eq!([(); 2].map(|()| reads(&login("auth/people/login/ann", json!({ "password": PASSWORD })))), [200; 2]);
    assert_eq!(reads(&login("auth/jwt/login", json!({ "jwt": fixture.jwt }))), 200);
    assert_eq!(reads(&fixture.child), 200);
    root.post("auth/token/revoke", &json!({ "token": fixture.token })).expect(204);
    assert_eq!(reads(&fixture.child), 403);
    root.post("secret/undelete/app/db", &json!({ "versions": [2] })).expect(204);
    assert_eq!(root.get("secret/data/app/db?version=2").json()["data"]["data"]["password"], "db-2");
    assert_eq!(root.post("secret/data/app/db", &json!({ "data": {} })).json()["data"]["version"], 4);

    // A second import restores nothing that was used up or revoked in Keyward.
    let again = open(&vault.address, &root, &snapshot, &keys, &["-without-mfa", "-format=json"]).succeeds().json();
    assert!(again["counts"].as_object().unwrap().values().all(|row| row["new"] == 0 && row["updated"] == 0), "{again}");
    assert_eq!(again["counts"]["userpass_users"]["same"], 2);
    assert_eq!([&fixture.token, &fixture.counted].map(|token| reads(token)), [403; 2]);
}

#[test]
fn database_mounts_come_with_their_passwords_and_leases() {
    let Some(database) = Database::start(Product::Postgres) else { return };
    let Some(mut vault) = Vault::raft() else { return };
    let mut theirs = vault.client();
    database.sql("CREATE ROLE web LOGIN");
    let mut config = database.config();
    config["connection_url"] = json!(database.connection_url().replace("verify-full", "require"));
    config.as_object_mut().unwrap().remove("tls_ca");
    let creation = format!(
        r#"CREATE ROLE "{{{{name}}}}" LOGIN PASSWORD '{{{{password}}}}' VALID UNTIL '{{{{expiration}}}}' IN ROLE {ROLE}"#
    );
    let other = json!({"plugin_name": "mssql-database-plugin", "connection_url": "sqlserver://127.0.0.1:1", "verify_connection": false});
    for (path, body) in [
        ("sys/mounts/db", json!({"type": "database"})),
        ("db/config/main", config),
        ("db/config/other", other),
        ("db/rotate-root/main", json!({})),
        (
            "db/roles/job",
            json!({"db_name": "main", "creation_statements": creation, "default_ttl": "1h", "max_ttl": "4h"}),
        ),
        ("db/static-roles/web", json!({"db_name": "main", "username": "web", "rotation_period": "24h"})),
        ("sys/policies/acl/job", json!({"policy": r#"path "db/creds/job" { capabilities = ["read"] }"#})),
    ] {
        let response = theirs.put(path, &body);
        assert!(response.status < 300, "{path}: {}", response.text());
    }
    let created = theirs.put("auth/token/create-orphan", &json!({"policies": ["job"]})).expect(200).json();
    let token = created["auth"]["client_token"].as_str().unwrap();
    let [of_token, of_root, revoked] =
        [token, &vault.root, &vault.root].map(|token| theirs.with_token(token).get("db/creds/job").expect(200).json());
    let lease = |issued: &Value| json!({"lease_id": issued["lease_id"], "increment": "2h"});
    let exists = |issued: &Value| database.accounts().iter().any(|name| *name == issued["data"]["username"]);

    let keyward = Server::dev();
    let (mut root, keys) = (keyward.client(), vault.keys.join("\n"));
    let import =
        |snapshot: &Path, flags: &[&str]| open(&keyward.address, &keyward.client(), snapshot, &keys, flags).succeeds();
    let first = import(&vault.snapshot(), &[]);
    let resume = || keyward.client().post("sys/resume", &json!({})).expect(200).json()["data"]["was_paused"].clone();
    root.get("db/creds/job").expect(503);
    for expected in ["stop Vault first", "no mssql-database-plugin"] {
        assert!(first.out.contains(expected), "{expected}: {}", first.out);
    }
    assert!(!first.out.contains("leases of db/creds/job"), "{}", first.out);
    for path in ["db/roles/job", "db/static-roles/web"] {
        assert_eq!(root.get(path).expect(200).json()["data"], theirs.get(path).json()["data"], "{path}");
    }
    let password =
        |client: &mut Client| client.get("db/static-creds/web").expect(200).json()["data"]["password"].clone();
    assert_eq!(password(&mut root), password(&mut theirs));

    // A later snapshot brings Vault's rotation, renewal and revocation.
    theirs.put("db/rotate-role/web", &json!({})).expect(204);
    theirs.put("sys/leases/renew", &lease(&of_root)).expect(200);
    theirs.put("sys/leases/revoke", &json!({"lease_id": revoked["lease_id"], "sync": true})).expect(204);
    let (snapshot, rotated) = (vault.snapshot(), password(&mut theirs));
    vault.stop();
    import(&snapshot, &[]);
    assert_eq!(resume(), true);
    assert_eq!(password(&mut root), rotated);
    assert!(root.put("sys/leases/lookup", &lease(&of_root)).expect(200).json()["data"]["ttl"].as_i64() > Some(3600));
    suite::wait_for("the lease is gone", WAIT_MAX, || {
        (root.put("sys/leases/lookup", &lease(&revoked)).status == 400).then_some(())
    });

    let moved = open(&keyward.address, &root, &snapshot, &keys, &["-mount=db=moved"]);
    assert!(moved.code != Some(0) && moved.err.contains("cannot move while it has leases"), "{}", moved.err);
    // The snapshot's password no longer works, and the rest of this test needs the admin.
    resume();
    root.put("db/rotate-root/main", &json!({})).expect(204);
    import(&snapshot, &["-replace=db/config/main"]);
    resume();

    let mut holder = root.with_token(token);
    assert_eq!(holder.put("sys/leases/renew", &lease(&of_token)).expect(200).json()["lease_duration"], 7200);
    let new = holder.get("db/creds/job").expect(200).json();
    holder.put("auth/token/revoke-self", &json!({})).expect(204);
    suite::wait_for("the token's accounts are dropped", WAIT_MAX, || {
        (!exists(&of_token) && !exists(&new)).then_some(())
    });
    assert!(exists(&of_root));
    root.put("sys/leases/revoke", &json!({"lease_id": of_root["lease_id"], "sync": true})).expect(204);
    assert_eq!(database.accounts(), ["web"]);
    root.put("db/rotate-role/web", &json!({})).expect(204);
    database.login("web", password(&mut root).as_str().unwrap()).unwrap();
}

#[test]
fn templated_policies_decide_as_they_did_in_vault() {
    let Some(vault) = Vault::raft() else { return };
    let mut theirs = vault.client();
    kv2(&mut theirs, "secret");
    theirs.post("sys/auth/approle", &json!({ "type": "approle" })).expect(204);
    let accessor = theirs.get("sys/auth").json()["data"]["approle/"]["accessor"].take();
    let project = format!("{{{{identity.entity.aliases.{}.metadata.project}}}}", accessor.as_str().unwrap());
    let text = format!(
        "path \"secret/data/{project}/*\" {{ capabilities = [\"read\"] }}\n\
         path \"secret/data/{project}/prod\" {{ capabilities = [\"deny\"] }}"
    );
    theirs.put("sys/policies/acl/app", &json!({ "policy": text })).expect(204);
    let tokens = [("slash", "group/app"), ("wildcard", "+")].map(|(role, project)| {
        theirs.post(&format!("auth/approle/role/{role}"), &json!({ "token_policies": "app", "role_id": role }));
        // Vault checks the size of alias metadata only at the first login.
        let [_, token] = [1, 600].map(|length| {
            let metadata = json!({ "metadata": json!({ "project": project, "long": "x".repeat(length) }).to_string() });
            let created = theirs.post(&format!("auth/approle/role/{role}/secret-id"), &metadata).expect(200).json();
            let login = json!({ "role_id": role, "secret_id": created["data"]["secret_id"] });
            theirs.without_token().post("auth/approle/login", &login).expect(200).json()["auth"]["client_token"].take()
        });
        token
    });

    let (keyward, snapshot, keys) = (Server::dev(), vault.snapshot(), vault.keys[..2].join("\n"));
    let ours = keyward.client();
    let report = open(&keyward.address, &ours, &snapshot, &keys, &["-format=json"]).succeeds().json();
    let statuses = |at: &Client| {
        tokens.each_ref().map(|token| {
            let mut client = at.with_token(token.as_str().unwrap());
            ["group/app/db", "group/app/prod", "other/db"].map(|path| client.get(&format!("secret/data/{path}")).status)
        })
    };
    assert_eq!(statuses(&theirs), [[404, 403, 403], [403; 3]]);
    assert_eq!(statuses(&ours), statuses(&theirs), "{report}");
    assert_eq!(remarks(&report, "refused"), [""; 0], "{report}");
    assert!(report.to_string().contains("deny_slash_in_templated_paths"), "{report}");

    let again = open(&keyward.address, &ours, &snapshot, &keys, &["-format=json"]).succeeds().json();
    assert!(again["counts"].as_object().unwrap().values().all(|row| row["new"] == 0 && row["updated"] == 0), "{again}");
}

#[test]
fn later_snapshot_imports_vault_changes_and_preserves_local_ones() {
    let Some(vault) = Vault::raft() else { return };
    let (mut theirs, keys) = (vault.client(), vault.keys[..2].join("\r\n"));
    kv2(&mut theirs, "secret");
    kv2(&mut theirs, "short-lived");
    for name in ["same", "there", "here", "both", "removed", "removed-and-changed"] {
        write(&mut theirs, &format!("secret/data/{name}"), "first");
    }
    write(&mut theirs, "short-lived/data/a", "first");
    let rules = "path \"secret/data/*\" { capabilities = [\"read\"] }\n\
                 path \"secret/metadata/+\" { capabilities = [\"list\"] }\npath \"secret/metadata/*\" { capabilities = [\"read\"] }";
    theirs.put("sys/policies/acl/app", &json!({ "policy": rules })).expect(204);
    theirs.post("sys/auth/approle", &json!({ "type": "approle" })).expect(204);
    theirs.post("auth/approle/role/web", &json!({ "token_policies": "app,admin" }));
    let mut token = |more: Value| {
        theirs.post("auth/token/create", &more).json()["auth"]["client_token"].as_str().unwrap().to_owned()
    };
    let [stays, revoked] = [(); 2].map(|()| token(json!({ "policies": ["app"] })));
    let first = vault.snapshot();

    // Import into a cluster that already has data, through a follower.
    let cluster = Cluster::start(3);
    let follower = cluster.others(&[cluster.await_leader(&[0, 1, 2]).0])[0];
    let (address, mut ours) = (&cluster.server(follower).address, cluster.client(follower));
    write(&mut ours, "secret/data/same", "ours");
    for name in ["app", "admin"] {
        ours.put(&format!("sys/policies/acl/{name}"), &json!({ "policy": "path \"*\" { capabilities = [\"read\"] }" }))
            .expect(204);
    }
    let weak = ours.post("auth/token/create", &json!({ "policies": ["admin"] })).json()["auth"]["client_token"].take();
    open(address, &ours.with_token(weak.as_str().unwrap()), &first, &keys, &[]).fails("sys/import/*");
    open(address, &ours, &first, &keys, &[]).fails("-mount=secret=vault-secret").fails("-policy=app=vault-app");
    let renamed = ["-mount=secret=vault-secret", "-policy=app=vault-app", "-policy=admin=vault-admin"];
    open(address, &ours, &first, &keys, &renamed[..2]).fails("that exist here: admin");
    ours.get("sys/mounts/vault-secret").expect(400);
    let opened = open(address, &ours, &first, &keys, &renamed).succeeds();
    assert_eq!(ours.get("auth/approle/role/web").json()["data"]["token_policies"], json!(["vault-admin", "vault-app"]));
    assert_eq!(read(&mut ours.with_token(&stays), "vault-secret/data/same"), "first");
    ours.with_token(&stays).get("secret/data/same").expect(403);
    assert!(opened.out.contains("Vault lets it list vault-secret/metadata/+/ and Keyward does not"), "{}", opened.out);
    theirs.with_token(&stays).list("secret/metadata/folder").expect(404);
    ours.with_token(&stays).list("vault-secret/metadata/folder").expect(403);

    for name in ["there", "both", "new"] {
        write(&mut theirs, &format!("secret/data/{name}"), "there");
    }
    for name in ["here", "both", "removed-and-changed"] {
        write(&mut ours, &format!("vault-secret/data/{name}"), "here");
    }
    for path in [
        "secret/metadata/removed",
        "secret/metadata/removed-and-changed",
        "sys/mounts/short-lived",
        "auth/approle/role/web",
    ] {
        theirs.delete(path).expect(204);
    }
    theirs.post("auth/token/revoke", &json!({ "token": revoked })).expect(204);
    let second = vault.snapshot();
    let planned = open(address, &ours, &second, &keys, &["-dry-run", "-format=json"]).succeeds().json();
    ours.get("vault-secret/data/new").expect(404);
    let opened = open(address, &ours, &second, &keys, &["-format=json"]);
    assert_eq!((opened.code, &opened.json()["counts"]), (Some(1), &planned["counts"]));
    assert_eq!(remarks(&opened.json(), "conflict"), ["vault-secret/both", "vault-secret/removed-and-changed"]);
    let now = ["same", "there", "new", "here", "both", "removed-and-changed"]
        .map(|name| read(&mut ours, &format!("vault-secret/data/{name}")));
    assert_eq!(now, ["first", "there", "there", "here", "here", "here"]);
    ours.get("vault-secret/metadata/removed").expect(404);
    ours.get("auth/approle/role/web").expect(404);
    ours.get("sys/mounts/short-lived").expect(400);
    ours.with_token(&revoked).get("vault-secret/data/same").expect(403);

    open(address, &ours, &first, &keys, &[]).fails("a later snapshot of this Vault was already imported");
    let overwrite = ["-replace=vault-secret/both", "-replace=vault-secret/removed-and-changed", "-root-tokens"];
    open(address, &ours, &second, &keys, &overwrite).fails("-force=erases");
    open(address, &ours, &second, &keys, &[overwrite.as_slice(), &["-force=erases"]].concat()).succeeds();
    let mut old_root = cluster.client(cluster.others(&[follower])[0]).with_token(&vault.root);
    let now =
        ["vault-secret/data/both", "vault-secret/data/here", "secret/data/same"].map(|path| read(&mut old_root, path));
    assert_eq!(now, ["there", "here", "ours"]);
}

#[test]
fn policies_keep_their_rights_and_removed_mounts_go_as_previewed() {
    let Some(vault) = Vault::raft() else { return };
    let (keyward, mut theirs) = (Server::dev(), vault.client());
    let mut ours = keyward.client();
    let keys = format!(
        "\x1b[0mKey 1: {}\x1b[0m\r\n\x1b[0mKey 2: {}\x1b[0m\r\nOperation nonce: 1",
        vault.keys[0], vault.keys[1]
    );
    let run = |flags: &[&str]| open(&keyward.address, &keyward.client(), &vault.snapshot(), &keys, flags);
    let set_policy = |stanza: &str| {
        let text = format!("path \"gone/*\" {{ capabilities = [\"read\"] }}\npath \"gone/b\" {{ {stanza} }}");
        vault.client().put("sys/policies/acl/app", &json!({ "policy": text })).expect(204);
    };
    for mount in ["gone", "added-to", "changed"] {
        theirs.post(&format!("sys/mounts/{mount}"), &json!({ "type": "kv" })).expect(204);
        for name in ["a", "b"] {
            theirs.post(&format!("{mount}/{name}"), &json!({ "a": 1 })).expect(204);
        }
    }
    let enable_and_log_in = || {
        let mut theirs = vault.client();
        theirs.post("sys/auth/approle", &json!({ "type": "approle" })).expect(204);
        let role = json!({ "role_id": "r", "bind_secret_id": false, "token_bound_cidrs": "127.0.0.1/8", "token_policies": "app" });
        theirs.post("auth/approle/role/web", &role);
        let login = theirs.without_token().post("auth/approle/login", &json!({ "role_id": "r" })).expect(200).json();
        login["auth"]["client_token"].as_str().unwrap().to_owned()
    };
    let token = enable_and_log_in();
    let reads = |at: &Client| ["gone/a", "gone/b"].map(|path| at.with_token(&token).get(path).status);
    let capabilities = |at: &Client| {
        at.with_token(&token).post("sys/capabilities-self", &json!({ "path": "gone/b" })).json()["capabilities"].take()
    };

    set_policy("capabilities = [\"read\", \"subscribe\", \"recover\"]\nsubscribe_event_types = [\"*\"]");
    assert!(run(&[]).succeeds().out.contains("applications can use"));
    assert_eq!((reads(&ours), capabilities(&ours)), ([200; 2], capabilities(&theirs)));
    set_policy("capabilities = [\"read\"]\nmfa_methods = [\"totp\"]");
    assert!(run(&[]).out.contains("`mfa_methods` are denied"));
    assert_eq!(reads(&ours), [200, 403]);
    set_policy(
        "capabilities = [\"read\"]\ncontrol_group = { factor \"f\" { identity { group_names = [\"g\"]\napprovals = 1 } } }",
    );
    let opened = run(&[]);
    assert!(opened.out.contains("no control groups") && !opened.out.contains("applications can use"), "{}", opened.out);
    assert_eq!((opened.code, reads(&ours)), (Some(1), [200, 403]));

    set_policy("capabilities = [\"read\"]");
    ours.post("added-to/mine", &json!({ "a": 2 })).expect(204);
    ours.post("changed/a", &json!({ "a": 2 })).expect(204);
    for path in ["sys/mounts/gone", "sys/mounts/added-to", "sys/mounts/changed", "sys/auth/approle"] {
        theirs.delete(path).expect(204);
    }
    let later_token = enable_and_log_in();
    let (planned, opened) = (run(&["-dry-run", "-format=json"]).json(), run(&["-format=json"]));
    assert_eq!((opened.code, &opened.json()["counts"]), (Some(1), &planned["counts"]), "{}", opened.out);
    for report in [planned, opened.json()] {
        assert_eq!(remarks(&report, "conflict"), ["added-to/", "changed/", "changed/a"], "{report}");
        assert!(
            ["auth/approle/", "gone/"].iter().all(|path| remarks(&report, "removed").contains(&(*path).to_owned()))
        );
    }
    assert_eq!(["added-to/mine", "changed/a", "sys/mounts/gone"].map(|path| ours.get(path).status), [200, 200, 400]);
    assert_eq!(
        [&token, &later_token].map(|token| ours.with_token(token).get("auth/token/lookup-self").status),
        [403, 200]
    );
}

#[test]
fn sentinel_policy_stops_the_import_before_the_logins() {
    let (keyward, directory) = (Server::dev(), tempfile::tempdir().unwrap());
    let (mut forged, file) = (Forged::new(&[], &["userpass"]), directory.path().join("vault.snap"));
    forged.json("core/cluster/local/info", &json!({ "name": "vault", "id": "6d2f4c1e-0b7a-4a53-9a55-0c1d2e3f4a5b" }));
    forged.json("sys/policy/hours", &json!({ "Raw": "# none" }));
    forged.json("sys/policy-egp/hours", &json!({ "Raw": "main = rule { true }" }));
    // `$2a$10$` and 53 dots, in base64.
    let hash = format!("JDJhJDEwJC4u{}", "Li4u".repeat(17));
    forged.json("auth/userpass/user/ann", &json!({ "PasswordHash": hash }));
    std::fs::write(&file, forged.file()).unwrap();
    let run = |flags: &[&str]| open(&keyward.address, &keyward.client(), &file, &Forged::key(), flags);

    let stopped = run(&[]).fails("-partial");
    assert!(stopped.out.contains("sys/policies/egp/hours: Keyward has no Sentinel"), "{}", stopped.out);
    keyward.client().get("auth/userpass/users/ann").expect(404);
    run(&["-partial"]).succeeds();
    keyward.client().get("auth/userpass/users/ann").expect(200);
}

#[test]
fn namespaces_of_openbao_are_named_and_stay_behind() {
    let keyward = Server::dev();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("bao.snap");
    let mut forged = Forged::new(&[], &[]);
    forged.json("core/cluster/local/info", &json!({ "name": "bao", "id": "6d2f4c1e-0b7a-4a53-9a55-0c1d2e3f4a5b" }));
    forged.json("core/root-key", &json!({}));
    forged.json("core/namespaces/1", &json!({ "id": "abcdef", "uuid": "1", "path": "sales/" }));
    forged.json("core/mounts/2", &json!({ "path": "inner/", "type": "kv", "uuid": "2", "namespace_id": "abcdef" }));
    forged.json("namespaces/1/sys/policy/inner", &json!({ "Raw": "# none" }));
    forged.json("sys/policy/outer", &json!({ "Raw": "# none" }));
    std::fs::write(&file, forged.file()).unwrap();
    let run = |flags: &[&str]| open(&keyward.address, &keyward.client(), &file, &Forged::key(), flags);

    run(&[]).fails("namespaces (sales/)");
    let report = run(&["-without-namespaces", "-format=json"]).succeeds().json();

    assert!(remarks(&report, "stays").contains(&"sales/".to_owned()) && report["ready"] == false, "{report}");
    keyward.client().get("sys/policies/acl/outer").expect(200);
    keyward.client().get("sys/policies/acl/inner").expect(404);
    assert!(keyward.client().get("sys/mounts").json()["data"]["inner/"].is_null());
}

#[test]
fn policies_of_openbao_keep_cas_required() {
    let keyward = Server::dev();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("bao.snap");
    let mut forged = Forged::new(&[], &[]);
    forged.json("core/cluster/local/info", &json!({ "name": "bao", "id": "6d2f4c1e-0b7a-4a53-9a55-0c1d2e3f4a5b" }));
    forged.json("core/root-key", &json!({}));

    for (is_required, status_without_cas) in [(true, 400), (true, 400), (false, 204)] {
        forged.json("sys/policy/app", &json!({ "Raw": "# none", "CASRequired": is_required }));
        std::fs::write(&file, forged.file()).unwrap();
        open(&keyward.address, &keyward.client(), &file, &Forged::key(), &[]).succeeds();
        keyward.client().put("sys/policies/acl/app", &json!({ "policy": "# other" })).expect(status_without_cas);
    }
}

#[test]
fn name_collisions_do_not_grant_permissions() {
    let Some(mut vault) = Vault::start() else { return };
    let (keyward, key) = (Server::dev(), vault.keys[0].clone());
    let (address, mut ours, mut theirs) = (&keyward.address, keyward.client(), vault.client());
    let policy = |path: &str| json!({ "policy": format!("path \"{path}\" {{ capabilities = [\"read\"] }}") });
    theirs.post("sys/mounts/old", &json!({ "type": "kv" })).expect(204);
    theirs.post("old/a", &json!({ "a": 1 })).expect(204);
    theirs.put("sys/policies/acl/app", &policy("old/a")).expect(204);
    theirs.post("sys/auth/userpass", &json!({ "type": "userpass" })).expect(204);
    theirs.post("auth/userpass/users/ann", &json!({ "password": PASSWORD, "token_policies": "app,admin" })).expect(204);
    theirs.post("identity/entity", &json!({ "name": "ann", "disabled": true })).expect(200);
    vault.stop();
    for name in ["app", "admin"] {
        ours.put(&format!("sys/policies/acl/{name}"), &policy("*")).expect(204);
    }
    ours.post("identity/entity", &json!({ "name": "ann" })).expect(200);

    open(address, &ours, &vault.data(), &key, &["-replace=sys/"]).fails("that exist here: admin");
    let names = ["-policy=app=app", "-policy=admin=old-admin"];
    open(address, &ours, &vault.data(), &key, &names).fails("entity name is already in use").fails("-partial");
    ours.get("auth/userpass/users/ann").expect(404);
    ours.delete("identity/entity/name/ann").expect(204);
    open(address, &ours, &vault.data(), &key, &[]).succeeds();
    assert_eq!(ours.get("auth/userpass/users/ann").json()["data"]["token_policies"], json!(["app", "old-admin"]));

    vault.restart();
    vault.unseal();
    let mut theirs = vault.client();
    // A user whose first login happens on both sides maps to one entity, so disabling it in Vault disables it here.
    let login =
        |client: &Client| client.without_token().post("auth/userpass/login/ann", &json!({ "password": PASSWORD }));
    let [there, here] = [&theirs, &ours].map(|client| login(client).expect(200).json()["auth"].take());
    theirs.post(&format!("identity/entity/id/{}", there["entity_id"].as_str().unwrap()), &json!({ "disabled": true }));
    // A mount re-created at the same path replaces the earlier one.
    theirs.delete("sys/mounts/old").expect(204);
    theirs.post("sys/mounts/old", &json!({ "type": "kv" })).expect(204);
    theirs.post("old/b", &json!({ "b": 1 })).expect(204);
    vault.stop();
    open(address, &ours, &vault.data(), &key, &[]).succeeds();
    assert_eq!(ours.list("old").json()["data"]["keys"], json!(["b"]));
    login(&ours).expect(403);
    ours.with_token(here["client_token"].as_str().unwrap()).get("old/b").expect(403);
    open(address, &ours, &vault.data(), &key, &["-replace=old/data/b"]).fails("nothing is called `old/data/b`");
}

#[test]
fn imports_a_data_directory_and_resumes_after_a_kill() {
    const SECRETS: usize = 400;
    let Some(mut vault) = Vault::start() else { return };
    let mut theirs = vault.client();
    kv2(&mut theirs, "secret");
    for number in 0..SECRETS {
        write(&mut theirs, &format!("secret/data/many/{number}"), &number.to_string());
    }
    let large = ["a", "b", "c"].map(|letter| letter.repeat(200_000));
    large.iter().for_each(|value| write(&mut theirs, "secret/data/large", value));
    vault.stop();

    let directory = tempfile::tempdir().unwrap();
    let keyward = Server::durable(directory.path());
    let anonymous = keyward.client();
    open(&keyward.address, &anonymous, &vault.data(), &vault.keys[0], &["-field=complete"]).fails("operator init");
    // The root token is printed before the secrets are imported, so a kill does not lose it.
    let mut cut = spawn_open(&keyward.address, &anonymous, &vault.data(), &vault.keys[0], &["-format=json"]);
    let mut lines = BufReader::new(cut.stdout.take().unwrap()).lines().map(Result::unwrap);
    let root = lines.find(|line| line.contains("root_token") || line.contains("complete")).unwrap();
    assert!(root.contains("root_token"), "the keys must be printed before the result");
    let mut ours = anonymous.with_token(root.split('"').nth(3).unwrap());
    suite::wait_for("some secrets are imported", WAIT_MAX, || {
        (ours.list("secret/metadata/many").status == 200).then_some(())
    });
    cut.kill().unwrap();
    cut.wait().unwrap();
    open(&keyward.address, &anonymous, &vault.data(), &vault.keys[0], &[]).fails("its output has the root token");
    open(&keyward.address, &ours, &vault.data(), &vault.keys[0], &["-field=count"]).fails("nothing was changed");
    let report = open(&keyward.address, &ours, &vault.data(), &vault.keys[0], &["-format=json"]).succeeds().json();
    assert_eq!(report["counts"]["kv2_secrets"]["there"], SECRETS + 1);
    assert!(report["counts"]["kv2_secrets"]["same"].as_u64() > Some(0), "{report}");
    for number in 0..SECRETS {
        assert_eq!(read(&mut ours, &format!("secret/data/many/{number}")), number.to_string());
    }
    assert!([1, 2, 3].map(|version| read(&mut ours, &format!("secret/data/large?version={version}"))) == large);
}

#[test]
fn transit_seal_opens_and_bad_input_changes_nothing() {
    let Some(transit) = Vault::raft() else { return };
    let vault = Vault::sealed_by(&transit);
    kv2(&mut vault.client(), "old");
    write(&mut vault.client(), "old/data/a", "sealed");
    let (keyward, directory) = (Server::dev(), tempfile::tempdir().unwrap());
    let (address, mut ours) = (&keyward.address, keyward.client());
    let before = ours.get("sys/mounts").json()["data"].take();

    let (whole, keys) = (transit.snapshot(), &transit.keys);
    let bytes = std::fs::read(&whole).unwrap();
    let mut changed = bytes.clone();
    changed[bytes.len() / 2] ^= 1;
    for (content, cause) in
        [(&bytes[..bytes.len() / 2], "truncated"), (&changed, "changed or damaged"), (b"hello", "not a Vault")]
    {
        std::fs::write(directory.path().join("bad"), content).unwrap();
        open(address, &ours, &directory.path().join("bad"), &keys.join("\n"), &[]).fails(cause);
    }
    for (given, cause) in [
        ([&*keys[0], ""], "too few unseal keys"),
        ([&keys[0], &keys[0]], "the same share"),
        ([&keys[0], &vault.keys[1]], "do not open"),
        ([&keys[0], &keys[1][..30]], "unseal key 2 is neither"),
    ] {
        assert!(!open(address, &ours, &whole, &given.join("\n"), &[]).fails(cause).err.contains(&keys[0]));
    }
    let (sealed, flags) = (vault.snapshot(), [&format!("-transit-address={}", transit.address), "-transit-key=unseal"]);
    open(address, &ours, &sealed, &vault.keys.join("\n"), &[]).fails("-transit-address=URL");
    open(address, &ours, &sealed, "wrong", &flags).fails("the transit server refused");
    assert_eq!(ours.get("sys/mounts").json()["data"], before);
    open(address, &ours, &sealed, &transit.root, &flags).succeeds();
    assert_eq!(read(&mut ours, "old/data/a"), "sealed");
}

#[test]
fn aws_kms_seal_opens() {
    let Some(moto) = Moto::start() else { return };
    let key = moto.create_key();
    moto.set_alias("alias/vault", &key);
    moto.allow(&["kms:Encrypt", "kms:Decrypt", "kms:DescribeKey"]);
    let Some(vault) = Vault::sealed_by_kms(&moto, "alias/vault") else { return };
    kv2(&mut vault.client(), "old");
    write(&mut vault.client(), "old/data/a", "sealed");
    let (snapshot, keyward) = (vault.snapshot(), Server::dev());
    moto.allow(&["kms:Decrypt"]);
    let mut ours = keyward.client();
    let import = |variables: &[(&str, String)], flags: &[&str]| {
        let mut command = open_command(&keyward.address, &keyward.client(), &snapshot, flags);
        RunOutput::of(command.envs(variables.iter().cloned()).output().unwrap())
    };
    let endpoint = format!("-kms-endpoint={}", moto.endpoint);
    import(&[], &[&endpoint]).fails("set -kms-credentials to");
    moto.disable_key(&key);
    import(&moto.variables(), &[]).fails(&format!("{key} is disabled"));
    ours.get("old/data/a").expect(404);
    moto.enable_key(&key);
    import(&moto.variables(), &["-kms-credentials=environment", "-kms-region=us-east-2"]).succeeds();
    assert_eq!(read(&mut ours, "old/data/a"), "sealed");
}

struct RunOutput {
    code: Option<i32>,
    out: String,
    err: String,
}

impl RunOutput {
    fn of(output: Output) -> Self {
        let [out, err] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        Self { code: output.status.code(), out, err }
    }

    fn succeeds(self) -> Self {
        assert_eq!(self.code, Some(0), "{}{}", self.out, self.err);
        self
    }

    fn fails(self, cause: &str) -> Self {
        assert!(self.code != Some(0) && self.err.contains(cause), "{cause}: {}{}", self.out, self.err);
        self
    }

    fn json(&self) -> Value {
        serde_json::from_str(&self.out).unwrap()
    }
}

/// Returns the command with the token of `client`.
fn open_command(address: &str, client: &Client, file: &Path, flags: &[&str]) -> Command {
    let mut command = Command::new(server::binary());
    command
        .env_clear()
        .envs([("KEYWARD_ADDR", address), ("KEYWARD_TOKEN", client.token())])
        .env("HOME", suite::scratch_dir("home"));
    command.args(["migrate", "open", "-unseal-keys=-"]).args(flags).arg(file);
    command
}

/// Starts the command with `input` on its standard input.
fn spawn_open(address: &str, client: &Client, file: &Path, input: &str, flags: &[&str]) -> Child {
    let mut command = open_command(address, client, file, flags);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    // The command may exit before reading its input.
    child.stdin.take().unwrap().write_all(input.as_bytes()).ok();
    child
}

fn open(address: &str, client: &Client, file: &Path, input: &str, flags: &[&str]) -> RunOutput {
    RunOutput::of(spawn_open(address, client, file, input, flags).wait_with_output().unwrap())
}

/// The names in the remarks of one kind, sorted.
fn remarks(report: &Value, kind: &str) -> Vec<String> {
    let of_kind = report["remarks"].as_array().unwrap().iter().filter(|remark| remark["kind"] == kind);
    let mut names: Vec<_> =
        of_kind.flat_map(|remark| serde_json::from_value::<Vec<String>>(remark["names"].clone()).unwrap()).collect();
    names.sort();
    names
}

/// Asserts that the fields present in both responses are equal. Null, an empty list and an empty object count as equal.
fn assert_same(path: &str, there: &Value, here: &Value) {
    const IGNORED: [&str; 5] = ["ttl", "client_id", "last_update_time", "modify_index", "mount_type"];
    let is_empty = |value: &Value| [Value::Null, json!([]), json!({})].contains(value);
    match (there, here) {
        _ if is_empty(there) && is_empty(here) => {}
        (Value::Object(there), Value::Object(here)) => {
            let shared: Vec<_> =
                there.iter().filter_map(|(name, there)| Some((name, there, here.get(name)?))).collect();
            assert!(!shared.is_empty(), "{path}: {there:?} {here:?}");
            // Keyward reports a deprecated role setting only under its replacement's name.
            let counts = |name: &str| !IGNORED.contains(&name) && !here.contains_key(&format!("token_{name}"));
            for (name, there, here) in shared.into_iter().filter(|(name, ..)| counts(name)) {
                assert_same(&format!("{path} {name}"), there, here);
            }
        }
        (Value::Array(there), Value::Array(here)) if there.len() == here.len() => {
            let [mut there, mut here] = [there.clone(), here.clone()];
            for list in [&mut there, &mut here] {
                list.sort_by_key(|item| item.as_str().map(str::to_owned));
            }
            there.iter().zip(&here).for_each(|(there, here)| assert_same(path, there, here));
        }
        _ => assert_eq!(there, here, "{path}"),
    }
}

fn kv2(client: &mut Client, path: &str) {
    client.post(&format!("sys/mounts/{path}"), &json!({ "type": "kv-v2" })).expect(204);
    suite::wait_for("the KV v2 mount is ready", WAIT_MAX, || {
        (client.get(&format!("{path}/config")).status == 200).then_some(())
    });
}

fn write(client: &mut Client, path: &str, value: &str) {
    client.post(path, &json!({ "data": { "value": value } })).expect(200);
}

fn read(client: &mut Client, path: &str) -> String {
    client.get(path).expect(200).json()["data"]["data"]["value"].as_str().unwrap().to_owned()
}
