//! What came from a source before, and how it looked here then. So a later snapshot brings what changed there, and leaves what
//! changed here.
//!
//! The rows are in [`Table::Works`], under sealed names. Those of a mount's things go with the mount.

use keyward_api::import::{Names, Outcome, Source};
use keyward_crypto::Keyring;
use keyward_model::{Id, SecretBytes, Table};
use keyward_state::error::{integrity, storage};
use keyward_state::{Columns, Draft};
use sha2::{Digest as _, Sha256};

use crate::core::app::Worker;
use crate::core::refusal::Refusal;

/// Names of one page.
const PAGE_ROWS: usize = 1024;

/// SHA-256 of what an item said, or of what was here.
pub type Digest = [u8; 32];

/// What is kept of a thing that came.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Entry {
    /// Of what the source said; zeros while values are missing.
    pub theirs: Digest,
    /// Of what was here right afterwards.
    pub ours: Digest,
}

/// The entries of one source: for one mount, or for all that stands at fixed places.
#[derive(Clone, Copy, Debug)]
pub struct Ledger {
    /// The cluster that the things come from.
    pub source: Id,
    /// The mount here; [`Id::ZERO`] for fixed places.
    pub mount: Id,
}

/// A thing, seen from three sides.
#[derive(Clone, Copy, Debug)]
pub struct Sides {
    /// When it last came.
    pub before: Option<Entry>,
    /// In the snapshot.
    pub theirs: Option<Digest>,
    /// Here.
    pub ours: Option<Digest>,
    /// Whether the last two are known to say the same.
    pub agree: bool,
    /// Whether both can be combined.
    pub merges: bool,
    /// Whether the snapshot is to win.
    pub overwrite: bool,
}

impl Sides {
    /// What is to happen.
    pub fn outcome(self) -> Outcome {
        let Self { before, theirs, ours, agree, merges, overwrite } = self;
        let is_untouched = before.is_some_and(|before| Some(before.ours) == ours);
        match (before, theirs, ours) {
            (None, None, _) | (_, None, None) => Outcome::Same,
            (Some(_), None, Some(_)) if is_untouched || overwrite => Outcome::Removed,
            (Some(_), None, Some(_)) => Outcome::Conflict,
            (_, Some(_), _) if agree => Outcome::Same,
            (None, Some(_), None) => Outcome::New,
            (None, Some(_), Some(_)) if overwrite => Outcome::Updated,
            (None, Some(_), Some(_)) => Outcome::Taken,
            (Some(before), Some(theirs), _) => match (before.theirs == theirs, is_untouched) {
                (true, true) => Outcome::Same,
                (false, true) => Outcome::Updated,
                (_, false) if overwrite => Outcome::Updated,
                (true, false) => Outcome::Kept,
                (false, false) if merges && ours.is_some() => Outcome::Updated,
                (false, false) => Outcome::Conflict,
            },
        }
    }
}

/// See [`Digest`].
pub fn digest(bytes: &[u8]) -> Digest {
    Sha256::digest(bytes).into()
}

impl Ledger {
    /// The key of the entry with this name.
    pub fn key(self, keyring: &Keyring, name: &str) -> Vec<u8> {
        keyring.names().key(folder(keyring, self.mount), &[&self.source.0[..], name.as_bytes()].concat())
    }

    /// Forgets that a thing at a fixed place came: a later snapshot that has it brings it anew.
    ///
    /// # Errors
    /// The row cannot be read.
    pub fn forget(draft: &mut Draft<'_>, source: Id, name: &str) -> Result<(), Refusal> {
        let key = Self { source, mount: Id::ZERO }.key(draft.keyring(), name);
        put(draft, &key, None)
    }

    /// The names of its entries, a page at a time.
    ///
    /// # Errors
    /// Sealed, or a row cannot be read.
    pub fn names(self, worker: &Worker, after: Option<&[u8]>) -> Result<Names, Refusal> {
        let keyring = worker.app.barrier.keyring()?;
        let folder = folder(&keyring, self.mount);
        let rows = worker.reader().children(Table::Works, &folder.0, after, PAGE_ROWS).map_err(storage)?;
        let next = rows.last().filter(|_| rows.len() == PAGE_ROWS).map(|row| hex::encode(&row.key));
        let mut names = Vec::new();
        for row in rows {
            let name = keyring.names().open(folder, &row.key[folder.0.len()..]).map_err(integrity)?;
            names.extend(name.strip_prefix(&self.source.0).map(|name| String::from_utf8_lossy(name).into_owned()));
        }
        Ok(Names { names, mount: None, next })
    }
}

/// The entry with this key.
///
/// # Errors
/// The row cannot be read.
pub fn get(draft: &mut Draft<'_>, key: &[u8]) -> Result<Option<Entry>, Refusal> {
    let Some(row) = draft.get(Table::Works, key)? else { return Ok(None) };
    match row.body.expose().as_chunks() {
        ([theirs, ours], []) => Ok(Some(Entry { theirs: *theirs, ours: *ours })),
        _ => Err(Refusal::internal("the row of an imported thing is malformed")),
    }
}

