//! `login/<name>`: exchanges a username and a password for a token.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use keyward_api::error::Code;
use keyward_core::error::Message;
use keyward_core::error::Refusal;
use keyward_core::identity::token::Token;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::login::hash_limiter::HashPermit;
use keyward_core::pipeline::login::{
    Claim, FAILURE_DURATION_MIN, LoginIdentity, Logins, Settings, causes, hash_limiter, is_valid_name, lockout,
};
use keyward_core::tables::mounts::Mount;
use keyward_crypto::PasswordHash;
use keyward_model::{SecretBytes, SeededEntropy};
use keyward_state::Draft;
use keyward_wire::fields::Field;

use super::fallback;
use super::user::{self, PASSWORD_BYTES_MAX};
use crate::logins::not_renewed;

pub(super) const FIELDS: &[Field] = &[Field::captured("username"), Field::text("password")];
/// The error for any invalid credentials, so that usernames cannot be enumerated.
const INVALID_CREDENTIALS: Refusal =
    Refusal::LoginFailed(Message::constant(Code::WRONG_PASSWORD, "invalid username or password"));

/// Verified in place of an unknown user's hash, so that the work is the same.
static DUMMY_HASH: LazyLock<PasswordHash> =
    LazyLock::new(|| PasswordHash::of(&SecretBytes::new(vec![0]), &SeededEntropy::new(0)));

/// A verified password.
pub(super) struct VerifiedPassword {
    pub(super) hash: PasswordHash,
    /// A new hash of the password, if the stored one uses an outdated scheme.
    rehashed: Option<PasswordHash>,
}

pub(super) async fn login<'a>(context: &'a Context<'a>, name: &str) -> Result<Claim<'a>, Refusal> {
    // A password can be guessed, and only the leader knows all failures.
    context.request.staleness.prefer_leader()?;

    if !is_valid_name(name) {
        return Err(Refusal::UNSUPPORTED_PATH_BARE);
    }
    let password = user::password_param(context.params)?.ok_or(Refusal::malformed("missing password"))?;

    // Replace an overlong password with the empty one: no user can have either.
    let is_short = password.expose().len() <= PASSWORD_BYTES_MAX;
    let password = if is_short { password } else { SecretBytes::new(Vec::new()) };
    let mount = context.mount()?;
    let name = name.to_ascii_lowercase();

    // Before the permit, so that guesses at a locked name take no time from other logins.
    lockout::check(context, &name)?;
    let permit = context.worker.app.state::<Logins>().hash_limiter.acquire(context.request.source).await?;

    // Start the minimum delay only now, since the wait for the hash permit may have been long. Imported hashes take a
    // different time to verify, which would reveal that the user exists.
    let earliest = tokio::time::sleep(FAILURE_DURATION_MIN);
    let verified = lockout::guard(context, &name, verify_password(context, &permit, mount, &name, password)).await;
    drop(permit); // only after a failure is counted, or the next attempt could exceed the limit
    if verified.is_err() {
        earliest.await;
    }

    let verified = verified?;
    Ok(Claim::new(move |draft| {
        // The hash was verified outside the command, so the user is read again.
        let mut user = user::get(draft, mount.id, &name)?.ok_or(INVALID_CREDENTIALS)?;
        if user.password() != verified.hash {
            // Changed by the user, or rehashed by a concurrent login.
            return Err(Refusal::unavailable("the password changed during the login; try again"));
        }

        // Only after the password, because this error tells that the user exists.
        if !user.token.allows_source(context.request.source) {
            return Err(causes::deny(context, "the address is not in token_bound_cidrs"));
        }

        if let Some(rehashed) = &verified.rehashed {
            user.rehash(rehashed);
            user::put(draft, mount.id, &name, &user)?;
        }

        if user.is_fallback {
            fallback::limit(context, draft, &name, &mut user)?;
        }
        Ok(login_identity(mount, &name, user.token))
    }))
}

pub(super) async fn verify_password(
    context: &Context<'_>,
    permit: &HashPermit,
    mount: &Mount,
    name: &str,
    password: SecretBytes,
) -> Result<VerifiedPassword, Refusal> {
    let app = Arc::clone(&context.worker.app);
    let user = user::find(context.worker, mount.id, name)?;

    // The name stays out of the log: it may be a password in the wrong field.
    let cause = match &user {
        None => "there is no such user",
        Some(user) if !user.has_password() => "the user has no password: an invitation sets one",
        Some(_) => "the password is wrong",
    };

    let verified = hash_limiter::run(permit, move || {
        let dummy = &*DUMMY_HASH; // initialised on any first login, or the first unknown name would take longer
        let hash = user.filter(user::User::has_password).map(|user| user.password());
        let is_right = hash.as_ref().unwrap_or(dummy).verify(&password);
        if !is_right {
            return None;
        }

        // The password of the dummy is no secret, and logs nobody in.
        let hash = hash?;
        let rehashed = if hash.is_current() { None } else { Some(PasswordHash::of(&password, app.barrier.entropy())) };
        Some(VerifiedPassword { hash, rehashed })
    });
    verified.await?.ok_or_else(|| causes::reject(context, INVALID_CREDENTIALS, cause))
}

/// Returns the user's current token settings for a renewal.
pub(super) fn renew(draft: &mut Draft<'_>, mount: &Mount, token: &Token, _: &Context<'_>) -> Result<Settings, Refusal> {
    let name = token.login.as_ref().map(|login| login.alias.as_str()).unwrap_or_default();
    let user = user::get(draft, mount.id, name)?;
    Ok(user.ok_or_else(|| not_renewed("the user does not exist any more"))?.token)
}

fn login_identity(mount: &Mount, name: &str, settings: Settings) -> LoginIdentity {
    LoginIdentity {
        alias: name.to_owned(),
        display_name: format!("{}-{name}", mount.display_name()),
        metadata: BTreeMap::from([("username".to_owned(), name.to_owned())]),
        settings,
        ..LoginIdentity::default()
    }
}
