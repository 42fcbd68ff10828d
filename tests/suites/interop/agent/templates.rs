//! Templates and their commands.

use keyward_tests::prerequisite;
use keyward_tests::server::ROOT;

use super::*;

/// Common template patterns, each rendered to its own file.
const TEMPLATES: &[&str] = &[
    r#"{{ with secret "secret/data/app/db" }}{{ .Data.data.user }}:{{ .Data.data.password }}@{{ .Data.data.port }}{{ end }}"#,
    "{{- with secret \"/secret/app/db\" -}}\n  {{/* all */ -}}\n{{ range $k, $v := .Data.data }}{{ $k | toUpper }}={{ $v }}\n{{ end }}\n{{- end }}\n",
    r#"{{ with secret "secret/app/db" }}{{ range $k, $v := .Data }}{{ $k }}: {{ $v }}; {{ end }}{{ .LeaseDuration }} {{ .Renewable }} [{{ .LeaseID }}]{{ end }}"#,
    r#"{{ range secrets "secret/app/" }}{{ . }} {{ with secret (printf "secret/app/%s" .) }}{{ .Data.metadata.version }}{{ end }},{{ end }}"#,
    r#"{{ secrets "secret/metadata/app" | join "+" }}|{{ range secrets "secret/none" }}x{{ else }}none{{ end }}|{{ secrets "one" }}"#,
    r#"{{ with secret "one/mail" }}{{ .Data.url }}{{ end }} {{ with secret "secret/data/app/db?version=1" }}{{ .Data.data.password }}{{ end }}"#,
    r#"{{ $s := secret "secret/app/db" }}{{ if $s }}{{ index $s.Data.data "tls.key" }} {{ index $s.Data.data.hosts 1 }} {{ len $s.Data.data }}{{ end }}"#,
    r#"{{ with $s := secret "secret/app/db" }}{{ if .Data.data.none }}a{{ else if and (eq .Data.data.user "ann") (not .Data.data.off) }}b{{ else }}c{{ end }}{{ or .Data.data.none "d" }}{{ end }}"#,
    r#"{{ with secret "secret/app/db" }}{{ .Data.data | toJSON }} {{ .Data.data | toJSONPretty }} {{ .Data.data | toUnescapedJSON }} {{ .Data.data | toUnescapedJSONPretty }}{{ end }}"#,
    r#"{{ with secret "secret/app/db" }}{{ printf "%s:%s %q %v %5d|%-6s|" .Data.data.user .Data.data.port .Data.data.password .Data.data.off 42 "a" }}{{ eq .Data.data.port "5432" }} {{ urlquery .Data.data.password }}{{ end }}"#,
    r#"{{ with secret "secret/app/db" }}{{ .Data.data.password | base64Encode }} {{ .Data.data.password | base64URLEncode | base64URLDecode }} {{ .Data.data.user | sha256Hex }}{{ end }}"#,
    r#"{{ with secret "secret/app/tls" }}{{ .Data.data.store | base64Decode }}{{ .Data.data.store | base64Decode | base64Encode }}{{ end }}"#,
    "key: |\n{{ with secret \"secret/app/tls\" }}{{ .Data.data.pem | indent 4 }}{{ .Data.data.pem | trimSpace | replaceAll \"\\n\" \"\\\\n\" }}{{ end }}",
    r#"{{ env "STAGE" }} [{{ env "NONE" }}] {{ envOrDefault "NONE" "d" }} {{ mustEnv "STAGE" | toUpper | toLower }} {{ file "token" }}"#,
    r#"{{ range $i, $e := split "," " a,b,,c " }}{{ if $i }};{{ end }}{{ $e }}{{ $i | add 10 | subtract 1 }}{{ end }} {{ len (split "," "") }} {{ "a.b" | trimPrefix "a" | trimSuffix "b" }}"#,
    r#"{{ $j := parseJSON `{"a":[1,2.5],"b":{"c":true}}` }}{{ $j.a }} {{ $j.b.c }} {{ $j | toJSON }} {{ parseInt "7" | add 1 }} {{ parseBool "true" }} {{ in (split "," "a,b") "b" }} {{ split "," "a,b" | contains "c" }}"#,
    r#"{{ with secret "secret/app/db" }}{{ .Data.data.none | sprig_default "d" }} {{ .Data.data.password | sprig_quote }} {{ .Data.data.user | sprig_b64enc | sprig_b64dec | sprig_upper | sprig_replace "N" "m" | sprig_lower | sprig_trimPrefix "a" | sprig_trimSuffix "m" | sprig_trim }} {{ sprig_hasPrefix "a" "ab" }} {{ sprig_hasSuffix "a" "ab" }} {{ .Data.data.hosts | sprig_toJson }}{{ end }}"#,
    r#"{{ define "pair" }}<{{ . }}>{{ end }}{{ $n := "a" }}{{ with secret "secret/app/db" }}{{ $n = .Data.data.user }}{{ .Data.data.none }}{{ end }}{{ template "pair" $n }}"#,
    r#"{{ with secret "auth/token/create" "policies=app" "ttl=1h" }}{{ .Auth.Policies }} {{ .Auth.LeaseDuration }} {{ gt (len .Auth.ClientToken) 20 }}{{ end }}"#,
];

