//! `login`: exchanges a role ID and a secret ID for a token.
//!
//! Credentials are checked twice by the same rules: first against this thread's reader, so that invalid credentials
//! never block the writer, then in the command that consumes a use of the secret ID and creates the token. The second
//! check reads no rows if no role or secret ID changed in between, and neither does the next login with the same secret
//! ID.

use std::net::IpAddr;
use std::sync::Arc;

use keyward_api::directory::LoginKey;
use keyward_api::error::Code;
use keyward_core::error::Message;
use keyward_core::error::Refusal;
use keyward_core::identity::token::Token;
use keyward_core::metrics::Cache;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::login::{Claim, LoginIdentity, Logins, Settings, causes, lockout};
use keyward_core::pipeline::subject::auth_mount_name;
use keyward_core::rows::{Applied, Rows};
use keyward_core::tables::mounts::Mount;
use keyward_model::{Id, Secret, SecretBytes, Table, Timestamp};
use keyward_state::Draft;
use keyward_wire::fields::Field;
use keyward_wire::gotext;

use super::lifetime;
use super::role::Role;
use super::rows::{self, Key};
use super::secret_id::{LoginTimes, RotationPart, SecretId, UseOutcome, check_role_source};
use crate::logins::meta;

pub(super) const FIELDS: &[Field] = &[Field::text("role_id"), Field::text("secret_id")];

/// A shorter text is hardly a secret ID that has ended, so each try counts towards the lockout, as in Vault.
const PLAUSIBLE_BYTES_MIN: usize = 16;

/// The credentials that a client presents, and its address.
struct LoginRequest {
    role_id: String,
    /// May be empty if the role does not require one.
    secret_id: Secret<String>,
    source: IpAddr,
}

/// The authenticated role, and the secret ID if the role requires one.
type Authenticated = (Role, Option<(Key, SecretId)>);

/// Cached rows of verified credentials, valid for one table generation.
struct CachedLogin {
    generation: u64,
    found: Arc<Authenticated>,
}

pub(super) async fn login<'a>(context: &'a Context<'a>) -> Result<Claim<'a>, Refusal> {
    let text = |field| context.params.verbatim(field).map(|text| text.unwrap_or_default().trim().to_owned());
    let request = LoginRequest {
        role_id: text("role_id")?,
        secret_id: Secret::new(text("secret_id")?),
        source: context.request.source,
    };
    if request.role_id.is_empty() {
        return Err(Refusal::malformed("missing role_id"));
    }

    let mount = context.mount()?;
    let barrier = &context.worker.app.barrier;

    // Read the generation first, so that a concurrent change makes the result look stale, never falsely current.
    let generation = barrier.generations().of(Table::Credentials);
    let now = barrier.effective_now();
    let proof = async { check_cached(context, mount.id, &request, generation, now) };

    let secret_id = request.secret_id.expose().as_str();
    let possibly_ended = (secret_id.len() >= PLAUSIBLE_BYTES_MIN).then_some(secret_id);
    let found = lockout::guard_once(context, mount, &request.role_id, possibly_ended, proof).await?;

    let lineage = found.1.as_ref().map(|(_, secret)| secret.lineage.clone());
    let mut found = Some(found);
    Ok(Claim::new(move |draft| {
        let now = draft.now();
        let is_current = |found: &Arc<Authenticated>| {
            draft.is_unchanged_since(Table::Credentials, generation)
                && found.1.as_ref().is_none_or(|(_, secret)| !secret.is_expired(now))
        };
        let current = match found.take().filter(is_current) {
            Some(found) => found,
            None => Arc::new(check(context, draft, mount.id, &request, now)?),
        };

        // A limited use is taken in the command that creates the token, so two logins cannot share the last one.
        let (role, secret) = &*current;
        let staleness = &context.request.staleness;
        if let Some((key, secret)) = secret
            && (secret.uses != 0 || (!staleness.is_final() && lifetime::must_record_login(mount, role, secret, now)))
        {
            staleness.require_voters("a secret id with a single use, or a number of uses,")?;
            take_use(draft, mount.id, role.id, key, secret.clone())?;
        }

        Ok(login_identity(mount, role, secret.as_ref().map(|(_, secret)| secret), now))
    })
    .with_lineage(lineage.unwrap_or_default()))
}

/// Returns the role's current token settings for a renewal.
pub(super) fn renew(draft: &mut Draft<'_>, mount: &Mount, token: &Token, _: &Context<'_>) -> Result<Settings, Refusal> {
    let name = meta(token, "role_name").unwrap_or_default();
    let role = rows::role(draft, mount.id, name)?;
    let settings = |role: Role| role.token.with_policies_of(token);
    role.map(settings).ok_or_else(|| {
        Refusal::MalformedAs500(Message::coded(
            Code::ROLE_DELETED,
            format!("failed to renew entry: role {} does not exist during renewal", gotext::quote(name)),
        ))
    })
}

