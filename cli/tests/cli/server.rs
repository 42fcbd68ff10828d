//! End-to-end tests of `keyward server`: first start, first secret, shutdown and restart.

use std::ffi::OsStr;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Output, Stdio};

use serde_json::{Value, json};

struct Server {
    child: Child,
    out: BufReader<ChildStdout>,
    banner: String,
}

impl Server {
    /// Starts a server and reads its banner up to the line that contains `last`.
    fn start(home: &Path, arguments: &[&str], last: &str) -> Self {
        Self::of(keyward(home).arg("server").args(arguments), last)
    }

    fn of(command: &mut Command, last: &str) -> Self {
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut out = BufReader::new(child.stdout.take().unwrap());
        let mut banner = String::new();
        while !banner.contains(last) {
            assert!(out.read_line(&mut banner).unwrap() > 0, "the server exited: {banner}");
        }
        Self { child, out, banner }
    }

    /// The word that follows `label` in the banner.
    fn word_after(&self, label: &str) -> String {
        let rest = self.banner.split_once(label).expect(label).1;
        rest.split_whitespace().next().unwrap().to_owned()
    }

    /// Sends SIGTERM and checks that the server exits cleanly.
    fn stop(mut self) {
        keyward_tests::suite::signal(&self.child, "TERM");
        self.out.read_to_string(&mut self.banner).unwrap();
        assert!(self.child.wait().unwrap().success());
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Cleans up after a failed test; a stopped server has already exited.
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

fn keyward(home: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_keyward"));
    command.env_clear().env("HOME", home).env("PATH", "/usr/bin:/bin").current_dir(home);
    command
}

fn run(home: &Path, arguments: &[&str], stdin: &str) -> Output {
    let mut command = keyward(home);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(stdin.as_bytes()).ok();
    child.wait_with_output().unwrap()
}

#[track_caller]
fn run_ok(home: &Path, arguments: &[&str], stdin: &str) -> String {
    let output = run(home, arguments, stdin);
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn rejects_non_utf8_argument() {
    let home = tempfile::tempdir().unwrap();
    let latin = OsStr::from_bytes(b"secret/caf\xe9");
    let output = keyward(home.path()).args(["kv", "delete"]).arg(latin).output().unwrap();
    let message = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{message}");
    assert!(message.contains("argument 3 is not UTF-8 text"), "{message}");
}

#[test]
fn durable_server_prints_the_address_of_its_console() {
    let start = |config: &str| {
        let home = tempfile::tempdir().unwrap();
        std::fs::write(home.path().join("keyward.toml"), config).unwrap();
        (Server::start(home.path(), &["--config=keyward.toml", "--listen=127.0.0.1:0"], "keyward get"), home)
    };
    let (default, public, disabled) =
        (start(""), start("[cluster]\napi_address = \"https://localhost:8443\""), start("[console]\nenabled = false"));
    assert_eq!(default.0.word_after("Console:"), format!("{}/ui/", default.0.word_after("listens on")));
    assert_eq!(public.0.word_after("Console:"), "https://localhost:8443/ui/");
    assert!(!disabled.0.banner.contains("Console:"), "{}", disabled.0.banner);
}

#[test]
fn dev_server_end_to_end() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let arguments = ["--dev", "--dev-root-token-id=root", "--dev-listen-address=127.0.0.1:0"];
    let server = Server::start(home, &arguments, "keyward get");
    let address = format!("--address={}", server.word_after("Address:"));
    let run_checked = |arguments: &[&str], stdin: &str| run_ok(home, &[&[address.as_str()], arguments].concat(), stdin);
    let code = |arguments: &[&str]| run(home, &[&[address.as_str()], arguments].concat(), "").status.code();

    run_checked(&["login", "-no-print"], "root");
    run_checked(&["status"], "");
    run_checked(&["kv", "put", "secret/app/db", "user=app", "password=-"], "one");
    run_checked(&["kv", "patch", "secret/app/db", "password=-"], "two");
    let password =
        |more: &[&str]| run_checked(&[&["kv", "get", "-field=password"], more, &["secret/app/db"]].concat(), "");
    assert_eq!((password(&[]), password(&["-version=1"])), ("two".into(), "one".into()));
    assert_eq!(password(&["-alias=previous"]), "one");
    run_checked(&["alias", "set", "-from=2", "secret/app/db", "current", "1"], "");
    assert_eq!(password(&[]), "one");
    assert_eq!(code(&["alias", "set", "-from=2", "secret/app/db", "current", "1"]), Some(2));
    assert_eq!(run_checked(&["alias", "get", "-field=version", "secret/app/db", "current"], ""), "1");
    run_checked(&["alias", "set", "secret/app/db", "current", "2"], "");
    run_checked(&["kv", "rollback", "-version=1", "secret/app/db"], "");
    assert_eq!(password(&[]), "one");
    assert_eq!(code(&["kv", "put", "-cas=1", "secret/app/db", "a=b"]), Some(2));
    run_checked(&["kv", "delete", "secret/app/db"], "");
    assert_eq!(code(&["kv", "get", "-field=password", "secret/app/db"]), Some(2));
    run_checked(&["kv", "undelete", "-versions=3", "secret/app/db"], "");
    assert_eq!(run_checked(&["kv", "list", "-format=json", "secret"], ""), "[\n  \"app/\"\n]\n");
    run_checked(&["kv", "metadata", "put", "-custom-metadata=team=a", "secret/app/db"], "");
    assert!(run_checked(&["kv", "metadata", "get", "secret/app/db"], "").contains("team"));
    run_checked(&["kv", "destroy", "-versions=1,2", "secret/app/db"], "");
    run_checked(&["kv", "metadata", "delete", "-force=erases", "secret/app/db"], "");
    assert_eq!(code(&["kv", "get", "secret/app/db"]), Some(2));

    run_checked(&["policy", "write", "reader", "-"], "path \"secret/data/*\" { capabilities = [\"read\"] }");
    let token = run_checked(&["token", "create", "-policy=reader", "-field=token"], "");
    assert_eq!(run_checked(&["token", "capabilities", "-", "secret/data/x"], &token), "read\n");
    run_checked(&["token", "lookup", "-"], &token);
    run_checked(&["token", "revoke", "-"], &token);
    let wrapping = run_checked(&["write", "-wrap-ttl=60s", "-field=wrapping_token", "sys/wrapping/wrap", "a=b"], "");
    assert_eq!(run_checked(&["unwrap", "-field=a", "-"], &wrapping), "b");
    assert!(run_checked(&["write", "sys/wrapping/wrap", "a=b"], "").contains("wrapping_token_ttl              5m\n"));
    run_checked(&["secrets", "enable", "-path=old", "-version=1", "kv"], "");
    run_checked(&["kv", "put", "old/x", "a=b"], "");
    assert_eq!(run_checked(&["kv", "get", "-field=a", "old/x"], ""), "b");
    run_checked(&["secrets", "disable", "-force=erases", "old"], "");
    run_checked(&["operator", "rotate"], "");
    server.stop();
    assert_eq!(code(&["status"]), Some(1));
}

#[test]
fn tls_verifies_the_ca_and_host_name() {
    let (home, other_home) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let server = Server::start(home.path(), &["--data=kept", "--listen=127.0.0.1:0"], "keyward get");
    let address = server.word_after(" listens on ").trim_end_matches([',', '.']).to_owned();
    let authority = home.path().join("kept/tls/ca.pem");
    let status = |address: &str, variables: &[(&str, &str)]| {
        let mut command = keyward(other_home.path());
        let output = command.args(["status", "-address", address]).envs(variables.iter().copied()).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };

    let known = ("VAULT_CACERT", authority.to_str().unwrap());
    let other_name = ("KEYWARD_TLS_SERVER_NAME", "other.example");
    for (variables, expected) in [
        (&[][..], "--ca-cert FILE or KEYWARD_CACERT"),
        (&[known], "Sealed"),
        (&[known, other_name], "is for another name"),
        (&[other_name, ("KEYWARD_SKIP_VERIFY", "true")], "Sealed"),
        (&[("KEYWARD_CACERT", "/does/not/exist")], "cannot read the authority"),
    ] {
        let printed = status(&address, variables);
        assert!(printed.contains(expected), "{variables:?}: {printed}");
    }
    let printed = status(&address.replace("https", "http"), &[]);
    assert!(printed.contains(&format!("--address {address}")), "{printed}");
}

#[test]
fn dev_server_serves_the_current_contents_of_a_secrets_file() {
    let home = tempfile::tempdir().unwrap();
    let (home, file) = (home.path(), home.path().join("secrets.yaml"));
    let arguments =
        ["--dev", "--dev-root-token-id=root", "--dev-listen-address=127.0.0.1:0", "--dev-secrets=secrets.yaml"];
    let missing = run(home, &[&["server"], &arguments[..]].concat(), "");
    assert!(!missing.status.success() && String::from_utf8_lossy(&missing.stderr).contains("secrets.yaml"));
    std::fs::write(&file, "app/db:\n\tpassword: hunter2\n").unwrap();
    let wrong = String::from_utf8(run(home, &[&["server"], &arguments[..]].concat(), "").stderr).unwrap();
    assert!(wrong.contains("secrets.yaml, line 2, column 1") && !wrong.contains("hunter2"), "{wrong}");

    std::fs::write(&file, "app/db:\n  password: one\n").unwrap();
    let server = Server::start(home, &arguments, "kv list dev");
    let address = format!("--address={}", server.word_after("Address:"));
    run_ok(home, &[&address, "login", "-no-print"], "root");
    let password = || run_ok(home, &[&address, "kv", "get", "-field=password", "dev/app/db"], "");
    assert_eq!(password(), "one");
    std::fs::write(&file, "app:\n  db: {password: two}\n").unwrap();
    assert_eq!(password(), "two");
    let refused = run(home, &[&address, "kv", "put", "dev/app/db", "password=three"], "");
    assert!(!refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains("change them there"));
    server.stop();
}

#[test]
fn commands_take_the_uri_of_production_for_a_secrets_file() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    std::fs::write(home.join("a.yaml"), "prod/db:\n  password: hunter2\n").unwrap();
    let arguments =
        ["--dev", "--dev-root-token-id=root", "--dev-listen-address=127.0.0.1:0", "--dev-secrets=secret=a.yaml"];
    let server = Server::start(home, &arguments, "kv list secret");
    let address = format!("--address={}", server.word_after("Address:"));
    run_ok(home, &[&address, "login", "-no-print"], "root");

    for (line, expected) in [
        ("kv get URI/db#password", "hunter2"),
        ("kv list URI/", "db"),
        ("run -env A=URI/db#password -- printenv A", "hunter2"),
        ("grant create URI/db", "secret/prod/db"),
        ("grant read URI/db", "hunter2"),
        ("machine add shop", "shop"),
        ("access allow shop read URI/", "secret/prod/"),
        ("authz explain URI/db", "secret/prod/db"),
    ] {
        let line = format!("{address} {}", line.replace("URI", "keyward+kv2://secret/prod"));
        let shown = run_ok(home, &line.split(' ').collect::<Vec<_>>(), "");
        assert!(shown.contains(expected), "{line}: {shown}");
    }
    assert!(!run(home, &[&address, "kv", "get", "openbao+kv2://secret/prod/db"], "").status.success());
    server.stop();
}

#[test]
fn handles_trailing_spaces_scheduled_deletion_wrapping_and_boms() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let arguments = ["--dev", "--dev-root-token-id=root", "--dev-listen-address=127.0.0.1:0"];
    let server = Server::start(home, &arguments, "keyward get");
    let address = format!("--address={}", server.word_after("Address:"));
    run_ok(home, &[&address, "login", "-no-print"], "root");
    let run_checked = |arguments: &[&str]| run_ok(home, &[&[address.as_str()], arguments].concat(), "");

