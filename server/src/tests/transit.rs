//! The transit engine: the life of a key, its rows and its audit records.

mod rules;

use std::rc::Rc;

use keyward_core::runtime::worker::Worker;
use keyward_model::Table;
use keyward_secrets::rewrap::Progress;
use keyward_transit::schedule::rotate_due;
use serde_json::{Value, json};

use super::changes::Team;
use super::secrets::rewrap;
use crate::testing::people::as_root;
use crate::testing::{on_a_node, records, send_forced, send_request};

const PLAINTEXT: &str = "Y2FyZCA0MTExLTExMTE=";
const HOUR: i64 = 3600;

/// A mount at `t/`.
struct Transit<'a>(&'a Rc<Worker>);

impl<'a> Transit<'a> {
    async fn mount(worker: &'a Rc<Worker>) -> Self {
        as_root(worker, "POST", "sys/mounts/t", json!({ "type": "transit" })).await;
        Self(worker)
    }

    async fn call(&self, method: &str, path: &str, body: Value) -> Value {
        as_root(self.0, method, &format!("t/{path}"), body).await.get("data").cloned().unwrap_or_default()
    }

    async fn post(&self, path: &str, body: Value) -> Value {
        self.call("POST", path, body).await
    }

    async fn get(&self, path: &str) -> Value {
        self.call("GET", path, Value::Null).await
    }

    async fn refuses(&self, method: &str, path: &str, body: Value, cause: &str) {
        let (status, response) = send_request(self.0, "root", method, &format!("t/{path}"), &body.to_string()).await;
        let message = response["errors"][0].as_str().unwrap_or_default();
        assert!(status >= 400 && message.contains(cause), "{path}: {status} {response}");
    }

    /// Returns the results of a request alone and as a batch. Both must warn of an ignored parameter.
    async fn warns(&self, path: &str, body: &Value) -> [Value; 2] {
        let send = async |body: Value| {
            let mut response = as_root(self.0, "POST", &format!("t/{path}"), body).await;
            assert!(response["warnings"].to_string().contains(" ignored: "), "{path}: {response}");
            response["data"].take()
        };
        let mut batch = body.clone();
        batch["batch_input"] = json!([body]);
        [send(body.clone()).await, send(batch).await["batch_results"][0].take()]
    }

    /// Returns the body of a request to decrypt.
    async fn encrypt(&self, key: &str) -> Value {
        let data = self.post(&format!("encrypt/{key}"), json!({ "plaintext": PLAINTEXT })).await;
        json!({ "ciphertext": data["ciphertext"] })
    }

    async fn decrypts(&self, key: &str, body: &Value) {
        assert_eq!(self.post(&format!("decrypt/{key}"), body.clone()).await["plaintext"], PLAINTEXT, "{key}");
    }

    fn rows(&self) -> u64 {
        self.0.reader().count(Table::Entries).unwrap()
    }
}

