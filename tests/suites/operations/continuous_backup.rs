//! The changes between backups: restores to a moment, unusable pieces, and an absent destination.

mod restores;
mod verdict;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use keyward_model::{Clock as _, SystemClock};
use keyward_tests::cluster::SETTLE_MAX;
use keyward_tests::server::{Server, binary};
use keyward_tests::suite;
use serde_json::Value;
use tempfile::TempDir;

const RESTORE: &str = "operator restore -ca-cert=new/tls/ca.pem -key-file=old/seal/key backups";

#[test]
fn a_folder_is_restored_to_the_moment_before_a_mistake() {
    let site = Site::start();
    site.ok("kv put kv/prod/db v=right");
    let before = SystemClock.now().rfc3339();
    site.ok("kv metadata delete -force=erases kv/prod/db");
    site.await_stored();
    assert!(site.ok("operator erasure kv/prod/db").contains("changes/keyward-"));
    site.ok(&format!("operator restore -path=kv/prod/ -until={before} backups"));
    assert_eq!(site.ok("kv get -field=v kv/prod/db"), "right");
}

#[test]
fn going_back_keeps_later_revocations_keys_and_the_trust_of_clients() {
    let site = Site::start();
    site.ok("secrets enable pki");
    site.ok("write pki/root/generate/internal common_name=root key_type=ec");
    site.ok("write pki/roles/any allow_any_name=true key_type=ec ttl=1h");
    site.ok("auth enable approle");
    site.ok("write auth/approle/role/app role_id=app");
    let secret_id = site.ok("write -f -field=secret_id auth/approle/role/app/secret-id");
    let token = site.ok("token create -policy=default -field=token");
    site.ok("kv put kv/a v=right");
    let before = SystemClock.now().rfc3339();
    site.ok("kv put kv/a v=wrong");
    site.ok(&format!("token revoke {token}"));
    site.ok(&format!("write auth/approle/role/app/secret-id/destroy secret_id={secret_id}"));
    let serial = site.ok("write -field=serial_number pki/issue/any common_name=later");
    site.ok(&format!("write pki/revoke serial_number={serial}"));
    site.await_stored();

    let new = launch(site.dir.path(), "new");
    let restore = format!("{RESTORE} -until={before}");
    let preview = site.run(&new, &format!("{restore} -apply-revocations=false -dry-run")).unwrap();
    assert!(preview.contains("(certificate: 1, secret id: 1, token: 1). The restore UNDOES them"));
    site.ok("operator rotate -root -key-file=old/seal/key");
    site.await_stored();
    assert!(site.run(&new, &restore).unwrap().contains(&serial));
    assert_eq!(site.run(&new, "kv get -field=v kv/a").unwrap(), "right");
    site.run(&new, &format!("token lookup {token}")).unwrap_err();
    site.run(&new, &format!("write auth/approle/login role_id=app secret_id={secret_id}")).unwrap_err();
    assert_ne!(site.run(&new, &format!("read -field=revocation_time pki/cert/{serial}")).unwrap(), "0");
}

#[test]
fn going_back_keeps_the_end_of_a_replaced_secret_id() {
    let site = Site::start();
    let added: Value = site.ok("machine add billing -format=json").parse().unwrap();
    let [role_id, secret_id] = ["role_id", "secret_id"].map(|field| added[field].as_str().unwrap());
    let token = site.ok(&format!("write -field=token auth/approle/login role_id={role_id} secret_id={secret_id}"));
    let before = SystemClock.now().rfc3339();
    site.ok("machine rotate billing");
    site.await_stored();

    let new = launch(site.dir.path(), "new");
    let shown = site.run(&new, &format!("{RESTORE} -until={before}")).unwrap();
    assert!(shown.contains("repeat `keyward machine rotate`"), "{shown}");
    assert!(site.run(&new, "machine list").unwrap().contains("active until"));

    let renewed = site.run(&new, &format!("token renew -increment=700h -format=json {token}")).unwrap();
    assert!(renewed.parse::<Value>().unwrap()["auth"]["lease_duration"].as_i64().unwrap() <= 7 * 86_400 + 1);
}

