//! Unmodified third-party clients: hvac with its own suite, OpenBao's Go client, node-vault, Terraform and HashiCorp's
//! agent.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use keyward_tests::server::{ROOT, Server, binary};
use keyward_tests::{prerequisite, suite};
use serde_json::json;

/// Timeout for the agent to render the expected contents. It polls every second.
const RENDERED_MAX: Duration = Duration::from_secs(60);

#[test]
fn a_generated_client_adds_a_person_and_sets_a_variable() {
    let python = suite::cache_dir("programs").join("generator/bin/python");
    if !python.exists() {
        return prerequisite::skip("generator", format_args!("{} not found", python.display()));
    }
    run(Command::new(python).arg("-B").arg(suite::data("generator/flow.py")));
}

#[test]
fn hvac() {
    let Some(python) = python() else { return };
    run(Command::new(python).arg("-B").arg(suite::data("clients/hvac_flow.py")));
}

/// The same flow with the `secret` mount backed by an external store.
#[test]
fn hvac_with_external_store() {
    let Some(python) = python() else { return };
    let (store, server) = (Server::dev(), Server::dev());
    server.client().delete("sys/mounts/secret").expect(204);
    let store_config = json!({ "address": store.address, "mount": "secret", "token": ROOT });
    server.client().post("sys/mounts/secret", &json!({ "type": "openbao", "store": store_config })).expect(204);
    run_against(&server, Command::new(python).arg("-B").arg(suite::data("clients/hvac_flow.py")));
    store.client().get("secret/data/hvac/folder/leaf").expect(200);
}

/// hvac's own integration tests, which start the binary as `vault`.
#[test]
fn hvac_suite() {
    let Some(mut command) = python().map(Command::new) else { return };
    run_with_own_servers(command.arg("-B").arg(suite::data("clients/hvac_suite/run.py")).arg(suite::cache_dir("hvac")));
}

#[test]
fn logins_by_jwt() {
    unittest("logins", "test_jwt");
}

#[test]
fn team_of_the_guide() {
    unittest("logins", "test_team");
}

#[test]
fn people_of_a_provider() {
    unittest("logins", "test_people");
}

#[test]
fn logins_by_browser() {
    unittest("logins", "test_oidc");
}

#[test]
fn logins_by_kubernetes() {
    unittest("logins", "test_kubernetes");
}

/// The AWS login and engine with hvac, boto3, `vault`, Terraform and a snapshot of Vault, which also has TOTP keys.
#[test]
fn aws_mounts() {
    let (Some(mut command), Some(moto)) = (python().map(Command::new), keyward_tests::moto::Moto::start()) else {
        return;
    };
    command.args(["-B", "-m", "run_tests", "test_aws"]).current_dir(suite::data("clients/logins"));
    run_with_own_servers(command.envs(moto.variables()).env("PYTHONPATH", suite::data("clients/terraform")));
}

#[test]
fn logins_by_ldap() {
    unittest("logins", "test_ldap");
}

#[test]
fn ldap_renewals_equal_those_of_vault() {
    unittest("logins", "test_ldap_renewals");
}

#[test]
fn identity_tokens() {
    unittest("logins", "test_identity_tokens");
}

#[test]
fn terraform_with_a_directory() {
    unittest("terraform", "test_directory");
}

#[test]
fn helm_chart() {
    unittest("logins", "test_helm");
}

#[test]
fn three_nodes_from_one_certificate() {
    unittest("logins", "test_install");
}

#[test]
fn joining_as_in_vault() {
    unittest("logins", "test_raft_join");
}

#[test]
fn logins_by_certificate() {
    unittest("logins", "test_cert");
}

#[test]
fn logins_with_a_second_factor() {
    unittest("logins", "test_mfa");
}

#[test]
fn hvac_with_tenants() {
    unittest("logins", "test_tenants");
}

#[test]
fn callers_without_a_login() {
    unittest("logins", "test_oauth");
}

#[test]
fn external_secrets() {
    unittest("logins", "test_external_secrets");
}

#[test]
fn terraform() {
    unittest("terraform", "test_terraform");
}

#[test]
fn terraform_with_a_tenant() {
    unittest("terraform", "test_tenant");
}

#[test]
fn terraform_and_hvac_with_ssh() {
    unittest("terraform", "test_ssh");
}

#[test]
fn terraform_with_pki() {
    unittest("terraform", "test_pki");
}

#[test]
fn pki_certificates_pass_verifiers() {
    unittest("pki", "test_verifiers");
}

#[test]
fn pki_issues_no_name_that_vault_refuses() {
    unittest("pki", "test_names");
}

