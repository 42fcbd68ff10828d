//! `sys/reports/access`: all people and machines, with their rights, second factors and last logins.

mod logins;

use std::collections::BTreeMap;

use http::Method;
use keyward_api::directory::Access;
use keyward_api::reports::{MemberAccess, Report, Summary};
use keyward_api::team::SecondFactor;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::names::{self, Directory, Kind, Party};
use keyward_core::pipeline::pep::delegate::Delegate;
use keyward_core::runtime::worker::Worker;
use keyward_policy::Operation;
use keyward_wire::fields::Field;
use keyward_wire::response::ApiResponse;
use serde_json::Value;

use self::logins::LastLogins;
use crate::steps::denied;
use crate::{members, respond};

pub(crate) const FIELDS: &[Field] = &[Field::text("after"), Field::NO_OTHERS];

/// The members on a page. One audit search can name them all.
const PAGE_MEMBERS: usize = 60;
/// The report shows what these paths show, so it needs the right to read each.
const SOURCES: [&str; 4] = ["sys/people", "sys/machines", "sys/directory/search", "sys/directory/access"];

pub(crate) async fn page(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    for path in SOURCES {
        if !context.rights()?.allows(Operation::Read, path) {
            return Err(denied(path));
        }
    }

    let worker = context.worker;
    let after = context.params.text("after")?;
    let all = Directory::load(worker).await?.search(worker, "", None).await?;
    let mut left = all.iter().filter(|(key, party)| key.as_str() > &*after && party.kind != Kind::Group);
    let page: Vec<_> = left.by_ref().take(PAGE_MEMBERS).collect();
    let next = left.next().and(page.last()).map(|(key, _)| key.clone());

    let caller = Delegate::of(context)?;
    let logins = LastLogins::search(worker, &caller, page.iter().filter_map(|(_, party)| party.id).collect()).await?;
    let mut rows = Vec::new();
    let mut remarks = BTreeMap::<String, Vec<String>>::new();
    for (_, party) in &page {
        let member = MemberAccess { last_login: logins.of(party), ..describe(worker, party)? };
        let access = access_of(worker, &caller, party).await?;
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

    let summary = Summary {
        report: "access".to_owned(),
        generated_at: worker.app.barrier.now().rounded_to_second().rfc3339(),
        total: rows.len() as u64,
        checked: page.len() as u64,
        incomplete: !logins.gaps.is_empty(),
        gaps: logins.gaps.into_iter().collect(),
        notes: remarks.into_iter().map(|(text, names)| format!("{}: {text}", names.join(", "))).collect(),
        ..Summary::default()
    };
    respond(&Report { summary, rows, next })
}

async fn access_of(worker: &Worker, caller: &Delegate, party: &Party) -> Result<Access, Refusal> {
    let mut target = "sys/directory/access?name=".to_owned();
    target.extend(party.reference().bytes().map(|byte| format!("%{byte:02X}")));
    let (_, response) = caller.send(worker, (Method::GET, &target), &Value::Null, "").await?;
    Ok(keyward_api::parse(&response["data"])?)
}

/// The columns that all rows of a member share.
fn describe(worker: &Worker, party: &Party) -> Result<MemberAccess, Refusal> {
    let member = members::describe(worker, party)?;
    let roles = [member.admin.then_some("administrator"), member.auditor.then_some("auditor")];
    let status = match member.invited_until {
        _ if member.blocked => "blocked",
        Some(_) => "invited",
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
