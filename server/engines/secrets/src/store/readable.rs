//! Decides whether a caller may read a secret in some way: also only with a purpose, a key or a version.
//!
//! Event streams and client reports name none of these, so the ones that policies and rules mention are tried.

use std::cell::OnceCell;
use std::sync::Arc;

use keyward_core::authorization::decision::variants::ReadVariant;
use keyward_core::authorization::secret::{Authorizer, ReadMetadata, VersionSelector};
use keyward_core::error::Refusal;
use keyward_core::tables::mounts::Mount;
use keyward_kv::{Resolution, SecretRecord, Version};
use keyward_model::secret_uri::Selector;

use super::{KV2, cache, read, rows};

/// The reads of one secret that one caller is permitted. No method changes the audit record.
pub struct Readable<'a> {
    authorizer: Authorizer<'a>,
    mount: &'a Arc<Mount>,
    path: &'a str,
    variants: OnceCell<Vec<ReadVariant>>,
}

impl<'a> Readable<'a> {
    /// The secret or static role need not exist.
    pub fn new(authorizer: Authorizer<'a>, mount: &'a Arc<Mount>, path: &'a str) -> Self {
        Self { authorizer: authorizer.with_purpose(None), mount, path, variants: OnceCell::new() }
    }

    /// Whether the caller's event stream has the changes that end the validity of such a read.
    ///
    /// # Errors
    /// Sealed, or a row cannot be read.
    pub fn has_events_for(&self, version: &VersionSelector) -> Result<bool, Refusal> {
        if self.has_all_events()? {
            return Ok(true);
        }
        let VersionSelector::Number(number) = version else { return Ok(false) };
        Ok(self.is_readable_by_number(None)? && self.is_readable_by_number(Some(*number))?)
    }

    /// Whether the caller can have obtained this version.
    ///
    /// # Errors
    /// Sealed, or a row cannot be read.
    pub fn may_hold(&self, number: u64) -> Result<bool, Refusal> {
        let is_by_alias = |variant: &&ReadVariant| matches!(variant.selector, Some(Selector::Alias(_)));
        Ok(self.is_current_readable()?
            || self.is_readable_by_number(Some(number))?
            || self.permits_any(self.variants()?.iter().filter(is_by_alias))?)
    }

    /// The record and the version, without its value, that a permitted read of a local KV version 2 secret returns.
    ///
    /// # Errors
    /// Sealed, or a row cannot be read.
    pub fn live_version(&self, version: &VersionSelector) -> Result<Option<(Arc<SecretRecord>, Version)>, Refusal> {
        let worker = self.authorizer.worker();
        let found = cache::find(worker, self.mount.id, self.path, version)?;
        let Some(record) = found.map(|found| Arc::clone(&found.record)) else { return Ok(None) };

        let live = match record.resolve(read::selector(version), worker.app.barrier.effective_now()) {
            Resolution::Live(live) if rows::is_disclosed(&record.attributes) => live.clone(),
            _ => return Ok(None),
        };
        Ok(Some((record, live)))
    }

    /// Whether the caller may read the metadata or the current version, and so learn of every change.
    pub(super) fn has_all_events(&self) -> Result<bool, Refusal> {
        let has_metadata = self.mount.has_uris() || self.mount.has_resources();
        if has_metadata && self.authorizer.try_authorize(self.mount, self.path, ReadMetadata)?.is_some() {
            return Ok(true);
        }
        self.is_current_readable()
    }

    /// Whether a right that is limited to version numbers covers this one; with `None`, any.
    pub(super) fn is_readable_by_number(&self, number: Option<u64>) -> Result<bool, Refusal> {
        let wanted = number.and_then(|number| VersionSelector::Number(number).for_rules());
        let pinned = self.variants()?.iter().filter(|variant| matches!(variant.selector, Some(Selector::Version(_))));
        let with_number = |variant: &ReadVariant| {
            let selector = wanted.as_ref().or(variant.selector.as_ref()).cloned();
            ReadVariant { selector, ..variant.clone() }
        };
        self.permits_any(&pinned.map(with_number).collect::<Vec<_>>())
    }

    /// Whether a read is denied that would be permitted if the secret had these attributes.
    pub(super) fn has_lost_a_read(&self, before: &keyward_cedar::Attributes) -> Result<bool, Refusal> {
        for variant in std::iter::once(&ReadVariant::default()).chain(self.variants()?) {
            if self.authorizer.could_read(self.mount, self.path, variant, Some(before.clone()))?
                && !self.permits_any([variant])?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn is_current_readable(&self) -> Result<bool, Refusal> {
        Ok(self.permits_any([&ReadVariant::default()])?
            || self.permits_any(self.variants()?.iter().filter(|variant| variant.selector.is_none()))?)
    }

    fn permits_any<'v>(&self, variants: impl IntoIterator<Item = &'v ReadVariant>) -> Result<bool, Refusal> {
        for variant in variants {
            if self.authorizer.could_read(self.mount, self.path, variant, None)? {
                return self.is_disclosed();
            }
        }
        Ok(false)
    }

    /// Attributes such as `egressOnly` forbid reads also without rules.
    fn is_disclosed(&self) -> Result<bool, Refusal> {
        if self.mount.kind != KV2 {
            return Ok(true);
        }
        let worker = self.authorizer.worker();
        let record = rows::record(worker, self.mount.id, self.path)?;
        Ok(record.is_none_or(|record| rows::is_disclosed(&record.attributes)))
    }

    fn variants(&self) -> Result<&[ReadVariant], Refusal> {
        if let Some(variants) = self.variants.get() {
            return Ok(variants);
        }
        let variants = self.authorizer.rights()?.read_variants(self.mount, self.path)?;
        Ok(self.variants.get_or_init(|| variants))
    }
}
