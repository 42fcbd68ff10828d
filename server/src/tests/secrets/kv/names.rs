use super::*;
use crate::testing::{execute_request, on_a_node, request_with};

async fn fill(worker: &Rc<Worker>) {
    for (path, team) in [("top", "top-team"), ("dev/a", "dev-team"), ("dev/b", "dev-team"), ("prod/x", "prod-team")] {
        write(worker, path, &["value"]).await;
        label(worker, path, team).await;
    }
}

async fn list(worker: &Rc<Worker>, token: &str, method: &str, path: &str) -> Value {
    let (status, mut response) = call(worker, token, method, path, &Value::Null).await;
    assert_eq!(status, 200, "{token} {method} {path}: {response}");
    response["data"].take()
}

/// Runs a search and returns the paths on each page.
async fn search(worker: &Rc<Worker>, token: &str) -> Vec<Vec<String>> {
    let (mut pages, mut body) = (Vec::new(), json!({}));
    loop {
        let (status, mut page) = call(worker, token, "POST", "secrets/search", &body).await;
        assert_eq!(status, 200, "{page}");
        let paths = page["secrets"].as_array().unwrap().iter().map(|found| found["path"].as_str().unwrap().to_owned());
        pages.push(paths.collect());
        if page["next"].is_null() {
            return pages;
        }
        body["after"] = page["next"].take();
    }
}

#[test]
fn a_scan_hides_folders_that_the_caller_may_not_list() {
    on_a_node(async |worker, _| {
        fill(worker).await;
        let all = r#"path "secret/*" { capabilities = ["read", "list", "scan"] }"#;
        token(worker, "denied", &format!("{all}\n{DENY_PROD}")).await;
        assert_eq!(list(worker, "denied", "SCAN", "secret/metadata/").await["keys"], json!(["dev/a", "dev/b", "top"]));

        token(worker, "forbidden", all).await;
        rule(worker, "deny", "forbidden", &["metadata"], "secret/prod/*", Value::Null).await;
        for caller in ["denied", "forbidden"] {
            for family in ["metadata", "detailed-metadata"] {
                let shown = list(worker, caller, "SCAN", &format!("secret/{family}/")).await;
                assert_eq!(shown["keys"], json!(["dev/a", "dev/b", "top"]), "{caller} {family}");
                assert!(!shown.to_string().contains("prod"), "{caller} {family}");
            }
        }
    });
}

#[test]
fn a_scan_applies_the_list_filter_of_each_folder() {
    on_a_node(async |worker, _| {
        fill(worker).await;
        let policy = r#"path "secret/metadata/*" { capabilities = ["list", "scan"] }
            path "secret/metadata/dev/a" { capabilities = ["read"] }
            path "secret/metadata/dev/" { capabilities = ["list"] list_scan_response_keys_filter_path = "{{ .path }}{{ .key }}" }"#;
        token(worker, "app", policy).await;
        assert_eq!(list(worker, "app", "LIST", "secret/metadata/dev/").await["keys"], json!(["a"]));
        assert_eq!(list(worker, "app", "SCAN", "secret/metadata/").await["keys"], json!(["dev/a", "prod/x", "top"]));
    });
}