#[test]
fn trim_delete_and_unmount_leave_no_version() {
    on_a_node(async |worker, _| {
        let folders = worker.reader().count(Table::Folders).unwrap();
        let transit = Transit::mount(worker).await;
        let (empty, first) = (transit.rows(), transit.encrypt("k").await);
        // More than two commands remove.
        for latest in 2..=540 {
            transit.post("keys/k/rotate", json!({})).await;
            if latest % 10 == 0 {
                transit.post("keys/k/config", json!({ "min_decryption_version": latest })).await;
            }
        }
        assert_eq!(transit.rows(), empty + 541);
        transit.refuses("POST", "decrypt/k", first.clone(), "too old").await;
        let key = transit.post("keys/k/config", json!({ "min_decryption_version": 1 })).await;
        assert_eq!(key["keys"].as_object().unwrap().len(), 540);
        transit.decrypts("k", &first).await;

        let last = transit.encrypt("k").await;
        let config = json!({ "min_decryption_version": 530, "min_encryption_version": 530, "deletion_allowed": true });
        transit.post("keys/k/config", config).await;
        transit.post("keys/k/trim", json!({ "min_available_version": 521 })).await;
        assert_eq!(transit.rows(), empty + 21);
        transit.refuses("POST", "keys/k/config", json!({ "min_decryption_version": 520 }), "min available").await;

        assert_eq!(transit.call("DELETE", "keys/k/soft-delete", json!({})).await["soft_deleted"], true);
        let input = json!({ "ciphertext": last["ciphertext"], "plaintext": PLAINTEXT, "input": PLAINTEXT });
        for path in ["encrypt/k", "decrypt/k", "rewrap/k", "datakey/wrapped/k", "hmac/k", "keys/k/rotate"] {
            transit.refuses("POST", path, input.clone(), "refusing to use soft-deleted key").await;
        }
        transit.refuses("DELETE", "keys/typo/soft-delete", json!({}), "key not found").await;
        transit.post("keys/k/soft-delete-restore", json!({})).await;
        transit.decrypts("k", &last).await;

        transit.call("DELETE", "keys/k", json!({})).await;
        assert_eq!(transit.rows(), empty);
        transit.refuses("POST", "decrypt/k", last, "not found").await;
        transit.post("keys/k", json!({ "auto_rotate_period": "1h" })).await;
        transit.refuses("POST", "decrypt/k", first, "message authentication failed").await;

        as_root(worker, "DELETE", "sys/mounts/t", json!({})).await;
        assert_eq!((transit.rows(), worker.reader().count(Table::Folders).unwrap()), (empty, folders));
    });
}

#[test]
fn keys_survive_a_keyring_rotation_and_a_remount() {
    on_a_node(async |worker, _| {
        let transit = Transit::mount(worker).await;
        let ciphertext = transit.encrypt("k").await;
        as_root(worker, "PUT", "sys/rotate", json!({})).await;
        let mut progress = Progress::default();
        while progress.step(worker).await.unwrap() {}
        assert!(rewrap::is_done(worker.reader(), 2));
        as_root(worker, "POST", "sys/remount", json!({ "from": "t", "to": "moved" })).await;
        assert_eq!(
            as_root(worker, "POST", "moved/decrypt/k", ciphertext.clone()).await["data"]["plaintext"],
            PLAINTEXT
        );
        Transit::mount(worker).await.refuses("POST", "decrypt/k", ciphertext, "not found").await;
    });
}

#[test]
fn schedule_rotates_each_due_key_once() {
    on_a_node(async |worker, clock| {
        let transit = Transit::mount(worker).await;
        let names = ["hourly", "daily", "never", "deleted", "stopped"];
        for (name, period) in names.into_iter().zip(["1h", "24h", "0", "1h", "1h"]) {
            transit.post(&format!("keys/{name}"), json!({ "auto_rotate_period": period })).await;
        }
        transit.call("DELETE", "keys/deleted/soft-delete", json!({})).await;
        transit.post("keys/stopped/config", json!({ "auto_rotate_period": 0 })).await;
        let after = async |seconds, expected: [u32; 5]| {
            clock.advance(seconds);
            rotate_due(worker).await.unwrap();
            for (name, latest) in names.into_iter().zip(expected) {
                assert_eq!(transit.get(&format!("keys/{name}")).await["latest_version"], latest, "{name}");
            }
        };
        after(HOUR - 1, [1, 1, 1, 1, 1]).await;
        after(1, [2, 1, 1, 1, 1]).await;
        after(HOUR / 2, [2, 1, 1, 1, 1]).await;
        // A rotation by hand begins a new period.
        transit.post("keys/hourly/rotate", json!({})).await;
        after(HOUR / 2, [3, 1, 1, 1, 1]).await;
        transit.post("keys/deleted/soft-delete-restore", json!({})).await;
        after(100 * HOUR, [4, 2, 1, 2, 1]).await;
        after(0, [4, 2, 1, 2, 1]).await;
        let mut scheduled = records(worker);
        scheduled.retain(|record| record["action"] == "rotate_key" && record["channel"] == "system");
        assert_eq!(scheduled.len(), 4);
        assert!(scheduled.iter().all(|record| record["event"] == "KEY_CHANGED" && record["resource_ref"].is_string()));
    });
}