/// Puts or removes the entry with this key.
///
/// # Errors
/// The row cannot be read.
pub fn put(draft: &mut Draft<'_>, key: &[u8], entry: Option<Entry>) -> Result<(), Refusal> {
    match entry {
        Some(Entry { theirs, ours }) => {
            Ok(draft.put(Table::Works, key, Columns::default(), &[theirs, ours].concat())?)
        }
        None => Ok(draft.remove(Table::Works, key)?),
    }
}

/// Removes entries of a mount until `left` are removed or the command is full. Takes from `left` what it removes, and says
/// whether none is left.
///
/// # Errors
/// A row cannot be read.
pub fn clear(draft: &mut Draft<'_>, mount: Id, left: &mut usize) -> Result<bool, Refusal> {
    let folder = folder(draft.keyring(), mount);
    for key in draft.keys_below(Table::Works, &folder.0, None, left.saturating_add(1))? {
        if *left == 0 || !draft.has_room(0) {
            return Ok(false);
        }
        draft.remove(Table::Works, &key)?;
        *left -= 1;
    }
    Ok(true)
}

/// What is kept of a source, beside its entries.
#[derive(Clone, Copy, Debug)]
pub enum Fact<'a> {
    /// [`Source`], as JSON.
    Settings,
    /// The key of the long form of its tokens.
    TokenKey,
    /// The id here of the mount with this UUID there.
    Mount(&'a str),
    /// That the mount with this id here is one of the source's.
    Owns(Id),
}

impl Fact<'_> {
    /// As this thread can read it.
    ///
    /// # Errors
    /// Sealed, or the row cannot be read.
    pub fn load(self, worker: &Worker, source: Id) -> Result<Option<SecretBytes>, Refusal> {
        let key = self.key(&*worker.app.barrier.keyring()?, source);
        Ok(worker.app.barrier.read(worker.reader(), Table::Works, &key)?.map(|row| row.body))
    }

    /// As all commands before this one leave it.
    ///
    /// # Errors
    /// The row cannot be read.
    pub fn get(self, draft: &mut Draft<'_>, source: Id) -> Result<Option<SecretBytes>, Refusal> {
        let key = self.key(draft.keyring(), source);
        Ok(draft.get(Table::Works, &key)?.map(|row| row.body))
    }

    /// Puts or removes it.
    ///
    /// # Errors
    /// The row cannot be read.
    pub fn put(self, draft: &mut Draft<'_>, source: Id, body: Option<&[u8]>) -> Result<(), Refusal> {
        let key = self.key(draft.keyring(), source);
        match body {
            Some(body) => Ok(draft.put(Table::Works, &key, Columns::default(), body)?),
            None => Ok(draft.remove(Table::Works, &key)?),
        }
    }

    fn key(self, keyring: &Keyring, source: Id) -> Vec<u8> {
        let name = match self {
            Self::Settings => "settings".to_owned(),
            Self::TokenKey => "token key".to_owned(),
            Self::Mount(uuid) => format!("mount {uuid}"),
            Self::Owns(id) => format!("owns {}", id.to_uuid()),
        };
        keyring.names().key(keyring.names().folder(source, b"\0import source"), name.as_bytes())
    }
}

/// What is kept of a source; `None` before its first snapshot.
///
/// # Errors
/// Sealed, or the row cannot be read.
pub fn source(worker: &Worker, source: Id) -> Result<Option<Source>, Refusal> {
    let body = Fact::Settings.load(worker, source)?;
    body.map(|body| serde_json::from_slice(body.expose()).map_err(|error| Refusal::damaged("import row", error)))
        .transpose()
}

fn folder(keyring: &Keyring, mount: Id) -> Id {
    keyring.names().folder(mount, b"\0imported")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_changed_here_is_never_overwritten_unasked() {
        use Outcome::{Conflict, Kept, New, Removed, Same, Taken, Updated};
        let (old, new) = (Some([1; 32]), Some([2; 32]));
        let came = Some(Entry { theirs: [1; 32], ours: [1; 32] });
        #[rustfmt::skip]
        let cases = [
            // before, theirs, ours, then: plainly, if it merges, if it overwrites
            (None, old,  None, [New,      New,      New]),
            (None, old,  new,  [Taken,    Taken,    Updated]),
            (None, None, new,  [Same,     Same,     Same]),
            (came, old,  old,  [Same,     Same,     Same]),
            (came, new,  old,  [Updated,  Updated,  Updated]),
            (came, old,  new,  [Kept,     Kept,     Updated]),
            (came, old,  None, [Kept,     Kept,     Updated]),
            (came, new,  new,  [Conflict, Updated,  Updated]),
            (came, new,  None, [Conflict, Conflict, Updated]),
            (came, None, old,  [Removed,  Removed,  Removed]),
            (came, None, new,  [Conflict, Conflict, Removed]),
            (came, None, None, [Same,     Same,     Same]),
        ];
        for (before, theirs, ours, expected) in cases {
            let sides = Sides { before, theirs, ours, agree: false, merges: false, overwrite: false };
            let found = [sides, Sides { merges: true, ..sides }, Sides { overwrite: true, ..sides }];
            assert_eq!(found.map(Sides::outcome), expected, "{sides:?}");
        }
    }
}
