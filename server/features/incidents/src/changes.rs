//! Lists a principal's changes from the audit log. Every member records each change, so a missing one causes no gap.
//!
//! A last search finds the credentials that work without a row, and cannot be revoked.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use keyward_api::incidents::{Change, Item, ItemState};
use keyward_api::reports::ExposureStatus;
use keyward_auth::identity::oidc;
use keyward_core::audit::references::{self, OBJECTS};
use keyward_core::error::Refusal;
use keyward_core::pipeline::registry::Registry;
use keyward_model::Timestamp;
use keyward_model::event::EventKind;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::contain;
use crate::record::{Record, time};
use crate::removed::RemovedMounts;
use crate::run::{Run, cause, escaped, is_temporary};
use crate::secrets::ExposedVersion;

pub(crate) const SEARCH_PATH: &str = "sys/audit-search";
pub(crate) const RESOLVE_PATH: &str = "audit/resolve";
/// The actions of changes, in groups of the size that one search takes.
const ACTIONS: [&[&str]; 2] = [
    &["administer", "create", "policy_write", "policy_activate", "policy_approve", "owner_update"],
    &["write", "write_metadata", "delete", "undelete", "destroy", "rotate", "promote"],
];
/// The actions that may issue a certificate without storing it.
const SIGNING_ACTIONS: [&str; 3] = ["issue_certificate", "sign_certificate", "sign_verbatim"];
/// The longest life of a leased credential that cannot be revoked, in seconds.
const CREDENTIAL_LIFE_S: i64 = 36 * 3600;
/// The shortest life of such a credential, even if its lease is shorter.
const CREDENTIAL_LIFE_MIN_S: i64 = 900;
/// With more filters, one search goes through the changes of everybody.
const SEARCHES_MAX: usize = 4;
/// The most changes that are listed. Those of settings are searched first.
const CHANGES_MAX: usize = 2000;
const PAGE_RECORDS: usize = 500;
const RESOLVED_MAX: usize = 256;
const REFERENCE: &str = "rr1.";
const APPROLE_ROLE: &str = "approle role";

/// The progress of the searches.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Search {
    pub(crate) is_running: bool,
    /// The number of filters that it began with. Another one restarts it.
    filters: usize,
    /// The number of finished searches.
    done: usize,
    after: Option<String>,
    /// The tokens that the principal created.
    pub(crate) tokens_made: u64,
    /// Whether it got the private key of a certificate authority.
    #[serde(default)]
    has_authority_key: bool,
    /// Whether a node did not answer the search for credentials, which is repeated once it does.
    #[serde(default)]
    pub(crate) lacks_node: bool,
    /// For a role: the last expiry of the credentials that one of its ended tokens may have got.
    #[serde(default)]
    unattributed_until: Option<Timestamp>,
    pub(crate) gap: Option<String>,
}

impl Search {
    pub(crate) fn new(is_running: bool) -> Self {
        Self { is_running, ..Self::default() }
    }
}