#[test]
fn templates_render_like_hashicorps_agent() {
    let Some(vault) = prerequisite::program("vault") else { return };
    let server = server();
    put(&server, "app/db", &json!({"password": "old"}));
    let db = json!({
        "user": "ann", "password": "<a&b> \"ü\"/?~~", "port": 5432, "ratio": 0.25, "off": false, "null": null, "tls.key": "k",
        "hosts": ["a", "b"], "pool": {"max": 10, "empty": {}},
    });
    put(&server, "app/db", &db);
    put(&server, "app/tls", &json!({"pem": "a\n\nb\n", "store": "/u3+7QAAAALD\nvA=="}));
    server.client().put("sys/mounts/one", &json!({"type": "kv"})).expect(204);
    server.client().put("one/mail", &json!({"url": "smtp"})).expect(204);
    let block = |(n, form)| json!({"destination": format!("out/{n}"), "contents": form, "error_on_missing_key": false});
    let mut templates: Vec<_> = TEMPLATES.iter().enumerate().map(block).collect();
    templates.push(json!({
        "destination": format!("out/{}", TEMPLATES.len()), "source": "source", "left_delimiter": "[[", "right_delimiter": "]]",
    }));
    let config = json!({
        "vault": {"address": server.address}, "exit_after_auth": true, "template": templates,
        "auto_auth": {
            "method": {"type": "token_file", "config": {"token_file_path": "token"}},
            "sink": [{"type": "file", "config": {"path": "sink"}}],
        },
    });
    let source = "{{ a }} [[- with secret \"one/mail\" ]] [[ .Data.url ]][[ end ]]\r\n";
    let [ours, theirs] = [binary(), &vault].map(|program| {
        let mut agent = Process::with(&[("agent.json", &config.to_string()), ("token", ROOT), ("source", source)]);
        agent.start(program, &["agent", "-config=agent.json"]);
        agent.expect_exit(0);
        agent
    });
    for n in 0..=TEMPLATES.len() {
        let content = |agent: &Process| fs::read(agent.path(&format!("out/{n}"))).unwrap().escape_ascii().to_string();
        assert!(!content(&ours).is_empty());
        assert_eq!(content(&ours), content(&theirs), "{:?}", TEMPLATES.get(n));
    }
}

#[test]
fn files_are_updated_on_new_versions_and_survive_errors() {
    let server = server();
    let config = format!(
        r#"{BY_TOKEN}
        pid_file = "pid"
        template_config {{ static_secret_render_interval = "1h" }}
        template {{
          destination = "deep/er/env"
          perms       = "0400"
          contents    = <<-END
            A=1
            {{{{ with secret "secret/db" }}}}P={{{{ .Data.data.password }}}}{{{{ end }}}}
            END
          exec {{ command = ["sh", "-c", "cat password >> runs; echo . >> runs"] }}
        }}
        template {{
          destination = "password"
          contents    = "{{{{ (secret \"secret/db\").Data.data.password }}}}"
          exec {{ command = ["sh", "-c", "cat password >> runs; echo . >> runs"] }}
        }}
        template {{
          destination = "names"
          contents    = "{{{{ secrets \"secret\" }}}}"
        }}"#
    );
    let mut agent = Process::with(&[("token", ROOT)]).agent(&server.address, &config.replace('\n', "\r\n"));
    agent.wait("runs", "hunter1.\n");
    assert_eq!(agent.read("deep/er/env"), "A=1\nP=hunter1\n");
    assert_eq!((agent.mode("deep/er/env"), agent.mode("password")), (0o400, 0o640));
    assert_eq!(agent.read("pid"), agent.child.as_ref().unwrap().id().to_string());
    put(&server, "db", &json!({"password": "hunter2"}));
    agent.wait("runs", "hunter2.\n");
    agent.wait("log", "wrote password, secret/data/db version 2");

    let inode = || fs::metadata(agent.path("deep/er/env")).unwrap().ino();
    let before = inode();
    put(&server, "db", &json!({"pasword": "hunter3"}));
    agent.wait(
        "log",
        "deep/er/env is not updated: the template prints a key that is missing: `.Data.data.password` (line 2)",
    );
    server.client().delete("secret/data/db").expect(204);
    agent.wait("log", "deep/er/env is not updated: secret: no value found at `secret/data/db`");
    // A failing template does not block the others.
    put(&server, "other", &json!({"a": "b"}));
    agent.wait("names", "[db other]");
    put(&server, "db", &json!({"password": "hunter2", "unused": 1}));
    agent.wait("log", "password is current again");
    assert_eq!((inode(), agent.read("runs").as_str()), (before, "hunter1.\nhunter2.\n"));
    assert!(!agent.read("log").contains("hunter"));
    agent.signal("TERM");
    agent.expect_exit(0);
    assert!(!agent.path("pid").exists());
}