#[test]
fn a_rehearsal_says_that_its_totals_include_the_changes() {
    let site = Site::start();
    site.ok("kv put kv/a v=1");
    site.await_stored();

    let (shown, notes) = site.run_with_notes(&site.old, "operator rehearse -key-file=old/seal/key backups").unwrap();
    assert!(shown.contains("1 with 1 version"), "{shown}");
    assert!(notes.contains("totals above include the changes"), "{notes}");
}

#[test]
fn going_back_does_not_count_the_seals_that_it_keeps() {
    let site = Site::start();
    site.ok("kv put kv/a v=right");
    let before = SystemClock.now().rfc3339();
    site.ok("kv put kv/a v=wrong");
    site.await_stored();

    let new = launch(site.dir.path(), "new");
    let shown = site.run(&new, &format!("{RESTORE} -until={before}")).unwrap();
    assert!(shown.contains("  secrets: 1") && !shown.contains("  seals: "), "{shown}");
}

#[test]
fn an_unusable_piece_is_reported_with_the_time_that_can_be_reached() {
    let mut site = Site::start();
    site.ok("kv put kv/a v=1");
    site.await_stored();
    let earlier = site.pieces();
    site.ok("kv put kv/a v=2");
    site.await_stored();
    site.old.kill();
    let piece = site.pieces().remove(earlier.len());
    let intact = fs::read(&piece).unwrap();
    let mut forged = intact.clone();
    *forged.last_mut().unwrap() ^= 1;
    let new = launch(site.dir.path(), "new");
    let moved = fs::read(&earlier[0]).unwrap();
    for (content, cause) in [(&intact[..100], "damaged"), (&forged[..], "signature"), (&moved[..], "out of order")] {
        fs::write(&piece, content).unwrap();
        for line in [RESTORE, "operator rehearse -key-file=old/seal/key backups"] {
            let error = site.run(&new, line).unwrap_err();
            assert!(error.contains(cause) && error.contains("-until="));
        }
    }
    fs::remove_file(&piece).unwrap();
    let error = site.run(&new, "operator restore -ca-cert=new/tls/ca.pem -path=kv/ backups").unwrap_err();
    assert!(error.contains("a piece is missing"));
    let error = site.run(&new, RESTORE).unwrap_err();
    assert!(error.contains("a piece is missing"));
    let until = error.split_whitespace().find(|word| word.starts_with("-until=")).unwrap();
    assert!(site.run(&new, &format!("{RESTORE} {until}")).unwrap_err().contains("revocations are not known"));
    site.run(&new, &format!("{RESTORE} {until} -accept-unknown-revocations")).unwrap();
    assert_eq!(site.run(&new, "kv get -field=v kv/a").unwrap(), "1");
}

#[test]
fn a_lost_destination_is_reported_and_filled_again() {
    let site = Site::start();
    let backups = site.dir.path().join("backups");
    fs::rename(&backups, site.dir.path().join("lost")).unwrap();
    site.ok("kv put kv/a v=1");
    suite::wait_for("the failure", SETTLE_MAX, || site.changes()["error"].as_str().map(drop));
    assert!(site.ok("status").contains("the writes of the last"));
    fs::create_dir(&backups).unwrap();
    site.await_stored();
    let new = launch(site.dir.path(), "new");
    site.run(&new, RESTORE).unwrap();
    assert_eq!(site.run(&new, "kv get -field=v kv/a").unwrap(), "1");
}

#[test]
fn a_clean_stop_stores_the_last_changes() {
    let mut site = Site::start();
    site.ok("kv put kv/a v=1");
    assert!(site.old.stop().success());
    let new = launch(site.dir.path(), "new");
    site.run(&new, RESTORE).unwrap();
    assert_eq!(site.run(&new, "kv get -field=v kv/a").unwrap(), "1");
}

#[test]
fn going_back_reopens_an_incident_whose_value_is_served_again() {
    let site = Site::start();
    site.ok("kv put kv/a password=Leaked-123");
    let before = SystemClock.now().rfc3339();
    site.ok("kv patch kv/a PORT=80");
    site.ok("kv destroy -force -versions=1 kv/a");
    let id = site.ok("incident open -secret=kv/a -yes -field=id");
    site.ok("kv patch kv/a password=Fresh-456");
    site.ok(&format!("incident close -revoked=kv/a#password {id}"));
    site.await_stored();
    let new = launch(site.dir.path(), "new");
    assert!(site.run(&new, &format!("{RESTORE} -until={before}")).unwrap().contains("open again"));
    assert!(site.run(&new, &format!("incident close {id}")).unwrap_err().contains("stays open"));
    site.run(&new, "kv put kv/a password=Fresh-789").unwrap();
    assert!(site.run(&new, "kv put kv/a password=Leaked-123").unwrap_err().contains("leaked in incident"));
}

