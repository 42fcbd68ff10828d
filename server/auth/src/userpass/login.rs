//! `login/<name>`: a name and a password become a token.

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
/// Said whatever is wrong: nobody learns which names there are.
const WRONG: Refusal = Refusal::LoginFailed("invalid username or password");

/// The hash that stands in for that of a user who does not exist, so that the work is the same.
static NOBODY: LazyLock<PasswordHash> =
    LazyLock::new(|| PasswordHash::of(&SecretBytes::new(vec![0]), &SeededEntropy::new(0)));

/// A password that is the user's.
struct Proven {
    by: PasswordHash,
    /// The same password as it is hashed today, where that is another way.
    anew: Option<PasswordHash>,
}

pub(super) async fn login<'a>(context: &'a Context<'a>, name: &str) -> Result<Claim<'a>, Refusal> {
    if !is_name(name) {
        return Err(Refusal::AbsentBecause("unsupported path".into()));
    }
    context.params.check(&FIELDS)?;
    let password = user::given(context.params)?.ok_or(Refusal::malformed("missing password"))?;
    // Nobody has one that is too long, and nobody has the empty one.
    let is_short = password.expose().len() <= PASSWORD_BYTES_MAX;
    let password = if is_short { password } else { SecretBytes::new(Vec::new()) };
    let (mount, name) = (context.mount()?, name.to_ascii_lowercase());
    lockout::check(context, &name)?;
    let turn = context.worker.app.state::<Logins>().turns.take(context.request.source).await?;
    // From now on, since the turn may have been long in coming: hashes that were made elsewhere take another time to prove than
    // ours, which would tell that there is such a user.
    let earliest = tokio::time::sleep(REFUSED_MIN);
    let proven = lockout::guard(context, &name, prove(context, &turn, &name, password)).await;
    drop(turn); // only when a wrong password is counted, or the next one would be one too many
    if proven.is_err() {
        earliest.await;
    }
    let proven = proven?;
    Ok(Claim::new(move |draft| {
        let mut user = user::get(draft, mount.id, &name)?.ok_or(WRONG)?;
        if user.password() != proven.by {
            // By its owner, or hashed anew by another log-in.
            return Err(Refusal::Unavailable("the password was changed in this moment; try again".into()));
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
        let nobody = &*NOBODY; // made with the first log-in of all, or the first unknown name would take longer
        let by = user.map(|user| user.password());
        let is_right = by.as_ref().unwrap_or(nobody).proves(&password);
        let by = by.filter(|_| is_right)?;
        let anew = (!by.is_current()).then(|| PasswordHash::of(&password, app.barrier.entropy()));
        Some(Proven { by, anew })
    });
    proven.await?.ok_or(WRONG)
}

/// What a token of the user may be by now.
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
