//! `reads` and `controls`: the reads of the period by secret, by principal, and by the controls that they had.
//!
//! A principal is the person or program that read. A control is a safeguard that a read had: a stated purpose, a grant,
//! or a token that is bound to its sender. `others` are the reads whose principals the counts dropped at a limit.

use std::cmp::{Ordering, Reverse};
use std::collections::HashMap;
use std::sync::Arc;

use keyward_api::reports::{Control, PrincipalReads, SecretReads};
use keyward_core::error::Refusal;
use keyward_model::{OrderBy as _, Timestamp};
use keyward_usage::{Controls, OTHERS, Subjects};

use crate::output::{Encoded, Head, time};
use crate::selection::Selection;
use crate::walk::Walk;
use crate::{counted, renames};

/// The principals that the row of a secret names.
const TOP_PRINCIPALS: usize = 3;

pub(crate) async fn by_secret(selection: &Selection<'_>) -> Result<Encoded, Refusal> {
    let mut rows = Vec::new();
    let mut others = 0;
    let coverage = renames::each(selection, "", |read| {
        let owner = read.owner();
        let classification = read.classification();
        let deleted = read.is_removed;
        let reads = read.counts.reads;
        let last_read = time(read.counts.last_read);
        let exists = (deleted || read.stored.is_some()).then_some(!deleted);
        others += read.counts.others;

        let mut principals = principals(read.counts);
        principals.order_by_key(|(_, reads, _)| Reverse(*reads));
        rows.push(Box::new(SecretReads {
            secret: read.name,
            owner,
            classification,
            deleted,
            exists,
            reads,
            principals: principals.len() as u64,
            top_principals: principals.iter().take(TOP_PRINCIPALS).map(|(name, ..)| str::to_owned(name)).collect(),
            last_read,
        }));
        Ok(())
    })
    .await?;
    let mut head = Head::new(selection).with_numbers(&coverage);
    head.name_people(rows.iter().flat_map(|row| &row.top_principals).collect()).await?;
    head.summary.notes.extend(dropped(others));
    head.encode(rows, |a, b| b.reads.cmp(&a.reads).then_with(|| a.secret.cmp(&b.secret)))
}

pub(crate) async fn by_principal(selection: &Selection<'_>, containing: &str) -> Result<Encoded, Refusal> {
    let mut sums = HashMap::<Arc<str>, (u64, u64, Timestamp)>::new();
    let mut others = 0;
    let coverage = renames::each(selection, containing, |read| {
        others += read.counts.others;
        for (name, reads, last_read) in principals(read.counts) {
            let sum = sums.entry(name).or_insert((0, 0, last_read));
            *sum = (sum.0 + reads, sum.1 + 1, sum.2.max(last_read));
        }
        Ok(())
    })
    .await?;

    let row = |(name, (reads, secrets, last_read)): (Arc<str>, (u64, u64, Timestamp))| PrincipalReads {
        principal: str::to_owned(&name),
        reads,
        secrets,
        last_read: time(last_read),
    };

    let wanted = sums.into_iter().filter(|(name, _)| name.to_lowercase().contains(containing));
    let rows: Vec<PrincipalReads> = wanted.map(row).collect();
    let mut head = Head::new(selection).with_numbers(&coverage);
    head.name_people(rows.iter().map(|row| &row.principal).collect()).await?;
    head.summary.gaps.extend(dropped(others));
    head.encode(rows, |a, b| b.reads.cmp(&a.reads).then_with(|| a.principal.cmp(&b.principal)))
}

pub(crate) async fn controls(selection: &Selection<'_>) -> Result<Encoded, Refusal> {
    let mut walk = Walk::new(selection);
    let (mut counts, coverage) = counted::fetch(&mut walk, selection.query(Subjects::None)).await?;
    counts.retain(|_, secret| secret.reads > 0);

    let mut sum = Controls::default();
    let mut all = 0;
    counted::join(walk, counts, |read| {
        all += read.counts.reads;
        sum.add(&read.counts.controls);
        Ok(())
    })
    .await?;

    let rows = [
        ("purpose", sum.purpose),
        ("grant", sum.grant),
        ("bound_sender", sum.bound),
        ("any", sum.any),
        ("none", sum.known.saturating_sub(sum.any)),
        ("not_seen", sum.used),
    ];

    let row = |control: &str, reads: u64, total_reads: u64| Control {
        control: control.to_owned(),
        reads,
        total_reads,
        share: (total_reads > 0).then(|| reads as f64 / total_reads as f64),
    };
    let mut rows = Vec::from(rows.map(|(control, reads)| row(control, reads, sum.known)));
    rows.push(row("by_uri", sum.by_uri, sum.known.saturating_sub(sum.used)));

    let mut head = Head::new(selection).with_numbers(&coverage);
    if all > sum.known {
        head.summary
            .gaps
            .push(format!("{} reads were counted without their controls, and are left out", all - sum.known));
    }

    head.encode(rows, |_, _| Ordering::Equal)
}

/// The reads and the last read of each principal of a secret, over all versions. Sorted by name.
fn principals(counts: keyward_usage::SecretReads) -> Vec<(Arc<str>, u64, Timestamp)> {
    let others = (counts.others > 0)
        .then(|| (Arc::from(OTHERS), counts.others, counts.dropped_until.unwrap_or(counts.last_read)));
    let readers = counts.readers.into_iter().map(|reader| (reader.subject, reader.reads, reader.last_read));
    let mut principals: Vec<_> = readers.chain(others).collect();
    principals.sort_unstable();

    principals.dedup_by(|later, first| {
        let is_same = later.0 == first.0;
        if is_same {
            (first.1, first.2) = (first.1 + later.1, first.2.max(later.2));
        }
        is_same
    });
    principals
}

fn dropped(others: u64) -> Option<String> {
    (others > 0).then(|| format!("the principals of {others} reads were dropped at a limit, and are shown as {OTHERS}"))
}
