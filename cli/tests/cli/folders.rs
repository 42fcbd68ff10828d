//! Searches, moves and restorations of folders, in the server's own mount and in another store.

use keyward_tests::server::{ROOT, Server};
use serde_json::json;
use tempfile::TempDir;

use crate::responder::Run;

const MOUNTS: [&str; 2] = ["secret", "vault"];

/// A server whose mounts both have `prod/a` and `prod/deep/b`. The store of `vault/` is another of its mounts.
struct Fixture {
    server: Server,
    home: TempDir,
}

impl Fixture {
    fn start() -> Self {
        let fixture = Self { server: Server::dev(), home: tempfile::tempdir().unwrap() };
        fixture.out("secrets enable -path=store kv-v2");
        fixture
            .write("store.hcl", r#"path "store/*" { capabilities = ["create", "read", "update", "delete", "list"] }"#);
        fixture.out("policy write store store.hcl");
        fixture.write("token", &fixture.out("token create -orphan -policy=store -field=token"));
        let address = &fixture.server.address;
        fixture
            .out(&format!("secrets enable -path=vault -store={address} -store-mount=store -token-file=token openbao"));

        for mount in MOUNTS {
            for secret in ["prod/a VENDOR=old", "prod/a VENDOR=new", "prod/deep/b OTHER=1"] {
                fixture.out(&format!("kv put {mount}/{secret}"));
            }
        }
        fixture
    }

    fn run_as(&self, token: &str, line: &str) -> Run {
        let variables = [("KEYWARD_ADDR", self.server.address.as_str()), ("KEYWARD_TOKEN", token)];
        Run::of(self.home.path(), &line.split(' ').collect::<Vec<_>>(), "", &variables)
    }

    fn run(&self, line: &str) -> Run {
        self.run_as(ROOT, line)
    }

    #[track_caller]
    fn out(&self, line: &str) -> String {
        self.run(line).expect(0).out
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.home.path().join(name), text).unwrap();
    }
}

/// The arguments of the first command that a message advises.
#[track_caller]
fn advised(message: &str) -> &str {
    message.split_once("`keyward ").expect(message).1.split('`').next().unwrap()
}

#[test]
fn a_store_is_enabled_again_only_with_the_same_settings() {
    let fixture = Fixture::start();
    let address = &fixture.server.address;
    let same = format!("secrets enable -path=vault -store={address} -store-mount=store -token-file=token openbao");
    assert!(fixture.out(&same).contains("nothing was changed"));

    for (other, setting) in [
        (same.replace("-store-mount=store", "-store-mount=secret"), "mount"),
        (same.replace("-token-file=token", "-role-id=shop -secret-id=@token"), "_id"),
        (same.replace("-path=vault", "-path=store"), "type"),
        ("secrets enable -path=vault kv-v2".to_owned(), "type"),
    ] {
        let said = fixture.run(&other).expect(2).err;
        assert!(said.contains(&format!("{setting}`: see")), "{other}: {said}");
    }
    assert_eq!(fixture.out("kv get -field=VENDOR vault/prod/a").trim(), "new");
}

#[test]
fn a_search_takes_a_name_with_its_mount() {
    let fixture = Fixture::start();
    for mount in MOUNTS {
        fixture.out(&format!("kv put {mount}/preprod/a VENDOR=1"));
        for line in ["-key=VENDOR MOUNT/prod", "-key=VENDOR MOUNT/prod/", "MOUNT/prod/a"] {
            let found = fixture.out(&format!("kv search {}", line.replace("MOUNT", mount)));
            assert_eq!(found, format!("Secrets\n-------\n{mount}/prod/a\n"), "{line}");
        }
        assert!(fixture.out(&format!("kv search -key=OTHER {mount}")).ends_with(&format!("-\n{mount}/prod/deep/b\n")));
        fixture.run(&format!("kv search {mount}/none")).expect(2);
    }
    assert!(fixture.out("kv search prod/deep").contains("secret/prod/deep/b"));
}

