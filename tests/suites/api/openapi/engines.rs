//! Calls the operations on engines, stores, migrations and imports.

use std::fs;
use std::time::Duration;

use keyward_tests::server::{ROOT, Server};
use keyward_tests::suite;
use serde_json::json;

use super::client::{Api, with};

#[test]
fn engines() {
    let files = tempfile::tempdir().unwrap();
    let file = files.path().join("secrets.yaml");
    fs::write(&file, "prod/app:\n  password: one\n").unwrap();
    let secrets = format!("--dev-secrets={}", file.display());
    let arguments = ["--dev", "--dev-root-token-id", ROOT, "--dev-listen-address", "127.0.0.1:0", &secrets];
    let mut api = Api::on(Server::start(&arguments));

    assert!(api.call("getEngines", &json!({}))["data"]["secrets"]["transit"].is_object());
    assert_eq!(api.call("checkDatabasePasswords", &json!({}))["data"]["remaining"], 0);
    store(&mut api);
    ssh(&mut api);
    import(&mut api);
    api.assert_all_called("engines");
}

fn store(api: &mut Api) {
    let mount = json!({ "mount": "files" });
    api.set_up("sys/mounts/files", &json!({ "type": "yaml", "store": { "path": "secrets.yaml" } }));
    api.call("changeStore", &with(&mount, &json!({ "body": { "path": "secrets.yaml", "writable": false } })));
    api.refused("changeStore", &with(&mount, &json!({ "body": { "address": "https://127.0.0.1:1" } })));
    assert_eq!(api.call("getStore", &mount)["data"]["state"]["ready"], true);
    assert_eq!(api.call("probeServices", &json!({}))["data"]["failing"], json!({}));

    let step = |name: &str| with(&mount, &json!({ "body": { "step": name } }));
    assert_eq!(api.call("startMigrationStep", &step("plan"))["data"]["secrets"], 1);
    api.call("startMigrationStep", &step("copy"));
    let is_copied = || (api.call("getMigration", &mount)["data"]["state"] == "copied").then_some(());
    suite::wait_for("the copy", Duration::from_secs(60), is_copied);
}

fn ssh(api: &mut Api) {
    let mount = json!({ "mount": "ssh" });
    api.set_up("sys/mounts/ssh", &json!({ "type": "ssh" }));
    api.set_up("ssh/config/ca", &json!({ "key_type": "ed25519" }));
    api.set_up("ssh/roles/web", &json!({ "key_type": "ca", "allow_user_certificates": true, "allowed_users": "web" }));
    let issued = api.set_up("ssh/issue/web", &json!({ "key_type": "ed25519", "valid_principals": "web" }));

    let body = json!({ "body": { "serial_number": issued["data"]["serial_number"] } });
    assert_eq!(api.call("revokeSshCertificate", &with(&mount, &body))["data"]["state"], "revoked");
    assert!(api.send("getSshRevocations", &mount, None).body.starts_with(b"SSHKRL"));
}

fn import(api: &mut Api) {
    let source = json!({ "source": "0b7f3c52-6f0e-4c1d-9a55-3d2b8e7c1a90" });
    let body = |body| with(&source, &json!({ "body": body }));
    api.call("beginImport", &body(json!({ "source": { "index": 1, "mounts": {}, "policies": {} } })));

    let name = "sys/policies/acl/app";
    let items = json!([{ "name": name, "content": keyward_api::import::content::Policy::default() }]);
    let results = api.call("importItems", &body(json!({ "dry_run": true, "items": items })));
    assert_eq!(results["data"]["items"][0]["outcome"], "new");
    assert_eq!(api.call("listImportedNames", &body(json!({})))["data"]["names"], json!([]));
    assert_eq!(api.call("getImport", &source)["data"]["source"]["index"], 1);
}
