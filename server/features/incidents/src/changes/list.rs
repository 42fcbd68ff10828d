//! Turns a principal's audit records into changes to review and exposed versions. A second pass adds no duplicate.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use keyward_api::audit::record::Record as AuditRecord;
use keyward_api::audit::uris::OBJECTS;
use keyward_api::audit::{ResolveRequest, uris};
use keyward_api::incidents::Change;
use keyward_api::routes::audit::RESOLVE_AUDIT_NAMES;
use keyward_core::audit::references;
use keyward_core::error::Refusal;
use keyward_core::pipeline::registry::Registry;
use keyward_model::event::EventKind;
use keyward_model::{Timestamp, secret_uri};
use keyward_reports::SeenKeys;
use keyward_secrets::store::SecretStore;
use keyward_secrets::store::leaked::Availability;

use super::{REQUESTED, RESOLVE_PATH, ask, commands};
use crate::record::{Record, time};
use crate::review;
use crate::run::{Run, cause, is_temporary};
use crate::secrets::ExposedVersion;

pub(super) const REFERENCE: &str = "rr1.";
/// The actions of changes whose event does not say that they are one.
const ACTIONS: [&str; 13] = [
    "administer",
    "create",
    "policy_write",
    "policy_activate",
    "policy_approve",
    "owner_update",
    "write",
    "write_metadata",
    "delete",
    "undelete",
    "destroy",
    "rotate",
    "promote",
];
/// The most changes that are listed. Writes of values, which are also listed as versions, may take half of that.
const CHANGES_MAX: usize = 2000;
/// With this many exposed versions, written ones are no longer added.
const VERSIONS_MAX: usize = 100_000;
const RESOLVED_MAX: usize = 256;
/// The object of a write whose secret has no known path, so that only a person can judge its value.
const UNNAMED_SECRET: &str = "deleted, moved or external secret";
/// The action of an unwrapping without a login. Its record has the origins of the sender.
pub(super) const OPEN_LINK: &str = "open_link";
/// The object of the principal's unwrapping. The content is gone, so only a person can judge it.
const RECEIVED: &str = "value or credential that somebody else wrapped";

/// The keys whose values the principal has written, by path and version.
type Written = BTreeMap<(String, Option<u64>), SeenKeys>;

/// The URIs behind references; `None` for those that the server cannot name.
pub(super) struct Names(HashMap<String, Option<String>>);

impl Names {
    /// Begins with the listed secrets, which keep their names when they are deleted.
    pub(super) fn of(run: &Run<'_>, record: &Record) -> Result<Self, Refusal> {
        let keys = run.worker.app.barrier.keyring()?;
        let tables = run.worker.tables()?;
        let mut names = HashMap::new();
        for secret in &record.lists.secrets {
            let Some((mount, path)) = tables.mounts.resolve(&secret.shown.path) else { continue };
            let scheme = format!("{}://", mount.scheme());
            for place in mount.moves.iter().map(|moved| &moved.from).chain([&mount.path]) {
                let is_reused = tables.mounts.get(place).is_some_and(|other| other.id != mount.id);
                if !is_reused {
                    let uri = uris::uri(&scheme, &mount.path, path);
                    names.insert(references::reference(&keys, &scheme, place, path), Some(uri));
                }
            }
        }

        Ok(Self(names))
    }

    async fn resolve(&mut self, run: &Run<'_>, incident: &str, found: &[&AuditRecord]) -> Result<(), Refusal> {
        let all = found.iter().map(|found| object_or_resource_ref(found));
        let unknown: BTreeSet<_> = all.filter(|it| it.starts_with(REFERENCE) && !self.0.contains_key(*it)).collect();
        for refs in Vec::from_iter(unknown).chunks(RESOLVED_MAX) {
            let request = ResolveRequest::of_names(refs.iter().copied().map(str::to_owned).collect(), Vec::new());
            let mut uris = ask(run, incident, RESOLVE_AUDIT_NAMES.with(&request)).await?.uris.unwrap_or_default();
            self.0.extend(refs.iter().map(|it| ((*it).to_owned(), uris.remove(*it))));
        }
        Ok(())
    }
}

