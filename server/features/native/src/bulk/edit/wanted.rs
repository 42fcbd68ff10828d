//! Finds the values of an edit. It takes them version by version, so its work is linear in their number.

use std::collections::BTreeMap;

use keyward_api::variables::Existing;
use keyward_core::authorization::secret::{Authorization, KeyEdit, KeySource, Read, VersionSelector};
use keyward_core::error::{Problem, Refusal};
use keyward_kv::keys::{as_json, json_string, to_secret};
use keyward_model::SecretBytes;
use keyward_model::text::printable;
use keyward_rotation::generator;
use keyward_secrets::store::credentials::Classifier;
use keyward_secrets::store::{Arrival, Intent, Rehearsal, SecretStore, Undo, WantedKey};

use super::{AuthorizedEdit, Mode};
use crate::bulk::budget::Budget;
use crate::bulk::input::edit::{Source, Verb, Whole};

/// The changes of an edit.
#[derive(Default)]
pub(super) struct Wanted {
    /// The change of each variable, with its value.
    pub(super) keys: BTreeMap<String, WantedKey>,
    /// The version that each undo goes back to.
    pub(super) restored: BTreeMap<String, u64>,
    /// The origins of the values.
    pub(super) intent: Intent,
}

/// The search for the values of one edit.
struct Search<'s, 'a> {
    edit: &'s AuthorizedEdit<'a>,
    secrets: &'s mut Rehearsal,
    budget: &'s Budget,
    mode: Mode,
    wanted: Wanted,
}

impl Wanted {
    /// Takes the stored values from `secrets`.
    pub(super) async fn of(
        edit: &AuthorizedEdit<'_>,
        secrets: &mut Rehearsal,
        budget: &Budget,
        mode: Mode,
    ) -> Result<Self, Refusal> {
        let mut search = Search { edit, secrets, budget, mode, wanted: Self::default() };
        match edit.edit.whole.as_ref().zip(edit.whole.as_ref()) {
            Some((Whole::Copy(_), read)) => Box::pin(search.copy_all(read)).await?,
            Some((Whole::Undo, read)) => Box::pin(search.undo_all(read)).await?,
            None => {
                search.add_given()?;
                Box::pin(search.add_copied()).await?;
                Box::pin(search.add_undone()).await?;
            }
        }
        Ok(search.wanted)
    }
}

impl<'s, 'a> Search<'s, 'a> {
    /// The variables that take no stored value.
    fn add_given(&mut self) -> Result<(), Refusal> {
        let edit = self.edit;
        self.wanted.keys.extend(edit.edit.renamed().map(|source| (source.key.clone(), removed())));

        for (name, variable) in &edit.edit.variables {
            let (value, source) = match &variable.verb {
                Verb::Set(value) => (Some(to_secret(crate::raw(value))), KeySource::Given),
                Verb::Remove => (None, KeySource::Given),
                Verb::Generate(kind) => {
                    let text = generator::generate(edit.write.worker(), kind)?;
                    (Some(json_string(text.expose())), KeySource::Generated)
                }
                Verb::Copy(_) | Verb::Move(_) | Verb::Undo(_) => continue,
            };
            self.add(name, KeyEdit { value, source }, variable.existing)?;
        }
        Ok(())
    }

    async fn add_copied(&mut self) -> Result<(), Refusal> {
        let edit = self.edit;
        let mut copied = Vec::new();
        let mut uses = BTreeMap::<_, usize>::new();
        for (name, variable) in &edit.edit.variables {
            if let Verb::Copy(from) | Verb::Move(from) = &variable.verb {
                copied.push((name, from, variable.existing));
                *uses.entry((&from.secret.path, &from.key)).or_default() += 1;
            }
        }
        if copied.is_empty() {
            return Ok(());
        }
        copied.sort_by_cached_key(|(_, from, _)| (from.secret.path.clone(), format!("{:?}", from.version)));

        let classifier = Classifier::load(edit.write.worker())?;
        let mut checked = None;
        for (name, from, existing) in copied {
            let read = self.read_of(name)?;
            let is_checked = checked.replace(&from.secret.path) == Some(&from.secret.path);
            let classes = if is_checked { Ok(()) } else { SecretStore::check_classes(read, &edit.write) };
            let taken = match classes {
                Ok(()) => Box::pin(self.take(read, name, from, &classifier)).await,
                Err(refusal) => Err(refusal),
            };
            let value = self.mode.record(read, taken).await?;

            // The first copy of a value tells whether all of them fit.
            let count = uses.remove(&(&from.secret.path, &from.key)).unwrap_or_default();
            let budget = self.budget;
            budget.lend(async { budget.charge(count * value.expose().len()) }).await?;

            let source = match from.version {
                _ if !from.is_same_secret => KeySource::Copied,
                VersionSelector::Number(_) if from.key == *name => KeySource::RolledBack,
                _ => KeySource::Stored,
            };
            self.add(name, KeyEdit { value: Some(value), source }, existing)?;
        }
        Ok(())
    }

