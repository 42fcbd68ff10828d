//! Invitations, with which a new user chooses a password.
//!
//! Like a tenant's, an invitation is a wrapping token, so it expires and is blocked or revoked like any token. It wraps
//! no response: its metadata names a user, whose row names it in turn until a password is set.

use std::sync::Arc;

use keyward_api::Hidden;
use keyward_api::connection::FINGERPRINT_PREFIX;
use keyward_api::team::{Invitee, SecondFactor};
use keyward_approvals::administration::{self, Administrator, Target};
use keyward_core::error::Refusal;
use keyward_core::identity::origins;
use keyward_core::identity::subjects::rows as subjects;
use keyward_core::identity::token::{self, Token, TokenKind};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::login::{Logins, Settings};
use keyward_core::pipeline::names::Kind;
use keyward_core::pipeline::subject::auth_mount_name;
use keyward_core::pipeline::summary::{Parties, Sentence};
use keyward_core::rows::folder::Folder;
use keyward_core::rows::{Applied, Rows};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::{self, Mount};
use keyward_crypto::PasswordHash;
use keyward_model::{Id, SecretBytes, Timestamp};
use keyward_state::Draft;
use serde::{Deserialize, Serialize};

use super::ENGINE;
use super::account::end_password;
use super::user::{self, User};
use crate::members::creation;
use crate::membership::logins::gate_credential;
use crate::{membership, mfa};

/// The lifetime of an invitation. It is shorter than that of the note which keeps inviter and user from approving each
/// other.
const USER_INVITATION_TTL_S: i64 = 3 * 86_400;

/// The invitation of a user who has no password yet.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Invitation {
    pub(super) accessor: String,
    entity: Id,
    expires: Timestamp,
    /// The entity that issued it.
    inviter: Option<Id>,
    /// For a fallback password, the aliases that the entity had then.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    aliases: Vec<Id>,
}

impl Invitation {
    pub(super) fn is_from(&self, caller: Option<Id>) -> bool {
        caller.is_some() && self.inviter == caller
    }
}

/// Issues the invitation of a user. It checks no right: the caller must just have set that user's password.
///
/// # Errors
/// The user is gone, or the write fails.
pub async fn issue(context: &Context<'_>, mount: &Mount, name: &str, entity: Id) -> Result<Hidden, Refusal> {
    issue_for(context, mount, name, entity, |draft| user::get(draft, mount.id, name)?.ok_or(Refusal::Absent)).await
}

/// Creates a user, an entity and their alias in one command with the invitation. It checks no right.
///
/// # Errors
/// One of the three exists, or the write fails.
pub async fn issue_to_new(
    context: &Context<'_>,
    mount: &Mount,
    name: &str,
    settings: &Settings,
) -> Result<(Id, Hidden), Refusal> {
    let barrier = &context.worker.app.barrier;
    let unknown = SecretBytes::new(Id::random(barrier.entropy()).to_uuid().into_bytes());
    let password = user::hash_password(context, unknown).await?;
    let entity = creation::entity(name, Kind::Person, barrier.now(), barrier.entropy());

    let administrator = Administrator::of(context)?;
    let create = |draft: &mut Draft<'_>| {
        let user = new_user(draft, mount, name, &password, settings)?;
        creation::put(draft, &entity, mount, name)?;
        administrator.note(draft, Target::Entity(entity.id), format_args!("added `{name}`"))?;
        Ok(user)
    };
    Ok((entity.id, issue_for(context, mount, name, entity.id, create).await?))
}

/// Stores a user without a password, whose first invitation is still to be issued. It checks no right.
///
/// # Errors
/// The name is in use, or a row cannot be read.
pub fn add_uninvited(
    draft: &mut Draft<'_>,
    mount: &Mount,
    name: &str,
    entity: Id,
    settings: &Settings,
) -> Result<(), Refusal> {
    let mut user = new_user(draft, mount, name, &PasswordHash::from_text(String::new()), settings)?;

    // No token has this accessor, so the invitation counts as ended, and a new one needs no reset.
    let accessor = Id::random(draft.entropy()).to_uuid();
    let expires = Timestamp(0).plus_seconds(draft.now().seconds());
    user.invitation = Some(Invitation { accessor, entity, expires, inviter: None, aliases: Vec::new() });
    user::put(draft, mount.id, name, &user)
}

fn new_user(
    draft: &mut Draft<'_>,
    mount: &Mount,
    name: &str,
    password: &PasswordHash,
    settings: &Settings,
) -> Result<User, Refusal> {
    if user::get(draft, mount.id, name)?.is_some() {
        return Err(Refusal::malformed(format!("`{name}` is already the name of a user")));
    }

    let mut user = User::new(password);
    user.token.clone_from(settings);
    Ok(user)
}

