//! KV version 2 endpoints, served by the mount's provider.

use keyward_core::authorization::secret::{Authorization, Read, ReadMetadata, VersionSelector};
use keyward_core::error::Refusal;
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{Endpoint, Handler};
use keyward_kv::subkeys;
use keyward_policy::Operation;
use keyward_providers::Fault;
use keyward_providers::kv::Value;
use keyward_wire::json::Raw;
use keyward_wire::response::ApiResponse;

use super::{removed_version_metadata, respond, send};
use crate::engines::kv2::{self, METADATA, authorized_change, key_path};
use crate::store::{SecretStore, Stance, leaked};

/// The fallback for all other paths.
pub const OTHER: Endpoint = Endpoint { name: "store.kv2.other", ..kv2::OTHER };

/// The KV version 2 endpoints of an external mount.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "store.kv2.data.read",
        family: Some(RouteFamily::StoreRead),
        handler: Handler::Async(|context, path| Box::pin(read(context, path))),
        ..kv2::READ_DATA
    },
    written("store.kv2.data.write", &kv2::WRITE_DATA),
    written("store.kv2.data.patch", &kv2::PATCH_DATA),
    Endpoint { name: "store.kv2.data.delete", ..kv2::DELETE_DATA },
    Endpoint {
        name: "store.kv2.metadata.read",
        pattern: "metadata/**",
        fields: METADATA,
        handler: Handler::Async(|context, path| Box::pin(read_metadata(context, path))),
        ..kv2::READ
    },
    Endpoint {
        name: "store.kv2.metadata.list",
        pattern: "metadata/**",
        verbs: &[Operation::List],
        fields: METADATA,
        handler: Handler::Async(|context, _| Box::pin(kv2::list::names(context))),
        ..kv2::LIST
    },
    written("store.kv2.metadata.write", &kv2::WRITE_METADATA),
    written("store.kv2.metadata.patch", &kv2::PATCH_METADATA),
    Endpoint { name: "store.kv2.metadata.delete", ..kv2::DELETE_METADATA },
    Endpoint {
        name: "store.kv2.subkeys.read",
        handler: Handler::Async(|context, path| Box::pin(read_subkeys(context, path))),
        ..kv2::READ_SUBKEYS
    },
    Endpoint { name: "store.kv2.delete", handler: VERSIONS, ..kv2::DELETE },
    Endpoint { name: "store.kv2.undelete", handler: VERSIONS, ..kv2::UNDELETE },
    Endpoint { name: "store.kv2.destroy", handler: VERSIONS, ..kv2::DESTROY },
    Endpoint {
        name: "store.kv2.config.read",
        handler: Handler::Async(|context, _| Box::pin(show_config(context))),
        ..kv2::READ_CONFIG
    },
    Endpoint {
        name: "store.kv2.config.write",
        handler: Handler::Async(|context, _| Box::pin(change_config(context))),
        ..kv2::WRITE_CONFIG
    },
];

const VERSIONS: Handler = Handler::Async(|context, path| Box::pin(versions(context, path)));

/// A write or a patch. Only the store knows whether its secret exists.
const fn written(name: &'static str, local: &Endpoint) -> Endpoint {
    Endpoint {
        name,
        family: None,
        existence_check: None,
        handler_checks_existence: local.existence_check.is_some(),
        handler: Handler::Async(|context, path| Box::pin(write(context, path))),
        ..*local
    }
}

fn authorized_read<'a>(context: &Context<'a>) -> Result<Authorization<'a, Read>, Refusal> {
    let authorization = context.authorization::<Read>()?;
    if matches!(&authorization.operation().version, VersionSelector::Alias(name) if name != "current") {
        return Err(Refusal::malformed("this mount's secrets are in an external store, which has no aliases"));
    }
    Ok(authorization)
}

/// The value of a version, or its metadata if it is deleted or destroyed.
fn value_or_metadata(context: &Context<'_>, read: Result<Value, Refusal>) -> Result<Result<Value, Vec<u8>>, Refusal> {
    match read {
        Ok(value) => Ok(Ok(value)),
        Err(refusal) => {
            let Some(rendered) = removed_version_metadata(&refusal) else { return Err(refusal) };
            context.update_audit(|audit_context| {
                audit_context.version = Raw::trusted(rendered).get("version").and_then(|raw| raw.text().parse().ok())
            });
            Ok(Err(rendered.as_bytes().to_vec()))
        }
    }
}

