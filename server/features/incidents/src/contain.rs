//! Ends the things of an inventory. An item counts as ended only once a later inventory no longer finds it.
//!
//! The containment works in rounds. `survey` takes an inventory of what the principal still holds, and merges it into
//! the incident's stored items. `end_all` then ends the pending ones, mostly by ordinary requests in the caller's name,
//! and a second survey checks the result. The workflow repeats this while items wait.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use keyward_api::incidents::{Item, ItemState};
use keyward_api::routes::secrets::DISABLE_VERSION;
use keyward_api::secret_changes::DisableRequest;
use keyward_core::error::Refusal;
use keyward_core::identity::token;
use keyward_core::pipeline::author::Author;
use keyward_core::pipeline::author::settings::SettingKind;
use keyward_core::pipeline::registry::Registry;
use keyward_core::tables::mounts::Mount;
use keyward_model::event::EventKind;
use keyward_model::secret_uri::escaped;
use keyward_model::{Id, Timestamp};
use keyward_rotation::schedules;
use keyward_state::Draft;

use crate::inventory::{self, End, Holding, Inventory};
use crate::record::{Record, time};
use crate::run::{Run, cause, is_temporary};
use crate::{changes, disable, gaps, replicas, retire, secrets, shared};

/// The most tokens and cubbyhole rows that one command removes.
const REMOVED_ROWS_MAX: usize = 256;
/// The time for which a run waits for the queue of revocations.
const QUEUE_WAIT: Duration = Duration::from_secs(3);
const QUEUE_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The time after the block in which reads with a gap are counted again.
const RECOUNTS_S: i64 = 3600;
pub(crate) const REPLICA: &str = "replica";
const VERSION: &str = "version";
const VARIABLE: &str = "variable";

/// The things that are left, each with the index of its item.
type Remainder = Vec<(usize, End)>;

/// Takes the steps of the containment that are due. The caller saves the record.
pub(crate) async fn advance(run: &Run<'_>, record: &mut Record) -> Result<(), Refusal> {
    if record.progress.is_containing {
        let mut left = survey(run, record).await?;
        left.retain(|(index, _)| record.may_end(&record.lists.items[*index]));
        // The names of tokens are lost with their rows.
        run.save(record).await?;
        if left.iter().any(|(index, _)| record.lists.items[*index].state == ItemState::Pending) {
            Box::pin(end_all(run, record, &left)).await?;
            survey(run, record).await?;
        }
    }

    // The search finds altered hooks, on which the assessment depends.
    secrets::discover(run, record).await?;
    run.save(record).await?;
    Box::pin(changes::advance(run, record)).await?;
    secrets::assess(run, record).await?;
    retire::advance(run, record).await?;

    let is_waiting = |item: &Item| {
        (item.state == ItemState::Pending && record.may_end(item)) || (item.kind == REPLICA && item.state.is_exposed())
    };
    record.progress.is_containing = record.lists.items.iter().any(is_waiting) || record.progress.search.lacks_node;
    record.progress.next_count = next_count(record, run.now());
    Ok(())
}

/// A status stores nothing. So a read that only it finds would make it take each new value of a secret without versions
/// for the exposed one. The pauses double, because a gap may never close.
fn next_count(record: &Record, now: Timestamp) -> Option<Timestamp> {
    let waited_s = now.seconds() - record.progress.blocked_at?.seconds();
    (!record.progress.count_gaps.is_empty() && waited_s < RECOUNTS_S).then(|| now.plus_seconds(waited_s.max(1)))
}

