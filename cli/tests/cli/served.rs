//! CLI tests that need a real server.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Stdio};

use crate::responder::Run;

/// A server process that is killed on drop.
pub(crate) struct Server {
    child: Child,
    banner: String,
}

impl Server {
    /// Starts a server and reads its startup banner.
    pub(crate) fn start(home: &Path, arguments: &[&str]) -> Self {
        let mut child =
            Run::command(home, &[&["server"], arguments].concat(), &[]).stderr(Stdio::null()).spawn().unwrap();
        let mut out = BufReader::new(child.stdout.take().unwrap());
        let mut banner = String::new();
        while !banner.contains("keyward get") {
            assert!(out.read_line(&mut banner).unwrap() > 0, "the server exited: {banner}");
        }
        Self { child, banner }
    }

    /// The word that follows `label` in the banner.
    pub(crate) fn word_after(&self, label: &str) -> String {
        self.banner.split_once(label).expect(label).1.split_whitespace().next().unwrap().to_owned()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

#[test]
fn suggested_policy_allows_the_request() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let arguments = ["--dev", "--dev-root-token-id=root", "--dev-listen-address=127.0.0.1:0"];
    let server = Server::start(home, &arguments);
    let address = server.word_after("Address:");
    let run = |token: &str, arguments: &[&str], stdin: &str| {
        Run::of(home, arguments, stdin, &[("KEYWARD_ADDR", &address), ("KEYWARD_TOKEN", token)])
    };
    let token_with = |rules: &str| {
        run("root", &["policy", "write", "p", "-"], rules).expect(0);
        run("root", &["token", "create", "-policy=p", "-field=token"], "").expect(0).out
    };
    run("root", &["kv", "put", "secret/a", "b=c"], "").expect(0);
    for arguments in [
        &["read", "secret/data/a"][..],
        &["write", "secret/data/x y", "data=@x.json"],
        &["list", "secret/metadata"],
        &["delete", "secret/data/a"],
        &["list", "auth/token/accessors"],
        &["read", "sys/auth"],
        &["auth", "disable", "nothing"],
        &["read", "sys/mounts"],
        &["operator", "key-status"],
        &["operator", "rotate"],
        &["operator", "members"],
        &["operator", "raft", "list-peers"],
        &["secrets", "move", "absent", "new"],
        &["token", "lookup", "-accessor", "x"],
        &["operator", "seal"],
    ] {
        fs::write(home.join("x.json"), "{}").unwrap();
        let refused = run(&token_with("# nothing"), arguments, "").expect(2).err;
        let hint = refused.split_once("a policy that allows it: ").expect(&refused).1.lines().next().unwrap();
        let shown = run("root", &[arguments, &["-output-policy"]].concat(), "").expect(0).out;
        for rules in [hint, &shown] {
            let run = run(&token_with(rules), arguments, "");
            // `rotate` finishes by reading the new term, which is a separate request.
            let next = run.err.contains("may not read `sys/key-status`") && arguments[1] == "rotate";
            assert!(!run.err.contains("may not") || next, "{arguments:?} with {rules}: {}", run.err);
            if arguments[1] == "seal" {
                return; // must be last: a sealed server rejects all requests
            }
        }
    }
}

#[test]
fn local_server_is_trusted_at_its_own_address() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let server = Server::start(home, &["--data=kept", "--listen=127.0.0.1:0"]);
    let address = server.word_after("listens on");
    let port = address.rsplit_once(':').unwrap().1;
    let status = |home: &Path, variables: &[(&str, &str)]| Run::of(home, &["status"], "", variables);
    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    for address in [address.clone(), format!("https://localhost:{port}\r\n"), format!("https://{closed}, {address},")] {
        status(home, &[("VAULT_ADDR", &address)]).expect(2); // not initialised: sealed
    }
    let other = tempfile::tempdir().unwrap();
    let other = other.path();
    let run = status(other, &[("VAULT_ADDR", &address)]).expect(1);
    assert!(run.err.contains("the authorities that this machine knows"), "{}", run.err);
    assert!(run.err.contains("tls/ca.pem") && run.err.contains("--ca-cert"), "{}", run.err);

    let ca = home.join("kept/tls/ca.pem").canonicalize().unwrap();
    let ca = ca.to_str().unwrap();
    let foreign = rcgen::generate_simple_self_signed(["x".to_owned()]).unwrap().cert.pem();
    fs::write(home.join("foreign.pem"), foreign).unwrap();
    let run = status(home, &[("VAULT_ADDR", &address), ("VAULT_CACERT", "foreign.pem")]).expect(1);
    assert!(run.err.contains("looked at: foreign.pem (from VAULT_CACERT)"), "{}", run.err);
    assert!(run.err.contains(&format!("to use: {ca}")), "{}", run.err);
    let run = status(home, &[("VAULT_ADDR", &address), ("VAULT_CACERT", "gone.pem")]).expect(1);
    assert!(run.err.contains("VAULT_CACERT names, `gone.pem`"), "{}", run.err);

    let folder = other.join("certs");
    fs::create_dir(&folder).unwrap();
    fs::copy(ca, folder.join("ca.pem")).unwrap();
    fs::write(folder.join("README"), "not a certificate").unwrap();
    status(other, &[("VAULT_ADDR", &address), ("VAULT_CAPATH", "certs")]).expect(2);

    let named = [("VAULT_ADDR", address.as_str()), ("VAULT_CACERT", ca)];
    Run::of(other, &["status", "-tls-server-name=localhost"], "", &named).expect(2);
    let run = Run::of(other, &["status", "-tls-server-name=elsewhere.example"], "", &named).expect(1);
    assert!(run.err.contains("another name"), "{}", run.err);