pub(crate) async fn advance(run: &Run<'_>, record: &mut Record) -> Result<(), Refusal> {
    let filters: Vec<_> = record.principal.filters.iter().chain(&record.lists.filters).cloned().collect();
    if record.progress.search.filters != filters.len() {
        record.progress.search = Search { filters: filters.len(), ..Search::new(true) };
    }
    let values: HashSet<&str> = filters.iter().map(|filter| filter.value.as_str()).collect();
    let is_plain =
        |text: &&str| text.len() <= 128 && text.bytes().all(|it| it.is_ascii_graphic() && !b"\"\\".contains(&it));
    let is_narrow = filters.len() <= SEARCHES_MAX && values.iter().all(is_plain);
    let per_group = if is_narrow { filters.len() } else { 1 };
    let (issuing, issued_since) = credential_search(run, record)?;
    // Audit records do not name the role of a token.
    let is_role = record.principal.filters.is_empty() && record.principal.name.split(' ').nth(1) == Some("role");
    let of_changes = ACTIONS.len() * per_group;
    let total = of_changes + usize::from(!issuing.is_empty()) * if is_role { 1 } else { per_group };
    if record.progress.search.lacks_node && !record.progress.search.is_running && all_nodes_answer(run, record).await {
        let search = &mut record.progress.search;
        (search.is_running, search.lacks_node, search.done, search.after) = (true, false, of_changes, None);
    }
    while record.progress.search.is_running {
        let search = &mut record.progress.search;
        if search.done >= total {
            search.is_running = false;
            return resolve(run, record).await;
        }
        let (for_credentials, index) = (search.done >= of_changes, search.done % per_group.max(1));
        let for_everybody = for_credentials && is_role;
        let (actions, since) = if for_credentials {
            (issuing.as_slice(), issued_since)
        } else {
            (ACTIONS[search.done / per_group], record.since)
        };
        let mut query = json!({ "actions": actions, "skip_status": !for_credentials, "limit": PAGE_RECORDS });
        let filter = filters
            .get(index)
            .filter(|_| is_narrow && !for_everybody)
            .map(|it| (it.parameter.as_str(), it.value.clone()));
        let others =
            [since.map(|since| ("since", since.rfc3339())), search.after.clone().map(|after| ("after", after)), filter];
        others.into_iter().flatten().for_each(|(name, value)| query[name] = json!(value));
        let page = match run.post(&record.summary.id, SEARCH_PATH, &query).await {
            Ok((_, mut response)) => response["data"].take(),
            Err(refusal) if is_temporary(&refusal) => return cause(&refusal).map(drop),
            Err(refusal) => {
                search.gap = Some(format!("its changes are not listed: POST {SEARCH_PATH}: {}", cause(&refusal)?));
                search.is_running = false;
                return Ok(());
            }
        };
        let searched = &filters[..index];
        search.after = page["next"].as_str().map(str::to_owned);
        search.done += usize::from(search.after.is_none());
        let own = run.worker.app.cluster.name();
        let names_this_node = |list: &&str| page[*list].as_array().into_iter().flatten().any(|it| it["name"] == own);
        if ["missing", "damaged", "beginnings"].iter().any(names_this_node) {
            search.gap = Some(format!("changes may be missing: node `{own}` could not search the whole period"));
        }
        search.lacks_node |= for_credentials && issuing != ["issue_lease"] && !page["missing"][0].is_null();
        let mut written = BTreeMap::new();
        for found in page["records"].as_array().into_iter().flatten().map(|entry| &entry["record"]) {
            let names = [&found["subject"]["id"], &found["auth"]["token_jti_hash"]].map(Value::as_str);
            let is_new = searched.iter().all(|filter| !names.contains(&Some(filter.value.as_str())));
            if found["outcome"] != "success" || !is_new {
                continue;
            }
            if names.into_iter().flatten().any(|name| values.contains(name)) {
                if let Some((reference, version)) = version_written(record, found) {
                    let newest = written.entry(reference).or_insert(version);
                    *newest = version.max(*newest);
                }
                if for_credentials { add_credential(run, record, found) } else { add(run, record, found) }
            } else if for_everybody
                && let Some((issued, end)) = validity(found)
                && record.progress.blocked_at.is_none_or(|blocked| issued <= blocked)
                && (is_unstored(found) || has_lost_lease(run, found)?)
            {
                let search = &mut record.progress.search;
                search.unattributed_until = search.unattributed_until.max(Some(end));
            }
        }
        Box::pin(add_written(run, record, &Vec::from_iter(written))).await?;
        if run.is_over() {
            break;
        }
    }
    Ok(())
}

/// The actions and the start of the search for credentials. Roles do not decide, since they may have been deleted.
fn credential_search(run: &Run<'_>, record: &Record) -> Result<(Vec<&'static str>, Option<Timestamp>), Refusal> {
    let (tables, identity_s) = (run.worker.tables()?, oidc::longest_ttl_s(run.worker)?);
    let removed = RemovedMounts::all(run.worker)?;
    let mut engines: Vec<&str> = tables.mounts.iter().filter_map(|it| it.resources()).map(|it| it.type_name).collect();
    engines.extend(removed.iter().map(|it| it.engine.as_str()));
    let has_leased = engines.iter().any(|engine| keyward_leases::is_irrevocable(&run.worker.app, engine));
    let mut actions: Vec<&'static str> = Vec::new();
    actions.extend(identity_s.is_some().then_some("administer"));
    actions.extend(has_leased.then_some("issue_lease"));
    if engines.iter().any(|engine| is_authority(run, engine)) {
        actions.extend(SIGNING_ACTIONS);
    }
    let life_s = identity_s.max(has_leased.then_some(CREDENTIAL_LIFE_S)).unwrap_or_default();
    Ok((actions, record.since.min(Some(record.opened.plus_seconds(-life_s).max(Timestamp(0))))))
}

fn is_authority(run: &Run<'_>, engine: &str) -> bool {
    Registry::of(&run.worker.app).engine(engine).is_some_and(|engine| engine.certificates.is_some())
}

async fn all_nodes_answer(run: &Run<'_>, record: &Record) -> bool {
    let query = json!({ "since": time(run.now()), "limit": 1 });
    let answer = run.post(&record.summary.id, SEARCH_PATH, &query).await;
    answer.is_ok_and(|(_, response)| response["data"]["missing"][0].is_null())
}