    run_checked(&["kv", "put", "secret/job", "a=1"]);
    run_checked(&["kv", "put", "secret/job ", "a=2"]);
    run_checked(&["kv", "delete", "secret/job "]);
    assert_eq!(run_checked(&["kv", "get", "-field=a", "secret/job"]), "1");

    run_checked(&["kv", "metadata", "put", "-delete-version-after=1h", "secret/ends"]);
    run_checked(&["kv", "put", "secret/ends", "z=1", "a=2"]);
    assert!(run_checked(&["kv", "get", "secret/ends"]).contains("to be deleted at"));
    run_checked(&["kv", "rollback", "-version=1", "secret/ends"]);
    assert_eq!(run_checked(&["kv", "get", "-format=yaml", "-field=data", "secret/ends"]), "a: \"2\"\nz: \"1\"\n");

    let wrapping = run_checked(&["kv", "get", "-wrap-ttl=60s", "-field=wrapping_token", "secret/job"]);
    assert_eq!(run_checked(&["unwrap", "-format=json", "-field=data", &wrapping]), "{\n  \"a\": \"1\"\n}\n");

    std::fs::write(home.join("app.json"), "\u{feff}{\r\n  \"password\": \"hunter2\"\r\n}\r\n").unwrap();
    run_checked(&["kv", "put", "secret/app", "@app.json"]);
    assert_eq!(run_checked(&["kv", "get", "-field=password", "secret/app"]), "hunter2");
    std::fs::write(home.join("app.hcl"), "\u{feff}path \"secret/data/app\" {\r\n  capabilities = [\"read\"]\r\n}\r\n")
        .unwrap();
    run_checked(&["policy", "write", "app", "app.hcl"]);
    let token = run_checked(&["token", "create", "-policy=app", "-field=token"]);
    assert_eq!(run_checked(&["token", "capabilities", &token, "secret/data/app"]), "read\n");
    server.stop();
}