#[test]
fn without_events_files_are_updated_by_polling_and_sighup() {
    let server = server();
    let deny_events = json!({"policy": r#"path "events" { capabilities = ["deny"] }"#});
    server.client().put("sys/policies/acl/deaf", &deny_events).expect(204);
    let auth = server.client().post("auth/token/create", &json!({"policies": ["app", "deaf"]})).json();
    let [polling, waiting] = ["200ms", "1h"].map(|interval| {
        let config =
            format!("{BY_TOKEN}\n{PASSWORD}\ntemplate_config {{ static_secret_render_interval = \"{interval}\" }}");
        let agent = Process::with(&[("token", &text(&auth["auth"]["client_token"]))]).agent(&server.address, &config);
        agent.wait("log", "changes are detected by polling only");
        agent.wait("password", "hunter1");
        agent
    });
    put(&server, "db", &json!({"password": "hunter2"}));
    polling.wait("password", "hunter2");
    waiting.signal("HUP");
    waiting.wait("password", "hunter2");
}

#[test]
fn exit_after_auth_reports_template_failures() {
    let server = server();
    let start = format!(
        "{BY_TOKEN}\nexit_after_auth = true\ntemplate_config {{ exit_on_retry_failure = true }}\nvault {{ retry {{ num_retries = 1 }} }}"
    );
    for (template, message, is_written) in [
        (r#"contents = "a{{ secret \"secret/none\" }}""#, "no value found at `secret/data/none`", false),
        (
            r#"contents = "{{ (secret \"secret/db\").Data.data.x }}" error_on_missing_key = true"#,
            "no entry for key: x",
            false,
        ),
        (r#"contents = "{{ (secret \"secret/db\").Data.data.password | parseInt }}""#, "not a whole number", false),
        (r#"contents = "{{ key \"a\" }}""#, "the function `key` is not supported", false),
        (r#"contents = "{{ range 2000000 }}{{ end }}""#, "budget", false),
        (r#"source = "none""#, "cannot read `none`", false),
        (r#"contents = "a" command = "exit 3""#, "the command `exit` failed: exit status: 3", true),
        (r#"contents = "a" exec { command = ["sleep", "60"] timeout = "100ms" }"#, "killed after 100ms", true),
    ] {
        let config = format!("{start}\ntemplate {{ destination = \"out\" {template} }}");
        let mut agent = Process::with(&[("token", ROOT)]).agent(&server.address, &config);
        agent.expect_exit(1);
        let log = agent.read("log");
        assert!(log.contains(message) && !log.contains("hunter"), "{template}: {log}");
        assert_eq!(agent.path("out").exists(), is_written, "{template}");
    }
}

#[test]
fn agent_waits_for_the_server_and_survives_its_restart() {
    let data = tempfile::tempdir().unwrap();
    let mut server = Server::durable(data.path());
    let root = server.initialise();
    let mut client = server.client().with_token(&root);
    client.put("sys/mounts/kv", &json!({"type": "kv"})).expect(204);
    client.put("kv/db", &json!({"password": "hunter1"})).expect(204);
    let address = server.address.clone();
    let again = || Server::start(&["--data", data.path().to_str().unwrap(), "--listen", &address[7..], "--plain"]);
    server.kill();
    let config = format!("{BY_TOKEN}\n{}", PASSWORD.replace("secret/db", "kv/db").replace(".data", ""));
    let agent = Process::with(&[("token", &root)]).agent(&address, &config);
    agent.wait("log", "cannot log in, next try in");
    server = again();
    agent.wait("password", "hunter1");
    agent.wait("log", "listening for changes");
    server.kill();
    server = again();
    server.client().with_token(&root).put("kv/db", &json!({"password": "hunter2"})).expect(204);
    agent.wait("password", "hunter2");
}