#[test]
fn going_back_names_the_accounts_and_rights_that_return() {
    let site = Site::start();
    site.ok("auth enable approle");
    site.ok("write auth/approle/role/gone role_id=gone");
    site.ok("write auth/approle/role/stays role_id=stays");
    site.ok("people add carl -group=dev");
    site.ok("access allow carl read kv/a");
    let before = SystemClock.now().rfc3339();
    site.ok("delete auth/approle/role/gone");
    site.ok("access remove carl read kv/a");
    site.ok("people change carl -leave=dev");
    site.ok("write identity/mfa/method/totp method_name=app issuer=Acme");
    site.await_stored();
    let new = launch(site.dir.path(), "new");
    let output = site.run(&new, &format!("{RESTORE} -until={before}")).unwrap();
    let (repeated, undone) = output.split_once("are UNDONE").unwrap();
    assert!(repeated.contains("access entry of carl to read kv/a") && repeated.contains("membership of carl in dev"));
    assert!(undone.contains("role/gone in auth/approle/ (removed since)") && !undone.contains("carl"));
    assert!(!output.contains("role/stays"));
    assert!(output.contains("second-factor methods and enforcements: 1"));
}

#[test]
fn going_back_keeps_a_tenant_suspended() {
    let site = Site::start();
    site.ok("tenant create shop");
    let before = SystemClock.now().rfc3339();
    site.ok("tenant suspend shop");
    site.await_stored();
    let new = launch(site.dir.path(), "new");
    site.run(&new, &format!("{RESTORE} -until={before}")).unwrap();
    assert!(site.run(&new, "tenant read shop").unwrap().contains("suspended"));
}

#[test]
fn going_back_reopens_an_incident_that_was_closed_by_force() {
    let site = Site::start();
    site.ok("kv put kv/a password=Leaked-123");
    let before = SystemClock.now().rfc3339();
    let id = site.ok("incident open -secret=kv/a -yes -field=id");
    site.ok(&format!("incident close -force -reason=accepted {id}"));
    site.await_stored();
    let new = launch(site.dir.path(), "new");
    assert!(site.run(&new, &format!("{RESTORE} -until={before}")).unwrap().contains("open again"));
}

#[test]
fn going_back_says_that_the_items_of_a_lifted_incident_are_not_checked() {
    let site = Site::start();
    site.ok("people add carl -group=dev");
    let before = SystemClock.now().rfc3339();
    let id = site.ok("incident open -principal=carl -block-only -yes -field=id");
    site.ok(&format!("incident lift {id}"));
    site.await_stored();
    let new = launch(site.dir.path(), "new");
    assert!(site.run(&new, &format!("{RESTORE} -until={before}")).unwrap().contains("which was lifted"));
    assert!(site.run(&new, &format!("read -format=json sys/incidents/{id}")).unwrap().contains("may work again"));
}

#[test]
fn going_back_keeps_later_transit_keys() {
    let site = Site::start();
    site.ok("secrets enable transit");
    site.ok("write -f transit/keys/orders");
    site.ok("write -f transit/keys/unchanged");
    let before = SystemClock.now().rfc3339();
    site.ok("write -f transit/keys/orders/rotate");
    site.ok("write -f transit/keys/orders/rotate");
    site.ok("secrets enable -path=later transit");
    site.ok("write -f later/keys/new");
    let texts = [("transit", "orders"), ("later", "new")].map(|(mount, key)| {
        (mount, key, site.ok(&format!("write -field=ciphertext {mount}/encrypt/{key} plaintext=b3JkZXI=")))
    });
    site.await_stored();

    let new = launch(site.dir.path(), "new");
    let report = site.run(&new, &format!("{RESTORE} -until={before}")).unwrap();
    assert!(report.contains("transit/keys/orders, from version 2") && !report.contains("LOST"), "{report}");
    for (mount, key, text) in texts {
        let plain = site.run(&new, &format!("write -field=plaintext {mount}/decrypt/{key} ciphertext={text}"));
        assert_eq!(plain.unwrap(), "b3JkZXI=");
    }
}