/// Brings the items up to date, in memory.
pub(crate) async fn survey(run: &Run<'_>, record: &mut Record) -> Result<Remainder, Refusal> {
    let worker = run.worker;
    let mut found = Inventory::default();
    if record.has_principal() {
        found = Box::pin(inventory::take(worker, record, inventory::Scope::All)).await?;
    } else {
        inventory::each_link(worker, &mut |session| {
            inventory::is_doubtful_link(worker, record, session).map(|is_doubtful| found.has_links |= is_doubtful)
        })
        .await?;
    }

    shared::apply(worker, record, &mut found.holdings)?;
    if let Some((id, version)) = record.progress.disable {
        found.holdings.push(match &record.summary.key {
            Some(key) if record.progress.disables_key => Holding::new(VARIABLE, key, End::Key(id, version)),
            _ => {
                let request = DisableRequest { emergency: true, keys: Vec::new() };
                let call = DISABLE_VERSION.at([&id.to_uuid(), &version.to_string()], &request);
                Holding::new(VERSION, &version.to_string(), End::call(&call.request))
            }
        });
    }

    if let Some(blocked) = record.progress.blocked_at.filter(|_| !record.progress.is_distributed) {
        let lacking = replicas::without_block(worker, record.progress.item_block.unwrap_or(record.id)).await?;
        let stale_s = worker.app.config.replica.stale_max_s;
        record.progress.is_distributed = lacking.is_empty();
        found.holdings.extend(lacking.iter().map(|name| Holding {
            expires: Some(blocked.plus_seconds(i64::try_from(stale_s).unwrap_or_default())),
            detail: Some(format!(
                "it is cut off, and serves the principal until then if its `replica.stale_max_s` is {stale_s}"
            )),
            ..Holding::new(REPLICA, name, End::Expiry)
        }));
    }

    if found.has_links || record.progress.item_gaps.iter().any(|gap| gap == gaps::LINKS) {
        found.gaps.push(gaps::LINKS.into());
    }
    record.progress.item_gaps = found.gaps;
    Ok(merge(record, found.holdings, &time(run.now())))
}

/// Gives each holding an item, by its kind and name, and settles the items that have no holding any more.
fn merge(record: &mut Record, holdings: Vec<Holding>, now: &str) -> Remainder {
    let items = &mut record.lists.items;
    let is_plan = record.summary.id.is_empty();
    let progress = &record.progress;

    let mut places: HashMap<_, _> =
        items.iter().enumerate().map(|(at, it)| ((it.kind.clone(), it.name.clone()), at)).collect();
    let mut counts = vec![0_u64; items.len()];
    let mut left = Vec::new();
    for Holding { kind, name, end, is_shared, expires, detail, id, shared } in holdings {
        let index = *places.entry((kind.clone(), name.clone())).or_insert(items.len());
        if index == items.len() {
            items.push(item(kind, name));
            counts.push(0);
        }

        counts[index] += 1;
        let item = &mut items[index];
        item.created = shared.filter(|_| id.is_some()).and_then(|it| it.created).map(time);
        item.id = id;
        (item.count, item.shared) = (item.count.max(counts[index]), item.shared || is_shared);
        (item.expires, item.detail) = (item.expires.take().max(expires.map(time)), detail.or(item.detail.take()));

        item.state = match end {
            End::Spared => ItemState::HandedOver,
            End::Block | End::HandOver(..) if record.summary.block_only => ItemState::Pending,
            End::HandOver(..) if is_plan => ItemState::HandedOver,
            _ if is_plan && expires.is_some() => ItemState::Irrevocable,
            End::Expiry => ItemState::Irrevocable,
            End::Block if progress.blocked_at.is_some() => ItemState::Ended,
            End::Block if progress.block_refusal.is_some() => ItemState::Refused,
            _ if item.state == ItemState::Refused => ItemState::Refused,
            _ => ItemState::Pending,
        };
        left.push((index, end));
    }

    for (item, _) in items.iter_mut().zip(counts).filter(|(_, count)| *count == 0) {
        // Somebody has set it again, or has removed it.
        if inventory::lacks_author(item) {
            item.detail = None;
        }
        if !item.state.is_exposed() {
            continue;
        }

        item.expires = item.expires.take().filter(|_| item.kind != REPLICA);
        let lasts = item.expires.as_deref().is_some_and(|end| end >= now);
        (item.state, item.detail) = (if lasts { ItemState::Irrevocable } else { ItemState::Ended }, None);
        item.ended_at =
            (!lasts).then(|| item.expires.clone().or(item.ended_at.clone()).unwrap_or_else(|| now.to_owned()));
    }

    left
}

pub(crate) fn item(kind: String, name: String) -> Item {
    Item { kind, name, count: 1, ..Item::default() }
}

