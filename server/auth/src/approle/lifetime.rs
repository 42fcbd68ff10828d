//! Finds out until when a role's programs can log in, and ends the secret IDs and tokens that a rotation replaces.
//!
//! Nothing here checks a right. Every function fails if the server is sealed, or a row cannot be read.

use std::cmp::Reverse;

use keyward_api::deadlines::SHORT_LIFE_S;
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::records::AliasName;
use keyward_core::identity::subjects::rows as subjects;
use keyward_core::identity::token::Token;
use keyward_core::identity::{lease_orders, origins};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::login::settings::Kind;
use keyward_core::rows::Applied;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::blocks::Block;
use keyward_core::tables::mounts::Mount;
use keyward_model::{Id, OrderBy as _, Timestamp};
use keyward_state::Draft;
use serde_json::{Value, json};

use super::role::Role;
use super::rows;
use super::secret_id::{RotationPart, SecretId};
use crate::logins;

/// Logins are recorded only this often, because each record empties the cache of verified logins.
const RECORD_INTERVAL_S: i64 = 3600;
/// An old secret ID without a login for this long has given way to its replacement, even if both were in use at first.
const IDLE_S: i64 = 2 * 86_400;

/// The valid secret IDs of a role, taken together.
#[derive(Debug, Default)]
pub struct Summary {
    /// Their number.
    pub count: usize,
    /// The end of the one that lasts longest; `None` if it has none.
    pub last_end: Option<Timestamp>,
    /// The first end of a long-lived one that a program still uses.
    pub next_stop: Option<Stop>,
    /// Whether the role has logged in, and has no valid secret ID left.
    pub has_stopped: bool,
    /// Whether the role's own settings make secret IDs that last for days, and then end.
    pub has_long_ttl: bool,
    /// Whether its logins get batch tokens, which no rotation can end.
    pub has_batch_tokens: bool,
    /// The parameters that give a new one the networks and the metadata of the newest, also if that has ended.
    pub restrictions: Option<Value>,
    /// The `until` that the newest was given, also if it has ended.
    pub chosen_end: Option<Timestamp>,
    /// The end that a replacement must keep. One that the role's own settings give does not count.
    pub own_end: Option<Timestamp>,
    /// The life of each.
    pub uses: Vec<Use>,
}

/// The life of one secret ID.
#[derive(Debug)]
pub struct Use {
    /// The time at which it was made.
    pub created: Timestamp,
    /// Its end.
    pub end: Option<Timestamp>,
    /// Its last recorded login.
    pub last_login: Option<Timestamp>,
}

/// The end of a secret ID that is in use.
#[derive(Debug)]
pub struct Stop {
    /// The time. It has passed if the replacement has not logged in since.
    pub at: Timestamp,
    /// The seconds from its creation until then.
    pub lifetime_s: i64,
    /// Whether a rotation has already made its replacement.
    pub is_replaced: bool,
}

/// Whether an AppRole's mount has this role, and its logins need a secret ID.
pub fn needs_secret_id(worker: &Worker, mount: &Mount, name: &str) -> Result<bool, Refusal> {
    Ok(rows::role(&mut Applied::of(worker)?, mount.id, name)?.is_some_and(|role| role.bind_secret_id))
}