#[test]
fn records_name_key_operation_and_version_but_no_data() {
    on_a_node(async |worker, _| {
        let transit = Transit::mount(worker).await;
        let before = records(worker).len();
        let old = transit.encrypt("payments").await;
        transit.post("keys/payments/rotate", json!({})).await;
        let new = transit.encrypt("payments").await;
        transit.post("decrypt/payments", json!({ "batch_input": [new, old] })).await;
        transit.post("rewrap/payments", json!({ "batch_input": [{ "ciphertext": "nonsense" }] })).await;
        transit.post("hmac/payments/sha2-512", json!({ "input": PLAINTEXT })).await;
        transit.refuses("GET", "export/encryption-key/payments", json!({}), "not exportable").await;
        transit.post("keys/payments/config", json!({ "exportable": true })).await;
        let exported = transit.get("export/encryption-key/payments/1").await;
        let written = records(worker).split_off(before);
        let written: Vec<_> = written.iter().filter(|record| record["engine"] == "transit").collect();
        let seen = written.iter().map(|it| json!([it["event"], it["action"], it["outcome"], it["kv_version"]]));
        let expected = json!([
            ["KEY_CHANGED", "create_key", "success", 1],
            ["KEY_USED", "encrypt", "success", 1],
            ["KEY_CHANGED", "rotate_key", "success", 2],
            ["KEY_USED", "encrypt", "success", 2],
            ["KEY_USED", "decrypt", "success", 1],
            ["KEY_USED", "rewrap", "error", null],
            ["KEY_USED", "hmac", "success", 2],
            ["KEY_EXPORTED", "export_key", "error", null],
            ["KEY_CHANGED", "configure_key", "success", null],
            ["KEY_EXPORTED", "export_key", "success", 1],
        ]);
        assert_eq!(seen.collect::<Value>(), expected);
        let reference = written[0]["resource_ref"].as_str().unwrap();
        assert!(written.iter().all(|record| record["resource_ref"] == reference));
        let found = as_root(worker, "POST", "audit/resolve", json!({ "ref": reference, "uri": "t/payments" })).await;
        assert_eq!(found["data"]["uris"][reference], "keyward+transit://t/payments");
        assert_eq!(found["data"]["refs"], json!([reference]));
        let text = json!(written).to_string();
        for hidden in [PLAINTEXT, "payments", "vault:v", exported["keys"]["1"].as_str().unwrap()] {
            assert!(!text.contains(hidden), "{hidden}");
        }
    });
}

