//! Auto-auth logins and the token lifecycle.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use keyward_tests::prerequisite;

use super::*;

/// Creates an AppRole role with these settings and returns its role ID.
fn role(server: &Server, mut settings: Value) -> String {
    settings["token_policies"] = json!(["app"]);
    server.client().post("sys/auth/approle", &json!({"type": "approle"})).expect(204);
    assert!(server.client().post("auth/approle/role/app", &settings).status < 300);
    text(&server.client().get("auth/approle/role/app/role-id").json()["data"]["role_id"])
}

fn secret_id(server: &Server) -> String {
    text(&server.client().post("auth/approle/role/app/secret-id", &json!({})).json()["data"]["secret_id"])
}

fn by_approle(more: &str) -> String {
    format!(
        r#"auto_auth {{
             method "approle" {{
               min_backoff = "50ms"
               max_backoff = "200ms"
               config = {{ role_id_file_path = "role", secret_id_file_path = "secret", {more} }}
             }}
             sink "file" {{ config = {{ path = "sink" }} }}
           }}
           {PASSWORD}"#
    )
}

/// Revokes the agent's token and waits for its replacement.
fn revoke(server: &Server, agent: &Process, meanwhile: impl FnOnce()) {
    let token = agent.read("sink");
    server.client().post("auth/token/revoke", &json!({"token": token})).expect(204);
    meanwhile();
    wait_until("another token", || agent.read("sink") != token);
    server.client().with_token(&agent.read("sink")).get("secret/data/db").expect(200);
}

#[test]
fn revoked_token_is_replaced_using_current_credentials() {
    let server = server();
    let role = role(&server, json!({"secret_id_num_uses": 2}));
    let agent = Process::with(&[("role", &format!("\u{feff}{role}\r\n"))]).agent(&server.address, &by_approle(""));
    agent.wait("log", "cannot read `secret`");
    let first = secret_id(&server);
    agent.write("secret", &first);
    agent.wait("log", "the agent is ready");
    assert_eq!((agent.path("secret").exists(), agent.mode("sink")), (false, 0o640));

    // The file is deleted, but the agent has cached the secret ID. This login uses it up.
    revoke(&server, &agent, || ());
    revoke(&server, &agent, || {
        agent.wait("log", "invalid role or secret ID");
        agent.write("secret", &secret_id(&server));
    });
    put(&server, "db", &json!({"password": "hunter2"}));
    agent.wait("password", "hunter2");
    let log = agent.read("log");
    assert!(!log.contains("polling only"), "{log}");
    assert!(![&first, &agent.read("sink"), "hunter"].iter().any(|secret| log.contains(secret)), "{log}");
}

#[test]
fn token_is_renewed_and_replaced_before_its_max_ttl() {
    let server = server();
    let role = role(&server, json!({"token_ttl": 6, "token_max_ttl": 8}));
    let agent =
        Process::with(&[("role", &role), ("secret", &secret_id(&server))]).agent(&server.address, &by_approle(""));
    agent.wait("log", "the agent is ready");
    let first = agent.read("sink");
    wait_until("another token", || agent.read("sink") != first);
    let log = agent.read("log");
    assert!(log.contains("renewed the token") && !log.contains("does not accept"), "{log}");
    server.client().with_token(&agent.read("sink")).get("secret/data/db").expect(200);
}

#[test]
fn wrapped_secret_id_is_unwrapped_once_after_checking_its_creation_path() {
    let server = server();
    let role = role(&server, json!({}));
    let wrapped = |path: &str, body: Value| {
        let response = server.client().call_with("POST", path, &[("X-Vault-Wrap-TTL", "5m")], Some(&body));
        text(&response.json()["wrap_info"]["token"])
    };
    let by_hand = wrapped("sys/wrapping/wrap", json!({"secret_id": secret_id(&server)}));
    let config = by_approle(
        r#"secret_id_response_wrapping_path = "auth/approle/role/app/secret-id", remove_secret_id_file_after_reading = false"#,
    );
    let agent = Process::with(&[("role", &role), ("secret", &by_hand)]).agent(&server.address, &config);
    agent.wait("log", "the wrapping token was created by `sys/wrapping/wrap`");
    agent.write("secret", &wrapped("auth/approle/role/app/secret-id", json!({})));
    agent.wait("log", "the agent is ready");
    revoke(&server, &agent, || ());
    assert!(agent.path("secret").exists());
}

