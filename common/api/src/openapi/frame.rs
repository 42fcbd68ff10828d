//! The parts of the document that all routes share.

use serde_json::{Value, json};

use super::operation::{described, header};
use super::reference;
use crate::route::{Parameter, ParameterType};

const DESCRIPTION: &str = "The native API below `/v1`, Keyward's own routes among Vault's paths, and the API by URI below \
    `/api/secrets`. Vault's routes, which include logins, are not described here. Errors are problem documents (RFC 9457), \
    except among Vault's paths, where responses and errors have Vault's format. Unknown members of a request are rejected; \
    responses can gain members. `POST` is accepted wherever `PUT` is.";

const DPOP: Parameter =
    Parameter::text("DPoP", "A proof of the sender's key for this request. It needs `Authorization: DPoP <token>`.");
const TICKET: Parameter = Parameter::text("Keyward-Ticket", "The id or URL of a ticket, for rules and the audit log.");
const IDEMPOTENCY_KEY: Parameter = Parameter::text(
    "Idempotency-Key",
    "1 to 128 visible characters. A retry with the same key within ten minutes has no second effect.",
);

const ERROR_HEADERS: &[Parameter] = &[
    Parameter::text("Retry-After", "The seconds to wait before a retry.").of_type(ParameterType::Number(0, None)),
    Parameter::text("WWW-Authenticate", "With 401: the accepted schemes."),
    Parameter::text("DPoP-Nonce", "The nonce for the next proof."),
];

/// The document without its tags, paths and schemas.
pub(super) fn document() -> Value {
    let error = |media_type: &str, schema: &str| {
        json!({
            "description": "The request was rejected or has failed.",
            "headers": described(ERROR_HEADERS),
            "content": { media_type: { "schema": reference(schema) } },
        })
    };

    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Keyward",
            "version": "1",
            "description": DESCRIPTION,
            "license": { "name": "Apache-2.0", "identifier": "Apache-2.0" },
        },
        "servers": [{ "url": "https://127.0.0.1:8200" }],
        "security": [{ "token": [] }, { "bearer": [] }, { "dpop": [] }],
        "components": {
            "securitySchemes": {
                "token": { "type": "apiKey", "in": "header", "name": "X-Vault-Token" },
                "bearer": { "type": "http", "scheme": "bearer" },
                "dpop": {
                    "type": "http",
                    "scheme": "DPoP",
                    "description": "The token, with a proof in the header `DPoP` (RFC 9449).",
                },
            },
            "parameters": {
                "DPoP": header(&DPOP),
                "Ticket": header(&TICKET),
                "IdempotencyKey": header(&IDEMPOTENCY_KEY),
            },
            "responses": {
                "Refused": error("application/problem+json", "Refused"),
                "VaultError": error("application/json", "VaultError"),
            },
        },
    })
}

/// The schemas of Vault's forms, which have no type of their own.
pub(super) fn schemas() -> [(String, Value); 2] {
    let texts = json!({ "type": "array", "items": { "type": "string" } });
    let object = json!({ "type": ["object", "null"], "additionalProperties": true });
    let error = json!({
        "type": "object",
        "description": "An error in Vault's format.",
        "required": ["errors"],
        "properties": { "errors": texts },
    });
    let envelope = json!({
        "type": "object",
        "description": "The members around the `data` of a response in Vault's format.",
        "required": ["request_id", "lease_id", "renewable", "lease_duration", "wrap_info", "warnings", "auth"],
        "properties": {
            "request_id": { "type": "string" },
            "lease_id": { "type": "string" },
            "renewable": { "type": "boolean" },
            "lease_duration": { "type": "integer", "format": "int64" },
            "wrap_info": object,
            "warnings": { "type": ["array", "null"], "items": { "type": "string" } },
            "auth": object,
            "mount_type": { "type": "string" },
        },
    });
    [("VaultError".to_owned(), error), ("VaultEnvelope".to_owned(), envelope)]
}
