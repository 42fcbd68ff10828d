//! Checks that the data read from a real Vault's snapshot matches what its API returns.

use std::collections::BTreeMap;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use hmac::{Hmac, KeyInit as _, Mac as _};
use keyward_api::import::content::Author;
use keyward_model::{Secret, SecretBytes, Timestamp};
use keyward_snapshot::{Definition, Error, Items, Mount, Product, Seal, Sealed, Snapshot, Token, UnsupportedInput};
use keyward_tests::client::Client;
use keyward_tests::hashicorp::Vault;
use keyward_tests::hashicorp::filled::{Filled, PASSWORD, POLICY, fill};
use keyward_tests::{archive, prerequisite};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use sha2::Sha256;

#[test]
fn snapshot_matches_the_api() {
    let Some(vault) = Vault::raft() else { return };
    let (filled, api) = (fill(&vault), &mut vault.client());
    rare_settings(&vault);
    let file = vault.snapshot();
    let sealed = Sealed::open(&file).unwrap();
    assert_eq!(sealed.seal(), &Seal::Shamir { shares: 3, threshold: 2 });
    let snapshot = sealed.unseal(&keys(&vault.keys[1..])).unwrap();

    let (about, health) = (snapshot.info(), api.get("sys/health").json());
    assert_eq!(about.product, Product::Vault);
    assert_same(
        &json!({ "version": about.version, "cluster_name": about.cluster_name, "cluster_id": about.cluster_id }),
        &health,
    );

    assert!((-1..600).contains(&(health["server_time_utc"].as_i64().unwrap() - about.taken.unwrap().seconds())));
    let later = Sealed::open(&vault.snapshot()).unwrap().unseal(&keys(&vault.keys[1..])).unwrap();
    assert!(later.info().raft_index >= about.raft_index && about.raft_index > Some(100));

    mounts(&snapshot, api);
    secrets(&snapshot, api);
    rules(&snapshot, api);
    tokens(&snapshot, api, &filled);
    credentials(&snapshot, api, &filled);
    identities(&snapshot, api);
    definitions_round_trip(&snapshot, api);
    bad_keys(&sealed, &vault.keys);
    bad_files(&std::fs::read(&file).unwrap());
    assert!(matches!(Sealed::open(&vault.data()), Err(Error::UnsupportedInput(UnsupportedInput::RaftDirectory))));
    assert!(matches!(
        Sealed::open(&vault.data().join("vault.db")),
        Err(Error::UnsupportedInput(UnsupportedInput::Database))
    ));
}

#[test]
fn opens_a_data_directory_and_a_transit_seal() {
    let Some(mut transit) = Vault::start() else { return };
    let vault = Vault::sealed_by(&transit);
    // `a.b` and `a0` sort on either side of the folder `a/` by path, but differently by file name.
    let names = ["a", "a.b", "a/_b/c", "a0"];
    for server in [&transit, &vault] {
        server.client().post("sys/mounts/old", &json!({ "type": "kv" })).expect(204);
        names
            .iter()
            .for_each(|name| drop(server.client().post(&format!("old/{name}"), &json!({ "is": name })).expect(204)));
    }
    let has_all = |snapshot: &Snapshot| {
        let found: Vec<_> = all(snapshot.kv1_secrets(mount(snapshot, "old/")))
            .iter()
            .map(|it| (it.path.clone(), object(&it.value)))
            .collect();
        assert_eq!(found, names.map(|name| (name.to_owned(), json!({ "is": name }))));
    };

    let sealed = Sealed::open(&vault.snapshot()).unwrap();
    let Seal::Transit { ciphertext } = sealed.seal() else { panic!("{:?}", sealed.seal()) };
    let response =
        transit.client().post(&format!("transit/decrypt/{}", Vault::TRANSIT_KEY), &json!({ "ciphertext": ciphertext }));
    let plaintext = Secret::new(response.expect(200).json()["data"]["plaintext"].as_str().unwrap().to_owned());
    has_all(&sealed.unseal_unwrapped(&plaintext).unwrap());
    assert!(matches!(sealed.unseal(&keys(&vault.keys)), Err(Error::TransitSeal)));
    let other = STANDARD.encode(json!([STANDARD.encode([1; 32])]).to_string());
    assert!(matches!(sealed.unseal_unwrapped(&Secret::new(other)), Err(Error::WrongUnwrappedKey)));

    transit.stop();
    let directory = Sealed::open(&transit.data()).unwrap();
    let copy = directory.unseal(&keys(&transit.keys)).unwrap();
    assert_eq!((directory.seal(), copy.info().raft_index), (&Seal::Shamir { shares: 1, threshold: 1 }, None));
    let taken = sealed.unseal_unwrapped(&plaintext).unwrap().info().taken.unwrap();
    assert!((copy.info().taken.unwrap().seconds() - taken.seconds()).abs() < 600);
    assert!(matches!(directory.unseal_unwrapped(&plaintext), Err(Error::NotTransit)));
    has_all(&copy);
    assert!(matches!(
        Sealed::open(&transit.data().join("core")),
        Err(Error::UnsupportedInput(UnsupportedInput::Directory))
    ));
    std::fs::write(transit.data().join("core/_mounts"), "{\"Value\":\"AAAA").unwrap();
    assert!(matches!(Sealed::open(&transit.data()), Err(Error::Entry { path, .. }) if path == "core/mounts"));
}