#[test]
fn pki_issuers_and_roles_work_as_in_the_guide() {
    let Some(_) = prerequisite::program("openssl") else { return };
    let (server, folder) = (Server::dev(), tempfile::tempdir().unwrap());
    for section in ["", "limit-the-names", "use-your-own-root", "rotate-an-issuer", "revoke-a-certificate"] {
        keyward_tests::guide::run(&format!("certificates.md#{section}"), &server, folder.path(), &[]);
    }
}

#[test]
fn node_vault() {
    let Some(directory) = node_packages("node") else { return };
    run(Command::new("node").arg(directory.join("flow.js")));
}

#[test]
fn dotenv_libraries() {
    let (Some(python), Some(compose)) = (python(), prerequisite::program("docker-compose")) else { return };
    let Some(directory) = node_packages("dotenv") else { return };
    let script = suite::data("clients/compare_dotenv.py");
    run(Command::new(python).arg("-B").arg(script).arg(binary()).arg(compose).current_dir(directory));
}

/// Installs `clients/node` in a new directory, or records a skip.
fn node_packages(scratch: &str) -> Option<PathBuf> {
    let npm = prerequisite::program("npm")?;
    let directory = suite::scratch_dir(scratch);
    for name in ["package.json", "package-lock.json", "flow.js"] {
        std::fs::copy(suite::data("clients/node").join(name), directory.join(name)).unwrap();
    }
    let install = ["ci", "--ignore-scripts", "--prefer-offline", "--no-audit", "--no-fund", "--no-update-notifier"];
    prerequisite::require("npm", succeed(Command::new(npm).args(install).current_dir(&directory)))?;
    Some(directory)
}

#[test]
fn go() {
    let Some(go) = prerequisite::program("go") else { return };
    let (source, program) = (suite::data("clients/go"), suite::scratch_dir("go").join("client"));
    if let Err(error) = succeed(Command::new(&go).current_dir(&source).args(["list", "-mod=readonly", "-deps", "."])) {
        return prerequisite::skip("go", error);
    }
    succeed(Command::new(go).current_dir(source).args(["build", "-mod=readonly", "-o"]).arg(&program).arg("."))
        .unwrap();
    run(&mut Command::new(program));
}

/// When its token is revoked and the token file holds a new one, the agent logs in again and continues to update its
/// files.
#[test]
fn vault_agent_logs_in_anew() {
    let Some(vault) = prerequisite::program("vault") else { return };
    let server = Server::dev();
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str| directory.path().join(name);
    let policy = "path \"secret/data/app\" { capabilities = [\"read\"] }";
    server.client().put("sys/policies/acl/app", &json!({"policy": policy})).expect(204);
    let write_token = || {
        let created = server.client().post("auth/token/create", &json!({"policies": ["app"]})).expect(200).json();
        let token = created["auth"]["client_token"].as_str().unwrap().to_owned();
        std::fs::write(file("token"), &token).unwrap();
        token
    };
    let set_word = |word: &str| {
        server.client().put("secret/data/app", &json!({"data": {"word": word}})).expect(200);
    };
    let method = format!("method \"token_file\" {{ config = {{ token_file_path = {:?} }} }}", file("token"));
    std::fs::write(file("agent.hcl"), agent_config(&server, &method, &file("word"))).unwrap();

    let token = write_token();
    set_word("one");
    let _agent = Agent::start(&vault, directory.path());
    await_word(&file("word"), "one");
    write_token();
    server.client().post("auth/token/revoke", &json!({"token": token})).expect(204);
    set_word("two");
    await_word(&file("word"), "two");
}

/// The agent unwraps a response-wrapped secret ID, then updates a file as the secret gets new versions.
#[test]
fn vault_agent_logs_in_by_approle() {
    let Some(vault) = prerequisite::program("vault") else { return };
    let server = Server::dev();
    let mut root = server.client();
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str| directory.path().join(name);
    let policy = "path \"secret/data/app\" { capabilities = [\"read\"] }";
    root.put("sys/policies/acl/app", &json!({"policy": policy})).expect(204);
    root.put("secret/data/app", &json!({"data": {"word": "one"}})).expect(200);
    root.post("sys/auth/approle", &json!({"type": "approle"})).expect(204);
    root.post("auth/approle/role/app", &json!({"token_policies": "app", "role_id": "app-id"})).expect(204);
    let wrap = [("X-Vault-Wrap-TTL", "5m")];
    let created = root.call_with("POST", "auth/approle/role/app/secret-id", &wrap, Some(&json!({}))).expect(200).json();
    std::fs::write(file("role"), "app-id").unwrap();
    std::fs::write(file("secret"), created["wrap_info"]["token"].as_str().unwrap()).unwrap();
    let method = format!(
        "method \"approle\" {{ config = {{ role_id_file_path = {:?}, secret_id_file_path = {:?},
         secret_id_response_wrapping_path = \"auth/approle/role/app/secret-id\" }} }}",
        file("role"),
        file("secret"),
    );
    std::fs::write(file("agent.hcl"), agent_config(&server, &method, &file("word"))).unwrap();
    let _agent = Agent::start(&vault, directory.path());
    await_word(&file("word"), "one");
    root.put("secret/data/app", &json!({"data": {"word": "two"}})).expect(200);
    await_word(&file("word"), "two");
}