/// `None` unless the mount is an AppRole's, and has this role, which needs a secret ID.
pub fn summary(worker: &Worker, mount: &Mount, name: &str) -> Result<Option<Summary>, Refusal> {
    if mount.kind != super::ENGINE.kind {
        return Ok(None);
    }
    let mut state = Applied::of(worker)?;
    let Some(role) = rows::role(&mut state, mount.id, name)?.filter(|role| role.bind_secret_id) else {
        return Ok(None);
    };

    let mut valid = rows::secret_ids(worker, role.id)?;
    let mut newest = role.newest.as_deref();
    if let Some(blocks) = &worker.tables()?.blocks {
        valid.retain(|secret| !blocks.cover(&secret.lineage, secret.created));
        // A blocked maker may have chosen the limits. A block of the secret ID itself says nothing against them.
        newest = newest.filter(|it| it.lineage.split_last().is_none_or(|(_, maker)| !blocks.cover(maker, it.created)));
    }
    valid.order_by_key(|secret| Reverse((secret.expires.unwrap_or(Timestamp::MAX), secret.created)));

    // Only a login gives an alias its metadata.
    let alias = subjects::alias_at(&mut state, &AliasName::at(mount, &role.role_id))?;
    let has_logged_in = alias.is_some_and(|alias| !alias.metadata.is_empty());
    let now = worker.app.barrier.effective_now();

    let chosen_end = newest
        .filter(|secret| secret.rotation == Some(RotationPart::New) && role.secret_id_ttl_s == 0)
        .and_then(|secret| secret.expires);
    let present = valid.iter().find(|secret| secret.rotation != Some(RotationPart::Old));
    let use_of = |secret: &SecretId| Use {
        created: secret.created,
        end: secret.expires,
        last_login: secret.logins.map(|logins| logins.last),
    };

    Ok(Some(Summary {
        count: valid.len(),
        last_end: valid.first().and_then(|secret| secret.expires),
        next_stop: if has_logged_in { next_stop(mount, &role, &valid, now) } else { None },
        has_stopped: has_logged_in && valid.is_empty(),
        has_long_ttl: role.secret_id_ttl_s > SHORT_LIFE_S && role.secret_id_uses == 0,
        has_batch_tokens: has_batch_tokens(mount, &role),
        restrictions: valid.iter().max_by_key(|secret| secret.created).or(newest).map(restrictions),
        chosen_end,
        own_end: present.map_or(chosen_end, |secret| own_end(mount, &role, secret)),
        uses: valid.iter().map(use_of).collect(),
    }))
}

/// Whether an AppRole of this mount has this role ID.
pub fn has_role_id(worker: &Worker, mount: &Mount, role_id: &str) -> Result<bool, Refusal> {
    Ok(rows::role_by_id(&mut Applied::of(worker)?, mount.id, role_id)?.is_some())
}

/// In one command, ends the secret ID with the accessor `new` by `until`, and all others of its role by `others_until`.
/// It extends none. Returns the end of the new one.
pub async fn replace(
    context: &Context<'_>,
    mount: &Mount,
    new: &str,
    until: Option<Timestamp>,
    others_until: Timestamp,
) -> Result<Option<Timestamp>, Refusal> {
    let (_, role) = rows::by_accessor(&mut Applied::of(context.worker)?, mount.id, new)?.ok_or(Refusal::Absent)?;
    let accessors = rows::accessors(context.worker, role).await?;

    context
        .write(|draft| {
            let mut new_end = None;
            let mut old_end: Option<Timestamp> = None;
            let others = accessors.iter().map(String::as_str).filter(|accessor| *accessor != new);
            for accessor in others.chain([new]) {
                let Some((key, _)) = rows::by_accessor(draft, mount.id, accessor)? else { continue };
                let Some(mut secret) = rows::secret_id(draft, &key)? else { continue };

                if accessor == new {
                    shorten(&mut secret, RotationPart::New, until);
                    // Without a valid predecessor, the programs have stopped already.
                    secret.predecessor_end = old_end.or(Some(draft.now()));
                    new_end = secret.expires;
                    rows::note_limits(draft, mount.id, role, &secret)?;
                } else {
                    shorten(&mut secret, RotationPart::Old, Some(others_until));
                    old_end = old_end.max(secret.expires);
                }

                if secret.is_expired(draft.now()) {
                    rows::remove_secret_id(draft, mount.id, &key, &secret)?;
                } else {
                    rows::put_secret_id(draft, mount.id, role, &key, &secret)?;
                }
            }

            Ok(new_end)
        })
        .await
}

/// Lets the tokens that the role with this role ID has issued so far end by `end`. Call it after [`replace`], from
/// which on a login with a replaced secret ID limits its token itself.
pub async fn end_tokens(context: &Context<'_>, mount: &Mount, role_id: &str, end: Timestamp) -> Result<(), Refusal> {
    let is_own = |token: &Token| token.login.as_ref().is_some_and(|login| login.alias == role_id);
    logins::end_tokens(context, mount, end, &is_own).await
}

