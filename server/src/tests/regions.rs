//! Mounts that are limited to regions, as the leader sees the requests that read replicas forward.

mod lists;
mod setting;
mod wrapping;

use std::net::TcpListener;
use std::rc::Rc;

use keyward_core::runtime::worker::Worker;
use keyward_node::config::Config;
use serde_json::{Value, json};

use crate::testing::people::{as_root, policy};
use crate::testing::{activate_rules, execute_request, on_a_node, on_a_node_with, records, request_with, tenant};

pub(crate) const REFUSED: &str = "REGION_NOT_ALLOWED";
const VALUE: &str = "s3cr3t";
const DB: &str = "eu/data/prod/db";
const URI: &str = "keyward+kv2://eu/prod/db";
const OPEN_URI: &str = "keyward+kv2://secret/prod/db";

/// A caller, and the region of the replica that forwards its requests.
#[derive(Clone, Copy)]
pub(crate) struct Via<'a> {
    worker: &'a Rc<Worker>,
    token: &'a str,
    region: Option<&'a str>,
}

impl<'a> Via<'a> {
    pub(crate) fn replica(worker: &'a Rc<Worker>, token: &'a str, region: &'a str) -> Self {
        Self { worker, token, region: Some(region) }
    }

    fn voter(self) -> Self {
        Self { region: None, ..self }
    }

    fn in_region(self, region: &'a str) -> Self {
        Self { region: Some(region), ..self }
    }

