//! The directory's last answer about each user. Approvals and reports read it, because they cannot wait for a directory.

use std::collections::{BTreeMap, BTreeSet};

use keyward_core::error::Refusal;
use keyward_core::identity::origins;
use keyward_core::identity::subjects::asserted::IssuerClaims;
use keyward_core::identity::subjects::records::{Alias, AliasName};
use keyward_core::identity::subjects::rows::{self, AliasKind, Rows, StateView};
use keyward_core::identity::token::Token;
use keyward_core::pipeline::login::Account;
use keyward_core::rows::Applied;
use keyward_core::rows::folder::Folder;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::engine::LoginForm;
use keyward_core::tables::mounts::Mount;
use keyward_model::{Table, Timestamp};
use keyward_state::Draft;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::config::Config;
use super::mappings::{self, Rights};
use crate::entries;

const FOLDER: &str = "accounts";
/// The most values of an entry that are tried as its alias.
const ALIASES_MAX: usize = 64;

/// A user of the directory.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) alias: String,
    /// The name of the last login, as the directory spells it.
    pub(super) name: String,
    /// All names with which the entry can log in.
    #[serde(default)]
    pub(super) names: BTreeSet<String>,
    pub(super) dn: String,
    /// The directory's id of the entry, which survives a new name.
    pub(super) id: Option<String>,
    pub(super) groups: BTreeSet<String>,
    /// Older tokens are not renewed.
    pub(super) valid_from: Option<Timestamp>,
    /// Whether a renewal found no entry.
    pub(super) is_gone: bool,
}

impl Record {
    fn all(worker: &Worker, mount: &Mount) -> Result<Vec<Self>, Refusal> {
        Folder::<Self>::new(FOLDER).all(&mut Applied::of(worker)?, mount.id)
    }

    pub(super) fn find(worker: &Worker, mount: &Mount, alias: &str) -> Result<Option<Self>, Refusal> {
        read(worker, mount, &path(alias))
    }

    pub(super) fn get(draft: &mut Draft<'_>, mount: &Mount, alias: &str) -> Result<Option<Self>, Refusal> {
        entries::get(draft, mount.id, &path(alias))
    }

    /// Whether a token of this alias may be renewed for this entry.
    pub(super) fn covers(&self, token: &Token) -> bool {
        self.valid_from.is_none_or(|from| from <= token.created)
    }

    /// Replaces `known` if it differs. If that was another person, their tokens are no longer renewed.
    pub(super) fn put(&self, draft: &mut Draft<'_>, mount: &Mount, known: Option<&Self>) -> Result<(), Refusal> {
        let mut record = self.clone();
        match known {
            Some(known) if self.is_other_person(known) => record.valid_from = Some(draft.now()),
            Some(known) => {
                record.id = record.id.or_else(|| known.id.clone());
                record.valid_from = known.valid_from;
            }
            None => {}
        }

        if known == Some(&record) { Ok(()) } else { entries::put(draft, mount.id, &path(&self.alias), &record) }
    }

    /// The cause if the alias belongs to another entry. Two people can have one `cn`, and must not share an entity.
    pub(super) fn conflict(
        &self,
        rows: &mut impl Rows,
        mount: &Mount,
        known: Option<&Self>,
    ) -> Result<Option<String>, Refusal> {
        let Some(other) = known.filter(|known| self.is_other_person(known)) else { return Ok(None) };

        // Once the alias is deleted, the newcomer gets an entity of their own.
        if rows::entity_at(rows, mount.id, &self.alias)?.is_none() {
            return Ok(None);
        }

        Ok(Some(format!(
            "\"{}\" has the alias of another entry, \"{}\"; delete the alias if that person has left, \
             or choose a unique userattr",
            self.dn, other.dn
        )))
    }

    /// The alias metadata, and the groups that have an alias in any letter case.
    pub(super) fn claims(
        &self,
        draft: &mut Draft<'_>,
        mount: &Mount,
        rights: &Rights,
    ) -> Result<IssuerClaims, Refusal> {
        let mut groups = Vec::new();
        // A user without an entry leaves all groups, also those that a mapping gives.
        if !self.is_gone {
            for name in &rights.groups {
                let alias = rows::group_at(draft, mount.id, name)?.and_then(|group| group.alias);
                groups.extend(alias.map(|alias| alias.place.name));
            }
        }

        let metadata =
            [("effectiveUsername", &self.alias), ("name", &rights.username), ("rawUsername", &rights.username)];
        Ok(IssuerClaims {
            metadata: metadata.map(|(key, value)| (key.to_owned(), value.clone())).into(),
            groups,
            ..IssuerClaims::default()
        })
    }

    /// A newcomer can have the name and the place of a leaver, but not their id.
    pub(super) fn is_other_person(&self, known: &Self) -> bool {
        match (&self.id, &known.id) {
            (Some(id), Some(known_id)) => id != known_id,
            _ => !self.is_same_entry(known) && self.name.to_lowercase() != known.name.to_lowercase(),
        }
    }

    fn is_same_entry(&self, other: &Self) -> bool {
        (self.id.is_some() && self.id == other.id) || self.dn.eq_ignore_ascii_case(&other.dn)
    }
}

