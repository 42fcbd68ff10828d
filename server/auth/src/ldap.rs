//! The LDAP auth method: people log in with their name and password in a directory.
//!
//! `directory` is the connection, `lookup` finds a user and their groups, `mappings` turns groups into policies, and
//! `accounts` stores the last answer about each user.

mod accounts;
mod config;
mod directory;
mod login;
mod lookup;
mod mappings;
mod passwords;
mod probe;
mod rotate;
mod syntax;
mod trial;

use keyward_api::routes::logins::TEST_LOGIN;
use keyward_core::pipeline::endpoint::{Effect, Endpoint, Engine, Handler, RunsOn, Safeguard};
use keyward_core::pipeline::login::Accounts;
use keyward_core::tables::engine::{Login, LoginForm};
use keyward_wire::fields::Field;

pub use self::probe::unchecked;
#[doc(hidden)]
pub use self::syntax::fuzz;
use crate::entries::{self, login_endpoint, reads, writes};
use crate::import;

const KIND: &str = "ldap";

/// The LDAP auth method.
pub static ENGINE: Engine = Engine {
    kind: KIND,
    login: &[Login { pattern: "login/**", form: LoginForm::Password }],
    endpoints: &[ENDPOINTS, &USERS, &GROUPS],
    probes: Some(probe::probes),
    own_certificates: Some(probe::own_certificates),
    importers: &[
        import::rows(entries::CONFIG, config::import),
        import::rows("users/", mappings::import),
        import::rows("groups/", mappings::import),
    ],
    renew: Some(login::renew),
    refresh: Some(|context, mount, token, text| Box::pin(login::refresh(context, mount, token, text))),
    accounts: Some(Accounts {
        noun: "user",
        metadata_key: None,
        names: accounts::names,
        find: accounts::holder,
        aliases: accounts::aliases_of_login,
        role_of_alias: |_, _, _| Ok(None),
        obstacle: None,
    }),
    ..Engine::AUTH
};

const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "ldap.login",
        pattern: "login/**",
        fields: &[Field::captured("username"), Field::text("password")],
        handler: Handler::Login(|context, name| Box::pin(login::login(context, name))),
        ..login_endpoint(KIND)
    },
    Endpoint {
        name: "ldap.config.read",
        pattern: "config",
        handler: Handler::Sync(|context, _| config::read(context)),
        ..reads(KIND, "ldap config")
    },
    Endpoint {
        name: "ldap.config.write",
        pattern: "config",
        effect: Effect::Widens(Safeguard::Membership),
        fields: config::FIELDS,
        handler: Handler::Async(|context, _| Box::pin(config::write(context))),
        ..writes(KIND, "ldap config")
    },
    Endpoint {
        name: "ldap.config.rotate-root",
        pattern: "config/rotate-root",
        effect: Effect::Neutral,
        verb: "rotate",
        fields: &[],
        handler: Handler::Async(|context, _| Box::pin(rotate::rotate(context))),
        ..writes(KIND, "ldap config")
    },
    Endpoint {
        name: "ldap.test",
        // Logins run there, and wrong passwords are counted there.
        runs_on: RunsOn::Leader,
        verb: "test",
        handler: Handler::Async(|context, name| Box::pin(trial::run(context, name))),
        ..reads(KIND, "ldap user").serving_below(2, &TEST_LOGIN)
    },
];

const USERS: [Endpoint; 4] = mappings::endpoints(
    "ldap user",
    "users/**",
    mappings::USER_FIELDS,
    ["ldap.users.list", "ldap.user.read", "ldap.user.write", "ldap.user.delete"],
);
const GROUPS: [Endpoint; 4] = mappings::endpoints(
    "ldap group",
    "groups/**",
    mappings::GROUP_FIELDS,
    ["ldap.groups.list", "ldap.group.read", "ldap.group.write", "ldap.group.delete"],
);
