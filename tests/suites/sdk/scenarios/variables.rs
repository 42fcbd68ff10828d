//! One table of variables, which the command line, the agent and every library obey.

use std::process::Command;

use keyward_tests::reservation::Port;
use keyward_tests::server::{ROOT, binary};
use serde_json::json;

use crate::Library;
use crate::process::Process;
use crate::world::{World, eventually, value};

const AGENT: &str = r#"
exit_after_auth = true
vault { retry { num_retries = -1 } }
auto_auth {
  method "approle" {
    exit_on_err = true
    config = { role_id_file_path = "role-id", secret_id_file_path = "secret-id", remove_secret_id_file_after_reading = false }
  }
}
template_config { exit_on_retry_failure = true }
template {
  destination = "rendered"
  contents = "{{ with secret \"secret/data/variables/db\" }}{{ .Data.data.password }}{{ end }}"
}
"#;

#[derive(Clone, Copy, Debug)]
enum Client {
    Library,
    /// Under this name of the binary.
    Command(&'static str),
    Agent(&'static str),
}

/// How a read shows that a variable was obeyed.
#[derive(Clone, Copy)]
enum Effect {
    Succeeds,
    Fails,
    StatesPurpose,
    ProvesKey,
}

/// A variable without its prefix, its value, the variables beside it, and its effect.
type Row<'a> = (&'static str, String, &'a [(&'static str, String)], Effect);

pub(super) fn variables(world: &mut World) {
    let login = world.approle("10m", "1h");
    world.file("role-id", &login[0].1);
    world.file("secret-id", &login[1].1);
    world.file("agent.hcl", AGENT);
    for name in ["keyward", "vault"] {
        std::os::unix::fs::symlink(binary(), world.home(name)).unwrap();
    }
    assert!(run(world, "keyward", &["token", "key", "key"], &[]).is_some());

    let port = Port::reserve();
    let (_server, pem) = start_tls_server(world, &port, &login);
    let plain = [("ADDR", world.proxy.urls[0].clone())];
    let tls = [("ADDR", format!("https://{}", port.address()))];
    let trusted = [tls[0].clone(), ("CACERT", world.home("trust/vault-ca.pem"))];
    let other_ca = rcgen::generate_simple_self_signed(["other.example".to_owned()]).unwrap().cert.pem();
    let system = ("SSL_CERT_FILE", world.home("trust/vault-ca.pem"));
    let outdated = [tls[0].clone(), ("CACERT_BYTES", other_ca), system];

    let table: [Row<'_>; 14] = [
        ("ADDR", world.proxy.urls[1].clone(), &[], Effect::Succeeds),
        ("CACERT", world.home("trust/vault-ca.pem"), &tls, Effect::Succeeds),
        ("CACERT_BYTES", pem, &tls, Effect::Succeeds),
        ("CAPATH", world.home("trust"), &tls, Effect::Succeeds),
        ("CAPATH", world.home("trust/vault-ca.pem"), &tls, Effect::Succeeds),
        ("TRUST_SYSTEM", "true".into(), &outdated, Effect::Succeeds),
        ("TRUST_SYSTEM", "false".into(), &outdated, Effect::Fails),
        ("TRUST_SYSTEM", "true".into(), &trusted, Effect::Succeeds),
        ("TLS_SERVER_NAME", "other.example".into(), &trusted, Effect::Fails),
        ("CLIENT_TIMEOUT", "soon".into(), &plain, Effect::Fails),
        ("NAMESPACE", "missing".into(), &plain, Effect::Fails),
        ("PURPOSE", "charge".into(), &plain, Effect::StatesPurpose),
        ("BIND_TOKEN", "true".into(), &plain, Effect::ProvesKey),
        ("DPOP_KEY", world.home("key"), &plain, Effect::ProvesKey),
    ];

    // The binary is the same beside every library.
    let mut clients = vec![(Client::Library, "KEYWARD_")];
    if world.library == Library::Rust {
        clients.extend([(Client::Command("keyward"), "KEYWARD_"), (Client::Agent("keyward"), "KEYWARD_")]);
        clients.extend([(Client::Command("vault"), "VAULT_"), (Client::Agent("vault"), "VAULT_")]);
        check_keywards_prefix_under_the_name_vault(world, &plain[0].1, &login);
    }

    for row in table.iter().filter(|row| row.0 == "CAPATH") {
        for prefix in ["BAO_", "VAULT_"] {
            check(world, Client::Library, prefix, &login, row);
        }
    }

    for (client, prefix) in clients {
        for row in &table {
            check(world, client, prefix, &login, row);
        }
    }
}

