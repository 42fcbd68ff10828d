//! The Kubernetes auth method: a pod logs in with its service account token.
//!
//! `config` and `role` hold the settings, `api` is the API server client, `pod` reads Keyward's own service account,
//! and `login` issues the token.

mod config;

mod pod;

mod api;

mod role;

mod login;

use keyward_core::pipeline::endpoint::{Act, Endpoint, Engine};

use super::entries::{self, logs_in, reads, writes};
use super::import;

const KIND: &str = "kubernetes";

/// The Kubernetes auth method.
pub static ENGINE: Engine = Engine {
    kind: KIND,
    endpoints: &[ENDPOINTS, &ROLES],
    imports: &[import::rows(entries::CONFIG, config::import), import::rows("role/", import::entry::<role::Role>)],
    ..entries::method::<role::Role>()
};

const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "kubernetes.login",
        act: Act::Login(|context, _| Box::pin(login::login(context))),
        ..logs_in(KIND)
    },
    Endpoint {
        name: "kubernetes.config.read",
        at: "config",
        act: Act::Now(|context, _| config::read(context)),
        ..reads(KIND, "kubernetes config")
    },
    Endpoint {
        name: "kubernetes.config.write",
        at: "config",
        act: Act::Later(|context, _| Box::pin(config::write(context))),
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