    /// The value for the variable `name`. It counts as read only if it leaves its secret, or if it is a credential
    /// that `name` turns into a setting: a later read of a setting exposes nothing.
    async fn take(
        &mut self,
        read: &Authorization<'_, Read>,
        name: &str,
        from: &Source,
        classifier: &Classifier,
    ) -> Result<SecretBytes, Refusal> {
        let explain = |refusal: Refusal| match refusal.problem() {
            problem @ (Problem::SECRET_NOT_FOUND | Problem::SECRET_KEY_NOT_FOUND) => {
                Refusal::Described(problem, format!("the source has no variable {}", printable(&from.key)).into())
            }
            _ => refusal,
        };
        let is_pinned = matches!(from.version, VersionSelector::Number(_));
        let goes_back = from.is_same_secret && from.key == name && is_pinned;
        let version = self.secrets.open(read, goes_back).await.map_err(explain)?;
        let value = version.value(&from.key).map_err(explain)?;

        let json = as_json(value.expose());
        let becomes_setting = || classifier.is_credential(&from.key, json) && !classifier.is_credential(name, json);
        if self.mode == Mode::Real && (!from.is_same_secret || (from.key != name && becomes_setting())) {
            version.count(read);
        }

        let mut arrival = Arrival { source: None, key: from.key.clone(), needs: version.needs(read, &from.key).await? };
        if !from.is_same_secret {
            arrival.source = Some(self.secrets.add_source(&self.edit.judge, read, &self.edit.write).await?);
        }
        self.wanted.intent.arrivals.insert(name.to_owned(), arrival);
        Ok(value)
    }

    async fn add_undone(&mut self) -> Result<(), Refusal> {
        let edit = self.edit;
        let undone = edit.edit.variables.iter().filter(|(_, variable)| matches!(variable.verb, Verb::Undo(_)));
        let (names, existing): (Vec<_>, Vec<_>) = undone.map(|(name, it)| (name.as_str(), it.existing)).unzip();
        let Some(first) = names.first() else { return Ok(()) };

        let first = self.read_of(first)?;
        let found = match self.secrets.previous_versions(first, &names).await {
            Ok(found) => found,
            Err(refusal) => return self.mode.record(first, Err(refusal)).await,
        };
        let mut found: Vec<_> = found.into_iter().zip(names.into_iter().zip(existing)).collect();
        found.sort_by_key(|(number, _)| number.as_ref().ok().copied());

        for (number, (name, existing)) in found {
            let read = self.read_of(name)?;
            let taken = match number {
                Ok(number) => Box::pin(self.take_back(read, name, number)).await,
                Err(refusal) => Err(refusal),
            };
            let value = self.mode.record(read, taken).await?;
            self.add(name, KeyEdit { value: Some(value), source: KeySource::Undone }, existing)?;
        }
        Ok(())
    }

    /// The value that the variable `name` had in the version `number`.
    async fn take_back(
        &mut self,
        read: &Authorization<'_, Read>,
        name: &str,
        number: u64,
    ) -> Result<SecretBytes, Refusal> {
        let read = Rehearsal::pin(read, number).await?;
        let version = self.secrets.open(&read, true).await?;
        let arrival = Arrival { source: None, key: name.to_owned(), needs: version.needs(&read, name).await? };
        self.wanted.intent.arrivals.insert(name.to_owned(), arrival);
        self.wanted.restored.insert(name.to_owned(), number);
        version.value(name)
    }

    /// All variables of the secret of `read`.
    async fn copy_all(&mut self, read: &Authorization<'_, Read>) -> Result<(), Refusal> {
        let edit = self.edit;
        let opened = match SecretStore::check_classes(read, &edit.write) {
            Ok(()) => self.secrets.open(read, false).await,
            Err(refusal) => Err(refusal),
        };
        if let (Ok(version), Mode::Real) = (&opened, self.mode) {
            version.count(read);
        }
        let version = self.mode.record(read, opened).await.map_err(|refusal| match refusal.problem() {
            problem @ Problem::SECRET_NOT_FOUND => Refusal::explained(problem, "the source does not exist"),
            problem @ Problem::SECRET_VERSION_DELETED => Refusal::explained(problem, "the source is deleted"),
            _ => refusal,
        })?;

        let existing = edit.edit.existing.unwrap_or(Existing::Refuse);
        for name in version.names() {
            self.add(name, KeyEdit { value: Some(version.value(name)?), source: KeySource::Copied }, existing)?;
        }
        if self.wanted.keys.is_empty() {
            return Err(Refusal::explained(Problem::SECRET_KEY_NOT_FOUND, "the source has no variables"));
        }
        self.wanted.intent.source = Some(self.secrets.add_source(&edit.judge, read, &edit.write).await?);
        Ok(())
    }

    /// The changes that take back the last one.
    async fn undo_all(&mut self, read: &Authorization<'_, Read>) -> Result<(), Refusal> {
        let undo = self.secrets.undo(read).await;
        let Undo { from, values, is_idle, finding } = self.mode.record(read, undo).await?;

        // Only a new version tells the next undo that this change is taken back.
        self.wanted.intent.keeps_version = is_idle;
        // A caller who states the version has seen whose change it is.
        self.wanted.intent.findings.extend(finding.filter(|_| self.edit.edit.expected.is_none()));
        for (name, value) in values {
            self.add(&name, KeyEdit { value, source: KeySource::Undone }, Existing::Replace)?;
            self.wanted.restored.insert(name, from);
        }
        Ok(())
    }

    fn add(&mut self, name: &str, edit: KeyEdit, existing: Existing) -> Result<(), Refusal> {
        self.budget.charge(edit.value.as_ref().map_or(0, |value| value.expose().len()))?;
        // The name of a renamed variable is free for another one.
        let existing = if self.wanted.keys.contains_key(name) { Existing::Replace } else { existing };
        self.wanted.keys.insert(name.to_owned(), WantedKey { edit, existing });
        Ok(())
    }

    fn read_of(&self, name: &str) -> Result<&'s Authorization<'a, Read>, Refusal> {
        self.edit.reads.get(name).ok_or_else(|| Refusal::internal("the source of a variable was not authorized"))
    }
}

/// The removal of a variable.
pub(super) fn removed() -> WantedKey {
    WantedKey { edit: KeyEdit { value: None, source: KeySource::Given }, existing: Existing::Replace }
}
