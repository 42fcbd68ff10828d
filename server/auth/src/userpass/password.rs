//! The rules for a person's password: it has a minimum length, its owner changes it only with the present one, and
//! every change ends the logins that knew the old one.
//!
//! They hold for the users of `people add`, and for those with its policy for changing one's password. Vault's clients
//! manage all other users as in Vault.

use keyward_api::Hidden;
use keyward_api::team::{PasswordChange, check_password};
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::rows as subjects;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::login::{Logins, lockout};
use keyward_core::pipeline::names::{KIND_KEY, Kind};
use keyward_core::tables::mounts::{self, Mount};
use keyward_crypto::PasswordHash;
use keyward_model::SecretBytes;
use keyward_policy::{AclRequest, Operation};
use keyward_state::Draft;
use serde_json::{Map, Value};

use super::user::{self, PASSWORD_BYTES_MAX, User};
use super::{ENGINE, account, login};
use crate::membership::own_password_policy;

const NEEDS_PRESENT: &str = "permission denied: changing your own password needs the present one: use `keyward people \
                             password`, or `POST sys/password`";

/// Changes the password of the caller's login, and ends its other logins.
///
/// # Errors
/// The caller has no such login or may not change its password, the present one is wrong, or the new one is too short.
pub async fn change_own(context: &Context<'_>, change: &PasswordChange) -> Result<(), Refusal> {
    let session = context.session()?;
    let tables = context.worker.tables()?;
    let own = session.token.login.as_ref().and_then(|login| Some((tables.mounts.by_id(login.mount)?, &login.alias)));
    let Some((mount, name)) = own.filter(|(mount, _)| mount.kind == ENGINE.kind) else {
        return Err(Refusal::malformed("this token is not from a login with a password that this server keeps"));
    };

    let path = format!("{}users/{name}/password", mount.path);
    context.name_object(&format!("{}users/{name}", mount.path), "");
    require_right(context, &path)?;
    context.worker.check_may_set_password(session)?;

    let present = verify_present(context, mount, name, &change.current_password).await?;
    let new = chosen(context, &change.password).await?;
    let decide = |draft: &mut Draft<'_>| {
        mounts::ensure_unchanged(draft, mount)?;
        let user = user::get(draft, mount.id, name)?.filter(|user| user.password() == present);
        let mut user = user.ok_or_else(|| Refusal::unavailable("the password changed just now; try again"))?;

        user.set_password(&new);
        user::put(draft, mount.id, name, &user)?;
        account::end_sessions(draft, mount.id, name, Some(&session.key))
    };
    context.write(decide).await
}

/// Hashes a password that a person has chosen.
pub(super) async fn chosen(context: &Context<'_>, password: &Hidden) -> Result<PasswordHash, Refusal> {
    check_password(password.expose()).map_err(Refusal::malformed)?;
    user::hash_new(context, SecretBytes::new(password.expose().as_bytes().to_vec())).await
}

/// Applies the rules to a password that one of Vault's routes gives to `user`. Call it before the user is stored.
pub(super) fn guard_reset(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    name: &str,
    user: &User,
) -> Result<(), Refusal> {
    let mount = context.mount()?;
    let owner = match subjects::entity_at(draft, mount.id, name)? {
        Some(id) => subjects::entity(draft, id)?,
        None => None,
    };
    let kind = owner.as_ref().and_then(|owner| owner.metadata.get(KIND_KEY));
    let was_added = kind.is_some_and(|kind| kind == Kind::Person.name());
    if !was_added && !user.token.policies.contains(&own_password_policy(mount)) {
        return Ok(());
    }

    // A token that the person has created, even an orphan, proves no more than her own.
    let token = &context.session()?.token;
    let mut callers = token.entity.iter().chain(&token.creator);
    if owner.is_some_and(|owner| callers.any(|id| *id == owner.id || owner.merged.contains(id))) {
        return Err(Refusal::Forbidden(NEEDS_PRESENT.into()));
    }

    if let Some(password) = context.params.verbatim("password")?.filter(|text| !text.is_empty()) {
        check_password(&password).map_err(Refusal::malformed)?;
    }
    if user::get(draft, mount.id, name)?.is_some() {
        account::end_sessions(draft, mount.id, name, None)?;
    }
    Ok(())
}

/// The policies for Vault's route decide who may change their password.
fn require_right(context: &Context<'_>, path: &str) -> Result<(), Refusal> {
    let rights = context.rights()?;
    let body: Map<String, Value> = Map::from_iter([("password".to_owned(), Value::from(""))]);
    let request = AclRequest { operation: Operation::Update, path, parameters: Some(&body), wrap_ttl: None };
    if rights.is_denied(Operation::Update, &context.request.path) || !rights.acl(&request).allowed {
        return Err(Refusal::Forbidden(format!("permission denied: this needs the right to `{path}`").into()));
    }
    Ok(())
}

/// Returns the stored hash. A wrong password counts as a failed login, so this route allows no more guesses.
async fn verify_present(
    context: &Context<'_>,
    mount: &Mount,
    name: &str,
    given: &Hidden,
) -> Result<PasswordHash, Refusal> {
    if !(1..=PASSWORD_BYTES_MAX).contains(&given.expose().len()) {
        return Err(Refusal::malformed("give your present password as `current_password`"));
    }
    let given = SecretBytes::new(given.expose().as_bytes().to_vec());

    let permit = context.worker.app.state::<Logins>().hash_limiter.acquire(context.request.source).await?;
    let proof = login::verify_password(context, &permit, mount, name, given);
    match lockout::guard_once(context, mount, name, None, proof).await {
        Ok(verified) => Ok(verified.hash),
        Err(Refusal::LoginFailed(_)) => Err(Refusal::malformed("the current password is wrong")),
        Err(refusal) => Err(refusal),
    }
}
