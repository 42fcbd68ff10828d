//! `login/<name>`: exchanges a username and a password for a token.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use keyward_core::error::Refusal;
use keyward_core::identity::token::Token;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::login::turns::Turn;
use keyward_core::pipeline::login::{Claim, Logins, REFUSED_MIN, Settings, Who, is_name, lockout, turns};
use keyward_core::tables::mounts::Mount;
use keyward_crypto::PasswordHash;
use keyward_model::{SecretBytes, SeededEntropy};
use keyward_state::Draft;
use keyward_wire::fields::Field;

use super::user::{self, PASSWORD_BYTES_MAX};

const FIELDS: [Field; 2] = [Field::captured("username"), Field::text("password")];
/// The error for any invalid credentials, so that usernames cannot be enumerated.
const WRONG: Refusal = Refusal::LoginFailed("invalid username or password");

/// Verified in place of an unknown user's hash, so that the work is the same.
static NOBODY: LazyLock<PasswordHash> =
    LazyLock::new(|| PasswordHash::of(&SecretBytes::new(vec![0]), &SeededEntropy::new(0)));

/// A verified password.
struct Proven {
    by: PasswordHash,
    /// A new hash of the password, if the stored one uses an outdated scheme.
    anew: Option<PasswordHash>,
}

pub(super) async fn login<'a>(context: &'a Context<'a>, name: &str) -> Result<Claim<'a>, Refusal> {
    if !is_name(name) {
        return Err(Refusal::AbsentBecause("unsupported path".into()));
    }
    context.params.check(&FIELDS)?;
    let password = user::given(context.params)?.ok_or(Refusal::malformed("missing password"))?;
    // Replace an overlong password with the empty one: no user can have either.
    let is_short = password.expose().len() <= PASSWORD_BYTES_MAX;
    let password = if is_short { password } else { SecretBytes::new(Vec::new()) };
    let (mount, name) = (context.mount()?, name.to_ascii_lowercase());
    lockout::check(context, &name)?;
    let turn = context.worker.app.state::<Logins>().turns.take(context.request.source).await?;
    // Start the minimum delay only now, since the wait for the hash permit may have been long. Imported hashes take a
    // different time to verify, which would reveal that the user exists.
    let earliest = tokio::time::sleep(REFUSED_MIN);
    let proven = lockout::guard(context, &name, prove(context, &turn, &name, password)).await;
    drop(turn); // only after a failure is counted, or the next attempt could exceed the limit
    if proven.is_err() {
        earliest.await;
    }
    let proven = proven?;
    Ok(Claim::new(move |draft| {
        let mut user = user::get(draft, mount.id, &name)?.ok_or(WRONG)?;
        if user.password() != proven.by {
            // Changed by the user, or rehashed by a concurrent login.
            return Err(Refusal::Unavailable("the password changed during the login; try again".into()));
        }
        if !user.token.permit(context.request.source) {
            return Err(Refusal::Forbidden("permission denied".into()));
        }
        if let Some(anew) = &proven.anew {
            user.rehash(anew);
            user::put(draft, mount.id, &name, &user)?;
        }
        Ok(who(mount, &name, user.token))
    }))
}

async fn prove(context: &Context<'_>, turn: &Turn, name: &str, password: SecretBytes) -> Result<Proven, Refusal> {
    let app = Arc::clone(&context.worker.app);
    let user = user::find(context.worker, context.mount()?.id, name)?;
    let proven = turns::run(turn, move || {
        let nobody = &*NOBODY; // initialised on any first login, or the first unknown name would take longer
        let by = user.map(|user| user.password());
        let is_right = by.as_ref().unwrap_or(nobody).proves(&password);
        let by = by.filter(|_| is_right)?;
        let anew = (!by.is_current()).then(|| PasswordHash::of(&password, app.barrier.entropy()));
        Some(Proven { by, anew })
    });
    proven.await?.ok_or(WRONG)
}

/// Returns the user's current token settings for a renewal.
pub(super) fn renew(draft: &mut Draft<'_>, mount: &Mount, token: &Token, _: &Context<'_>) -> Result<Settings, Refusal> {
    let name = token.login.as_ref().map(|login| login.alias.as_str()).unwrap_or_default();
    let user = user::get(draft, mount.id, name)?;
    let gone = Refusal::MalformedList("failed to renew entry: the user does not exist any more".into());
    Ok(user.ok_or(gone)?.token)
}

fn who(mount: &Mount, name: &str, settings: Settings) -> Who {
    Who {
        alias: name.to_owned(),
        display_name: format!("{}-{name}", mount.display_name()),
        metadata: BTreeMap::from([("username".to_owned(), name.to_owned())]),
        settings,
        asserted: None,
        metadata_on_alias: false,
    }
}
