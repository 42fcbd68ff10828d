use std::fs;
use std::path::Path;

use serde_json::json;

use crate::testing::{on_a_node, on_a_node_with, records, send_request};

fn create_files(enforcement: &mut keyward_node::config::Enforcement, dir: &Path) {
    fs::create_dir_all(dir.join("run/db")).unwrap();
    fs::write(dir.join("secrets.yaml"), "prod/app:\n  password: hunter2\n  port: 5432\n").unwrap();
    fs::write(dir.join("run/db/password"), "hunter2\n").unwrap();
    enforcement.yaml_vault_path = Some(dir.to_owned());
    enforcement.file_mount_path = Some(dir.to_owned());
}

#[test]
fn files_are_served_read_only_as_version_1() {
    let dir = tempfile::tempdir().unwrap();
    let set = |config: &mut keyward_node::config::Config| create_files(&mut config.enforcement, dir.path());
    on_a_node_with(set, async |worker, _| {
        let enable = async |path: &str, body: serde_json::Value| {
            send_request(worker, "root", "POST", &format!("sys/mounts/{path}"), &body.to_string()).await
        };
        let yaml = json!({ "type": "yaml", "store": { "path": "secrets.yaml" } });
        assert_eq!(enable("dev", yaml).await.0, 204);
        assert_eq!(enable("run", json!({ "type": "file", "store": { "path": dir.path().join("run") } })).await.0, 204);
        let get = async |path: &str| send_request(worker, "root", "GET", path, "").await;

        let (status, response) = get("dev/data/prod/app").await;
        assert_eq!((status, &response["data"]["data"]), (200, &json!({ "password": "hunter2", "port": "5432" })));
        assert_eq!(response["data"]["metadata"]["version"], 1);
        assert_eq!(get("run/data/db/password?version=1").await.1["data"]["data"], json!({ "value": "hunter2" }));
        for absent in ["dev/data/prod/app?version=2", "run/data/db/password?version=2", "dev/data/prod", "run/data/db"]
        {
            assert_eq!(get(absent).await.0, 404, "{absent}");
        }
        assert_eq!(get("dev/metadata/prod/app").await.1["data"]["current_version"], 1);
        assert_eq!(get("dev/metadata/prod?list=true").await.1["data"]["keys"], json!(["app"]));
        assert_eq!(get("run/metadata?list=true").await.1["data"]["keys"], json!(["db/"]));

        for (method, path) in [
            ("POST", "dev/data/prod/app"),
            ("DELETE", "dev/data/prod/app"),
            ("DELETE", "dev/metadata/prod/app"),
            ("POST", "run/data/db/password"),
            ("POST", "run/data/new"),
        ] {
            let (status, response) = send_request(worker, "root", method, path, r#"{"data":{"a":"b"}}"#).await;
            let message = response["errors"][0].as_str().unwrap_or_default();
            assert!(status == 405 && message.contains("change them there"), "{method} {path}: {status} {message}");
        }
        assert!(!format!("{:?}", records(worker)).contains("hunter2"));

        fs::write(dir.path().join("secrets.yaml"), "prod/app: &hunter2 {x: y}\n").unwrap();
        let (status, response) = get("dev/data/prod/app").await;
        let message = response["errors"][0].as_str().unwrap();
        assert!(status == 502 && message.contains("secrets.yaml, line 1, column 11: an anchor"), "{status} {message}");
    });
}

#[test]
fn rejects_invalid_mount_with_reason() {
    let dir = tempfile::tempdir().unwrap();
    let set = |config: &mut keyward_node::config::Config| create_files(&mut config.enforcement, dir.path());
    on_a_node_with(set, async |worker, _| {
        for (kind, path, message) in [
            ("yaml", json!(""), "must name a YAML file"),
            ("yaml", json!("other.yaml"), "other.yaml: the YAML file is not there"),
            ("yaml", json!("../secrets.yaml"), "must lie below"),
            ("yaml", json!("/etc/secrets.yaml"), "must lie below"),
            ("yaml", json!("run"), "is not there"),
            ("file", json!("other"), "other: the folder is not there"),
            ("file", json!(1), "must be a string"),
        ] {
            let body = json!({ "type": kind, "store": { "path": path } }).to_string();
            let (status, response) = send_request(worker, "root", "POST", "sys/mounts/dev", &body).await;
            let error = response["errors"][0].as_str().unwrap();
            assert!(status == 400 && error.contains(message), "{body}: {status} {error}");
        }
    });
    on_a_node(async |worker, _| {
        for (kind, setting) in [("yaml", "enforcement.yaml_vault_path"), ("file", "enforcement.file_mount_path")] {
            let body = json!({ "type": kind, "store": { "path": "x" } }).to_string();
            let (status, response) = send_request(worker, "root", "POST", "sys/mounts/dev", &body).await;
            assert!(status == 400 && response.to_string().contains(setting), "{response}");
        }
    });
}

#[test]
fn strict_mode_rejects_yaml_mounts() {
    let dir = tempfile::tempdir().unwrap();
    let set = |config: &mut keyward_node::config::Config| {
        create_files(&mut config.enforcement, dir.path());
        config.enforcement.strict = true;
    };
    on_a_node_with(set, async |worker, _| {
        let body = json!({ "type": "yaml", "store": { "path": "secrets.yaml" } }).to_string();
        let (status, response) = send_request(worker, "root", "POST", "sys/mounts/dev", &body).await;
        assert_eq!((status, &response["errors"][0]), (403, &json!("The provider is not allowed in this environment")));
        let body = json!({ "type": "file" }).to_string();
        assert_eq!(send_request(worker, "root", "POST", "sys/mounts/run", &body).await.0, 204);
    });
}