fn check(world: &World, client: Client, prefix: &str, login: &[(&'static str, String)], row: &Row<'_>) {
    let (name, given, beside, effect) = row;
    // The Rust library runs in this process, whose system authorities a row cannot replace.
    let is_in_process = matches!(client, Client::Library) && world.library == Library::Rust;
    if is_in_process && matches!(effect, Effect::Succeeds) && beside.iter().any(|it| it.0 == "SSL_CERT_FILE") {
        return;
    }

    let login = login.iter().map(|(name, value)| (name.trim_start_matches("KEYWARD_"), value.clone()));
    let all = login.chain(beside.iter().cloned()).chain([("AUTO_LOGIN", "true".to_owned()), (*name, given.clone())]);
    // This variable stands for the authorities of the system.
    let full = |name: &str| if name == "SSL_CERT_FILE" { name.to_owned() } else { format!("{prefix}{name}") };
    let owned: Vec<_> = all.map(|(name, value)| (full(name), value)).collect();
    let variables: Vec<_> = owned.iter().map(|(name, value)| (name.as_str(), value.clone())).collect();

    world.proxy.reset();
    let has_value = read(world, client, &variables);
    let is_obeyed = match effect {
        Effect::Succeeds => has_value,
        Effect::Fails => !has_value,
        Effect::StatesPurpose => has_value && has_stated_purpose(world),
        Effect::ProvesKey => has_value && world.proxy.seen("secret").iter().any(|read| read.header("dpop").is_some()),
    };
    assert!(is_obeyed, "{client:?} ignores {prefix}{name} (it read the value: {has_value})");
}

fn check_keywards_prefix_under_the_name_vault(world: &World, address: &str, login: &[(&'static str, String)]) {
    let variables = [
        ("VAULT_ADDR", address.to_owned()),
        ("VAULT_TOKEN", world.token("1h")),
        ("KEYWARD_PURPOSE", "charge".to_owned()),
        ("KEYWARD_BIND_TOKEN", "true".to_owned()),
    ];

    world.proxy.reset();
    let printed = run(world, "vault", &["kv", "get", &world.reference("db")], &[&variables, login].concat()).unwrap();
    assert!(has_stated_purpose(world));
    assert!(printed.contains("KEYWARD_BIND_TOKEN has no effect under this program's name; set VAULT_BIND_TOKEN"));
}

fn has_stated_purpose(world: &World) -> bool {
    let reads = world.proxy.seen("secret");
    reads.iter().any(|read| read.body["purpose"] == "charge" || read.header("keyward-purpose") == Some("charge"))
}

/// Whether the client gets the password.
fn read(world: &World, client: Client, variables: &[(&str, String)]) -> bool {
    let db = world.reference("db");
    let got = match client {
        Client::Library => {
            let mut app = world.driver(variables);
            // A timeout in an argument would win over its variable.
            let settings = json!({ "retry_seconds": 600 });
            app.call("open", settings).and_then(|_| app.try_get(&db)).ok().map(|secret| secret.to_string())
        }
        Client::Command(program) => run(world, program, &["kv", "get", "-field=password", &db], variables),
        Client::Agent(program) => {
            world.file("rendered", "");
            run(world, program, &["agent", "-config=agent.hcl"], variables);
            std::fs::read_to_string(world.home("rendered")).ok()
        }
    };
    got.is_some_and(|text| text.contains(&value(1)))
}

/// Returns all that the binary prints, if it succeeds.
fn run(world: &World, program: &str, arguments: &[&str], variables: &[(&str, String)]) -> Option<String> {
    let mut command = Command::new(world.home(program));
    command.args(arguments).current_dir(world.home("")).env_clear().env("HOME", world.home(""));

    let output = command.envs(variables.iter().cloned()).output().unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    output.status.success().then_some(printed)
}

/// Starts a server with the same secret and login as the cluster, and returns it with its authority.
fn start_tls_server(world: &World, port: &Port, login: &[(&'static str, String)]) -> (Process, String) {
    std::fs::create_dir(world.home("trust")).unwrap();
    std::fs::create_dir(world.home("server")).unwrap();

    // Only under this name does the development server have TLS.
    let mut command = Command::new(world.home("vault"));
    command.args(["server", "--dev-tls", "--dev-root-token-id", ROOT, "--dev-tls-cert-dir", &world.home("trust")]);
    command.args(["--dev-listen-address", &port.address().to_string()]);
    let server = Process::start(command, &[("HOME".to_owned(), world.home("server"))].into());

    let authority = world.home("trust/vault-ca.pem");
    let root = [
        ("VAULT_ADDR", format!("https://{}", port.address())),
        ("VAULT_CACERT", authority.clone()),
        ("VAULT_TOKEN", ROOT.to_owned()),
    ];
    let write = |path: &str, body: serde_json::Value| {
        let file = format!("@{}", world.file("body.json", &body.to_string()));
        eventually(path, || run(world, "vault", &["write", path, &file], &root));
    };

    write(&world.path("data", "db"), json!({ "data": { "password": value(1) } }));
    write("sys/policies/acl/app", json!({ "policy": r#"path "secret/*" { capabilities = ["read"] }"# }));
    write("sys/auth/approle", json!({ "type": "approle" }));
    write("auth/approle/role/app", json!({ "role_id": login[0].1, "token_policies": "app" }));
    write("auth/approle/role/app/custom-secret-id", json!({ "secret_id": login[1].1 }));

    (server, std::fs::read_to_string(authority).unwrap())
}
