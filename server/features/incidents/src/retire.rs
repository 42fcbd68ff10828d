//! Ends the older versions and share links that have an exposed value, and marks its secrets against a rollback.
//!
//! Replacing a value leaves it readable in these places, which are called leftovers here. They are derived from the
//! findings of each run, and ended by ordinary requests in the caller's name. A mark stores the digests of the exposed
//! credentials with the secret, so that the store recognises them if they come back.

use std::collections::{BTreeSet, HashSet};

use keyward_api::incidents::{Item, ItemState, Kind};
use keyward_api::routes::secrets::DISABLE_VERSION;
use keyward_api::secret_changes::DisableRequest;
use keyward_core::authorization::secret::{Change, Lifecycle};
use keyward_core::error::Refusal;
use keyward_core::tables::mounts::{Mount, MountTable};
use keyward_kv::Disable;
use keyward_model::Id;
use keyward_model::text::quoted;
use keyward_secrets::store::SecretStore;
use keyward_secrets::store::leaked::{Availability as Status, Fingerprints};
use keyward_state::Draft;
use keyward_state::tenant::size::Allowance;
use serde_json::{Value, json};

use crate::principal::REVOKE_PATH;
use crate::record::Record;
use crate::run::{Run, cause};
use crate::{contain, copies, credentials, review, sessions};

/// The most marks that one command writes.
const MARKS_MAX: usize = 32;
const OLDER_VERSION: &str = "older version";
const RETRY: &str = "run `keyward incident retry` with the right to";
const DISABLE_RIGHT: &str = "disable it, which `keyward access renew` adds to a `write` entry from before 0.19";

/// An older version or share link.
struct Leftover {
    item: Item,
    target: Target,
}

enum Target {
    /// Without `keys`, the whole version ends.
    Version {
        path: String,
        id: Id,
        number: u64,
        keys: Vec<String>,
    },
    Link {
        accessor: String,
    },
}

impl Target {
    /// The route and the body of the request that ends it. An external store can only soft-delete a version.
    fn request(&self, mounts: &MountTable) -> (String, Value) {
        match self {
            Self::Version { path, id, number, keys } => match mounts.resolve(path) {
                Some((mount, below)) if !mount.is_local() => {
                    (format!("{}delete/{below}", mount.path), json!({ "versions": [number] }))
                }
                _ => {
                    let request = DisableRequest { emergency: false, keys: keys.clone() };
                    let mut request = DISABLE_VERSION.at([&id.to_uuid(), &number.to_string()], &request).request;
                    (request.path(), request.body.take().unwrap_or_default())
                }
            },
            Self::Link { accessor } => (REVOKE_PATH.into(), json!({ "accessor": accessor })),
        }
    }
}

/// The leftovers that this run has found. They are not stored, because their names depend on the caller's rights.
pub(crate) fn items(record: &Record) -> impl Iterator<Item = Item> {
    // Every step and the close disable older versions, so they need a person only if that fails.
    let shows_versions = record.summary.id.is_empty() || record.lists.findings.are_versions_left;
    let is_shown = move |item: &Item| shows_versions || item.kind != OLDER_VERSION || waits_for_rotation(item);
    leftovers(record).into_iter().map(|it| it.item).filter(is_shown)
}

/// Whether an item of an open incident is a version that a rotation holds, so that a retry cannot end it.
pub(crate) fn waits_for_rotation(item: &Item) -> bool {
    item.kind == OLDER_VERSION && item.state == ItemState::Pending
}

pub(crate) fn waits_for_close(record: &Record) -> bool {
    items(record).count() < leftovers(record).len()
}

/// Keeps a status from showing no open row to a caller whose close would be refused.
pub(crate) fn check_close(run: &Run<'_>, findings: &mut copies::Findings) -> Result<(), Refusal> {
    let tables = run.worker.tables()?;
    let request = run.caller.local_request();
    let audit = run.caller.audit(run.worker, &request);
    let caller = run.caller.authorizer(run.worker, &request, &audit);

    for (path, all) in &findings.secrets {
        let Some((mount, below)) = tables.mounts.resolve(path) else { continue };
        for (_, number) in all.iter().filter(|it| it.status == Status::Replaced).filter_map(|it| it.version) {
            if !caller.permits_locally(mount, below, &disabling(mount, number))? {
                findings.are_versions_left = true;
            } else if !mount.is_local()
                && let Some(change) = caller.try_authorize(mount, below, disabling(mount, number))?
                && SecretStore::is_held_external(&change)?
            {
                // Unlike a local secret, the store has no state that shows the version as still in use.
                findings.rotating.insert(path.clone());
            }
        }
    }
    Ok(())
}

/// The change that makes a version unreadable in this kind of mount.
fn disabling(mount: &Mount, number: u64) -> Change {
    if mount.is_local() {
        Change::Lifecycle(Lifecycle::Disable(number, Disable::Ordinary, Vec::new()))
    } else {
        Change::DeleteVersions(vec![number.cast_signed()])
    }
}

/// Acts on the findings of this run. A step that fails leaves its item.
pub(crate) async fn advance(run: &Run<'_>, record: &mut Record) -> Result<(), Refusal> {
    if record.summary.block_only {
        return Ok(());
    }
    sessions::end(run, record).await?;

    let mut failure = Box::pin(mark(run, record)).await.err();
    let mut has_ended_any = false;
    let turn = run.further_turn();
    for Leftover { target, .. } in leftovers(record).iter().take_while(|_| !turn.is_spent()) {
        let (route, body) = target.request(&run.worker.tables()?.mounts);
        match run.post(&record.summary.id, &route, &body).await {
            Ok(_) => has_ended_any = true,
            Err(refusal) => failure = Some(refusal),
        }
    }

    if has_ended_any {
        copies::search(run, record).await?;
    }

    check_close(run, &mut record.lists.findings)?;
    record.lists.findings.are_versions_left = true;
    if let Some(refusal) = failure {
        let note = format!("an exposed value may stay readable, or come back by a rollback: {}", cause(&refusal)?);
        record.lists.findings.notes.insert(note);
    }

    Ok(())
}

