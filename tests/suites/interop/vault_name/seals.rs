//! Vault's `seal` blocks, with the real key services.

use std::time::Duration;

use keyward_tests::clouds::Clouds;
use keyward_tests::hashicorp::Vault;
use keyward_tests::moto::{self, Moto};
use keyward_tests::softhsm::{KEY, PIN, SoftHsm, TOKEN};
use keyward_tests::suite::wait_for;
use serde_json::{Value, json};

use super::{LISTENER, Shell};

#[test]
fn blocks_of_google_and_azure_unseal() {
    let Some(mock) = Clouds::start() else { return };
    let (address, domain) = (&mock.https, mock.https.replace("https://127.", ""));
    for (kind, parameters) in [
        (
            "gcpckms",
            format!(r#"project = "p" region = "global" key_ring = "r" crypto_key = "x" endpoint = {address:?}"#),
        ),
        ("azurekeyvault", format!(r#"vault_name = "127" resource = {domain:?} key_name = "seal""#)),
    ] {
        let (mut shell, block) = (Shell::new("vault"), format!("seal {kind:?} {{ {parameters} }}"));
        shell.variables.extend(mock.variables());
        shell.variables.push(("VAULT_GCPCKMS_SEAL_CRYPTO_KEY", "seal".to_owned()));
        shell.initialise(&block, kind);
        shell.unseals_itself(&block);
    }
}

#[test]
fn awskms_takes_inline_keys_and_names_the_instance_role() {
    let Some(moto) = Moto::start() else { return };
    let mut shell = Shell::new("vault");
    let names_endpoint = |(name, _): &(&str, String)| name.contains("ENDPOINT") || name.contains("METADATA");
    shell.variables.extend(moto.variables().into_iter().filter(names_endpoint));
    shell.variables.push(("VAULT_AWSKMS_SEAL_KEY_ID", moto.create_key()));
    let block =
        |keys: &str| format!("seal \"awskms\" {{ region = {:?} endpoint = {:?} {keys} }}", moto::REGION, moto.endpoint);
    let keys = format!("access_key = {:?} secret_key = {:?}", moto.access_key_id, moto.secret_access_key);
    shell.initialise(&block(&keys), "awskms");
    shell.unseals_itself(&block(&keys));
    assert!(!shell.read("log").contains(&moto.secret_access_key));

    shell.serve_with(&block(""));
    let hint = "set the `seal` block's credentials to \"instance_role\"";
    wait_for(hint, Duration::from_secs(60), || shell.read("log").contains(hint).then_some(()));
}

#[test]
fn pkcs11_from_variables_moves_to_transit() {
    let (Some(hsm), Some(vault)) = (SoftHsm::start(), Vault::start()) else { return };
    let mut shell = Shell::new("vault");
    let library = hsm.faulty_library().display().to_string();
    shell.variables = vec![
        ("SOFTHSM2_CONF", hsm.configuration().display().to_string()),
        ("VENDOR_CONFIG", "passed on".into()),
        ("TRANSIT_TOKEN", vault.root.clone()),
        ("VAULT_HSM_PIN", PIN.into()),
        ("VAULT_HSM_LIB", library.clone()),
        ("VAULT_HSM_TOKEN_LABEL", TOKEN.into()),
        ("VAULT_HSM_KEY_LABEL", KEY.into()),
        ("VAULT_SEAL_TYPE", "pkcs11".into()),
    ];
    let keys = shell.initialise("", "pkcs11");
    shell.unseals_itself("");

    vault.client().post("sys/mounts/unseal", &json!({ "type": "transit" })).expect(204);
    vault.client().post("unseal/keys/root", &json!({})).expect(200);
    let transit = format!(
        "seal \"transit\" {{ address = {:?} token = \"env://TRANSIT_TOKEN\" mount_path = \"unseal/\" key_name = \"root\" }}",
        vault.address
    );
    shell.variables.truncate(3);
    shell.unseals_itself(&format!(
        "{transit}\nseal \"pkcs11\" {{ disabled = \"true\" lib = {library:?} token_label = {TOKEN:?} pin = {PIN:?} \
         key_id = \"0x01\" mechanism = \"0x1087\" }}"
    ));
    let seen = keyward_tests::suite::read(hsm.file("process"));
    assert!(seen.contains("VENDOR_CONFIG=") && !seen.contains("TOKEN") && !seen.contains(PIN), "{seen}");
    shell.pipe("operator rekey -seal=transit", &keys);
    hsm.set_connected(false);
    shell.unseals_itself(&transit);
    assert_eq!(shell.field("status", "/type"), "transit");
}

impl Shell {
    fn serve_with(&mut self, seals: &str) {
        self.write("c.hcl", &format!("{LISTENER}storage \"raft\" {{ path = \"data\" }}\n{seals}"));
        self.serve("-config=c.hcl").unwrap();
    }

    /// Initialises a new server as scripts for Vault's auto-unseal do, and returns the recovery keys.
    fn initialise(&mut self, seals: &str, kind: &str) -> String {
        self.serve_with(seals);
        let init: Value = serde_json::from_str(&self.run("operator init -format=json")).unwrap();
        let keys: Vec<_> = init["recovery_keys_b64"].as_array().unwrap().iter().filter_map(Value::as_str).collect();
        assert_eq!((keys.len(), &init["unseal_keys_b64"]), (5, &json!([])), "{init}");
        let status: Value = serde_json::from_str(&self.run("status -format=json")).unwrap();
        let shown = ["type", "sealed", "recovery_seal", "recovery_seal_type", "t", "n"].map(|name| &status[name]);
        assert_eq!(json!(shown), json!([kind, false, true, "shamir", 3, 5]));
        self.run(&format!("login {}", init["root_token"].as_str().unwrap()));
        keys[..3].join("\n")
    }

    fn unseals_itself(&mut self, seals: &str) {
        self.serve_with(seals);
        let serves = || self.command("token lookup").output().unwrap().status.success().then_some(());
        wait_for("the server unseals itself", Duration::from_secs(60), serves);
    }
}
