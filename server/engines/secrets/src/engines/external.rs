//! Mounts backed by an external store, served at the paths that Vault clients use. Requests go through the
//! [`Provider`](keyward_core::pipeline::provider::Provider) trait, and no secrets are stored locally.

pub mod database;

pub mod kv1;

pub mod kv2;

mod remote;

mod settings;

use keyward_core::authorization::secret::{Authorization, Change};
use keyward_core::error::Refusal;
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::Engine;
use keyward_providers::Fault;
use keyward_providers::kv::ChangeResult;
use keyward_wire::response::ApiResponse;

pub use self::remote::{CredentialEnd, credential_end, is_circuit_open, renew_sessions, store_addresses};
use super::kv2::warn_if_unchanged;
use crate::store::{SecretStore, Sent, Stance};

/// KV version 2 in OpenBao.
pub static OPENBAO: Engine = Engine {
    kind: "openbao",
    family: RouteFamily::StoreOther,
    endpoints: &[kv2::ENDPOINTS],
    fallback: &kv2::OTHER,
    provider: Some(remote::provider),
    external_store: Some(&remote::OPENBAO),
    ..Engine::SECRETS
};
/// KV version 1 in OpenBao. Its secrets have no URIs.
pub static OPENBAO_KV1: Engine = Engine {
    kind: "openbao-kv1",
    family: RouteFamily::StoreOther,
    endpoints: &[kv1::ENDPOINTS],
    external_store: Some(&remote::OPENBAO),
    ..Engine::SECRETS
};
/// KV version 2 in HashiCorp Vault.
pub static HASHICORP: Engine = Engine { kind: "hashicorp", external_store: Some(&remote::HASHICORP), ..OPENBAO };
/// KV version 1 in HashiCorp Vault.
pub static HASHICORP_KV1: Engine =
    Engine { kind: "hashicorp-kv1", external_store: Some(&remote::HASHICORP), ..OPENBAO_KV1 };

/// A database engine in OpenBao.
pub static OPENBAO_DATABASE: Engine = Engine {
    kind: "openbao-database",
    family: RouteFamily::StoreOther,
    endpoints: &[database::ENDPOINTS],
    resources: Some(&keyward_leases::roles::DATABASE_ROLES),
    external_store: Some(&remote::OPENBAO),
    ..Engine::SECRETS
};
/// A database engine in HashiCorp Vault.
pub static HASHICORP_DATABASE: Engine =
    Engine { kind: "hashicorp-database", external_store: Some(&remote::HASHICORP), ..OPENBAO_DATABASE };

/// Sends a change to the store, and records it here.
pub(super) async fn send(
    context: &Context<'_>,
    authorization: &Authorization<'_, Change>,
) -> Result<ApiResponse, Refusal> {
    let stance = Stance::of_request(context, authorization).await?;
    Ok(respond(context, SecretStore::send(authorization, &stance).await?).await)
}

/// Records a change that the store has made, and responds to it.
async fn respond(context: &Context<'_>, sent: Sent) -> ApiResponse {
    let response = warn_if_unchanged(change_response(sent.answer), sent.is_unchanged);
    if sent.is_unchanged { response } else { context.record_external_write(response).await }
}

/// Builds the response to a change, including the store's warnings.
fn change_response(changed: ChangeResult) -> ApiResponse {
    let ChangeResult { raw_json: rendered, warnings, .. } = changed;
    let Some(rendered) = rendered else { return ApiResponse::with_warnings(warnings) };
    let mut response = ApiResponse::json(rendered.into_string().into_bytes());
    warnings.into_iter().for_each(|warning| response.warn(warning));
    response
}

/// Returns the provider's metadata for a deleted or destroyed version, if that is the error.
fn removed_version_metadata(refusal: &Refusal) -> Option<&str> {
    match refusal {
        Refusal::Store(fault) => match &**fault {
            Fault::Deleted(Some(rendered)) | Fault::Destroyed(Some(rendered)) => Some(rendered),
            _ => None,
        },
        _ => None,
    }
}
