//! Decides an edit of single variables against the present value, which never leaves the store.
//!
//! A variable is one key of a secret. `edit_base` opens the present value, and `EditBase::decide` turns the wanted
//! changes into one authorized write. The caller may be allowed to write but not to read. So a variable is left out as
//! unchanged only if the caller may read it, and as absent only if the caller may see the names.

use std::collections::{BTreeMap, BTreeSet};

use keyward_api::outcome::Outcome;
use keyward_api::variables::Existing;
use keyward_core::authorization::secret::{Authorization, Change, KeyEdit, KeySource, Read, Reason, VersionSelector};
use keyward_core::error::{Problem, Refusal};
use keyward_core::request::input::signed;
use keyward_kv::keys::members;
use keyward_kv::{Attributes, from_members, is_same};
use keyward_model::SecretBytes;
use keyward_model::text::printable;
use keyward_policy::Operation;
use keyward_providers::Fault;
use keyward_state::Draft;
use keyward_wire::json::Raw;

use super::comparison::State;
use super::variables::Edit;
use super::{Rehearsal, SecretStore, is_kv1, json_of, keys, rows};

/// The most names in the message about variables that exist.
const NAMED_MAX: usize = 20;

/// A secret before an edit.
#[derive(Debug)]
pub struct EditBase {
    /// The number of the current version; 0 if there is none, and in KV version 1.
    pub version: u64,
    /// `None` if the secret has no version yet, or is written anew after it was deleted or disabled.
    value: Option<SecretBytes>,
    /// False if its attributes let nobody read it.
    is_readable: bool,
    /// Whether given values are compared with the present ones.
    is_compared: bool,
    /// True if a value is written even if the variable has it already.
    writes_equal: bool,
}

/// The write that makes an edit.
pub struct Decision<'a> {
    /// `None` if there is nothing to write.
    pub write: Option<Authorization<'a, Change>>,
    /// The variables that it sets or removes.
    pub written: BTreeSet<String>,
    /// Those that it leaves out, as `unchanged`, `kept` and `absent`.
    pub left_out: Outcome,
}

/// The change of one variable that a caller asks for.
#[derive(Debug)]
pub struct WantedKey {
    /// Its new value, or its removal.
    pub edit: KeyEdit,
    /// What happens if it has another value.
    pub existing: Existing,
}

impl Rehearsal {
    /// The secret that `write` edits. No read is counted.
    ///
    /// # Errors
    /// The store fails. The current version has no value, so the edit would bring the secret back without its other
    /// variables: it is deleted and the edit does not ask for that with `recreates`, or it is disabled and has a
    /// variable that is not among those that the edit `replaces`. In KV version 1, the caller may not read the secret.
    pub async fn edit_base(
        &mut self,
        write: &Authorization<'_, Change>,
        recreates: bool,
        replaces: &dyn Fn(&str) -> bool,
    ) -> Result<EditBase, Refusal> {
        if is_kv1(write.mount()) {
            // KV version 1 has no patch, so keeping the other variables equals a read and a write.
            write.reauthorize(Read::new(VersionSelector::Current, Reason::Copy))?;
        }

        let state = self.state(write).await?;
        let absent = EditBase { version: state.number(), ..EditBase::ABSENT };
        match state.current() {
            Ok(value) => Ok(EditBase {
                value: Some(SecretBytes::new(value.to_vec())),
                is_readable: rows::is_disclosed(&state.record.attributes),
                ..absent
            }),
            Err(refusal) if refusal.problem() == Problem::SECRET_NOT_FOUND => Ok(EditBase::ABSENT),
            Err(refusal) if write.mount().is_local() && refusal.problem() == Problem::SECRET_VERSION_DISABLED => {
                check_disabled(write, &state, replaces).map(|()| absent)
            }
            Err(refusal) if recreates && removed_version(&refusal).is_some() => Ok(absent),
            Err(refusal) => Err(refusal),
        }
    }
}

impl SecretStore {
    /// Checks that a variable may be copied from the secret of `read` to that of `write`.
    ///
    /// # Errors
    /// The destination is classified lower, or a row cannot be read.
    pub fn check_classes(read: &Authorization<'_, Read>, write: &Authorization<'_, Change>) -> Result<(), Refusal> {
        check_class(classification(read)?, classification(write)?)
    }

    /// Whether a parameter rule inspects the values that the caller writes to this secret.
    ///
    /// # Errors
    /// Sealed, or a row cannot be read.
    pub fn has_parameter_rules(write: &Authorization<'_, Change>) -> Result<bool, Refusal> {
        let Some(caller) = write.authorizer() else { return Ok(false) };
        let rights = caller.rights()?;
        let below = if is_kv1(write.mount()) { "" } else { "data/" };
        let path = format!("{}{below}{}", write.mount().path, write.path());
        let verbs = [Operation::Patch, Operation::Update, Operation::Create];
        Ok(verbs.into_iter().any(|verb| rights.reads_parameters(verb, &path)))
    }
}

