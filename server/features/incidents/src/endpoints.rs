//! `sys/incidents`. A policy on these paths lets a caller keep the record; each step needs its own right.

use keyward_api::incidents::{Incident, ItemState, Page, SecretState, Verdict};
use keyward_core::error::Refusal;
use keyward_core::pipeline::author::Author;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Handler, Safeguard};
use keyward_core::request::Reply;
use keyward_core::runtime::queue::RowLock;
use keyward_model::Timestamp;
use keyward_notifications::{Notification, enqueue};
use keyward_policy::{AclRequest, Operation};
use keyward_state::Draft;
use keyward_wire::fields::Field;
use keyward_wire::response::ApiResponse;

use crate::principal::DENY_PATH;
use crate::record::{self, Record, time};
use crate::run::Run;
use crate::{input, open, retire, rotate, secrets, view};

/// The incidents on one page.
const PAGE_INCIDENTS: usize = 100;

macro_rules! step {
    ($name:ident, $effect:expr $(, $field:expr)*) => {
        Endpoint {
            name: concat!("sys.incidents.", stringify!($name)),
            pattern: concat!("incidents/*/", stringify!($name)),
            fields: &[$($field,)* Field::NO_OTHERS],
            effect: $effect,
            verb: stringify!($name),
            handler: Handler::Async(|context, id| respond(Box::pin($name(context, id)))),
            ..WRITE
        }
    };
}

/// The endpoints below `sys/`.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.incidents.list",
        fields: &[Field::text("after"), Field::NO_OTHERS],
        handler: Handler::Async(|context, _| Box::pin(list(context))),
        ..READ
    },
    Endpoint {
        name: "sys.incidents.open",
        effect: Effect::Destroys(Safeguard::Policy),
        verb: "open",
        fields: open::FIELDS,
        handler: Handler::Async(|context, _| respond(Box::pin(open::open(context)))),
        ..WRITE
    },
    Endpoint {
        name: "sys.incidents.plan",
        pattern: "incidents/plan",
        verbs: &[Operation::Update],
        verb: "plan",
        fields: open::FIELDS,
        handler: Handler::Async(|context, _| respond(Box::pin(open::plan(context)))),
        ..READ
    },
    Endpoint {
        name: "sys.incidents.read",
        pattern: "incidents/*",
        fields: &[Field::NO_OTHERS],
        handler: Handler::Async(|context, id| respond(Box::pin(show(context, id)))),
        ..READ
    },
    step!(retry, Effect::Neutral),
    step!(rotate, Effect::Destroys(Safeguard::Policy), Field::texts("secrets"), Field::text("overlap")),
    step!(confirm, Effect::Neutral, Field::texts("secrets"), Field::text("reason")),
    step!(lift, Effect::Widens(Safeguard::Policy), Field::text("reason")),
    step!(close, Effect::Neutral, Field::bool("force"), Field::text("reason")),
];

const READ: Endpoint =
    Endpoint { pattern: "incidents", never_stale: true, audit: AuditSpec::system("incident"), ..Endpoint::READ };
const WRITE: Endpoint = Endpoint { pattern: "incidents", audit: AuditSpec::config("incident"), ..Endpoint::WRITE };

/// A request that changes an incident.
struct Update<'a> {
    context: &'a Context<'a>,
    run: Run<'a>,
    record: Box<Record>,
    reason: Option<String>,
    _lock: RowLock,
}

pub(crate) fn name_in_audit(context: &Context<'_>, record: &Record) {
    context.name_object(&format!("sys/incidents/{}", record.summary.id), "");
    context.update_audit(|audit| keyward_approvals::kind::set_audit_id(audit, &record.summary.id));
}

