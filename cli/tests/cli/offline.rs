//! `run` and a project's writes during an outage, behind a proxy that a test can cut off from the server.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Child;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::thread;
use std::time::{Duration, Instant};

use keyward_tests::client::Client;
use keyward_tests::suite;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::responder::Run;
use crate::served::Server;

const WAIT_MAX: Duration = Duration::from_secs(60);
const FIRST: &str = "first-value-5f2c";
const SECOND: &str = "second-value-9a41";
const SHOW: [&str; 4] = ["run", "--", "printenv", "PASSWORD"];
const BAD_GATEWAY: (u16, &str) = (502, "");
/// The failure of a proxy that does not answer.
const SILENCE: (u16, &str) = (0, "");

/// A server behind a proxy, with `secret/dev/app` and the people `ann` and `ben`.
struct Team {
    root: Client,
    address: String,
    proxy: Arc<Proxy>,
    _server: (Server, TempDir),
}

#[derive(Default)]
struct Proxy {
    /// New connections then get `failure`.
    is_down: AtomicBool,
    /// A status and a body.
    failure: (u16, &'static str),
    reports: AtomicUsize,
    /// Reports wait while this is true.
    holds_reports: AtomicBool,
    /// If this is true, batches get `failure`, and all other requests pass.
    fails_batches: AtomicBool,
}

/// A home directory with the project, and the variables of its commands.
struct Home {
    folder: TempDir,
    variables: Vec<(&'static str, String)>,
}

/// A program that is stopped on drop.
struct Program(Child);

impl Team {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let server =
            Server::start(folder.path(), &["--dev", "--dev-root-token-id=root", "--dev-listen-address=127.0.0.1:0"]);
        let target = server.word_after("Address:");
        let root = Client::new(&target, "root");

        let (address, proxy) = Proxy::start(&target, BAD_GATEWAY);

        let mut team = Self { root, address, proxy, _server: (server, folder) };
        team.put(FIRST);
        team.post("sys/auth/userpass", &json!({ "type": "userpass" }));
        for name in ["ann", "ben"] {
            team.post(&format!("auth/userpass/users/{name}"), &json!({ "password": "correct-horse" }));
        }
        team
    }

    fn post(&mut self, path: &str, body: &Value) {
        let response = self.root.post(path, body);
        assert!(response.status < 300, "{path}: {}", response.text());
    }

    fn put(&mut self, value: &str) {
        self.post("secret/data/dev/app", &json!({ "data": { "password": value, "user": "web" } }));
    }

    fn allow(&mut self, who: &str, age: &str) {
        self.post("sys/access/allow", &json!({ "who": who, "level": "read", "path": "secret/dev/", "offline": age }));
    }

    fn access(&mut self, who: &str) -> Value {
        self.root.get(&format!("sys/directory/access?name={who}")).expect(200).json()["data"].take()
    }

    fn admin(&self, line: &str) -> Run {
        let home = Home::new(vec![("KEYWARD_ADDR", self.address.clone()), ("KEYWARD_TOKEN", "root".into())]);
        home.run(&line.split(' ').collect::<Vec<_>>())
    }

    fn person(&mut self, name: &str, age: &str) -> Home {
        self.allow(name, age);
        let home = Home::new(vec![("KEYWARD_ADDR", self.address.clone())]);
        home.log_in(name);
        home
    }

    fn machine(&mut self, name: &str, age: &str) -> Home {
        let added =
            self.root.post("sys/machines", &json!({ "name": name, "address": self.address })).expect(200).json();
        self.allow(name, age);
        let id = |field: &str| added["data"][field].as_str().unwrap().to_owned();
        Home::new(vec![
            ("KEYWARD_ADDR", self.address.clone()),
            ("KEYWARD_ROLE_ID", id("role_id")),
            ("KEYWARD_SECRET_ID", id("secret_id")),
        ])
    }

    fn set_down(&self, is_down: bool) {
        self.proxy.is_down.store(is_down, SeqCst);
    }

    /// Runs a command during an outage.
    fn offline(&self, home: &Home, arguments: &[&str]) -> Run {
        self.set_down(true);
        let run = home.run(arguments);
        self.set_down(false);
        run
    }

