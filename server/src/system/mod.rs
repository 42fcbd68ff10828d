//! The server's own paths, below `sys/`: a file or folder for each family.

pub mod audit;

pub mod backup;

pub mod capabilities;

pub mod catalog;

pub mod cluster;

pub mod generate_root;

pub mod import;

pub mod init;

pub mod keyring;

pub mod leases;

pub mod locked_users;

pub mod metrics;

pub mod mounts;

pub mod openapi;

pub mod password_policies;

pub mod policy;

pub mod restore;

pub mod quotas;

pub mod rekey;

mod seal_keys;

pub mod status;

pub mod backup_status;

pub mod tools;

pub mod wrapping;

use keyward_model::event::EventKind;
use keyward_policy::Operation;

use crate::core::endpoint::{Endpoint, Engine, Stands, Told};

/// All paths below `sys/`.
pub static ENGINE: Engine = Engine {
    kind: "system",
    stands: Stands::Fixed("sys/"),
    endpoints: &[
        status::ENDPOINTS,
        wrapping::ENDPOINTS,
        capabilities::ENDPOINTS,
        mounts::ENDPOINTS,
        policy::ENDPOINTS,
        init::ENDPOINTS,
        backup::ENDPOINTS,
        restore::ENDPOINTS,
        import::ENDPOINTS,
        generate_root::ENDPOINTS,
        rekey::ENDPOINTS,
        metrics::ENDPOINTS,
        backup_status::ENDPOINTS,
        cluster::ENDPOINTS,
        keyring::ENDPOINTS,
        cluster::raft::ENDPOINTS,
        leases::ENDPOINTS,
        password_policies::ENDPOINTS,
        quotas::ENDPOINTS,
        catalog::ENDPOINTS,
        openapi::ENDPOINTS,
        locked_users::ENDPOINTS,
        tools::ENDPOINTS,
        audit::ENDPOINTS,
    ],
    imports: &[mounts::import::MOUNT, mounts::import::TOKEN_STORE, policy::import::POLICY, password_policies::IMPORTER],
    refuses: Some(is_no_path),
    ..Engine::SECRETS
};

/// A read of the system's own.
const READS: Endpoint = Endpoint { told: Told::new(EventKind::SysRead, "administer", "system"), ..Endpoint::READ };
/// A question that is asked by POST.
const ASKS: Endpoint = Endpoint { verbs: &[Operation::Update], ..READS };
/// A change.
const CHANGES: Endpoint = Endpoint { told: Told::new(EventKind::SysConfig, "administer", "system"), ..Endpoint::WRITE };

/// Where a list of names takes a path.
const LISTED: [&str; 7] =
    ["mounts/", "auth/", "remount/status/", "policies/", "policy/", "leases/", "plugins/catalog/"];

/// One name, one path: what the policy judged is what the handler takes.
fn is_no_path(rest: &str, operation: Operation) -> bool {
    let listing = matches!(operation, Operation::List | Operation::Scan);
    // A preflight names a mount, with its slash, and changes nothing.
    let ends = rest.ends_with('/') && !rest.starts_with("internal/ui/mounts/");
    let below = |place: &&str| rest.strip_prefix(*place).is_some_and(|path| !path.is_empty());
    let listed = listing && LISTED.iter().any(below);
    rest.contains("//") || (ends && !listed && !["policies/acl/", "policy/"].contains(&rest))
}
