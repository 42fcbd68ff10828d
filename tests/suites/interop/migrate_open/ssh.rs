//! After `keyward migrate open`, a host that trusts Vault's SSH authority accepts Keyward's certificates.

use keyward_tests::hashicorp::Vault;
use keyward_tests::server::Server;
use keyward_tests::sshd::Sshd;
use serde_json::json;

use super::open;
use crate::ssh::{log_in, mount, trust};

#[test]
fn hosts_keep_trusting_the_authority() {
    let (Some(vault), Some(sshd)) = (Vault::raft(), Sshd::start()) else { return };
    let (mut theirs, keyward, kinds) = (vault.client(), Server::dev(), [("rsa", 2048), ("ec", 521), ("ed25519", 0)]);
    let limited = json!({ "key_type": "ca", "allow_host_certificates": true, "allowed_domains": "e.com", "ttl": "90m",
        "allow_subdomains": true, "not_before_duration": 7, "allowed_user_key_lengths": { "rsa": [3072, 4096] },
        "default_critical_options": { "force-command": "id" }, "algorithm_signer": "rsa-sha2-512" });
    for (kind, bits) in kinds {
        mount(&mut theirs, kind);
        theirs.post(&format!("{kind}/config/ca"), &json!({ "key_type": kind, "key_bits": bits })).expect(200);
        theirs.post(&format!("{kind}/roles/a@b"), &limited).expect(204);
    }
    theirs.post("rsa/roles/once", &json!({ "key_type": "otp", "default_user": "a" })).expect(204);
    let (mut ours, snapshot) = (keyward.client(), vault.snapshot());
    for _ in 0..2 {
        let output = open(&keyward.address, &ours, &snapshot, &vault.keys.join("\n"), &[]).succeeds();
        assert!(output.out.contains("key_type otp") && !output.out.contains("no such setting"), "{}", output.out);
    }
    for (kind, _) in kinds {
        for path in ["config/ca", "roles/any", "roles/a@b"].map(|path| format!("{kind}/{path}")) {
            assert_eq!(ours.get(&path).expect(200).json()["data"], theirs.get(&path).json()["data"], "{path}");
        }
        trust(&sshd, &theirs, kind);
        log_in(&keyward, &sshd, &["-mount", kind]);
    }
}
