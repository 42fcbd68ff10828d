//! Root token generation under each seal type, on servers whose last root token was revoked.

use std::net::SocketAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use keyward_node::config::SealKind;
use serde_json::{Value, json};

use crate::boot::tests::{ask, config};
use crate::boot::{self, Running};

const OTP: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZ";

/// Starts a server with the given seal, initialises it with `init`, unseals it and revokes its root token. Also returns
/// the init response.
fn without_root(folder: &tempfile::TempDir, kind: SealKind, init: &Value) -> (Running, SocketAddr, Value) {
    let mut config = config(folder.path());
    config.seal.kind = kind;
    let running = boot::start(config, None).unwrap();
    let address = running.app.config.listen.address;
    let (status, made) = ask(address, "", "PUT", "sys/init", &init.to_string());
    assert_eq!(status, 200, "{made}");
    for key in made["keys"].as_array().unwrap() {
        ask(address, "", "PUT", "sys/unseal", &json!({ "key": key }).to_string());
    }
    let root = made["root_token"].as_str().unwrap();
    assert_eq!(ask(address, root, "POST", "auth/token/revoke-self", "{}").0, 204);
    assert_eq!(ask(address, root, "GET", "auth/token/lookup-self", "").0, 403);
    (running, address, made)
}

fn begin(address: SocketAddr, otp: &str) -> Value {
    let (status, begun) = ask(address, "", "PUT", "sys/generate-root/attempt", &json!({ "otp": otp }).to_string());
    assert!(status == 200 && begun["started"] == json!(true), "{begun}");
    begun
}

fn give(address: SocketAddr, key: &Value, nonce: &Value) -> (u16, Value) {
    ask(address, "", "PUT", "sys/generate-root/update", &json!({ "key": key, "nonce": nonce }).to_string())
}

fn decode(answer: &Value, otp: &str) -> String {
    let bytes = STANDARD_NO_PAD.decode(answer["encoded_token"].as_str().unwrap()).unwrap();
    String::from_utf8(bytes.iter().zip(otp.bytes()).map(|(a, b)| a ^ b).collect()).unwrap()
}

#[track_caller]
fn assert_root(address: SocketAddr, token: &str) {
    let (status, found) = ask(address, token, "GET", "auth/token/lookup-self", "");
    assert_eq!((status, &found["data"]["policies"]), (200, &json!(["root"])), "{found}");
}

#[test]
fn generates_root_token_under_each_seal_type() {
    let shares = json!({ "secret_shares": 3, "secret_threshold": 2 });
    let recovery = json!({ "recovery_shares": 3, "recovery_threshold": 2 });
    let phrase = json!({ "passphrase": "correct horse" });
    for (kind, init, called) in [
        (SealKind::Shamir, shares, "share"),
        (SealKind::KeyFile, recovery, "recovery share"),
        (SealKind::KeyFile, json!({}), "key file"),
        (SealKind::Passphrase, phrase, "passphrase"),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let (running, address, made) = without_root(&folder, kind, &init);
        let keys = match called {
            "share" => made["keys"].as_array().unwrap()[1..].to_vec(),
            "recovery share" => made["recovery_keys_base64"].as_array().unwrap()[..2].to_vec(),
            "key file" => vec![json!(std::fs::read_to_string(running.app.config.key_file()).unwrap().trim())],
            _ => vec![json!("correct horse")],
        };
        let begun = begin(address, OTP);
        assert_eq!((&begun["keyward_key"], &begun["required"]), (&json!(called), &json!(keys.len())));
        let mut answer = Value::Null;
        for key in &keys {
            answer = give(address, key, &begun["nonce"]).1;
        }
        assert_eq!(answer["complete"], json!(true), "{called}: {answer}");
        assert_root(address, &decode(&answer, OTP));
        let (_, after) = ask(address, "", "GET", "sys/generate-root/attempt", "");
        assert_eq!((&after["started"], &after["nonce"]), (&json!(false), &json!("")), "the attempt has ended");
        assert!(running.stop());
    }
}