    pub(crate) async fn send_with(
        self,
        headers: &[(&'static str, &str)],
        (method, path): (&str, &str),
        body: &Value,
    ) -> (u16, Value) {
        let kind = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let headers = [headers, &[("x-vault-token", self.token), ("content-type", kind)]].concat();
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let is_authzen = path.starts_with("access/v1/");
        let mut request = request_with(self.worker, &headers, method, if is_authzen { "bulk" } else { path }, &body);
        if is_authzen {
            request.path = path.to_owned();
        }
        request.set_forwarding_region(self.region);
        Box::pin(execute_request(self.worker, request)).await
    }

    pub(crate) async fn send(self, method: &str, path: &str, body: &Value) -> (u16, Value) {
        self.send_with(&[], (method, path), body).await
    }

    async fn get(self, path: &str) -> (u16, Value) {
        self.send("GET", path, &Value::Null).await
    }

    async fn ok(self, method: &str, path: &str, body: &Value) -> Value {
        let (status, response) = self.send(method, path, body).await;
        assert!(status < 300, "{method} {path}: {status} {response}");
        response
    }
}

/// Whether a response is the refusal of a region, in the form of either API.
pub(crate) fn is_refused((status, body): &(u16, Value)) -> bool {
    let text = body.to_string();
    *status == 403 && (text.contains(REFUSED) || text.contains("limited to other regions")) && !text.contains(VALUE)
}

/// Sets the regions of a mount.
pub(crate) async fn limit(worker: &Rc<Worker>, mount: &str, regions: &str) {
    as_root(worker, "POST", &format!("sys/mounts/{mount}/tune"), json!({ "options": { "regions": regions } })).await;
}

/// Writes `prod/db` in `secret/` and in the new mount `eu/`, which is limited to `eu` and `uk`. Returns root in `ap`.
async fn prepare(worker: &Rc<Worker>) -> Via<'_> {
    as_root(worker, "POST", "sys/mounts/eu", json!({ "type": "kv-v2", "options": { "regions": "uk, eu" } })).await;
    for path in [DB, "secret/data/prod/db"] {
        as_root(worker, "POST", path, json!({ "data": { "password": VALUE } })).await;
    }
    Via::replica(worker, "root", "ap")
}

async fn token(worker: &Rc<Worker>, name: &str, text: &str) -> String {
    policy(worker, name, text).await;
    let created = as_root(worker, "POST", "auth/token/create", json!({ "policies": [name] })).await;
    created["auth"]["client_token"].as_str().unwrap().to_owned()
}

fn refusal_records(worker: &Worker) -> usize {
    let is_refusal = |record: &&Value| record["outcome"] == "deny" && record.to_string().contains(REFUSED);
    records(worker).iter().filter(is_refusal).count()
}

/// Checks that each request is refused, and has an audit record that says why.
async fn assert_all_refused(far: Via<'_>, requests: &[(&str, String, Value)]) {
    let mut wrong = Vec::new();
    for (method, path, body) in requests {
        let (before, response) = (refusal_records(far.worker), far.send(method, path, body).await);
        if !is_refused(&response) {
            wrong.push(format!("{method} {path} {body}: {response:?}"));
        } else if refusal_records(far.worker) == before {
            wrong.push(format!("{method} {path} {body}: no record"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn voters_and_replicas_in_a_listed_region_serve_the_mount() {
    on_a_node(async |worker, _| {
        let far = prepare(worker).await;
        for near in [far.voter(), far.in_region("eu"), far.in_region("uk")] {
            assert_eq!(near.get(DB).await.1["data"]["data"]["password"], VALUE);
            near.ok("POST", "eu/data/other", &json!({ "data": {} })).await;
        }
        for region in ["ap", "e", "eu-west", ""] {
            assert!(is_refused(&far.in_region(region).get(DB).await), "{region}");
            assert_eq!(far.in_region(region).get("secret/data/prod/db").await.0, 200);
        }
        assert!(far.get(DB).await.1["errors"][0].as_str().unwrap().contains("a read replica in the region ap"));
        let problem = far.send("POST", "secrets/read", &json!({ "uri": URI })).await.1;
        assert_eq!((&problem["code"], &problem["retryable"]), (&json!(REFUSED), &json!(false)));
        assert!(records(worker).last().unwrap()["resource_ref"].is_string());
    });
}

#[test]
fn only_a_caller_with_the_right_learns_of_the_limit() {
    on_a_node(async |worker, _| {
        let far = prepare(worker).await;
        let outsider = token(worker, "outsider", r#"path "secret/*" { capabilities = ["read"] }"#).await;
        let requests = [
            ("GET", DB, Value::Null),
            ("POST", "secrets/read", json!({ "uri": URI })),
            ("POST", "secrets/search", json!({ "prefix": "keyward+kv2://eu/" })),
            ("POST", "secrets/search", json!({ "name": "db" })),
            ("POST", "grants", json!({ "uri": URI })),
            ("POST", "rotations", json!({ "uri": URI })),
            ("POST", "bulk", json!({ "operations": [{ "op": "delete", "uri": URI }] })),
        ];
        let shape =
            |(status, body): (u16, Value)| (status, ["code", "errors", "unavailable"].map(|it| body[it].clone()));
        for token in [outsider.as_str(), "wrong"] {
            for (method, path, body) in &requests {
                let caller = Via { token, ..far };
                let (there, here) =
                    (caller.send(method, path, body).await, caller.voter().send(method, path, body).await);
                assert_eq!(shape(there), shape(here), "{path} {body}");
            }
        }
        assert_eq!(refusal_records(worker), 0);
        assert_eq!(far.get("eu/data/absent").await, far.get(DB).await);

        // A rule permits as a policy does.
        let rule = r#"@id("all") permit (principal, action == Keyward::Action::"read",
            resource in Keyward::Folder::"default|keyward+kv2://eu/prod/");"#;
        activate_rules(worker, rule).await;
        assert!(is_refused(&Via { token: &outsider, ..far }.get(DB).await));
    });
}

#[test]
fn every_route_to_a_kv_secret_is_refused() {
    on_a_node(async |worker, _| {
        let far = prepare(worker).await;
        let id = far.voter().ok("POST", "secrets/read", &json!({ "uri": URI })).await["secretId"].take();
        let rotated = "keyward+kv2://eu/rotated";
        as_root(worker, "POST", "eu/data/rotated", json!({ "data": { "password": VALUE } })).await;
        let plan = json!({ "uri": rotated, "value": { "password": "new" } });
        let rotation = far.voter().ok("POST", "rotations", &plan).await["id"].take();
        let before = far.voter().get("eu/metadata/prod/db").await.1["data"].take();

        let (none, versions) = (Value::Null, json!({ "versions": [1] }));
        let kv = |part: &str| format!("eu/{part}/prod/db");
        let native = |part: &str| format!("secrets/{}{part}", id.as_str().unwrap());
        let rotation = |step: &str| format!("rotations/{}{step}", rotation.as_str().unwrap());
        let bulk = |operation: Value| ("POST", "bulk".to_owned(), json!({ "operations": [operation] }));
        let requests = [
            ("GET", kv("data") + "?version=1", none.clone()),
            ("GET", kv("data") + "?alias=current", none.clone()),
            ("GET", kv("subkeys"), none.clone()),
            ("GET", kv("metadata"), none.clone()),
            ("POST", kv("data"), json!({ "data": {} })),
            ("PATCH", kv("data"), json!({ "data": {} })),
            ("POST", kv("metadata"), json!({ "max_versions": 1 })),
            ("POST", kv("aliases"), json!({ "alias": "blue", "version": 1, "expected_previous_version": null })),
            ("DELETE", kv("data"), none.clone()),
            ("DELETE", kv("metadata"), none.clone()),
            ("POST", kv("destroy"), versions),
            ("LIST", "eu/metadata/prod/".into(), none.clone()),
            ("SCAN", "eu/metadata/".into(), none.clone()),
            ("GET", "eu/config".into(), none.clone()),
            ("POST", "secrets/read".into(), json!({ "uri": format!("{URI}#password") })),
            ("POST", "secrets/read".into(), json!({ "secretId": id })),
            ("GET", "secrets?prefix=keyward%2Bkv2://eu/prod/".into(), none.clone()),
            ("POST", "secrets/search".into(), json!({ "prefix": "keyward+kv2://eu/" })),
            ("GET", native(""), none.clone()),
            ("GET", native("/versions"), none.clone()),
            ("POST", native("/classification"), json!({ "classification": 1 })),
            ("DELETE", native(""), none.clone()),
            ("GET", "sys/readers/eu/prod/db".into(), none.clone()),
            ("GET", "sys/erasure/eu/prod/db".into(), none.clone()),
            ("POST", "rotations".into(), json!({ "uri": URI, "value": { "password": "new" } })),
            ("GET", rotation(""), none),
            ("POST", rotation("/promote"), json!({})),
            ("PUT", "rotations/schedule".into(), json!({ "uri": URI, "interval": "P30D", "keys": ["password"] })),
            bulk(json!({ "op": "read_metadata", "uri": URI })),
            bulk(json!({ "op": "set", "uri": format!("{URI}#password"), "value": "new" })),
            bulk(json!({ "op": "copy", "from": URI, "to": format!("{OPEN_URI}2") })),
            bulk(json!({ "op": "move", "from": URI, "to": format!("{OPEN_URI}2") })),
            bulk(json!({ "op": "copy", "from": OPEN_URI, "to": URI })),
            ("POST", "grants".into(), json!({ "uri": URI })),
            ("POST", "grants/batch".into(), json!({ "items": [{ "uri": URI }] })),
        ];
        assert_all_refused(far, &requests).await;
        assert_eq!(far.voter().get("eu/metadata/prod/db").await.1["data"], before);
        assert_eq!(far.get("secret/data/prod/db2").await.0, 404);
    });
}

#[test]
fn every_engine_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("secrets.yaml"), format!("app:\n  password: {VALUE}\n")).unwrap();
    let set = |config: &mut Config| {
        config.enforcement.yaml_vault_path = Some(dir.path().to_owned());
        config.enforcement.file_mount_path = Some(dir.path().to_owned());
    };
    on_a_node_with(set, async |worker, _| {
        let far = Via::replica(worker, "root", "ap");
        for (path, mut mount) in [
            ("old", json!({ "type": "kv" })),
            ("transit", json!({ "type": "transit" })),
            ("database", json!({ "type": "database" })),
            ("yaml", json!({ "type": "yaml", "store": { "path": "secrets.yaml" } })),
            ("file", json!({ "type": "file", "store": { "path": dir.path() } })),
        ] {
            mount["options"] = json!({ "regions": "eu" });
            as_root(worker, "POST", &format!("sys/mounts/{path}"), mount).await;
        }
        let (none, near) = (Value::Null, far.in_region("eu"));
        let working = [
            ("POST", "old/a".to_owned(), json!({ "password": VALUE })),
            ("GET", "old/a".into(), none.clone()),
            ("POST", "transit/keys/k".into(), json!({ "exportable": true })),
            ("POST", "transit/encrypt/k".into(), json!({ "plaintext": "YQ==" })),
            ("GET", "transit/export/encryption-key/k".into(), none.clone()),
            ("GET", "yaml/data/app".into(), none.clone()),
            ("GET", "file/data/secrets.yaml".into(), none.clone()),
            ("GET", "sys/mounts/yaml/store".into(), none.clone()),
        ];
        for (method, path, body) in &working {
            near.ok(method, path, body).await;
        }
        assert_all_refused(far, &working).await;
        let roles = [
            ("GET", "database/creds/app".to_owned(), none.clone()),
            ("GET", "database/static-creds/app".into(), none.clone()),
            ("GET", "database/config/main".into(), none),
            ("POST", "leases".into(), json!({ "uri": "keyward+db://database/app" })),
        ];
        assert_all_refused(far, &roles).await;
    });
}

#[test]
fn a_refused_use_leaves_the_grant_as_it_is() {
    on_a_node(async |worker, _| {
        let far = prepare(worker).await;
        for max_uses in [json!(1), Value::Null] {
            let grant = far.voter().ok("POST", "grants", &json!({ "uri": URI, "max_uses": max_uses })).await;
            let (headers, body) = ([("keyward-grant", grant["handle"].as_str().unwrap())], json!({ "uri": URI }));
            assert!(is_refused(&far.send_with(&headers, ("POST", "secrets/read"), &body).await));
            let (status, read) = far.in_region("eu").send_with(&headers, ("POST", "secrets/read"), &body).await;
            assert_eq!((status, &read["data"]["password"]), (200, &json!(VALUE)), "{read}");
        }
    });
}

#[test]
fn no_call_is_made_with_such_a_secret_or_captures_into_one() {
    let allow_loopback = |config: &mut Config| config.egress.private_networks = vec!["127.0.0.1".into()];
    on_a_node_with(allow_loopback, async |worker, _| {
        let (far, target) = (prepare(worker).await, TcpListener::bind("127.0.0.1:0").unwrap());
        target.set_nonblocking(true).unwrap();
        let address = target.local_addr().unwrap();
        let rule = json!({ "host": "127.0.0.1", "host_ip": true, "port": address.port(),
            "network": "private", "cidrs": ["127.0.0.1"], "placements": ["header:x-key"] });
        for mount in ["eu", "secret"] {
            as_root(worker, "POST", &format!("sys/egress/{mount}/prod/db"), json!({ "rules": [rule] })).await;
        }
        let call = |uri: &str, more: Value| {
            let mut call = json!({ "connector": "http", "slots": { "key": { "uri": format!("{uri}#password") } },
                "request": { "method": "GET", "url": format!("https://{address}/"),
                    "headers": [{ "name": "X-Key", "template": "{{slot:key}}" }] } });
            call.as_object_mut().unwrap().extend(more.as_object().cloned().unwrap());
            call
        };
        let grant = json!({ "uri": format!("{URI}#password"), "action": "use", "max_uses": 1 });
        let grants = json!({ "key": far.voter().ok("POST", "grants", &grant).await["handle"] });
        let capture = json!({ "capture": { "pointer": "/token", "to": format!("{URI}#token") } });
        let requests = [
            ("POST", "execute".to_owned(), call(URI, json!({}))),
            ("POST", "execute".into(), call(URI, json!({ "grants": grants }))),
            ("POST", "execute".into(), call(OPEN_URI, capture)),
            ("POST", "execute/batch".into(), json!({ "steps": [call(OPEN_URI, json!({})), call(URI, json!({}))] })),
        ];
        assert_all_refused(far, &requests).await;
        assert!(target.accept().is_err());

        let dry_run = call(URI, json!({ "dry_run": true, "grants": grants }));
        assert_eq!(far.ok("POST", "execute", &dry_run).await["errors"][0]["code"], REFUSED);
        let verdict = far.in_region("eu").ok("POST", "execute", &dry_run).await;
        assert_eq!(verdict["would_permit"], true, "{verdict}");
    });
}

#[test]
fn a_tenant_limits_its_own_mounts() {
    on_a_node(async |worker, _| {
        let (shop, admin) = tenant(worker, "shop").await;
        let far = Via::replica(&shop, &admin, "ap");
        far.ok("POST", "sys/mounts/secret", &json!({ "type": "kv-v2", "options": { "regions": "eu" } })).await;
        far.in_region("eu").ok("POST", "secret/data/a", &json!({ "data": {} })).await;
        assert!(is_refused(&far.get("secret/data/a").await));
        assert_eq!(Via::replica(worker, "root", "ap").get("secret/data/a").await.0, 404);
    });
}