#[test]
fn the_current_version_of_a_secret_in_use_is_not_deleted_by_its_number() {
    let fixture = Fixture::start();
    fixture.write("reader.hcl", r#"path "+/data/*" { capabilities = ["read"] }"#);
    fixture.out("policy write reader reader.hcl");
    let program = fixture.out("token create -policy=reader -display-name=shop -field=token");
    for mount in MOUNTS {
        fixture.run_as(program.trim(), &format!("kv get {mount}/prod/a")).expect(0);
        let refusal = fixture.run(&format!("kv delete -versions=2 {mount}/prod/a")).expect(1).err;
        assert!(refusal.contains("they use it now"), "{refusal}");
        fixture.out(&format!("kv delete -versions=1 {mount}/prod/a"));
    }
}

#[test]
fn a_search_of_all_mounts_includes_version_1() {
    let fixture = Fixture::start();
    fixture.out("secrets enable -path=flat -version=1 kv");
    fixture.out("kv put flat/pay STRIPE=1");
    for line in ["kv search -key=STRIPE", "kv search pay"] {
        assert_eq!(fixture.out(line), "Secrets\n-------\nflat/pay\n", "{line}");
    }
}

#[test]
fn a_search_of_a_paused_cluster_prints_its_own_secrets() {
    let mut fixture = Fixture::start();
    let [original, restored] = ["original", "restored"].map(|name| Server::durable(&fixture.home.path().join(name)));
    let token = original.initialise();
    let store = std::mem::replace(&mut fixture.server, original);
    let mount = format!("-path=vault -store={} -store-mount=store -token-file=token openbao", store.address);
    for line in [
        &format!("secrets enable {mount}"),
        "secrets enable -path=own kv-v2",
        "kv put own/a VENDOR=1",
        "operator raft snapshot save backup.snap",
    ] {
        fixture.run_as(&token, line).expect(0);
    }

    fixture.server = restored;
    fixture.run_as(&token, "operator restore -key-file original/seal/key backup.snap").expect(0);
    let paused = fixture.run_as(&token, "kv search -key=VENDOR").expect(2);
    assert!(paused.out.contains("own/a") && paused.err.contains("vault/ could not be searched"), "{}", paused.err);

    fixture.run_as(&token, "operator resume").expect(0);
    assert!(fixture.run_as(&token, "kv search -key=VENDOR").expect(0).out.contains("vault/prod/a"));
}

#[test]
fn a_search_that_misses_a_store_prints_the_rest_and_fails() {
    let fixture = Fixture::start();
    assert_eq!(fixture.run("environments").expect(0).err, "");

    fixture.out("policy delete store");
    for line in ["kv search -key=VENDOR", "environments"] {
        let run = fixture.run(line).expect(2);
        assert!(run.out.contains("secret/") && run.err.contains("vault/ could not be searched"), "{line}: {}", run.err);
    }
    for report in ["stale", "unowned", "rotations"] {
        let rest = fixture.run(&format!("report {report}")).expect(3).out;
        assert!(rest.contains("vault/ was not fully examined"), "{report}: {rest}");
        fixture.out(&format!("report {report} secret/"));
    }
    fixture.run("environments -secret=vault/{env}/a").expect(2);
    let refusal = fixture.run("audit search -secret=vault/prod/").expect(2).err;
    assert_eq!(refusal.matches("some names may be missing").count(), 1, "{refusal}");
    assert!(fixture.out("audit search -secret=secret/prod/").contains("secret/prod/a"));
    assert!(!fixture.run("kv search nothing").expect(2).err.contains("nothing found"));
    fixture.out("kv search -key=VENDOR secret/");
}

#[test]
fn a_move_back_gets_a_true_reason_and_no_advice_to_repeat_it() {
    let fixture = Fixture::start();
    for mount in MOUNTS {
        fixture.out(&format!("kv move -r {mount}/prod {mount}/other"));
        let error = fixture.run(&format!("kv move -r {mount}/other {mount}/prod")).expect(2).err;
        assert!(error.contains("as a deleted secret") && !error.contains("again"), "{error}");

        fixture.out(&format!("kv move -r -overwrite {mount}/other {mount}/prod"));
        assert_eq!(fixture.out(&format!("kv get -field=VENDOR {mount}/prod/a")), "new");
    }
}

#[test]
fn a_denied_copy_of_a_folder_names_the_purpose() {
    let fixture = Fixture::start();
    let rule = json!({"effect": "allow", "principal": "policy:copier", "actions": ["secrets:read"],
        "resources": ["secret/*"], "conditions": {"purpose": "operate"}});
    fixture.write("rule.json", &rule.to_string());
    fixture.out("authz policy write rule.json -yes -force");
    let policy = r#"path "secret/metadata/*" { capabilities = ["list"] }
        path "secret/data/copy/*" { capabilities = ["create", "update"] }"#;
    fixture.write("copier.hcl", policy);
    fixture.out("policy write copier copier.hcl");
    let token = fixture.out("token create -policy=copier -field=token");

    let error = fixture.run_as(&token, "kv copy -r secret/prod secret/copy").expect(2).err;
    assert!(error.matches("add -purpose=operate").count() == 1 && !error.contains("again"), "{error}");
    fixture.run_as(&token, "kv copy -r -purpose=operate secret/prod secret/copy").expect(0);
}

#[test]
fn the_advised_undo_of_a_deletion_runs_as_it_stands() {
    let fixture = Fixture::start();
    for mount in MOUNTS {
        let done = fixture.out(&format!("kv delete {mount}/prod/a"));
        let error = fixture.run(&format!("kv get -purpose=operate {mount}/prod/a")).expect(2).err;
        assert!(error.contains("keyward kv undelete"), "{error}");
        assert_eq!(fixture.out(advised(&done)), format!("undeleted version 2 of {mount}/prod/a\n"));
        assert_eq!(fixture.out(advised(&done)), format!("{mount}/prod/a is not deleted\n"));

        let refusal = fixture.run(&format!("kv delete {mount}/prod")).expect(1).err;
        let question = fixture.run(advised(&refusal)).expect(1).err;
        fixture.out(&format!("{} -yes", advised(&refusal)));
        assert!(fixture.run(&format!("kv undelete -r {mount}/prod")).expect(1).err.contains("prod/deep/b"));
        assert_eq!(fixture.out(advised(&question)).lines().count(), 2);
        assert_eq!(fixture.out(&format!("kv get -field=VENDOR {mount}/prod/a")), "new");
        assert_eq!(fixture.out(&format!("kv get -field=OTHER {mount}/prod/deep/b")), "1");
    }
}

#[test]
fn a_secret_that_stays_deleted_is_named() {
    let fixture = Fixture::start();
    for mount in MOUNTS {
        fixture.out(&format!("kv delete -r -yes {mount}/prod"));
        let outcome = fixture.out(&format!("kv undelete -versions=1 {mount}/prod/a"));
        assert!(outcome.contains("the current version, 2, is still deleted"), "{outcome}");

        fixture.out(&format!("kv destroy -versions=2 {mount}/prod/a"));
        assert_eq!(fixture.run(&format!("kv undelete {mount}/prod/a")).expect(2).out, "");
        let run = fixture.run(&format!("kv undelete -r -yes {mount}/prod")).expect(2);
        assert_eq!(run.out, format!("undeleted version 1 of {mount}/prod/deep/b\n"));
        assert!(run.err.contains("was destroyed"), "{}", run.err);

        fixture.run(&format!("kv undelete {mount}/none")).expect(2);
        fixture.run(&format!("kv destroy {mount}/prod/deep/b")).expect(1);
    }
}

#[test]
fn undelete_follows_the_alias_current_and_postpones_no_deletion() {
    let fixture = Fixture::start();
    fixture.out("alias set secret/prod/a current 1");
    fixture.out("kv delete secret/prod/a");
    fixture.out("kv metadata put -delete-version-after=1h secret/prod/brief");
    fixture.out("kv put secret/prod/brief A=1");

    assert_eq!(fixture.out("kv undelete -r -yes secret/prod"), "undeleted version 1 of secret/prod/a\n");
}

#[test]
fn an_alias_in_another_store_leads_to_a_rollback() {
    let fixture = Fixture::start();
    for line in ["alias set vault/prod/a current 1 -from=2", "alias list vault/prod/a"] {
        let error = fixture.run(line).expect(2).err;
        assert!(error.contains("no aliases"), "{error}");
        fixture.out(&advised(&error).replace("=N", "=1"));
    }
    assert_eq!(fixture.out("kv get -field=VENDOR vault/prod/a"), "old");
}
