//! Mounts whose secrets stand in another store, with the paths that Vault's clients know. Who keeps the secrets is asked by what
//! every provider knows ([`Provider`](keyward_core::pipeline::provider::Provider)); nothing of them is kept here.

pub mod kv1;

pub mod kv2;

mod remote;

mod settings;

use keyward_core::error::Refusal;
use keyward_core::pipeline::endpoint::Engine;
use keyward_providers::Fault;
use keyward_providers::kv::Changed;
use keyward_wire::answer::Answer;

pub use self::remote::keep_sessions;

/// Engines in OpenBao, KV version 2 and 1.
pub static OPENBAO: Engine = Engine {
    kind: "openbao",
    endpoints: &[kv2::ENDPOINTS],
    otherwise: &kv2::OTHER,
    provider: Some(remote::provider),
    elsewhere: Some(&remote::OPENBAO),
    ..Engine::SECRETS
};
/// The same of version 1, whose secrets have no URIs.
pub static OPENBAO_KV1: Engine =
    Engine { kind: "openbao-kv1", endpoints: &[kv1::ENDPOINTS], elsewhere: Some(&remote::OPENBAO), ..Engine::SECRETS };
/// Engines in HashiCorp Vault.
pub static HASHICORP: Engine = Engine { kind: "hashicorp", elsewhere: Some(&remote::HASHICORP), ..OPENBAO };
/// The same of version 1.
pub static HASHICORP_KV1: Engine = Engine { kind: "hashicorp-kv1", elsewhere: Some(&remote::HASHICORP), ..OPENBAO_KV1 };

/// The answer to a change, with what the store warns of.
fn told(changed: Changed) -> Answer {
    let Changed { shown, warnings, .. } = changed;
    let Some(shown) = shown else { return Answer::warned(warnings) };
    let mut answer = Answer::json(shown.into_string().into_bytes());
    warnings.into_iter().for_each(|warning| answer.warn(warning));
    answer
}

/// What a provider says of a version that is gone.
fn gone(refusal: &Refusal) -> Option<&str> {
    match refusal {
        Refusal::Store(fault) => match &**fault {
            Fault::Deleted(Some(shown)) | Fault::Destroyed(Some(shown)) => Some(shown),
            _ => None,
        },
        _ => None,
    }
}
