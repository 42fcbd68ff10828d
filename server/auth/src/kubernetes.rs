//! The Kubernetes auth method: a pod logs in with its service account token.
//!
//! `config` and `role` hold the settings, `api` is the API server client, `pod` reads Keyward's own service account,
//! and `login` issues the token.

mod config;

mod pod;

mod api;

mod role;

mod login;

use keyward_core::pipeline::endpoint::{Effect, Endpoint, Engine, Handler, Safeguard};
use keyward_core::tables::engine::Login;
use keyward_wire::fields::Field;

pub use self::config::reviewer_end_s;
pub use self::role::{PodRole, pod_role};
use super::entries::{self, login_endpoint, reads, writes};
use super::import;

const KIND: &str = "kubernetes";

/// The Kubernetes auth method.
pub static ENGINE: Engine = Engine {
    kind: KIND,
    login: &[Login::MACHINE],
    endpoints: &[ENDPOINTS, &ROLES],
    probes: Some(api::probes),
    importers: &[import::rows(entries::CONFIG, config::import), import::rows("role/", import::entry::<role::Role>)],
    ..entries::method::<role::Role>()
};

const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "kubernetes.login",
        fields: &[Field::text("jwt"), Field::text("role")],
        handler: Handler::Login(|context, _| Box::pin(login::login(context))),
        ..login_endpoint(KIND)
    },
    Endpoint {
        name: "kubernetes.config.read",
        pattern: "config",
        handler: Handler::Sync(|context, _| config::read(context)),
        ..reads(KIND, "kubernetes config")
    },
    Endpoint {
        name: "kubernetes.config.write",
        pattern: "config",
        effect: Effect::Widens(Safeguard::Membership),
        fields: config::FIELDS,
        handler: Handler::Async(|context, _| Box::pin(config::write(context))),
        ..writes(KIND, "kubernetes config")
    },
];

const ROLES: [Endpoint; 5] = entries::endpoints::<role::Role>(
    KIND,
    "kubernetes role",
    "role/*",
    [
        "kubernetes.roles",
        "kubernetes.roles.list",
        "kubernetes.role.read",
        "kubernetes.role.write",
        "kubernetes.role.delete",
    ],
);
