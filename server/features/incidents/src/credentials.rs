//! Follows each exposed credential until somebody has answered for it. One that is no longer served may still work.
//!
//! Each credential has a `Fate`. It is served while any variable hands it out, withdrawn once none does, and revoked
//! once a person or the hook of a rotation has said that its issuer no longer accepts it. Credentials are recognised by
//! digests, called parts, so one that is in several variables is followed as one.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use keyward_api::incidents::{Fate, RowState, Variable};
use keyward_core::error::Refusal;
use keyward_core::runtime::worker::Worker;
use keyward_rotation::Rotation;
use keyward_secrets::store::SecretStore;
use keyward_secrets::store::leaked::Availability as Status;
use keyward_state::Draft;
use keyward_state::tenant::size::Allowance;
use serde::{Deserialize, Serialize};

use crate::copies::{Findings, Occurrence, is_kv};
use crate::record::{Answer, Lists, Record};
use crate::run::Run;
use crate::secrets::{ExposedVersion, Settlement};
use crate::{rotate, shared};

/// The most characters of a name, and the most parts of a value, that are stored. One row has many credentials.
const KEY_CHARS_MAX: usize = 256;
const PARTS_MAX: usize = 128;
/// The most marks that one command writes.
const MARKS_MAX: usize = 8;
/// The start of the name of a hook that has revoked a value. Stored incidents have it.
const HOOK: &str = "the hook of ";
static NO_PARTS: BTreeSet<u64> = BTreeSet::new();

/// A credential that was exposed in one variable, or a copy of it. It is stored, because its versions may be erased.
/// The fate of a copy is not followed: that of its source counts.
#[derive(Serialize, Deserialize)]
pub(crate) struct Known {
    variable: Variable,
    /// The digests of the passwords inside its value, or else of the whole value.
    parts: BTreeSet<u64>,
    /// Whether it was only found as a copy. `parts` are then all that it shares, such as a URL and its password.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_copy: bool,
    /// The newest version in which it was exposed.
    version: Option<u64>,
    fate: Fate,
    /// The person, hook or incident that has said so.
    revoked_by: Option<String>,
}

/// A variable that has or had a credential. Without parts, it stands for a whole secret.
#[derive(Clone, Copy)]
pub(crate) struct Place<'a> {
    pub(crate) path: &'a str,
    pub(crate) key: &'a str,
    pub(crate) parts: &'a BTreeSet<u64>,
    pub(crate) version: Option<u64>,
    pub(crate) is_current: bool,
}

/// The subject of one row: a value, or what could not be compared of one secret.
#[derive(Default)]
pub(crate) struct Credential<'a> {
    pub(crate) id: String,
    /// `None` if its store does not show that.
    pub(crate) fate: Option<Fate>,
    pub(crate) parts: BTreeSet<u64>,
    /// All that it has or had, beginning with those in which it was exposed.
    pub(crate) places: Vec<Place<'a>>,
    pub(crate) served: Vec<Place<'a>>,
    /// For a whole secret: the reason why its values are not followed one by one.
    pub(crate) remark: Option<&'static str>,
    /// Whether it is known to be revoked, even if it is still served.
    pub(crate) is_revoked: bool,
    /// `None` while its row is open.
    pub(crate) answer: Option<Answer>,
}

impl Known {
    pub(crate) fn new(path: &str, key: &str, parts: BTreeSet<u64>, version: Option<u64>) -> Self {
        Self {
            variable: Variable { path: path.to_owned(), key: key.chars().take(KEY_CHARS_MAX).collect() },
            parts: parts.into_iter().take(PARTS_MAX).collect(),
            is_copy: false,
            version,
            fate: Fate::Served,
            revoked_by: None,
        }
    }

    pub(crate) fn copy(path: &str, key: &str, parts: BTreeSet<u64>, version: Option<u64>) -> Self {
        Self { is_copy: true, ..Self::new(path, key, parts, version) }
    }