fn await_word(file: &Path, word: &str) {
    let is_there = || std::fs::read_to_string(file).is_ok_and(|text| text == word).then_some(());
    let ((), took) = suite::wait_for(&format!("the agent's file contains {word}"), RENDERED_MAX, is_there);
    eprintln!("vault agent: `{word}` after {took:?}");
}

/// Configuration for an agent that logs in with `method` and renders the key `word` of the secret `app` to a file.
fn agent_config(server: &Server, method: &str, word: &Path) -> String {
    format!(
        r#"vault {{ address = {:?} }}
auto_auth {{ {method} }}
template_config {{ static_secret_render_interval = "1s" }}
template {{
  contents = "{{{{ with secret \"secret/data/app\" }}}}{{{{ .Data.data.word }}}}{{{{ end }}}}"
  destination = {word:?}
}}
"#,
        server.address,
    )
}

/// A running agent. It is killed when this goes out of scope.
struct Agent(Child);

impl Agent {
    fn start(vault: &Path, directory: &Path) -> Self {
        let log = File::create(directory.join("log")).unwrap();
        let mut command = Command::new(vault);
        command.args(["agent", "-config"]).arg(directory.join("agent.hcl")).env("HOME", directory);
        command.env_remove("VAULT_ADDR").env_remove("VAULT_TOKEN").env_remove("VAULT_NAMESPACE");
        Self(command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap())
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

/// Runs a client against a fresh development server.
fn run(client: &mut Command) {
    run_against(&Server::dev(), client);
}

fn run_against(server: &Server, client: &mut Command) {
    client.env("KEYWARD_ADDR", &server.address).env("KEYWARD_TOKEN", ROOT);
    for name in ["VAULT_ADDR", "VAULT_TOKEN", "VAULT_NAMESPACE", "BAO_ADDR", "BAO_TOKEN", "BAO_NAMESPACE"] {
        client.env_remove(name);
    }
    let output = client.output().unwrap_or_else(|error| panic!("{client:?}: {error}"));
    let printed = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{client:?} failed:\n{printed}");
    assert!(printed.contains("passed, 0 failed"), "{client:?} did not finish:\n{printed}");
    eprintln!("{printed}");
}

/// Runs one Python test module from a subdirectory of `tests/clients`, with the login harness on `PYTHONPATH`.
fn unittest(directory: &str, module: &str) {
    let Some(mut command) = python().map(Command::new) else { return };
    command.args(["-B", "-m", "run_tests", module]).current_dir(suite::data("clients").join(directory));
    command.env("PKILINT_PYTHON", suite::cache_dir("programs").join("pkilint/bin/python"));
    run_with_own_servers(command.env("PYTHONPATH", suite::data("clients/logins")));
}

fn run_with_own_servers(tests: &mut Command) {
    let output = tests.env("KEYWARD_BIN", binary()).output().unwrap();
    eprintln!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{tests:?} failed: {}", output.status);
    // These lines come from `skip` in clients/logins/harness.py.
    for line in String::from_utf8_lossy(&output.stdout).lines().filter_map(|line| line.strip_prefix("SKIP ")) {
        let (name, detail) = line.split_once(' ').unwrap();
        prerequisite::skip(name, detail);
    }
}

/// Returns a Python interpreter that has the clients installed, or records a skip.
pub(crate) fn python() -> Option<PathBuf> {
    prerequisite::require("python", python_environment())
}

/// Creates the virtual environment, unless the cached one has the current requirements.
fn python_environment() -> Result<PathBuf, String> {
    let cache = suite::cache_dir("python");
    // Tests in other processes need the same environment.
    let lock = File::create(cache.join("lock")).unwrap();
    lock.lock().unwrap();
    let (environment, requirements) = (cache.join("venv"), suite::data("clients/requirements.txt"));
    let (python, installed) = (environment.join("bin/python"), environment.join("requirements.txt"));
    if !python.exists() || std::fs::read_to_string(&installed).ok() != Some(suite::read(&requirements)) {
        succeed(Command::new("python3").args(["-m", "venv", "--clear"]).arg(&environment))?;
        let install = ["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "-r"];
        succeed(Command::new(&python).args(install).arg(&requirements))?;
        std::fs::copy(requirements, installed).unwrap();
    }
    suite::tune_python(&environment);
    Ok(python)
}

fn succeed(command: &mut Command) -> Result<(), String> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("{command:?}: {}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr)))
}