#[test]
fn every_type_of_key_works_after_a_backup_and_restore() {
    on_a_node(async |worker, _| {
        let transit = Transit::mount(worker).await;
        let ciphers = ["aes128-gcm96", "aes256-gcm96", "chacha20-poly1305", "xchacha20-poly1305"];
        for name in ciphers.into_iter().chain(["ed25519", "ecdsa-p256", "ecdsa-p384", "ecdsa-p521", "rsa-2048", "hmac"])
        {
            let size = if name == "hmac" { 64 } else { 0 };
            let settings = json!({ "type": name, "key_size": size, "exportable": true });
            let key = transit.post(&format!("keys/{name}"), settings).await;
            let mut checks = vec![transit.post(&format!("hmac/{name}"), json!({ "input": PLAINTEXT })).await];
            if key["supports_signing"] == true {
                checks.push(transit.post(&format!("sign/{name}"), json!({ "input": PLAINTEXT })).await);
            }
            let ciphertext = if key["supports_encryption"] == true { Some(transit.encrypt(name).await) } else { None };
            transit.refuses("GET", &format!("backup/{name}"), json!({}), "plaintext backup is disallowed").await;
            transit.post(&format!("keys/{name}/config"), json!({ "allow_plaintext_backup": true })).await;
            let backup = transit.get(&format!("backup/{name}")).await["backup"].take();
            transit.refuses("POST", "restore", json!({ "backup": backup }), "already exists").await;
            let misplaced = json!({ "backup": backup, "force": true, "name": "copy" });
            transit.refuses("POST", "restore", misplaced, "put the name in the path").await;
            let saved = format!("\u{feff}{}\r\n", backup.as_str().unwrap());
            transit.post("restore/copy", json!({ "backup": saved, "force": true })).await;
            assert_eq!(transit.get("keys/copy").await["keys"], key["keys"], "{name}");
            for mut check in checks {
                for (input, valid) in [(PLAINTEXT, true), ("", false)] {
                    check["input"] = input.into();
                    assert_eq!(transit.post("verify/copy", check.clone()).await["valid"], valid, "{name}");
                }
            }
            if let Some(ciphertext) = ciphertext {
                transit.decrypts("copy", &ciphertext).await;
            }
        }
        assert_eq!(transit.rows(), 2 * 11, "a replaced key leaves no version");
    });
}

#[test]
fn wrapped_export_is_imported_as_key_version_or_private_part() {
    on_a_node(async |worker, _| {
        let transit = Transit::mount(worker).await;
        let wrapping = transit.get("wrapping_key").await["public_key"].take();
        transit.post("keys/target/import", json!({ "type": "rsa-4096", "public_key": wrapping })).await;
        let first = transit.encrypt("source").await;
        transit.refuses("GET", "byok-export/target/source", json!({}), "not exportable").await;
        transit.post("keys/source/config", json!({ "exportable": true })).await;
        transit.post("keys/source/rotate", json!({})).await;
        let (second, wrapped) = (transit.encrypt("source").await, transit.get("byok-export/target/source").await);
        let version = |number: &str| json!({ "ciphertext": wrapped["keys"][number] });
        transit.post("keys/copy/import", version("1")).await;
        transit.refuses("POST", "keys/copy/import", version("2"), "existing key").await;
        transit.refuses("POST", "keys/copy/rotate", json!({}), "does not allow rotation").await;
        transit.refuses("POST", "keys/source/import_version", version("2"), "only be used with an imported").await;
        transit.post("keys/copy/import_version", version("2")).await;
        transit.decrypts("copy", &first).await;
        transit.decrypts("copy", &second).await;

        let signer = transit.post("keys/signer", json!({ "type": "ecdsa-p256", "exportable": true })).await;
        let public = json!({ "type": "ecdsa-p256", "public_key": signer["keys"]["1"]["public_key"] });
        transit.post("keys/half/import", public).await;
        transit.refuses("POST", "sign/half", json!({}), "does not contain a private part").await;
        let private = transit.get("byok-export/target/signer/latest").await["keys"]["1"].take();
        transit.post("keys/half/import_version", json!({ "ciphertext": private })).await;
        let signed = transit.post("sign/half", json!({})).await;
        assert_eq!(transit.post("verify/signer", signed).await["valid"], true);
    });
}

