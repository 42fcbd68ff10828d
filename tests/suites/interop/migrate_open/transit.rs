//! Transit keys after `keyward migrate open`: each server opens the ciphertexts, signatures and backups of the other.

use base64::Engine as _;
use keyward_tests::client::Client;
use keyward_tests::hashicorp::Vault;
use keyward_tests::server::Server;
use serde_json::{Value, json};

use super::{open, remarks};

const INPUT: &str = "dGhlIHBsYWludGV4dA==";
const CONTEXT: &str = "Y29udGV4dA==";
const TYPES: [&str; 9] = [
    "aes128-gcm96",
    "aes256-gcm96",
    "chacha20-poly1305",
    "ed25519",
    "ecdsa-p256",
    "ecdsa-p384",
    "ecdsa-p521",
    "rsa-2048",
    "hmac",
];

fn post(client: &mut Client, path: &str, body: &Value) -> Value {
    client.post(&format!("t/{path}"), body).expect(200).json()["data"].take()
}

fn get(client: &mut Client, path: &str) -> Value {
    client.get(&format!("t/{path}")).expect(200).json()["data"].take()
}

/// Creates an exportable key of each type and each kind of derivation. Returns their names.
fn create_keys(client: &mut Client, prefix: &str) -> Vec<String> {
    let mut keys: Vec<_> = TYPES.map(|kind| json!({ "type": kind })).into();
    keys[8]["key_size"] = 40.into();
    keys.push(json!({ "type": "ed25519", "derived": true }));
    keys.push(json!({ "derived": true, "convergent_encryption": true }));
    let create = |(number, mut key): (usize, Value)| {
        (key["exportable"], key["allow_plaintext_backup"]) = (true.into(), true.into());
        post(client, &format!("keys/{prefix}{number}"), &key);
        format!("{prefix}{number}")
    };
    keys.into_iter().enumerate().map(create).collect()
}

/// Uses the latest version of a key in every way that it supports. Returns the requests that check the results.
fn use_key(client: &mut Client, name: &str) -> Vec<(String, Value)> {
    let key = get(client, &format!("keys/{name}"));
    let uses = [
        (true, "hmac", "input", "hmac", "verify"),
        (key["supports_signing"] == true, "sign", "input", "signature", "verify"),
        (key["supports_encryption"] == true, "encrypt", "plaintext", "ciphertext", "decrypt"),
    ];
    let supported = uses.into_iter().filter(|(is_supported, ..)| *is_supported);
    let checks = supported.map(|(_, operation, input, output, check)| {
        let mut body = json!({ input: INPUT, "context": CONTEXT });
        body[output] = post(client, &format!("{operation}/{name}"), &body)[output].take();
        body.as_object_mut().unwrap().remove("plaintext");
        (format!("{check}/{name}"), body)
    });
    checks.collect()
}

fn assert_valid(client: &mut Client, checks: &[(String, Value)]) {
    for (path, body) in checks {
        let result = post(client, path, body);
        assert!(result["valid"] == true || result["plaintext"] == INPUT, "{path} {body}: {result}");
    }
}