/// Snapshots of other releases and products, which cannot be generated here. `KEYWARD_SNAPSHOTS` names a directory of
/// directories, each with `vault.snap`, `unseal-keys.txt` and `expected.json`.
#[test]
fn sample_snapshots_match_expectations() {
    let Some(samples) = std::env::var_os("KEYWARD_SNAPSHOTS") else {
        return prerequisite::skip("snapshot-samples", "KEYWARD_SNAPSHOTS is not set");
    };
    for directory in std::fs::read_dir(samples).unwrap().map(|entry| entry.unwrap().path()) {
        let text = |name| std::fs::read_to_string(directory.join(name)).unwrap();
        let expected: Value = serde_json::from_str(&text("expected.json")).unwrap();
        let shares = keys(&text("unseal-keys.txt").lines().collect::<Vec<_>>());
        let snapshot = Sealed::open(&directory.join("vault.snap")).unwrap().unseal(&shares).unwrap();
        let mut found = json!({ "kv1": {}, "kv2": {} });
        for mount in snapshot.mounts().iter().filter(|mount| mount.kv_version().is_some()) {
            let name = |path| format!("{}|{path}", mount.path.trim_end_matches('/'));
            if mount.kv_version() == Some(1) {
                all(snapshot.kv1_secrets(mount))
                    .into_iter()
                    .for_each(|it| found["kv1"][name(it.path)] = object(&it.value));
                continue;
            }
            for it in all(snapshot.kv2_secrets(mount)) {
                let versions = it.metadata.versions.iter().map(|version| {
                    let deleted =
                        version.deletion.is_some_and(|at| at <= snapshot.info().taken.unwrap().plus_seconds(1));
                    let value = it
                        .values
                        .get(&version.number)
                        .map(|value| if deleted { json!("deleted") } else { object(value) });
                    (version.number.to_string(), value.unwrap_or(json!("destroyed")))
                });
                let custom = Some(&it.metadata.custom_metadata).filter(|custom| !custom.is_empty());
                found["kv2"][name(it.path)] = json!({ "versions": versions.collect::<Value>(), "current": it.metadata.current, "custom_metadata": custom });
            }
        }
        assert!(found["kv1"] == expected["kv1"] && found["kv2"] == expected["kv2"], "{}", directory.display());
        let policies: Value = all(snapshot.policies()).into_iter().map(|policy| (policy.name, policy.text)).collect();
        assert_same(&expected["policy"], &policies);
        let tokens = all(snapshot.tokens());
        let is_stored = |held: &Value| {
            let held = held.as_str().unwrap();
            let long = URL_SAFE_NO_PAD.decode(held.split_once('.').unwrap().1).unwrap_or_default();
            tokens.iter().any(|it| !it.revoked && (it.id.expose() == held || long.ends_with(it.id.expose().as_bytes())))
        };
        assert!(expected["tokens"].as_object().unwrap().values().all(is_stored) && is_stored(&expected["root_token"]));
        assert!(!expected["denied"].as_array().unwrap().iter().any(is_stored));
        let (approle, login) = (mount(&snapshot, "approle/"), &expected["log_ins"]["approle"]["body"]);
        let [role] = exactly(snapshot.approles(approle));
        let [(_, id)] = exactly(snapshot.secret_ids(approle, &role));
        assert_eq!(login["role_id"], **role.role_id.expose());
        let expected = hmac(role.hmac_key.expose(), login["secret_id"].as_str().unwrap().as_bytes());
        assert_eq!(id.hmac.expose(), hex::encode(expected));
        let people = snapshot.auth_mounts().iter().find(|mount| mount.kind == "userpass").unwrap();
        assert!(all(snapshot.users(people))[0].bcrypt.expose().starts_with("$2a$"));
        assert!(!all(snapshot.entities()).is_empty() && !all(snapshot.groups()).is_empty());
        println!("{:?}", snapshot.info());
    }
}

