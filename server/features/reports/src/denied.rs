//! `denied`: the requests of the period that were denied, or that shadow mode would have denied.
//!
//! In shadow mode a check is only tried: the request is served, and the refusal is counted with a reason that begins
//! with `SHADOW`. A report has either those rows or the real denials.

use std::collections::HashMap;

use keyward_api::reports::Denials;
use keyward_core::audit::remote::SHADOW;
use keyward_core::authorization::decision::shadow;
use keyward_core::error::Refusal;
use keyward_usage::{Counted, Coverage, Name, OTHERS, Subjects, Target};
use tokio::task::yield_now;

use crate::output::{Encoded, Head, time};
use crate::renames::Holders;
use crate::selection::{BATCH, Selection};

pub(crate) async fn report(selection: &Selection<'_>, is_shadow: bool) -> Result<Encoded, Refusal> {
    let Counted { rows: counts, coverage } = if selection.is_empty() {
        Counted { rows: Vec::new(), coverage: Coverage::default() }
    } else {
        keyward_usage::denials(selection.worker, selection.query(Subjects::All)).await?
    };

    let mut rows = Vec::new();
    let mut dropped = 0;
    let counts = with_present_names(counts, &Holders::load(selection.worker).await?);
    let counts = counts.into_iter().filter(|denials| denials.reason.starts_with(SHADOW) == is_shadow);
    for (index, denials) in counts.enumerate() {
        let (secret, route) = match &denials.target {
            Target::Secret(name) => (show(selection, name, &denials.action)?, None),
            Target::Route(route) => (None, selection.has_routes.then(|| str::to_owned(route))),
            Target::Others => (None, selection.has_routes.then(|| OTHERS.to_owned())),
        };
        if secret.is_some() || route.is_some() {
            dropped += if denials.target == Target::Others || &*denials.subject == OTHERS { denials.count } else { 0 };
            rows.push(Denials {
                principal: str::to_owned(&denials.subject),
                secret,
                route,
                action: denials.action.into(),
                reason: denials.reason.into(),
                denials: denials.count,
                last_denied: time(denials.last_denied),
            });
        }

        if (index + 1).is_multiple_of(BATCH) {
            yield_now().await;
        }
    }

    let secrets: std::collections::HashSet<_> = rows.iter().filter_map(|row| row.secret.as_deref()).collect();
    selection.checked.set(secrets.len() as u64);
    let mut head = Head::new(selection).with_numbers(&coverage);
    head.name_people(rows.iter().map(|row| &row.principal).collect()).await?;

    if dropped > 0 {
        head.summary
            .gaps
            .push(format!("details of {dropped} denials were dropped at a limit, and are shown as {OTHERS}"));
    }

    if is_shadow {
        let parts = shadow::parts(selection.worker)?;
        // An empty report must not read as "nothing would be refused" if nothing is tried.
        let parts = if parts.is_empty() { "nothing".to_owned() } else { parts.join(", ") };
        head.note(format!("these requests were served; in shadow mode now: {parts}"));
    }

    if !selection.has_routes {
        head.note(
            "denials that name no secret, or whose secret was dropped at a limit, are left out: they need `read` on \
             `sys/reports/denied`, and no prefix or owner",
        );
    }

    head.encode(rows, |a, b| {
        let names = (&a.principal, &a.secret, &a.route, &a.action, &a.reason);
        b.denials.cmp(&a.denials).then_with(|| names.cmp(&(&b.principal, &b.secret, &b.route, &b.action, &b.reason)))
    })
}

/// Gives renamed principals their present names, and adds up the rows that then coincide.
fn with_present_names(counts: Vec<keyward_usage::Denials>, holders: &Holders) -> Vec<keyward_usage::Denials> {
    let mut sums = HashMap::<_, keyward_usage::Denials>::new();
    for mut row in counts {
        row.subject = holders.name_at(&row.subject, row.last_denied);
        let key = (row.subject.to_string(), row.target.clone(), row.action.clone(), row.reason.clone());
        if let Some(other) = sums.get(&key) {
            row.count += other.count;
            row.last_denied = row.last_denied.max(other.last_denied);
        }
        sums.insert(key, row);
    }
    sums.into_values().collect()
}

/// The path of a denied request, if it is selected and the caller may see it.
fn show(selection: &Selection<'_>, name: &Name, action: &str) -> Result<Option<String>, Refusal> {
    let mount = selection.mount(name.mount);
    if selection.has_other_owner(name.mount, name.path())? {
        return Ok(None);
    }
    let family = mount.and_then(|mount| mount.resources()).map_or("", |it| it.folder(action.ends_with("_lease")));
    selection.show(name, family)
}
