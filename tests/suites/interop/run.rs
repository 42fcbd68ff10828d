//! `keyward run` with real programs against a real server.

mod restarts;

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use keyward_tests::database::{Database, Product, ROLE};
use keyward_tests::disk::Disk;
use keyward_tests::server::{ROOT, Server, binary};
use keyward_tests::suite;
use serde_json::{Value, json};
use tempfile::TempDir;

const WAIT_MAX: Duration = Duration::from_secs(30);
/// Keeps a shell alive, and lets it run its traps.
const IDLE: &str = "while sleep 0.05; do :; done";

#[test]
fn a_program_gets_its_secrets_and_not_the_token() {
    let server = Server::dev();
    put(&server, "db", &json!({"password": "old"}));
    put(&server, "db", &json!({"password": "a b\n'c", "read-port": 5432}));
    server.client().put("sys/mounts/one", &json!({"type": "kv"})).expect(204);
    server.client().put("one/mail", &json!({"url": "smtp"})).expect(204);
    let mappings =
        "\u{feff}# app\r\nDB_*=secret/db\r\nOLD=secret/db#password?version=1\r\nM=no/such#k\r\nM=one/mail#url\r\n";
    let script = r#"echo "$DB_PASSWORD|$DB_READ_PORT|$OLD|$M|$KEYWARD_TOKEN|$$"; exit 7"#;
    let mut run = Run::start(&server, ROOT, mappings, &[], script);
    assert_eq!((run.wait_exit(), run.output()), (7, format!("a b\n'c|5432|old|smtp||{}\n", run.process.id())));
}

#[test]
fn a_watched_program_is_reported_with_the_version_that_it_has() {
    let server = Server::dev();
    let await_held = |versions: &[u64]| {
        suite::wait_for("a report", WAIT_MAX, || {
            let readers = server.client().get("sys/readers/secret/db").expect(200).json();
            let held = readers["data"]["holders"].as_array().into_iter().flatten().map(|holder| &holder["version"]);
            held.filter_map(Value::as_u64).eq(versions.iter().copied()).then_some(())
        })
    };
    put(&server, "db", &json!({"password": "old"}));
    let mut run = Run::start(&server, ROOT, "P=secret/db#password", &["-watch"], IDLE);
    await_held(&[1]);
    put(&server, "db", &json!({"password": "new"}));
    await_held(&[2]);
    put(&server, "db", &json!({"renamed": "new"}));
    run.wait("the program keeps its values");
    await_held(&[2]);
    run.terminate();
    run.wait_exit();
    await_held(&[]);
}

#[test]
fn a_program_that_is_not_watched_is_reported_until_it_ends() {
    let server = Server::dev();
    let await_holders = |count: usize| {
        suite::wait_for("a report", WAIT_MAX, || {
            let readers = server.client().get("sys/readers/secret/db").expect(200).json();
            (readers["data"]["holders"].as_array().map_or(0, Vec::len) == count).then_some(())
        })
    };
    put(&server, "db", &json!({"password": "old"}));
    for mapping in ["P=secret/db#password", "P=file:keyward+kv2://secret/db#password"] {
        let mut run = Run::start(&server, ROOT, mapping, &[], IDLE);
        await_holders(1);
        // The program is not reaped.
        run.terminate();
        await_holders(0);
    }
}