#[test]
fn first_start_is_guided_and_data_survives_a_restart() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let arguments = ["--data=kept", "--listen=127.0.0.1:0"];
    let server = Server::start(home, &arguments, "keyward get");
    assert_eq!(run(home, &["operator", "init", "-status"], "").status.code(), Some(2));
    let token = run_ok(home, &["operator", "init", "-field=root_token"], "");
    run_ok(home, &["login", "-no-print"], &token);
    run_ok(home, &["secrets", "enable", "-path=secret", "kv-v2"], "");
    run_ok(home, &["kv", "put", "secret/app/db", "password=-"], "hunter2");
    server.stop();
    let server = Server::start(home, &arguments, "ready");
    assert_eq!(run_ok(home, &["kv", "get", "-field=password", "secret/app/db"], ""), "hunter2");
    server.stop();
    let report: Value = serde_json::from_str(&run_ok(home, &["audit", "verify", "kept/audit"], "")).unwrap();
    assert_eq!(report["ok"], true);
}

#[test]
fn init_reports_keys_lost_to_a_closed_stdout() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let _server = Server::start(home, &["--data=kept", "--listen=127.0.0.1:0", "--seal=shamir"], "keyward get");
    let message = |output: Output| String::from_utf8(output.stderr).unwrap();
    assert!(message(run(home, &["operator", "init", "-field=token"], "")).contains("root_token"));
    assert_eq!(run(home, &["operator", "init", "-status"], "").status.code(), Some(2));
    let init_unseen = |home: &Path| {
        let (reader, closed) = std::io::pipe().unwrap();
        drop(reader);
        message(keyward(home).args(["operator", "init", "-format=json"]).stdout(closed).output().unwrap())
    };
    let lost = init_unseen(home);
    assert!(lost.contains("broken pipe") && lost.contains("empty its data directory"), "{lost}");

    // With a key file, the server is still recoverable.
    let other = tempfile::tempdir().unwrap();
    let _server = Server::start(other.path(), &["--data=kept", "--listen=127.0.0.1:0"], "keyward get");
    let lost = init_unseen(other.path());
    assert!(lost.contains("generate-root") && !lost.contains("empty"), "{lost}");
    let token = run_ok(other.path(), &["operator", "generate-root", "-key-file=kept/seal/key", "-field=token"], "");
    run_ok(other.path(), &["login", "-no-print"], &token);
}

