//! A program under `run` or the agent, as a machine that has only the printed lines.

use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use keyward_tests::database::{Database, Product, ROLE};
use keyward_tests::{prerequisite, suite};
use serde_json::Value;
use tempfile::TempDir;

use crate::responder::Run;
use crate::served::Server;

const WAIT_MAX: Duration = Duration::from_secs(60);
const SHOW: &str = r#"sh -c 'echo "has $KEY $OLD $OTHER."; exec sleep 600'"#;
const ADD_BOUND: &str = "machine add shop -bind";
const REVOKE_TOKENS: &str = "lease revoke -prefix auth/approle/login";
const ROTATE: &str = "rotate start secret/hook key=new -promote";
const FORCE: &str = "rotate complete secret/hook -force -reason=leaked";

struct Machine {
    server: Server,
    admin_home: TempDir,
    home: TempDir,
    process: Option<Child>,
}

impl Machine {
    fn new() -> Self {
        Self::added_by("machine add shop")
    }

    fn added_by(line: &str) -> Self {
        let admin_home = tempfile::tempdir().unwrap();
        let flags = ["--dev", "--dev-root-token-id=root", "--dev-listen-address=127.0.0.1:0"];
        let server = Server::start(admin_home.path(), &flags);
        let machine = Self { server, admin_home, home: tempfile::tempdir().unwrap(), process: None };

        machine.admin("kv put secret/hook key=old note=a");
        machine.admin("kv put secret/other key=one");
        machine.install(line);
        machine.admin("access allow shop read secret/");
        machine.write("keyward.env", "KEY=secret/hook#key\nOLD:=-\nOTHER=secret/other#key");
        std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_keyward"), machine.home.path().join("keyward")).unwrap();
        machine
    }

    fn install(&self, line: &str) {
        let printed = self.json(line);
        for (file, field) in [("shop.secret-id", "secret_id"), ("role-id", "role_id"), ("login.sh", "instructions")] {
            self.write(file, printed[field].as_str().unwrap());
        }
    }

    fn attempt(&self, line: &str) -> Run {
        self.attempt_as("root", line)
    }

    fn attempt_as(&self, token: &str, line: &str) -> Run {
        let address = self.server.word_after("Address:");
        let variables = [("KEYWARD_ADDR", address.as_str()), ("KEYWARD_TOKEN", token)];
        Run::of(self.admin_home.path(), &line.split(' ').collect::<Vec<_>>(), "", &variables)
    }

    fn admin(&self, line: &str) -> String {
        self.attempt(line).expect(0).out
    }

    fn json(&self, line: &str) -> Value {
        let printed: Value = serde_json::from_str(&self.admin(&format!("{line} -format=json"))).unwrap();
        printed.get("data").unwrap_or(&printed).clone()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.home.path().join(name), text).unwrap();
    }

    fn start(&mut self, script: &str) {
        let home = self.home.path();
        let output = File::create(home.join("output")).unwrap();
        let path = format!("{}:{}", home.display(), std::env::var("PATH").unwrap());

        let mut shell = Command::new("sh");
        shell.args(["-c", &format!(". ./login.sh; {script}")]).current_dir(home).process_group(0);
        shell.env_clear().env("HOME", home).env("PATH", path);
        shell.stdin(Stdio::piped()).stdout(output.try_clone().unwrap()).stderr(output);
        self.process = Some(shell.spawn().unwrap());
    }

    /// Starts `run -watch` with this alias as `OLD`.
    fn watch(&mut self, alias: &str) {
        self.write("keyward.local.env", &format!("OLD=secret/hook#key?alias={alias}"));
        self.start(&format!("exec keyward run -watch -- {SHOW}"));
    }

    /// Starts an agent that prints the same line.
    fn agent(&mut self, alias: &str) {
        let names = ["hook", &format!("hook?alias={alias}"), "other"];
        let reads = names.map(|name| r#"{{ (secret "secret/NAME").Data.data.key }}"#.replace("NAME", name));
        self.write("in", &format!("has {}.\n", reads.join(" ")));
        let config = r#"template { source = "in" destination = "out" command = "cat out" }
            auto_auth { method "approle" {
                config = { role_id_file_path = "role-id" secret_id_file_path = "shop.secret-id" }
            } }"#;
        self.write("agent.hcl", config);
        self.start("exec keyward agent -config=agent.hcl");
    }

    /// Starts a program that saves its account.
    fn start_with_account(&mut self, flags: &str, path: &str) {
        let program = r#"sh -c 'echo $DB_USERNAME $DB_PASSWORD >account; echo started; exec sleep 600'"#;
        self.start(&format!("exec keyward run {flags} -env 'DB_*={path}' -- {program}"));
        self.wait("started");
    }

    fn connect(&self, database: &Database) {
        fs::write(self.admin_home.path().join("db.json"), database.config().to_string()).unwrap();
        self.admin("secrets enable database");
        self.admin("write database/config/main @db.json");
    }

    fn can_log_in(&self, database: &Database) -> bool {
        let account = suite::read(self.home.path().join("account"));
        account.trim().split_once(' ').is_some_and(|(user, password)| database.login(user, password).is_ok())
    }

    fn wait(&self, text: &str) {
        let output = || suite::read(self.home.path().join("output"));
        let seen = suite::try_wait(WAIT_MAX, || output().contains(text).then_some(()));
        assert!(seen.is_some(), "no {text:?} in {}", output());
    }

    fn wait_for_holders(&self, count: usize) {
        let holders = || self.json("read sys/readers/secret/hook")["holders"].as_array().map_or(0, Vec::len);
        suite::wait_for("a report", WAIT_MAX, || (holders() == count).then_some(()));
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            suite::signal(process, "TERM");
            process.wait().ok();
        }
    }
}