    fn place(&self) -> Place<'_> {
        let Variable { path, key } = &self.variable;
        Place { path, key, parts: &self.parts, version: self.version, is_current: false }
    }

    /// False for a copy, if the caller may not know its value, or if its name has been made a setting.
    fn is_in(&self, findings: &Findings) -> bool {
        !self.is_copy && self.parts.iter().any(|part| findings.is_from(&self.variable.path, *part))
    }

    fn revoker(&self, worker: &Worker, findings: &Findings) -> Result<Option<String>, Refusal> {
        let Variable { path, key } = &self.variable;
        let tables = worker.tables()?;
        let Some((mount, below)) = tables.mounts.resolve(path) else { return Ok(None) };

        // Somebody has said that the issuer accepts the values of these revocations again.
        let undone = SecretStore::ignored_marks(worker, (mount.id, below))?;
        let marks = self.parts.iter().map(|part| SecretStore::revoked_by(worker, (mount.id, below), *part));
        let marks = marks.collect::<Result<Option<Vec<_>>, Refusal>>()?;
        if let Some(by) =
            marks.filter(|all| !all.iter().any(|by| undone.contains(by.as_str()))).and_then(|mut all| all.pop())
        {
            return Ok(Some(if by.starts_with("rot_") { format!("{HOOK}{by}") } else { by }));
        }

        // The rotations of earlier releases left no mark.
        let has_revoked_it = |it: &Rotation| {
            let holding = |part: &u64| findings.holding(path, key, &BTreeSet::from([*part]), self.version);
            it.has_key(key)
                && it.has_revoked_old()
                && !undone.contains(&it.id.to_string())
                && self.parts.iter().all(|part| holding(part).is_replaced_by(it))
        };
        Ok(rotate::newest(worker, path, has_revoked_it)?.map(|it| format!("{HOOK}{}", it.id)))
    }
}

impl Place<'_> {
    pub(crate) fn variable(&self) -> Variable {
        Variable { path: self.path.to_owned(), key: self.key.to_owned() }
    }
}

impl Credential<'_> {
    /// `ended` is what is known about it without an answer to its row.
    fn settle(&mut self, record: &Record, ended: Option<Answer>) {
        let answer = record.answer(&self.id);
        self.is_revoked |= answer.is_some_and(|it| it.state == RowState::Revoked);
        self.answer = if self.fate == Some(Fate::Served) {
            // Readers still get it, so only somebody who knew that can have answered for it.
            answer.cloned().or(ended).filter(|it| it.state == RowState::Accepted && it.was_served)
        } else if self.is_revoked {
            self.fate = Some(Fate::Revoked);
            answer.filter(|it| it.state == RowState::Revoked).cloned().or(ended)
        } else {
            answer.cloned().or(ended)
        };
    }
}

/// Adds the credentials that the last search has met, and brings their fates up to date, in memory.
pub(crate) fn follow(run: &Run<'_>, record: &mut Record) -> Result<(), Refusal> {
    let Lists { findings, credentials, .. } = &mut record.lists;
    add(credentials, std::mem::take(&mut findings.known));

    let findings = &*findings;
    let places = findings.secrets.keys().flat_map(|path| served_in(findings, path));
    let served: HashSet<u64> = places.flat_map(|place| place.parts).copied().collect();
    for known in credentials.iter_mut().filter(|it| it.is_in(findings)) {
        if known.parts.iter().any(|part| served.contains(part)) {
            known.fate = Fate::Served;
            continue;
        }
        if known.revoked_by.is_none() {
            known.revoked_by = known.revoker(run.worker, findings)?;
        }
        known.fate = if known.revoked_by.is_some() { Fate::Revoked } else { Fate::Withdrawn };
    }

    let open = all(run.worker, record)?.into_iter().filter(|it| it.answer.is_none());
    record.lists.in_use = open.flat_map(|it| it.served).map(|place| place.path.to_owned()).collect();
    Ok(())
}