#[test]
fn generate_root_gives_a_tenant_a_new_administrator() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let _server = Server::start(home, &["--data=kept", "--listen=127.0.0.1:0"], "keyward get");
    run_ok(home, &["login", "-no-print"], &run_ok(home, &["operator", "init", "-field=root_token"], ""));
    run_ok(home, &["tenant", "create", "shop"], "");
    let generate = ["operator", "generate-root", "-tenant=shop", "-key-file=kept/seal/key", "-field=token"];
    run_ok(home, &["login", "-no-print"], &run_ok(home, &generate, ""));
    assert_eq!(run_ok(home, &["token", "lookup", "-field=namespace_path"], ""), "shop/");
}

#[test]
fn passphrase_banner_omits_the_unseal_step() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let server = Server::start(home, &["--data=kept", "--listen=127.0.0.1:0", "--seal=passphrase"], "keyward get");
    assert!(!server.banner.contains("operator unseal"), "{}", server.banner);
    let token = run_ok(home, &["operator", "init", "-field=root_token"], "correct horse");
    run_ok(home, &["login", "-no-print"], &token);
    server.stop();
}

#[test]
fn dev_server_honours_listen_flag() {
    let home = tempfile::tempdir().unwrap();
    let server = Server::start(home.path(), &["--dev", "--listen=127.0.0.1:0"], "keyward get");
    assert!(!server.word_after("Address:").ends_with(":8200"), "{}", server.banner);
    server.stop();
}

