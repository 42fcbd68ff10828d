//! `sys/reports/access`: all people and machines, with their rights, second factors and last logins.

mod logins;

use std::collections::BTreeMap;

use keyward_api::directory::AccessQuery;
use keyward_api::reports::{MemberAccess, Report, Summary};
use keyward_api::routes::team::{LIST_MACHINES, LIST_PEOPLE, REPORT_ACCESS, SEARCH_DIRECTORY, SHOW_ACCESS};
use keyward_api::team::SecondFactor;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::names::{self, Directory, Kind, Party};
use keyward_core::pipeline::pep::delegate::Delegate;
use keyward_core::runtime::worker::Worker;
use keyward_model::OrderBy as _;
use keyward_policy::Operation;
use keyward_wire::response::ApiResponse;

use self::logins::LastLogins;
use crate::members;
use crate::steps::denied;

/// The members on a page. One audit search can name them all.
const PAGE_MEMBERS: usize = 60;
/// The report shows what these paths show, so it needs the right to read each.
const SOURCES: [&str; 4] = [
    LIST_PEOPLE.declaration.path,
    LIST_MACHINES.declaration.path,
    SEARCH_DIRECTORY.declaration.path,
    SHOW_ACCESS.declaration.path,
];

pub(crate) async fn page(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let after = context.input(&REPORT_ACCESS)?.after.unwrap_or_default();
    for path in SOURCES {
        if !context.rights()?.allows(Operation::Read, path) {
            return Err(denied(path));
        }
    }

    let worker = context.worker;
    let all = Directory::load(worker).await?.search(worker, "", None).await?;
    let mut left = all.iter().filter(|(key, party)| *key > after && party.kind != Kind::Group);
    let page: Vec<_> = left.by_ref().take(PAGE_MEMBERS).collect();
    let next = left.next().and(page.last()).map(|(key, _)| key.clone());

    let caller = Delegate::of(context)?;
    let logins = LastLogins::search(worker, &caller, page.iter().filter_map(|(_, party)| party.id).collect()).await?;
    let mut rows = Vec::new();
    let mut remarks = BTreeMap::<String, Vec<String>>::new();
    for (_, party) in &page {
        let (_, access) = caller.call(worker, &SHOW_ACCESS.with(&AccessQuery { name: party.reference() }), "").await?;
        let offline_copy_until = access.offline_copies.into_iter().map(|copy| copy.until).max();
        let member = MemberAccess { last_login: logins.of(party), offline_copy_until, ..describe(worker, party)? };
        for gap in access.gaps {
            remarks.entry(gap).or_default().push(member.name.clone());
        }

        // A member without any right still gets a row, so that the review lists everybody.
        rows.extend(access.rights.is_empty().then(|| member.clone()));
        rows.extend(access.rights.into_iter().map(|right| MemberAccess {
            access: right.access(),
            path: right.path,
            why: right.why,
            until: right.until,
            last_used: right.last_used,
            ..member.clone()
        }));
    }

    let mut notes: Vec<_> = remarks.into_iter().map(|(text, names)| format!("{}: {text}", names.join(", "))).collect();
    if after.is_empty() {
        notes.extend(removed_holders(worker)?);
    }

    let summary = Summary {
        report: "access".to_owned(),
        generated_at: worker.app.barrier.now().rounded_to_second().rfc3339(),
        total: rows.len() as u64,
        checked: page.len() as u64,
        incomplete: !logins.gaps.is_empty(),
        gaps: logins.gaps.into_iter().collect(),
        notes,
        ..Summary::default()
    };
    respond(&REPORT_ACCESS, &Report { summary, rows, next })
}

/// A note for each removed member whose disk may still have an offline copy.
fn removed_holders(worker: &Worker) -> Result<Vec<String>, Refusal> {
    let mut copies = keyward_usage::offline::of_removed(worker)?;
    copies.order_by(|one, other| one.until.cmp(&other.until));
    let ends: BTreeMap<_, _> = copies.into_iter().map(|copy| (copy.who, copy.until)).collect();
    Ok(ends
        .iter()
        .map(|(who, until)| format!("{who} was removed, and may hold an offline copy until {until}"))
        .collect())
}

/// The columns that all rows of a member share.
fn describe(worker: &Worker, party: &Party) -> Result<MemberAccess, Refusal> {
    let member = members::describe(worker, party)?;
    let roles = [
        member.admin.then_some("administrator"),
        member.auditor.then_some("auditor"),
        member.planner.then_some("planner"),
    ];
    let status = match member.invited_until {
        _ if member.blocked => "blocked",
        Some(_) => "invited",
        None if member.logins.is_empty() => "no login",
        None => "active",
    };
    let second_factor = match member.second_factor {
        Some(SecondFactor::Asked) => "yes",
        Some(SecondFactor::NotAsked) => "not asked for",
        Some(SecondFactor::Missing) => "not set up",
        None => "no",
    };

    Ok(MemberAccess {
        name: names::label(worker, party)?,
        kind: party.kind.name().to_owned(),
        status: status.to_owned(),
        roles: roles.into_iter().flatten().map(str::to_owned).collect(),
        groups: member.groups,
        logins: member.logins,
        second_factor: second_factor.to_owned(),
        ..MemberAccess::default()
    })
}
