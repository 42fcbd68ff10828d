//! The stored values that an edit or a copy takes. A version is opened once, however many of its variables are taken.

use std::collections::BTreeMap;
use std::rc::Rc;

use keyward_core::authorization::secret::{Authorization, Change, Lifecycle, Read, Reason, VersionSelector};
use keyward_core::error::{Problem, Refusal};
use keyward_dotenv::needed_references;
use keyward_kv::keys::{as_json, each_member, to_secret};
use keyward_kv::{Resolution, Status, Version};
use keyward_model::SecretBytes;
use keyward_providers::Fault;
use keyward_usage::{Kind, ValueRead};

use super::{Rehearsal, place};
use crate::store::comparison::State;
use crate::store::lifecycle::expiry;
use crate::store::read::{common_version, counted_version, local_version, selector};
use crate::store::write::live;
use crate::store::{external, is_kv1, keys, rows};

/// The variables of one version.
pub struct OpenVersion {
    state: Rc<State>,
    number: u64,
    /// The version as the counts of reads name it in another store.
    counted: keyward_usage::Version,
    variables: BTreeMap<String, SecretBytes>,
}

impl Rehearsal {
    /// Opens the version that `read` names. No read is counted. If a value `goes_back` to its own variable, the version
    /// may be a disabled one that the caller could enable.
    ///
    /// # Errors
    /// The version has no value, or the secret's attributes forbid the read.
    pub async fn open(&mut self, read: &Authorization<'_, Read>, goes_back: bool) -> Result<Rc<OpenVersion>, Refusal> {
        let state = self.state(read).await?;
        let number = select(read, &state, goes_back)?;
        let place = place(read);
        if let Some((_, opened)) = self.opened.as_ref().filter(|(at, it)| *at == place && it.number == number) {
            return Ok(Rc::clone(opened));
        }

        let (value, counted) = fetch(read, &state, number).await?;
        let variables =
            each_member(value.expose()).map(|(name, value)| (name.into_owned(), to_secret(value))).collect();
        let opened = Rc::new(OpenVersion { state, number, counted, variables });
        Ok(Rc::clone(&self.opened.insert((place, opened)).1))
    }

    /// The number and the whole value of the version that `read` names.
    pub(super) async fn value(&mut self, read: &Authorization<'_, Read>) -> Result<(u64, SecretBytes), Refusal> {
        let state = self.state(read).await?;
        let number = select(read, &state, false)?;
        Ok((number, fetch(read, &state, number).await?.0))
    }
}

impl OpenVersion {
    /// The names of its variables.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.variables.keys().map(String::as_str)
    }

    /// The JSON of one variable.
    ///
    /// # Errors
    /// The version lacks it.
    pub fn value(&self, key: &str) -> Result<SecretBytes, Refusal> {
        let value = self.variables.get(key).map(|value| SecretBytes::new(value.expose().clone()));
        value.ok_or(Refusal::explained(Problem::SECRET_KEY_NOT_FOUND, "that version does not have the key"))
    }

    /// The other variables of this version to which `key` refers, if the caller of `read` may know that they are there.
    ///
    /// # Errors
    /// The remote decision point gives no answer.
    pub async fn needs(&self, read: &Authorization<'_, Read>, key: &str) -> Result<Vec<String>, Refusal> {
        let text = self.variables.get(key).map_or("", |value| as_json(value.expose()).text());
        let needs = needed_references(text).filter(|name| *name != key && self.variables.contains_key(*name));
        let mut needs: Vec<_> = needs.map(str::to_owned).collect();
        needs.sort_unstable();
        needs.dedup();

        let Some(caller) = read.authorizer().filter(|_| !needs.is_empty()) else { return Ok(needs) };
        let may_know = || match &read.operation().version {
            VersionSelector::Current => Ok(keys::may_list_names(read)),
            version => Ok(read.may(&Read::new(version.clone(), Reason::Disclose))),
        };
        Ok(if caller.consult(may_know).await? { needs } else { Vec::new() })
    }

    /// Counts the variable that `read` names, or all of them, as copied.
    pub fn count(&self, read: &Authorization<'_, Read>) {
        let mount = read.mount();
        let obtained = if !mount.is_local() {
            ValueRead { version: self.counted, ..ValueRead::by_path(Kind::External, mount, read.path()) }
        } else if is_kv1(mount) {
            ValueRead::by_path(Kind::Unversioned, mount, read.path())
        } else {
            let mut obtained = local_version(read, &self.state.record, self.number);
            if let Some(key) = &read.operation().key {
                obtained.version = obtained.version.with_key(key);
            }
            obtained
        };
        keyward_usage::count(read, &obtained);
    }
}

