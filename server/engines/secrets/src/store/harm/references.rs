//! The changes that would part a value such as `db://${HOST}` from the variable that it refers to.
//!
//! A name that was never beside the value is left alone: another secret or the program's environment may set it.

use std::collections::BTreeSet;

use keyward_core::authorization::secret::{Authorization, Change, Read, Reason, VersionSelector};
use keyward_core::error::Refusal;
use keyward_dotenv::needed_references;
use keyward_kv::changes::Previous;
use keyward_kv::keys::members;
use keyward_model::text::listed;

use super::{Harm, current, may_list, name, present};
use crate::store::SecretStore;
use crate::store::write::exists;

/// A stored value that an edit writes.
#[derive(Clone, Copy)]
pub struct Arrival<'a, 'b> {
    /// Names its key in the source.
    pub read: &'a Authorization<'b, Read>,
    /// Its key in the edited secret.
    pub name: &'a str,
    /// Whether it is written also if that key has a value.
    pub replaces: bool,
}

impl Harm {
    /// Examines an edit that removes the keys `removed`. `is_edited` selects the keys that get new values.
    ///
    /// # Errors
    /// As [`Harm::note_change`].
    pub async fn note_referred(
        &mut self,
        write: &Authorization<'_, Change>,
        removed: &BTreeSet<&str>,
        is_edited: &dyn Fn(&str) -> bool,
    ) -> Result<(), Refusal> {
        let present = if removed.is_empty() { None } else { present(write).await? };
        let Some(present) = present.filter(|it| it.is_readable) else { return Ok(()) };

        let values = members(present.bytes());
        for (key, value) in values.iter().filter(|(key, _)| !is_edited(key) && !removed.contains(&***key)) {
            // The finding would tell a writer a part of the value.
            if let Some(gone) =
                needed_references(value.text()).find(|it| removed.contains(it) && values.contains_key(*it))
                && write.may_read(Some(key))?
            {
                self.note(format!(
                    "{} in {} refers to `${{{gone}}}`: first change that; `keyward kv copy` gives a variable a second name",
                    listed([key.to_string()]),
                    name(write)
                ));
            }
        }
        Ok(())
    }

    /// Examines an edit that takes stored values from the current version of one secret. `is_written` selects the keys
    /// that the edit sets.
    ///
    /// # Errors
    /// As [`Harm::note_change`].
    pub async fn note_copied(
        &mut self,
        arrivals: &[Arrival<'_, '_>],
        write: &Authorization<'_, Change>,
        is_written: &dyn Fn(&str) -> bool,
    ) -> Result<(), Refusal> {
        let Some(first) = arrivals.first() else { return Ok(()) };
        let Some(source) = current(first.read, true).await?.filter(|it| it.is_readable) else { return Ok(()) };
        self.note_left_behind(source.bytes(), arrivals, write, is_written).await
    }

    /// Like [`Harm::note_copied`], for the value in the version that its read names, or else the one of an undo.
    ///
    /// # Errors
    /// As [`Harm::note_change`].
    pub async fn note_restored(
        &mut self,
        arrival: Arrival<'_, '_>,
        write: &Authorization<'_, Change>,
        is_written: &dyn Fn(&str) -> bool,
    ) -> Result<(), Refusal> {
        let read = arrival.read;
        let Read { version, key: Some(key), .. } = read.operation() else { return Ok(()) };
        let now = read.worker().app.barrier.effective_now();
        let earlier = SecretStore::ask_log(read, |record, undos, open| {
            let previous = match version {
                VersionSelector::Number(number) => Previous::Version(*number),
                VersionSelector::Current => record.previous_version(key, now, undos, open),
                VersionSelector::Alias(_) => return None,
            };
            let Previous::Version(number) = previous else { return None };
            Some((number, open(record.version(number).filter(|_| record.is_live(number, now))?)?))
        });

        // Without such a value or the right to it, the edit fails with its own error.
        let Ok(Some((number, value))) = earlier.await else { return Ok(()) };
        // The finding tells of another key in that version.
        if !read.may(&Read::new(VersionSelector::Number(number), Reason::Disclose)) {
            return Ok(());
        }
        self.note_left_behind(value.expose(), &[arrival], write, is_written).await
    }

    async fn note_left_behind(
        &mut self,
        source: &[u8],
        arrivals: &[Arrival<'_, '_>],
        write: &Authorization<'_, Change>,
        is_written: &dyn Fn(&str) -> bool,
    ) -> Result<(), Refusal> {
        let source = members(source);
        let mut behind = Vec::new();
        for arrival in arrivals {
            let key = arrival.read.operation().key.as_deref();
            let Some((key, value)) = key.and_then(|key| source.get_key_value(key)) else { continue };
            let needed = needed_references(value.text()).filter(|it| source.contains_key(*it) && !is_written(it));
            behind.extend(needed.map(|needed| (arrival, key, needed)));
        }
        if !behind.first().is_some_and(|(arrival, ..)| may_list(arrival.read) && may_list(write)) {
            return Ok(());
        }

        let present = present(write).await?;
        let values = match &present {
            Some(present) if present.is_readable => members(present.bytes()),
            None if matches!(exists(write).await, Ok(false)) => members(b"{}"),
            _ => return Ok(()),
        };
        behind.retain(|(arrival, _, needed)| {
            !values.contains_key(*needed) && (arrival.replaces || !values.contains_key(arrival.name))
        });
        if let Some((_, key, needed)) = behind.first() {
            self.note(format!(
                "{} refers to `${{{needed}}}`, which {} would lack: first set that, unless another secret provides it",
                listed([key.to_string()]),
                name(write)
            ));
        }
        Ok(())
    }
}