#[test]
fn plain_http_on_loopback_needs_no_system_roots() {
    let home = tempfile::tempdir().unwrap();
    let server = Server::start(home.path(), &["--dev", "--listen=127.0.0.1:0"], "keyward get");
    let mut status = keyward(home.path());
    status.arg("status").env("KEYWARD_ADDR", server.word_after("Address:")).env("SSL_CERT_FILE", "/dev/null");
    let output = status.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    server.stop();
}

#[test]
fn remembered_ca_does_not_replace_system_roots() {
    let home = tempfile::tempdir().unwrap();
    let servers = ["one", "other"].map(|name| {
        let home = home.path().join(name);
        std::fs::create_dir(&home).unwrap();
        (Server::start(&home, &["--data=data", "--listen=127.0.0.1:0"], "keyward get"), home.join("data/tls/ca.pem"))
    });
    let [(one, gone), (other, known)] = &servers;
    let address = other.word_after("listens on");
    std::fs::write(home.path().join(".keyward-server"), json!({"address": address, "ca": gone}).to_string()).unwrap();
    let status = |address: &str, known: &Path| {
        let output =
            keyward(home.path()).arg("status").env("KEYWARD_ADDR", address).env("SSL_CERT_FILE", known).output();
        output.unwrap().status.code()
    };
    assert_eq!(status(&address, known), Some(2), "not initialised");
    assert_eq!(status(&address, gone), Some(1), "no trusted CA signed its certificate");
    assert_eq!(status(&one.word_after("listens on"), gone), Some(2));
}

#[test]
fn key_file_unseals_and_generates_a_root_token() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let arguments = ["--data=kept", "--listen=127.0.0.1:0"];
    let server = Server::start(home, &arguments, "keyward get");
    let refused = run(home, &["operator", "init", "-key-shares=5", "-key-threshold=3"], "");
    let message = String::from_utf8_lossy(&refused.stderr);
    assert!(message.contains("keyward operator init -recovery-shares=5 -recovery-threshold=3"), "{message}");
    let initialized: Value = serde_json::from_str(&run_ok(home, &["operator", "init", "-format=json"], "")).unwrap();
    assert_eq!(
        (&initialized["unseal_keys_b64"], &initialized["recovery_keys_threshold"]),
        (&json!([]), &json!(0)),
        "{initialized}"
    );
    let root = initialized["root_token"].as_str().unwrap();

    // Create a token that outlives the root token, then revoke the root token.
    run_ok(home, &["login", "-no-print"], root);
    run_ok(home, &["policy", "write", "admin", "-"], "path \"*\" { capabilities = [\"read\", \"update\", \"sudo\"] }");
    let admin = ["token", "create", "-orphan", "-policy=admin", "-period=768h", "-field=token"];
    let admin = run_ok(home, &admin, "");
    run_ok(home, &["token", "revoke", "-self", "-force"], "");
    run_ok(home, &["login", "-no-print"], &admin);

    run_ok(home, &["operator", "seal"], "");
    assert_eq!(run(home, &["status"], "").status.code(), Some(2));
    run_ok(home, &["operator", "unseal"], "");
    run_ok(home, &["status"], "");
    let token = run_ok(home, &["operator", "generate-root", "-field=token"], "");
    assert_ne!(token, root);
    run_ok(home, &["login", "-no-print"], &token);
    run_ok(home, &["secrets", "enable", "-path=secret", "kv-v2"], "");
    server.stop();

    for (seal, is_other) in [("shamir", true), ("key_file", false)] {
        let log = home.join("log");
        let mut again = keyward(home);
        again.arg("server").args(arguments).arg(format!("--seal={seal}"));
        Server::of(again.stderr(std::fs::File::create(&log).unwrap()), "ready").stop();
        let message = std::fs::read_to_string(&log).unwrap();
        assert_eq!(message.contains("has another seal: keyfile"), is_other, "{message}");
    }
}