#[test]
fn large_batches_keep_their_order_and_have_a_limit() {
    on_a_node(async |worker, _| {
        let transit = Transit::mount(worker).await;
        let item =
            |number: usize| json!({ "plaintext": format!("{number:04}"), "context": format!("{:04}", number / 2) });
        let batch =
            |count| json!({ "batch_input": (0..count).map(item).collect::<Value>(), "convergent_encryption": true });
        transit.refuses("POST", "encrypt/k", batch(10_001), "more than 10000 items").await;
        let both = "'[0].plaintext' missing plaintext to encrypt\n'[1].plaintext' missing";
        transit.refuses("POST", "encrypt/k", json!({ "batch_input": [{}, {}] }), both).await;
        transit.refuses("POST", "encrypt/k", json!({ "plaintext": "", "type": "rsa-2048" }), "unknown key type").await;
        assert_eq!(transit.rows(), 0);
        let mut items = transit.post("encrypt/k", batch(600)).await["batch_results"].take();
        assert_eq!(transit.post("encrypt/k", item(599)).await["ciphertext"], items[599]["ciphertext"]);
        (0..600).for_each(|number| items[number]["context"] = item(number)["context"].take());
        items[300]["context"] = "b3RoZXI=".into();
        let body = json!({ "batch_input": items, "partial_failure_response_code": 207 }).to_string();
        let (status, response) = send_request(worker, "root", "POST", "t/decrypt/k", &body).await;
        assert_eq!(status, 207);
        for number in 0..600 {
            let expected = if number == 300 { json!("") } else { item(number)["plaintext"].take() };
            let result = &response["data"]["batch_results"][number];
            assert_eq!((&result["plaintext"], result["error"].is_string()), (&expected, number == 300));
        }
        transit.post("config/keys", json!({ "disable_upsert": true })).await;
        transit.refuses("POST", "encrypt/other", item(1), "encryption key not found").await;
    });
}

#[test]
fn destroying_or_exposing_a_key_needs_an_approval() {
    on_a_node(async |worker, _| {
        let (team, transit) = (Team::new(worker).await, Transit::mount(worker).await);
        team.require(1).await;
        transit.post("keys/k", json!({})).await;
        transit.post("keys/k/rotate", json!({})).await;
        let config = json!({ "min_decryption_version": 2, "min_encryption_version": 2, "deletion_allowed": true });
        transit.post("keys/k/config", config).await;
        let needs = async |method, path, body: Value, verb: &str| {
            team.needs_approval(method, path, &body, &format!("{verb} the transit key t/k")).await;
        };
        let exposed = json!({ "exportable": true, "allow_plaintext_backup": true });
        needs("POST", "t/keys/k/config", exposed, "allow exports of").await;
        needs("POST", "t/keys/k/trim", json!({ "min_available_version": 2 }), "destroy the versions below 2 of").await;
        let forced = json!({ "backup": transit.get("backup/k").await["backup"], "force": true });
        needs("POST", "t/restore", forced, "destroy, and replace with a backup,").await;
        needs("DELETE", "t/keys/k", Value::Null, "destroy").await;
    });
}

#[test]
fn parameters_that_would_change_the_result_are_not_ignored() {
    on_a_node(async |worker, _| {
        let transit = Transit::mount(worker).await;
        transit.post("keys/r", json!({ "type": "rsa-2048" })).await;
        transit.post("keys/e", json!({ "type": "ed25519" })).await;
        let (plain, encrypted) = (json!({ "plaintext": PLAINTEXT }), transit.encrypt("r").await);
        let mut signed = transit.post("sign/e", json!({ "input": PLAINTEXT })).await;
        signed["input"] = PLAINTEXT.into();
        for (path, body, name, usual, other) in [
            ("encrypt/r", &plain, "padding_scheme", "oaep", "pkcs1v15"),
            ("datakey/wrapped/r", &json!({}), "padding_scheme", "oaep", "pkcs1v15"),
            ("rewrap/r", &encrypted, "encrypt_padding_scheme", "oaep", "pkcs1v15"),
            ("encrypt/r", &plain, "nonce", "", "AAAA"),
            ("datakey/wrapped/r", &json!({}), "nonce", "", "AAAA"),
            ("sign/e", &signed, "signature_context", "", "AAAA"),
            ("verify/e", &signed, "signature_context", "", "AAAA"),
            ("verify/e", &signed, "cmac", "", "AAAA"),
            ("sign/e", &signed, "prehashed", "false", "true"),
        ] {
            let (mut body, cause) = (body.clone(), name.rsplit("crypt_").next().unwrap());
            body[name] = usual.into();
            transit.post(path, body.clone()).await;
            body[name] = other.into();
            transit.refuses("POST", path, body.clone(), cause).await;
            if !path.starts_with("datakey") && name != "prehashed" {
                let batch = json!({ "batch_input": [body] }).to_string();
                let (_, response) = send_request(worker, "root", "POST", &format!("t/{path}"), &batch).await;
                assert!(response["data"]["batch_results"][0]["error"].to_string().contains(cause), "{response}");
                assert!(!response["warnings"].to_string().contains(" ignored: "), "{response}");
            }
        }
        let batch = json!({ "batch_input": [signed], "signature_context": "AAAA" });
        transit.refuses("POST", "verify/e", batch, "signature_context").await;
    });
}