#[test]
fn detailed_metadata_needs_the_right_to_read_the_metadata() {
    on_a_node(async |worker, _| {
        fill(worker).await;
        token(worker, "wildcard", r#"path "secret/*" { capabilities = ["list"] }"#).await;
        token(worker, "by-rule", "").await;
        rule(worker, "allow", "by-rule", &["list"], "secret/*", Value::Null).await;
        for caller in ["wildcard", "by-rule"] {
            let shown = list(worker, caller, "LIST", "secret/detailed-metadata/dev/").await;
            assert_eq!(shown, json!({ "keys": ["a", "b"], "key_info": { "a": {}, "b": {} } }), "{caller}");
        }

        // The way OpenBao grants this access.
        let policy = r#"path "secret/detailed-metadata/*" { capabilities = ["list"] }
            path "secret/metadata/dev/b" { capabilities = ["deny"] }"#;
        token(worker, "explicit", policy).await;
        let shown = list(worker, "explicit", "LIST", "secret/detailed-metadata/dev/").await;
        assert_eq!(shown["key_info"]["a"]["custom_metadata"]["team"], "dev-team");
        assert_eq!(shown["key_info"]["b"], json!({}));
    });
}

#[test]
fn detailed_metadata_obeys_a_deny_on_its_own_path() {
    on_a_node(async |worker, _| {
        fill(worker).await;
        let denials = r#"path "secret/detailed-metadata/prod/*" { capabilities = ["deny"] }
            path "secret/detailed-metadata/dev/b" { capabilities = ["deny"] }"#;
        for (caller, granted) in [("wildcard", "secret/*"), ("explicit", "secret/detailed-metadata/*")] {
            let policy = format!("path \"{granted}\" {{ capabilities = [\"read\", \"list\", \"scan\"] }}\n{denials}");
            token(worker, caller, &policy).await;
            let shown = list(worker, caller, "SCAN", "secret/detailed-metadata/").await;
            assert_eq!(shown["keys"], json!(["dev/a", "dev/b", "top"]), "{caller}");
            assert_eq!(shown["key_info"]["dev/a"]["custom_metadata"]["team"], "dev-team", "{caller}");
            assert_eq!(shown["key_info"]["dev/b"], json!({}), "{caller}");
        }
        assert_eq!(list(worker, "wildcard", "SCAN", "secret/metadata/prod/").await["keys"], json!(["x"]));
    });
}

#[test]
fn a_search_obeys_the_page_size_of_the_policy() {
    on_a_node(async |worker, _| {
        fill(worker).await;
        let policy = r#"path "secret/metadata/*" { capabilities = ["list"] pagination_limit = 1 required_parameters = ["limit"] }"#;
        token(worker, "app", policy).await;
        let pages = search(worker, "app").await;
        assert!(pages.iter().all(|page| page.len() <= 1), "{pages:?}");
        assert_eq!(pages.concat().len(), 4);
    });
}

#[test]
fn search_does_not_reveal_whether_mount_exists() {
    on_a_node(async |worker, _| {
        token(worker, "nobody", "").await;
        let search = async |token, mount| {
            let body = json!({ "prefix": format!("keyward+kv2://{mount}/") });
            call(worker, token, "POST", "secrets/search", &body).await
        };
        assert_eq!(search("nobody", "missing").await, search("nobody", "secret").await);
        assert_eq!(search("root", "missing").await.1["code"], "TENANT_MOUNT_MISMATCH");
    });
}

#[test]
fn grant_header_does_not_reveal_whether_id_exists() {
    on_a_node(async |worker, _| {
        fill(worker).await;
        token(worker, "app", r#"path "secret/data/dev/a" { capabilities = ["read"] }"#).await;
        let params = json!({ "uri": uri("dev/a"), "purpose": "test" });
        let (status, issued) = call(worker, "app", "POST", "grants", &params).await;
        assert_eq!(status, 201, "{issued}");
        let (known, unknown) = (id_of(worker, "prod/x").await, "0b9f3a52-3c1e-4f0a-9d55-6f1f1f6b7a10");
        for grant in ["nonsense", issued["handle"].as_str().unwrap()] {
            let errors = async |id: &str| {
                let (fields, mut seen) = ([("x-vault-token", "app"), ("keyward-grant", grant)], Vec::new());
                let (by_id, read) = (format!("secrets/{id}"), json!({ "secretId": id }).to_string());
                for (method, path, body) in [("POST", "secrets/read", &*read), ("GET", &by_id, "")] {
                    let (status, mut problem) =
                        execute_request(worker, request_with(worker, &fields, method, path, body)).await;
                    seen.push((status, problem["code"].take()));
                }
                seen
            };
            assert_eq!(errors(&known).await, errors(unknown).await);
        }
    });
}
