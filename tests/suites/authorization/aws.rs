//! The matrix for AWS credentials: each route needs one capability on its own path, and a rule closes all.

use keyward_tests::client::Client;
use keyward_tests::server::Server;
use serde_json::json;

use crate::http::Request;

pub(crate) fn routes() -> Vec<(&'static str, Request)> {
    let both = |path: &str| [("read", Request::get(path)), ("update", Request::post(path, &json!({})))];
    ["aws/creds/app", "aws/sts/app"].into_iter().flat_map(both).collect()
}

/// The role does not exist, so a permitted request ends with 400 before any call.
#[test]
fn each_route_needs_its_capability_and_follows_rules() {
    let server = Server::dev();
    let mut root = server.client();
    root.post("sys/mounts/aws", &json!({ "type": "aws" })).expect(204);
    let made = root.post("auth/token/create", &json!({ "policies": ["app"] })).expect(200).json();
    let mut caller = root.with_token(made["auth"]["client_token"].as_str().unwrap());
    let mut cross = |root: &mut Client, permitted: u16| {
        for (capability, allowed) in routes() {
            let policy =
                format!("path {:?} {{ capabilities = [{capability:?}] }}", allowed.path().trim_start_matches("/v1/"));
            root.post("sys/policies/acl/app", &json!({ "policy": policy }));
            for (needed, request) in routes() {
                let is_allowed = (needed, request.path()) == (capability, allowed.path());
                caller.call(request.verb, request.path().trim_start_matches("/v1/"), None).expect(if is_allowed {
                    permitted
                } else {
                    403
                });
            }
        }
    };
    cross(&mut root, 400);
    let rule = json!({ "id": "no", "effect": "deny", "principal": "policy:app", "actions": ["secrets:lease"], "resources": ["aws/app"] });
    let draft =
        root.post("policies/drafts", &json!({ "changes": [{ "name": "no", "text": rule.to_string() }] })).json();
    root.post(&format!("policies/drafts/{}/activate", draft["id"].as_str().unwrap()), &json!({ "force": true }));
    cross(&mut root, 403);
}
