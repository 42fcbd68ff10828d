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

pub mod issued;

pub mod lifetime;

pub use self::roles::add as add_role;
pub(crate) use self::roles::remove as remove_role;

use keyward_core::pipeline::credential::{Credential, Ending};
use keyward_core::pipeline::endpoint::{Effect, Endpoint, Engine, Handler, Safeguard};
use keyward_core::pipeline::listing;
use keyward_core::pipeline::login::{Accounts, is_valid_name};
use keyward_core::tables::engine::Login;
use keyward_core::tables::resources::{AclRoute, Action, Resources};
use keyward_policy::Operation;
use keyward_wire::fields::Field;

use crate::entries::{login_endpoint, reads, writes};

/// The AppRole auth method.
pub static ENGINE: Engine = Engine {
    kind: "approle",
    login: &[Login::MACHINE],
    endpoints: &[ENDPOINTS, settings::ENDPOINTS],
    excludes_path: Some(|path, _| role_in(path).is_some_and(|name| !is_valid_name(name))),
    resources: Some(&Resources {
        type_name: "approle",
        scheme: "keyward+approle",
        noun: "role of AppRole",
        actions: &[(
            Action::IssueLease,
            &[
                AclRoute::new(Operation::Update, "role/*/secret-id"),
                AclRoute::new(Operation::Update, "role/*/custom-secret-id"),
            ],
        )],
        leased_folder: Some("role/"),
        names: rows::role_names,
        ..Resources::ROLES
    }),
    importers: import::IMPORTERS,
    renew: Some(login::renew),
    accounts: Some(Accounts {
        noun: "role",
        metadata_key: Some("role_name"),
        names: |worker, mount| rows::role_names(worker, mount.id),
        find: roles::holder,
        aliases: |_, _, _| Ok(Vec::new()),
        role_of_alias: roles::name_by_id,
        obstacle: None,
    }),
    ..Engine::AUTH
};

/// The credential with which a machine logs in.
pub const SECRET_ID: Credential =
    Credential { role: Some(|role| role), ..Credential::new("secret id", Ending::Revocation) };
const ROLE_ID: Credential =
    Credential::new("role id", Ending::Never("replace that of a role which needs no secret id"));