/// Whether the principal may have changed a hook, which would then send it the new value.
pub(crate) fn may_have_changed(record: &Record, hook: &str) -> bool {
    let is_meant = |name: &str| name.starts_with(REFERENCE) || name.split('/').nth(2) == Some(hook);
    let search = &record.progress.search;
    search.is_running
        || search.gap.is_some()
        || record.lists.changes.iter().any(|it| it.object == "hook" && is_meant(&it.name))
}

/// The changes that may have left the principal a credential which no inventory finds.
pub(crate) fn gaps(record: &Record, now: Timestamp) -> Vec<String> {
    let mut gaps: Vec<String> = Vec::new();
    if record.progress.search.lacks_node {
        gaps.push("identity tokens and unstored certificates may be missing, because a node did not answer".into());
    }
    if let Some(end) = record.progress.search.unattributed_until.filter(|end| *end > now) {
        gaps.push(format!(
            "ended tokens of the role may have got AWS sessions, identity tokens or unstored certificates, which work until {}",
            time(end)
        ));
    }
    // Earlier releases recorded neither the role nor the kind of change.
    let is_earlier = |change: &Change| change.object == APPROLE_ROLE && change.name.is_empty();
    if record.progress.successor.is_none() && record.lists.changes.iter().any(is_earlier) {
        gaps.push("it may have made secret ids before 0.17, which still work: contain their roles".to_owned());
    }
    if record.progress.search.has_authority_key {
        gaps.push("it exported the key of a certificate authority, and can sign with it: replace that issuer".into());
    }
    gaps
}

/// Adds the roles for which it made secret ids, which may have been used up. Returns whether one is new.
pub(crate) fn add_roles(record: &mut Record) -> bool {
    let (lists, is_handed_over) = (&mut record.lists, record.progress.successor.is_some());
    let before = lists.names.len();
    for change in lists.changes.iter().filter(|it| it.object == APPROLE_ROLE && !is_handed_over) {
        if matches!(change.verb.as_str(), "create_secret_id" | "create_custom_secret_id")
            && let Some((mount, role)) = change.name.strip_prefix("auth/").and_then(|it| it.rsplit_once("/role/"))
        {
            let name = format!("{mount} role {role}");
            if !lists.names.contains(&name) {
                lists.names.push(name);
            }
        }
    }
    lists.names.len() > before
}

/// The reference and number of a version that was written before the block.
fn version_written<'a>(record: &Record, found: &'a Value) -> Option<(&'a str, u64)> {
    let at = Timestamp::parse_rfc3339(found["ts"].as_str()?)?;
    let counts = found["event"] == EventKind::VersionCreated.name()
        && found["action"] == "write"
        && record.progress.blocked_at.is_none_or(|blocked| at <= blocked)
        && !record.lists.secrets.is_empty();
    found["resource_ref"].as_str().zip(found["kv_version"].as_u64()).filter(|_| counts)
}

/// Lists the versions with which the principal overwrote exposed ones, since it knows them too.
async fn add_written(run: &Run<'_>, record: &mut Record, written: &[(&str, u64)]) -> Result<(), Refusal> {
    for batch in written.chunks(RESOLVED_MAX) {
        let refs: Vec<&str> = batch.iter().map(|(reference, _)| *reference).collect();
        let names = match run.post(&record.summary.id, RESOLVE_PATH, &json!({ "refs": refs })).await {
            Ok((_, response)) => response,
            Err(refusal) => {
                let gap = format!("the values that it wrote are not known: POST {RESOLVE_PATH}: {}", cause(&refusal)?);
                record.progress.search.gap = Some(gap);
                return Ok(());
            }
        };
        let mut newest = BTreeMap::<String, (u64, String)>::new();
        for shown in record.lists.secrets.iter().map(|secret| &secret.shown) {
            let known = newest.entry(escaped(&shown.path)).or_insert_with(|| (0, shown.path.clone()));
            known.0 = known.0.max(shown.version.unwrap_or(u64::MAX));
        }
        for &(reference, version) in batch {
            let uri = names["data"]["uris"][reference].as_str().and_then(|uri| uri.split_once("://"));
            if let Some((_, path)) = uri.and_then(|(_, path)| newest.get(path)).filter(|known| known.0 < version) {
                let secret = ExposedVersion::new(path.clone(), Some(version), None, ExposureStatus::Current);
                record.lists.secrets.push(secret);
            }
        }
    }
    Ok(())
}