    let shown = Run::of(home, &["status", "-output-curl-string"], "", &[("VAULT_ADDR", &address)]).expect(0).out;
    assert!(shown.starts_with(&format!("curl --cacert {ca} ")), "{shown}");
}

#[test]
fn local_server_is_found_when_api_address_is_a_host_name() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let configuration = "listen.address = \"127.0.0.1:0\"\ncluster.api_address = \"https://keyward.invalid:8200\"\n";
    fs::write(home.join("c.toml"), configuration).unwrap();
    let server = Server::start(home, &["--config=c.toml"]);
    assert!(server.word_after("export ").starts_with("KEYWARD_ADDR=https://127.0.0.1:"), "{}", server.banner);
    Run::of(home, &["operator", "init", "-field=root_token"], "", &[]).expect(0);
    Run::of(home, &["status"], "", &[]).expect(0);
}

#[test]
fn secrets_are_found_copied_and_moved() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let arguments = ["--dev", "--dev-root-token-id=root", "--dev-listen-address=127.0.0.1:0"];
    let server = Server::start(home, &arguments);
    let address = server.word_after("Address:");
    let run =
        |arguments: &[&str]| Run::of(home, arguments, "", &[("KEYWARD_ADDR", &address), ("KEYWARD_TOKEN", "root")]);
    run(&["secrets", "enable", "-path=team", "-version=2", "kv"]).expect(0);
    for path in ["app/db", "app/api", "app/deep/key", "other"] {
        run(&["kv", "put", &format!("secret/{path}"), "x=1"]).expect(0);
    }
    run(&["kv", "metadata", "put", "-custom-metadata=owner=ann", "secret/app/db"]).expect(0);

    let found = run(&["kv", "search", "APP"]).expect(0).out;
    assert!(found.contains("secret/app/deep/key") && !found.contains("other"), "{found}");
    let found = run(&["kv", "search", "-label=owner=ann", "-format=json"]).expect(0).out;
    assert_eq!(found.split_whitespace().collect::<String>(), r#"["secret/app/db"]"#);
    run(&["kv", "search", "db", "team"]).expect(2);

    run(&["kv", "copy", "secret/app/db", "team/db"]).expect(0);
    let again = run(&["kv", "copy", "secret/app/db", "team/db"]).expect(0).out;
    assert!(again.contains("it was there already"), "{again}");
    run(&["kv", "put", "team/db", "x=2"]).expect(0);
    let refused = run(&["kv", "copy", "secret/app/db", "team/db"]).expect(2).err;
    assert!(refused.contains("-overwrite"), "{refused}");
    run(&["kv", "copy", "-overwrite", "secret/app/db", "team/db"]).expect(0);
    let folder = run(&["kv", "copy", "secret/app", "team/app"]).expect(2).err;
    assert!(folder.contains("kv copy -r secret/app team/app"), "{folder}");
    assert_eq!(folder.matches("no such secret").count(), 1, "{folder}");

    run(&["kv", "put", "team/app/api", "x=other"]).expect(0);
    let part = run(&["kv", "copy", "-r", "-all-versions", "secret/app", "team/app"]).expect(2);
    assert!(part.out.contains("2 from secret/app/ to team/app/"), "{}", part.out);
    assert!(part.err.contains("secret/app/api"), "{}", part.err);
    run(&["kv", "metadata", "delete", "-force=erases", "team/app/api"]).expect(0);
    let rest = run(&["kv", "move", "-r", "secret/app/", "team/app/"]).expect(0).out;
    assert!(rest.contains("1 from secret/app/") && rest.contains("2 that were there"), "{rest}");
    assert!(run(&["kv", "get", "-field=x", "team/app/deep/key"]).expect(0).out.contains('1'));
    assert!(run(&["kv", "get", "secret/app/deep/key"]).err.contains("kv undelete"));
    let over = run(&["kv", "move", "-r", "secret/app", "team/app"]).expect(0).out;
    assert!(over.contains("3 whose current version is deleted"), "{over}");
    let inside = run(&["kv", "copy", "-r", "team/app", "team/app/new"]).expect(1).err;
    assert!(inside.contains("choose another destination"), "{inside}");

    run(&["secrets", "enable", "-path=x/y", "-version=2", "kv"]).expect(0);
    let (no_mount, slash) = ("there is no mount of this name", "the mount `x/y/` has a slash in its name");
    for (line, cause) in [
        ("kv copy team/db none/db", no_mount),
        ("kv move none/db team/new", no_mount),
        ("kv copy -r team none", no_mount),
        ("kv copy team/db x/y/db", slash),
        ("kv move -r x/y team/new", slash),
        ("kv search db x/y", slash),
        ("grant create x/y/db", slash),
        ("kv copy team/db team/db", "are the same secret"),
        ("kv move team/db team/db", "are the same secret"),
    ] {
        let refused = run(&line.split(' ').collect::<Vec<_>>()).expect(2).err;
        assert!(refused.contains(cause), "{line}: {refused}");
    }
    let nobody = run(&["token", "create", "-policy=default", "-field=token"]).expect(0).out;
    for mount in ["team", "none", "x/y"] {
        let (from, to) = (format!("{mount}/db"), format!("{mount}/new"));
        let variables = [("KEYWARD_ADDR", address.as_str()), ("KEYWARD_TOKEN", nobody.trim())];
        let refused = Run::of(home, &["kv", "copy", &from, &to], "", &variables).expect(2).err;
        assert!(refused.starts_with("error: the token may not do this") && !refused.contains("mount"), "{refused}");
    }
}
