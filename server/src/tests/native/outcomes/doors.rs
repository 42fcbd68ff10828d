//! The request by which each door of the server makes a change.

use keyward_api::error::GUARD_HEADER;
use keyward_api::kv::STATED_VERSION_HEADER;
use keyward_api::outcome::{Accepted, FORCE_HEADER};
use serde_json::{Value, json};

use super::model::{Action, Secret, Values};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Door {
    /// `/v1/bulk`, as the verbs and the console use it.
    Bulk,
    /// `/v1/bulk`, with a URI that names a key.
    BulkKey,
    /// `/api/secrets/bulk`.
    ApiBulk,
    /// The other routes of `/api/secrets`.
    Api,
    /// `/v1/secrets/ID`.
    ById,
    /// The promotion of a staged version.
    Promotion,
    /// Vault's paths, as `keyward kv` and the libraries use them.
    Guarded,
    /// Vault's paths for one of Vault's clients, which is never refused.
    Vault,
}

#[derive(Debug)]
pub(super) struct Request {
    pub(super) method: &'static str,
    pub(super) path: String,
    /// Further lines of its head.
    pub(super) head: String,
    pub(super) body: Value,
}

impl Door {
    pub(super) const ALL: [Self; 8] =
        [Self::Bulk, Self::BulkKey, Self::ApiBulk, Self::Api, Self::ById, Self::Promotion, Self::Guarded, Self::Vault];

    pub(super) fn is_bulk(self) -> bool {
        matches!(self, Self::Bulk | Self::BulkKey | Self::ApiBulk)
    }

    /// `None` if this door cannot make the change. The request of a promotion still lacks the staged `version`.
    pub(super) fn request(self, secret: &Secret, action: &Action, force: &Accepted) -> Option<Request> {
        let batch = |operation: Value| json!({ "operations": [operation], "force": force });
        match (self, action) {
            (Self::Bulk, _) => Some(post("/v1/bulk", batch(operation(secret, action)?))),
            (Self::ApiBulk, _) => Some(post("/api/secrets/bulk", batch(operation(secret, action)?))),
            (Self::BulkKey, Action::Set(name, value)) => {
                let operation = json!({ "op": "set", "uri": format!("{}#{name}", uri(secret)), "value": value });
                Some(post("/v1/bulk", batch(operation)))
            }
            (Self::Api, _) => by_uri(secret, action, force),
            (Self::ById, _) => by_id(secret, action, force),
            (Self::Promotion, Action::Put { is_stated: false, .. }) => {
                let body = json!({ "expectedPreviousVersion": secret.version, "force": force });
                Some(post(&format!("/v1/secrets/{}/aliases/current", secret.id.as_ref()?), body))
            }
            (Self::Guarded, _) => {
                let is_stated = matches!(action, Action::Put { is_stated: true, .. });
                let head = format!(
                    "{GUARD_HEADER}: true\r\n{FORCE_HEADER}: {force}\r\n{STATED_VERSION_HEADER}: {is_stated}\r\n"
                );
                Some(Request { head, ..on_vaults_paths(secret, action)? })
            }
            (Self::Vault, _) => on_vaults_paths(secret, action),
            (Self::BulkKey | Self::Promotion, _) => None,
        }
    }
}

pub(super) fn uri(secret: &Secret) -> String {
    let (mount, path) = &secret.place;
    format!("{}+kv2://{mount}/{path}", if *mount == "secret" { "keyward" } else { "openbao" })
}

pub(super) fn post(path: &str, body: Value) -> Request {
    Request { method: "POST", path: path.to_owned(), head: String::new(), body }
}

fn delete(path: &str) -> Request {
    Request { method: "DELETE", ..post(path, Value::Null) }
}

