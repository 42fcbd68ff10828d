//! The AWS auth method: an IAM user or role logs in with a signed `GetCallerIdentity`, which STS confirms.
//!
//! `client`, `identity`, `accounts` and `role` hold the settings, and `login` issues the token. The checks of the signed
//! request are in [`keyward_aws`].

mod accounts;
mod client;
mod identity;
mod login;
mod role;

use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{Effect, Endpoint, Engine, Handler, Safeguard, UNSUPPORTED_PATH};
use keyward_core::pipeline::login::is_valid_name;
use keyward_core::tables::engine::Login;
use keyward_policy::Operation;
use keyward_wire::response::ApiResponse;

use super::entries::{self, login_endpoint, reads, writes};
use super::import;
use super::text::unsupported;

const KIND: &str = "aws";
const CONFIG: &str = "aws config";

/// The AWS auth method.
pub static ENGINE: Engine = Engine {
    kind: KIND,
    login: &[Login::MACHINE],
    endpoints: &[ENDPOINTS, &ACCOUNTS],
    fallback: &Endpoint { handler: Handler::Sync(other_path), ..UNSUPPORTED_PATH },
    excludes_path: Some(|path, _| !path.rsplit('/').next().is_some_and(is_valid_name)),
    probes: Some(client::probes),
    importers: &[
        import::rows(client::PATH, client::import),
        import::rows(identity::PATH, identity::import),
        import::rows("config/sts/", import::entry::<accounts::Account>),
        import::rows("role/", role::import),
    ],
    renew: Some(role::renew),
    refresh: Some(|context, mount, token, _| Box::pin(role::check_path(context, mount, token))),
    ..entries::method::<role::Role>()
};

const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "aws.login",
        fields: login::FIELDS,
        handler: Handler::Login(|context, _| Box::pin(login::login(context))),
        ..login_endpoint(KIND)
    },
    Endpoint {
        name: "aws.client.read",
        pattern: "config/client",
        handler: Handler::Sync(client::read),
        ..reads(KIND, CONFIG)
    },
    Endpoint {
        name: "aws.client.write",
        pattern: "config/client",
        effect: Effect::Widens(Safeguard::Membership),
        existence_check: Some(|worker, _, mount, _| Ok(client::find(worker, mount)?.is_some())),
        fields: client::FIELDS,
        handler: Handler::Async(|context, _| Box::pin(client::write(context))),
        ..writes(KIND, CONFIG)
    },
    Endpoint {
        name: "aws.client.delete",
        pattern: "config/client",
        effect: Effect::Widens(Safeguard::Policy),
        verbs: &[Operation::Delete],
        handler: Handler::Async(|context, _| Box::pin(client::delete(context))),
        ..writes(KIND, CONFIG)
    },
    Endpoint {
        name: "aws.rotate-root",
        pattern: "config/rotate-root",
        effect: Effect::Neutral,
        verb: "rotate_root",
        fields: &[],
        handler: Handler::Async(|context, _| Box::pin(client::rotate(context))),
        ..writes(KIND, CONFIG)
    },
    Endpoint {
        name: "aws.identity.read",
        pattern: "config/identity",
        handler: Handler::Sync(identity::read),
        ..reads(KIND, CONFIG)
    },
    Endpoint {
        name: "aws.identity.write",
        pattern: "config/identity",
        effect: Effect::Widens(Safeguard::Membership),
        fields: identity::Identity::FIELDS,
        handler: Handler::Async(|context, _| Box::pin(identity::write(context))),
        ..writes(KIND, CONFIG)
    },
    ROLES[0],
    ROLES[1],
    Endpoint { name: "aws.roles.list.plural", pattern: "roles/", ..ROLES[1] },
    ROLES[2],
    Endpoint { handler: Handler::Async(|context, name| Box::pin(role::write(context, name))), ..ROLES[3] },
    ROLES[4],
];

const ROLES: [Endpoint; 5] = entries::endpoints::<role::Role>(
    KIND,
    "aws role",
    "role/*",
    ["aws.roles", "aws.roles.list", "aws.role.read", "aws.role.write", "aws.role.delete"],
);

const ACCOUNTS: [Endpoint; 5] = entries::endpoints::<accounts::Account>(
    KIND,
    "aws account",
    "config/sts/*",
    ["aws.accounts", "aws.accounts.list", "aws.account.read", "aws.account.write", "aws.account.delete"],
);

fn other_path(_: &Context<'_>, path: &str) -> Result<ApiResponse, Refusal> {
    let starts = ["config/certificate", "config/tidy/", "identity-", "roletag-", "tidy/"];
    let is_for_ec2 = starts.iter().any(|start| path.starts_with(start)) || path.ends_with("/tag");
    Err(if is_for_ec2 { no_ec2() } else { Refusal::UnsupportedPath })
}

fn no_ec2() -> Refusal {
    unsupported("the auth type ec2", "use auth_type=iam, and bind the role of the instance")
}
