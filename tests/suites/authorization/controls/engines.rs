//! A mount of each secrets engine, and a request for each of its actions that gets or uses a value.

use keyward_core::pipeline::endpoint::Engine;
use keyward_core::tables::engine::MountPoint;
use keyward_policy::Operation;
use keyward_server::plugins::REGISTRY;
use keyward_tests::database::Database;
use serde_json::{Value, json};

use super::world::{Api, World};

/// An action on a secret or resource. The mount has the name of the engine's kind.
pub(super) struct Target {
    pub(super) engine: &'static Engine,
    pub(super) action: &'static str,
    pub(super) uri: String,
    /// Its name in reports.
    pub(super) name: String,
    pub(super) path: String,
    /// Null for a `GET`.
    pub(super) body: Value,
}

impl Target {
    pub(super) fn request(&self, api: &Api) -> (u16, Value) {
        api.send(if self.body.is_null() { "GET" } else { "POST" }, &self.path, &self.body)
    }

    /// KV version 1 has no URIs.
    pub(super) fn has_uri(&self) -> bool {
        self.engine.resources.is_some() || has_versions(self.engine)
    }
}

pub(super) fn declared() -> impl Iterator<Item = &'static Engine> {
    REGISTRY.engines.iter().copied().filter(|engine| engine.mount_point == MountPoint::Secrets)
}

/// Mounts and fills an engine, or returns the error with which the mount is refused.
pub(super) fn mount(
    world: &World,
    database: &Database,
    admin: &Api,
    engine: &'static Engine,
) -> Result<Vec<Target>, String> {
    let kind = engine.kind;
    let settings = match (kind, engine.external_store) {
        ("kv1" | "kv2", _) => json!({ "type": kind.replace("kv", "kv-v") }),
        ("yaml" | "file", _) => json!({ "type": kind, "store": { "path": "mounted" } }),
        (_, Some(external)) => {
            let (mount, Api { address, token, .. }) =
                (kind.split_once('-').map_or("kv2", |(_, own)| own), &world.store);
            let store = json!({ "address": address, "mount": mount, "token": token, "ca_cert": world.certificate });
            json!({ "type": external.name, "store": store })
        }
        (_, None) => json!({ "type": engine.resources.map_or(kind, |resources| resources.type_name) }),
    };
    let (status, answer) = admin.send("POST", &format!("sys/mounts/{kind}"), &settings);
    if status >= 300 {
        return Err(answer["errors"][0].as_str().unwrap().to_owned());
    }
    if engine.external_store.is_none() {
        fill(world, database, admin, kind);
    }
    let info = admin.get(&format!("sys/internal/ui/mounts/{kind}"));
    let scheme =
        info["data"]["scheme"].as_str().or(info["data"]["resources"]["scheme"].as_str()).unwrap_or("keyward+kv2");
    let target = |action: &'static str, folder: &str, name: &str, path: String, body: Value| Target {
        engine,
        action,
        uri: format!("{scheme}://{kind}/{name}"),
        name: format!("{kind}/{folder}{name}"),
        path,
        body,
    };
    let Some(resources) = engine.resources else {
        let family = if has_versions(engine) { "data/" } else { "" };
        return Ok(vec![target("read", "", "app", format!("{kind}/{family}app"), Value::Null)]);
    };
    let of_values =
        resources.actions.iter().filter(|(action, _)| ["read", "use", "issue_lease"].contains(&action.name()));
    let targets = of_values.map(|(action, routes)| {
        let is_leased = action.name() == "issue_lease";
        let name = if is_leased { "leased" } else { "app" };
        let body = if routes[0].verb == Operation::Read { Value::Null } else { json!({ "plaintext": "eA==" }) };
        let body = if kind == "ssh" { json!({ "public_key": crate::ssh::PUBLIC_KEY }) } else { body };
        target(action.name(), resources.folder(is_leased), name, routes[0].path(kind, name), body)
    });
    Ok(targets.collect())
}

/// Creates `app`, and `leased` if the engine has leases.
fn fill(world: &World, database: &Database, admin: &Api, kind: &str) {
    let post = |path: &str, body: Value| drop(admin.post(&format!("{kind}/{path}"), &body));
    match kind {
        "kv2" => post("data/app", json!({ "data": { "key": "value" } })),
        "ssh" => {
            post("config/ca", json!({ "key_type": "ed25519" }));
            post("roles/leased", crate::ssh::role());
        }
        "pki" => {
            post("root/generate/internal", json!({ "common_name": "Root", "key_type": "ec" }));
            post("roles/leased", json!({ "require_cn": false, "ou": "app", "key_type": "ec", "ttl": "1h" }));
        }
        "kv1" | "generic" => post("app", json!({ "key": "value" })),
        "transit" => post("keys/app", json!({ "exportable": true })),
        "aws-sts" => {
            let url = format!("{}/sts", world.services.url);
            post(
                "config/root",
                json!({ "access_key": "dummy", "secret_key": "dummy", "sts_endpoint": url, "iam_endpoint": url }),
            );
            post("roles/leased", json!({ "credential_type": "session_token" }));
        }
        "database" => {
            let user = format!("user{}", database.accounts().len());
            database.sql(&format!("CREATE ROLE {user} LOGIN"));
            post("config/pg", database.config());
            post("roles/leased", json!({ "db_name": "pg", "creation_statements": r#"CREATE ROLE "{{name}}""# }));
            post("static-roles/app", json!({ "db_name": "pg", "username": user, "rotation_period": "24h" }));
            post("rotate-role/app", json!({}));
        }
        _ => panic!("fill a mount of {kind} here"),
    }
}

fn has_versions(engine: &Engine) -> bool {
    engine.endpoints.iter().copied().flatten().any(|endpoint| endpoint.pattern == "data/**")
}