    #[track_caller]
    fn assert_no_offline_start(&self, home: &Home, reason: &str) {
        let run = self.offline(home, &SHOW);
        assert!(run.code != 0 && run.out.is_empty() && run.err.contains(reason), "{}{}", run.out, run.err);
    }
}

impl Proxy {
    /// Returns its address too.
    fn start(target: &str, failure: (u16, &'static str)) -> (String, Arc<Self>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        let proxy = Arc::new(Self { failure, ..Self::default() });
        let shared = Arc::clone(&proxy);
        let target = target.trim_start_matches("http://").to_owned();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let proxy = Arc::clone(&shared);
                let target = target.clone();
                thread::spawn(move || proxy.serve(client, &target).ok());
            }
        });
        (address, proxy)
    }

    fn fail(&self, mut client: TcpStream) -> io::Result<()> {
        let (status, body) = self.failure;
        let head = format!("HTTP/1.1 {status} Down\r\nconnection: close\r\ncontent-length: {}", body.len());
        if self.failure != SILENCE {
            client.write_all(format!("{head}\r\n\r\n{body}").as_bytes())?;
        }
        io::copy(&mut client, &mut io::sink()).map(drop)
    }

    fn serve(&self, mut client: TcpStream, target: &str) -> io::Result<()> {
        let mut buffer = vec![0; 1 << 16];
        if self.is_down.load(SeqCst) {
            let _request_bytes = client.read(&mut buffer)?;
            return self.fail(client);
        }

        let mut server = TcpStream::connect(target)?;
        let mut responses = server.try_clone()?;
        let mut back = client.try_clone()?;
        thread::spawn(move || io::copy(&mut responses, &mut back).ok());
        loop {
            let count = client.read(&mut buffer).unwrap_or(0);
            if count == 0 {
                return server.shutdown(Shutdown::Both);
            }
            if buffer.starts_with(b"POST /v1/sys/offline ") {
                self.reports.fetch_add(1, SeqCst);
                suite::wait_for("the release", WAIT_MAX, || (!self.holds_reports.load(SeqCst)).then_some(()));
            }
            if buffer.starts_with(b"POST /v1/bulk ") && self.fails_batches.load(SeqCst) {
                return self.fail(client);
            }
            server.write_all(&buffer[..count])?;
        }
    }
}

