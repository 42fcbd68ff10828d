//! `oidc/role/<name>`: the key, audience, lifetime and further claims of tokens.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::rows::folder::{self, Folder};
use keyward_model::Id;
use keyward_state::Draft;
use keyward_wire::fields::{Field, Params};
use keyward_wire::gotext::quote;
use keyward_wire::response::ApiResponse;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::keys::Key;
use super::{DAY_S, KEYS, ROLES, find, path, template};
use crate::entries;
use crate::text::{random_alphanumeric, set};

pub(super) const FIELDS: &[Field] = &[Field::captured("name"), Field::group(Role::FIELDS)];
const CLIENT_ID_CHARS: usize = 26;

keyward_wire::settings! {
    #[derive(Serialize, Deserialize)]
    pub(super) struct Role {
        pub(super) name: String as manual,
        pub(super) client_id: String,
        pub(super) key: String,
        pub(super) template: String,
        pub(super) ttl: i64 as duration,
    }
}

impl Role {
    pub(super) fn new(name: &str) -> Self {
        Self { name: name.to_owned(), ttl: DAY_S, ..Self::default() }
    }

    pub(super) fn updated(mut self, params: &Params<'_>) -> Result<Self, Refusal> {
        self.apply(params)?;
        if self.key.is_empty() {
            return Err(Refusal::malformed("the key parameter is required"));
        }
        let decoded = STANDARD.decode(self.template.replace(['\r', '\n'], "")).ok();
        set(&mut self.template, decoded.and_then(|bytes| String::from_utf8(bytes).ok()));
        template::check(&self.template).map_err(Refusal::malformed)?;
        Ok(self)
    }

    pub(super) fn key_path(&self) -> String {
        format!("{KEYS}/{}", self.key)
    }

    /// Stores the role, and publishes its key.
    pub(super) fn put(&self, draft: &mut Draft<'_>, mount: Id, key: Key) -> Result<(), Refusal> {
        if !key.is_published || key.is_implicit {
            entries::put(draft, mount, &self.key_path(), &Key { is_published: true, is_implicit: false, ..key })?;
        }
        entries::put(draft, mount, &path(ROLES, &self.name)?, self)
    }
}

/// The roles that sign with a key.
pub(super) fn of_key(draft: &mut Draft<'_>, mount: Id, key: &str) -> Result<Vec<Role>, Refusal> {
    let mut roles = Folder::<Role>::new(ROLES).all(draft, mount)?;
    roles.retain(|role| role.key == key);
    Ok(roles)
}

pub(super) fn read(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let role = find::<Role>(context.worker, context.mount()?.id, ROLES, name)?.ok_or(Refusal::Absent)?;
    let Role { client_id, key, template, ttl, .. } = &**role;
    Ok(ApiResponse::data(&json!({ "client_id": client_id, "key": key, "template": template, "ttl": ttl })))
}

pub(super) async fn write(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?.id;
    let path = path(ROLES, name)?;
    let first = Key::on_first_use(context, &context.params.text("key")?).await?;
    let decide = |draft: &mut Draft<'_>| {
        let mut role =
            entries::get::<Role>(draft, mount, &path)?.unwrap_or_else(|| Role::new(name)).updated(context.params)?;
        let key = entries::get::<Key>(draft, mount, &role.key_path())?.or_else(|| first.clone());
        let key = key.ok_or_else(|| Refusal::malformed(format!("cannot find key {}", quote(&role.key))))?;

        // A token must not outlast the publication of the key that verifies it.
        if role.ttl > key.settings.verification_ttl {
            return Err(Refusal::malformed(
                "a role's token ttl cannot be longer than the verification_ttl of the key it references",
            ));
        }

        if role.client_id.is_empty() {
            role.client_id = random_alphanumeric(draft.entropy(), CLIENT_ID_CHARS);
        }
        role.put(draft, mount, key)?;
        super::keys::warnings(draft, mount, false)
    };
    context.write_with_response(decide, |warnings| Ok(ApiResponse::no_content().and_warn(warnings))).await
}

pub(super) async fn delete(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?.id;
    let path = path(ROLES, name)?;
    context.write_no_content(|draft| folder::remove(draft, mount, &path)).await
}