#[test]
fn every_method_logs_in_over_tls_under_every_name() {
    if prerequisite::program("openssl").is_none() {
        return;
    }
    let mut server = Process::with(&[("policy", POLICY), ("word", " pass word \r\n")]);
    let names = ["vault", "bao"].map(|name| server.path(name));
    names.iter().for_each(|name| std::os::unix::fs::symlink(binary(), name).unwrap());
    server.start(&names[0], &["server", "-dev-tls", "-dev-tls-cert-dir=.", "-dev-listen-address=127.0.0.1:0"]);
    let address = server.logged_after("export VAULT_ADDR=").replace('\'', "");
    let run = |program: &Path, line: &str| {
        let words: Vec<_> = line.split(' ').map(|word| word.replace('~', " ")).collect();
        let mut command = server.command(program, &words.iter().map(String::as_str).collect::<Vec<_>>());
        let output = command.env("VAULT_ADDR", &address).env("VAULT_CACERT", "vault-ca.pem").output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    };
    let openssl = Path::new("openssl");
    run(
        openssl,
        "req -x509 -newkey rsa:2048 -nodes -keyout key -out cert -subj /CN=web -addext basicConstraints=CA:FALSE",
    );
    run(openssl, "pkey -in key -pubout -out public");
    let claims = json!({
        "iss": "test", "aud": "keyward", "sub": "system:serviceaccount:shop:web", "exp": 4_000_000_000_u64, "nbf": 1, "iat": 1,
        "kubernetes.io": {"namespace": "shop", "serviceaccount": {"name": "web", "uid": "1"}},
    });
    let signed = [json!({"alg": "RS256"}), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    server.write("signed", &signed);
    let jwt = format!("{signed}.{}\n", URL_SAFE_NO_PAD.encode(run(openssl, "dgst -sha256 -sign key signed")));
    for line in [
        "policy write app policy",
        "kv put secret/db password=hunter1",
        "auth enable -path=ci jwt",
        "write auth/ci/config jwt_validation_pubkeys=@public",
        "write auth/ci/role/web role_type=jwt user_claim=sub bound_audiences=keyward bound_subject=system:serviceaccount:shop:web token_policies=app",
        "auth enable kubernetes",
        &format!(
            "write auth/kubernetes/config kubernetes_host={address} kubernetes_ca_cert=@vault-ca.pem disable_local_ca_jwt=true local_validation=true issuer=test pem_keys=@public"
        ),
        "write auth/kubernetes/role/web bound_service_account_names=web bound_service_account_namespaces=shop audience=keyward token_policies=app",
        "auth enable cert",
        "write auth/cert/certs/web certificate=@cert token_policies=app",
        "auth enable userpass",
        "write auth/userpass/users/ann password=~pass~word~ token_policies=app",
    ] {
        run(binary(), line);
    }
    let at = |name: &str| server.path(name);
    let vault = json!({"address": address, "ca_cert": at("vault-ca.pem")});
    for (program, mut method) in [
        (binary(), json!({"type": "jwt", "mount_path": "auth/ci", "config": {"role": "web", "path": "jwt"}})),
        (&names[0], json!({"type": "kubernetes", "config": {"role": "web", "token_path": "jwt"}})),
        (&names[1], json!({"type": "cert", "config": {"client_cert": at("cert"), "client_key": at("key")}})),
        (binary(), json!({"type": "userpass", "config": {"username": "ann", "password_file_path": at("word")}})),
    ] {
        method["exit_on_err"] = json!(true);
        let config = json!({"vault": vault, "auto_auth": {"method": method}, "pid_file": "pid"});
        let mut agent = Process::with(&[("a.json", &config.to_string()), ("b.hcl", PASSWORD), ("jwt", &jwt)]);
        agent.start(program, &["agent", "-config", ".", "-exit-after-auth"]);
        agent.expect_exit(0);
        assert_eq!(agent.read("password"), "hunter1");
        assert_eq!((agent.path("jwt").exists(), agent.path("pid").exists()), (method["type"] != "jwt", false));
    }

    // The Kubernetes injector passes the CA in a variable.
    let mut read = server.command(&names[0], &["kv", "get", "-field=password", "secret/db"]);
    read.env("VAULT_ADDR", &address).env("VAULT_CACERT_BYTES", server.read("vault-ca.pem"));
    assert_eq!(read.output().unwrap().stdout, b"hunter1");

    // A TLS listener. Proxied requests must not present the agent's client certificate.
    run(
        openssl,
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout own-key -out own -subj /CN=agent -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE",
    );
    let config = json!({
        "vault": {"address": address, "ca_cert": at("vault-ca.pem"), "client_cert": at("cert"), "client_key": at("key")},
        "listener": {"type": "tcp", "address": "127.0.0.1:0", "tls_cert_file": at("own"), "tls_key_file": at("own-key")},
    });
    let mut agent = Process::with(&[("a.json", &config.to_string())]);
    agent.start(binary(), &["agent", "-config=a.json"]);
    let through = format!("-address=https://{}", agent.logged_after("listening on "));
    assert_eq!(run(binary(), &format!("kv get {through} -ca-cert=own -field=password secret/db")), b"hunter1");
    let login =
        server.command(binary(), &["write", &through, "-ca-cert=own", "auth/cert/login", "name=web"]).output().unwrap();
    assert!(String::from_utf8_lossy(&login.stderr).contains("no client certificate supplied"), "{login:?}");
}