impl Home {
    fn new(variables: Vec<(&'static str, String)>) -> Self {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("keyward.env"), "PASSWORD=secret/dev/app#password\n").unwrap();
        Self { folder, variables }
    }

    fn variables(&self) -> Vec<(&str, &str)> {
        let own = self.variables.iter().map(|(name, value)| (*name, value.as_str()));
        own.chain([("PATH", "/usr/bin:/bin")]).collect()
    }

    fn run(&self, arguments: &[&str]) -> Run {
        Run::of(self.folder.path(), arguments, "", &self.variables())
    }

    fn log_in(&self, name: &str) {
        self.run(&["login", "-method=userpass", &format!("username={name}"), "password=correct-horse"]).expect(0);
    }

    /// Starts a program that prints its value, and waits until it has.
    fn start(&self, flags: &[&str], value: &str) -> Program {
        let arguments = [&["run"], flags, &["--", "sh", "-c", "echo has $PASSWORD; exec sleep 600"]].concat();
        let output = File::create(self.folder.path().join("output")).unwrap();
        let mut command = Run::command(self.folder.path(), &arguments, &self.variables());
        let program = Program(command.stdout(output.try_clone().unwrap()).stderr(output).spawn().unwrap());
        self.wait_for(value);
        program
    }

    fn wait_for(&self, value: &str) {
        let output = || suite::read(self.folder.path().join("output"));
        let seen = suite::try_wait(WAIT_MAX, || output().contains(&format!("has {value}")).then_some(()));
        assert!(seen.is_some(), "no {value} in {}", output());
    }

    fn copies(&self) -> Vec<PathBuf> {
        files(&self.folder.path().join(".keyward-offline"))
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        suite::signal(&self.0, "TERM");
        self.0.wait().ok();
    }
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

#[test]
fn a_person_starts_offline_only_with_a_permit_and_the_start_is_reported() {
    let mut team = Team::new();
    let ann = team.person("ann", "0");
    let before = files(ann.folder.path());
    ann.run(&SHOW).expect(0);
    assert_eq!((files(ann.folder.path()), team.proxy.reports.load(SeqCst)), (before, 0));
    team.assert_no_offline_start(&ann, "");

    // Only the first of several starts reports and writes.
    team.allow("ann", "7d");
    for _ in 0..2 {
        ann.run(&SHOW).expect(0);
    }
    assert_eq!((ann.copies().len(), team.proxy.reports.load(SeqCst)), (1, 1));
    for file in files(ann.folder.path()) {
        assert!(!String::from_utf8_lossy(&fs::read(&file).unwrap()).contains(FIRST), "{}", file.display());
    }

    ann.log_in("ann");
    let run = team.offline(&ann, &SHOW).expect(0);
    assert!(run.out.trim() == FIRST && run.err.contains("offline copy, which was made"), "{}", run.err);
    let run = team.offline(&ann, &["run", "-override", "USER_NAME=secret/dev/app#user", "--", "echo", "started"]);
    assert!(run.code != 0 && run.out.is_empty() && run.err.contains("lacks variables"), "{}", run.err);

    ann.run(&SHOW).expect(0);
    let shown = team.admin("access show ann").expect(0).out;
    for part in ["(offline for 7d)", "may hold an offline copy of version 1 of secret/dev/app", "1 offline start"] {
        assert!(shown.contains(part), "{shown}");
    }
    let plan = team.admin("incident open -plan -principal=ann");
    assert!(format!("{}{}", plan.out, plan.err).contains("may hold an offline copy until"), "{}{}", plan.out, plan.err);
}

#[test]
fn a_denial_a_revocation_another_login_or_a_logout_deletes_the_copy() {
    let mut team = Team::new();
    let ann = team.person("ann", "7d");
    team.allow("ben", "7d");

    for end in ["entry", "permit", "token", "ben", "logout"] {
        team.allow("ann", "7d");
        ann.log_in("ann");
        ann.run(&SHOW).expect(0);
        assert_eq!(ann.copies().len(), 1, "{end}");

        match end {
            "entry" => team.post("sys/access/remove", &json!({ "who": "ann", "level": "read", "path": "secret/dev/" })),
            "permit" => team.allow("ann", "0"),
            "token" => drop(team.admin("lease revoke -prefix auth/userpass/login").expect(0)),
            "ben" => ann.log_in("ben"),
            _ => drop(ann.run(&["logout"]).expect(0)),
        }
        if ["entry", "permit", "token"].contains(&end) {
            assert_eq!(ann.run(&SHOW).code == 0, end == "permit", "{end}");
        }
        assert!(ann.copies().is_empty(), "{end}");
        team.assert_no_offline_start(&ann, "");
    }
}

#[test]
fn a_copy_that_is_damaged_ended_or_not_the_machines_own_is_not_used() {
    let mut team = Team::new();
    let [mut shop, other] = ["shop", "other"].map(|name| team.machine(name, "7d"));
    let [own, foreign] = [&shop, &other].map(|home| {
        home.run(&SHOW).expect(0);
        home.copies().remove(0)
    });

    let whole = fs::read(&own).unwrap();
    for bytes in [whole[..whole.len() / 2].to_vec(), fs::read(foreign).unwrap()] {
        fs::write(&own, bytes).unwrap();
        team.assert_no_offline_start(&shop, "damaged, or belongs to another");
    }
    fs::write(&own, whole).unwrap();
    assert_eq!(team.offline(&shop, &SHOW).expect(0).out.trim(), FIRST);

    // The same credentials, for another server.
    shop.variables[0].1 = format!("{}/other", team.address);
    team.assert_no_offline_start(&shop, "");

    team.allow("other", "2s");
    other.run(&SHOW).expect(0);
    suite::rest(Duration::from_secs(2));
    team.assert_no_offline_start(&other, "");
    assert!(other.copies().is_empty());
}

#[test]
fn a_machine_that_watches_gets_the_current_values_after_the_outage() {
    let mut team = Team::new();
    let shop = team.machine("shop", "7d");
    shop.run(&SHOW).expect(0);

    team.set_down(true);
    team.put(SECOND);
    let program = shop.start(&["-watch"], FIRST);
    team.set_down(false);
    shop.wait_for(SECOND);
    assert_eq!(team.access("shop")["offline_starts"]["count"], 1);
    drop(program);

    team.root.delete("auth/approle/role/shop").expect(204);
    assert_ne!(shop.run(&SHOW).code, 0);
    assert!(shop.copies().is_empty());
}

#[test]
fn a_running_program_reports_its_offline_start_and_renews_the_copy() {
    let mut team = Team::new();
    let shop = team.machine("shop", "7d");
    shop.run(&SHOW).expect(0);

    team.set_down(true);
    team.put(SECOND);
    let _program = shop.start(&[], FIRST);
    team.set_down(false);
    suite::wait_for("the report", WAIT_MAX, || (team.access("shop")["offline_starts"]["count"] == 1).then_some(()));
    suite::wait_for("the new value", WAIT_MAX, || (team.offline(&shop, &SHOW).out.trim() == SECOND).then_some(()));
}

#[test]
fn a_machine_asks_another_node_before_it_uses_its_copy() {
    let mut team = Team::new();
    let mut shop = team.machine("shop", "7d");
    let (address, first) = Proxy::start(&team.address, (503, r#"{"errors":["Vault is sealed"]}"#));
    shop.variables[0].1 = format!("{address},{}", team.address);
    shop.run(&SHOW).expect(0);

    first.is_down.store(true, SeqCst);
    team.put(SECOND);
    let run = shop.run(&SHOW).expect(0);
    assert!(run.out.trim() == SECOND && !run.err.contains("offline copy"), "{}{}", run.out, run.err);
}

#[test]
fn the_login_in_the_lines_of_a_machine_with_a_copy_does_not_wait_for_a_silent_server() {
    let mut team = Team::new();
    let mut shop = team.machine("shop", "7d");
    let (address, front) = Proxy::start(&team.address, SILENCE);
    shop.variables[0].1 = address;
    shop.variables.push(("KEYWARD_AUTO_LOGIN", "true".into()));
    shop.run(&SHOW).expect(0);

    let role_id = format!("role_id={}", shop.variables[1].1);
    let secret_id = format!("secret_id={}", shop.variables[2].1);
    let login = ["login", "-token-only", "-method=approle", role_id.as_str(), secret_id.as_str()];
    shop.run(&login).expect(0);

    front.is_down.store(true, SeqCst);
    let began = Instant::now();
    shop.run(&login).expect(2);
    assert!(began.elapsed() < WAIT_MAX / 2, "{:?}", began.elapsed());
}

#[test]
fn silent_nodes_are_asked_together_and_a_healthy_one_among_them_serves() {
    let mut team = Team::new();
    let mut shop = team.machine("shop", "7d");
    let (addresses, nodes): (Vec<_>, Vec<_>) = (0..5).map(|_| Proxy::start(&team.address, SILENCE)).unzip();
    shop.variables[0].1 = addresses.join(",");
    shop.variables.push(("KEYWARD_AUTO_LOGIN", "true".into()));
    shop.run(&SHOW).expect(0);

    team.put(SECOND);
    for node in &nodes {
        node.is_down.store(true, SeqCst);
    }
    let began = Instant::now();
    assert_eq!(shop.run(&SHOW).expect(0).out.trim(), FIRST);
    // It takes less than three seconds on an idle machine.
    assert!(began.elapsed() < Duration::from_secs(8), "{:?}", began.elapsed());

    nodes[1].is_down.store(false, SeqCst);
    assert_eq!(shop.run(&SHOW).expect(0).out.trim(), SECOND);
}

#[test]
fn the_404_of_a_proxy_deletes_no_copy_of_a_machine() {
    let mut team = Team::new();
    let mut shop = team.machine("shop", "7d");
    let (address, front) = Proxy::start(&team.address, (404, "404 page not found"));
    shop.variables[0].1 = address;
    shop.run(&SHOW).expect(0);

    front.is_down.store(true, SeqCst);
    assert_ne!(shop.run(&SHOW).code, 0);
    front.is_down.store(false, SeqCst);
    assert_eq!(team.offline(&shop, &SHOW).expect(0).out.trim(), FIRST);
}

#[test]
fn a_renewal_delays_no_start_and_outlasts_a_short_program() {
    let mut team = Team::new();
    let ann = team.person("ann", "7d");
    ann.run(&SHOW).expect(0);
    let copy = ann.copies().remove(0);

    // Each new login makes a renewal due. With `-watch`, `run` has no companion.
    for flags in [&[][..], &["-watch"]] {
        ann.log_in("ann");
        let before = fs::read(&copy).unwrap();
        ann.run(&[&["run"], flags, &["--", "true"]].concat()).expect(0);
        assert_ne!(fs::read(&copy).unwrap(), before, "{flags:?}");
    }

    ann.log_in("ann");
    team.proxy.holds_reports.store(true, SeqCst);
    let _program = ann.start(&[], FIRST);
    team.proxy.holds_reports.store(false, SeqCst);
    // A start that waited for the report would first warn that it got no answer.
    let output = suite::read(ann.folder.path().join("output"));
    assert!(output.starts_with("has "), "{output}");
}

#[test]
fn a_machine_keeps_its_copy_when_addresses_change_and_a_refusal_at_any_deletes_it() {
    let mut team = Team::new();
    let mut shop = team.machine("shop", "7d");
    shop.run(&SHOW).expect(0);

    let (added, node) = Proxy::start(&team.address, BAD_GATEWAY);
    node.is_down.store(true, SeqCst);
    shop.variables[0].1 = format!("{added},{}", team.address);
    assert_eq!(team.offline(&shop, &SHOW).expect(0).out.trim(), FIRST);
    shop.variables[0].1 = added;
    team.assert_no_offline_start(&shop, "other addresses");

    node.is_down.store(false, SeqCst);
    team.root.delete("auth/approle/role/shop").expect(204);
    assert_ne!(shop.run(&SHOW).code, 0);
    shop.variables[0].1.clone_from(&team.address);
    team.assert_no_offline_start(&shop, "");
}

#[test]
fn a_person_in_a_tenant_has_one_copy_with_and_without_its_name() {
    let team = Team::new();
    let admin = Home::new(vec![("KEYWARD_ADDR", team.address.clone())]);
    let wrapped = team.admin("tenant create acme -field=wrapping_token").expect(0).out;
    let token = admin.run(&["unwrap", "-field=token", wrapped.trim()]).expect(0).out;
    admin.run(&["login", token.trim()]).expect(0);
    for line in [
        "secrets enable -path=secret kv-v2",
        "kv put secret/dev/app password=of-acme",
        "auth enable userpass",
        "write auth/userpass/users/bo password=correct-horse",
        "access allow bo read secret/dev/ -offline=7d",
    ] {
        admin.run(&line.split(' ').collect::<Vec<_>>()).expect(0);
    }

    let bo = Home::new(vec![("KEYWARD_ADDR", team.address.clone())]);
    bo.run(&["login", "-namespace=acme", "-method=userpass", "username=bo", "password=correct-horse"]).expect(0);
    bo.run(&SHOW).expect(0);
    let run = team.offline(&bo, &["run", "-namespace=acme", "--", "printenv", "PASSWORD"]).expect(0);
    assert_eq!(run.out.trim(), "of-acme");
}

#[test]
fn a_write_whose_project_cannot_be_checked_needs_force() {
    let team = Team::new();
    let behind = |status: u16| {
        let (address, front) = Proxy::start(&team.address, (status, r#"{"errors":["no batches"]}"#));
        front.fails_batches.store(true, SeqCst);
        Home::new(vec![("KEYWARD_ADDR", address), ("KEYWARD_TOKEN", "root".into())])
    };

    for verb in ["put", "patch"] {
        let write = ["kv", verb, "secret/dev/app", "password=new", "user=web"];
        let refusal = behind(500).run(&write).expect(1).err;
        assert!(refusal.contains("[breaks] could not check"), "{refusal}");
        behind(500).run(&[&write[..2], &["-force=breaks"], &write[2..]].concat()).expect(0);

        let lasting = behind(403).run(&write).expect(1).err;
        assert!(lasting.contains("[breaks] could not check") && !lasting.contains("try again"), "{lasting}");
    }
}