#[test]
fn a_database_account_is_renewed_replaced_and_dropped() {
    let Some(database) = Database::start(Product::Postgres) else { return };
    let server = Server::dev();
    let mut root = server.client();
    root.put("sys/mounts/database", &json!({"type": "database"})).expect(204);
    assert!(root.put("database/config/main", &database.config()).status < 300);
    let role = json!({"db_name": "main", "member_of": ROLE, "default_ttl": 15, "max_ttl": 17});
    root.put("database/roles/job", &role).expect(204);
    let policy = r#"path "database/creds/job" { capabilities = ["read"] }"#;
    root.put("sys/policies/acl/job", &json!({"policy": policy})).expect(204);
    let created = root.put("auth/token/create", &json!({"policies": ["job"], "ttl": 10})).expect(200).json();
    let token = created["auth"]["client_token"].as_str().unwrap();

    let (mappings, script) = ("DB_*=database/creds/job", format!(r#"echo "has $DB_USERNAME $DB_PASSWORD ."; {IDLE}"#));
    let accounts = |run: &Run| -> Vec<(String, String)> {
        let account = |line: &str| {
            let (user, password) = line.strip_prefix("has ")?.strip_suffix(" .")?.split_once(' ')?;
            Some((user.to_owned(), password.to_owned()))
        };
        run.output().lines().filter_map(account).collect()
    };
    let mut watching = Run::start(&server, token, mappings, &["-watch", "-revoke"], &script);
    let mut fixed = Run::start(&server, token, mappings, &[], &script);
    let (both, _) =
        suite::wait_for("a second account", WAIT_MAX, || Some(accounts(&watching)).filter(|all| all.len() > 1));
    assert!(both.iter().all(|(user, password)| database.login(user, password).is_ok()), "{}", watching.output());
    assert!(database.statement_log().contains(&format!("ALTER ROLE \"{}\" VALID UNTIL", both[0].0)), "not renewed");
    fixed.wait("the lease of `database/creds/job` cannot be renewed and ends within");
    assert_eq!(accounts(&fixed).len(), 1);
    for run in [&mut watching, &mut fixed] {
        run.terminate();
        run.wait_exit();
    }
    assert!(!watching.output().contains("stays until it expires"), "{}", watching.output());

    root.put("database/roles/job", &json!({"default_ttl": "1h", "max_ttl": "1h"})).expect(204);
    assert_eq!(Run::start(&server, ROOT, mappings, &["-revoke"], "test -n \"$DB_PASSWORD\"").wait_exit(), 0);
    assert_eq!(Run::start(&server, ROOT, "A=database/creds/job#no_such_key", &[], "true").wait_exit(), 2);
    suite::wait_for("all accounts are dropped", WAIT_MAX, || database.accounts().is_empty().then_some(()));
}

#[test]
fn signals_are_passed_on_and_names_can_keep_their_case() {
    let server = Server::dev();
    put(&server, "tf", &json!({"db-Password": "one"}));
    let signals = "HUP INT QUIT TRAP ABRT USR1 USR2 PIPE ALRM TERM CONT TSTP TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO \
                   PWR SYS 37 64";
    // `wait` ends at each signal. INT, QUIT and TERM go to the whole group.
    let script = format!(
        r#"ulimit -c 0; for s in {signals}; do trap "echo got $s." $s; done; echo "has $TF_VAR_db_Password $$."
           while [ ! -e default ]; do sleep 0.05 & wait; done; trap - TSTP TERM; echo default; exec sleep 60"#
    );
    let mut run = Run::start(&server, ROOT, "TF_VAR_*=secret/tf", &["-watch", "-keep-case"], &script);
    run.wait("has one ");
    let program = run.output().split([' ', '.']).nth(2).unwrap().to_owned();
    for signal in signals.split(' ') {
        run.signal(signal);
        let seen = suite::try_wait(WAIT_MAX, || run.output().contains(&format!("got {signal}.")).then_some(()));
        // The states and pending signals show which process has kept it.
        let status = |pid: &str| fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        let own = run.process.id().to_string();
        assert!(seen.is_some(), "no {signal} in {}\n{}\n{}", run.output(), status(&own), status(&program));
    }
    fs::write(run.directory.path().join("default"), "").unwrap();
    run.wait("default");
    for (signal, is_suspended) in [("TSTP", true), ("CONT", false)] {
        run.signal(signal);
        for pid in [&program, &run.process.id().to_string()] {
            let is_expected = || suite::read(format!("/proc/{pid}/stat")).contains(") T ") == is_suspended;
            suite::wait_for(signal, WAIT_MAX, || is_expected().then_some(()));
        }
    }
    run.terminate();
    assert_eq!(run.wait_exit(), 128 + 15);
}

#[test]
fn the_program_does_not_start_without_all_its_secrets() {
    let server = Server::dev();
    put(&server, "db", &json!({"password": "hunter2", "zero": "hunter2\0"}));
    for (mappings, code, message) in [
        ("", 1, "no secret is named"),
        ("\nPASSWORD=hunter2", 1, "`keyward.env`, line 2: expected"),
        ("A=secret/db#password\nB=secret/none#k", 2, "no value found at `secret/data/none`"),
        ("A=secret/db#pasword", 2, "has no key `pasword` for A"),
        ("A=secret/db#zero", 1, "map it with `file:`"),
        ("*=secret/db", 1, "the value of ZERO has a zero byte"),
    ] {
        let mut run = Run::start(&server, ROOT, mappings, &[], "echo started");
        let (exit_code, output) = (run.wait_exit(), run.output());
        assert!(exit_code == code && output.contains(message), "{mappings}: {exit_code} {output}");
        assert!(!output.contains("started") && !output.contains("hunter2"), "{output}");
    }
}

#[test]
fn a_new_value_restarts_the_program_and_a_missing_one_does_not() {
    let server = Server::dev();
    put(&server, "db", &json!({"password": "one"}));
    let policy = json!({"policy": r#"path "secret/data/db" { capabilities = ["read"] }"#});
    server.client().put("sys/policies/acl/app", &policy).expect(204);
    let auth = server.client().post("auth/token/create", &json!({"policies": ["app"], "period": "1h"})).json();
    let token = auth["auth"]["client_token"].as_str().unwrap();
    // The first program ignores TERM.
    let script = format!(r#"if [ $P = one ]; then trap '' TERM; else trap 'exit 3' TERM; fi; echo "has $P"; {IDLE}"#);
    let mut run = Run::start(&server, token, "P=secret/db#password", &["-watch", "-kill-after=200ms"], &script);
    run.wait("has one");
    put(&server, "db", &json!({"password": "two"}));
    run.wait("P changed: restarting the program\nkeyward: the program did not stop in time and is killed\nhas two");

    server.client().delete("secret/data/db").expect(204);
    run.wait("the program keeps its values: no value found");
    put(&server, "db", &json!({"password": "two", "unmapped": 1}));
    run.wait("the secrets can be read again");
    let token = server.client().with_token(token).get("auth/token/lookup-self").json();
    assert!(token["data"]["last_renewal_time"].is_number(), "{token}");
    run.terminate();
    assert_eq!((run.wait_exit(), run.output().matches("restarting").count()), (3, 1));
}

#[test]
fn a_file_is_replaced_and_the_program_signalled() {
    let server = Server::dev();
    put(&server, "tls", &json!({"key": "one"}));
    let script = format!(r#"trap 'echo "then $(cat $K)"' HUP; echo "$K $(stat -Lc %a $K) $(cat $K)"; {IDLE}"#);
    let mut run = Run::start(&server, ROOT, "K=file:secret/tls#key", &["-watch", "-signal=HUP"], &script);
    run.wait(" 400 one");
    put(&server, "tls", &json!({"key": "two"}));
    run.wait("then two");
    let path = run.output().split(' ').next().unwrap().to_owned();
    assert_eq!(fs::canonicalize(&path).unwrap(), Path::new(&path));
    let folder = Path::new(&path).parent().unwrap();
    assert_eq!(fs::metadata(folder).unwrap().mode() & 0o777, 0o700);

    // logind does this at a logout.
    fs::remove_file(&path).unwrap();
    fs::remove_dir(folder).ok();
    suite::wait_for("the file is back", WAIT_MAX, || fs::read(&path).ok().filter(|content| content == b"two"));
    run.terminate();
    assert_eq!(run.wait_exit(), 128 + 15);
    assert!(!fs::exists(folder).unwrap());
}

#[test]
fn no_file_remains_after_a_kill() {
    let server = Server::dev();
    put(&server, "tls", &json!({"key": "one"}));
    let script = r#"echo "$K is there"; while kill -0 $PPID; do sleep 0.05; done"#;
    let start = || {
        let run = Run::start(&server, ROOT, "K=file:secret/tls#key", &[], script);
        run.wait(" is there");
        let path = run.output().split(' ').next().unwrap().to_owned();
        (run, path)
    };
    let (mut first, path) = start();

    // A holder that is killed too leaves a folder without a lock, which the next start removes.
    let abandoned = tempfile::Builder::new().prefix("keyward-files-").tempdir_in("/dev/shm").unwrap();
    fs::write(abandoned.path().join("value-K"), "old").unwrap();
    let _second = start();
    suite::wait_for("the abandoned folder is gone", WAIT_MAX, || (!abandoned.path().exists()).then_some(()));
    assert_eq!(fs::read_to_string(&path).unwrap(), "one");

    first.process.kill().unwrap();
    first.process.wait().unwrap();
    suite::wait_for("the file is gone", WAIT_MAX, || (!fs::exists(&path).unwrap()).then_some(()));
}

#[test]
fn a_program_gets_its_files_although_the_shared_memory_is_full() {
    let Some(disk) = Disk::at(Path::new("/dev/shm"), 1) else { return };
    disk.fill();
    let server = Server::dev();
    put(&server, "tls", &json!({"key": "one"}));

    let mut command = disk.command(binary());
    command.args(["run", "-env=K=file:secret/tls#key", "--", "sh", "-c", r#"cat "$K""#]);
    command.env("KEYWARD_ADDR", &server.address).env("KEYWARD_TOKEN", ROOT);
    let output = command.env("HOME", "/dev/shm").env("TMPDIR", "/dev/shm").output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "one", "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn a_warning_comes_before_an_account_ends_with_its_token() {
    let Some(database) = Database::start(Product::Postgres) else { return };
    let server = Server::dev();
    let mut root = server.client();
    root.post("sys/mounts/db", &json!({"type": "database"})).expect(204);
    root.post("db/config/main", &database.config()).expect(204);
    root.post("db/roles/app", &json!({"db_name": "main", "member_of": ROLE})).expect(204);
    root.put("sys/policies/acl/app", &json!({"policy": r#"path "db/creds/app" { capabilities = ["read"] }"#}))
        .expect(204);
    let runs = [true, false].map(|renewable| {
        let token = json!({"policies": ["app"], "ttl": "10s", "explicit_max_ttl": "10s", "renewable": renewable});
        let created = root.post("auth/token/create", &token).expect(200).json();
        Run::start(&server, created["auth"]["client_token"].as_str().unwrap(), "DB_*=db/creds/app", &[], IDLE)
    });
    for run in &runs {
        run.wait("its leases end with it");
    }
}

fn put(server: &Server, path: &str, data: &Value) {
    server.client().put(&format!("secret/data/{path}"), &json!({"data": data})).expect(200);
}

/// `keyward run` with a shell script, in a directory whose `keyward.env` holds the mappings.
struct Run {
    process: Child,
    directory: TempDir,
}

impl Run {
    fn start(server: &Server, token: &str, mappings: &str, flags: &[&str], script: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("keyward.env"), mappings).unwrap();
        let output = File::create(directory.path().join("output")).unwrap();
        let mut command = Command::new(binary());
        command.arg("run").args(flags).args(["--", "sh", "-c", script]).current_dir(&directory).process_group(0);
        command.env("KEYWARD_ADDR", &server.address).env("KEYWARD_TOKEN", token).env("HOME", directory.path());
        command.stdin(Stdio::null()).stdout(output.try_clone().unwrap()).stderr(output);
        Self { process: command.spawn().unwrap(), directory }
    }

    fn output(&self) -> String {
        suite::read(self.directory.path().join("output"))
    }

    fn wait(&self, text: &str) {
        let seen = suite::try_wait(WAIT_MAX, || self.output().contains(text).then_some(()));
        assert!(seen.is_some(), "no {text:?} in {}", self.output());
    }

    fn signal(&self, name: &str) {
        suite::signal(&self.process, name);
    }

    fn terminate(&mut self) {
        if self.process.try_wait().unwrap().is_none() {
            self.signal("TERM");
        }
    }

    fn wait_exit(&mut self) -> i32 {
        suite::wait_for("the command exits", WAIT_MAX, || self.process.try_wait().unwrap()).0.code().unwrap()
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        self.terminate();
    }
}
