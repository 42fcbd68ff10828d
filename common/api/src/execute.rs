//! `POST /v1/execute` and `/v1/execute/batch`: calls into which the server puts a secret.
//!
//! Requests are strict: an unknown field is refused, because a misspelt restriction must not be ignored. Responses
//! ignore unknown fields.

mod answer;
mod call;
#[cfg(test)]
mod schema;
mod sign;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_with::skip_serializing_none;

pub use self::answer::{
    Answer, BatchAnswer, BatchResult, BodyEncoding, CallResult, Captured, DryRun, Refusal, StepAnswer,
};
pub use self::call::{
    Body, Call, Connector, Header, HttpCall, LdapCall, LdapOperation, LdapScope, LdapSearch, SqlCall, SshCall,
};
pub use self::sign::{AwsV4, Hmac, HmacAlgorithm, KeyEncoding, Sign, SignatureEncoding};
use crate::Hidden;

/// The most slots in one call.
pub const SLOTS_MAX: usize = 8;
/// The most steps in one batch.
pub const STEPS_MAX: usize = 20;

/// The query of a call or a batch.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct CallQuery {
    /// The same as the member `dry_run`.
    pub dry_run: Option<bool>,
}

/// The body of `POST /v1/execute`, and one step of a batch.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "Unparsed")]
pub struct Execute {
    /// The members `connector` and `request`.
    #[serde(flatten)]
    pub call: Call,
    /// The declared purpose.
    pub purpose: Option<String>,
    /// The secrets, by the name that the call uses for each.
    pub slots: BTreeMap<String, Slot>,
    /// The parts of the response to return.
    pub response: ResponseOptions,
    /// Stores a value of the response as a secret instead of returning it.
    pub capture: Option<Capture>,
    /// The deadline of the whole call, in milliseconds.
    pub timeout_ms: Option<u64>,
    /// Decides and checks the address, but sends nothing. The response is a [`DryRun`].
    pub dry_run: bool,
    /// Handles of grants, by slot name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub grants: BTreeMap<String, Hidden>,
}

impl Execute {
    /// A call with all options at their defaults.
    pub fn new(call: Call, slots: BTreeMap<String, Slot>) -> Self {
        Self {
            call,
            purpose: None,
            slots,
            response: ResponseOptions::default(),
            capture: None,
            timeout_ms: None,
            dry_run: false,
            grants: BTreeMap::new(),
        }
    }
}

/// The body of `POST /v1/execute/batch`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ExecuteBatchRequest))]
pub struct Batch {
    /// The calls, in the order in which they are made; at most [`STEPS_MAX`].
    #[cfg_attr(test, schema(min_items = 1, max_items = 20))]
    pub steps: Vec<Execute>,
    /// Skips the remaining steps after one that Keyward could not complete; by default true.
    #[serde(default = "yes")]
    pub stop_on_error: bool,
    /// The purpose of the steps that declare none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<crate::schemas::Purpose>))]
    pub purpose: Option<String>,
    /// Makes every step a dry run. The response is a [`DryRun`].
    #[serde(default)]
    pub dry_run: bool,
}

/// A secret that a call uses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Slot {
    /// The URI of the secret, with the key after `#` unless the secret has only one.
    pub uri: String,
    /// If false, a denied or missing secret leaves the slot unset.
    #[serde(default = "yes")]
    pub required: bool,
    /// The secret signs the request and is not inserted into it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sign: Option<Sign>,
}

impl Slot {
    /// A required slot that does not sign.
    pub fn new(uri: impl Into<String>) -> Self {
        Self { uri: uri.into(), required: true, sign: None }
    }
}

/// The parts of a response that the caller wants. Rules and obligations can restrict them further.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ResponseOptions {
    /// The length at which the body is truncated.
    pub max_bytes: Option<u64>,
    /// The least strict mode that the caller accepts.
    pub mode: Option<ResponseMode>,
    /// The names of the headers to return.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<String>,
    /// JSON Pointers to the only values to return.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub json_allow: Vec<String>,
}

/// How much of a response is returned, from the least strict to the strictest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub enum ResponseMode {
    /// The body, without the secrets.
    #[default]
    Redacted,
    /// Only the listed scalars of a JSON body.
    JsonAllow,
    /// Only the status.
    StatusOnly,
}

impl ResponseMode {
    /// The name in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Redacted => "redacted",
            Self::JsonAllow => "json_allow",
            Self::StatusOnly => "status_only",
        }
    }
}