/// Configures Vault features that Keyward does not support or that need network access. The OIDC issuer is this Vault.
fn rare_settings(vault: &Vault) {
    let mut api = vault.client();
    let authority = data(&mut api, "pki/cert/ca")["certificate"].take();
    let config = json!({
        "oidc_discovery_url": format!("{}/v1/identity/oidc/provider/default", vault.address), "oidc_client_id": "vault",
        "oidc_client_secret": "client's secret", "oidc_response_mode": "form_post", "oidc_response_types": "code", "namespace_in_state": false,
    });
    let strict = json!({
        "certificate": authority, "display_name": "Strict", "allowed_names": "a", "allowed_email_sans": "a@example", "allowed_uri_sans": "spiffe://a/*",
        "allowed_organizations": "company", "required_extensions": "1.2.3:a", "allowed_metadata_extensions": "1.2.4", "ocsp_enabled": true,
        "ocsp_fail_open": true, "ocsp_query_all_servers": true, "ocsp_servers_override": vault.address, "ocsp_ca_certificates": authority,
        "ocsp_this_update_max_age": "2h", "ocsp_max_retries": 2, "alias_metadata": { "a": "b" },
    });
    let browser = json!({ "user_claim": "/a/b", "user_claim_json_pointer": true, "allowed_redirect_uris": vault.address, "oidc_scopes": "a", "max_age": 60 });
    let selector = json!({ "bound_service_account_names": "*", "bound_service_account_namespace_selector": "{\"matchLabels\":{\"a\":\"b\"}}" });
    for (path, body) in [
        ("sys/auth/oidc", json!({ "type": "oidc" })),
        ("auth/oidc/config", config),
        ("auth/oidc/role/browser", browser),
        ("auth/cert/certs/strict", strict),
        ("auth/kubernetes/role/selected", selector),
        ("auth/approle/role/local", json!({ "local_secret_ids": true })),
        ("auth/approle/role/local/secret-id", json!({})),
        ("identity/oidc/role/app", json!({ "key": "default" })),
        ("sys/audit/void", json!({ "type": "file", "options": { "file_path": "discard" } })),
    ] {
        write(&mut api, path, &body);
    }
}

fn mounts(snapshot: &Snapshot, api: &mut Client) {
    for (table, mounts) in [("sys/mounts", snapshot.mounts()), ("sys/auth", snapshot.auth_mounts())] {
        let from_api = data(api, table);
        assert_eq!(mounts.len(), from_api.as_object().unwrap().len());
        for it @ Mount { config, .. } in mounts {
            let read = json!({
                "type": it.kind, "description": it.description, "uuid": it.uuid, "accessor": it.accessor, "options": it.options, "local": it.local,
                "config": {
                    "default_lease_ttl": config.lifetimes.default_s, "max_lease_ttl": config.lifetimes.max_s, "listing_visibility": config.listing_visibility,
                    "audit_non_hmac_request_keys": config.lists["audit_non_hmac_request_keys"], "token_type": config.token_type.replace("default", ""),
                },
            });
            let mut from_api = from_api[&it.path].clone();
            from_api["config"]["token_type"] =
                from_api["config"]["token_type"].as_str().unwrap_or_default().replace("default", "").into();
            assert_same(&read, &from_api);
        }
    }
    let lockout = json!({ "threshold": 7, "duration_s": 600, "reset_s": 300, "disabled": false });
    assert_eq!(json!(mount(snapshot, "people/").config.user_lockout), lockout);
    assert_eq!(snapshot.entries(mount(snapshot, "old/")).unwrap(), 2);
    let others = snapshot.mounts().iter().filter(|mount| !mount.is_builtin() && mount.kv_version().is_none());
    assert_eq!(others.map(|mount| &mount.path).collect::<Vec<_>>(), ["pki/", "signer/", "ssh/"]);
}

