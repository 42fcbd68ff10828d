//! CRLs and OCSP responses, as OpenSSL and Go see them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::Engine as _;
use keyward_tests::client::Client;
use keyward_tests::server::Server;
use keyward_tests::{prerequisite, suite};
use serde_json::{Value, json};

const KEY_TYPES: [&str; 3] = ["ec", "rsa", "ed25519"];

/// OpenSSL in a directory of its own.
pub(crate) struct OpenSsl {
    program: PathBuf,
    directory: tempfile::TempDir,
}

impl OpenSsl {
    pub(crate) fn new() -> Option<Self> {
        Some(Self { program: prerequisite::program("openssl")?, directory: tempfile::tempdir().unwrap() })
    }

    pub(crate) fn write(&self, name: &str, text: &Value) {
        fs::write(self.path().join(name), text.as_str().unwrap()).unwrap();
    }

    pub(crate) fn prints(&self, arguments: &str, expected: &[&str]) {
        let mut command = Command::new(&self.program);
        let output =
            command.current_dir(self.path()).env("no_proxy", "127.0.0.1").args(arguments.split(' ')).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(expected.iter().all(|part| text.contains(part)) && !text.contains("WARNING"), "{arguments}: {text}");
    }

    fn path(&self) -> &Path {
        self.directory.path()
    }
}

fn post(client: &mut Client, path: &str, body: &Value) -> Value {
    client.post(path, body).expect(200).json()["data"].take()
}

/// Mounts an authority under the name of its key type. Writes its certificates and CRLs, and checks OCSP by POST.
fn authority(server: &Server, kind: &str) -> Option<OpenSsl> {
    let (openssl, client) = (OpenSsl::new()?, &mut server.client());
    let crl = || server.client().without_token().get(&format!("{kind}/crl/pem")).expect(200).text().into();
    client.post(&format!("sys/mounts/{kind}"), &json!({ "type": "pki" })).expect(204);
    let root = json!({ "common_name": "Root", "key_type": kind, "ttl": "700h" });
    openssl.write("ca.pem", &post(client, &format!("{kind}/root/generate/internal"), &root)["certificate"]);
    openssl.write("empty.pem", &crl());
    post(client, &format!("{kind}/roles/web"), &json!({ "allow_any_name": true, "key_type": "ec", "ttl": "99h" }));
    let [_, revoked] = ["good.pem", "revoked.pem"].map(|name| {
        let issued = post(client, &format!("{kind}/issue/web"), &json!({ "common_name": "web.example" }));
        openssl.write(name, &issued["certificate"]);
        issued
    });
    post(client, &format!("{kind}/revoke"), &json!({ "serial_number": revoked["serial_number"] }));
    openssl.write("list.pem", &crl());
    let ask = "ocsp -CAfile ca.pem -issuer ca.pem -cert good.pem -cert revoked.pem";
    let expected = ["Response verify OK", "good.pem: good", "revoked.pem: revoked"];
    openssl.prints(&format!("{ask} -url {}/v1/{kind}/ocsp", server.address), &expected);
    Some(openssl)
}

#[test]
fn openssl_and_go_see_a_revocation() {
    let (server, mut all) = (Server::dev(), Vec::new());
    for kind in KEY_TYPES {
        let Some(openssl) = authority(&server, kind) else { return };
        let verify = "verify -crl_check -CAfile ca.pem -CRLfile";
        openssl.prints(&format!("{verify} empty.pem revoked.pem"), &["revoked.pem: OK"]);
        openssl.prints(&format!("{verify} list.pem good.pem revoked.pem"), &["good.pem: OK", "certificate revoked"]);
        all.push(openssl);
    }
    let Some(go) = prerequisite::program("go") else { return };
    let source = suite::data("clients/go/crl/main.go");
    let output = Command::new(go).arg("run").arg(source).args(all.iter().map(OpenSsl::path)).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn ocsp_by_get_accepts_unescaped_slashes_and_knows_only_its_issuers() {
    let server = Server::dev();
    let Some(openssl) = authority(&server, "ec") else { return };
    let ask = |question: &str| {
        openssl.prints(&format!("ocsp {question} -no_nonce -reqout request.der"), &[]);
        let request =
            base64::engine::general_purpose::STANDARD.encode(fs::read(openssl.path().join("request.der")).unwrap());
        server.client().send("GET", &format!("/v1/ec/ocsp/{request}"), &[], None).unwrap()
    };
    for (question, status) in [
        ("-issuer ca.pem -sha256 -cert revoked.pem", "Cert Status: revoked"),
        ("-issuer ca.pem -serial 0x7fffffffffffffff", "Cert Status: good"),
        ("-issuer good.pem -serial 1", "Cert Status: unknown"),
    ] {
        fs::write(openssl.path().join("ocsp.der"), ask(question).expect(200).body).unwrap();
        openssl.prints("ocsp -respin ocsp.der -resp_text -VAfile ca.pem", &["Response verify OK", status]);
    }
    post(&mut server.client(), "ec/config/crl", &json!({ "ocsp_disable": true }));
    assert_eq!(ask("-issuer ca.pem -cert good.pem").expect(401).body, [0x30, 3, 0x0a, 1, 6]);
}

#[test]
fn only_an_ocsp_responder_takes_empty_segments() {
    let server = Server::dev();
    server.client().post("sys/mounts/pki", &json!({ "type": "pki" })).expect(204);
    for (folder, status) in [("pki", 400), ("pki/roles", 307), ("secret", 307), ("secret/data", 307), ("sys", 307)] {
        let target = format!("/v1/{folder}/ocsp/M{}//A", "A".repeat(80));
        server.client().send("GET", &target, &[], None).unwrap().expect(status);
    }
}

#[test]
fn given_entries_are_signed_and_combined() {
    let server = Server::dev();
    let (Some(openssl), client) = (authority(&server, "ec"), &mut server.client()) else { return };
    let reason = json!({ "id": "2.5.29.21", "value": "CgEB" });
    let entries =
        json!({ "revoked_certs": [{ "serial_number": "258", "revocation_time": 5, "extensions": [reason] }] });
    let given = post(client, "ec/issuer/default/sign-revocation-list", &entries);
    let lists = json!({ "crl_number": 7, "crls": [given["crl"], suite::read(openssl.path().join("list.pem"))] });
    openssl.write("both.pem", &post(client, "ec/issuer/default/resign-crls", &lists)["crl"]);
    openssl.prints("crl -in both.pem -text", &["Serial Number: 0102", "Key Compromise"]);
    openssl.prints("verify -crl_check -CAfile ca.pem -CRLfile both.pem revoked.pem", &["certificate revoked"]);
    authority(&server, "ed25519");
    assert!(client.post("ed25519/issuer/default/resign-crls", &lists).expect(400).text().contains("not signed"));
}