#[test]
fn ciphertexts_signatures_and_hmacs_of_vault_remain_valid() {
    let Some(vault) = Vault::raft() else { return };
    let (mut theirs, keyward) = (vault.client(), Server::dev());
    let mut ours = keyward.client();
    theirs.post("sys/mounts/t", &json!({ "type": "transit" })).expect(204);
    theirs.post("sys/mounts/retired", &json!({ "type": "transit" })).expect(204);
    theirs.post("retired/keys/old", &json!({})).expect(200);
    post(&mut theirs, "config/keys", &json!({ "disable_upsert": true }));
    let (names, mut checks) = (create_keys(&mut theirs, "v"), Vec::new());
    for name in &names {
        checks.extend(use_key(&mut theirs, name));
        post(&mut theirs, &format!("keys/{name}/rotate"), &json!({}));
        checks.extend(use_key(&mut theirs, name));
    }

    // A key that is not exportable, with 3,000 versions: the first is trimmed, and all but ten are only archived.
    theirs.post("t/restore/many", &json!({ "backup": many_versions() })).expect(204);
    post(&mut theirs, "keys/many/config", &json!({ "min_decryption_version": 2 }));
    let (archived, latest) = (json!({ "plaintext": INPUT, "key_version": 2 }), use_key(&mut theirs, "many"));
    let archived = json!({ "ciphertext": post(&mut theirs, "encrypt/many", &archived)["ciphertext"] });
    checks.extend(latest);
    let settings =
        json!({ "min_decryption_version": 2991, "min_encryption_version": 2995, "auto_rotate_period": "87600h" });
    post(&mut theirs, "keys/many/config", &settings);
    post(&mut theirs, "keys/many/trim", &json!({ "min_available_version": 2 }));

    let run = |flags: &[&str], code: i32| {
        let flags = [&["-format=json"][..], flags].concat();
        let output = open(&keyward.address, &keyward.client(), &vault.snapshot(), &vault.keys.join("\n"), &flags);
        assert_eq!(output.code, Some(code), "{}{}", output.out, output.err);
        output.json()
    };
    let report = run(&[], 0);
    assert_eq!(report["counts"]["transit_keys"]["new"], names.len() + 2, "{report}");
    assert_eq!(remarks(&report, "differs"), ["t/keys/many"]);
    assert_valid(&mut ours, &checks);
    for path in names.iter().map(|name| format!("keys/{name}")).chain(["keys/many".into(), "config/keys".into()]) {
        let (there, here) = (get(&mut theirs, &path), get(&mut ours, &path));
        for (field, value) in there.as_object().unwrap().iter().filter(|(field, _)| *field != "restore_info") {
            // The description of an asymmetric version has further fields in Vault.
            if let Some(public_key) = value["2"].get("public_key") {
                assert_eq!(&here[field]["2"]["public_key"], public_key, "{path}");
            } else {
                assert_eq!(&here[field], value, "{path} {field}");
            }
        }
    }
    ours.post("t/decrypt/many", &archived).expect(400);
    post(&mut ours, "keys/many/config", &json!({ "min_decryption_version": 2 }));
    assert_eq!(post(&mut ours, "decrypt/many", &archived)["plaintext"], INPUT);
    for name in &names {
        assert_valid(&mut theirs, &use_key(&mut ours, name));
    }

    // Vault restores the backups of keys that were generated here.
    for name in create_keys(&mut ours, "k") {
        let mut own = use_key(&mut ours, &name);
        post(&mut ours, &format!("keys/{name}/rotate"), &json!({}));
        theirs.post("t/restore", &get(&mut ours, &format!("backup/{name}"))).expect(204);
        own.extend(use_key(&mut theirs, &name));
        assert_valid(&mut theirs, &own);
        assert_valid(&mut ours, &own);
        post(&mut theirs, &format!("keys/{name}/config"), &json!({ "deletion_allowed": true }));
        theirs.delete(&format!("t/keys/{name}")).expect(204);
    }

    // A later snapshot brings rotations and removals. A version that exists only here is not replaced by accident.
    post(&mut theirs, "keys/v0/rotate", &json!({}));
    checks.extend(use_key(&mut theirs, "v0"));
    theirs.delete("sys/mounts/retired").expect(204);
    post(&mut theirs, "keys/v1/rotate", &json!({}));
    post(&mut ours, "keys/v1/rotate", &json!({}));
    let [there, here] = [use_key(&mut theirs, "v1"), use_key(&mut ours, "v1")];
    let report = run(&[], 1);
    assert_eq!(remarks(&report, "conflict"), ["t/keys/v1"], "{report}");
    assert_eq!(remarks(&report, "kept"), ["t/keys/many"]);
    assert_eq!(remarks(&report, "removed"), ["retired/", "retired/keys/old"]);
    assert_eq!(report["counts"]["transit_keys"]["updated"], 1);
    assert_eq!(remarks(&run(&["-replace=t/keys/v1"], 1), "outdated"), ["t/keys/v1"]);
    assert_valid(&mut ours, &here);
    post(&mut ours, "keys/v1/config", &json!({ "deletion_allowed": true }));
    run(&["-replace=t/keys/v1"], 0);
    assert_valid(&mut ours, &[checks, there].concat());
}

/// A backup for Vault, which would take minutes to rotate a key this often.
fn many_versions() -> String {
    let encode = |bytes: &[u8]| base64::engine::general_purpose::STANDARD.encode(bytes);
    let entry = |number: u32| {
        let key = encode(&number.to_be_bytes().repeat(8));
        json!({ "key": key, "hmac_key": key, "time": "2026-01-01T00:00:00Z", "creation_time": 1_767_225_600 })
    };
    let keys = json!({ "3000": entry(3000) });
    let policy =
        json!({ "keys": keys, "latest_version": 3000, "archive_version": 3000, "min_decryption_version": 3000 });
    let archive = json!({ "keys": (0..=3000).map(entry).collect::<Vec<_>>() });
    encode(json!({ "policy": policy, "archived_keys": archive }).to_string().as_bytes())
}