#[test]
fn rejects_invalid_requests_and_shares() {
    let folder = tempfile::tempdir().unwrap();
    let init = json!({ "secret_shares": 3, "secret_threshold": 2 });
    let (running, address, made) = without_root(&folder, SealKind::Shamir, &init);
    let error = |answer: (u16, Value)| (answer.0, answer.1["errors"][0].as_str().unwrap_or_default().to_owned());
    let share = |number: usize| &made["keys"][number];

    let (status, text) = error(give(address, share(0), &json!("x")));
    assert_eq!((status, text.as_str()), (400, "no root generation in progress"));
    let (status, text) = error(ask(address, "", "PUT", "sys/generate-root/attempt", r#"{"otp":"short"}"#));
    assert!(status == 400 && text.starts_with("OTP string has incorrect length"), "{text}");
    let (status, text) = error(ask(address, "", "PUT", "sys/generate-root/attempt", r#"{"pgp_key":"x"}"#));
    assert!(status == 400 && text.contains("leave pgp_key out"), "{text}");

    let nonce = begin(address, OTP)["nonce"].clone();
    let (status, text) = error(ask(address, "", "PUT", "sys/generate-root/attempt", "{}"));
    assert_eq!((status, text.as_str()), (400, "root generation already in progress"));
    let (status, text) = error(give(address, share(0), &json!("x")));
    assert!(status == 400 && text.starts_with("incorrect nonce") && !text.contains(nonce.as_str().unwrap()), "{text}");

    // A foreign share: the server cannot determine which share is wrong, so all must be submitted again.
    assert_eq!(give(address, share(0), &nonce).1["progress"], json!(1));
    let (status, text) = error(give(address, share(0), &nonce));
    assert!(status == 400 && text.contains("already been provided"), "{text}");
    let (status, text) = error(give(address, &json!("ab".repeat(33)), &nonce));
    assert!(status == 400 && text.starts_with("root generation aborted"), "{text}");
    let (_, stands) = ask(address, "", "GET", "sys/generate-root/attempt", "");
    assert_eq!((&stands["started"], &stands["progress"], &stands["nonce"]), (&json!(true), &json!(0), &nonce));
    give(address, share(1), &nonce);
    assert_eq!(give(address, share(2), &nonce).1["complete"], json!(true));

    // The endpoint is unavailable while sealed.
    begin(address, OTP);
    running.app.seal();
    assert_eq!(ask(address, "", "GET", "sys/generate-root/attempt", "").0, 503);
    assert!(running.stop());
}

#[test]
fn wrong_keys_do_not_block_the_correct_key() {
    let folder = tempfile::tempdir().unwrap();
    let (running, address, _) = without_root(&folder, SealKind::KeyFile, &json!({}));
    let key = std::fs::read_to_string(running.app.config.key_file()).unwrap();
    let nonce = begin(address, OTP)["nonce"].clone();
    for number in 10..30 {
        assert_eq!(give(address, &json!(number.to_string().repeat(32)), &nonce).0, 400);
    }
    assert_root(address, &decode(&give(address, &json!(key.trim()), &nonce).1, OTP));
    assert!(running.stop());
}

#[test]
fn supports_openbao_responses_and_vault_token_format() {
    let folder = tempfile::tempdir().unwrap();
    let (running, address, _) = without_root(&folder, SealKind::KeyFile, &json!({}));
    let key = std::fs::read_to_string(running.app.config.key_file()).unwrap();
    let path = "sys/generate-root-token";
    let (_, begun) = ask(address, "", "POST", &format!("{path}/attempt"), "{}");
    let (otp, nonce) = (begun["data"]["otp"].as_str().unwrap(), &begun["data"]["nonce"]);
    assert_eq!(begun["data"]["otp_length"], json!(otp.len()), "{begun}");
    let body = json!({ "key": key.trim(), "nonce": nonce }).to_string();
    let (_, done) = ask(address, "", "POST", &format!("{path}/update"), &body);
    assert_root(address, &decode(&done["data"], otp));

    assert_eq!(ask(address, "", "DELETE", "sys/generate-root/attempt", "").0, 204, "no attempt is in progress");
    let long = format!("{OTP}12");
    let nonce = begin(address, &long)["nonce"].clone();
    let token = decode(&give(address, &json!(key.trim()), &nonce).1, &long);
    assert!(token.starts_with("hvs."), "{token}");
    assert_root(address, &token);
    for (method, path) in [("LIST", "attempt"), ("GET", "update"), ("DELETE", "update")] {
        assert_eq!(ask(address, "", method, &format!("sys/generate-root/{path}"), "").0, 405, "{method} {path}");
    }
    assert!(running.stop());
}

#[test]
fn each_step_is_audited_without_secrets() {
    let folder = tempfile::tempdir().unwrap();
    let (running, address, _) = without_root(&folder, SealKind::KeyFile, &json!({}));
    let key = std::fs::read_to_string(running.app.config.key_file()).unwrap();
    let nonce = begin(address, OTP)["nonce"].clone();
    give(address, &json!("ab".repeat(32)), &nonce);
    let token = decode(&give(address, &json!(key.trim()), &nonce).1, OTP);
    let app = std::sync::Arc::clone(&running.app);
    assert!(running.stop());
    let files = std::fs::read_dir(app.config.data.join("audit")).unwrap().map(|file| file.unwrap().path());
    let text: String = files.filter_map(|path| std::fs::read_to_string(path).ok()).collect();
    let about: Vec<Value> = text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let about = about.iter().filter(|record| record.to_string().contains("root token"));
    let told = |record: &Value| format!("{} {}", record["event"], record["outcome"]).replace('"', "");
    let told: Vec<_> = about.map(told).collect();
    assert_eq!(told, ["SYS_CONFIG success", "SYS_CONFIG error", "TOKEN_ISSUED success"], "{text}");
    for secret in [token.as_str(), key.trim(), OTP] {
        assert!(!text.contains(secret));
    }
}