/// The credentials that the caller may know.
pub(crate) fn all<'a>(worker: &Worker, record: &'a Record) -> Result<Vec<Credential<'a>>, Refusal> {
    let Lists { findings, credentials, secrets, .. } = &record.lists;
    let mut visible = BTreeMap::<&str, Vec<&ExposedVersion>>::new();
    for secret in secrets.iter().filter(|it| it.is_visible) {
        visible.entry(&secret.shown.path).or_default().push(secret);
    }

    let shown = credentials.iter().filter(|it| visible.contains_key(it.variable.path.as_str()));
    let (sources, copies): (Vec<_>, Vec<_>) = shown.partition(|it| it.is_in(findings));
    let followed: HashSet<u64> = sources.iter().flat_map(|it| &it.parts).copied().collect();
    let still_served: HashSet<u64> =
        sources.iter().filter(|it| it.fate == Fate::Served).flat_map(|it| &it.parts).copied().collect();
    let mut revokers = HashMap::<u64, &String>::new();
    for known in &sources {
        revokers.extend(known.revoked_by.iter().flat_map(|by| known.parts.iter().map(move |part| (*part, by))));
    }

    // A copy of a role's password has no source among the variables.
    let served: Vec<_> = visible.keys().flat_map(|path| served_in(findings, path)).collect();
    let unfollowed = served.iter().copied().filter(|place| place.parts.iter().all(|part| !followed.contains(part)));
    let mut all = group(sources.iter().copied().map(Known::place).chain(unfollowed));

    let mut positions = HashMap::<u64, BTreeSet<usize>>::new();
    for (position, credential) in all.iter().enumerate() {
        for part in &credential.parts {
            positions.entry(*part).or_default().insert(position);
        }
    }
    let sharing = |place: &Place<'_>| -> BTreeSet<usize> {
        place.parts.iter().filter_map(|part| positions.get(part)).flatten().copied().collect()
    };
    for place in &served {
        sharing(place).into_iter().for_each(|position| all[position].served.push(*place));
    }

    for credential in &mut all {
        let is_served = !credential.served.is_empty() || credential.parts.iter().any(|it| still_served.contains(it));
        credential.fate = Some(if is_served { Fate::Served } else { Fate::Withdrawn });
        credential.id = shared::row_id(worker, "val", &format!("{:?}", credential.parts))?;
        credential.is_revoked = credential.parts.iter().all(|part| revokers.contains_key(part));

        let revoker = credential.parts.first().and_then(|part| revokers.get(part)).filter(|_| credential.is_revoked);
        let revocation = revoker.map(|by| {
            let state = if by.starts_with(HOOK) { RowState::Ended } else { RowState::Revoked };
            Answer { by: Some((*by).clone()), ..Answer::new(state) }
        });
        let is_among = |secret: &&ExposedVersion| credential.places.iter().any(|it| it.version == secret.shown.version);
        let paths: BTreeSet<&str> = credential.places.iter().map(|it| it.path).collect();
        let versions = paths.into_iter().filter_map(|path| visible.get(path)).flatten().copied().filter(is_among);
        let ended = revocation.or_else(|| confirmation(&Vec::from_iter(versions)));
        credential.settle(record, ended);
    }

    let stored = visible.keys().filter_map(|path| findings.secrets.get_key_value(*path));
    let stored = stored.flat_map(|(path, occurrences)| occurrences.iter().flat_map(move |it| places_in(path, it)));
    let copies = copies.into_iter().filter(|it| findings.secrets.contains_key(&it.variable.path)).map(Known::place);
    for place in stored.chain(copies) {
        sharing(&place).into_iter().for_each(|position| all[position].places.push(place));
    }

    for (path, versions) in visible {
        all.extend(whole_secret(worker, record, path, &versions, &followed)?);
    }
    Ok(all)
}

/// Stores the caller's word that the values of these rows are revoked, as a mark that every write reads.
pub(crate) async fn revoke(run: &Run<'_>, record: &mut Record, ids: &BTreeSet<&str>) -> Result<(), Refusal> {
    let tables = run.worker.tables()?;
    let mut marks = BTreeSet::new();
    let mut parts = BTreeSet::<u64>::new();
    for credential in all(run.worker, record)?.into_iter().filter(|it| ids.contains(it.id.as_str())) {
        for (mount, below) in credential.places.iter().filter_map(|place| tables.mounts.resolve(place.path)) {
            marks.insert((mount.id, below.to_owned(), credential.parts.clone()));
        }
        parts.extend(credential.parts);
    }

    let audit = run.audit(record, "update");
    let incident = record.summary.id.as_str();
    for batch in Vec::from_iter(marks).chunks(MARKS_MAX) {
        let decide = |draft: &mut Draft<'_>| {
            draft.allow(Allowance::Unlimited);
            batch.iter().try_for_each(|(mount, path, parts)| {
                SecretStore::mark_revoked(draft, (*mount, path.as_str()), incident, parts)
            })
        };
        run.worker.write(&audit, decide).await?;
    }

    for known in record.lists.credentials.iter_mut().filter(|it| it.parts.is_subset(&parts)) {
        known.revoked_by.get_or_insert_with(|| run.caller_name());
    }
    Ok(())
}

/// The variables of a secret that hand out an exposed value. A rotation holds a version only for its own keys.
pub(crate) fn served_in<'a>(findings: &'a Findings, path: &'a str) -> impl Iterator<Item = Place<'a>> {
    findings.served(path).flat_map(move |occurrence| {
        let is_served =
            move |key: &str| occurrence.rotated_keys.as_ref().is_none_or(|all| all.iter().any(|it| it == key));
        places_in(path, occurrence).filter(move |place| is_served(place.key))
    })
}

