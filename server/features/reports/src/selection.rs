//! The secrets that a caller has asked for and may see. Every row and total of a report passes through here.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use keyward_core::authorization::secret::Authorizer;
use keyward_core::error::Refusal;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_kv::SecretRecord;
use keyward_model::{Id, Timestamp};
use keyward_policy::Operation;
use keyward_rotation::schedules;
use keyward_secrets::store::{Fetched, SecretStore, Unexamined, Visibility, canonical_folder};
use keyward_usage::{Name, Query, Subjects};

use crate::walk::Stored;

/// Secrets that a report examines before it lets other requests run.
pub(crate) const BATCH: usize = 128;

pub(crate) struct Selection<'a> {
    pub(crate) caller: Authorizer<'a>,
    pub(crate) worker: &'a Worker,
    pub(crate) now: Timestamp,
    pub(crate) since: Option<Timestamp>,
    pub(crate) owner: Option<&'a str>,
    /// The selected mounts in which the caller may have a right.
    pub(crate) mounts: Vec<Arc<Mount>>,
    /// The mounts that would be selected, but are limited to other regions.
    pub(crate) elsewhere: Vec<Arc<Mount>>,
    /// The prefix below its mount, if there is a prefix. Without a slash at its end, it names a secret, too.
    pub(crate) below: Option<String>,
    /// Whether there is a prefix, and it selects no mount.
    pub(crate) is_unmatched: bool,
    /// Whether the report includes requests that name no secret.
    pub(crate) has_routes: bool,
    /// Whether it includes secrets that no policy can decide about, because their mount or their name is gone.
    pub(crate) has_orphans: bool,
    /// Whether a filter or the caller's rights may leave secrets out.
    pub(crate) is_partial: bool,
    /// The number of secrets that were admitted.
    pub(crate) checked: Cell<u64>,
    /// The number of those that have no deadline, because they are resources without a schedule.
    pub(crate) unscheduled: Cell<u64>,
    /// The secrets of external stores that the report is working on.
    pub(crate) fetched: RefCell<Fetched>,
    pub(crate) unexamined: RefCell<Unexamined>,
    visibility: Visibility<'a>,
}

impl<'a> Selection<'a> {
    /// The selection of `caller` at the report with this route. A prefix that names no mount selects nothing, as one in
    /// a mount does where the caller has no right.
    pub(crate) fn new(
        caller: Authorizer<'a>,
        route: &str,
        since: Option<Timestamp>,
        prefix: Option<&str>,
        owner: Option<&'a str>,
    ) -> Result<Self, Refusal> {
        let worker = caller.worker();
        let tables = worker.tables()?;
        let rights = caller.rights()?;
        let named = prefix.and_then(|prefix| tables.mounts.resolve(prefix));
        let named = named.filter(|(_, below)| canonical_folder(below).is_some());
        if let Some((mount, below)) = named {
            let references = mount.references(&*worker.app.barrier.keyring()?, below, None);
            caller.audit().borrow_mut().set_secret(references);
        }

        // A token that may only read values sees nothing, and so must cause no scan.
        let has_access = |mount: &Mount| {
            let roles = mount.resources().filter(|_| !mount.has_resources()).map_or("", |it| it.folder(true));
            let family = if mount.has_uris() { "metadata/" } else { roles };
            rights.has_access_under(&[mount.path.as_str(), family].concat())
        };
        let is_selected = |mount: &&Arc<Mount>| {
            (mount.resources().is_some() || SecretStore::is_kv(mount))
                && (prefix.is_none() || named.is_some_and(|(named, _)| named.id == mount.id))
                && (rights.rule_evaluator().is_some() || has_access(mount))
        };

        let has_routes = prefix.is_none() && owner.is_none() && rights.allows(Operation::Read, route);
        let (mounts, elsewhere): (Vec<_>, Vec<_>) =
            tables.mounts.iter().filter(is_selected).cloned().partition(|mount| caller.serves(mount));
        let is_narrowed = prefix.is_some() || owner.is_some() || !elsewhere.is_empty();
        let is_unmatched = prefix.is_some() && mounts.is_empty() && elsewhere.is_empty();

        Ok(Self {
            caller,
            worker,
            now: worker.app.barrier.effective_now(),
            since,
            owner,
            mounts,
            elsewhere,
            below: named.map(|(_, below)| below.to_owned()),
            is_unmatched,
            has_routes,
            has_orphans: has_routes && rights.capabilities(route).iter().any(|name| ["sudo", "root"].contains(name)),
            is_partial: is_narrowed || !rights.policies().is_root(),
            checked: Cell::new(0),
            unscheduled: Cell::new(0),
            fetched: RefCell::default(),
            unexamined: RefCell::default(),
            visibility: Visibility::new(caller),
        })
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.mounts.is_empty() && !self.has_routes
    }

