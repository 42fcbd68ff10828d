//! Mounts whose secrets stand elsewhere: how a mount is told where, and what is kept of that.

use std::any::Any;
use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, PoisonError, RwLock};

use keyward_crypto::Keyring;
use keyward_model::{Id, SecretBytes, Table};
use keyward_state::tree::Tree;
use keyward_state::{Columns, Draft};
use serde_json::Value;

use crate::error::Refusal;
use crate::formats;
use crate::pipeline::context::Context;
use crate::pipeline::provider::ProviderOf;
use crate::request::Reply;
use crate::runtime::app::App;
use crate::runtime::state::NodeState;
use crate::runtime::worker::Worker;
use crate::tables::mounts::{Mount, MountTable};

/// The format of the data in which such mounts can be kept.
const FORMAT: u32 = 4;

/// Part of the declaration of an engine whose secrets stand elsewhere.
pub struct Elsewhere {
    /// Who keeps them: the type that a mount of it is enabled with, and how records call it.
    pub name: &'static str,
    /// How the URIs of its secrets begin, without `://`.
    pub scheme: &'static str,
    /// Who keeps them, also where they have no URIs and so no [`provider`](crate::pipeline::endpoint::Engine::provider).
    pub provider: ProviderOf,
    /// Finds out whether the settings in a request work.
    pub settle: Settle,
    /// What is told of the settings of a mount, and how the store is: never a credential.
    pub show: Show,
}

/// Finds out whether settings work: the member `store` of a request, a JSON object. What it does not say stays as it is at
/// `mount`, if that is there already.
pub type Settle = for<'a> fn(&'a Context<'a>, mount: Option<&'a Arc<Mount>>, store: &'a str) -> Reply<'a, Settled>;
/// Tells of the settings of a mount.
pub type Show = for<'a> fn(&'a Context<'a>, &'a Arc<Mount>) -> Reply<'a, Value>;

/// Settings that work.
#[derive(Debug)]
pub struct Settled {
    /// The engine that answers below the mount, by its name in the rows of mounts.
    pub kind: &'static str,
    /// The version of KV that clients see there.
    pub version: &'static str,
    /// What the engine reads again with [`settings`].
    pub settings: SecretBytes,
}

impl Settled {
    /// Writes the settings below their mount, which is written after that.
    ///
    /// # Errors
    /// A member runs a release that does not know such mounts; a row cannot be read.
    pub fn put(&self, draft: &mut Draft<'_>, mount: &mut Mount) -> Result<(), Refusal> {
        formats::demand(draft, FORMAT)?;
        mount.kind = self.kind.into();
        mount.options.get_or_insert_default().insert("version".into(), self.version.into());
        mount.told += 1;
        Ok(draft.put(Table::Entries, &key(draft.keyring(), mount.id), Columns::default(), self.settings.expose())?)
    }
}

/// The settings of a mount.
///
/// # Errors
/// Sealed; there are none, or they cannot be read.
pub fn settings(worker: &Worker, mount: &Mount) -> Result<SecretBytes, Refusal> {
    let barrier = &worker.app.barrier;
    let found = barrier.read(worker.reader(), Table::Entries, &key(&*barrier.keyring()?, mount.id))?;
    found.map(|opened| opened.body).ok_or_else(|| Refusal::internal("a mount does not know where its secrets stand"))
}

/// Forgets the settings of a mount whose secrets stand here by now.
///
/// # Errors
/// The row cannot be read.
pub fn forget(draft: &mut Draft<'_>, mount: Id) -> Result<(), Refusal> {
    let key = key(draft.keyring(), mount);
    Ok(draft.remove(Table::Entries, &key)?)
}

/// Their row: an entry below the mount that goes with it, under the name that no secret has.
fn key(keyring: &Keyring, mount: Id) -> Vec<u8> {
    Tree { mount, leaves: Table::Entries }.key(keyring, "")
}

/// What engines keep of such mounts, for all threads: connections, a log-in. It goes with the keys.
#[derive(Default)]
pub struct Kept {
    mounts: RwLock<HashMap<Id, OfMount>>,
    /// How many of the stores did not answer when they were last asked.
    pub failing: Arc<AtomicU64>,
}

/// What is kept of one mount, and how often that was told where its secrets stand.
type OfMount = (u64, Arc<dyn Any + Send + Sync>);

impl Kept {
    /// What is kept of a mount, made of its settings if they are new.
    ///
    /// # Errors
    /// As `make`.
    pub fn get<T: Send + Sync + 'static>(
        &self,
        worker: &Worker,
        mount: &Mount,
        make: impl FnOnce(SecretBytes) -> Result<T, Refusal>,
    ) -> Result<Arc<T>, Refusal> {
        let known = self.mounts.read().unwrap_or_else(PoisonError::into_inner).get(&mount.id).cloned();
        if let Some(kept) = known.filter(|known| known.0 == mount.told).and_then(|known| known.1.downcast().ok()) {
            return Ok(kept);
        }
        let made = Arc::new(make(settings(worker, mount)?)?);
        let mounts = Arc::clone(&worker.tables()?.mounts);
        let mut all = self.mounts.write().unwrap_or_else(PoisonError::into_inner);
        all.retain(|id, _| mounts.iter().any(|mount| mount.id == *id));
        if let Some((_, other)) = all.get(&mount.id).filter(|known| known.0 == mount.told) {
            return Arc::clone(other)
                .downcast()
                .map_err(|_| Refusal::internal("two engines keep something of one mount"));
        }
        if !worker.app.barrier.is_sealed() {
            all.insert(mount.id, (mount.told, Arc::clone(&made) as Arc<dyn Any + Send + Sync>));
        }
        Ok(made)
    }

    /// Lets go of what is kept of mounts whose secrets do not stand elsewhere any more.
    pub fn keep_only(&self, mounts: &MountTable) {
        let is_elsewhere = |id: &Id| mounts.iter().any(|mount| mount.id == *id && mount.external_store().is_some());
        self.mounts.write().unwrap_or_else(PoisonError::into_inner).retain(|id, _| is_elsewhere(id));
    }

    /// Lets go of everything.
    pub fn clear(&self) {
        self.mounts.write().unwrap_or_else(PoisonError::into_inner).clear();
    }
}

impl fmt::Debug for Elsewhere {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Elsewhere").field("name", &self.name).finish_non_exhaustive()
    }
}

impl fmt::Debug for Kept {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Kept").finish_non_exhaustive()
    }
}

impl NodeState for Kept {
    fn new(_: &App) -> Self {
        Self::default()
    }

    fn on_seal(&self) {
        self.clear();
    }
}