/// One row for a role, or for the versions of a secret whose values are not all known.
fn whole_secret<'a>(
    worker: &Worker,
    record: &Record,
    path: &'a str,
    versions: &[&ExposedVersion],
    followed: &HashSet<u64>,
) -> Result<Option<Credential<'a>>, Refusal> {
    let remark = |secret: &ExposedVersion| match record.lists.findings.source(secret) {
        _ if secret.trace.copy_of.is_some() => None,
        _ if secret.is_role() => Some(""),
        None => Some("its values were not compared, since this token may not read them or they are gone"),
        Some(value) if value.is_partial => Some("not all of its credentials are known"),
        Some(value) if value.all.is_empty() => (!record.has_principal()).then_some("it seems to have only settings"),
        Some(value) if value.all.iter().all(|part| !followed.contains(part)) => Some("its variables are not known"),
        Some(_) => secret.is_copied.then_some("the principal had it copied to another secret"),
    };
    let versions: Vec<_> = versions.iter().copied().filter(|it| remark(it).is_some()).collect();
    let Some(&newest) = versions.iter().max_by_key(|it| it.shown.version) else { return Ok(None) };

    let place = |secret: &&ExposedVersion| {
        let is_current = secret.shown.exposure == Status::Current;
        Place { path, key: "", parts: &NO_PARTS, version: secret.shown.version, is_current }
    };
    let is_served = |secret: &&&ExposedVersion| matches!(secret.shown.exposure, Status::Current | Status::InUse);
    let served: Vec<_> = versions.iter().filter(is_served).map(place).collect();
    // The version that has replaced it may have the same values.
    let has_variables = is_kv(&worker.tables()?.mounts, path);
    let is_uncompared = |it: &ExposedVersion| {
        let is_replaced = it.shown.exposure == Status::Replaced && it.shown.state == Settlement::Open;
        has_variables && is_replaced && record.lists.findings.source(it).is_none()
    };
    let is_known = versions.iter().all(|it| it.shown.exposure != Status::Unknown && !is_uncompared(it));
    let is_rotated = newest.is_role() && versions.iter().all(|it| it.shown.state == Settlement::Replaced);

    // An answer holds for these versions and keys.
    let scope: Vec<_> = versions.iter().map(|it| (it.shown.version, it.keys.count())).collect();
    let mut credential = Credential {
        id: shared::row_id(worker, "val", &format!("{path} {scope:?}"))?,
        fate: if served.is_empty() { is_known.then_some(Fate::Withdrawn) } else { Some(Fate::Served) },
        places: versions.iter().map(place).collect(),
        served,
        remark: remark(newest).filter(|text| !text.is_empty()),
        is_revoked: is_rotated,
        ..Credential::default()
    };
    credential.settle(record, is_rotated.then(|| Answer::new(RowState::Ended)).or_else(|| confirmation(&versions)));
    Ok(Some(credential))
}

/// Earlier releases stored a person's acceptance with each version.
fn confirmation(versions: &[&ExposedVersion]) -> Option<Answer> {
    let shown = &versions.last()?.shown;
    versions.iter().all(|it| it.shown.state == Settlement::Confirmed).then(|| Answer {
        at: shown.replaced_at.clone(),
        reason: shown.detail.clone().unwrap_or_default(),
        was_served: true,
        ..Answer::new(RowState::Accepted)
    })
}

fn places_in<'a>(path: &'a str, occurrence: &'a Occurrence) -> impl Iterator<Item = Place<'a>> {
    let is_current = occurrence.status == Status::Current;
    occurrence.keys.iter().map(move |(key, parts)| Place { path, key, parts, version: occurrence.number(), is_current })
}

/// Places with the same parts have the same credential. A file with two passwords is another than either of them.
fn group<'a>(places: impl Iterator<Item = Place<'a>>) -> Vec<Credential<'a>> {
    let mut groups = Vec::<Credential<'a>>::new();
    let mut positions = HashMap::new();
    for place in places {
        let position = *positions.entry(place.parts).or_insert(groups.len());
        if position == groups.len() {
            groups.push(Credential { parts: place.parts.clone(), ..Credential::default() });
        }
        groups[position].places.push(place);
    }
    groups
}

fn add(credentials: &mut Vec<Known>, found: Vec<Known>) {
    let identity = |it: &Known| (it.variable.to_string(), it.parts.clone());
    let mut positions: HashMap<_, _> = credentials.iter().enumerate().map(|(at, it)| (identity(it), at)).collect();
    for new in found {
        let position = *positions.entry(identity(&new)).or_insert(credentials.len());
        match credentials.get_mut(position) {
            Some(known) => {
                known.version = known.version.max(new.version);
                known.is_copy &= new.is_copy;
            }
            None => credentials.push(new),
        }
    }
}