#[test]
fn sealed_dev_server_unseals_with_the_printed_key() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let arguments = ["--dev", "--dev-root-token-id=root", "--dev-listen-address=127.0.0.1:0"];
    let server = Server::start(home, &arguments, "keyward get");
    let (address, key) = (format!("--address={}", server.word_after("Address:")), server.word_after("Unseal key:"));
    run_ok(home, &[&address, "login", "-no-print"], "root");
    run_ok(home, &[&address, "operator", "seal"], "");
    run_ok(home, &[&address, "operator", "unseal"], &key);
    run_ok(home, &[&address, "status"], "");
    server.stop();
}

#[test]
fn check_config_also_checks_referenced_files() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let check = |text: &str| {
        std::fs::write(home.join("c.toml"), text).unwrap();
        let output = run(home, &["server", "-config=c.toml", "check-config"], "");
        let output_text = [output.stdout, output.stderr].concat();
        (output.status.code(), String::from_utf8(output_text).unwrap())
    };
    let (code, output_text) = check("\u{feff}data = \"kept\"\r\n\r\n[listen]\r\naddress = \"localhost:8200\"\r\n");
    assert_eq!((code, output_text.as_str()), (Some(0), "the configuration is fine\n"));
    let (code, output_text) = check("[listen]\nadress = \"127.0.0.1:8200\"");
    assert_eq!(code, Some(1));
    assert!(
        output_text.contains("c.toml: line 2: there is no setting `listen.adress`; did you mean `listen.address`?"),
        "{output_text}"
    );

    assert_eq!(run(home, &["server", "check-config", "-config=c.toml"], "").stderr, output_text.as_bytes());

    check("[seal.transit]\naddress = \"https://me:hunter2@vault.test\"\nkey_name = \"k\"");
    let printed = run(home, &["server", "check-config", "-config=c.toml", "-print"], "");
    assert_eq!((printed.status.code(), printed.stdout.as_slice()), (Some(1), &b""[..]));
    assert!(String::from_utf8(printed.stderr).unwrap().contains("must not contain a user name or password"));

    std::fs::write(home.join("key"), "not a key").unwrap();
    let (code, output_text) = check("seal.key_file = \"key\"");
    assert_eq!(code, Some(1));
    assert!(output_text.contains("key: not a key"), "{output_text}");
    std::fs::write(home.join("key"), "QUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUE=").unwrap();
    std::fs::set_permissions(home.join("key"), std::os::unix::fs::PermissionsExt::from_mode(0o644)).unwrap();
    let (code, output_text) = check("seal.key_file = \"key\"");
    assert_eq!(code, Some(0));
    assert!(output_text.contains("key: others may read this key"), "{output_text}");
    let (code, output_text) = check("[listen]\ntls = \"files\"\ncertificate = \"none.pem\"\nkey = \"none.key\"");
    assert_eq!(code, Some(1));
    assert!(output_text.contains("none.pem"), "{output_text}");
}

#[test]
fn generate_root_accepts_shares_together_or_one_by_one() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let server = Server::start(home, &["--data=kept", "--listen=127.0.0.1:0", "--seal=shamir"], "keyward get");
    let initialized: Value = serde_json::from_str(&run_ok(home, &["operator", "init", "-format=json"], "")).unwrap();
    let shares: Vec<&str> =
        initialized["unseal_keys_b64"].as_array().unwrap().iter().map(|s| s.as_str().unwrap()).collect();
    shares[..3].iter().for_each(|share| drop(run_ok(home, &["operator", "unseal"], share)));
    let generate = |more: &[&str], stdin: &str| run(home, &[&["operator", "generate-root"], more].concat(), stdin);
    let text = |output: Output| String::from_utf8(output.stdout).unwrap();

    let together = generate(&["-field=token"], &shares[2..].join("\n"));
    run_ok(home, &["login", "-no-print"], &text(together));

    let attempt: Value = serde_json::from_str(&text(generate(&["-init", "-format=json"], ""))).unwrap();
    let busy = generate(&[], "");
    assert!(String::from_utf8_lossy(&busy.stderr).contains("already in progress"));
    let nonce = format!("-nonce={}", attempt["nonce"].as_str().unwrap());
    let given: Vec<_> =
        shares.iter().take(3).map(|share| text(generate(&[&nonce, "-", "-format=json"], share))).collect();
    let last: Value = serde_json::from_str(given.last().unwrap()).unwrap();
    let encoded = format!("-decode={}", last["encoded_token"].as_str().unwrap());
    let otp = format!("-otp={}", attempt["otp"].as_str().unwrap());
    run_ok(home, &["login", "-no-print"], &text(generate(&[&encoded, &otp, "-field=token"], "")));

    let wrong = generate(&[], &[shares[0], shares[1], "qrs="].join("\n"));
    assert!(!wrong.status.success());
    assert!(text(generate(&["-status"], "")).contains("false"), "a failed attempt is cancelled");
    server.stop();
}

