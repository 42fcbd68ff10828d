//! The userpass auth method: people log in with a username and a password.
//!
//! [`user`] defines the stored record, `users` manages users, and `login` issues the token.

pub mod user;

pub mod invitation;

pub mod fallback;

pub mod password;

pub(crate) mod account;

mod users;

mod login;

mod import;

use keyward_core::pipeline::endpoint::{Effect, Endpoint, Engine, Handler, Safeguard};
use keyward_core::pipeline::listing;
use keyward_core::pipeline::login::{Accounts, is_valid_name};
use keyward_core::tables::engine::{Login, LoginForm};
use keyward_policy::Operation;
use keyward_wire::fields::Field;

use crate::entries::{login_endpoint, reads, writes};

/// The userpass auth method.
pub static ENGINE: Engine = Engine {
    kind: "userpass",
    login: &[Login { pattern: "login/**", form: LoginForm::Password }],
    endpoints: &[ENDPOINTS],
    excludes_path: Some(|path, _| user_in(path).is_some_and(|name| !is_valid_name(name))),
    importers: &[import::USER],
    renew: Some(login::renew),
    accounts: Some(Accounts {
        noun: "user",
        metadata_key: None,
        names: users::names,
        find: users::holder,
        aliases: |_, _, _| Ok(Vec::new()),
        role_of_alias: |_, _, _| Ok(None),
        obstacle: None,
    }),
    ..Engine::AUTH
};

const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "userpass.login",
        pattern: "login/**",
        fields: login::FIELDS,
        handler: Handler::Login(|context, name| Box::pin(login::login(context, name))),
        ..login_endpoint("userpass")
    },
    Endpoint {
        name: "userpass.users.list",
        pattern: "users/",
        verbs: &[Operation::List],
        fields: &listing::FIELDS,
        handler: Handler::Sync(|context, _| users::list(context)),
        ..READS
    },
    Endpoint { name: "userpass.users", pattern: "users", verbs: &[], ..READS },
    Endpoint {
        name: "userpass.user.read",
        pattern: "users/*",
        fields: users::FIELDS,
        handler: Handler::Sync(users::read),
        ..READS
    },
    Endpoint {
        name: "userpass.user.write",
        pattern: "users/*",
        effect: Effect::Widens(Safeguard::Membership),
        existence_check: Some(users::exists),
        fields: users::FIELDS,
        handler: Handler::Async(|context, name| Box::pin(users::write(context, name))),
        ..WRITES
    },
    Endpoint {
        name: "userpass.user.delete",
        pattern: "users/*",
        effect: Effect::Neutral,
        verbs: &[Operation::Delete],
        handler: Handler::Async(|context, name| Box::pin(users::delete(context, name))),
        ..WRITES
    },
    Endpoint {
        name: "userpass.user.password",
        pattern: "users/*/password",
        effect: Effect::Widens(Safeguard::Membership),
        verb: "set_password",
        fields: users::PASSWORD,
        handler: Handler::Async(|context, name| Box::pin(users::write_password(context, name))),
        ..WRITES
    },
    Endpoint {
        name: "userpass.user.policies",
        pattern: "users/*/policies",
        effect: Effect::Widens(Safeguard::Membership),
        verb: "set_policies",
        fields: &[Field::captured("username"), Field::texts("token_policies"), Field::texts("policies")],
        handler: Handler::Async(|context, name| Box::pin(users::write_policies(context, name))),
        ..WRITES
    },
];

const READS: Endpoint = reads("userpass", "userpass user");
const WRITES: Endpoint = writes("userpass", "userpass user");

/// Extracts the username from a mount-relative path.
fn user_in(path: &str) -> Option<&str> {
    path.strip_prefix("users/")?.split('/').next().filter(|name| !name.is_empty())
}
