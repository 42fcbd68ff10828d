//! The JWT/OIDC auth method: machines log in with a token signed by a trusted issuer, people through their browser.
//!
//! `config` and `role` hold the settings, `issuer` obtains the keys and `login` checks the claims. `browser` and
//! `state` implement the authorization code flow. `person` and `links` recognise people by the provider's id.

mod config;

mod issuer;

mod role;

pub mod job;

pub(crate) mod links;

mod person;

pub(crate) mod login;

pub(crate) mod second_factor;

mod state;

mod browser;

use keyward_core::tables::engine::{Login, LoginForm};
use keyward_model::event::EventKind;
use keyward_policy::Operation;
use keyward_wire::fields::Field;

use super::entries::{self, login_endpoint, reads, writes};
use super::import;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Engine, Guard, Handler, Safeguard};

/// The auth method as type `jwt`.
pub static JWT: Engine = Engine { kind: "jwt", login: &[Login::MACHINE, BROWSER], ..METHOD };
/// The same auth method as type `oidc`.
pub static OIDC: Engine = Engine { kind: "oidc", login: &[BROWSER, Login::MACHINE], ..METHOD };

const BROWSER: Login = Login { pattern: "oidc/callback", form: LoginForm::Browser };

const METHOD: Engine = Engine {
    endpoints: &[ENDPOINTS, &ROLES],
    probes: Some(issuer::probes),
    importers: &[import::rows(entries::CONFIG, config::import), import::rows("role/", import::entry::<role::Role>)],
    ..entries::method::<role::Role>()
};

const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "jwt.login",
        fields: &[
            Field::text("jwt"),
            Field::text("role"),
            Field::text("distributed_claim_access_token").harmless("it applies only with provider_config"),
        ],
        handler: Handler::Login(|context, _| Box::pin(login::login(context))),
        ..login_endpoint("jwt")
    },
    Endpoint {
        name: "jwt.oidc.auth_url",
        pattern: "oidc/auth_url",
        verbs: &[Operation::Update],
        guard: Guard::Login,
        audit: AuditSpec::new(EventKind::SysRead, "begin_login", "jwt"),
        fields: &[Field::text("role"), Field::text("redirect_uri"), Field::text("client_nonce").restricts()],
        handler: Handler::Async(|context, _| Box::pin(browser::auth_url(context))),
        ..Endpoint::READ
    },
    Endpoint {
        name: "jwt.oidc.callback",
        pattern: "oidc/callback",
        verbs: &[Operation::Read],
        fields: &[
            Field::text("state"),
            Field::text("code"),
            Field::text("client_nonce"),
            Field::text("error"),
            Field::text("error_description"),
            Field::text("id_token"),
            Field::text("nonce"),
        ],
        handler: Handler::Login(|context, _| Box::pin(browser::callback(context))),
        ..login_endpoint("jwt")
    },
    Endpoint {
        name: "jwt.config.read",
        pattern: "config",
        handler: Handler::Async(|context, _| Box::pin(config::read(context))),
        ..reads("jwt", "jwt config")
    },
    Endpoint {
        name: "jwt.config.write",
        pattern: "config",
        effect: Effect::Widens(Safeguard::Membership),
        fields: config::FIELDS,
        handler: Handler::Async(|context, _| Box::pin(config::write(context))),
        ..writes("jwt", "jwt config")
    },
];

const ROLES: [Endpoint; 5] = entries::endpoints::<role::Role>(
    "jwt",
    "jwt role",
    "role/*",
    ["jwt.roles", "jwt.roles.list", "jwt.role.read", "jwt.role.write", "jwt.role.delete"],
);
