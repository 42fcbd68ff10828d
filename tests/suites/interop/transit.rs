//! The transit engine with sops, as the seal of a real Vault, and exchanging keys with one.

use std::process::Command;
use std::time::Duration;

use keyward_tests::client::Client;
use keyward_tests::hashicorp::Vault;
use keyward_tests::server::Server;
use keyward_tests::{guide, prerequisite, suite};
use serde_json::{Value, json};

const GUIDE: &str = "transit.md";
const UNSEAL_MAX: Duration = Duration::from_secs(60);
const PLAINTEXT: &str = "AP8KaHVudGVyMg==";
const CONTEXT: &str = "dGVuYW50";

/// The guide's commands, which include sops, and its program for data keys.
#[test]
fn application_data_is_encrypted_as_in_the_guide() {
    let (Some(_), Some(python)) = (prerequisite::program("sops"), crate::clients::python()) else { return };
    let page = suite::read(suite::root().join("docs/guides").join(GUIDE));
    let block = |language: &str| page.split(&format!("```{language}\n")).nth(1).unwrap().split("```").next().unwrap();
    let (server, folder) = (Server::dev(), tempfile::tempdir().unwrap());
    // The program gets the token of the guide's machine.
    let allow = "$ keyward access allow orders use transit/orders\n";
    let with_token = format!("{allow}$ (. ./orders.sh; keyward print token) > orders.token\n");
    guide::run(GUIDE, &server, folder.path(), &[(allow, with_token.as_str())]);

    let program = format!("{}\ndata = os.urandom(1 << 20)\nassert decrypt(*encrypt(data)) == data", block("python"));
    let token = suite::read(folder.path().join("orders.token")).trim().to_owned();
    let mut command = Command::new(python);
    command.args(["-B", "-c", &program]).env_clear().env("VAULT_ADDR", &server.address).env("VAULT_TOKEN", token);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn vault_unseals_itself_through_keyward() {
    let server = Server::dev();
    let (mut root, name) = (server.client(), Vault::TRANSIT_KEY);
    root.post("sys/mounts/transit", &json!({ "type": "transit" })).expect(204);
    root.post(&format!("transit/keys/{name}"), &json!({})).expect(200);
    let rule = |operation| format!("path \"transit/{operation}/{name}\" {{ capabilities = [\"update\"] }}\n");
    root.put("sys/policies/acl/seal", &json!({ "policy": rule("encrypt") + &rule("decrypt") })).expect(204);
    let token = root.post("auth/token/create", &json!({ "policies": ["seal"], "period": "24h" })).expect(200).json();
    let Some(mut vault) = Vault::sealed_through(&server.address, token["auth"]["client_token"].as_str().unwrap())
    else {
        return;
    };
    vault.client().put("cubbyhole/kept", &json!({ "word": "one" })).expect(204);
    let mut restart = || {
        vault.stop();
        vault.restart();
        let read = || Some(vault.client().get("cubbyhole/kept")).filter(|response| response.status == 200);
        assert_eq!(suite::wait_for("Vault unseals itself", UNSEAL_MAX, read).0.json()["data"]["word"], "one");
    };
    root.post(&format!("transit/keys/{name}/rotate"), &json!({})).expect(200);
    restart();
    // While it unseals, Vault encrypts its root key again with the new version.
    root.post(&format!("transit/keys/{name}/config"), &json!({ "min_decryption_version": 2 })).expect(200);
    restart();
}

#[test]
fn keys_move_between_vault_and_keyward() {
    let Some(vault) = Vault::start() else { return };
    let server = Server::dev();
    let mut sides = [vault.client(), server.client()];
    for side in &mut sides {
        side.post("sys/mounts/transit", &json!({ "type": "transit" })).expect(204);
    }
    let keys = [
        json!({ "type": "aes128-gcm96" }),
        json!({ "type": "aes256-gcm96", "derived": true }),
        json!({ "type": "aes256-gcm96", "derived": true, "convergent_encryption": true }),
        json!({ "type": "chacha20-poly1305" }),
        json!({ "type": "ed25519", "derived": true }),
        json!({ "type": "ecdsa-p256" }),
        json!({ "type": "ecdsa-p521" }),
        json!({ "type": "rsa-2048" }),
        json!({ "type": "hmac", "key_size": 48 }),
    ];
    for origin in ["vault", "keyward"] {
        let [from, to] = &mut sides;
        for (number, settings) in keys.iter().enumerate() {
            move_key(from, to, &format!("{origin}-{number}"), settings.clone());
        }
        sides.reverse();
    }
}

/// Restores a backup of a key with two versions, and checks that each side accepts what the other makes with it.
fn move_key(from: &mut Client, to: &mut Client, name: &str, mut settings: Value) {
    eprintln!("{name}: {settings}");
    settings["exportable"] = true.into();
    settings["allow_plaintext_backup"] = true.into();
    from.post(&format!("transit/keys/{name}"), &settings).expect(200);
    from.post(&format!("transit/keys/{name}/rotate"), &json!({})).expect(200);
    let backup = from.get(&format!("transit/backup/{name}")).expect(200).json();
    to.post("transit/restore", &backup["data"]).expect(204);

    let [key, restored] =
        [&mut *from, &mut *to].map(|side| side.get(&format!("transit/keys/{name}")).expect(200).json());
    let (key, restored) = (&key["data"], &restored["data"]);
    for field in ["type", "latest_version", "derived", "convergent_encryption", "exportable", "supports_signing"] {
        assert_eq!(key[field], restored[field], "{field}");
    }
    for version in [1, 2] {
        let made = exchange(from, to, key, version);
        let made_after_the_restore = exchange(to, from, key, version);
        if key["convergent_encryption"] == true {
            assert_eq!(made, made_after_the_restore);
        }
    }
}

/// Has `checker` check an HMAC, a signature and a ciphertext of `maker`, and returns the ciphertext.
fn exchange(maker: &mut Client, checker: &mut Client, key: &Value, version: u32) -> Value {
    let call = |side: &mut Client, operation: &str, mut body: Value| {
        if key["derived"] == true {
            body["context"] = CONTEXT.into();
        }
        let path = format!("transit/{operation}/{}", key["name"].as_str().unwrap());
        side.post(&path, &body).expect(200).json()["data"].take()
    };
    let signs = (key["supports_signing"] == true).then_some(("sign", "signature"));
    for (operation, field) in [("hmac", "hmac")].into_iter().chain(signs) {
        let made = call(maker, operation, json!({ "input": PLAINTEXT, "key_version": version }));
        assert_eq!(
            call(checker, "verify", json!({ "input": PLAINTEXT, field: made[field] }))["valid"],
            true,
            "{field}"
        );
    }
    if key["supports_encryption"] != true {
        return Value::Null;
    }
    let ciphertext =
        call(maker, "encrypt", json!({ "plaintext": PLAINTEXT, "key_version": version }))["ciphertext"].take();
    assert_eq!(call(checker, "decrypt", json!({ "ciphertext": ciphertext }))["plaintext"], PLAINTEXT);
    if key["convergent_encryption"] == true {
        let made = call(maker, "encrypt", json!({ "plaintext": PLAINTEXT, "associated_data": CONTEXT }));
        let body = json!({ "ciphertext": made["ciphertext"], "associated_data": CONTEXT });
        assert_eq!(call(checker, "decrypt", body)["plaintext"], PLAINTEXT);
    }
    ciphertext
}
