//! The matrix for a certificate authority: each route needs its capabilities on its own path.

use keyward_tests::server::{ROOT, Server};
use serde_json::{Value, json};

use crate::database::{send, token};
use crate::http::Request;

const CAPABILITIES: [&str; 7] = ["create", "read", "update", "patch", "delete", "list", "sudo"];
/// One body suits all of these.
const UPDATES: &str = "roles/web issue/web sign/web sign-verbatim sign-verbatim/web issuer/default/issue/web \
    issuer/default/sign/web issuer/default/sign-verbatim issuer/default/sign-verbatim/web root/sign-intermediate \
    issuer/default/sign-intermediate issuer/default/sign-self-issued root/generate/exported root/rotate/exported \
    issuers/generate/root/exported intermediate/generate/exported issuers/generate/intermediate/exported \
    intermediate/set-signed config/ca issuers/import/bundle issuers/import/cert keys/generate/exported key/default \
    issuer/default config/urls config/cluster root/replace";

pub(crate) fn requests() -> Vec<Request> {
    routes(&Value::Null, &Value::Null).into_iter().map(|(_, request)| request).collect()
}

/// Each route with its capabilities, in an order in which all succeed.
fn routes(root: &Value, request: &Value) -> Vec<(&'static str, Request)> {
    let body = json!({
        "common_name": "localhost", "key_type": "ec", "ttl": "1h", "csr": request["csr"],
        "certificate": root["certificate"], "pem_bundle": root["certificate"],
    });
    let update = |path: &str, body: &Value| ("update", Request::post(format!("pki/{path}"), body));
    let mut all: Vec<_> = UPDATES.split(' ').map(|path| update(path, &body)).collect();
    all.extend([
        update("intermediate/cross-sign", &json!({})),
        update("keys/import", &json!({ "pem_bundle": request["private_key"] })),
        update("config/keys", &json!({ "default": request["key_id"] })),
        update("config/issuers", &json!({ "default": root["issuer_id"] })),
        ("update sudo", Request::post("pki/root/sign-self-issued", &body)),
        ("list", Request::new("LIST", "pki/roles/")),
        ("read", Request::get("pki/roles/web")),
        ("delete", Request::new("DELETE", "pki/roles/web")),
        ("delete", Request::new("DELETE", "pki/issuer/default")),
        ("delete", Request::new("DELETE", "pki/key/default")),
        ("delete sudo", Request::new("DELETE", "pki/root")),
    ]);
    all
}

#[test]
fn each_route_needs_its_capabilities_on_its_path() {
    let server = Server::dev();
    let mut root = server.client().with_token(ROOT);
    root.post("sys/mounts/pki", &json!({ "type": "pki" })).expect(204);
    let [issuer, csr] = ["root", "intermediate"].map(|kind| {
        let body = json!({ "common_name": "localhost", "key_type": "ec" });
        root.post(&format!("pki/{kind}/generate/exported"), &body).expect(200).json()["data"].take()
    });
    for (number, (needed, request)) in routes(&issuer, &csr).into_iter().enumerate() {
        let (path, all) = (request.path().trim_start_matches("/v1/"), CAPABILITIES.join(" "));
        let mut refused = vec![root.without_token()];
        for missing in needed.split(' ') {
            let others = CAPABILITIES.into_iter().filter(|it| *it != missing).collect::<Vec<_>>().join(" ");
            refused.push(token(&mut root, &format!("{missing}-{number}"), &[("pki/*", &*all), (path, &*others)]));
        }
        for mut client in refused {
            assert_eq!(send(&mut client, &request, &[]).status, 403, "{request}");
        }
        let response = send(&mut token(&mut root, &format!("allowed-{number}"), &[(path, needed)]), &request, &[]);
        assert!(response.status < 300, "{request}: {}", response.text());
        let makes_key = path.ends_with("/exported") || path.ends_with("issue/web");
        assert_eq!(response.text().contains("PRIVATE KEY"), makes_key, "{request}");
    }
}
