//! Snapshots under Google's, Azure's and the static seal. They are forged, because Vault has no static seal and cannot be
//! given another address for Google.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use keyward_tests::clouds::Clouds;
use keyward_tests::hashicorp::forged::Forged;
use keyward_tests::server::Server;
use serde_json::json;

use super::{RunOutput, open_command};
use crate::kms_clouds::{azure, google};

#[test]
fn seals_of_the_other_clouds_and_the_static_one_open() {
    let Some(mock) = Clouds::start() else { return };
    let (keyward, data_key, runtime) = (Server::dev(), [9; 32], tokio::runtime::Runtime::new().unwrap());
    let [google, azure] =
        [google(&mock, |_| {}), azure(&mock, |_| {})].map(|it| runtime.block_on(it.encrypt(&data_key, "")).unwrap());
    let (key, version) = azure.key.rsplit_once('/').unwrap();
    let (snapshot, key_file) = (mock.file("vault.snap"), mock.file("static.key"));
    std::fs::write(&key_file, STANDARD.encode(data_key) + "\r\n").unwrap();
    let cases = [
        ("gcpckms", google.key.as_str(), google.ciphertext, "-kms-endpoint", mock.https.as_str()),
        ("azurekeyvault", version, URL_SAFE_NO_PAD.encode(&azure.ciphertext).into_bytes(), "-azure-key", key),
        ("azurekeyvault", version, azure.ciphertext, "-azure-key", key),
        ("static", "one", Vec::new(), "-static-key-file", key_file.to_str().unwrap()),
    ];
    for (number, (kind, id, wrapped, flag, value)) in cases.into_iter().enumerate() {
        let mut forged = Forged::new(&[], &[]);
        forged.json(&format!("sys/policy/p{number}"), &json!({ "Raw": "path \"a\" { capabilities = [\"read\"] }" }));
        forged.json("core/cluster/local/info", &json!({ "name": "old", "id": "0b9f6a52-6a3e-4c57-9d0e-3f1c2a7b8d41" }));
        forged.seal_with(kind, id, &data_key, &wrapped);
        std::fs::write(&snapshot, forged.file()).unwrap();
        let import = |flags: &[&str]| {
            let mut command = open_command(&keyward.address, &keyward.client(), &snapshot, flags);
            RunOutput::of(command.envs(mock.variables()).output().unwrap())
        };
        if kind != "gcpckms" {
            assert!(import(&[]).err.contains(flag));
        }
        import(&[&format!("{flag}={value}")]).succeeds();
        keyward.client().get(&format!("sys/policies/acl/p{number}")).expect(200);
    }
}