#[test]
fn stored_ciphertexts_open_with_the_parameters_that_older_releases_ignored() {
    on_a_node(async |worker, _| {
        let transit = Transit::mount(worker).await;
        transit.post("keys/r", json!({ "type": "rsa-2048" })).await;
        let stored = transit.encrypt("r").await;
        let with = |names: &[&str]| {
            let mut body = stored.clone();
            for name in names {
                body[name] = "pkcs1v15".into();
            }
            body
        };
        for result in transit.warns("decrypt/r", &with(&["padding_scheme"])).await {
            assert_eq!(result["plaintext"], PLAINTEXT);
        }
        let paddings = ["decrypt_padding_scheme", "encrypt_padding_scheme"];
        for body in [with(&paddings[..1]), with(&paddings), with(&["nonce"])] {
            for result in transit.warns("rewrap/r", &body).await {
                transit.decrypts("r", &json!({ "ciphertext": result["ciphertext"] })).await;
            }
        }
        let other = json!({ "ciphertext": "vault:v1:AAAA", "padding_scheme": "pkcs1v15" });
        transit.refuses("POST", "decrypt/r", other, "only with oaep").await;
    });
}

#[test]
fn stored_signatures_verify_with_prehashed_which_older_releases_ignored() {
    on_a_node(async |worker, _| {
        let transit = Transit::mount(worker).await;
        transit.post("keys/e", json!({ "type": "ed25519" })).await;
        let signed = transit.post("sign/e", json!({ "input": PLAINTEXT })).await;
        for input in [PLAINTEXT, "AAAA"] {
            let body = json!({ "input": input, "signature": signed["signature"], "prehashed": true });
            for result in transit.warns("verify/e", &body).await {
                assert_eq!(result["valid"], input == PLAINTEXT);
            }
        }
    });
}

#[test]
fn a_padding_has_no_effect_on_a_symmetric_key() {
    on_a_node(async |worker, _| {
        let transit = Transit::mount(worker).await;
        let stored = transit.post("encrypt/k", json!({ "plaintext": PLAINTEXT, "padding_scheme": "pkcs1v15" })).await;
        transit.decrypts("k", &json!({ "ciphertext": stored["ciphertext"], "padding_scheme": "pkcs1v15" })).await;
    });
}

#[test]
fn creating_an_existing_key_with_other_settings_is_refused() {
    on_a_node(async |worker, _| {
        let transit = Transit::mount(worker).await;
        let create = async |body: &Value| send_forced(worker, "POST", "t/keys/orders", &body.to_string()).await;
        let settings = json!({ "type": "aes128-gcm96", "derived": true, "auto_rotate_period": "2h" });
        for same in [&settings, &settings, &json!({})] {
            assert_eq!(create(same).await.0, 200, "{same}");
        }

        for (field, value) in [("type", "ed25519"), ("derived", "false"), ("auto_rotate_period", "1h")] {
            let other = json!({ field: value });
            let (status, response) = create(&other).await;
            assert!(status == 400 && response.to_string().contains(&format!("another `{field}`")), "{response}");
            assert_eq!(transit.post("keys/orders", other).await["type"], "aes128-gcm96", "as in Vault");
        }
    });
}