pub(super) async fn add(
    run: &Run<'_>,
    record: &mut Record,
    own: &[&AuditRecord],
    names: &mut Names,
) -> Result<(), Refusal> {
    let changes: Vec<&AuditRecord> =
        own.iter().copied().filter(|found| is_change(found) || is_receipt(found)).collect();
    match names.resolve(run, &record.summary.id, &changes).await {
        Ok(()) => {}
        Err(refusal) if is_temporary(&refusal) => return Err(refusal),
        Err(refusal) => {
            let gap = format!("its changes have no names: POST {RESOLVE_PATH}: {}", cause(&refusal)?);
            record.progress.search.gap = Some(gap);
        }
    }

    let tables = run.worker.tables()?;
    let keyring = run.worker.app.barrier.keyring()?;
    let mut written = Written::new();
    record.progress.search.commands.add_page(&changes);

    for found in changes {
        let engine = Registry::of(&run.worker.app).engine(found.engine.as_deref().unwrap_or_default());
        record.progress.search.has_authority_key |=
            found.is(EventKind::KeyExported) && engine.is_some_and(|engine| engine.certificates.is_some());
        let uri = names.0.get(object_or_resource_ref(found)).and_then(Option::as_deref);
        let mut change = Change { step_of: record.progress.search.commands.of_step(found), ..describe(found, uri) };
        // A review needs the users and roles that a command has touched.
        let is_needless_step = change.step_of.is_some() && !change.name.starts_with("auth/");
        // The schedule itself is an item.
        let is_scheduled = found.channel == "system" && matches!(change.verb.as_str(), "promote" | "destroy");
        if is_needless_step || is_scheduled || commands::is_own_login(&tables.mounts, record, &change) {
            continue;
        }
        commands::adopt_acceptance(&mut record.lists.changes, &change);

        if is_receipt(found) {
            // The secret ids of a role end with its block.
            let role = change.name.strip_suffix("/secret-id");
            if role.is_some() && role == record.principal.login_path.as_deref() {
                continue;
            }
            change.verb = "unwrap".into();
            change.object = RECEIVED.into();
        }

        // A schedule generates its values, and its author does not see them.
        if found.is(EventKind::VersionCreated) && found.channel != "system" {
            match uri.and_then(|uri| secret_uri::unescape(uri.split_once("://")?.1)) {
                Some(path) if tables.mounts.resolve(&path).is_some_and(|(mount, _)| mount.has_secrets()) => {
                    // The writer of a whole value knows all of its keys.
                    let given = found.given_variables.as_deref();
                    let keys = given.and_then(|it| SecretStore::given_variables(&keyring, it)).unwrap_or_default();
                    let version = found.kv_version.filter(|number| *number > 0);
                    written.entry((path, version)).and_modify(|known| known.include(&keys)).or_insert(keys);
                    if record.lists.changes.len() >= CHANGES_MAX / 2 {
                        if !review::is_suspect(record, &change) {
                            continue;
                        }
                        change.object = "further secrets".into();
                        change.name = "(too many to list: see `keyward audit search`)".into();
                    }
                }
                Some(_) => {}
                None => change.object = UNNAMED_SECRET.into(),
            }
        }

        add_change(record, change);
    }

    add_versions(record, written);
    Ok(())
}

/// Adds one entry for all links of others that were opened since the principal's time began, as no record says by whom.
pub(super) fn add_opened_link(record: &mut Record, found: &AuditRecord) {
    let at = found.time();
    if at.map(Timestamp::seconds) >= record.evidence_since().map(Timestamp::seconds) {
        let change = Change {
            verb: "open".into(),
            object: "share links or wrapped credentials of others".into(),
            name: format!(
                "(without a login, so perhaps by the principal: see `keyward audit search -action={OPEN_LINK}`)"
            ),
            ..describe(found, None)
        };
        add_change(record, change);
    }
}