/// A value of a JSON response that is stored as a new version of a secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Capture {
    /// The JSON Pointer to the value.
    pub pointer: String,
    /// The URI of the secret, with the key after `#`.
    pub to: String,
}

/// [`Execute`] before `request` is read, whose type depends on `connector`. Serde's tagged enums would buffer the
/// request and lose the text of its numbers.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Unparsed {
    #[cfg_attr(test, schema(value_type = String))]
    connector: Connector,
    #[cfg_attr(test, schema(value_type = Object))]
    request: Box<RawValue>,
    #[cfg_attr(test, schema(value_type = Option<crate::schemas::Purpose>))]
    purpose: Option<String>,
    /// The secrets, by the name that the call uses for each.
    #[serde(default)]
    #[cfg_attr(test, schema(required = true))]
    slots: BTreeMap<String, Slot>,
    #[serde(default)]
    response: ResponseOptions,
    capture: Option<Capture>,
    #[cfg_attr(test, schema(minimum = 1, maximum = 60000, format = Int32))]
    timeout_ms: Option<u64>,
    /// Checks rights, rules and addresses, and sends nothing.
    #[serde(default)]
    dry_run: bool,
    /// Handles of grants for `use`, by slot name.
    #[cfg_attr(test, schema(value_type = BTreeMap<String, crate::schemas::GrantHandle>))]
    #[serde(default)]
    grants: BTreeMap<String, Hidden>,
}

impl TryFrom<Unparsed> for Execute {
    type Error = String;

    fn try_from(unparsed: Unparsed) -> Result<Self, String> {
        let Unparsed { connector, request, purpose, slots, response, capture, timeout_ms, dry_run, grants } = unparsed;
        let call = match connector {
            Connector::Http => serde_json::from_str(request.get()).map(Call::Http),
            Connector::Sql => serde_json::from_str(request.get()).map(Call::Sql),
            Connector::Ldap => serde_json::from_str(request.get()).map(Call::Ldap),
            Connector::Ssh => serde_json::from_str(request.get()).map(Call::Ssh),
        };
        let call = call.map_err(|error| format!("in `request`: {error}"))?;
        Ok(Self { call, purpose, slots, response, capture, timeout_ms, dry_run, grants })
    }
}

fn yes() -> bool {
    true
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn parse(body: &Value) -> Result<Execute, String> {
        serde_json::from_str(&body.to_string()).map_err(|error| error.to_string())
    }

    #[test]
    fn requests_of_every_connector_survive_a_round_trip() {
        let http = json!({ "method": "POST", "url": "https://api.example.com/v1/", "body": { "value": "a=1" },
            "headers": [{ "name": "Authorization", "template": "Bearer {{slot:key}}" }] });
        let search =
            json!({ "base": "o=x", "scope": "one", "filter": "(cn=a)", "attributes": ["cn"], "size_limit": 5 });
        for (connector, request) in [
            ("http", http),
            ("sql", json!({ "dsn_ref": "orders", "statement_id": "count", "params": [1, "a", null] })),
            ("ldap", json!({ "host": "h", "port": 636, "bind_dn": "cn=a", "op": "search", "search": search })),
            ("ssh", json!({ "host": "h", "port": 22, "user": "u", "command_id": "restart", "args": { "unit": "a" } })),
        ] {
            let body = json!({ "connector": connector, "request": request, "purpose": "charge", "dry_run": false,
                "slots": { "key": { "uri": "secret/a#b", "required": true, "sign": { "type": "aws-v4", "region": "r" } } },
                "response": { "max_bytes": 9, "mode": "json_allow", "headers": ["a"], "json_allow": ["/id"] },
                "capture": { "pointer": "/token", "to": "secret/b#c" }, "timeout_ms": 10, "grants": { "key": "kgr1_a" } });
            assert_eq!(json!(parse(&body).unwrap()), body);
        }
    }

    #[test]
    fn unknown_fields_are_refused_at_every_level() {
        let request = json!({ "method": "GET", "url": "https://a.example/" });
        for (member, value) in [
            ("typo", json!(1)),
            ("response", json!({ "typo": 1 })),
            ("slots", json!({ "key": { "uri": "a/b", "typo": 1 } })),
            ("slots", json!({ "key": { "uri": "a/b", "sign": { "type": "hmac", "typo": 1 } } })),
            ("request", json!({ "method": "GET", "url": "https://a.example/", "typo": 1 })),
        ] {
            let mut body = json!({ "connector": "http", "request": request });
            body[member] = value;
            assert!(parse(&body).unwrap_err().contains("unknown field `typo`"), "{body}");
        }
    }
}