/// Chooses the candidate that the entry had before, or else the first, in the letter case of an existing alias.
/// With `adopts_name`, an unused alias with the user's name, as an import leaves it, is preferred to a new one.
pub(super) fn alias(
    worker: &Worker,
    mount: &Mount,
    user: &Record,
    candidates: &[String],
    adopts_name: bool,
) -> Result<Option<String>, Refusal> {
    let Some(mut chosen) = candidates.first() else { return Ok(None) };
    if adopts_name
        && entity_alias(worker, mount, chosen)?.is_none()
        && entity_alias(worker, mount, &user.name)?.is_some()
        && Record::find(worker, mount, &user.name)?.is_none()
    {
        chosen = &user.name;
    }

    // The values of an attribute have no fixed order, and another first value must not give another entity.
    if candidates.len() > 1 {
        for candidate in candidates.iter().take(ALIASES_MAX) {
            if Record::find(worker, mount, candidate)?.is_some_and(|known| known.is_same_entry(user)) {
                chosen = candidate;
                break;
            }
        }
    }

    let chosen = former_alias(worker, mount, user, chosen)?.unwrap_or_else(|| chosen.clone());
    Ok(Some(entity_alias(worker, mount, &chosen)?.map_or(chosen, |alias| alias.place.name)))
}

/// The alias of an entry that was renamed to `name`. With a new one, an offboarding would miss the person.
fn former_alias(worker: &Worker, mount: &Mount, user: &Record, name: &str) -> Result<Option<String>, Refusal> {
    let is_in_use = |record: &Record| -> Result<bool, Refusal> {
        Ok(entity_alias(worker, mount, &record.alias)?.is_some()
            || worker.blocks(&[origins::of_alias(mount.id, &record.alias)], Timestamp::MAX)?)
    };

    // Only an id shows that two names belong to one entry.
    if user.id.is_none() {
        return Ok(None);
    }

    // The usual login ends here, and does not read all records.
    if let Some(known) = Record::find(worker, mount, name)?
        && known.id == user.id
        && is_in_use(&known)?
    {
        return Ok(None);
    }

    for record in Record::all(worker, mount)? {
        if record.id == user.id && is_in_use(&record)? {
            return Ok(Some(record.alias));
        }
    }
    Ok(None)
}

/// The users who have logged in, and the others in `users/`.
pub(super) fn names(worker: &Worker, mount: &Mount) -> Result<Vec<String>, Refusal> {
    let mut names = BTreeSet::new();
    let mut seen = BTreeSet::new();
    for record in Record::all(worker, mount)? {
        seen.extend([record.name.to_lowercase(), record.alias.to_lowercase()]);
        seen.extend(record.names.iter().map(|name| name.to_lowercase()));
        if !record.is_gone {
            names.insert(record.alias);
        }
    }

    names.extend(
        mappings::names(worker, mount, "users")?.into_iter().filter(|name| !seen.contains(&name.to_lowercase())),
    );
    Ok(names.into_iter().collect())
}

/// The aliases of the users whose last login had this name. Mounts of other types have none.
///
/// # Errors
/// The server is sealed, or a row cannot be read.
pub(super) fn aliases_of_login(worker: &Worker, mount: &Mount, name: &str) -> Result<Vec<String>, Refusal> {
    if mount.kind != super::KIND {
        return Ok(Vec::new());
    }

    let name = name.to_lowercase();
    let records = Record::all(worker, mount)?.into_iter().filter(|record| record.name.to_lowercase() == name);
    let mut aliases: Vec<_> = records.map(|record| record.alias).collect();

    // An imported user has no record before their next login or renewal.
    let keyring = worker.app.barrier.keyring()?;
    let mut view = StateView { keyring: &keyring, reader: worker.reader() };
    for key in view.keys_with_prefix(Table::Subjects, &rows::alias_prefix(&keyring, AliasKind::Aliases, mount.id).0)? {
        if let Some(alias) = rows::alias_by_key(&mut view, &key)?
            && alias.metadata.get("name").is_some_and(|login| login.trim().to_lowercase() == name)
            && !aliases.contains(&alias.place.name)
        {
            aliases.push(alias.place.name);
        }
    }

    Ok(aliases)
}

pub(super) fn holder(worker: &Worker, mount: &Mount, name: &str) -> Result<Option<Account>, Refusal> {
    let Some(config) = Config::find(worker, mount)? else { return Ok(None) };
    let stored = Record::find(worker, mount, name)?;
    let is_stored = stored.is_some();
    let record = stored.unwrap_or_else(|| Record { alias: name.into(), name: name.into(), ..Record::default() });
    let rights = Rights::of(&config, &record, &mut |path| read(worker, mount, path))?;

    let is_known = is_stored || !rights.mappings.is_empty() || entity_alias(worker, mount, name)?.is_some();
    if record.is_gone || !is_known {
        return Ok(None);
    }

    Ok(Some(Account {
        alias: record.alias,
        source_cluster: None,
        form: LoginForm::Password,
        metadata: BTreeMap::from([("username".to_owned(), rights.username)]),
        settings: rights.settings,
    }))
}

/// Reads a row without the cache, which a large directory would overflow.
pub(super) fn read<T: DeserializeOwned>(worker: &Worker, mount: &Mount, path: &str) -> Result<Option<T>, Refusal> {
    Folder::TOP.find(worker, mount.id, path)
}

fn entity_alias(worker: &Worker, mount: &Mount, name: &str) -> Result<Option<Alias>, Refusal> {
    rows::alias_at(&mut Applied::of(worker)?, &AliasName::at(mount, name))
}

/// An alias may have slashes.
fn path(alias: &str) -> String {
    format!("{FOLDER}/{}", hex::encode(Sha256::digest(alias.to_lowercase())))
}
