//! `sys/directory`: finds people, machines and groups by name, and says what one of them can reach.

mod access;
mod places;

use keyward_api::directory::{self as api, Matches};
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::rows;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{Endpoint, Handler, SYS_READ};
use keyward_core::pipeline::names::{self, Directory, Kind, Listing, Login, Party};
use keyward_core::rows::Applied;
use keyward_core::runtime::worker::Worker;
use keyward_model::Id;
use keyward_wire::fields::Field;
use keyward_wire::response::ApiResponse;
use serde_json::json;

/// The parties on a page, unless the request has a `limit`.
const PAGE: i64 = 100;
/// The highest `limit`, and the most `ids`.
const PAGE_MAX: usize = 1000;

/// The endpoints below `sys/`.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.directory.search",
        pattern: "directory/search",
        fields: &[
            Field::text("q").help("A part of a name, in any case."),
            Field::text("name").help("A whole name, whose readings are wanted."),
            Field::text("ids").help("Ids of entities and groups, separated by commas."),
            Field::text("kind").help("`person`, `machine` or `group`."),
            Field::text("after").help("The `next` of the previous page."),
            Field::int("limit"),
        ],
        handler: Handler::Async(|context, _| Box::pin(search(context))),
        ..SYS_READ
    },
    Endpoint {
        name: "sys.directory.access",
        pattern: "directory/access",
        fields: &[Field::text("name").help("A person, machine or group.")],
        handler: Handler::Async(|context, _| Box::pin(access::show(context))),
        ..SYS_READ
    },
];

async fn search(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let params = context.params;
    let kind = match &*params.text("kind")? {
        "" => None,
        "person" => Some(Kind::Person),
        "machine" => Some(Kind::Machine),
        "group" => Some(Kind::Group),
        _ => return Err(Refusal::malformed("`kind` must be `person`, `machine` or `group`")),
    };
    let limit = usize::try_from(params.int("limit")?.unwrap_or(PAGE)).ok().filter(|it| (1..=PAGE_MAX).contains(it));
    let limit = limit.ok_or_else(|| Refusal::malformed(format!("`limit` must be from 1 to {PAGE_MAX}")))?;

    let all = find(context, kind).await?;
    let after = params.text("after")?;
    let found = &all[all.partition_point(|(key, _)| key.as_str() <= &*after)..];
    let next = if found.len() > limit { found.get(limit - 1).map(|(key, _)| key.clone()) } else { None };

    let is_by_id = params.string("ids")?.is_some();
    let mut parties = Vec::new();
    for (index, (_, party)) in all.iter().enumerate().skip(all.len() - found.len()).take(limit) {
        // A label asks every auth method, so a list has one only where a name repeats.
        let near = all.iter().skip(index.saturating_sub(1)).take(3);
        let is_repeated = near.filter(|(_, other)| other.name.eq_ignore_ascii_case(&party.name)).count() > 1;
        let label = if is_by_id || is_repeated { Some(names::label(context.worker, party)?) } else { None };

        parties.push(api::Party { label, ..describe(context.worker, party)? });
        tokio::task::coop::consume_budget().await;
    }

    Ok(ApiResponse::data(&json!(Matches { parties, total: all.len(), next })))
}

async fn find(context: &Context<'_>, kind: Option<Kind>) -> Result<Listing, Refusal> {
    let worker = context.worker;
    let mut found = if let Some(name) = context.params.string("name")? {
        names::find(worker, &name)?
    } else if let Some(ids) = context.params.string("ids")? {
        of_ids(worker, &ids)?
    } else {
        let text = context.params.text("q")?;
        return Directory::load(worker).await?.search(worker, &text, kind).await;
    };

    found.retain(|party| kind.is_none_or(|kind| party.kind == kind));
    Ok(names::listing(found))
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

    Ok(api::Party {
        kind: party.kind,
        name: party.name.clone(),
        label: None,
        reference: party.reference(),
        id: party.id.map(Id::to_uuid),
        logins: party.logins.iter().map(Login::name).collect(),
        groups,
        disabled: party.disabled,
    })
}
