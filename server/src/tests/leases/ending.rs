//! Leases end with their token, entity and mount.

use keyward_core::identity::token::{self, reaper};
use keyward_core::runtime::pause::Restored;

use super::*;

#[test]
fn a_lease_ends_with_its_token() {
    with_engine(async |worker, clock| {
        let kept = [issue(worker, "root", "a").await];
        for how in ["revoke", "revoke-accessor", "expiry"] {
            let (parent, auth) = create_token(worker, "root", json!({ "ttl": "10m" })).await;
            issue(worker, &parent, "a").await;
            for kind in ["service", "batch"] {
                issue(worker, &create_token(worker, &parent, json!({ "type": kind })).await.0, "a").await;
            }
            if how == "expiry" {
                clock.advance(601);
                reaper::reap(worker, reaper::REAP_ROWS_MAX).await.unwrap();
            } else {
                let body = json!({ "token": parent, "accessor": auth["accessor"] });
                root(worker, "POST", &format!("auth/token/{how}"), body).await;
            }
            run_job(worker).await;
            assert_eq!(accounts(), kept, "{how}");
        }
    });
}

#[test]
fn a_lease_ends_with_its_access_token() {
    with_engine(async |worker, _| {
        let key = crate::tests::auth::access_tokens::trust(worker).await;
        let token =
            |sub: &str, jti: &str| key.token(worker, &json!({ "scope": "secrets.lease", "sub": sub, "jti": jti }));
        let kept = [issue(worker, &token("kept", "kept"), "a").await];
        for (name, value) in [("jti", "one"), ("subject", "job")] {
            issue(worker, &token("job", value), "a").await;
            root(worker, "POST", "sys/oauth/denied", json!({ "issuer": "sso", name: value })).await;
            run_job(worker).await;
            assert_eq!(accounts(), kept, "{name}");
        }
        root(worker, "DELETE", "sys/oauth/issuers/sso", Value::Null).await;
        run_job(worker).await;
        assert_nothing_is_left(worker);
    });
}

#[test]
fn a_token_with_more_leases_than_one_command_ends_them_all() {
    with_engine(async |worker, _| {
        let (token, _) = create_token(worker, "root", json!({})).await;
        import(worker, "a", 200, Some(token::key_of(&worker.app.barrier.keyring().unwrap(), &token))).await;
        root(worker, "POST", "auth/token/revoke", json!({ "token": token })).await;
        run_job(worker).await;
        assert_nothing_is_left(worker);
    });
}

#[test]
fn no_renewal_outlives_a_batch_token() {
    with_engine(async |worker, clock| {
        let (token, _) =
            create_token(worker, "root", json!({ "type": "batch", "ttl": "10m", "no_parent": true })).await;
        let id = issue(worker, &token, "a").await;
        assert_eq!(root(worker, "PUT", "sys/leases/renew", json!({ "lease_id": id })).await["lease_duration"], 600);
        clock.advance(601);
        run_job(worker).await;
        assert_nothing_is_left(worker);
    });
}

/// Logs in with a new AppRole role, and returns the token and its entity.
async fn log_in(worker: &Rc<Worker>, role: &str, kind: &str) -> (String, String) {
    let settings = json!({
        "token_policies": ["app"], "token_type": kind, "role_id": role,
        "bind_secret_id": false, "secret_id_bound_cidrs": ["127.0.0.1/32"],
    });
    root(worker, "POST", &format!("auth/approle/role/{role}"), settings).await;
    let response = root(worker, "POST", "auth/approle/login", json!({ "role_id": role })).await;
    ["client_token", "entity_id"].map(|name| response["auth"][name].as_str().unwrap().to_owned()).into()
}

#[test]
fn a_lease_ends_with_its_entity_and_its_auth_method() {
    with_engine(async |worker, _| {
        root(worker, "POST", "sys/auth/approle", json!({ "type": "approle" })).await;
        let kept = [issue(worker, &log_in(worker, "kept", "batch").await.0, "a").await];
        for (role, method, body) in [("one", "POST", json!({ "disabled": true })), ("two", "DELETE", Value::Null)] {
            let (token, entity) = log_in(worker, role, "service").await;
            issue(worker, &token, "a").await;
            let merged = root(worker, "POST", "identity/entity", json!({ "name": role })).await["data"]["id"].clone();
            root(
                worker,
                "POST",
                "identity/entity/merge",
                json!({ "from_entity_ids": [entity], "to_entity_id": merged }),
            )
            .await;
            run_job(worker).await;
            assert_eq!(accounts().len(), 2, "a merge ends no lease");
            root(worker, method, &format!("identity/entity/name/{role}"), body).await;
            run_job(worker).await;
            assert_eq!(accounts(), kept, "{method}");
        }
        root(worker, "DELETE", "sys/auth/approle", Value::Null).await;
        run_job(worker).await;
        assert_nothing_is_left(worker);
    });
}