fn respond(incident: Reply<'_, Incident>) -> Reply<'_> {
    Box::pin(async { Ok(ApiResponse::json(record::encode(&incident.await?)?)) })
}

async fn list(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let after = input::text(context.params, "after")?.map(|id| record::parse_id(&id)).transpose()?;
    let mut incidents: Vec<_> =
        Record::page(context.worker, after, PAGE_INCIDENTS)?.into_iter().map(|it| it.summary).collect();
    view::conceal(&Run::of(context)?, &mut incidents, &mut []).await?;
    let next = incidents.get(PAGE_INCIDENTS - 1).map(|last| last.id.clone());
    Ok(ApiResponse::json(record::encode(&Page { incidents, next })?))
}

async fn show(context: &Context<'_>, id: &str) -> Result<Incident, Refusal> {
    let (run, mut record) = (Run::of(context)?, Record::load(context.worker, record::parse_id(id)?)?);
    view::refresh(&run, &mut record).await?;
    view::of(&run, &record).await
}

async fn retry(context: &Context<'_>, id: &str) -> Result<Incident, Refusal> {
    let mut update = Update::of(context, id).await?.if_open()?;
    if update.record.progress.block_refusal.is_some() {
        open::check_lockouts(context, &update.record).await?;
    }
    Box::pin(open::begin(context, &update.run, &mut update.record)).await?;
    view::of(&update.run, &update.record).await
}

async fn rotate(context: &Context<'_>, id: &str) -> Result<Incident, Refusal> {
    let mut update = Update::of(context, id).await?.if_open()?;
    if update.record.progress.block_refusal.is_some() {
        return Err(Refusal::malformed(
            "the principal is not blocked, and could read the new values: run `keyward incident retry` with the missing right",
        ));
    }
    view::refresh(&update.run, &mut update.record).await?;
    let all = &update.record.lists.secrets;
    let is_unknown = update.record.progress.count_gaps.iter().any(|gap| gap.starts_with(secrets::READS_UNKNOWN));
    if all.iter().all(|secret| !secret.is_visible) && (is_unknown || !all.is_empty()) {
        return Err(Refusal::Forbidden(
            "nothing was rotated: this token may not see the secrets, or the remote decision point is down".into(),
        ));
    }
    rotate::order(
        context.worker,
        &mut update.record,
        &input::secrets(context.params)?,
        input::overlap_s(context.params)?,
    )?;
    update.record.progress.rotator = Some(Author::of(context)?);
    let notifications = rotate::notifications(&update.record);
    update.commit("ordered the rotations", &notifications, false).await?;
    update.run.save_lists(&update.record).await?;
    rotate::advance(&update.run, &mut update.record).await?;
    secrets::assess(&update.run, &mut update.record).await?;
    retire::advance(&update.run, &mut update.record).await?;
    update.run.save(&update.record).await?;
    view::of(&update.run, &update.record).await
}

async fn confirm(context: &Context<'_>, id: &str) -> Result<Incident, Refusal> {
    let mut update = Update::of(context, id).await?.if_open()?;
    let paths = input::secrets(context.params)?;
    if paths.is_empty() || update.reason.is_none() {
        return Err(Refusal::malformed("a confirmation needs `secrets` and a `reason`"));
    }
    view::refresh(&update.run, &mut update.record).await?;
    for path in &paths {
        let mut versions =
            update.record.lists.secrets.iter_mut().filter(|it| it.is_visible && it.shown.path == *path).peekable();
        if versions.peek().is_none() {
            return Err(Refusal::malformed(format!("`{path}` is not among the secrets of the incident")));
        }
        for secret in versions.filter(|secret| secret.shown.state.is_exposed()) {
            if secret.must_be_replaced() || secret.order.is_some() {
                return Err(Refusal::malformed(format!("`{path}` still has the exposed value: replace it")));
            }
            let shown = &mut secret.shown;
            (shown.state, shown.detail) = (SecretState::Confirmed, update.reason.clone());
            (shown.replaced_at, shown.request_id) = (Some(time(update.run.now())), Some(context.request.id.to_uuid()));
        }
    }
    retire::advance(&update.run, &mut update.record).await?;
    update.commit("confirmed secrets as safe", &[], false).await?;
    update.run.save_lists(&update.record).await?;
    view::of(&update.run, &update.record).await
}

async fn lift(context: &Context<'_>, id: &str) -> Result<Incident, Refusal> {
    let mut update = Update::of(context, id).await?;
    let blocked = update.record.progress.blocked_at.filter(|_| update.record.summary.blocked);
    let blocked = blocked.ok_or(Refusal::malformed("this incident blocks nobody"))?;
    if let Some(missing) = update.record.principal.missing_right(context)? {
        return Err(Refusal::Forbidden(missing.into()));
    }
    if update.record.principal.login_path.as_deref() == Some(DENY_PATH) {
        let (rights, path) = (context.rights()?, format!("{DENY_PATH}/{id}"));
        let verdict =
            rights.decide(&AclRequest { operation: Operation::Delete, path: &path, parameters: None, wrap_ttl: None });
        if !(verdict.allowed && verdict.sudo) {
            return Err(Refusal::Forbidden(
                format!("permission denied: this needs `delete` and `sudo` on `{DENY_PATH}/*`").into(),
            ));
        }
    }
    view::refresh(&update.run, &mut update.record).await?;
    let is_left = |state: ItemState| matches!(state, ItemState::Pending | ItemState::Refused);
    if update.record.is_open() && update.record.lists.items.iter().any(|item| is_left(item.state)) {
        return Err(Refusal::malformed(
            "some items have not ended, and could work again: run `keyward incident retry`, or close the incident by force",
        ));
    }
    // Batch and access tokens are dated in whole seconds.
    let end = Timestamp(0).plus_seconds(update.run.now().seconds()).max(Timestamp(blocked.0 + 1));
    (update.record.principal.block.issued_before, update.record.summary.blocked) = (Some(end), false);
    update.run.save_lists(&update.record).await?;
    let notification = update.record.notification("lifted", "The block of an incident was lifted");
    update.commit("lifted the block", &[notification], true).await?;
    let mut shown = view::of(&update.run, &update.record).await?;
    let is_blocked =
        context.worker.blocks(update.record.principal.block.ids.get(..1).unwrap_or_default(), Timestamp::MAX)?;
    shown
        .notes
        .extend(is_blocked.then(|| "another incident still blocks it: see `keyward incident list -all`".to_owned()));
    Ok(shown)
}

async fn close(context: &Context<'_>, id: &str) -> Result<Incident, Refusal> {
    let mut update = Update::of(context, id).await?;
    let is_forced = input::flag(context.params, "force")? && update.reason.is_some();
    view::refresh(&update.run, &mut update.record).await?;
    if !is_forced {
        retire::advance(&update.run, &mut update.record).await?;
    }
    let shown = view::of(&update.run, &update.record).await?;
    if !update.record.is_open() {
        return Ok(shown);
    }
    let verdict = shown.verdict.name();
    if shown.verdict != Verdict::Clean && !is_forced {
        return Err(Refusal::malformed(format!(
            "the incident is {verdict}, and stays open: see `keyward incident status {id}`, or give `force` with a `reason`"
        )));
    }
    (update.record.summary.closed_at, update.record.progress.verdict) =
        (Some(time(update.run.now())), Some(shown.verdict));
    update.run.save_lists(&update.record).await?;
    let notification = update.record.notification("closed", "An incident was closed").field("verdict", verdict);
    update.commit(&format!("closed the incident as {verdict}"), &[notification], false).await?;
    view::of(&update.run, &update.record).await
}

impl<'a> Update<'a> {
    async fn of(context: &'a Context<'a>, id: &str) -> Result<Self, Refusal> {
        let (id, reason) = (record::parse_id(id)?, input::text(context.params, "reason")?);
        let lock = RowLock::acquire(context.worker, &record::key(id)).await;
        let record = Box::new(Record::load(context.worker, id)?);
        name_in_audit(context, &record);
        Ok(Self { context, run: Run::of(context)?, record, reason, _lock: lock })
    }

    fn if_open(self) -> Result<Self, Refusal> {
        if self.record.is_open() { Ok(self) } else { Err(Refusal::malformed("the incident is closed: open a new one")) }
    }

    /// Adds the step to the timeline, and writes the record without its lists.
    async fn commit(&mut self, step: &str, notifications: &[Notification], with_block: bool) -> Result<(), Refusal> {
        let text = self.reason.as_ref().map_or_else(|| step.to_owned(), |reason| format!("{step}: {reason}"));
        self.record.push_event(self.run.event(text, self.context.request.id));
        let decide = |draft: &mut Draft<'_>| {
            if with_block {
                self.record.principal.block.put(draft, self.record.id)?;
            }
            for notification in notifications {
                enqueue(draft, &notification.clone().field("by", self.run.caller_name()))?;
            }
            self.record.put_head(draft)
        };
        self.context.write_step(decide).await
    }
}
