//! `exposure`: the versions that a principal has read. Only an incident's checklist says whether they still work.

mod checklist;
mod held;
pub(crate) mod inquiry;
mod principal;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keyward_api::reports::Exposure;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::names;
use keyward_model::Timestamp;
use keyward_secrets::store::SecretStore;
use keyward_usage::{Callers, Kind, Query, SeenKeys, Subjects};

use self::held::Held;
use self::principal::PrincipalMatcher;
use crate::counted::{self, ByKey, Read};
use crate::output::{Encoded, Head, Rows, time};
use crate::selection::Selection;
use crate::walk::{Stored, Walk};

/// The reads of one version by a subject that may be the principal.
struct Found {
    subject: Arc<str>,
    row: Box<Exposure>,
    /// Whether a role made the credential for this reader.
    is_issued: bool,
}

pub(crate) async fn report(
    context: &Context<'_>,
    selection: &Selection<'_>,
    principal: &str,
) -> Result<Encoded, Refusal> {
    let wanted = PrincipalMatcher::find(selection, principal)?;
    let mut walk = Walk::new(selection);
    let (counts, coverage) = counted::fetch(&mut walk, selection.query(wanted.subjects())).await?;
    // With `sudo` and no prefix, the caller may learn that no secret at all has such a reader.
    let has_no_reads =
        selection.has_orphans && counts.values().all(|it| it.readers.is_empty() && it.dropped_until.is_none());
    let mut held = Held::find(selection, &wanted).await?;
    let (mut found, mut maybe_read) = examine(walk, counts).await?;

    let mut head = Head::new(selection).with_times(&coverage).with_uncounted_mounts()?;
    let mut known: BTreeSet<_> = found.iter().map(|found| Arc::clone(&found.subject)).collect();
    if !known.iter().any(|subject| wanted.may_be(subject)) && selection.since.is_some() {
        known = earlier_subjects(selection, &wanted).await?;
    }
    known.extend(held.subjects().filter(|subject| wanted.may_be(subject)).map(Arc::<str>::from));
    head.summary.gaps.append(&mut held.visible.hidden);

    let plan = checklist::plan(context, principal).await?;
    let knows_secrets = plan.as_ref().is_some_and(|plan| !plan.secrets.is_empty());
    let principals = match wanted.choose(&known, !maybe_read.is_empty(), &mut head.summary) {
        // A user or role that has only written is not in the counts.
        Err(Refusal::AbsentBecause(_)) if knows_secrets && !names::find(selection.worker, principal)?.is_empty() => {
            vec![principal.to_owned()]
        }
        chosen => chosen?,
    };
    head.summary.gaps.extend(principal::gaps(selection, &principals, &known, selection.is_partial && !has_no_reads)?);

    // A token or entity shares its name with others, so only its origins count.
    let named = if wanted.is_resolved(&principals) { &[][..] } else { principals.as_slice() };
    found.retain(|found| named.iter().any(|name| **name == *found.subject));

    let callers = wanted.callers(selection, &principals)?;
    let mut is_one_subject = principals.len() == 1;
    if callers.origins.any.is_empty() {
        head.note("reads by tokens that it created are not included: ask for its accessor, user, role or entity");
    } else {
        let (further, dropped) = Box::pin(by_origin(selection, callers, named, &mut head.summary.gaps)).await?;
        is_one_subject &= further.is_empty();
        found.extend(further);
        maybe_read = merge(maybe_read.into_iter().chain(dropped), false);
    }

    if !maybe_read.is_empty() {
        let count = maybe_read.len();
        head.summary
            .gaps
            .push(format!("some readers of {count} secrets were dropped at a limit: it may have seen these"));
    }

    head.summary.checklist.extend(checklist::gap(plan.as_ref(), &found));
    match plan {
        Some(plan) => Box::pin(checklist::add(context, plan, &mut head.summary)).await?,
        None => head.note("only reads are listed: the checklist needs a principal whose incident you may plan"),
    }

    let mut rows = merge(found.into_iter().map(|found| found.row), is_one_subject);
    held.add_rows(&wanted, &principals, &mut rows);
    rows.append(&mut maybe_read);
    if coverage.counted_since.is_some_and(|start| start.max(selection.start()) < coverage.days_since) {
        head.note(format!("numbers of reads, but not the rows, begin at {}", time(coverage.days_since)));
    }
    head.name_people(principals.iter().collect()).await?;
    head.summary.principals = principals;

    head.encode(rows, |a, b| {
        let rank = |row: &Exposure| (row.seen != Some(true), row.seen.is_some(), Reverse(row.classification));
        (rank(a), &a.secret, b.version).cmp(&(rank(b), &b.secret, a.version))
    })
}

