//! Configurations as Vault's Kubernetes injector writes them.

use keyward_tests::client::Client;

use super::*;

#[test]
fn a_sidecar_runs_until_it_is_told_to_quit() {
    let server = server();
    let token = server.client().post("auth/token/create", &json!({"policies": ["app"]})).json();
    let token = text(&token["auth"]["client_token"]);
    let listener = json!({"type": "tcp", "address": "127.0.0.1:0", "tls_disable": true});
    let mut quitting = listener.clone();
    quitting["agent_api"] = json!({"enable_quit": true});
    let config = json!({
        "auto_auth": {
            "method": {
                "type": "token_file", "mount_path": "auth/kubernetes", "min_backoff": "1s", "max_backoff": "5s",
                "exit_on_err": true, "config": {"role": "app", "token_file_path": "token"},
            },
            "sink": [{"type": "file", "config": {"path": ".vault-token"}}, {"type": "file", "config": {"path": "copy"}}],
        },
        "exit_after_auth": false, "pid_file": ".pid", "vault": {"address": server.address},
        "template": [
            {
                "destination": "secrets/map", "left_delimiter": "{{", "right_delimiter": "}}", "perms": "0710",
                "contents": "{{ with secret \"secret/db\" }}{{ range $k, $v := .Data }}{{ $k }}: {{ $v }}\n{{ end }}{{ end }}",
                "command": "echo ran > ran", "error_on_missing_key": true,
            },
            {"destination": "secrets/json", "contents": "{{ with secret \"secret/db\" }}{{ .Data | toJSON }}\n{{ end }}"},
        ],
        "listener": [quitting, listener],
        "cache": {"use_auto_auth_token": "true", "persist": {"type": "kubernetes", "path": "cache", "exit_on_err": true}},
        "template_config": {
            "exit_on_retry_failure": true, "static_secret_render_interval": "5m", "max_connections_per_host": 10,
            "lease_renewal_threshold": 0.75,
        },
        "disable_idle_connections": ["auto-auth", "caching"], "disable_keep_alives": ["templating"],
        "telemetry": {"prometheus_retention_time": "5s", "prefix_filter": ["+vault.token"]},
    });
    let mut agent = Process::with(&[("config.json", &config.to_string()), ("token", &token), (".vault-token", "")]);
    let log_flags = "-log-format=json -log-file=agent.log -log-rotate-bytes=1000000 -log-rotate-duration=1h \
                     -log-rotate-max-files=-1";
    let arguments: Vec<_> = ["agent", "-config=config.json"].into_iter().chain(log_flags.split(' ')).collect();
    agent.start(binary(), &arguments);
    agent.wait("agent.log", "the agent is ready");
    agent.wait("ran", "ran");
    assert!(agent.read("secrets/map").starts_with("data: map[password:hunter1]\nmetadata: map["));
    assert!(agent.read("secrets/json").starts_with(r#"{"data":{"password":"hunter1"},"metadata":{"#));
    assert_eq!((agent.mode("secrets/map"), agent.read("copy")), (0o710, token.clone()));

    let log = agent.read("agent.log");
    let messages = log.lines().map(|line| text(&serde_json::from_str::<Value>(line).unwrap()["message"]));
    let addresses: Vec<_> = messages.filter_map(|line| Some(line.strip_prefix("listening on ")?.to_owned())).collect();
    let quit = |listener: usize, method: &str, headers: &[(&str, &str)]| {
        Client::new(&format!("http://{}", addresses[listener]), "")
            .send(method, "/agent/v1/quit", headers, None)
            .unwrap()
    };
    quit(1, "POST", &[]).expect(404);
    quit(0, "GET", &[]).expect(405);
    quit(0, "POST", &[("Origin", "https://example.com")]).expect(403);
    quit(0, "POST", &[]).expect(200);
    agent.expect_exit(0);
    assert!(!agent.path(".pid").exists() && agent.path("secrets/map").exists());

    // The hook of `agent-revoke-on-shutdown`.
    let (program, address) = (agent.path("vault"), format!("-address={}", server.address));
    std::os::unix::fs::symlink(binary(), &program).unwrap();
    assert!(agent.command(&program, &["token", "revoke", &address, "-self"]).output().unwrap().status.success());
    server.client().with_token(&token).get("auth/token/lookup-self").expect(403);
}
