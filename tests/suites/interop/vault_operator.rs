//! Operator workflow with HashiCorp's `vault` CLI: initialise, rekey, revoke the root token and generate a new one.

use std::path::{Path, PathBuf};
use std::process::Command;

use keyward_tests::prerequisite;
use keyward_tests::server::Server;
use serde_json::Value;

struct Vault {
    program: PathBuf,
    home: tempfile::TempDir,
}

impl Vault {
    fn find() -> Option<Self> {
        let program = prerequisite::program("vault")?;
        Some(Self { program, home: tempfile::tempdir().unwrap() })
    }

    /// Runs `vault` and returns its trimmed stdout, or its stderr as the error if it fails.
    fn run(&self, server: &Server, token: &str, arguments: &[&str]) -> Result<String, String> {
        let mut command = Command::new(&self.program);
        command.env_clear().env("HOME", self.home.path()).env("VAULT_ADDR", &server.address).env("VAULT_TOKEN", token);
        // The program is looked up on the command's own `PATH`.
        command.envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        let output = command.args(arguments).output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    #[track_caller]
    fn json(&self, server: &Server, arguments: &[&str]) -> Value {
        let stdout = self.run(server, "", arguments).unwrap_or_else(|error| panic!("vault {arguments:?}: {error}"));
        serde_json::from_str(&stdout).unwrap_or_else(|_| panic!("vault {arguments:?}: {stdout}"))
    }

    /// Replaces the shares by two new ones, with verification.
    fn rekey(&self, server: &Server, token: &str, target: &str, old: &[String]) -> Vec<String> {
        let step = |more: &[&str]| -> Value {
            let stdout = self.run(server, token, &[&["operator", "rekey", "-format=json", target], more].concat());
            serde_json::from_str(&stdout.unwrap()).unwrap_or_default()
        };
        let mut response = step(&["-init", "-verify", "-key-shares=2", "-key-threshold=2"]);
        for key in old {
            response = step(&["-nonce", response["nonce"].as_str().unwrap(), key]);
        }
        let new = texts(&response["keys_base64"]);
        for key in &new {
            step(&["-verify", "-nonce", response["verification_nonce"].as_str().unwrap(), key]);
        }
        new
    }

    /// Initialises a new server, rekeys it, revokes its root token and generates another with the new keys.
    fn run_workflow(&self, data: &Path, more: &[&str], keys: impl FnOnce(&Value) -> Vec<String>) {
        let directory = data.to_string_lossy();
        let server = Server::start(&[&["--data", &*directory, "--listen", "127.0.0.1:0", "--plain"], more].concat());
        let initialized = self.json(&server, &["operator", "init", "-format=json"]);
        for share in initialized["unseal_keys_b64"].as_array().unwrap().iter().take(3) {
            self.json(&server, &["operator", "unseal", "-format=json", share.as_str().unwrap()]);
        }
        let root = initialized["root_token"].as_str().unwrap();
        let target = if more.is_empty() { "-target=recovery" } else { "-target=barrier" };
        let keys = self.rekey(&server, root, target, &keys(&initialized));
        self.run(&server, root, &["token", "revoke", "-self"]).unwrap();
        self.run(&server, root, &["token", "lookup"]).unwrap_err();

        let otp = self.run(&server, "", &["operator", "generate-root", "-generate-otp"]).unwrap();
        self.json(&server, &["operator", "generate-root", "-init", "-format=json", &format!("-otp={otp}")]);
        self.run(&server, "", &["operator", "generate-root", "-cancel"]).unwrap();
        let attempt = self.json(&server, &["operator", "generate-root", "-init", "-format=json"]);
        let nonce = format!("-nonce={}", attempt["nonce"].as_str().unwrap());
        let mut progress = Value::Null;
        for key in keys {
            progress = self.json(&server, &["operator", "generate-root", "-format=json", &nonce, &key]);
        }
        assert_eq!(progress["complete"], true, "{progress}");
        let status = self.json(&server, &["operator", "generate-root", "-status", "-format=json"]);
        assert_eq!(status["started"], false, "{status}");
        let encoded = format!("-decode={}", progress["encoded_token"].as_str().unwrap());
        let otp = format!("-otp={}", attempt["otp"].as_str().unwrap());
        let token = self.run(&server, "", &["operator", "generate-root", &encoded, &otp]).unwrap();
        self.run(&server, &token, &["secrets", "enable", "-path=secret", "kv-v2"]).unwrap();
    }
}

fn texts(list: &Value) -> Vec<String> {
    list.as_array().unwrap().iter().take(3).map(|share| share.as_str().unwrap().to_owned()).collect()
}

#[test]
fn operator_workflow_with_auto_unseal() {
    let Some(vault) = Vault::find() else { return };
    let data = tempfile::tempdir().unwrap();
    vault.run_workflow(data.path(), &[], |initialized| texts(&initialized["recovery_keys_b64"]));
}

#[test]
fn operator_workflow_with_shamir_seal() {
    let Some(vault) = Vault::find() else { return };
    let data = tempfile::tempdir().unwrap();
    vault.run_workflow(data.path(), &["--seal", "shamir"], |initialized| texts(&initialized["unseal_keys_b64"]));
}