/// The versions that were read, and the rows of the secrets that have lost readers at a limit.
async fn examine(walk: Walk<'_, '_>, counts: ByKey) -> Result<(Vec<Found>, Rows<Exposure>), Refusal> {
    let selection = walk.selection;
    let read = counts.values().filter(|secret| !secret.readers.is_empty()).filter_map(|secret| secret.name.as_ref());
    selection.fetch(read.map(|name| (name.mount, name.path()))).await?;

    let mut found = Vec::new();
    let mut maybe_read = Vec::new();
    counted::join(walk, counts, |read| {
        for reader in &read.counts.readers {
            let row = Box::new(Exposure {
                seen: Some(reader.last_seen.is_some()),
                keys: key_names(selection, read.stored, &reader.keys)?,
                ..row(&read, reader.version.number, reader.reads, reader.last_read)
            });
            let is_issued = read.counts.kind == Some(Kind::DynamicRole);
            found.push(Found { subject: Arc::clone(&reader.subject), row, is_issued });
        }

        maybe_read.extend(read.counts.dropped_until.map(|until| Box::new(row(&read, 0, 0, until))));
        Ok(())
    })
    .await?;
    Ok((found, maybe_read))
}

/// Like [`examine`], for the reads with its origins that are not among those of the `named` subjects. Adds their `gaps`.
async fn by_origin(
    selection: &Selection<'_>,
    callers: Callers,
    named: &[String],
    gaps: &mut Vec<String>,
) -> Result<(Vec<Found>, Rows<Exposure>), Refusal> {
    // This second walk must not count the secrets again.
    let checked = selection.checked.get();
    let mut walk = Walk::new(selection);
    let (mut counts, coverage) = counted::fetch(&mut walk, selection.query(Subjects::Origins(callers))).await?;
    let mut warnings = coverage.warnings(selection.start());
    warnings.retain(|warning| !gaps.contains(warning));
    gaps.append(&mut warnings);

    counts.retain(|_, secret| {
        secret.readers.retain(|reader| named.iter().all(|name| **name != *reader.subject));
        !secret.readers.is_empty() || secret.dropped_until.is_some()
    });

    let found = examine(walk, counts).await;
    selection.checked.set(checked);
    found
}

/// The subjects that read a visible secret at any time. They tell a principal without reads in the period from a
/// misspelt one.
async fn earlier_subjects(selection: &Selection<'_>, wanted: &PrincipalMatcher) -> Result<BTreeSet<Arc<str>>, Refusal> {
    let query = Query { since: Timestamp(0), ..selection.query(wanted.subjects()) };
    let checked = selection.checked.get();
    let mut known = BTreeSet::new();
    counted::each(selection, query, |read| {
        known.extend(read.counts.readers.into_iter().map(|reader| reader.subject));
        Ok(())
    })
    .await?;
    selection.checked.set(checked);
    Ok(known)
}

fn row(read: &Read<'_>, version: u64, reads: u64, last_read: Timestamp) -> Exposure {
    Exposure {
        secret: read.name.clone(),
        version: Some(version).filter(|version| *version > 0),
        owner: read.owner(),
        classification: read.classification(),
        reads,
        last_read: time(last_read),
        ..Exposure::default()
    }
}

/// The names of the `seen` keys, if the caller may know them all and the secret has others.
fn key_names(selection: &Selection<'_>, secret: Option<Stored<'_>>, seen: &SeenKeys) -> Result<Vec<String>, Refusal> {
    let Some((secret, count)) = secret.zip(seen.count()) else { return Ok(Vec::new()) };
    let all = SecretStore::key_names(selection.caller, secret.mount, secret.path, &selection.fetched.borrow())?;
    let (names, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|name| seen.contains(name));
    Ok(if names.len() == count && !others.is_empty() { names } else { Vec::new() })
}

/// Adds up the rows of an entity's subjects.
fn merge(rows: impl Iterator<Item = Box<Exposure>>, is_one_subject: bool) -> Rows<Exposure> {
    if is_one_subject {
        return rows.collect();
    }

    let mut merged = BTreeMap::<_, Box<Exposure>>::new();
    for mut row in rows {
        let key = (row.secret.clone(), row.version, row.seen);
        if let Some(other) = merged.remove(&key) {
            // A row without keys stands for the whole secret.
            let has_all_keys = row.keys.is_empty() || other.keys.is_empty();
            let keys: BTreeSet<_> = row.keys.iter().chain(&other.keys).cloned().collect();
            row.keys = if has_all_keys { Vec::new() } else { keys.into_iter().collect() };
            (row.reads, row.last_read) = (row.reads + other.reads, row.last_read.max(other.last_read));
        }
        merged.insert(key, row);
    }

    merged.into_values().collect()
}