#[test]
fn going_back_loses_a_replaced_transit_key_only_by_force() {
    let site = Site::start();
    site.ok("secrets enable transit");
    site.ok("write -f transit/keys/orders");
    let before = SystemClock.now().rfc3339();
    site.ok("write transit/keys/orders/config deletion_allowed=true");
    site.ok("delete transit/keys/orders");
    site.ok("write -f transit/keys/orders");
    site.await_stored();

    let new = launch(site.dir.path(), "new");
    let preview = site.run(&new, &format!("{RESTORE} -until={before} -dry-run")).unwrap();
    for text in ["(keys: 1)", "transit/keys/orders: version 1", "restore -path="] {
        assert!(preview.contains(text), "{text}");
    }

    let refused = site.run(&new, &format!("{RESTORE} -until={before} -yes")).unwrap_err();
    assert!(refused.contains("transit keys would be lost (keys: 1)"), "{refused}");
    site.run(&new, &format!("{RESTORE} -until={before} -force")).unwrap();
}

#[test]
fn init_beside_backups_needs_force() {
    let site = Site::start();
    let mut command = Command::new(binary());
    command.current_dir(site.dir.path()).env_clear();
    let new = launch(site.dir.path(), "new");
    command.env("KEYWARD_ADDR", &new.address).env("KEYWARD_CACERT", "new/tls/ca.pem");

    let output = command.args(["operator", "init"]).output().unwrap();
    assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains("keyward operator restore"));
    assert!(command.arg("-force").output().unwrap().status.success(), "the node is still empty");
}

#[test]
fn resume_stops_while_the_original_answers() {
    let mut site = Site::start();
    site.ok("kv put kv/a v=1");
    site.await_stored();
    let new = launch(site.dir.path(), "new");
    site.run(&new, RESTORE).unwrap();
    assert!(site.run(&new, "operator resume").unwrap_err().contains("is still running at"));

    site.old.kill();
    assert_eq!(site.run(&new, "operator resume").unwrap(), "the cluster is resumed");
}

#[test]
fn resume_needs_force_if_the_original_stored_changes_after_the_restore() {
    let mut site = Site::start();
    let new = launch(site.dir.path(), "new");
    site.run(&new, RESTORE).unwrap();

    let restored_s = SystemClock.now().seconds();
    suite::wait_for("the next second", SETTLE_MAX, || (SystemClock.now().seconds() > restored_s).then_some(()));
    site.ok("kv put kv/a v=1");
    site.await_stored();
    site.old.kill();

    assert!(site.run(&new, "operator resume").unwrap_err().contains("that is missing here"));
    assert_eq!(site.run(&new, "operator resume -force").unwrap(), "the cluster is resumed");
}

#[test]
fn a_resumed_copy_is_reported_and_not_restored_in_place_of_an_original_that_outlasted_it() {
    let site = Site::start();
    let mut copy = launch(site.dir.path(), "new");
    site.run(&copy, RESTORE).unwrap();
    site.run(&copy, "operator resume -force").unwrap();
    // The original knows no address of the copy, and sees only its files.
    for (server, evidence) in [(&copy, "is still running at"), (&site.old, "when it stored data in")] {
        suite::wait_for(evidence, SETTLE_MAX, || site.run(server, "status").ok().filter(|it| it.contains(evidence)));
    }

    copy.kill();
    let ended_s = SystemClock.now().seconds();
    suite::wait_for("the next second", SETTLE_MAX, || (SystemClock.now().seconds() > ended_s).then_some(()));
    site.ok("kv put kv/a v=1");
    site.await_stored();

    let third = launch(site.dir.path(), "third");
    assert!(site.run(&third, &RESTORE.replace("new/", "third/")).unwrap_err().contains("several clusters"));
}