fn operation(secret: &Secret, action: &Action) -> Option<Value> {
    let uri = uri(secret);
    let stated = |is_stated: &bool| is_stated.then_some(secret.version);
    let file = |values: &Values| -> Value { values.iter().map(|(name, it)| (*name, json!({ "value": it }))).collect() };
    let edit = |name: &str, change: Value| json!({ "op": "edit", "uri": uri, "variables": { name: change } });

    Some(match action {
        Action::Put { values, is_stated } => {
            json!({ "op": "set", "uri": uri, "value": values, "expected_version": stated(is_stated) })
        }
        Action::Set(name, value) => edit(name, json!({ "value": value })),
        Action::Unset(name) => edit(name, json!({ "remove": true })),
        Action::Generate(name) => edit(name, json!({ "generate": {} })),
        Action::Rename(from, to) => edit(to, json!({ "move": { "key": from } })),
        Action::Import(values) => json!({ "op": "edit", "uri": uri, "variables": file(values), "existing": "confirm" }),
        Action::ImportExactly(values) => json!({ "op": "edit", "uri": uri, "variables": file(values), "exact": true }),
        Action::CopyVariable(name, source) => {
            let mut copy = edit(name, json!({ "copy": { "uri": self::uri(source) } }));
            copy["existing"] = "confirm".into();
            copy
        }
        Action::CopyVariables(source) => {
            json!({ "op": "edit", "uri": uri, "from": self::uri(source), "existing": "confirm" })
        }
        Action::CopySecret { source, is_stated } => {
            json!({ "op": "copy", "from": self::uri(source), "to": uri, "expected_version": stated(is_stated) })
        }
        Action::Erase(name) => json!({ "op": "erase", "uri": uri, "key": name }),
        Action::Delete => json!({ "op": "delete", "uri": uri }),
        Action::DestroyCurrent => json!({ "op": "destroy", "uri": uri, "versions": [secret.version] }),
        Action::Remove => return None,
    })
}

fn by_uri(secret: &Secret, action: &Action, force: &Accepted) -> Option<Request> {
    let target = uri(secret);
    let version = secret.version;
    let (path, mut body) = match action {
        Action::Put { values, is_stated } => {
            ("", json!({ "uri": target, "value": values, "expected_version": is_stated.then_some(version) }))
        }
        Action::Set(name, value) => ("", json!({ "uri": format!("{target}#{name}"), "value": value })),
        Action::CopySecret { source, is_stated: true } => {
            ("/copy", json!({ "from": uri(source), "to": target, "expected_version": version }))
        }
        Action::DestroyCurrent => ("/destroy-versions", json!({ "uri": target, "versions": [version] })),
        Action::Delete => return Some(delete(&format!("/api/secrets?uri={target}&force={force}"))),
        Action::Remove => return Some(delete(&format!("/api/secrets?uri={target}&force={force}&destroy=true"))),
        _ => return None,
    };
    body["force"] = json!(force);
    Some(post(&format!("/api/secrets{path}"), body))
}

fn by_id(secret: &Secret, action: &Action, force: &Accepted) -> Option<Request> {
    let path = format!("/v1/secrets/{}", secret.id.as_ref()?);
    match action {
        Action::Put { values, is_stated } => {
            let expected = is_stated.then_some(secret.version);
            let body = json!({ "value": values, "status": "CURRENT", "expected_version": expected, "force": force });
            Some(post(&format!("{path}/versions"), body))
        }
        Action::Delete => Some(Request { head: format!("{FORCE_HEADER}: {force}\r\n"), ..delete(&path) }),
        _ => None,
    }
}

fn on_vaults_paths(secret: &Secret, action: &Action) -> Option<Request> {
    let (mount, path) = &secret.place;
    let at = |family: &str| format!("/v1/{mount}/{family}/{path}");
    let patch =
        |name: &str, value: Value| Request { method: "PATCH", ..post(&at("data"), json!({ "data": { name: value } })) };

    Some(match action {
        // Without the header, this is the client's own check-and-set, which names no value.
        Action::Put { values, .. } => {
            post(&at("data"), json!({ "data": values, "options": { "cas": secret.version } }))
        }
        Action::Set(name, value) => patch(name, json!(value)),
        Action::Unset(name) => patch(name, Value::Null),
        Action::Delete => delete(&at("data")),
        Action::DestroyCurrent => post(&at("destroy"), json!({ "versions": [secret.version] })),
        Action::Remove => delete(&at("metadata")),
        _ => return None,
    })
}