fn secrets(snapshot: &Snapshot, api: &mut Client) {
    let old = all(snapshot.kv1_secrets(mount(snapshot, "old/")));
    assert_eq!(old.len(), 2);
    old.iter().for_each(|secret| assert_eq!(object(&secret.value), data(api, &format!("old/{}", secret.path))));
    let config = snapshot.kv2_config(mount(snapshot, "team/kv/")).unwrap();
    assert_eq!((config.max_versions, config.cas_required, config.delete_version_after), (7, true, 3_600_000));

    let who = |who: &Option<Author>, from_api: &Value| {
        let client = if is_empty(&from_api["entity_id"]) { "client_id" } else { "entity_id" };
        json!(who.as_ref().map(|it| json!({ "actor": it.actor, "operation": it.operation, client: it.client })))
    };
    for (mount, count) in [(mount(snapshot, "secret/"), 4), (mount(snapshot, "team/kv/"), 1)] {
        let secrets = all(snapshot.kv2_secrets(mount));
        assert_eq!(secrets.len(), count);
        for it in secrets {
            let path = utf8_percent_encode(&it.path, NON_ALPHANUMERIC).to_string().replace("%2F", "/");
            let from_api = data(api, &format!("{}metadata/{path}", mount.path));
            let stored = &it.metadata;
            let read = json!({
                "current_version": stored.current, "oldest_version": stored.oldest, "created_time": stored.created.rfc3339(),
                "updated_time": stored.updated.rfc3339(), "max_versions": stored.settings.max_versions, "cas_required": stored.settings.cas_required,
                "custom_metadata": stored.custom_metadata, "last_updated_by": who(&stored.updated_by, &from_api["last_updated_by"]),
            });
            assert_same(&read, &from_api);
            assert_eq!(stored.settings.delete_version_after, if it.path == "app/few" { 1_800_000 } else { 0 });
            assert_eq!(stored.versions.len(), from_api["versions"].as_object().unwrap().len());
            for version in &stored.versions {
                let shown = &from_api["versions"][version.number.to_string()];
                let read = json!({
                    "created_time": version.created.rfc3339(), "deletion_time": time(version.deletion), "destroyed": version.destroyed,
                    "created_by": who(&version.created_by, &shown["created_by"]), "deleted_by": who(&version.deleted_by, &shown["deleted_by"]),
                });
                assert_same(&read, shown);
                write(api, &format!("{}undelete/{path}", mount.path), &json!({ "versions": [version.number] }));
                let from_api = api.get(&format!("{}data/{path}?version={}", mount.path, version.number)).json();
                assert_eq!(json!(it.values.get(&version.number).map(object)), from_api["data"]["data"]);
            }
        }
    }
}

fn rules(snapshot: &Snapshot, api: &mut Client) {
    let policies: BTreeMap<_, _> =
        all(snapshot.policies()).into_iter().map(|policy| (policy.name, policy.text)).collect();
    assert_eq!(
        (&*policies["app"], &json!(policies["default"])),
        (POLICY, &data(api, "sys/policies/acl/default")["policy"])
    );
    let [digits] = exactly(snapshot.password_policies());
    assert_eq!(digits.text, data(api, &format!("sys/policies/password/{}", digits.name))["policy"]);
    let [quota] = exactly(snapshot.quotas());
    assert_eq!((&*quota.kind, &*quota.name), ("rate-limit", "calm"));
    let [second] = exactly(snapshot.mfa_enforcements());
    assert_eq!(
        (&*second.name, second.auth_method_accessors),
        ("second", vec![mount(snapshot, "guarded/").accessor.clone()])
    );
    assert_eq!(all(snapshot.identity_token_roles())[0].path, "oidc/role/app");
    assert_eq!(snapshot.audit_devices().unwrap()[0], "void/");
}