impl EditBase {
    const ABSENT: Self = Self { version: 0, value: None, is_readable: true, is_compared: false, writes_equal: false };

    /// The size of the present value.
    pub fn size(&self) -> usize {
        self.bytes().len()
    }

    /// Has given values compared with the present ones, by the caller's right to read this secret. Returns whether there
    /// are any, in which case that read must be audited.
    pub fn compare_given(&mut self, _: &Authorization<'_, Read>) -> bool {
        self.is_compared = self.value.is_some() && self.is_readable;
        self.is_compared
    }

    /// Has every wanted value written, also one that its variable has already.
    pub fn write_equal(&mut self) {
        self.writes_equal = true;
    }

    /// The names of its variables.
    ///
    /// # Errors
    /// The caller may not know them.
    pub fn names(&self, write: &Authorization<'_, Change>) -> Result<Vec<String>, Refusal> {
        if !self.shows_names(write)? {
            let why = "removing all other variables needs the right to list the names";
            return Err(Refusal::explained(Problem::ACCESS_DENIED, why));
        }
        Ok(keys::names(self.bytes()))
    }

    /// Authorizes the write that makes these changes. It fails with [`Fault::CasMismatch`] if the secret changes first,
    /// unless that cannot matter.
    ///
    /// # Errors
    /// The version is not the `expected` one, a variable must not be replaced, or the write is denied.
    pub fn decide<'a>(
        &self,
        write: &Authorization<'a, Change>,
        wanted: &BTreeMap<String, WantedKey>,
        expected: Option<u64>,
    ) -> Result<Decision<'a>, Refusal> {
        if expected.is_some_and(|expected| expected != self.version) {
            return Err(Fault::CasMismatch.into());
        }

        let (keys, left_out) = self.select(write, wanted)?;
        let written = keys.keys().cloned().collect();
        if keys.is_empty() {
            return Ok(Decision { write: None, written, left_out });
        }

        let change = if is_kv1(write.mount()) {
            // The store sees only a whole value, so the variables are audited here.
            let data = with_edits(self.bytes(), &keys)?;
            if members(data.expose()).is_empty() {
                let why = "KV version 1 allows no secret without variables: delete the secret";
                return Err(Refusal::explained(Problem::PROVIDER_NOT_SUPPORTED, why));
            }
            Edit::of_keys(&keys).audit(write)?;
            Change::write(data, None)
        } else if self.value.is_none() && self.version > 0 {
            // Nothing is kept of a deleted or disabled version, so this is a write of the whole secret.
            Change::write(with_edits(self.bytes(), &keys)?, Some(signed(self.version)))
        } else {
            // Writers who only set values need not wait for each other, unless a policy asks for `options`.
            let is_plain =
                |key: &WantedKey| key.existing == Existing::Replace && key.edit.value.is_some() && !is_taken(&key.edit);
            let needs_cas = expected.is_some()
                || self.is_compared
                || !wanted.values().all(is_plain)
                || SecretStore::has_parameter_rules(write)?;
            Change::SetKeys { keys, cas: needs_cas.then(|| signed(self.version)) }
        };
        Ok(Decision { write: Some(write.reauthorize(change)?), written, left_out })
    }

    /// Stands in for check-and-set in KV version 1 of this server, whose entries have no number.
    ///
    /// # Errors
    /// [`Fault::CasMismatch`] if another write has come first.
    pub fn ensure_unchanged(&self, draft: &mut Draft<'_>, write: &Authorization<'_, Change>) -> Result<(), Refusal> {
        if !is_kv1(write.mount()) {
            return Ok(());
        }
        let present = rows::entry_in(draft, rows::tree(write)?, write.path())?;
        let present = present.as_ref().map_or(b"{}".as_slice(), |value| value.expose().as_slice());
        if present == self.bytes() { Ok(()) } else { Err(Fault::CasMismatch.into()) }
    }

    /// The edits that change something, as far as the caller may know, and the names of the others.
    fn select(
        &self,
        write: &Authorization<'_, Change>,
        wanted: &BTreeMap<String, WantedKey>,
    ) -> Result<(BTreeMap<String, KeyEdit>, Outcome), Refusal> {
        let present = members(self.bytes());
        let shows_names = self.shows_names(write)?;
        let mut keys = BTreeMap::new();
        let mut left_out = Outcome::default();
        let mut refused = Vec::new();

        for (name, WantedKey { edit, existing }) in wanted {
            let name = name.as_str();
            // The write itself finds the values that need a confirmation.
            let overwrites = matches!(existing, Existing::Replace | Existing::Confirm);

            // Any outcome that depends on the present value would confirm a guess of it.
            let needs_value = is_taken(edit) || !(overwrites || shows_names);
            let may_compare = self.is_compared || (needs_value && self.is_readable && write.may_read(Some(name))?);
            if !(overwrites || shows_names || may_compare) {
                let why = "keeping a variable that exists needs the right to read it, or to list the names";
                return Err(Refusal::explained(Problem::ACCESS_DENIED, why));
            }

            let old = present.get(name);
            let is_compared = (self.is_compared || is_taken(edit)) && may_compare && !self.writes_equal;
            let has_value = |new: &SecretBytes| old.is_some_and(|old| is_same(old.text().as_bytes(), new.expose()));
            let names = match &edit.value {
                Some(new) if is_compared && has_value(new) => &mut left_out.unchanged,
                _ if old.is_some() && *existing == Existing::Keep => &mut left_out.kept,
                _ if old.is_some() && !overwrites => &mut refused,
                None if old.is_none() && shows_names => &mut left_out.absent,
                value => {
                    let value = value.as_ref().map(|value| SecretBytes::new(value.expose().clone()));
                    keys.insert(name.to_owned(), KeyEdit { value, source: edit.source });
                    continue;
                }
            };
            names.push(name.to_owned());
        }

        if !refused.is_empty() {
            return Err(exists_already(&refused));
        }
        Ok((keys, left_out))
    }

    fn bytes(&self) -> &[u8] {
        self.value.as_ref().map_or(b"{}".as_slice(), |value| value.expose().as_slice())
    }

    fn shows_names(&self, write: &Authorization<'_, Change>) -> Result<bool, Refusal> {
        let Some(caller) = write.authorizer() else { return Ok(true) };

        // A new secret has no names to hide.
        if self.value.is_none() {
            return Ok(true);
        }
        Ok(self.is_readable && SecretStore::may_read_names(caller.with_any_purpose(), write.mount(), write.path())?)
    }
}

