//! `keyward pki`, and certificates that the agent renews.

use keyward_tests::prerequisite::{self, find_program};
use keyward_tests::reservation::Port;
use keyward_tests::server::{ROOT, Server};
use keyward_tests::{guide, suite};
use serde_json::json;

use super::{BY_TOKEN, Process, WAIT_MAX, wait_until};

/// Runs the opening of the guide. Returns the server, and a directory with its files and a token.
fn start() -> Option<(Server, Process)> {
    prerequisite::program("openssl")?;
    let (server, process) = (Server::dev(), Process::with(&[("token", ROOT)]));
    guide::run("certificates.md#", &server, process.directory.path(), &[]);
    Some((server, process))
}

fn template_of_guide() -> String {
    let text = guide::section("guides/certificates.md#renew-with-the-agent");
    text.split("```hcl\n").nth(1).unwrap().split("```").next().unwrap().replace("/etc/nginx/", "")
}

#[test]
fn pki_init_replaces_nothing_and_completes_an_interrupted_run() {
    let Some((server, process)) = start() else { return };
    assert_eq!(process.mode("tls/web.example.internal.key"), 0o600);
    let steps = "```console
$ keyward patch pki/roles/example.internal ttl=1h
$ keyward pki init example.internal
kept the issuers …
kept the role example.internal
$ keyward read -format=json pki/roles/example.internal
…\"ttl\": 3600,
$ keyward pki issue localhost # exit code 2
$ keyward pki issue '*.example.internal' # exit code 2
…allow_wildcard_certificates=true…
$ keyward pki issue a.b.example.internal -out=token # exit code 1
$ keyward pki revoke tls/web.example.internal.crt
revoked …
$ keyward pki revoke 01:02 # exit code 2
$ keyward pki init -mount=secret example.internal # exit code 1
$ echo 'path \"sys/*\" { capabilities = [\"create\", \"update\", \"sudo\"] }' | keyward policy write mounter -
$ KEYWARD_TOKEN=$(keyward token create -policy=mounter -field=token) keyward pki init -mount=left example.internal 2>left.txt # exit code 2
$ grep 'left/ stays mounted' left.txt
$ KEYWARD_TOKEN=$(keyward token create -policy=mounter -field=token) keyward pki init -mount=left example.internal 2>left.txt # exit code 2
$ grep 'has no rights in it' left.txt
$ keyward pki init -mount=left example.internal
$ for at in own half; do keyward secrets enable -path=$at pki; done
$ keyward write own/root/generate/internal common_name=own key_type=ec
$ keyward pki init -mount=own example.internal
kept the issuers …
$ keyward write half/root/generate/internal common_name=half key_type=ec issuer_name=keyward-root not_after=2200-01-01T00:00:00Z
$ keyward pki init -mount=half example.internal
created the intermediate …
$ keyward write half/root/generate/existing common_name=half key_ref=default ttl=1h
$ keyward pki issue -mount=half a.b.example.internal -out=tls
```";
    run_steps(&server, &process, steps);
    assert_eq!(process.read("tls/ca.crt").matches("BEGIN").count(), 2, "both certificates of the root");
    assert_eq!(server.client().list("pki/certs").json()["data"]["keys"].as_array().unwrap().len(), 3);
}

#[test]
fn a_restart_keeps_the_certificate_unless_it_is_revoked() {
    let Some((server, mut agent)) = start() else { return };
    let template =
        template_of_guide().replace("\"nginx\", \"-s\", \"reload\"", "\"true\"").replace(".Key", ".Data.Key");
    let mut files = Vec::new();
    for run in 0..3 {
        agent = agent.agent(&server.address, &format!("exit_after_auth = true\n{BY_TOKEN}\n{template}"));
        agent.expect_exit(0);
        files.push(agent.read("web.pem"));
        if run == 1 {
            let leaf = files[1].split_inclusive("-----END CERTIFICATE-----").next();
            server.client().post("pki/revoke", &json!({ "certificate": leaf })).expect(200);
        }
    }
    assert!(files[0].contains("PRIVATE KEY") && files[0] == files[1] && files[1] != files[2]);
}

#[test]
fn a_restart_keeps_an_unrecorded_certificate_unless_the_authority_is_another() {
    let (server, mut agent) = (Server::dev(), Process::with(&[("token", ROOT)]));
    let mut root = server.client();
    for mount in ["old", "new"] {
        root.post(&format!("sys/mounts/{mount}"), &json!({ "type": "pki" })).expect(204);
        let issuer = json!({ "common_name": "ca", "key_type": "ec" });
        root.post(&format!("{mount}/root/generate/internal"), &issuer).expect(200);
        let role = json!({ "allow_any_name": true, "key_type": "ec", "no_store": true });
        root.post(&format!("{mount}/roles/example.internal"), &role).expect(200);
    }
    let template = template_of_guide().replace("\"nginx\", \"-s\", \"reload\"", "\"true\"");
    let mut files = Vec::new();
    for mount in ["old/", "old/", "new/"] {
        let template = template.replace("pki/", mount);
        agent = agent.agent(&server.address, &format!("exit_after_auth = true\n{BY_TOKEN}\n{template}"));
        agent.expect_exit(0);
        files.push(agent.read("web.pem"));
    }
    assert!(files[0] == files[1] && files[1] != files[2]);
}

#[test]
fn nginx_serves_a_certificate_that_the_agent_renews() {
    let program = find_program("nginx").or_else(|_| find_program("/usr/sbin/nginx"));
    let (Some(program), Some((server, agent))) = (prerequisite::require("nginx", program), start()) else { return };
    let (port, mut nginx) = (Port::reserve(), Process::with(&[]));
    let (address, prefix) = (port.address().to_string(), nginx.path("").display().to_string());
    let reload = format!("{program:?}, \"-e\", \"stderr\", \"-c\", \"nginx.conf\", \"-p\", {prefix:?}");
    let template = template_of_guide().replace("\"nginx\"", &reload).replace("ttl=72h", "ttl=3s");
    let with_secret = r#"template {
      destination = "serial"
      contents = "{{ (secret \"pki/issue/example.internal\" \"common_name=example.internal\" \"ttl=3s\").Data.serial_number }}"
    }"#;
    let folders = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|name| format!("{name}_temp_path {name};"));
    let (folders, pem) = (folders.concat(), agent.path("web.pem"));
    let config = format!(
        "daemon off; pid nginx.pid; events {{}} http {{ access_log off; {folders}
           server {{ listen {address} ssl; ssl_certificate {pem:?}; ssl_certificate_key {pem:?}; }} }}"
    );
    nginx.write("nginx.conf", &config);
    let agent = agent.agent(&server.address, &format!("{BY_TOKEN}\n{template}\n{with_secret}"));
    agent.wait("web.pem", "PRIVATE KEY");
    agent.wait("serial", ":");
    let serial = agent.read("serial");
    // nginx opens the file once for the certificate and once for the key, and does not start if they differ.
    agent.signal("STOP");
    nginx.start(&program, &["-e", "stderr", "-c", "nginx.conf", "-p", &prefix]);
    let served = || {
        let check =
            "s_client -CAfile tls/ca.crt -verify_return_error -no_check_time -verify_hostname web.example.internal";
        let arguments: Vec<&str> = check.split(' ').chain(["-connect", address.as_str()]).collect();
        let output = agent.command("openssl".as_ref(), &arguments).output().ok().filter(|it| it.status.success())?;
        String::from_utf8_lossy(&output.stdout).split("CERTIFICATE-----").nth(1).map(str::to_owned)
    };
    let first = suite::try_wait(WAIT_MAX, served).map(|found| found.0);
    agent.signal("CONT");
    let second = suite::try_wait(WAIT_MAX, || served().filter(|found| Some(found) != first.as_ref()));
    // Killing the master would leave its worker running.
    nginx.signal("TERM");
    nginx.expect_exit(0);
    assert!(first.is_some() && second.is_some(), "{}\n{}", agent.read("log"), nginx.read("log"));
    wait_until("a second certificate from `secret`", || agent.read("serial") != serial);
}

fn run_steps(server: &Server, process: &Process, steps: &str) {
    let programs = keyward_tests::server::binary().parent().unwrap().display();
    let export = format!("export PATH=\"{programs}:$PATH\" KEYWARD_ADDR={} KEYWARD_TOKEN={ROOT}", server.address);
    guide::run_text("pki", steps, process.directory.path(), &export);
}

#[test]
fn the_role_of_pki_init_signs_the_default_request_of_cert_manager() {
    let Some((server, process)) = start() else { return };
    let steps = "```console
$ openssl req -new -newkey rsa:2048 -nodes -keyout a.key -subj / -addext subjectAltName=DNS:a.example.internal -out a.csr
$ keyward write pki/sign/example.internal csr=@a.csr
$ keyward write -f pki/issue/example.internal # exit code 2
```";
    run_steps(&server, &process, steps);
}

#[test]
fn a_revoked_root_does_not_issue_through_its_cross_signed_certificate() {
    let Some((server, process)) = start() else { return };
    let steps = "```console
$ keyward pki rotate
$ keyward write -f pki/issuer/keyward-root/revoke
$ keyward pki issue web.example.internal # exit code 2
$ keyward pki rotate
$ keyward pki issue web.example.internal
```";
    run_steps(&server, &process, steps);
}

#[test]
fn a_running_agent_leaves_a_revoked_issuer_for_a_chain_that_the_old_root_trusts() {
    let Some((server, agent)) = start() else { return };
    let template = template_of_guide().replace("\"nginx\", \"-s\", \"reload\"", "\"true\"");
    let interval = r#"template_config { static_secret_render_interval = "1s" }"#;
    let agent = agent.agent(&server.address, &format!("{BY_TOKEN}\n{interval}\n{template}"));
    agent.wait("web.pem", "PRIVATE KEY");
    let before = agent.read("web.pem");
    server.client().post("pki/issuer/keyward-intermediate/revoke", &json!({})).expect(200);
    run_steps(&server, &agent, "```console\n$ keyward pki rotate -prepare\n$ keyward pki rotate\n```");
    wait_until("another certificate", || agent.read("web.pem") != before);
    run_steps(&server, &agent, "```console\n$ openssl verify -CAfile tls/ca.crt -untrusted web.pem web.pem\n```");
}