#[test]
fn a_mount_stays_until_its_leases_are_revoked() {
    with_engine(async |worker, _| {
        issue(worker, "root", "a").await;
        systems(|systems| systems.down.insert("a"));
        let error = refused(worker, "DELETE", "sys/mounts/db", Value::Null).await;
        assert!(error.starts_with("failed to revoke 1 lease: connection refused"), "{error}");
        issue(worker, "root", "b").await;
        systems(|systems| systems.down.clear());
        root(worker, "DELETE", "sys/mounts/db", Value::Null).await;
        assert!(worker.tables().unwrap().mounts.get("db/").is_none());
        assert_nothing_is_left(worker);
    });
}

#[test]
fn a_remount_ends_the_leases_of_the_old_path() {
    with_engine(async |worker, clock| {
        issue(worker, "root", "a").await;
        root(worker, "POST", "sys/remount", json!({ "from": "db", "to": "moved" })).await;
        clock.advance(1);
        let kept = root(worker, "GET", "moved/creds/a", Value::Null).await;
        run_job(worker).await;
        assert_eq!(json!(accounts()), json!([kept["lease_id"]]));
    });
}

#[test]
fn a_restored_copy_calls_no_system_until_it_is_resumed() {
    with_engine(async |worker, clock| {
        let id = issue(worker, "root", "a").await;
        let set_paused = async |paused| {
            write(worker, |draft| {
                Restored { at: draft.now(), backup: draft.now(), paused, revoked_until_s: None }.put(draft)
            })
            .await;
        };
        set_paused(true).await;
        for (method, path) in [
            ("GET", "db/creds/a".to_owned()),
            ("PUT", format!("sys/leases/renew/{id}")),
            ("PUT", format!("sys/leases/revoke/{id}")),
            ("PUT", "sys/leases/revoke-prefix/db".to_owned()),
            ("PUT", "sys/leases/revoke-force/db".to_owned()),
            ("DELETE", "sys/mounts/db".to_owned()),
        ] {
            assert!(refused(worker, method, &path, Value::Null).await.contains("operator resume"), "{path}");
        }
        clock.advance(3601);
        run_job(worker).await;
        assert_eq!(calls("a"), 0);
        set_paused(false).await;
        run_job(worker).await;
        assert_nothing_is_left(worker);
    });
}

#[test]
fn the_end_of_a_token_or_mount_warns_of_its_aws_sessions() {
    with_engine(async |worker, _| {
        let until = worker.app.barrier.now().plus_seconds(900);
        for (how, warns) in
            [("revoke", true), ("revoke-orphan", false), ("move", true), ("disable", true), ("prefix", true)]
        {
            root(worker, "POST", &format!("sys/mounts/{how}"), json!({ "type": "aws" })).await;
            let mount = worker.tables().unwrap().mounts.get(&format!("{how}/")).unwrap().id;
            let (parent, _) = create_token(worker, "root", json!({})).await;
            let (child, _) = create_token(worker, &parent, json!({})).await;
            let id = format!("{how}/creds/a/1");
            write(worker, |draft| {
                let lease = Imported {
                    id: &id,
                    backend: &keyward_aws_sts::BACKEND,
                    mount,
                    system: "sts",
                    role: "a",
                    token: Some(token::key_of(draft.keyring(), &child)),
                    reference: None,
                    issued: draft.now(),
                    renewed: None,
                    expires: until,
                    max_ttl_s: 900,
                    renewable: false,
                    data: json!(until),
                };
                keyward_leases::import(draft, lease)?;
                Ok(())
            })
            .await;
            let (method, path, body) = match how {
                "prefix" => ("POST", "sys/leases/revoke-prefix/auth/token/create".to_owned(), json!({})),
                "move" => ("POST", "sys/remount".to_owned(), json!({ "from": how, "to": "moved" })),
                "disable" => ("DELETE", format!("sys/mounts/{how}"), Value::Null),
                _ => ("POST", format!("auth/token/{how}"), json!({ "token": parent })),
            };
            let response = root(worker, method, &path, body).await;
            assert_eq!(response["warnings"].to_string().contains(&until.rfc3339()), warns, "{how}: {response}");
        }
    });
}