#[test]
fn self_signed_certificate_is_its_own_authority() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    // As `openssl req -x509` makes it.
    let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let key = rcgen::KeyPair::generate().unwrap();
    std::fs::write(home.join("cert.pem"), params.self_signed(&key).unwrap().pem()).unwrap();
    std::fs::write(home.join("key.pem"), key.serialize_pem()).unwrap();
    let config = "[listen]\naddress = '127.0.0.1:0'\ntls = 'files'\ncertificate = 'cert.pem'\nkey = 'key.pem'";
    std::fs::write(home.join("keyward.toml"), config).unwrap();
    let server = Server::start(home, &["--config=keyward.toml"], "keyward get");
    let address = format!("--address={}", server.word_after("listens on"));
    for (variable, is_trusted) in [("VAULT_CACERT", true), ("SSL_CERT_FILE", true), ("UNRELATED", false)] {
        let output = keyward(home).env(variable, "cert.pem").args([&address, "status", "-field=initialized"]).output();
        let Output { stdout, stderr, .. } = output.unwrap();
        let shown = String::from_utf8([stdout, stderr].concat()).unwrap();
        assert!(shown.contains(if is_trusted { "false" } else { "unknown authority" }), "{variable}: {shown}");
    }
    server.stop();
}

#[test]
fn a_certificate_that_the_system_trusts_locks_no_machine_out() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let write = |name: &str, text: &str| std::fs::write(home.join(name), text).unwrap();
    let port = keyward_tests::reservation::Port::reserve();
    let config = format!("data = 'kept'\n[listen]\naddress = '{}'\n", port.address());
    write("keyward.toml", &config);
    let server = Server::start(home, &["--config=keyward.toml"], "listens on");

    let out = |line: &str| run_ok(home, &line.split(' ').collect::<Vec<_>>(), "");
    let init: Value = serde_json::from_str(&out("operator init -format=json")).unwrap();
    run_ok(home, &["login", "-no-print"], init["root_token"].as_str().unwrap());
    out("secrets enable -path=secret kv-v2");
    out("set -secret=secret/prod/billing KEY=stored");
    write("billing.sh", &out("machine add billing -field=instructions"));
    write("billing.secret-id", &out("machine rotate billing -field=secret_id"));
    out("access allow billing read secret/prod/billing");

    let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    write("cert.pem", &own.cert.pem());
    write("key.pem", &own.signing_key.serialize_pem());
    let machine = tempfile::tempdir().unwrap();
    let starts = |step: &str| {
        let script = format!(". ./billing.sh; {step}; \"$0\" run -env '*=secret/prod/billing' -- printenv KEY");
        let mut shell = Command::new("sh");
        shell.args(["-c", &script, env!("CARGO_BIN_EXE_keyward")]).env_clear().current_dir(home);
        // This file stands for the authorities of the system.
        shell.env("SSL_CERT_FILE", "cert.pem").env("HOME", machine.path()).env("PATH", "/usr/bin:/bin");
        shell.output().unwrap().stdout == b"stored\n"
    };
    assert!(starts("true"));

    write("keyward.toml", &format!("{config}tls = 'files'\ncertificate = 'cert.pem'\nkey = 'key.pem'\n"));
    let warns = || out("server check-config keyward.toml").contains("KEYWARD_TRUST_SYSTEM");
    assert!(warns());
    server.stop();
    let server = Server::start(home, &["--config=keyward.toml"], "listens on");

    assert!(starts("true"));
    assert!(!starts("unset KEYWARD_TRUST_SYSTEM"), "CACERT_BYTES alone names the only authorities");
    assert!(starts("unset KEYWARD_TRUST_SYSTEM; KEYWARD_CACERT_BYTES=$KEYWARD_CACERT_BYTES$(echo; cat cert.pem)"));
    assert!(!warns());
    server.stop();
}
