//! `users/…`: writes, reads, lists and deletes users. The password has its own path, so a policy can let users change
//! only that.

use keyward_approvals::administration::{Administrator, Target};
use keyward_core::error::Message;
use keyward_core::error::Refusal;
use keyward_core::identity::token::Session;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::login::{Account, canonical_name, settings};
use keyward_core::pipeline::{author, listing};
use keyward_core::rows::folder::tree;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::engine::LoginForm;
use keyward_core::tables::mounts::Mount;
use keyward_model::Table;
use keyward_state::Draft;
use keyward_wire::fields::Field;
use keyward_wire::response::ApiResponse;
use serde_json::Value;

use super::password::guard_reset;
use super::user::{self, User};
use crate::logins::delete_account;
use crate::membership::logins::gate_credential;
use crate::{membership, mfa};

pub(super) const PASSWORD: &[Field] =
    &[Field::captured("username"), Field::text("password"), Field::text("password_hash")];
pub(super) const FIELDS: &[Field] = &[
    Field::group(PASSWORD),
    Field::group(settings::FIELDS),
    Field::texts("policies"),
    Field::duration("ttl"),
    Field::duration("max_ttl"),
    Field::texts("bound_cidrs"),
];
const LEGACY_NAMES: &[&str] = &["policies", "ttl", "max_ttl", "bound_cidrs"];

const NO_PASSWORD: Refusal = Refusal::Malformed(Message::new("must provide either password or password_hash"));
const ABSENT: Refusal = Refusal::MalformedAs500(Message::new("username does not exist"));

pub(super) fn exists(worker: &Worker, _: &Session, mount: &Mount, name: &str) -> Result<bool, Refusal> {
    Ok(user::find(worker, mount.id, &name.to_ascii_lowercase())?.is_some())
}

/// The names of all users.
pub(super) fn names(worker: &Worker, mount: &Mount) -> Result<Vec<String>, Refusal> {
    Ok(tree(mount.id).list(&*worker.app.barrier.keyring()?, worker.reader(), "")?)
}

/// Looks up a user for queries about what the user may do.
pub(super) fn holder(worker: &Worker, mount: &Mount, name: &str) -> Result<Option<Account>, Refusal> {
    let alias = name.to_ascii_lowercase();
    Ok(user::find(worker, mount.id, &alias)?.map(|user| Account {
        source_cluster: None,
        form: LoginForm::Password,
        metadata: [("username".to_owned(), alias.clone())].into(),
        alias,
        settings: user.token,
    }))
}

pub(super) fn list(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    listing::response(context, names(context.worker, context.mount()?)?)
}

pub(super) fn read(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let user =
        user::find(context.worker, context.mount()?.id, &canonical_name(context, name)?)?.ok_or(Refusal::Absent)?;
    Ok(ApiResponse::data(&Value::Object(user.token.to_json())))
}

/// Creates or updates a user. A new user needs a password; absent fields are left unchanged.
pub(super) async fn write(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?.id;
    let name = canonical_name(context, name)?;
    let hash = user::hash_from_params(context).await?;
    let administrator = Administrator::of(context)?;

    context
        .write_with_response(
            |draft| {
                let known = user::get(draft, mount, &name)?;
                if hash.is_some() {
                    note_password(context, &administrator, draft, &name, known.is_none())?;
                }

                let mut user = match (known, &hash) {
                    (None, None) => return Err(NO_PASSWORD),
                    (None, Some(hash)) => User::new(hash),
                    (Some(user), None) => user,
                    (Some(mut user), Some(hash)) => {
                        user.set_password(hash);
                        user
                    }
                };
                let warnings = user.token.update(context.params, LEGACY_NAMES)?;
                if hash.is_some() {
                    guard_reset(context, draft, &name, &user)?;
                }
                store(context, draft, &name, &user)?;
                Ok(warnings)
            },
            |warnings| Ok(ApiResponse::no_content().and_warn(warnings)),
        )
        .await
}

pub(super) async fn write_password(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let hash = user::hash_from_params(context).await?.ok_or(NO_PASSWORD)?;
    let administrator = Administrator::of(context)?;
    change(context, name, |draft, name, user| {
        guard_reset(context, draft, name, user)?;
        user.set_password(&hash);
        note_password(context, &administrator, draft, name, false)
    })
    .await
}

/// Updates only the policies and ignores other parameters.
pub(super) async fn write_policies(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    change(context, name, |_, _, user| user.token.update_policies(context.params)).await
}

async fn change(
    context: &Context<'_>,
    name: &str,
    change: impl Fn(&mut Draft<'_>, &str, &mut User) -> Result<(), Refusal>,
) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?.id;
    let name = canonical_name(context, name)?;
    context
        .write_no_content(|draft| {
            let mut user = user::get(draft, mount, &name)?.ok_or(ABSENT)?;
            change(draft, &name, &mut user)?;
            store(context, draft, &name, &user)
        })
        .await
}

fn store(context: &Context<'_>, draft: &mut Draft<'_>, name: &str, user: &User) -> Result<(), Refusal> {
    let mount = context.mount()?.id;
    let before = user::get(draft, mount, name)?.map(|known| known.token.policies).unwrap_or_default();
    membership::gate_policies(context, draft, &format!("users/{name}"), &before, &user.token.policies)?;
    user::put(draft, mount, name, user)
}

/// Notes who set a password, and ends the logins that began with an earlier one.
fn note_password(
    context: &Context<'_>,
    administrator: &Administrator,
    draft: &mut Draft<'_>,
    name: &str,
    is_new: bool,
) -> Result<(), Refusal> {
    context.worker.check_may_set_password(context.session()?)?;

    let mount = context.mount()?;
    let action = if is_new { "created the user" } else { "set the password of" };
    mfa::end_logins(draft, mount.id, name)?;
    let target = Target::Account { mount: mount.id, alias: name.to_owned() };

    // An inviter could have used the open invitation just as well.
    let known = user::get(draft, mount.id, name)?;
    let caller = context.session()?.token.entity;
    let invitation = known.as_ref().and_then(|user| user.invitation.as_ref());
    if !invitation.is_some_and(|invitation| invitation.is_from(caller)) {
        let has_policies = known.is_some_and(|user| membership::gives_policies(mount, &user.token.policies));
        gate_credential(context, administrator, draft, &target, has_policies, "set the password of")?;
    }

    administrator.note(draft, target, format_args!("{action} `{name}` at `{}`", mount.path))
}

/// Deletes a user; a missing one is not an error.
pub(super) async fn delete(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let names = tree(context.mount()?.id);
    let name = canonical_name(context, name)?;
    let remove = |draft: &mut Draft<'_>| {
        let key = names.key(draft.keyring(), &name);
        if draft.exists(Table::Entries, &key)? {
            draft.remove(Table::Entries, &key)?;
            author::note_account_removal(draft, names.mount, &name)?;
        }
        mfa::end_logins(draft, names.mount, &name)
    };
    delete_account(context, Some("username"), &name, &remove).await
}