fn tokens(snapshot: &Snapshot, api: &mut Client, filled: &Filled) {
    let tokens = all(snapshot.tokens());
    assert_eq!(tokens.len(), api.list("auth/token/accessors").json()["data"]["keys"].as_array().unwrap().len());
    for it in &tokens {
        let lease = it.lease.as_ref();
        let read = json!({
            "policies": it.policies, "path": it.path, "display_name": it.display_name, "meta": it.meta, "num_uses": it.num_uses,
            "creation_time": it.created.seconds(), "creation_ttl": it.ttl, "explicit_max_ttl": it.explicit_max_ttl, "period": it.period,
            "role": it.role, "entity_id": it.entity_id, "bound_cidrs": it.bound_cidrs, "orphan": it.parent.is_none(), "accessor": it.accessor,
            "expire_time": time(lease.and_then(|lease| lease.expires)), "issue_time": time(lease.and_then(|lease| lease.issued)),
            "last_renewal": time(lease.and_then(|lease| lease.last_renewal)), "renewable": lease.map(|lease| lease.renewable),
        });
        assert_same(
            &read,
            &api.post("auth/token/lookup", &json!({ "token": it.id.expose() })).expect(200).json()["data"],
        );
        assert!(!it.revoked && !format!("{it:?}").contains(it.id.expose()));
    }
    // The long form is a version, the HMAC, and a message with the stored form.
    let key = snapshot.token_hmac_key().unwrap().unwrap();
    let find = |long: &str| {
        let bytes = URL_SAFE_NO_PAD.decode(long.strip_prefix("hvs.").unwrap()).unwrap();
        assert_eq!(hmac(key.expose(), &bytes[38..]), bytes[4..36]);
        tokens.iter().find(|token| bytes[40..].starts_with(token.id.expose().as_bytes()))
    };
    let token = find(&filled.token).unwrap();
    assert_eq!((token.cubbyhole_entries, token.wrapping), (2, false));
    assert_eq!(find(&filled.child).unwrap().parent.as_ref().unwrap().expose(), token.id.expose());
    assert_eq!(find(&filled.counted).unwrap().num_uses, 2);
    assert!(find(&filled.revoked).is_none() && find(&filled.wrapping).unwrap().wrapping);
    let lease = |token: Option<&Token>| token.unwrap().lease.clone().unwrap();
    assert_eq!((lease(find(&filled.periodic)).period, lease(find(&filled.periodic)).explicit_max_ttl), (7200, 360_000));
    for (token, at, alias, role) in [
        (&filled.approle_token, "approle/", &*filled.role_id, "web"),
        (&filled.user_token, "people/", "ann", "ann"),
        (&filled.jwt_token, "jwt/", "build", "ci"),
    ] {
        let lease = lease(find(token));
        assert_eq!(
            (&*lease.alias_name, &*lease.login_role, &lease.alias_mount_accessor),
            (alias, role, &mount(snapshot, at).accessor)
        );
    }

    let [lease] = exactly(snapshot.leases());
    let from_api = api.post("sys/leases/lookup", &json!({ "lease_id": filled.lease_id })).json();
    assert_same(&json!({ "id": lease.id, "expire_time": time(lease.expires) }), &from_api["data"]);
    assert_eq!(lease.account.as_deref(), Some("deploy"));
}

fn credentials(snapshot: &Snapshot, api: &mut Client, filled: &Filled) {
    let approle = mount(snapshot, "approle/");
    let [local, open, web] = exactly(snapshot.approles(approle));
    assert_eq!([&local, &open].map(|role| all(snapshot.secret_ids(approle, role)).len()), [1, 0]);
    let [(accessor, id)] = exactly(snapshot.secret_ids(approle, &web));
    assert_eq!(
        (web.role_id.expose(), id.hmac.expose()),
        (&filled.role_id, &*hex::encode(hmac(web.hmac_key.expose(), filled.secret_id.as_bytes())))
    );
    let read = json!({
        "secret_id_accessor": accessor, "secret_id_num_uses": id.uses, "secret_id_ttl": id.ttl_s, "creation_time": id.created.rfc3339(),
        "last_updated_time": id.updated.rfc3339(), "expiration_time": time(id.expires), "metadata": id.metadata, "cidr_list": id.cidr_list,
        "token_bound_cidrs": id.token_bound_cidrs,
    });
    assert_same(
        &read,
        &api.post("auth/approle/role/web/secret-id/lookup", &json!({ "secret_id": filled.secret_id })).json()["data"],
    );

    let [ann] = exactly(snapshot.users(mount(snapshot, "people/")));
    write(api, "auth/people/users/twin", &json!({ "password_hash": ann.bcrypt.expose() }));
    api.post("auth/people/login/twin", &json!({ "password": PASSWORD })).expect(200);

    let [list] = exactly(snapshot.crls(mount(snapshot, "cert/")));
    assert_eq!(json!({ &list.serials[0]: {} }), data(api, &format!("auth/cert/crls/{}", list.name))["serials"]);
    // The API never returns these two.
    let config = |path| object(&all(snapshot.definitions(mount(snapshot, path)))[0].body);
    assert_eq!(config("oidc/")["oidc_client_secret"], "client's secret");
    assert!(config("kubernetes/")["token_reviewer_jwt"].as_str().unwrap().ends_with(".c2lnbmF0dXJl"));
}