fn is_receipt(found: &AuditRecord) -> bool {
    found.action == "unwrap"
}

fn is_change(found: &AuditRecord) -> bool {
    use EventKind::{KeyChanged, SysConfig, SysRead, TokenIssued, VersionCreated};
    // Tokens end with the block, and their cubbyholes with them.
    if is_any(found, &[SysRead, TokenIssued]) || found.engine.as_deref() == Some("cubbyhole") {
        return false;
    }
    is_any(found, &[SysConfig, KeyChanged, VersionCreated]) || ACTIONS.contains(&found.action.as_str())
}

fn is_any(found: &AuditRecord, kinds: &[EventKind]) -> bool {
    found.event.is_some_and(|event| kinds.contains(&event))
}

/// The reference of the changed object, or else that of the request's resource.
fn object_or_resource_ref(found: &AuditRecord) -> &str {
    found.change.reference.as_deref().or(found.resource_ref.as_deref()).unwrap_or_default()
}

fn describe(found: &AuditRecord, uri: Option<&str>) -> Change {
    let verb = if found.change.verb.is_empty() { &found.action } else { &found.change.verb };
    let object = if found.is(EventKind::WrapIssued) {
        "wrapped response"
    } else if found.is(EventKind::KeyChanged) {
        "key"
    } else {
        "secret"
    };

    let stage = if found.is(EventKind::ApprovalRequested) { REQUESTED } else { "" };
    Change {
        at: found.time().map(time).unwrap_or_default(),
        verb: format!("{stage}{verb}"),
        object: found.change.object.as_deref().unwrap_or(object).to_owned(),
        name: uri.map_or(object_or_resource_ref(found), |uri| uri.strip_prefix(OBJECTS).unwrap_or(uri)).to_owned(),
        step_of: None,
        record_id: found.id.clone().unwrap_or_default(),
    }
}

fn add_change(record: &mut Record, change: Change) {
    let changes = &mut record.lists.changes;

    // All share links have one path.
    let is_link = change.name.starts_with("sys/wrapping/");
    let stands_alone = is_link || commands::OBJECTS.contains(&change.object.as_str());

    let is_same = |other: &Change| {
        other.record_id == change.record_id
            || (!stands_alone
                && other.step_of == change.step_of
                && other.name == change.name
                && other.verb == change.verb
                && other.object == change.object)
    };
    match changes.iter().position(is_same) {
        // An earlier caller may have lacked the right to see its name.
        Some(index) if changes[index].name.starts_with(REFERENCE) && changes[index].record_id == change.record_id => {
            changes[index] = change;
        }
        Some(_) => {}
        None if changes.len() < CHANGES_MAX => changes.push(change),
        None => {
            let gap = format!("only {CHANGES_MAX} changes are listed: see `keyward audit search`");
            record.progress.search.gap = Some(gap);
        }
    }
}

fn add_versions(record: &mut Record, mut written: Written) {
    if written.is_empty() {
        return;
    }

    let secrets = &mut record.lists.secrets;
    for secret in secrets.iter_mut() {
        if let Some(keys) = written.remove(&(secret.shown.path.clone(), secret.shown.version)) {
            secret.is_written = true;
            secret.add_keys(&keys);
        }
    }

    if !written.is_empty() && secrets.len() >= VERSIONS_MAX {
        record.progress.search.gap =
            Some(format!("only {VERSIONS_MAX} versions are listed: see `keyward audit search`"));
        return;
    }

    for ((path, version), keys) in written {
        let mut secret = ExposedVersion::new(path, version, None, Availability::Unknown);
        secret.is_written = true;
        secret.keys = keys;
        secrets.push(secret);
    }
}