async fn end_all(run: &Run<'_>, record: &mut Record, left: &[(usize, End)]) -> Result<(), Refusal> {
    for (index, end) in left {
        if record.lists.items[*index].state != ItemState::Pending || run.is_over() {
            continue;
        }

        let (result, step) = match end {
            End::Request(method, path, body) => {
                let sent =
                    run.caller.send(run.worker, (method.clone(), &escaped(path)), body, &record.summary.id).await;
                (sent.map(|(request, _)| request), format!("{method} {path}: "))
            }
            End::Key(secret, version) => (Box::pin(disable::key(run, record, *secret, *version)).await, String::new()),
            End::HandOver(kind, mount, path) => {
                let successor = record.progress.successor.as_ref();
                (Box::pin(hand_over(run, record, (*kind, mount, path), successor)).await, String::new())
            }
            _ => continue,
        };

        let item = &mut record.lists.items[*index];
        match result {
            Ok(request) => {
                (item.request_id, item.ended_at) = (Some(request.to_uuid()), Some(time(run.now())));
                if matches!(end, End::HandOver(..)) {
                    (item.state, item.detail) = (ItemState::HandedOver, None);
                }
                if item.kind == VERSION || item.kind == VARIABLE {
                    record.progress.disable = None;
                }
            }
            Err(refusal) => {
                item.detail = Some(format!("{step}{}", cause(&refusal)?));
                item.state = if is_temporary(&refusal) { ItemState::Pending } else { ItemState::Refused };
            }
        }
    }

    // Last, because a caller who contains themselves needs the rows of their token for the requests.
    remove_tokens(run, record, left).await?;

    let began = Instant::now();
    for (index, end) in left {
        while let End::Queue(lease) = end
            && record.lists.items[*index].detail.is_none()
            && began.elapsed() < QUEUE_WAIT
            && keyward_leases::find_native(run.worker, lease)?.is_some()
        {
            tokio::time::sleep(QUEUE_POLL_INTERVAL).await;
        }
    }

    Ok(())
}

/// Removes the tokens that the block has ended, which also ends their leases. The block's decision covers this.
async fn remove_tokens(run: &Run<'_>, record: &mut Record, left: &[(usize, End)]) -> Result<(), Refusal> {
    let audit = run.audit(record, "revoke");
    let mut keys = Vec::new();
    audit.borrow_mut().set(EventKind::TokenRevoked, "revoke", "token");

    let ended = (Some(audit.borrow().request.to_uuid()), record.progress.blocked_at.map(time));
    for (index, end) in left {
        if let End::Token(key) = end {
            let item = &mut record.lists.items[*index];
            (item.request_id, item.ended_at) = ended.clone();
            keys.push(key);
        }
    }

    let mut rest = keys.as_slice();
    while !rest.is_empty() {
        let decide = |draft: &mut Draft<'_>| {
            let mut count = 0;
            let mut budget = REMOVED_ROWS_MAX;
            while count < rest.len().min(REMOVED_ROWS_MAX) && token::revoke_some(draft, rest[count], &mut budget)? {
                count += 1;
            }
            Ok(count)
        };
        let (count, _) = run.worker.write(&audit, decide).await?;
        rest = &rest[count..];
    }

    Ok(())
}

pub(crate) async fn hand_over(
    run: &Run<'_>,
    record: &Record,
    (kind, mount, path): (SettingKind, &Arc<Mount>, &str),
    successor: Option<&Author>,
) -> Result<Id, Refusal> {
    let successor = successor.ok_or_else(|| Refusal::internal("there is no successor"))?;
    let worker = run.worker;
    let tables = run.worker.tables()?;
    let request = run.caller.request();
    let audit = run.audit(record, "hand over");
    audit.borrow_mut().consultation = worker.needs_remote_permit().then(|| Arc::clone(request.consultation()));

    let is_leaving = |author: &Author| record.principal.block.covers(&author.origins(&tables.mounts), author.issued());
    let caller = run.caller.authorizer(worker, &request, &audit);
    match kind {
        SettingKind::Schedule => {
            let attempt = async || schedules::hand_over(caller, (mount, path), &is_leaving, successor).await;
            worker.consult(&request, attempt).await?;
        }
        SettingKind::EgressRules => {
            let hand_over = Registry::of(&worker.app).egress_hand_over.ok_or(Refusal::Absent)?;
            worker
                .consult(&request, async || hand_over(caller, (&**mount, path), &is_leaving, successor).await)
                .await?;
        }
    }
    Ok(request.id)
}