/// Replaces the caller's own invitation, which they could have used themselves. It checks no right.
///
/// # Errors
/// The user has a password, somebody else issued the last invitation, or the write fails.
pub async fn replace_own(context: &Context<'_>, mount: &Mount, name: &str, entity: Id) -> Result<Hidden, Refusal> {
    let caller = context.session()?.token.entity;
    let find = |draft: &mut Draft<'_>| {
        let user = user::get(draft, mount.id, name)?.ok_or(Refusal::Absent)?;
        let is_own = user.invitation.as_ref().is_some_and(|it| it.is_from(caller) && it.entity == entity);
        if !is_own {
            return Err(Refusal::Forbidden("you can replace only your own invitations: ask an administrator".into()));
        }
        Ok(user)
    };
    issue_for(context, mount, name, entity, find).await
}

/// Ends a user's password and sessions in one command with a new invitation. It checks no right.
///
/// # Errors
/// The user is gone, or the write fails.
pub async fn reset(context: &Context<'_>, mount: &Mount, name: &str, entity: Id) -> Result<Hidden, Refusal> {
    let administrator = Administrator::of(context)?;
    let end = |draft: &mut Draft<'_>| {
        let user = end_password(draft, mount.id, name)?;
        if opens_account(context, draft, mount, &user, entity)? {
            let target = Target::Entity(entity);
            let has_policies = membership::gives_policies(mount, &user.token.policies);
            gate_credential(context, &administrator, draft, &target, has_policies, "reset the password of")?;
        } else {
            let text = format!("reset the password of {}", membership::Gains::default().name(draft, entity)?);
            let paths = Parties::new(context.worker, draft).reach(entity)?;
            context.audit().borrow_mut().sentences.push(Sentence::of_paths(text, paths));
        }
        Ok(user)
    };
    issue_for(context, mount, name, entity, end).await
}

/// Whether an inviter could use a user's rights. Not while a login needs a second factor whose removal needs an
/// approval. The user's own policies would also apply to another entity, which has no such factor.
fn opens_account(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    mount: &Mount,
    user: &User,
    entity: Id,
) -> Result<bool, Refusal> {
    let is_protected = membership::is_guarded(context, draft)? && mfa::has_enrolled(draft, entity)?;
    Ok(!is_protected || membership::gives_policies(mount, &user.token.policies))
}

pub(super) async fn issue_for(
    context: &Context<'_>,
    mount: &Mount,
    name: &str,
    entity: Id,
    invitee: impl Fn(&mut Draft<'_>) -> Result<User, Refusal>,
) -> Result<Hidden, Refusal> {
    context.worker.check_may_set_password(context.session()?)?;

    let inviter = context.session()?.token.entity;
    let administrator = Administrator::of(context)?;

    // A block of the inviter ends it, and so does one of the user.
    let mut lineage = context.worker.lineage(context.session()?)?;
    lineage.extend([entity, origins::of_alias(mount.id, name)]);

    let decide = |draft: &mut Draft<'_>| {
        mounts::ensure_unchanged(draft, mount)?;
        let mut user = invitee(draft)?;

        // The inviter gets the link, and could accept it as the user.
        let is_own = user.is_fallback && inviter == Some(entity);
        user.is_traced = is_own || opens_account(context, draft, mount, &user, entity)?;
        if user.is_traced && !is_own {
            let target = Target::Account { mount: mount.id, alias: name.to_owned() };
            administrator.note(draft, target, format_args!("invited `{name}` at `{}`", mount.path))?;
        }

        // One's own invitation counts from its sign-on, or a leaver could keep her password alive.
        if user.is_fallback {
            user.vouched_for = Some(if is_own { context.session()?.token.created } else { draft.wall_time() });
        }

        let now = draft.now();
        let expires = now.rounded_to_second().plus_seconds(USER_INVITATION_TTL_S);
        let stored = Token {
            display_name: format!("invitation-{name}"),
            meta: Some([("mount".to_owned(), mount.accessor.clone()), ("user".to_owned(), name.to_owned())].into()),
            issued: Some(now),
            creation_ttl_s: USER_INVITATION_TTL_S,
            ttl_s: USER_INVITATION_TTL_S,
            explicit_max_ttl_s: USER_INVITATION_TTL_S,
            expires: Some(expires),
            uses: 1,
            uses_made: 1,
            lineage: lineage.clone(),
            ..Token::new(TokenKind::Wrapping, "sys/invitation", Vec::new(), now, draft.entropy())
        };
        let text =
            token::with_tenant(token::generate_with_prefix(&token_prefix(context), draft.entropy()), draft.tenant());
        let key = token::key_of(draft.keyring(), text.expose());
        token::put(draft, &key, &stored, b"")?;

        let aliases = if user.is_fallback { subjects::relations(draft, entity)?.aliases } else { Vec::new() };
        user.invitation = Some(Invitation { accessor: stored.accessor, entity, expires, inviter, aliases });
        user::put(draft, mount.id, name, &user)?;
        Ok(Hidden(text))
    };
    context.write(decide).await
}

