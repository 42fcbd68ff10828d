//! End-to-end test of file-backed mounts: server configuration, the CLI, a grant by URI, and files that change at run
//! time.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use keyward_tests::server::{Server, binary};
use serde_json::{Value, json};

/// Runs the CLI. Returns its stdout on success and its stderr on failure.
fn keyward(server: &Server, token: &str, home: &Path, args: &[&str]) -> Result<String, String> {
    let mut command = Command::new(binary());
    command.env_clear().env("HOME", home).env("KEYWARD_ADDR", &server.address).env("KEYWARD_TOKEN", token);
    let output = command.args(args).output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

#[test]
fn file_backed_secrets_work_like_stored_secrets() {
    let home = tempfile::tempdir().unwrap();
    let (home, files) = (home.path(), home.path().join("files"));
    let volume = files.join("db");
    for (folder, password) in [("..1", "one\n"), ("..2", "two\n")] {
        fs::create_dir_all(volume.join(folder)).unwrap();
        fs::write(volume.join(folder).join("password"), password).unwrap();
    }
    symlink("..1", volume.join("..data")).unwrap();
    symlink("..data/password", volume.join("password")).unwrap();
    fs::write(files.join("secrets.yaml"), "prod/app:\n  password: one\n  port: 5432\n").unwrap();
    let config = home.join("keyward.toml");
    let folder = files.display();
    fs::write(&config, format!("[enforcement]\nyaml_vault_path = \"{folder}\"\nfile_mount_path = \"{folder}\"\n"))
        .unwrap();
    let (config, data) = (config.to_string_lossy(), home.join("data"));
    let server =
        Server::start(&["--config", &config, "--data", &data.to_string_lossy(), "--listen", "127.0.0.1:0", "--plain"]);
    let root = server.initialise();
    let run = |args: &[&str]| keyward(&server, &root, home, args);
    let run_ok = |args: &[&str]| run(args).unwrap_or_else(|error| panic!("keyward {args:?}: {error}"));

    let missing = run(&["secrets", "enable", "-path=dev", "yaml", "-store=other.yaml"]).unwrap_err();
    assert!(missing.contains("other.yaml: the YAML file is not there"), "{missing}");
    run_ok(&["secrets", "enable", "-path=dev", "yaml", "-store=secrets.yaml"]);
    run_ok(&["secrets", "enable", "-path=db", "file", "-store=db"]);
    assert_eq!(run_ok(&["kv", "get", "-field=port", "dev/prod/app"]), "5432");
    assert_eq!(run_ok(&["kv", "get", "-field=value", "db/password"]), "one");
    assert!(run_ok(&["kv", "list", "db"]).ends_with("password"));

    let mut client = server.client().with_token(&root);
    let mut read = |uri: &str| client.post("secrets/read", &json!({ "uri": uri })).json();
    assert_eq!(read("yaml://dev/prod/app#password")["data"], json!({ "password": "one" }));
    assert_eq!(read("file://db/password")["data"], json!({ "value": "one" }));
    assert_eq!(read("yaml://dev/prod/app?version=1")["code"], "VERSION_NOT_SUPPORTED");
    assert_eq!(read("file://dev/prod/app")["code"], "TENANT_MOUNT_MISMATCH");
    run_ok(&["grant", "create", "dev/prod/app", "-key=password", "-purpose=test"]);
    let by_grant = ["grant", "read", "dev/prod/app", "-key=password", "-purpose=test", "-field=password"];

    // Change both sources. The next read must see the new values.
    fs::write(files.join("secrets.yaml"), "prod:\n  app: {password: two}\n").unwrap();
    symlink("..2", volume.join("..new")).unwrap();
    fs::rename(volume.join("..new"), volume.join("..data")).unwrap();
    assert_eq!(run_ok(&by_grant), "two");
    assert_eq!(run_ok(&["kv", "get", "-field=value", "db/password"]), "two");

    // A syntax error is reported with its position and does not affect the other mount.
    fs::write(files.join("secrets.yaml"), "prod:\n  app: {password: *two}\n").unwrap();
    let wrong = run(&["kv", "get", "dev/prod/app"]).unwrap_err();
    assert!(wrong.contains("secrets.yaml, line 2, column 19: an alias"), "{wrong}");
    assert!(run_ok(&["secrets", "store", "dev"]).contains("line 2, column 19"));
    assert_eq!(run_ok(&["kv", "get", "-field=value", "db/password"]), "two");
    fs::write(files.join("other.yaml"), "prod/app: {password: three}\n").unwrap();
    run_ok(&["secrets", "store", "-store=other.yaml", "dev"]);
    assert_eq!(run_ok(&["kv", "get", "-field=password", "dev/prod/app"]), "three");

    let records = fs::read_dir(data.join("audit")).unwrap().map(|file| fs::read_to_string(file.unwrap().path()));
    let records: String = records.filter_map(Result::ok).collect();
    let records = records.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let providers: Vec<_> = records.filter(|record| record["event"] == "SECRET_PERMIT").collect();
    for provider in ["yaml", "file"] {
        assert!(providers.iter().any(|record| record["provider"] == provider), "{provider}: {providers:?}");
    }
}
