//! `sys/directory`: finds people, machines and groups by name, and says what one of them can reach.

mod access;
mod places;

use keyward_api::directory::{self as api, Matches, PartyQuery};
use keyward_api::routes::team::{SEARCH_DIRECTORY, SHOW_ACCESS};
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::rows;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{Endpoint, Handler, SYS_READ};
use keyward_core::pipeline::names::{self, Directory, Listing, Login, Party};
use keyward_core::rows::Applied;
use keyward_core::runtime::worker::Worker;
use keyward_model::Id;
use keyward_wire::response::ApiResponse;

/// The parties on a page, unless the request has a `limit`.
const PAGE: usize = 100;
/// The highest `limit`, and the most `ids`.
const PAGE_MAX: usize = 1000;

/// The endpoints below `sys/`.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.directory.search",
        handler: Handler::Async(|context, _| Box::pin(search(context))),
        ..SYS_READ.serving(&SEARCH_DIRECTORY)
    },
    Endpoint {
        name: "sys.directory.access",
        handler: Handler::Async(|context, _| Box::pin(access::show(context))),
        ..SYS_READ.serving(&SHOW_ACCESS)
    },
];

async fn search(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let query = context.input(&SEARCH_DIRECTORY)?;
    let limit = query.limit.unwrap_or(PAGE);
    if !(1..=PAGE_MAX).contains(&limit) {
        return Err(Refusal::malformed(format!("`limit` must be from 1 to {PAGE_MAX}")));
    }

    let all = find(context.worker, &query).await?;
    let after = query.after.as_deref().unwrap_or_default();
    let found = &all[all.partition_point(|(key, _)| key.as_str() <= after)..];
    let next = if found.len() > limit { found.get(limit - 1).map(|(key, _)| key.clone()) } else { None };

    let is_by_id = query.ids.is_some();
    let mut parties = Vec::new();
    for (index, (_, party)) in all.iter().enumerate().skip(all.len() - found.len()).take(limit) {
        // A label asks every auth method, so a list has one only where a name repeats.
        let near = all.iter().skip(index.saturating_sub(1)).take(3);
        let is_repeated = near.filter(|(_, other)| other.name.eq_ignore_ascii_case(&party.name)).count() > 1;
        let label = if is_by_id || is_repeated { Some(names::label(context.worker, party)?) } else { None };

        parties.push(api::Party { label, ..describe(context.worker, party)? });
        tokio::task::coop::consume_budget().await;
    }

    respond(&SEARCH_DIRECTORY, &Matches { parties, total: all.len(), next })
}

async fn find(worker: &Worker, query: &PartyQuery) -> Result<Listing, Refusal> {
    let mut found = if let Some(name) = &query.name {
        if query.former == Some(true) { with_former(worker, name)? } else { names::find(worker, name)? }
    } else if let Some(ids) = &query.ids {
        of_ids(worker, ids)?
    } else {
        let text = query.q.as_deref().unwrap_or_default();
        return Directory::load(worker).await?.search(worker, text, query.kind).await;
    };

    found.retain(|party| query.kind.is_none_or(|kind| party.kind == kind));
    Ok(names::listing(found))
}

fn with_former(worker: &Worker, name: &str) -> Result<Vec<Party>, Refusal> {
    let found = names::find_with_former(worker, name)?;
    if found.is_empty() { names::find_by_deleted_role(worker, name) } else { Ok(found) }
}

fn of_ids(worker: &Worker, ids: &str) -> Result<Vec<Party>, Refusal> {
    if ids.split(',').count() > PAGE_MAX {
        return Err(Refusal::malformed(format!("`ids` may have {PAGE_MAX} ids at most")));
    }
    ids.split(',').filter_map(Id::from_uuid).filter_map(|id| names::of_id(worker, id).transpose()).collect()
}

fn describe(worker: &Worker, party: &Party) -> Result<api::Party, Refusal> {
    let mut state = Applied::of(worker)?;
    let mut groups = Vec::new();
    for id in party.id.map(|id| rows::relations(&mut state, id)).transpose()?.unwrap_or_default().groups {
        groups.extend(rows::group(&mut state, id)?.map(|group| group.name));
    }
    groups.sort_unstable();
    let entity = party.id.map(|id| rows::entity(&mut state, id)).transpose()?.flatten();

    Ok(api::Party {
        kind: party.kind,
        name: party.name.clone(),
        label: None,
        reference: party.reference(),
        id: party.id.map(Id::to_uuid),
        logins: party.logins.iter().map(Login::name).collect(),
        groups,
        disabled: party.disabled,
        merged: entity.into_iter().flat_map(|entity| entity.merged).map(Id::to_uuid).collect(),
    })
}