/// Ends the batch tokens that the role with this role ID has issued so far, and the leases of its entity.
pub async fn end_batch_tokens(
    context: &Context<'_>,
    mount: &Mount,
    role_id: &str,
    entity: Option<Id>,
) -> Result<(), Refusal> {
    let alias = origins::of_alias(mount.id, role_id);
    let end = |draft: &mut Draft<'_>| {
        // No credential is as old as this block, but a batch token must name the lift of each block of its alias.
        let lift = Some(Id::random(draft.entropy()));
        Block { ids: vec![alias], issued_before: Some(Timestamp(1)), lift, ..Block::default() }.put(draft, alias)?;
        lease_orders::revoke_selected(draft, lease_orders::Selector::Entities(Vec::from_iter(entity)))
    };
    context.write_step(end).await
}

/// Whether a login at `now` changes what is known about the use of a secret ID.
pub(super) fn must_record_login(mount: &Mount, role: &Role, secret: &SecretId, now: Timestamp) -> bool {
    // A login for a batch token writes nothing, so that a read replica can serve it alone.
    if has_batch_tokens(mount, role) {
        return false;
    }
    let Some(logins) = secret.logins else { return true };

    logins.last.plus_seconds(RECORD_INTERVAL_S) <= now || secret.rotation == Some(RotationPart::Old)
}

/// Whether every release records the first login with a secret ID, so that one without a record is unused.
fn records_logins(mount: &Mount, role: &Role, secret: &SecretId) -> bool {
    !has_batch_tokens(mount, role) && (secret.rotation.is_some() || lifetime_s(secret) > SHORT_LIFE_S)
}

fn has_batch_tokens(mount: &Mount, role: &Role) -> bool {
    role.token.kind.resolve(mount.token_type.as_deref()) == Kind::Batch
}

/// The end of a secret ID, unless it has that from its role.
fn own_end(mount: &Mount, role: &Role, secret: &SecretId) -> Option<Timestamp> {
    let is_shortened =
        secret.rotation == Some(RotationPart::New) && lifetime_s(secret) < role.secret_id_ttl_s.min(mount.max_lease());
    secret.expires.filter(|_| role.secret_id_ttl_s == 0 || is_shortened)
}

/// `valid` starts with the one that lasts longest. Each counts as in use until a longer one has come into use after
/// its own last login, so that a replacement which nobody deployed hides nothing.
fn next_stop(mount: &Mount, role: &Role, valid: &[SecretId], now: Timestamp) -> Option<Stop> {
    // The warning must not end at the moment when the program stops.
    let is_undeployed = |secret: &SecretId| {
        secret.predecessor_end.is_some() && secret.logins.is_none() && records_logins(mount, role, secret)
    };
    if valid.iter().all(is_undeployed)
        && let Some(end) = valid.iter().filter_map(|secret| secret.predecessor_end).min()
    {
        return Some(Stop { at: end.min(now), lifetime_s: 0, is_replaced: true });
    }

    let mut stop = None;
    let mut successor_since = None;

    for secret in valid {
        let is_unspent = secret.uses > 0 && secret.updated == secret.created;
        if is_unspent {
            continue;
        }

        let last_login = secret.logins.map(|logins| logins.last);
        let is_replaced = secret.rotation == Some(RotationPart::Old);
        let is_idle = is_replaced && last_login.is_some_and(|last| last.plus_seconds(IDLE_S) < now);
        let has_given_way = successor_since.is_some() && (is_idle || successor_since > last_login);
        let lifetime_s = lifetime_s(secret);
        if !has_given_way && (is_replaced || lifetime_s > SHORT_LIFE_S) {
            stop = secret.expires.map(|at| Stop { at, lifetime_s, is_replaced });
        }

        let first_login = if records_logins(mount, role, secret) {
            secret.logins.map(|logins| logins.first)
        } else {
            Some(secret.created)
        };
        successor_since = successor_since.max(first_login);
    }
    stop
}

/// 0 without an end.
fn lifetime_s(secret: &SecretId) -> i64 {
    secret.expires.map_or(0, |end| end.seconds() - secret.created.seconds())
}

fn shorten(secret: &mut SecretId, part: RotationPart, until: Option<Timestamp>) {
    secret.rotation = Some(part);
    secret.expires = secret.expires.into_iter().chain(until).min();
    secret.ttl_s = lifetime_s(secret);
}

fn restrictions(secret: &SecretId) -> Value {
    json!({
        "cidr_list": secret.cidr_list,
        "token_bound_cidrs": secret.token_bound_cidrs,
        "metadata": json!(secret.metadata).to_string(),
    })
}