/// The number of the version that `read` may open. It makes the checks of an ordinary read.
fn select(read: &Authorization<'_, Read>, state: &State, goes_back: bool) -> Result<u64, Refusal> {
    let operation = read.operation();
    let number = match &operation.version {
        _ if read.mount().is_local() => select_local(read, state, goes_back)?,
        VersionSelector::Number(number) => *number,
        VersionSelector::Alias(name) if name != "current" => {
            return Err(Refusal::Problem(Problem::VERSION_NOT_SUPPORTED));
        }
        VersionSelector::Current | VersionSelector::Alias(_) => {
            state.current().map(|_| state.record.current_number())?
        }
    };
    if state.has_numbers {
        read.audit().borrow_mut().version = Some(number);
    }
    Ok(number)
}

fn select_local(read: &Authorization<'_, Read>, state: &State, goes_back: bool) -> Result<u64, Refusal> {
    let State { record, now, .. } = state;
    let operation = read.operation();
    if !state.exists {
        return Err(Fault::Absent.into());
    }

    // These come before the version is resolved, so that a refusal tells nothing about the versions.
    rows::check_reason(&record.attributes, operation.reason)?;
    read.check_staleness(record.attributes.classification)?;
    if let VersionSelector::Alias(name) = &operation.version {
        read.check_effective_alias(record.effective_alias(name, *now))?;
    }

    let wanted = selector(&operation.version);
    let spared = operation.key.as_deref().map(|key| record.resolve_key(wanted, key, *now));
    let version = match spared {
        Some(Resolution::Live(version)) => version,
        _ => match disabled(read, state).filter(|_| goes_back) {
            Some(version) => version,
            None => live(record, wanted, *now)?,
        },
    };

    // A policy that limits `version` must not be avoided by an alias.
    if matches!(operation.version, VersionSelector::Alias(_)) && version.number != record.current_number() {
        read.check_aliased_version(version.number)?;
    }
    // The copy would outlive the expiry.
    if operation.reason == Reason::Export && version.expires.is_some() {
        return Err(expiry::not_kept());
    }
    Ok(version.number)
}

/// The disabled version that `read` names. A caller who could enable it and read it gains nothing by opening it.
fn disabled<'s>(read: &Authorization<'_, Read>, state: &'s State) -> Option<&'s Version> {
    let VersionSelector::Number(number) = read.operation().version else { return None };
    state.record.version(number).filter(|version| {
        version.status_at(state.now) == Status::Disabled
            && !version.is_deleted(state.now)
            && read.may(&Change::Lifecycle(Lifecycle::Enable(number)))
    })
}

async fn fetch(
    read: &Authorization<'_, Read>,
    state: &State,
    number: u64,
) -> Result<(SecretBytes, keyward_usage::Version), Refusal> {
    let (value, version) = match state.record.version(number).filter(|_| state.can_open(number)) {
        Some(version) => (state.open(read.worker(), version)?, state.has_numbers.then(|| common_version(version))),
        None => Box::pin(external::read(read)).await.map(|found| (found.data, found.version))?,
    };
    Ok((value, version.as_ref().map_or(0.into(), counted_version)))
}