#[test]
fn a_rotation_keeps_the_end_until_it_is_lifted() {
    let machine = Machine::new();
    let end_after =
        |flags: &str| machine.json(&format!("machine rotate shop -overlap=0{flags}"))["secret_ids"][0]["until"].take();
    assert_eq!(end_after(""), Value::Null);

    let end = end_after(" -until=5d");
    assert!(end.is_string());
    assert_eq!(end_after(""), end);
    assert!(machine.attempt("machine rotate shop").expect(2).err.contains("falls within the overlap"));
    assert_eq!(end_after(" -until=never"), Value::Null);
}

#[test]
fn run_logs_in_again_with_a_replaced_secret_id() {
    let mut machine = Machine::new();
    machine.watch("current");
    machine.wait("has old old one.");

    machine.install("machine rotate shop -overlap=0");
    machine.admin(REVOKE_TOKENS);
    machine.admin("kv put secret/other key=two");
    machine.wait("has old old two.");
}

#[test]
fn run_binds_each_login_and_follows_events() {
    let mut machine = Machine::added_by(ADD_BOUND);
    machine.install("machine rotate shop");
    machine.watch("current");
    machine.wait("has old old one.");

    machine.admin(REVOKE_TOKENS);
    machine.admin("kv put secret/other key=two");
    machine.wait("has old old two.");
}

