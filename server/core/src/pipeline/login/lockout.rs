//! Locks against guessed credentials.
//!
//! Wrong credentials are counted by mount, name and source, whether there is such a name or not. Enough of them lock the name
//! for that source, the right credentials included. WHY by source: otherwise anybody could lock somebody else out.
//!
//! The counts are in the memory of the leader, where log-ins run. A new leader begins without any.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::ops::Bound;
use std::sync::{Mutex, MutexGuard, PoisonError};

use keyward_crypto::Keyring;
use keyward_model::{Id, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::audit::record::Principal;
use crate::audit::references;
use crate::error::Refusal;
use crate::pipeline::context::Context;
use crate::pipeline::login::Logins;
use crate::tables::mounts::Mount;

/// Names that are counted at once, of all sources together. Above it, one that is counted makes room.
pub const FAILING_NAMES_MAX: usize = 1 << 17;
/// Bytes of a locked name that are kept to show it.
const SHOWN_BYTES_MAX: usize = 256;

/// The names that wrong credentials came for.
#[derive(Debug, Default)]
pub struct Failures(Mutex<BTreeMap<Key, Count>>);

/// WHY the source first: where room is needed, the neighbour makes it, and that is most likely another name of the same source.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Key {
    source: Ipv6Addr,
    name: Id,
}

#[derive(Debug)]
struct Count {
    mount: Id,
    wrong: u32,
    /// When neither count nor lock matter any more.
    over: Timestamp,
    /// The name, once it is locked.
    locked: Option<Box<str>>,
}

/// A name that is locked.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Locked {
    /// The mount of the log-in method.
    pub mount: Id,
    /// The name, cut where it is very long.
    pub name: String,
}

/// Finds out whether credentials for `name` are right, unless it is locked. [`Refusal::LoginFailed`] counts as wrong ones, a
/// success makes up for those before. Other refusals, of bad input for instance, do not count.
///
/// # Errors
/// What `proof` refuses; the name is locked.
pub async fn guard<T>(
    context: &Context<'_>,
    name: &str,
    proof: impl Future<Output = Result<T, Refusal>>,
) -> Result<T, Refusal> {
    check(context, name)?;
    let outcome = proof.await;
    let (mount, key) = (context.mount()?, key_of(context, name)?);
    let failures = &context.worker.app.state::<Logins>().failures;
    match &outcome {
        Ok(_) => failures.forget(key),
        Err(Refusal::LoginFailed(_)) => failures.note(mount, key, name, context.worker.app.barrier.now()),
        Err(_) => {}
    }
    outcome
}

/// That a name is not locked. For a proof that has to wait: none should wait in vain. The record names the caller from now on.
///
/// # Errors
/// [`Refusal::Forbidden`], with the text that clients know.
pub fn check(context: &Context<'_>, name: &str) -> Result<(), Refusal> {
    let mount = context.mount()?;
    let place = mount.path.strip_prefix("auth/").unwrap_or(&mount.path);
    let reference = references::reference(&*context.keys()?, references::LOGINS, place, name);
    super::note_caller(context, Principal::Alias(reference));
    let now = context.worker.app.barrier.now();
    let is_locked = context.worker.app.state::<Logins>().failures.is_locked(mount, key_of(context, name)?, now);
    if is_locked { Err(Refusal::Forbidden("permission denied".into())) } else { Ok(()) }
}

/// Where the requests of one party come from: an address, or a network of IPv6, since everybody has one.
pub fn party(source: IpAddr) -> Ipv6Addr {
    match source.to_canonical() {
        IpAddr::V4(address) => address.to_ipv6_mapped(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64),
    }
}

fn key_of(context: &Context<'_>, name: &str) -> Result<Key, Refusal> {
    let name = digest(&*context.keys()?, context.mount()?.id, name);
    Ok(Key { source: party(context.request.source), name })
}

fn digest(keyring: &Keyring, mount: Id, name: &str) -> Id {
    keyring.names().folder(mount, name.as_bytes())
}

impl Failures {
    /// Whether no failed login is counted.
    pub fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Key, Count>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_locked(&self, mount: &Mount, key: Key, now: Timestamp) -> bool {
        let is_on = mount.lockout.as_ref().is_none_or(|rules| !rules.disabled);
        is_on && self.lock().get(&key).is_some_and(|count| count.locked.is_some() && now < count.over)
    }

    fn forget(&self, key: Key) {
        self.lock().remove(&key);
    }

    fn note(&self, mount: &Mount, key: Key, name: &str, now: Timestamp) {
        let rules = mount.lockout.clone().unwrap_or_default();
        if rules.disabled {
            return;
        }
        let mut counts = self.lock();
        if counts.len() >= FAILING_NAMES_MAX && !counts.contains_key(&key) {
            make_room(&mut counts, key);
        }
        let count = counts.entry(key).or_insert(Count { mount: mount.id, wrong: 0, over: now, locked: None });
        // One that was locked begins anew, too.
        count.wrong = if now >= count.over { 1 } else { count.wrong.saturating_add(1) };
        let is_locked = count.wrong >= rules.threshold;
        count.over = now.plus_seconds(if is_locked { rules.duration_s } else { rules.reset_s });
        count.locked = is_locked.then(|| name[..name.floor_char_boundary(SHOWN_BYTES_MAX)].into());
    }

    /// What is locked, each once, in order.
    pub fn locked(&self, now: Timestamp) -> Vec<Locked> {
        let counts = self.lock();
        let locked = counts.values().filter(|count| now < count.over);
        let locked =
            locked.filter_map(|count| Some(Locked { mount: count.mount, name: count.locked.as_deref()?.into() }));
        let mut locked: Vec<Locked> = locked.collect();
        drop(counts);
        locked.sort_unstable();
        locked.dedup();
        locked
    }

    /// Forgets what came for a name of a mount, from everywhere.
    pub fn unlock(&self, keyring: &Keyring, mount: Id, name: &str) {
        let digest = digest(keyring, mount, name);
        self.lock().retain(|key, _| key.name != digest);
    }
}

/// Takes away the next one in order, from the beginning again after the last.
fn make_room(counts: &mut BTreeMap<Key, Count>, key: Key) {
    let next = counts.range((Bound::Excluded(key), Bound::Unbounded)).next().map(|(next, _)| *next);
    if let Some(next) = next.or_else(|| counts.keys().next().copied()) {
        counts.remove(&next);
    }
}

#[cfg(test)]
mod tests;