fn identities(snapshot: &Snapshot, api: &mut Client) {
    let alias = |it: &keyward_snapshot::Alias| {
        json!({
            "id": it.id, "name": it.name, "mount_accessor": it.mount_accessor, "metadata": it.metadata, "custom_metadata": it.custom_metadata,
            "creation_time": time(it.created),
        })
    };
    let entities = all(snapshot.entities());
    assert_eq!(entities.len(), 5);
    for it in entities {
        let from_api = data(api, &format!("identity/entity/id/{}", it.id));
        let own = it.content;
        let read = json!({ "name": own.name, "metadata": own.metadata, "policies": own.policies, "disabled": own.disabled, "creation_time": own.created.rfc3339() });
        assert_same(&read, &from_api);
        assert_eq!(it.aliases.len(), from_api["aliases"].as_array().unwrap().len(), "{}", own.name);
        it.aliases.iter().for_each(|one| assert_same(&alias(one), &from_api["aliases"][0]));
    }
    for it in exactly::<_, 3>(snapshot.groups()) {
        let own = it.content;
        let read = json!({
            "name": own.name, "type": if own.external { "external" } else { "internal" }, "policies": own.policies, "metadata": own.metadata,
            "parent_group_ids": it.parent_group_ids, "member_entity_ids": it.member_entity_ids, "alias": it.alias.as_ref().map(alias),
            "creation_time": own.created.rfc3339(),
        });
        assert_same(&read, &data(api, &format!("identity/group/id/{}", it.id)));
    }
}

/// Each definition, written to a new mount or under a new name, reads back the same as the original.
fn definitions_round_trip(snapshot: &Snapshot, api: &mut Client) {
    let mut count = 0;
    for mount in snapshot.auth_mounts() {
        let definitions: Vec<Definition> = match &*mount.kind {
            "approle" => all(snapshot.approles(mount)).into_iter().map(|role| role.definition).collect(),
            "userpass" => all(snapshot.users(mount)).into_iter().map(|user| user.definition).collect(),
            _ => all(snapshot.definitions(mount)),
        };
        if !mount.is_builtin() {
            write(api, &format!("sys/auth/copy-{}", mount.path.trim_end_matches('/')), &json!({ "type": mount.kind }));
        }
        for Definition { path, body } in definitions {
            let (original, mut body) = (format!("auth/{}{path}", mount.path), object(&body));
            let copy =
                if mount.is_builtin() { format!("{original}-copy") } else { format!("auth/copy-{}{path}", mount.path) };
            if mount.kind == "userpass" {
                body["password"] = PASSWORD.into();
            }
            let response = write(api, &copy, &body);
            assert!(!response.contains("unrecognized"), "{original}: {response}");
            let [original, copy] = [original, copy].map(|path| {
                let mut from_api = data(api, &path);
                let deprecated =
                    ["name", "policies", "ttl", "max_ttl", "period", "num_uses", "bound_cidrs", "bound_cidr_list"];
                from_api
                    .as_object_mut()
                    .unwrap()
                    .retain(|name, value| !deprecated.contains(&&**name) && !is_empty(value));
                from_api
            });
            assert_eq!(original, copy, "{}{path}", mount.path);
            count += 1;
        }
    }
    assert_eq!(count, 18);
}

fn bad_keys(sealed: &Sealed, good: &[String]) {
    let [a, b, c] = good else { panic!("three keys") };
    let bytes = STANDARD.decode(a).unwrap();
    let (in_hex, mut wrong) = (hex::encode_upper(&bytes), bytes);
    wrong[0] ^= 1;
    let (wrong, pasted) = (STANDARD.encode(wrong), format!("\u{feff}Unseal Key 2: {b} \r\n"));
    sealed.unseal(&keys(&[&in_hex, &pasted])).unwrap();
    sealed.unseal(&keys(&[c, b, a])).unwrap();
    for (given, cause) in [
        (keys(&[a]), "too few unseal keys: 1 given, 2 are needed"),
        (keys(&[a, b, &in_hex]), "unseal keys 1 and 3 are the same share"),
        (keys(&[a.as_str(), &b[..40]]), "unseal key 2 is neither"),
        (keys(&[&wrong, b]), "the unseal keys do not open this snapshot"),
        (keys(&[&wrong, a]), "the unseal keys do not open this snapshot"),
    ] {
        let error = sealed.unseal(&given).unwrap_err();
        assert!(error.to_string().starts_with(cause), "{error}");
        assert!(!given.iter().any(|key| format!("{error} {error:?} {sealed:?}").contains(&key.expose()[..20])));
    }
}