    /// The start of the period; the epoch if there is none.
    pub(crate) fn start(&self) -> Timestamp {
        self.since.unwrap_or(Timestamp(0))
    }

    /// The query for the counts of at least the selected secrets.
    pub(crate) fn query(&self, subjects: Subjects) -> Query {
        let within = self.mounts.first().zip(self.below.as_deref());
        // The counts name a role without its folder.
        let within =
            within.map(|(mount, below)| (mount.id, if mount.resources().is_some() { "" } else { below }.to_owned()));
        Query { since: self.start(), within, subjects }
    }

    /// Whether a secret of the walk has the selected owner, and the caller may see it.
    pub(crate) fn admits(&self, secret: Stored<'_>) -> Result<bool, Refusal> {
        let is_admitted = self.owner.is_none_or(|owner| secret.owner() == Some(owner))
            && self.may_see(secret.mount, secret.family(), secret.path)?;
        self.checked.set(self.checked.get() + u64::from(is_admitted));
        Ok(is_admitted)
    }

    /// The path with its mount of a secret that the counts name, if it is below the prefix and the caller may see it.
    /// `family` is the folder of a role, and ignored in other mounts.
    pub(crate) fn show(&self, name: &Name, family: &str) -> Result<Option<String>, Refusal> {
        let Some(mount) = self.mount(name.mount) else {
            let is_shown = self.has_orphans && self.worker.tables()?.mounts.by_id(name.mount).is_none();
            return Ok(is_shown.then(|| [name.mount_path(), family, name.path()].concat()));
        };
        let family = if mount.resources().is_some() { family } else { "" };
        let is_shown = self.covers(family, name.path()) && self.may_see(mount, family, name.path())?;
        Ok(is_shown.then(|| [&mount.path, family, name.path()].concat()))
    }

    /// The selected mount with this id.
    pub(crate) fn mount(&self, id: Id) -> Option<&Arc<Mount>> {
        self.mounts.iter().find(|mount| mount.id == id)
    }

    /// The record of a secret with the authors of its versions, if it is local or fetched, and the caller may see it.
    pub(crate) fn record(&self, mount: &Arc<Mount>, path: &str) -> Result<Option<SecretRecord>, Refusal> {
        let fetched = self.fetched.borrow();
        if !SecretStore::has_history(mount) || !fetched.knows(mount, path) {
            return Ok(None);
        }
        self.visibility.of(mount, path)?.map_or(Ok(None), |readable| fetched.record(&readable))
    }

    /// Whether an owner is selected, and the secret is not known to have it.
    pub(crate) fn has_other_owner(&self, mount: Id, path: &str) -> Result<bool, Refusal> {
        let Some(owner) = self.owner else { return Ok(false) };
        let record = self.mount(mount).map(|mount| self.record(mount, path)).transpose()?.flatten();
        Ok(record.as_ref().and_then(schedules::owner) != Some(owner))
    }

    /// Fetches those of these secrets that are in external stores, and that the report may show.
    pub(crate) async fn fetch(&self, secrets: impl Iterator<Item = (Id, &str)>) -> Result<(), Refusal> {
        let mut wanted = Vec::new();
        for (mount, path) in secrets {
            if let Some(mount) = self.mount(mount).filter(|it| !it.is_local() && SecretStore::has_history(it))
                && self.covers("", path)
                && self.may_see(mount, "", path)?
            {
                wanted.push((mount, path));
            }
        }

        // It is taken out, so that no borrow of the cell lasts across the wait.
        let mut fetched = self.fetched.take();
        fetched.add(self.worker, wanted, Timestamp::MAX).await;
        fetched.report(&mut self.unexamined.borrow_mut());
        self.fetched.replace(fetched);
        Ok(())
    }

    /// Whether a path in a selected mount is below the prefix.
    pub(crate) fn covers(&self, family: &str, path: &str) -> bool {
        self.below.as_deref().filter(|below| !below.is_empty()).is_none_or(|below| {
            let path = [family, path].concat();
            path.strip_prefix(below)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/') || below.ends_with('/'))
        })
    }

    pub(crate) fn may_see(&self, mount: &Arc<Mount>, family: &str, path: &str) -> Result<bool, Refusal> {
        if mount.resources().is_none() {
            return Ok(self.visibility.of(mount, path)?.is_some());
        }
        let rights = self.caller.rights()?;
        let folder = [&mount.path, family].concat();
        Ok(rights.allows(Operation::List, &folder) && rights.allows(Operation::Read, &(folder + path)))
    }
}