#[test]
fn the_end_of_an_original_that_ran_on_ends_the_alarm_and_is_remembered() {
    let mut site = Site::start();
    let new = launch(site.dir.path(), "new");
    site.run(&new, RESTORE).unwrap();
    site.run(&new, "operator resume -force").unwrap();
    let await_field = |site: &Site, field: &str| {
        let read = || {
            let status = site.run(&new, "read -format=json sys/backups/status").ok()?;
            Some(status.parse::<Value>().unwrap()["data"].take()).filter(|data| data[field].is_string())
        };
        suite::wait_for(field, SETTLE_MAX, read).0
    };
    assert!(await_field(&site, "second_cluster")["predecessor_ended"].is_null());

    site.old.kill();
    assert!(await_field(&site, "predecessor_ended")["second_cluster"].is_null());
}

#[test]
fn going_back_keeps_spent_uses_and_ended_requests() {
    let site = Site::start();
    site.ok("auth enable approle");
    site.ok("write auth/approle/role/app role_id=app secret_id_num_uses=2");
    let secret_id = site.ok("write -f -field=secret_id auth/approle/role/app/secret-id");
    let login = format!("write auth/approle/login role_id=app secret_id={secret_id}");
    site.ok("kv put kv/a v=1");
    let id = site.ok("access request kv/a -purpose=test -reason=test -field=id");
    let before = SystemClock.now().rfc3339();
    site.ok(&login);
    site.ok(&format!("approvals withdraw {id}"));
    site.await_stored();
    let new = launch(site.dir.path(), "new");
    site.run(&new, &format!("{RESTORE} -until={before}")).unwrap();
    site.run(&new, &login).unwrap();
    site.run(&new, &login).unwrap_err();
    assert!(site.run(&new, "approvals list -all").unwrap().contains("withdrawn"));
}

/// A node with TLS, the mount `kv/` and its first backup.
struct Site {
    old: Server,
    root: String,
    dir: TempDir,
}

impl Site {
    fn start() -> Self {
        let dir = TempDir::new().unwrap();
        let backups = dir.path().join("backups");
        fs::create_dir(&backups).unwrap();
        let settings = format!("[backup]\ndestination = {backups:?}\ninterval_s = 604800");
        fs::write(dir.path().join("config.toml"), settings).unwrap();
        let mut site = Self { old: launch(dir.path(), "old"), root: String::new(), dir };
        site.root = site.ok("operator init -field=root_token");
        site.ok("secrets enable -path=kv kv-v2");
        site.await_stored();
        site
    }

    /// Runs a command that trusts the CA of the first node. Returns standard output, or standard error if it fails.
    fn run(&self, server: &Server, line: &str) -> Result<String, String> {
        self.run_with_notes(server, line).map(|(shown, _)| shown)
    }

    /// Like `run`, but a success returns standard error too.
    fn run_with_notes(&self, server: &Server, line: &str) -> Result<(String, String), String> {
        let mut command = Command::new(binary());
        command.current_dir(self.dir.path()).env_clear().env("TMPDIR", self.dir.path()).stdin(Stdio::null());
        command.env("KEYWARD_ADDR", &server.address).env("KEYWARD_TOKEN", &self.root);
        let output = command.env("KEYWARD_CACERT", "old/tls/ca.pem").args(line.split(' ')).output().unwrap();
        let shown = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        let errors = String::from_utf8_lossy(&output.stderr).into_owned();
        eprintln!("$ keyward {line}\n{shown}\n{errors}");
        if output.status.success() { Ok((shown, errors)) } else { Err(errors) }
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        self.run(&self.old, line).unwrap()
    }

    fn changes(&self) -> Value {
        self.ok("read -format=json sys/backups/status").parse::<Value>().unwrap()["data"]["changes"].take()
    }

    fn await_stored(&self) {
        suite::wait_for("all changes are stored", SETTLE_MAX, || (self.changes()["unsaved_s"] == 0).then_some(()));
    }

    fn pieces(&self) -> Vec<PathBuf> {
        let files = fs::read_dir(self.dir.path().join("backups/changes")).unwrap().map(|entry| entry.unwrap().path());
        let mut pieces: Vec<_> = files.filter(|path| path.extension().is_some_and(|it| it == "changes")).collect();
        pieces.sort();
        pieces
    }
}

fn launch(dir: &Path, name: &str) -> Server {
    let mut command = Command::new(binary());
    command.current_dir(dir).args(["server", "--config", "config.toml", "--listen", "127.0.0.1:0", "--data", name]);
    Server::launch(&mut command).unwrap()
}
