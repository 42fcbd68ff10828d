//! The AppRole auth method: machines log in with a role ID, which is not secret, and a secret ID, which is.
//!
//! [`role`] and [`secret_id`] define the data and [`rows`] stores it. `roles`, `settings`, `secret_ids` and `login` are
//! the endpoints.

mod role;

mod secret_id;

mod rows;

mod roles;

mod settings;

mod secret_ids;

mod login;

mod import;

use keyward_core::pipeline::endpoint::{Act, Endpoint, Engine, Guard, Told};
use keyward_core::pipeline::login::{Holders, is_name};
use keyward_model::event::EventKind;
use keyward_policy::Operation;

/// The AppRole auth method.
pub static ENGINE: Engine = Engine {
    kind: "approle",
    endpoints: &[ENDPOINTS, settings::ENDPOINTS],
    refuses: Some(|path, _| role_in(path).is_some_and(|name| !is_name(name))),
    imports: import::IMPORTERS,
    renew: Some(login::renew),
    holders: Some(Holders {
        noun: "role",
        names: |worker, mount| rows::role_names(worker, mount.id),
        find: roles::holder,
    }),
    ..Engine::AUTH
};

const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "approle.login",
        at: "login",
        guard: Guard::Login,
        told: Told::new(EventKind::AuthSuccess, "login", "approle"),
        act: Act::Login(|context, _| Box::pin(login::login(context))),
        ..Endpoint::WRITE
    },
    Endpoint {
        name: "approle.roles.list",
        at: "role/",
        verbs: &[Operation::List],
        act: Act::Now(|context, _| roles::list(context)),
        ..READS
    },
    Endpoint { name: "approle.roles", at: "role", verbs: &[], ..READS },
    Endpoint { name: "approle.role.read", at: "role/*", act: Act::Now(roles::read), ..READS },
    Endpoint {
        name: "approle.role.write",
        at: "role/*",
        exists: Some(roles::exists),
        act: Act::Later(|context, role| Box::pin(roles::write(context, role))),
        ..WRITES
    },
    Endpoint {
        name: "approle.role.delete",
        at: "role/*",
        verbs: &[Operation::Delete],
        act: Act::Later(|context, role| Box::pin(roles::delete(context, role))),
        ..WRITES
    },
    Endpoint { name: "approle.role.role-id.read", at: "role/*/role-id", act: Act::Now(roles::read_role_id), ..READS },
    Endpoint {
        name: "approle.role.role-id.write",
        at: "role/*/role-id",
        act: Act::Later(|context, role| Box::pin(roles::write_role_id(context, role))),
        ..WRITES
    },
    settings::LOCAL_SECRET_IDS,
    Endpoint {
        name: "approle.secret-id.create",
        at: "role/*/secret-id",
        act: Act::Later(|context, role| Box::pin(secret_ids::create(context, role))),
        ..WRITES
    },
    Endpoint {
        name: "approle.secret-id.list",
        at: "role/*/secret-id/",
        verbs: &[Operation::List],
        act: Act::Now(secret_ids::list),
        ..READS
    },
    Endpoint {
        name: "approle.secret-id.create-custom",
        at: "role/*/custom-secret-id",
        act: Act::Later(|context, role| Box::pin(secret_ids::create_custom(context, role))),
        ..WRITES
    },
    Endpoint {
        name: "approle.secret-id.lookup",
        at: "role/*/secret-id/lookup",
        verbs: &[Operation::Update],
        act: Act::Now(secret_ids::look_up),
        ..READS
    },
    Endpoint {
        name: "approle.secret-id.destroy",
        at: "role/*/secret-id/destroy",
        verbs: ENDS,
        act: Act::Later(|context, role| Box::pin(secret_ids::destroy(context, role))),
        ..WRITES
    },
    Endpoint {
        name: "approle.secret-id-accessor.lookup",
        at: "role/*/secret-id-accessor/lookup",
        verbs: &[Operation::Update],
        act: Act::Now(secret_ids::look_up_accessor),
        ..READS
    },
    Endpoint {
        name: "approle.secret-id-accessor.destroy",
        at: "role/*/secret-id-accessor/destroy",
        verbs: ENDS,
        act: Act::Later(|context, role| Box::pin(secret_ids::destroy_by_accessor(context, role))),
        ..WRITES
    },
    Endpoint {
        name: "approle.tidy",
        at: "tidy/secret-id",
        act: Act::Later(|context, _| Box::pin(secret_ids::tidy(context))),
        ..WRITES
    },
];

const ENDS: &[Operation] = &[Operation::Update, Operation::Delete];
const READS: Endpoint = Endpoint {
    told: Told { object: Some("approle role"), ..Told::new(EventKind::SysRead, "administer", "approle") },
    ..Endpoint::READ
};
const WRITES: Endpoint = Endpoint {
    told: Told { object: Some("approle role"), ..Told::new(EventKind::SysConfig, "administer", "approle") },
    ..Endpoint::WRITE
};

/// Extracts the role name from a mount-relative path.
fn role_in(path: &str) -> Option<&str> {
    path.strip_prefix("role/")?.split('/').next()
}