const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "approle.login",
        fields: login::FIELDS,
        handler: Handler::Login(|context, _| Box::pin(login::login(context))),
        ..login_endpoint("approle")
    },
    Endpoint {
        name: "approle.roles.list",
        pattern: "role/",
        verbs: &[Operation::List],
        fields: &listing::FIELDS,
        handler: Handler::Sync(|context, _| roles::list(context)),
        ..READS
    },
    Endpoint { name: "approle.roles", pattern: "role", verbs: &[], ..READS },
    Endpoint {
        name: "approle.role.read",
        pattern: "role/*",
        fields: role::FIELDS,
        handler: Handler::Sync(roles::read),
        ..READS
    },
    Endpoint {
        name: "approle.role.write",
        pattern: "role/*",
        effect: Effect::Widens(Safeguard::Membership),
        existence_check: Some(roles::exists),
        fields: role::FIELDS,
        handler: Handler::Async(|context, role| Box::pin(roles::update_role(context, role, context.params, true))),
        ..WRITES
    },
    Endpoint {
        name: "approle.role.delete",
        pattern: "role/*",
        effect: Effect::Neutral,
        verbs: &[Operation::Delete],
        handler: Handler::Async(|context, role| Box::pin(roles::delete(context, role))),
        ..WRITES
    },
    Endpoint {
        name: "approle.role.role-id.read",
        pattern: "role/*/role-id",
        credential: Some(&ROLE_ID),
        verb: "read_role_id",
        handler: Handler::Sync(roles::read_role_id),
        ..READS
    },
    Endpoint {
        name: "approle.role.role-id.write",
        pattern: "role/*/role-id",
        effect: Effect::Widens(Safeguard::Membership),
        verb: "set_role_id",
        fields: &[Field::captured("role_name"), Field::text("role_id")],
        handler: Handler::Async(|context, role| Box::pin(roles::write_role_id(context, role))),
        ..WRITES
    },
    settings::LOCAL_SECRET_IDS,
    Endpoint {
        name: "approle.secret-id.create",
        pattern: "role/*/secret-id",
        credential: Some(&SECRET_ID),
        effect: Effect::Widens(Safeguard::Membership),
        verb: "create_secret_id",
        fields: secret_id::FIELDS,
        handler: Handler::Async(|context, role| Box::pin(secret_ids::create(context, role))),
        ..WRITES
    },
    Endpoint {
        name: "approle.secret-id.list",
        pattern: "role/*/secret-id/",
        verbs: &[Operation::List],
        fields: &listing::FIELDS,
        handler: Handler::Async(|context, role| Box::pin(secret_ids::list(context, role))),
        ..READS
    },
    Endpoint {
        name: "approle.secret-id.create-custom",
        pattern: "role/*/custom-secret-id",
        credential: Some(&SECRET_ID),
        effect: Effect::Widens(Safeguard::Membership),
        verb: "create_custom_secret_id",
        fields: &[Field::group(secret_id::FIELDS), Field::text("secret_id")],
        handler: Handler::Async(|context, role| Box::pin(secret_ids::create_custom(context, role))),
        ..WRITES
    },
    Endpoint {
        name: "approle.secret-id.lookup",
        pattern: "role/*/secret-id/lookup",
        verb: "read_secret_id",
        verbs: &[Operation::Update],
        fields: BY_SECRET_ID,
        handler: Handler::Sync(secret_ids::look_up),
        ..READS
    },
    Endpoint {
        name: "approle.secret-id.destroy",
        is_essential: true,
        pattern: "role/*/secret-id/destroy",
        effect: Effect::Neutral,
        verb: "destroy_secret_id",
        verbs: DESTROY_VERBS,
        fields: BY_SECRET_ID,
        handler: Handler::Async(|context, role| Box::pin(secret_ids::destroy(context, role))),
        ..WRITES
    },
    Endpoint {
        name: "approle.secret-id-accessor.lookup",
        pattern: "role/*/secret-id-accessor/lookup",
        verb: "read_secret_id",
        verbs: &[Operation::Update],
        fields: BY_ACCESSOR,
        handler: Handler::Sync(secret_ids::look_up_accessor),
        ..READS
    },
    Endpoint {
        name: "approle.secret-id-accessor.destroy",
        is_essential: true,
        pattern: "role/*/secret-id-accessor/destroy",
        effect: Effect::Neutral,
        verb: "destroy_secret_id",
        verbs: DESTROY_VERBS,
        fields: BY_ACCESSOR,
        handler: Handler::Async(|context, role| Box::pin(secret_ids::destroy_by_accessor(context, role))),
        ..WRITES
    },
    Endpoint {
        name: "approle.tidy",
        pattern: "tidy/secret-id",
        effect: Effect::Neutral,
        verb: "tidy",
        handler: Handler::Async(|context, _| Box::pin(secret_ids::tidy(context))),
        ..WRITES
    },
];

const DESTROY_VERBS: &[Operation] = &[Operation::Update, Operation::Delete];
const BY_SECRET_ID: &[Field] = &[Field::captured("role_name"), Field::text("secret_id")];
const BY_ACCESSOR: &[Field] = &[Field::captured("role_name"), Field::text("secret_id_accessor")];
const READS: Endpoint = Endpoint { fields: &[], ..reads("approle", "approle role") };
const WRITES: Endpoint = Endpoint { fields: &[], ..writes("approle", "approle role") };

/// Extracts the role name from a mount-relative path.
fn role_in(path: &str) -> Option<&str> {
    path.strip_prefix("role/")?.split('/').next()
}