#[test]
fn watch_logs_in_again_until_its_login_is_refused() {
    let mut machine = Machine::added_by(ADD_BOUND);
    machine.start(r#"keyward watch secret/; echo "ended with $?.""#);
    // The watch may miss the first writes, and one that repeats a value is no change.
    let mut writes = 0_u32;
    suite::wait_for("a first change", WAIT_MAX, || {
        writes += 1;
        machine.admin(&format!("kv patch secret/hook key=new{writes}"));
        suite::read(machine.home.path().join("output")).contains("secret/hook").then_some(())
    });

    machine.admin(REVOKE_TOKENS);
    machine.admin("kv put secret/other key=two");
    machine.wait("secret/other  version 2");

    machine.admin("machine rotate shop -overlap=0 -field=secret_id");
    machine.admin(REVOKE_TOKENS);
    machine.wait("the secret id is wrong, expired or used up");
    machine.wait("ended with 2.");
}

#[test]
fn the_companion_reports_with_the_key_of_run() {
    let mut machine = Machine::added_by(ADD_BOUND);
    machine.start(&format!("exec keyward run -- {SHOW}"));
    machine.wait_for_holders(1);
}

#[test]
fn a_later_command_of_a_bound_machine_uses_its_grant() {
    let mut machine = Machine::added_by(ADD_BOUND);
    machine.start(r#"keyward grant create secret/hook && echo "has $(keyward grant read -field=key secret/hook).""#);
    machine.wait("has old.");
}

#[test]
fn a_bound_machine_asks_for_access_without_naming_a_key_file() {
    let mut machine = Machine::added_by(ADD_BOUND);
    machine.admin("access remove shop read secret/");
    machine.admin("auth enable userpass");
    fs::write(machine.admin_home.path().join("all.hcl"), r#"path "*" { capabilities = ["read", "update"] }"#).unwrap();
    machine.admin("policy write all all.hcl");
    machine.admin("write auth/userpass/users/olga password=secret token_policies=all");
    let approver = machine.admin("write -field=token auth/userpass/login/olga password=secret");

    machine.start(
        r#"keyward access request secret/hook -reason=a -wait && echo "has $(keyward kv get -field=key secret/hook).""#,
    );
    machine.wait("waiting for an answer");
    let requests = machine.json("approvals list");
    machine
        .attempt_as(approver.trim(), &format!("approvals approve -yes {}", requests[0]["id"].as_str().unwrap()))
        .expect(0);
    machine.wait("has old.");

    machine.start("keyward access request secret/other -reason=a");
    machine.wait("ask again with -wait");
}

#[test]
fn a_renamed_machine_still_gets_no_unbound_token() {
    let mut machine = Machine::added_by(ADD_BOUND);
    machine.admin("machine rename shop store");
    assert!(machine.admin("machine list").contains("bound tokens"));

    machine.start("KEYWARD_BIND_TOKEN= keyward kv get secret/hook");
    machine.wait("must bind its token");
}

#[test]
fn the_agent_renders_with_a_bound_token() {
    let mut machine = Machine::added_by(ADD_BOUND);
    machine.agent("current");
    machine.wait("has old old one.");
}

#[test]
fn the_proxy_signs_for_the_agent_but_not_for_a_copy_of_its_token() {
    let mut machine = Machine::added_by(ADD_BOUND);
    let port = keyward_tests::reservation::Port::reserve();
    let address = port.address().to_string();
    let config = r#"listener "tcp" { address = "ADDRESS" tls_disable = true }
        api_proxy { use_auto_auth_token = true }
        auto_auth {
            method "approle" { config = { role_id_file_path = "role-id" secret_id_file_path = "shop.secret-id" } }
            sink "file" { config = { path = "token" } }
        }"#;
    machine.write("agent.hcl", &config.replace("ADDRESS", &address));
    machine.start(
        "keyward agent -config=agent.hcl; keyward token key k; exec keyward agent -config=agent.hcl -dpop-key=k",
    );
    machine.wait("its key must be in a file");
    machine.wait("the agent is ready");

    let home = machine.home.path();
    let url = format!("http://{address}");
    let read = |token: &str| {
        Run::of(
            home,
            &["kv", "get", "-field=key", "secret/hook"],
            "",
            &[("KEYWARD_ADDR", &url), ("KEYWARD_TOKEN", token)],
        )
    };
    assert_eq!(read("").expect(0).out, "old");
    assert!(read(&suite::read(home.join("token"))).expect(2).err.contains("bound to a key"));
}

#[test]
fn a_key_alone_does_not_bind_the_token_of_a_sink() {
    let mut machine = Machine::new();
    let config = r#"exit_after_auth = true
        auto_auth {
            method "approle" { config = { role_id_file_path = "role-id" secret_id_file_path = "shop.secret-id" } }
            sink "file" { config = { path = "token" } }
        }"#;
    machine.write("agent.hcl", config);
    machine.start(
        r#"keyward token key k; KEYWARD_DPOP_KEY=k keyward agent -config=agent.hcl
        echo "has $(KEYWARD_TOKEN=$(cat token) keyward kv get -field=key secret/hook).""#,
    );
    machine.wait("has old.");
}

#[test]
fn a_stored_login_keeps_its_own_key() {
    let mut machine = Machine::added_by(ADD_BOUND);
    machine.start(
        r#"unset KEYWARD_AUTO_LOGIN KEYWARD_BIND_TOKEN
        keyward login -bind -no-print -method=approle role_id=@role-id secret_id=@shop.secret-id
        keyward grant create -bind secret/hook && echo "has $(keyward grant read -field=key secret/hook)."
        KEYWARD_TOKEN=$(cat .keyward-token) HOME=$PWD/other keyward kv get secret/hook
        keyward logout"#,
    );
    for text in ["has old.", "the token is bound to a key", "the token is revoked"] {
        machine.wait(text);
    }

    let denials = machine.admin("audit search -denied -format=json");
    assert!(denials.contains("INVALID_TOKEN") && !denials.contains("USE_DPOP_NONCE"), "{denials}");
}

#[test]
fn ssh_finds_the_roles_of_entries_and_shows_no_other() {
    let mut machine = Machine::new();
    machine.admin("secrets enable ssh");
    machine.admin("write ssh/config/ca key_type=ed25519");
    for role in ["hidden", "login", "ops"] {
        machine.admin(&format!("write ssh/roles/{role} key_type=ca allow_user_certificates=true allowed_users=deploy"));
    }
    machine.admin("access allow shop use ssh/login");
    machine.start("keyward ssh -ssh-executable=echo deploy@web1; echo exit $?.");
    machine.wait("deploy@web1\nexit 0.");

    machine.admin("access allow shop use ssh/ops");
    machine.start("keyward ssh -ssh-executable=echo deploy@web1; keyward read -format=json sys/internal/ui/mounts/ssh");
    machine.wait("choose a role with -role: login, ops\n");
    machine.wait("\"ops\"");
    assert!(!suite::read(machine.home.path().join("output")).contains("\"hidden\""));
}

#[test]
fn an_exported_token_outlasts_a_secret_id_with_one_use() {
    let mut machine = Machine::new();
    let issued = machine.json("write auth/approle/role/shop/secret-id num_uses=1");
    machine.write("shop.secret-id", issued["secret_id"].as_str().unwrap());
    machine.start(&format!("export KEYWARD_TOKEN; keyward kv get secret/hook && exec keyward run -- {SHOW}"));
    machine.wait("has old - one.");
}

#[test]
fn a_revoked_account_is_gone_when_run_ends() {
    let Some(database) = Database::start(Product::Postgres) else { return };
    let mut machine = Machine::new();
    machine.connect(&database);
    machine.admin(&format!("write database/roles/job db_name=main member_of={ROLE}"));
    machine.admin("access allow shop use database/job");

    machine.start("keyward run -revoke -env 'DB_*=database/creds/job' -- printenv DB_USERNAME; echo exit $?.");
    machine.wait("exit 0.");
    assert_eq!(database.accounts(), [""; 0]);
}

#[test]
fn a_new_login_brings_a_new_database_account() {
    let Some(database) = Database::start(Product::Postgres) else { return };
    let mut machine = Machine::new();
    machine.connect(&database);
    machine.admin(&format!("write database/roles/job db_name=main member_of={ROLE}"));
    machine.admin("access allow shop use database/job");
    machine.start_with_account("-watch", "database/creds/job");

    machine.admin(REVOKE_TOKENS);
    machine.wait("restarting the program");
    suite::wait_for("an account that works", WAIT_MAX, || machine.can_log_in(&database).then_some(()));
}

#[test]
fn a_program_that_is_not_watched_is_stopped_when_its_account_has_ended() {
    let Some(database) = Database::start(Product::Postgres) else { return };
    let mut machine = Machine::new();
    machine.connect(&database);
    machine.admin(&format!("write database/roles/job db_name=main member_of={ROLE} default_ttl=5 max_ttl=5"));
    machine.admin("access allow shop use database/job");

    machine.start("keyward run -env 'DB_*=database/creds/job' -- cat; echo exit $?.");
    machine.wait("has ended: stopping the program\nexit 2.");
}

#[test]
fn a_periodic_rotation_waits_for_the_program_and_doctor_names_it() {
    let Some(database) = Database::start(Product::Postgres) else { return };
    let mut machine = Machine::new();
    machine.connect(&database);
    machine.admin(&format!("database role web -member-of={ROLE} -rotation-period=5s"));
    machine.admin("access allow shop read database/web");
    machine.start_with_account("", "database/static-creds/web");

    let finding = "shop holds its password";
    suite::wait_for(finding, WAIT_MAX, || machine.attempt("doctor").out.contains(finding).then_some(()));
    assert!(machine.can_log_in(&database));
}

#[test]
fn a_refused_use_makes_run_log_in_again() {
    let target = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", target.local_addr().unwrap());
    let mut machine = Machine::new();
    machine.admin("kv patch secret/hook key=long-enough-to-redact");
    machine.admin(&format!("egress allow secret/hook {url} -in=header:authorization -network=127.0.0.1/32"));
    machine.admin("access allow shop use secret/hook");
    machine.write("keyward.env", "");
    machine.write("call", &format!(r#"echo started; cat; curl -s -H "Authorization: $KEY" {url}"#));
    machine.start("exec keyward run -use KEY=secret/hook#key -- sh call");
    machine.wait("started");

    machine.admin(REVOKE_TOKENS);
    machine.process.as_mut().unwrap().stdin.take();
    machine.wait("has ended; it logs in again");
}

#[test]
fn run_says_why_it_cannot_log_in_again() {
    let mut machine = Machine::new();
    machine.watch("current");
    machine.wait("has old");

    machine.admin("machine rotate shop -overlap=0");
    machine.admin(REVOKE_TOKENS);
    machine.wait("cannot log in again: the login with KEYWARD_ROLE_ID failed: the role id or the secret id is wrong");
}

#[test]
fn the_script_has_a_token_that_its_programs_do_not_inherit() {
    let mut machine = Machine::new();
    let read = "KEYWARD_ROLE_ID= VAULT_TOKEN=$KEYWARD_TOKEN keyward kv get -field=key secret/hook";
    machine.start(&format!(r#"echo "has $({read})$(printenv KEYWARD_TOKEN).""#));
    machine.wait("has old.");
}

#[test]
fn a_denied_set_advises_the_right_to_write() {
    let mut machine = Machine::new();
    machine.admin("access remove shop read secret/");
    machine.admin("access allow shop read secret/hook");
    machine.start("keyward set -secret=secret/other key=two");
    machine.wait("keyward access allow shop write secret/other");
}

#[test]
fn the_program_does_not_inherit_the_login() {
    let mut machine = Machine::new();
    machine.start(r#"keyward run -- sh -c 'echo "has $KEY$KEYWARD_ROLE_ID$KEYWARD_SECRET_ID_FILE."'"#);
    machine.wait("has old.");
}

#[test]
fn a_stored_login_gives_way_only_to_the_printed_lines() {
    let mut machine = Machine::new();
    machine.write(".vault-token", "root");
    let write = "keyward kv put secret/other key=two";
    machine.start(&format!("{write} || {{ unset KEYWARD_AUTO_LOGIN; {write} && echo only as root; }}"));
    machine.wait("only as root");
}

#[test]
fn a_machine_unwraps_before_it_has_a_secret_id() {
    let mut machine = Machine::new();
    let token = machine.admin("kv get -wrap-ttl=5m -field=wrapping_token secret/hook");
    machine.write("shop.secret-id", "");
    machine.start(&format!(r#"echo "has $(keyward unwrap -field=key {token}).""#));
    machine.wait("has old.");
}

#[test]
fn a_projects_server_does_not_get_the_secret_id() {
    let mut machine = Machine::new();
    machine.start("echo @server=$KEYWARD_ADDR >keyward.local.env; unset KEYWARD_ADDR; keyward run -- true");
    machine.wait("you are not logged in to the project's server");
}

#[test]
fn a_verifier_holds_no_overlap_open() {
    for start in [Machine::watch, Machine::agent] {
        let mut machine = Machine::new();
        machine.admin(ROTATE);
        start(&mut machine, "previous-or-current");
        machine.wait("has new old one.");

        machine.wait_for_holders(1);
        let usage = &machine.json("rotate status secret/hook")["usage"];
        assert_eq!(format!("{}{}", usage["readers"], usage["holders"]), "[][]");
        machine.admin(FORCE);
        machine.wait("has new new one.");
    }
}

#[test]
fn an_edit_during_the_overlap_leaves_the_verifier_its_old_value() {
    let mut machine = Machine::new();
    machine.admin(ROTATE);
    machine.admin("kv patch secret/hook note=b");
    machine.watch("previous-or-current");
    machine.wait("has new old one.");
}

#[test]
fn a_verifier_gets_no_key_that_was_replaced_without_a_rotation() {
    let mut machine = Machine::new();
    machine.admin("kv patch secret/hook key=new");
    machine.watch("previous-or-current");
    machine.wait("has new new one.");
}

#[test]
fn a_verifiers_read_counts_as_exposure() {
    let mut machine = Machine::new();
    machine.start("keyward kv get -field=key -alias=previous-or-current secret/hook");
    machine.wait("old");
    assert!(machine.admin("report exposure shop").contains("secret/hook"));
}

#[test]
fn a_retired_previous_gives_way_to_the_current_value() {
    for start in [Machine::watch, Machine::agent] {
        let mut machine = Machine::new();
        machine.admin(ROTATE);
        start(&mut machine, "previous");
        machine.wait("has new old one.");

        machine.admin(FORCE);
        machine.wait("retired by a rotation, or disabled; the current version takes its place");
        machine.wait("has new new one.");
    }
}

#[test]
fn an_agent_replaces_a_value_that_was_retired_before_it_started() {
    let mut machine = Machine::new();
    machine.write("out", "has new old one.");
    machine.admin(ROTATE);
    machine.admin(FORCE);

    machine.agent("previous");
    machine.wait("has new new one.");
}

#[test]
fn a_deleted_secret_does_not_freeze_the_others() {
    for start in [Machine::watch, Machine::agent] {
        let mut machine = Machine::new();
        start(&mut machine, "current");
        machine.wait("has old old one.");

        machine.admin("kv delete -force secret/hook");
        machine.wait("no value found");
        machine.admin("kv put secret/other key=two");
        machine.wait("has old old two.");
    }
}

#[test]
fn a_retired_version_is_named_as_such() {
    let mut machine = Machine::new();
    machine.admin(ROTATE);
    machine.admin(FORCE);
    machine.start("keyward kv get -version=1 secret/hook");
    machine.wait("for version 1: the version was retired");
}

#[test]
fn doctor_names_the_holder_of_an_old_value() {
    let mut machine = Machine::new();
    machine.start(&format!("exec keyward run -- {SHOW}"));
    machine.wait_for_holders(1);
    machine.admin(&format!("{ROTATE} -overlap=1s"));

    let finding = "the rotation of secret/hook waits: version 1 is cached by shop";
    suite::wait_for(finding, WAIT_MAX, || machine.attempt("doctor").out.contains(finding).then_some(()));
}

#[test]
fn the_level_rotate_cannot_choose_where_a_value_goes() {
    let mut machine = Machine::new();
    let receiver = machine.server.word_after("Address:");
    machine.admin("access remove shop read secret/");
    machine.admin("access allow shop rotate secret/");
    machine.admin(&format!("write sys/hooks/other url={receiver} secrets=secret/other"));

    machine.start(&format!(
        "keyward write sys/hooks/own url={receiver} secrets=secret/hook ||
         keyward write sys/hooks/other secrets=secret/hook ||
         keyward rotate schedule set secret/ -interval=30d -hook=other ||
         keyward rotate start secret/hook key=new -hook=other || echo all refused"
    ));
    machine.wait("no hook of this name is defined for this secret");
    machine.wait("all refused");
}

#[test]
fn a_restart_in_a_terminal_waits_for_subprocesses() {
    let Some(script) = prerequisite::program("script") else { return };
    let mut machine = Machine::new();
    // Like npm, the outer shell passes no signal on. The folder stands for a port.
    machine.write("start", "sh serve; exit");
    let serve = r#"mkdir port || exit; trap 'sleep 0.3; rmdir port; exit' TERM; echo "has $OTHER."; sleep 600 & wait"#;
    machine.write("serve", serve);
    machine.start(&format!("exec {} -qfc 'exec keyward run -watch -- sh start' /dev/null", script.display()));
    machine.wait("has one.");

    machine.admin("kv put secret/other key=two");
    machine.wait("has two.");
}

#[test]
fn as_process_one_the_program_has_no_child_of_ours_and_is_reported() {
    let flags = "--map-root-user --pid --kill-child --mount-proc setsid";
    if !Command::new("unshare").args(flags.split(' ')).arg("true").status().is_ok_and(|status| status.success()) {
        return prerequisite::skip("pid-namespace", "cannot create a namespace for process ids");
    }
    let mut machine = Machine::new();
    machine.write(
        "count",
        r#"grep -ls "^PPid:.$$\$" /proc/[0-9]*/status >found; echo "$(wc -l <found) children"; read _"#,
    );
    machine.start(&format!("exec unshare {flags} keyward run -- sh count"));
    machine.wait("0 children");
    machine.wait_for_holders(1);
}

#[test]
fn as_process_one_the_program_starts_in_a_terminal_from_outside() {
    let flags = "--map-root-user --pid --kill-child --mount-proc";
    if !Command::new("unshare").args(flags.split(' ')).arg("true").status().is_ok_and(|status| status.success()) {
        return prerequisite::skip("pid-namespace", "cannot create a namespace for process ids");
    }
    let Some(script) = prerequisite::program("script") else { return };

    let mut machine = Machine::new();
    machine.write("greet", "echo started; read _");
    machine.start(&format!("exec {} -qec 'unshare {flags} keyward run -- sh greet' /dev/null", script.display()));
    machine.wait("started");
}