/// Runs [`check`] against this thread's reader, unless the credentials were verified in this generation and are still
/// valid. Invalid credentials always get the full check.
fn check_cached(
    context: &Context<'_>,
    mount: Id,
    request: &LoginRequest,
    generation: u64,
    now: Timestamp,
) -> Result<Arc<Authenticated>, Refusal> {
    let worker = context.worker;
    let mut rows = Applied::of(worker)?;
    let cache = &worker.app.state::<Logins>().verified;
    let role_id = request.role_id.as_bytes();
    let secret_id = request.secret_id.expose().as_bytes();

    // The length keeps two pairs of role ID and secret ID from giving the same text.
    let text = [b"approle login ", &mount.0[..], &role_id.len().to_be_bytes(), role_id, secret_id].concat();
    let hash = rows.keyring().token_hash(SecretBytes::new(text).expose());

    let (cached, cache_generation) = cache.get(&hash);
    if let Some(CachedLogin { generation: cached_generation, found }) =
        cached.as_deref().and_then(|cached| cached.downcast_ref())
        && *cached_generation == generation
        && let (role, Some((_, secret))) = &**found
        && !secret.is_expired(now)
        && secret.check_source(request.source).and_then(|()| check_role_source(role, request.source)).is_ok()
    {
        worker.metrics.count_lookup(Cache::SecretId, true);
        return Ok(Arc::clone(found));
    }

    worker.metrics.count_lookup(Cache::SecretId, false);
    let found = Arc::new(check(context, &mut rows, mount, request, now)?);

    // A secret ID with limited uses changes at each login.
    if let Some((_, SecretId { uses: 0, .. })) = &found.1 {
        let proven = CachedLogin { generation, found: Arc::clone(&found) };
        cache.put(hash, Arc::new(Box::new(proven)), cache_generation);
    }

    Ok(found)
}

/// Verifies the credentials. An unknown role ID takes as much work as a known one and gives the same error.
fn check(
    context: &Context<'_>,
    rows: &mut impl Rows,
    mount: Id,
    request: &LoginRequest,
    now: Timestamp,
) -> Result<Authenticated, Refusal> {
    let refusal = || Refusal::LoginFailed(Message::constant(Code::WRONG_SECRET_ID, "invalid role or secret ID"));
    let wrong = |cause: &str| causes::reject(context, refusal(), cause);
    let role = rows::role_by_id(rows, mount, &request.role_id)?;
    if role.is_none() {
        rows::dummy_lookup(rows, mount)?;
    }

    if let Some(role) = &role
        && !role.bind_secret_id
    {
        check_role_source(role, request.source)?;
        return Ok((role.clone(), None));
    }

    if request.secret_id.expose().is_empty() {
        return Err(Refusal::malformed_as(Code::MISSING_SECRET_ID, "missing secret_id"));
    }

    // The secret ID is looked up before an unknown role is refused, so that both take the same time.
    let key = rows::secret_id_key(rows.keyring(), role.as_ref(), request.secret_id.expose());
    let secret = rows::secret_id(rows, &key)?;
    let role = role.ok_or_else(|| wrong("no role has this role id"))?;
    let Some(secret) = secret else {
        count_as(context, &role)?;
        return Err(wrong("the role exists, but does not have this secret id, or no longer"));
    };
    if secret.is_expired(now) {
        count_as(context, &role)?;
        return Err(wrong("the secret id has expired"));
    }

    // Last, because these errors tell that the credentials are right.
    secret.check_source(request.source)?;
    check_role_source(&role, request.source)?;
    Ok((role, Some((key, secret))))
}

/// Counts the refusal under the role's name, so that `doctor` learns that a program still tries an ended secret ID.
fn count_as(context: &Context<'_>, role: &Role) -> Result<(), Refusal> {
    let name = LoginKey { method: auth_mount_name(context.mount()?), is_user: false, account: &role.name }.to_string();
    context.update_audit(|audit| {
        if let Some(login) = &mut audit.login {
            login.counted_as = Some(name.into());
        }
    });
    Ok(())
}

fn take_use(draft: &mut Draft<'_>, mount: Id, role: Id, key: &Key, mut secret: SecretId) -> Result<(), Refusal> {
    let now = draft.now();
    let first = secret.logins.map_or(now, |logins| logins.first);
    secret.logins = Some(LoginTimes { first, last: now });

    match secret.take_use(now) {
        UseOutcome::Unlimited | UseOutcome::Decremented => rows::put_secret_id(draft, mount, role, key, &secret)?,
        UseOutcome::Exhausted => rows::remove_secret_id(draft, mount, key, &secret)?,
    }
    Ok(())
}

fn login_identity(mount: &Mount, role: &Role, secret: Option<&SecretId>, now: Timestamp) -> LoginIdentity {
    let mut settings = role.token.clone();
    let mut metadata = secret.map(|secret| secret.metadata.clone()).unwrap_or_default();
    // A renewal finds its role under this key, so the secret ID's own metadata must not set it.
    metadata.insert("role_name".to_owned(), role.name.clone());

    if let Some(secret) = secret
        && !secret.token_bound_cidrs.is_empty()
    {
        settings.bound_cidrs.clone_from(&secret.token_bound_cidrs);
    }

    // As in Vault, a token outlasts a secret ID that merely expires, but not one that was replaced.
    if let Some(SecretId { rotation: Some(RotationPart::Old), expires: Some(end), .. }) = secret {
        settings.end_within(end.seconds() - now.seconds());
    }

    LoginIdentity {
        alias: role.role_id.clone(),
        display_name: mount.display_name(),
        metadata,
        settings,
        metadata_on_alias: true,
        ..LoginIdentity::default()
    }
}
