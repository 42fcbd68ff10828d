//! The system backend at `sys/`, with one module per group of endpoints.

pub mod audit;
pub mod capabilities;
pub mod catalog;
pub mod deadlines;
pub mod engines;
pub mod formats;
pub mod import;
pub mod init;
pub(crate) mod init_obstacle;
pub mod initialise;
pub mod metrics;
pub mod mounts;
pub mod notifications;
pub mod openapi;
pub mod policy;
pub mod quotas;
pub mod readers;
pub mod services;
pub mod status;
pub mod tenants;
pub mod tools;
pub mod wrapping;

use keyward_core::error::Refusal;
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::Engine;
use keyward_core::tables::engine::MountPoint;
use keyward_policy::{AclRequest, Operation};

/// The engine that serves all paths under `sys/`.
pub static ENGINE: Engine = Engine {
    kind: "system",
    family: RouteFamily::Sys,
    mount_point: MountPoint::Fixed("sys/"),
    endpoints: &[
        status::ENDPOINTS,
        wrapping::ENDPOINTS,
        capabilities::ENDPOINTS,
        mounts::ENDPOINTS,
        policy::ENDPOINTS,
        init::ENDPOINTS,
        keyward_backup::endpoints::create::ENDPOINTS,
        keyward_backup::restore::ENDPOINTS,
        keyward_database::restored::ENDPOINTS,
        import::ENDPOINTS,
        keyward_cluster::generate_root::ENDPOINTS,
        keyward_cluster::rekey::ENDPOINTS,
        keyward_cluster::root_rotation::ENDPOINTS,
        metrics::ENDPOINTS,
        keyward_backup::endpoints::status::ENDPOINTS,
        keyward_backup::destructions::ENDPOINTS,
        keyward_backup::duties::ENDPOINTS,
        keyward_cluster::endpoints::ENDPOINTS,
        formats::ENDPOINTS,
        keyward_cluster::keyring::ENDPOINTS,
        keyward_cluster::endpoints::raft::ENDPOINTS,
        keyward_cluster::seal_join::ENDPOINTS,
        keyward_leases::endpoints::ENDPOINTS,
        keyward_auth::leases::ENDPOINTS,
        keyward_auth::password_policies::ENDPOINTS,
        keyward_approvals::inbox::ENDPOINTS,
        quotas::ENDPOINTS,
        tenants::ENDPOINTS,
        tenants::namespaces::ENDPOINTS,
        notifications::ENDPOINTS,
        keyward_grants::access::ENDPOINTS,
        keyward_rotation::hooks::ENDPOINTS,
        keyward_secrets::store::credentials::ENDPOINTS,
        keyward_execute::rules::ENDPOINTS,
        catalog::ENDPOINTS,
        engines::ENDPOINTS,
        services::ENDPOINTS,
        deadlines::ENDPOINTS,
        openapi::ENDPOINTS,
        keyward_auth::locked_users::ENDPOINTS,
        keyward_auth::mfa::ENDPOINTS,
        &keyward_auth::external::ISSUERS,
        keyward_auth::external::DENIED,
        &keyward_auth::external::TRUST_DOMAINS,
        &keyward_auth::external::WORKLOADS,
        tools::ENDPOINTS,
        readers::ENDPOINTS,
        keyward_native::offline::ENDPOINTS,
        keyward_reports::ENDPOINTS,
        keyward_ssh::REVOCATION_ENDPOINTS,
        keyward_rules::DIRECTORY_ENDPOINTS,
        keyward_incidents::ENDPOINTS,
        keyward_authzen::STORE_ENDPOINTS,
        keyward_team::ENDPOINTS,
        audit::ENDPOINTS,
        keyward_audit_search::ENDPOINTS,
    ],
    importers: &[
        mounts::import::MOUNT,
        mounts::import::TOKEN_STORE,
        policy::import::POLICY,
        keyward_auth::password_policies::IMPORTER,
    ],
    excludes_path: Some(is_non_canonical_path),
    ..Engine::SECRETS
};

/// Prefixes under which a list request may name a folder.
const LISTABLE_PREFIXES: [&str; 7] =
    ["mounts/", "auth/", "remount/status/", "policies/", "policy/", "leases/", "plugins/catalog/"];

/// Returns whether a path is non-canonical. Each object has exactly one path, so that the handler acts on the path that
/// the policy authorised.
fn is_non_canonical_path(rest: &str, operation: Operation) -> bool {
    let listing = matches!(operation, Operation::List | Operation::Scan);
    // A preflight request names a mount with its trailing slash, and is read-only. Egress rules can be those of a folder.
    let names_folder = ["internal/ui/mounts/", "egress/", "egress-test/"].iter().any(|start| rest.starts_with(start));
    let ends = rest.ends_with('/') && !names_folder;
    let below = |prefix: &&str| rest.strip_prefix(*prefix).is_some_and(|path| !path.is_empty());
    let listed = listing && LISTABLE_PREFIXES.iter().any(below);
    rest.contains("//") || (ends && !listed && !["policies/acl/", "policy/"].contains(&rest))
}

/// For a second route to a change whose usual `path` needs `sudo`: requires `sudo` on either, and no deny on `path`.
fn require_sudo_as_at(context: &Context<'_>, path: &str) -> Result<(), Refusal> {
    let rights = context.rights()?;
    let request = context.request;
    let usual =
        AclRequest { operation: request.operation, path, parameters: Some(context.params), wrap_ttl: request.wrap_ttl };
    let verdict = rights.decide(&usual);
    let has_sudo = context.permit.sudo() || (verdict.allowed && verdict.sudo);
    if has_sudo && !verdict.denied { Ok(()) } else { Err(Refusal::Denied) }
}