/// The CA's fingerprint is part of the token, because programs take the whole fragment of a link for the token.
fn token_prefix(context: &Context<'_>) -> String {
    match context.worker.app.tls.root() {
        Some(root) => format!("s.{FINGERPRINT_PREFIX}{}-", root.fingerprint()),
        None => "s.".to_owned(),
    }
}

/// The end of a user's invitation, unless a password was set since. One that was revoked or blocked counts as ended
/// from its start.
///
/// # Errors
/// The row cannot be read.
pub fn pending_until(worker: &Worker, mount: &Mount, name: &str) -> Result<Option<Timestamp>, Refusal> {
    if mount.kind != ENGINE.kind {
        return Ok(None);
    }
    let Some(invitation) = user::find(worker, mount.id, name)?.and_then(|user| user.invitation) else {
        return Ok(None);
    };

    let now = worker.app.barrier.effective_now();
    if now < invitation.expires && worker.session_by_accessor(&invitation.accessor)?.is_none() {
        return Ok(Some(invitation.expires.plus_seconds(-USER_INVITATION_TTL_S).min(now)));
    }
    Ok(Some(invitation.expires))
}

/// The account that the request's token invites to.
///
/// # Errors
/// The token is no open invitation.
pub fn read(context: &Context<'_>) -> Result<Invitee, Refusal> {
    let (mount, name) = account(context)?;
    let user = invited_user(context, &mut Applied::of(context.worker)?, mount.id, &name)?;

    let factor = mfa::second_factor(context.worker, user.invitation.as_ref().ok_or_else(ended)?.entity)?;
    let has_second_factor = matches!(factor, Some(SecondFactor::Asked | SecondFactor::NotAsked));
    Ok(Invitee { name, mount: auth_mount_name(&mount).to_owned(), has_second_factor })
}

/// Hashes the password of a request to accept an invitation.
///
/// # Errors
/// As [`read`], or the password is too short or too long.
pub async fn chosen_password(context: &Context<'_>, password: &Hidden) -> Result<PasswordHash, Refusal> {
    // First, so that only the holder of an invitation can have a password hashed.
    read(context)?;
    super::password::chosen(context, password).await
}

/// Sets the password and revokes the invitation in one command.
///
/// # Errors
/// As [`read`], or the write fails.
pub async fn accept(context: &Context<'_>, password: &PasswordHash) -> Result<Invitee, Refusal> {
    let invitee = read(context)?;
    let (mount, name) = account(context)?;
    let key = context.session()?.key;
    context.name_object(&format!("{}users/{name}", mount.path), "");

    let decide = |draft: &mut Draft<'_>| {
        mounts::ensure_unchanged(draft, &mount)?;

        // The invitation may have been used or revoked while the password was hashed.
        token::get(draft, &key)?.ok_or_else(ended)?;
        let mut user = invited_user(context, draft, mount.id, &name)?;

        // The inviter may be the one who accepts.
        let is_traced = user.is_traced;
        user.set_password(password);
        user.is_traced = is_traced;
        user::put(draft, mount.id, &name, &user)?;
        administration::note_acceptance(draft, &Target::Account { mount: mount.id, alias: name.clone() })?;
        token::revoke_one(draft, &key)
    };
    context.write(decide).await?;

    // Attempts from before there was a password must not lock out the first login.
    context.worker.app.state::<Logins>().failures.unlock(&*context.keys()?, mount.id, &name);
    Ok(invitee)
}

/// The mount and the user that the token names. Anybody can give a token such metadata: see [`invited_user`].
fn account(context: &Context<'_>) -> Result<(Arc<Mount>, String), Refusal> {
    let meta = context.session()?.token.meta.as_ref().ok_or_else(ended)?;
    let tables = context.worker.tables()?;
    let mount = tables.mounts.iter().find(|it| it.kind == ENGINE.kind && meta.get("mount") == Some(&it.accessor));
    mount.cloned().zip(meta.get("user").cloned()).ok_or_else(ended)
}

fn invited_user(context: &Context<'_>, rows: &mut impl Rows, mount: Id, name: &str) -> Result<User, Refusal> {
    let user = Folder::<User>::TOP.get(rows, mount, name)?.ok_or_else(ended)?;
    let invitation = user.invitation.as_ref().ok_or_else(ended)?;

    // Any token can have the metadata of an invitation, but only the latest invitation has this accessor.
    if invitation.accessor != context.session()?.token.accessor {
        return Err(ended());
    }

    // After a merge, or with a further login, the invitation would open the account of a person who is already here.
    let aliases = subjects::relations(rows, invitation.entity)?.aliases;
    let has_same_logins = subjects::entity_at(rows, mount, name)? == Some(invitation.entity)
        && (aliases.len() == 1 || aliases == invitation.aliases);
    if !has_same_logins {
        return Err(ended());
    }

    if subjects::entity(rows, invitation.entity)?.is_none_or(|entity| entity.disabled) {
        return Err(ended());
    }
    Ok(user)
}

fn ended() -> Refusal {
    Refusal::Forbidden("permission denied: this is no open invitation; ask for a new one".into())
}