fn bad_files(file: &[u8]) {
    let read = |bytes: &[u8]| Sealed::read(bytes, Path::new("vault.snap"));
    for length in [2, 20, 300, file.len() / 2, file.len() - 100, file.len() - 1] {
        assert!(matches!(read(&file[..length]), Err(Error::Truncated)), "{length}: {:?}", read(&file[..length]));
    }
    let inflate = |bytes: &[u8]| {
        let mut tar = Vec::new();
        std::io::copy(&mut flate2::read::GzDecoder::new(bytes), &mut tar).ok().map(|_| tar)
    };
    let mut tar = inflate(file).unwrap();
    for at in (1..16).map(|part| file.len() / 16 * part).chain(file.len() - 16..file.len()) {
        let mut changed = file.to_vec();
        changed[at] ^= 0x10;
        // DEFLATE ignores the padding bits before a stored block, and Vault ends its stream with such a block.
        if inflate(&changed).as_ref() == Some(&tar) {
            read(&changed).unwrap();
        } else {
            assert!(matches!(read(&changed), Err(Error::Corrupt(_) | Error::Truncated)), "{at}: {:?}", read(&changed));
        }
    }
    // In an uncompressed archive, only SHA256SUMS reveals a change.
    read(&tar).unwrap();
    assert!(matches!(read(&tar[..tar.len() / 2]), Err(Error::Truncated)));
    let last_of_state = 3 * 512 + archive::members(file)[1].1.len() - 1;
    tar[last_of_state] ^= 1;
    assert!(matches!(read(&tar), Err(Error::Corrupt("state.bin does not match SHA256SUMS"))));
}

/// Asserts that every field read from the snapshot matches the API response, which omits some empty fields.
#[track_caller]
fn assert_same(read: &Value, from_api: &Value) {
    for (name, value) in read.as_object().unwrap() {
        let other = &from_api[name];
        let as_time = |value: &Value| value.as_str().and_then(Timestamp::parse_rfc3339);
        if value.is_object() && !is_empty(value) {
            assert_same(value, other);
        } else if !(is_empty(value) && is_empty(other))
            && (as_time(value).is_none() || as_time(value) != as_time(other))
        {
            assert_eq!(value, other, "{name} of {from_api}");
        }
    }
}

fn is_empty(value: &Value) -> bool {
    [json!(null), json!(""), json!([]), json!({}), json!(0), json!(false)].contains(value)
}

fn keys(texts: &[impl ToString]) -> Vec<Secret<String>> {
    texts.iter().map(|text| Secret::new(text.to_string())).collect()
}

fn all<T>(items: Items<'_, T>) -> Vec<T> {
    items.map(Result::unwrap).collect()
}

#[track_caller]
fn exactly<T: std::fmt::Debug, const N: usize>(items: Items<'_, T>) -> [T; N] {
    all(items).try_into().unwrap()
}

fn mount<'a>(snapshot: &'a Snapshot, path: &str) -> &'a Mount {
    snapshot.mounts().iter().chain(snapshot.auth_mounts()).find(|mount| mount.path == path).unwrap()
}

fn object(bytes: &SecretBytes) -> Value {
    serde_json::from_slice(bytes.expose()).unwrap()
}

fn time(time: Option<Timestamp>) -> Option<String> {
    time.map(Timestamp::rfc3339)
}

fn hmac(key: &str, text: &[u8]) -> [u8; 32] {
    Hmac::<Sha256>::new_from_slice(key.as_bytes()).unwrap().chain_update(text).finalize().into_bytes().into()
}

fn data(api: &mut Client, path: &str) -> Value {
    api.get(path).expect(200).json()["data"].take()
}

fn write(api: &mut Client, path: &str, body: &Value) -> String {
    let response = api.post(path, body);
    assert!(response.status < 300, "{path}: {}", response.text());
    response.text().to_string()
}