async fn read(context: &Context<'_>, path: &str) -> Result<ApiResponse, Refusal> {
    let authorization = authorized_read(context)?;
    if let Some(response) = key_path(context, path)? {
        return Ok(response);
    }

    Ok(match value_or_metadata(context, SecretStore::read(&authorization).await)? {
        Ok(Value { data, metadata, .. }) => ApiResponse::json(object(&[
            ("data", data.expose()),
            ("metadata", metadata.as_deref().unwrap_or("null").as_bytes()),
        ])),
        Err(rendered) => ApiResponse::raw(404, object(&[("data", b"null"), ("metadata", &rendered)])),
    })
}

async fn read_subkeys(context: &Context<'_>, path: &str) -> Result<ApiResponse, Refusal> {
    context.audit().borrow_mut().set_names_only();
    let authorization = authorized_read(context)?;
    let depth = context.params.int("depth")?.unwrap_or(0);
    if let Some(response) = key_path(context, path)? {
        return Ok(response);
    }

    let response = match value_or_metadata(context, SecretStore::inspect_external(&authorization).await)? {
        Ok(Value { data, metadata, .. }) => {
            authorization.count_in_metrics(None);
            let tree = subkeys::of(data.expose(), depth)
                .map_err(|_| Fault::Protocol("its value is not a JSON object".into()))?;
            let metadata = metadata.as_deref().unwrap_or("null").as_bytes();
            ApiResponse::json(object(&[("metadata", metadata), ("subkeys", &tree)]))
        }
        Err(rendered) => ApiResponse::raw(404, object(&[("metadata", &rendered), ("subkeys", b"null")])),
    };
    Ok(response)
}

/// Builds a JSON object from members whose values are already serialised.
fn object(members: &[(&str, &[u8])]) -> Vec<u8> {
    let mut out =
        Vec::with_capacity(members.iter().map(|(name, value)| name.len() + value.len() + 4).sum::<usize>() + 2);
    for (name, value) in members {
        out.extend_from_slice(if out.is_empty() { b"{\"" } else { b",\"" });
        out.extend_from_slice(name.as_bytes());
        out.extend_from_slice(b"\":");
        out.extend_from_slice(value);
    }
    out.push(b'}');
    out
}

async fn read_metadata(context: &Context<'_>, path: &str) -> Result<ApiResponse, Refusal> {
    if let Some(response) = key_path(context, path)? {
        return Ok(response);
    }
    let found = SecretStore::metadata(&context.authorization::<ReadMetadata>()?).await?;
    Ok(ApiResponse::json(found.raw_json.into_string().into_bytes()))
}

/// Writes and patches of `data/` and of `metadata/`.
async fn write(context: &Context<'_>, path: &str) -> Result<ApiResponse, Refusal> {
    let authorization = authorized_change(context)?;
    if let Some(response) = key_path(context, path)? {
        return Ok(response);
    }

    let stance = Stance::of_request(context, &authorization).await?;
    match SecretStore::send(&authorization, &stance).await {
        Err(refusal) if context.request.operation == Operation::Patch => failed_patch_response(refusal),
        sent => Ok(respond(context, sent?).await),
    }
}

/// Builds the response to a failed patch, handling a missing, deleted or destroyed secret.
fn failed_patch_response(refusal: Refusal) -> Result<ApiResponse, Refusal> {
    match removed_version_metadata(&refusal) {
        Some(rendered) => Ok(ApiResponse::raw(404, rendered.as_bytes().to_vec())),
        None if matches!(&refusal, Refusal::Store(fault) if **fault == Fault::Absent) => Err(Refusal::AbsentSilent),
        None => Err(refusal),
    }
}

async fn versions(context: &Context<'_>, path: &str) -> Result<ApiResponse, Refusal> {
    let authorization = authorized_change(context)?;
    if let Some(response) = key_path(context, path)? {
        return Ok(response);
    }

    // No version has such a number.
    if context.params.ints("versions")?.iter().flatten().all(|number| *number <= 0) {
        return Ok(ApiResponse::no_content());
    }

    let warning = leaked::external_undelete_warning(&authorization)?;
    Ok(send(context, &authorization).await?.and_warn(Vec::from_iter(warning)))
}

async fn show_config(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let rendered = SecretStore::external_config(&context.authorization::<ReadMetadata>()?).await?;
    Ok(ApiResponse::json(rendered.into_string().into_bytes()))
}

async fn change_config(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    send(context, &authorized_change(context)?).await
}
