//! One thing of a snapshot, on its way to the server.

use keyward_api::import::Hidden;
use serde::Serialize;
use serde_json::{Value, json};

/// What things are counted as, in the order of the table.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Sort {
    Mount,
    Kv2,
    Kv1,
    Policy,
    PasswordPolicy,
    Token,
    TokenRole,
    AppRole,
    SecretId,
    User,
    Jwt,
    Kubernetes,
    Certificate,
    Entity,
    Alias,
    Group,
    Member,
}

impl Sort {
    /// Its name for programs, and for people.
    pub(super) fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Mount => ("mounts", "mounts and methods"),
            Self::Kv2 => ("kv2_secrets", "secrets, KV 2"),
            Self::Kv1 => ("kv1_secrets", "secrets, KV 1"),
            Self::Policy => ("policies", "policies"),
            Self::PasswordPolicy => ("password_policies", "password policies"),
            Self::Token => ("tokens", "tokens"),
            Self::TokenRole => ("token_roles", "token roles"),
            Self::AppRole => ("approle_roles", "AppRole roles"),
            Self::SecretId => ("approle_secret_ids", "AppRole secret ids"),
            Self::User => ("userpass_users", "userpass users"),
            Self::Jwt => ("jwt_entries", "JWT and OIDC entries"),
            Self::Kubernetes => ("kubernetes_entries", "Kubernetes entries"),
            Self::Certificate => ("cert_entries", "certificate entries"),
            Self::Entity => ("entities", "entities"),
            Self::Alias => ("entity_aliases", "entity aliases"),
            Self::Group => ("groups", "groups"),
            Self::Member => ("group_members", "members of groups"),
        }
    }

    /// Of an item by its name, and the engine of its mount unless it stands at a fixed place.
    pub(super) fn of(engine: Option<&str>, name: &str) -> Self {
        let fixed = [
            ("sys/policies/acl/", Self::Policy),
            ("sys/policies/password/", Self::PasswordPolicy),
            ("auth/token/accessors/", Self::Token),
            ("auth/token/roles/", Self::TokenRole),
            ("identity/entity/", Self::Entity),
            ("identity/entity-alias/", Self::Alias),
            ("identity/group/", Self::Group),
            ("identity/group-member/", Self::Member),
        ];
        match engine {
            None => fixed.into_iter().find(|(below, _)| name.starts_with(below)).map_or(Self::Mount, |(_, sort)| sort),
            Some("kv2") => Self::Kv2,
            Some("approle") if name.starts_with("role/") => Self::AppRole,
            Some("approle") => Self::SecretId,
            Some("userpass") => Self::User,
            Some("jwt" | "oidc") => Self::Jwt,
            Some("kubernetes") => Self::Kubernetes,
            Some("cert") => Self::Certificate,
            Some(_) => Self::Kv1,
        }
    }
}

/// See the module.
pub(super) struct ImportItem {
    /// The name of its item.
    pub(super) name: String,
    /// What people know it by, where that is not its path.
    pub(super) label: Option<String>,
    pub(super) state: State,
}

/// What is to become of it.
pub(super) enum State {
    /// It is sent.
    Comes {
        content: Value,
        /// Of a KV 2 secret, the current one first.
        values: Vec<(u64, Hidden)>,
        /// What is different here.
        note: Option<String>,
    },
    /// It is not sent, for this reason; what came of it earlier is left alone.
    Stays(String),
    /// The old server made it for itself, as this one does: it counts as gone.
    BuiltIn,
    /// Its time is over: it counts as gone.
    Ended,
    /// It cannot be read, so its name is not known.
    Unreadable(String),
    /// It came earlier, and the snapshot does not have it.
    Gone,
}

impl ImportItem {
    /// One that is sent.
    pub(super) fn new(name: String, content: &impl Serialize) -> Self {
        Self::with(name, State::Comes { content: json!(content), values: Vec::new(), note: None })
    }

    /// One in any state.
    pub(super) fn with(name: String, state: State) -> Self {
        Self { name, label: None, state }
    }

    /// The same, with what people know it by.
    pub(super) fn called(self, label: impl Into<String>) -> Self {
        Self { label: Some(label.into()), ..self }
    }

    /// The same, with what is different here.
    pub(super) fn noting(mut self, said: Option<String>) -> Self {
        if let State::Comes { note, .. } = &mut self.state {
            *note = said;
        }
        self
    }
}
