//! The userpass auth method: people log in with a username and a password.
//!
//! [`user`] defines the stored record, `users` manages users, and `login` issues the token.

pub mod user;

mod users;

mod login;

mod import;

use keyward_core::pipeline::endpoint::{Act, Endpoint, Engine, Guard, Told};
use keyward_core::pipeline::login::{Holders, is_name};
use keyward_model::event::EventKind;
use keyward_policy::Operation;

/// The userpass auth method.
pub static ENGINE: Engine = Engine {
    kind: "userpass",
    endpoints: &[ENDPOINTS],
    refuses: Some(|path, _| user_in(path).is_some_and(|name| !is_name(name))),
    imports: &[import::USER],
    renew: Some(login::renew),
    holders: Some(Holders { noun: "user", names: users::names, find: users::holder }),
    ..Engine::AUTH
};

const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "userpass.login",
        at: "login/**",
        guard: Guard::Login,
        told: Told::new(EventKind::AuthSuccess, "login", "userpass"),
        act: Act::Login(|context, name| Box::pin(login::login(context, name))),
        ..Endpoint::WRITE
    },
    Endpoint {
        name: "userpass.users.list",
        at: "users/",
        verbs: &[Operation::List],
        act: Act::Now(|context, _| users::list(context)),
        ..READS
    },
    Endpoint { name: "userpass.users", at: "users", verbs: &[], ..READS },
    Endpoint { name: "userpass.user.read", at: "users/*", act: Act::Now(users::read), ..READS },
    Endpoint {
        name: "userpass.user.write",
        at: "users/*",
        exists: Some(users::exists),
        act: Act::Later(|context, name| Box::pin(users::write(context, name))),
        ..WRITES
    },
    Endpoint {
        name: "userpass.user.delete",
        at: "users/*",
        verbs: &[Operation::Delete],
        act: Act::Later(|context, name| Box::pin(users::delete(context, name))),
        ..WRITES
    },
    Endpoint {
        name: "userpass.user.password",
        at: "users/*/password",
        act: Act::Later(|context, name| Box::pin(users::write_password(context, name))),
        ..WRITES
    },
    Endpoint {
        name: "userpass.user.policies",
        at: "users/*/policies",
        act: Act::Later(|context, name| Box::pin(users::write_policies(context, name))),
        ..WRITES
    },
];

const READS: Endpoint = Endpoint {
    told: Told { object: Some("userpass user"), ..Told::new(EventKind::SysRead, "administer", "userpass") },
    ..Endpoint::READ
};
const WRITES: Endpoint = Endpoint {
    told: Told { object: Some("userpass user"), ..Told::new(EventKind::SysConfig, "administer", "userpass") },
    ..Endpoint::WRITE
};

/// Extracts the username from a mount-relative path.
fn user_in(path: &str) -> Option<&str> {
    path.strip_prefix("users/")?.split('/').next().filter(|name| !name.is_empty())
}
