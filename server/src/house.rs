//! Everything that plugs in, one line each: engines and log-in methods, faces, jobs, work in several steps, and calls between
//! nodes. A new one is a folder and a line here.

use crate::auth::{approle, cert, jwt, kubernetes, token, userpass};
use crate::cluster::{heads, key_files};
use crate::core::backup_status;
use crate::core::registry::Registry;
use crate::engines::{cubbyhole, folder, identity, kv1, kv2, store};
use crate::faces::{api, bulk, events, grants, native, policies};
use crate::{jobs, system};

/// What the enforcement point knows.
pub static REGISTRY: Registry = Registry {
    engines: &[
        &kv2::ENGINE,
        &kv1::ENGINE,
        &kv1::GENERIC,
        &store::OPENBAO,
        &store::OPENBAO_KV1,
        &store::HASHICORP,
        &store::HASHICORP_KV1,
        &folder::YAML,
        &folder::FILE,
        &cubbyhole::ENGINE,
        &identity::ENGINE,
        &system::ENGINE,
        &system::audit::RESOLVE,
        &token::ENGINE,
        &userpass::ENGINE,
        &approle::ENGINE,
        &jwt::JWT,
        &jwt::OIDC,
        &kubernetes::ENGINE,
        &cert::ENGINE,
    ],
    native: &[&native::FACE, &bulk::FACE, &grants::FACE, &policies::FACE, &events::FACE],
    routers: &[&api::ROUTER],
    jobs: jobs::JOBS,
    works: &[&system::mounts::closing::WORK],
    calls: &[heads::GIVE, key_files::ENROL, backup_status::NOTE],
};

#[cfg(test)]
mod tests;