/// The guard of classes, for copies of secrets and of variables.
pub(super) fn check_class(source: u8, destination: u8) -> Result<(), Refusal> {
    // The copy could otherwise be read without what the class of its source demands.
    if destination < source {
        return Err(Refusal::explained(
            Problem::ACCESS_DENIED,
            "the secret at the destination is classified lower than the source: raise it first",
        ));
    }
    Ok(())
}

/// An object after these edits, in its stored form.
pub(super) fn with_edits(object: &[u8], keys: &BTreeMap<String, KeyEdit>) -> Result<SecretBytes, Refusal> {
    let mut all = members(object);
    for (name, edit) in keys {
        // Its value is missing, and would be taken for a removal that nobody has authorized.
        if edit.source == KeySource::Unknown {
            return Err(Refusal::internal("an edit was applied without authorizing its values"));
        }

        let Some(value) = &edit.value else {
            all.remove(name.as_str());
            continue;
        };
        all.insert(name.as_str().into(), json_of(value)?);
    }
    Ok(from_members(&all))
}

/// The number of the version that a refusal calls deleted or destroyed.
pub(super) fn removed_version(refusal: &Refusal) -> Option<u64> {
    let Refusal::Store(fault) = refusal else { return None };
    let (Fault::Deleted(Some(metadata)) | Fault::Destroyed(Some(metadata))) = &**fault else { return None };
    Raw::trusted(metadata).get("version")?.text().parse().ok()
}

/// Lets an edit start from nothing if it `replaces` each variable of the disabled version, so that none is lost.
fn check_disabled(
    write: &Authorization<'_, Change>,
    state: &State,
    replaces: &dyn Fn(&str) -> bool,
) -> Result<(), Refusal> {
    // The outcome confirms a guess of the names, so the caller must be allowed to know them.
    if keys::may_list_names(write)
        && rows::is_disclosed(&state.record.attributes)
        && let Some(value) = state.open_stored(write.worker(), state.number())?
        && keys::names(value.expose()).iter().map(String::as_str).all(replaces)
    {
        return Ok(());
    }
    let why = "the current version is disabled: write a new one, with all its variables, with `keyward kv put`";
    Err(Refusal::explained(Problem::SECRET_VERSION_DISABLED, why))
}

/// Only existing KV version 2 secrets of this server have a class of their own.
fn classification<O>(secret: &Authorization<'_, O>) -> Result<u8, Refusal> {
    if !secret.mount().is_local() {
        return Ok(Attributes::UNSET.classification);
    }
    let record = rows::record(secret.worker(), secret.mount().id, secret.path())?;
    Ok(record.map_or(Attributes::UNSET.classification, |record| record.attributes.classification))
}

/// Whether the value comes from a stored variable.
fn is_taken(edit: &KeyEdit) -> bool {
    matches!(edit.source, KeySource::Stored | KeySource::RolledBack | KeySource::Undone | KeySource::Copied)
}

fn exists_already(names: &[String]) -> Refusal {
    let mut named = printable(&names[..names.len().min(NAMED_MAX)].join(", "));
    if names.len() > NAMED_MAX {
        named += &format!(" and {} more", names.len() - NAMED_MAX);
    }
    Refusal::Described(Problem::KEY_EXISTS, format!("the secret has {named} already").into())
}