/// A copy or link may hold a guess, and ending it tells its maker that the guess was right. So both wait for this to end.
fn may_be_in_use(record: &Record) -> bool {
    !record.lists.in_use.is_empty()
}

/// Whether further reads may yet count as the principal's, as they do when a kept credential is ended.
fn may_gain_reads(record: &Record) -> bool {
    let is_undecided = |item: &Item| review::describe(record, item).needs_confirmation;
    !record.progress.count_gaps.is_empty() || record.lists.items.iter().any(is_undecided)
}

/// After a departure, programs keep an old value for a while, which may be from a copy.
fn waits_for_programs(record: &Record) -> bool {
    record.summary.kind == Kind::Offboarding && may_be_in_use(record)
}

fn leftovers(record: &Record) -> Vec<Leftover> {
    let item = |kind: &str, name: String, remedy: String| {
        let item = Item { shared: true, ..contain::item(kind.into(), name) };
        let detail = Some(format!("it has an exposed value: {remedy}"));
        if record.summary.id.is_empty() { item } else { Item { state: ItemState::Refused, detail, ..item } }
    };
    let findings = &record.lists.findings;
    let ends_copies = record.summary.id.is_empty() || !may_be_in_use(record);
    let needs_comparison = may_gain_reads(record) || waits_for_programs(record);
    let keeps_evidence = !record.summary.id.is_empty() && !findings.is_last && needs_comparison;
    let mut left = Vec::new();

    // Readers of an older version keep it until there is a safe one.
    for (path, all) in findings.secrets.iter().filter(|(path, _)| !record.lists.in_use.contains(*path)) {
        // Another store does not show a deleted version, so nobody could tell afterwards which values its reader got.
        if keeps_evidence && findings.external.contains(path) {
            continue;
        }

        let confirmed: HashSet<u64> = credentials::served_in(findings, path).flat_map(|it| it.parts).copied().collect();
        let is_due = |part: u64| !confirmed.contains(&part) && (ends_copies || findings.is_from(path, part));
        let due = all.iter().filter(|it| it.parts().any(is_due));
        for occurrence in due.filter(|it| it.status == Status::Replaced) {
            let Some((id, number)) = occurrence.version else { continue };
            let keys =
                if record.summary.key.is_some() { occurrence.keys.keys().cloned().collect() } else { Vec::new() };
            let name = format!("{number} of {path}");
            let item = if findings.rotating.contains(path) {
                let remedy = format!("a rotation keeps it until `keyward rotate complete {}`", quoted(path));
                Item { state: ItemState::Pending, ..item(OLDER_VERSION, name, remedy) }
            } else {
                item(OLDER_VERSION, name, format!("{RETRY} {DISABLE_RIGHT}"))
            };
            left.push(Leftover { item, target: Target::Version { path: path.clone(), id, number, keys } });
        }
    }

    if !record.summary.id.is_empty() && !may_be_in_use(record) {
        for (accessor, path) in &record.lists.findings.links {
            left.push(Leftover {
                item: item("share link", format!("to the value of {path}"), format!("{RETRY} revoke tokens")),
                target: Target::Link { accessor: accessor.clone() },
            });
        }
    }

    left
}

async fn mark(run: &Run<'_>, record: &Record) -> Result<(), Refusal> {
    let tables = run.worker.tables()?;

    let request = run.caller.local_request();
    let audit = run.audit(record, "update");
    let caller = run.caller.authorizer(run.worker, &request, &audit);
    let is_in_use = may_be_in_use(record);

    let mut marks = Vec::new();
    let mut result = Ok(());
    let findings = &record.lists.findings;
    let mut former = findings.former_parts(&record.lists.secrets);
    let paths: BTreeSet<&String> = findings.secrets.keys().chain(findings.erased.keys()).collect();
    for path in paths {
        let Some((mount, below)) = tables.mounts.resolve(path).filter(|(mount, _)| SecretStore::has_history(mount))
        else {
            continue;
        };
        let all = findings.secrets.get(path).map(Vec::as_slice).unwrap_or_default();
        let parts =
            all.iter().flat_map(copies::Occurrence::parts).chain(former.remove(path.as_str()).unwrap_or_default());
        let mark: Fingerprints = parts.filter(|part| !is_in_use || findings.is_from(path, *part)).collect();
        if mark.all.is_empty() {
            continue;
        }

        let number = all.last().and_then(|it| it.version).map_or(1, |(_, number)| number);
        match caller.try_authorize(mount, below, disabling(mount, number))? {
            Some(allowed) => marks.push((allowed, mark)),
            None => result = Err(Refusal::Forbidden(format!("this token may not disable versions of {path}").into())),
        }
    }

    let key = record.summary.key.as_deref();
    for batch in marks.chunks(MARKS_MAX) {
        let decide = |draft: &mut Draft<'_>| {
            draft.allow(Allowance::Unlimited);
            batch
                .iter()
                .try_for_each(|(allowed, mark)| SecretStore::mark_leaked(draft, allowed, &record.summary.id, key, mark))
        };
        run.worker.write(&audit, decide).await?;
    }

    result
}
