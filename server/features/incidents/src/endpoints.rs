//! `sys/incidents`. A policy on these paths lets a caller keep the record; each step needs its own right.

use keyward_api::incidents::{Incident, Page};
use keyward_api::route::Route;
use keyward_api::routes::incidents as routes;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::credential::WRAPPED_RESPONSE;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Handler, Safeguard};
use keyward_core::request::Reply;
use keyward_wire::response::ApiResponse;

use crate::answers::{close, confirm};
use crate::choices::{contain, end, keep};
use crate::lift::lift;
use crate::record::{self, Record};
use crate::run::Run;
use crate::update::{BlockWrite, Update};
use crate::{gaps, input, open, retire, rotate, secrets, view};

/// The incidents on one page.
const PAGE_INCIDENTS: usize = 100;

macro_rules! step {
    ($name:ident, $route:ident, $effect:expr) => {
        Endpoint {
            name: concat!("sys.incidents.", stringify!($name)),
            effect: $effect,
            verb: stringify!($name),
            handler: Handler::Async(|context, id| reply(&routes::$route, Box::pin($name(context, id)))),
            ..WRITE.serving(&routes::$route)
        }
    };
}

/// The endpoints below `sys/`.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.incidents.list",
        handler: Handler::Async(|context, _| Box::pin(list(context))),
        ..READ.serving(&routes::LIST_INCIDENTS)
    },
    Endpoint {
        name: "sys.incidents.open",
        is_essential: true,
        effect: Effect::Destroys(Safeguard::Policy),
        verb: "open",
        handler: Handler::Async(|context, _| reply(&routes::OPEN_INCIDENT, Box::pin(open::open(context)))),
        ..WRITE.serving(&routes::OPEN_INCIDENT)
    },
    Endpoint {
        name: "sys.incidents.plan",
        verb: "plan",
        handler: Handler::Async(|context, _| reply(&routes::PLAN_INCIDENT, Box::pin(open::plan(context)))),
        ..READ.serving(&routes::PLAN_INCIDENT)
    },
    Endpoint {
        name: "sys.incidents.read",
        handler: Handler::Async(|context, id| reply(&routes::GET_INCIDENT, Box::pin(show(context, id)))),
        ..READ.serving(&routes::GET_INCIDENT)
    },
    step!(retry, RETRY_INCIDENT, Effect::Neutral),
    step!(rotate, ROTATE_INCIDENT_SECRETS, Effect::Destroys(Safeguard::Policy)),
    step!(confirm, CONFIRM_INCIDENT_ROWS, Effect::Neutral),
    Endpoint { is_essential: true, ..step!(contain, CONTAIN_INCIDENT, Effect::Destroys(Safeguard::Policy)) },
    Endpoint { is_essential: true, ..step!(end, END_INCIDENT_ITEMS, Effect::Destroys(Safeguard::Policy)) },
    step!(keep, KEEP_INCIDENT_ITEMS, Effect::Widens(Safeguard::Approval)),
    Endpoint {
        credential: Some(&WRAPPED_RESPONSE),
        ..step!(lift, LIFT_INCIDENT_BLOCK, Effect::Widens(Safeguard::Approval))
    },
    step!(close, CLOSE_INCIDENT, Effect::Neutral),
];

const READ: Endpoint = Endpoint { never_stale: true, audit: AuditSpec::system("incident"), ..Endpoint::READ };
const WRITE: Endpoint = Endpoint { audit: AuditSpec::config("incident"), ..Endpoint::WRITE };

fn reply<'a, In, const N: usize>(route: &'static Route<In, Incident, N>, incident: Reply<'a, Incident>) -> Reply<'a> {
    Box::pin(async move { respond(route, &incident.await?) })
}

async fn list(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let query = context.input(&routes::LIST_INCIDENTS)?;
    let after = input::text(query.after.as_deref(), "after")?.map(|id| record::parse_id(&id)).transpose()?;
    let only_open = query.open;
    let records =
        if only_open { open::records(context)? } else { Record::page(context.worker, after, PAGE_INCIDENTS)? };
    let mut incidents: Vec<_> = records.iter().map(Record::shown_summary).collect();
    view::conceal(&Run::of(context)?, &mut incidents, &mut []).await?;
    let next = incidents.get(PAGE_INCIDENTS - 1).filter(|_| !only_open).map(|last| last.id.clone());
    respond(&routes::LIST_INCIDENTS, &Page { incidents, next })
}

async fn show(context: &Context<'_>, id: &str) -> Result<Incident, Refusal> {
    let run = Run::of(context)?;
    let mut record = Record::load(context.worker, record::parse_id(id)?)?;
    let recorded = secrets::unversioned_reads(&record);
    view::refresh(&run, &mut record).await?;

    let mut shown = view::of(&run, &record).await?;
    if secrets::unversioned_reads(&record) > recorded {
        shown.rows.insert(0, gaps::unrecorded_read());
    }
    Ok(shown)
}

async fn retry(context: &Context<'_>, id: &str) -> Result<Incident, Refusal> {
    let mut update = Update::of(context, id, None).await?.if_open()?;
    if update.record.progress.block_refusal.is_some() {
        open::check_lockouts(context, &update.record).await?;
    }
    Box::pin(open::begin(context, &update.run, &mut update.record, open::REPEATED, &[])).await?;
    update.show().await
}

async fn rotate(context: &Context<'_>, id: &str) -> Result<Incident, Refusal> {
    let request = context.input(&routes::ROTATE_INCIDENT_SECRETS)?;
    let mut update = Update::of(context, id, None).await?.if_open()?;
    if update.record.progress.block_refusal.is_some() {
        return Err(Refusal::malformed(
            "the principal is not blocked, and could read the new values: run `keyward incident retry` with the missing right",
        ));
    }

    update.refresh().await?;
    let all = &update.record.lists.secrets;
    let is_unknown = update.record.progress.count_gaps.iter().any(|gap| gap.starts_with(secrets::READS_UNKNOWN));
    if all.iter().all(|secret| !secret.is_visible) && (is_unknown || !all.is_empty()) {
        return Err(Refusal::Forbidden(
            "nothing was rotated: this token may not see the secrets, or the remote decision point is down".into(),
        ));
    }

    let named = rotate::find_named(context.worker, &update.record, &input::paths(request.secrets, "secrets")?)?;
    let overlap_s = input::overlap_s(request.overlap.as_deref())?;
    // The values are stored first, since a rotation can erase the version that has them.
    update.run.save_lists(&update.record).await?;
    let warnings = Box::pin(rotate::start(&update.run, &update.record, &named, overlap_s)).await?;
    secrets::assess(&update.run, &mut update.record).await?;
    retire::advance(&update.run, &mut update.record).await?;

    let notifications = rotate::notifications(context.worker, &update.record)?;
    update.commit("ordered the rotations", &notifications, BlockWrite::None).await?;
    update.run.save_lists(&update.record).await?;
    let mut shown = update.show().await?;
    shown.warnings.extend(warnings.unwrap_or_else(|| vec![rotate::NOTHING_TO_ROTATE.to_owned()]));
    Ok(shown)
}