fn add(run: &Run<'_>, record: &mut Record, found: &Value) {
    let (changes, search, described) = (&mut record.lists.changes, &mut record.progress.search, &found["change"]);
    if found["event"] == EventKind::TokenIssued.name() {
        search.tokens_made += 1;
        return;
    }
    search.has_authority_key |= found["event"] == EventKind::KeyExported.name()
        && is_authority(run, found["engine"].as_str().unwrap_or_default());
    let object = if found["event"] == EventKind::WrapIssued.name() { "wrapped response" } else { "secret" };
    let text = |one: &Value, other: &Value| one.as_str().or(other.as_str()).unwrap_or_default().to_owned();
    let stage = if found["event"] == EventKind::ApprovalRequested.name() { "request to " } else { "" };
    let change = Change {
        at: found["ts"].as_str().and_then(Timestamp::parse_rfc3339).map(time).unwrap_or_default(),
        verb: format!("{stage}{}", text(&described["verb"], &found["action"])),
        object: text(&described["object"], &json!(object)),
        name: text(&described["ref"], &found["resource_ref"]),
        record_id: text(&found["id"], &Value::Null),
    };
    let is_same = |other: &Change| {
        let is_same_name = references::without_name(&other.name) == references::without_name(&change.name);
        other.record_id == change.record_id
            || (is_same_name && other.verb == change.verb && other.object == change.object)
    };
    if changes.iter().any(is_same) {
        return;
    }
    if changes.len() < CHANGES_MAX {
        changes.push(change);
    } else {
        search.gap = Some(format!("only {CHANGES_MAX} changes are listed: see `keyward audit search`"));
    }
}

/// Whether the record is that of an identity token, or of a certificate that is not stored.
fn is_unstored(found: &Value) -> bool {
    found["lease"]["id"].as_str().is_some_and(str::is_empty)
}

fn is_irrevocable_lease(run: &Run<'_>, found: &Value) -> bool {
    found["event"] == EventKind::LeaseIssued.name()
        && keyward_leases::is_irrevocable(&run.worker.app, found["engine"].as_str().unwrap_or_default())
}

/// Whether the credential cannot be revoked, and the lease that named its holder is gone.
fn has_lost_lease(run: &Run<'_>, found: &Value) -> Result<bool, Refusal> {
    let lease = found["lease"]["id"].as_str().unwrap_or_default();
    Ok(is_irrevocable_lease(run, found) && keyward_leases::find_native(run.worker, lease)?.is_none())
}

/// The issue and the expiry of a record's credential.
fn validity(found: &Value) -> Option<(Timestamp, Timestamp)> {
    let issued = Timestamp::parse_rfc3339(found["ts"].as_str()?)?;
    let least_s = if is_unstored(found) { 0 } else { CREDENTIAL_LIFE_MIN_S };
    Some((issued, issued.plus_seconds(found["lease"]["ttl_s"].as_i64()?.max(least_s))))
}

/// Lists a credential that never had a row, or whose lease has ended without it, unless an item covers its kind and time.
fn add_credential(run: &Run<'_>, record: &mut Record, found: &Value) {
    let engine = found["engine"].as_str().unwrap_or_default();
    let kind = if is_unstored(found) {
        String::from(if found["action"] == "administer" { oidc::TOKEN_OBJECT } else { "unstored certificate" })
    } else if is_irrevocable_lease(run, found) {
        format!("{engine} credential")
    } else {
        return;
    };
    let Some((issued, end)) = validity(found) else { return };
    let items = &mut record.lists.items;
    // The record and the lease round the time differently.
    let covered = Some(time(end.plus_seconds(-2)));
    if end > run.now() && !items.iter().any(|item| item.kind == kind && item.expires >= covered) {
        let name = format!("last issued at {}", time(issued));
        items.push(Item { state: ItemState::Irrevocable, expires: Some(time(end)), ..contain::item(kind, name) });
    }
}

/// Replaces references by names, as far as the caller may.
async fn resolve(run: &Run<'_>, record: &mut Record) -> Result<(), Refusal> {
    for changes in record.lists.changes.chunks_mut(RESOLVED_MAX) {
        let refs: BTreeSet<_> =
            changes.iter().map(|it| it.name.clone()).filter(|name| name.starts_with(REFERENCE)).collect();
        if refs.is_empty() {
            continue;
        }
        let names = match run.post(&record.summary.id, RESOLVE_PATH, &json!({ "refs": refs })).await {
            Ok((_, response)) => response,
            Err(refusal) => return cause(&refusal).map(drop),
        };
        for change in changes {
            if let Some(name) = names["data"]["uris"][&change.name].as_str() {
                change.name = name.strip_prefix(OBJECTS).unwrap_or(name).to_owned();
            }
        }
    }
    Ok(())
}
