//! Access requests: a caller asks for a grant that rests on the rights of the person who approves it.
//!
//! This module has the requester's side, `inbox` the approver's, and `machine` the states. Core's `grants::approved`
//! decides about each use.

mod inbox;
mod machine;
mod meant;

use std::cell::RefCell;
use std::time::Duration;

use keyward_api::approvals::Request;
use keyward_cedar::Action;
use keyward_core::audit::record::AuditContext;
use keyward_core::audit::references;
use keyward_core::error::{Problem, Refusal};
use keyward_core::identity::token::TokenKind;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::grants::issue::{self, GrantParams, Issued, Uses};
use keyward_core::rows::Applied;
use keyward_core::runtime::due::TenantJob;
use keyward_core::runtime::job::{COMMANDS_PER_RUN, RunsOn, repeat};
use keyward_core::runtime::worker::Worker;
use keyward_model::event::{EventKind, Ulid};
use keyward_model::secret_uri::Form;
use keyward_model::{SecretUri, Timestamp};
use keyward_notifications::{Notification, enqueue};
use keyward_planted::{Bug, is_active};
use keyward_policy::grant::{self, Grant};
use keyward_policy::{Destination, Operation};
use keyward_state::Draft;
use keyward_state::keys::Keys;
use serde::{Deserialize, Serialize};

pub use self::inbox::KIND;
use self::machine::{Event, Stage};
use crate::approval::Approval;
use crate::kind::{set_audit_id, state_conflict};
use crate::person::Person;
use crate::rows::{OpenLimits, Requests, not_found};

/// Seconds within which a request must be answered, and then again within which its grant must be collected.
const WAIT_S: i64 = 3600;
/// Seconds for which an ended request is kept.
const KEPT_S: i64 = 7 * 86_400;
/// The most open requests of one person.
const OPEN_PER_PERSON_MAX: usize = 10;
/// The most open requests, apart from each person's first. Further ones get 429.
const OPEN_MAX: usize = 200;
const ROOM: OpenLimits = OpenLimits { per_person: OPEN_PER_PERSON_MAX, total: OPEN_MAX };
/// The most requests of one person in an hour, since each notifies people. No more than these are kept.
const PER_HOUR_MAX: usize = 30;
/// The number of rows at which a new request displaces the oldest ended one.
const KEPT_MAX: usize = 500;
const ROWS: Requests<Access> = Requests::new("ar_");

const NOT_LIFTED: &str = "the approval does not permit this: a `forbid`, a guard or a `deny` applies to you, or the \
                          approver's token or right has ended or does not hold for this request";

/// The job that records lapses and removes old requests.
pub const JOB: TenantJob = TenantJob {
    next_due: |tenant| {
        ROWS.next_due(tenant, |it| Some(it.since.plus_seconds(if it.stage.is_open() { WAIT_S } else { KEPT_S })))
    },
    run: |worker, stop| {
        Box::pin(repeat(worker, stop, "access requests", (RunsOn::Leader, Duration::from_secs(30)), sweep))
    },
};

/// The grant that a caller asks for.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AccessTerms {
    /// The canonical URI of the secret.
    pub uri: String,
    /// Whether the action is `use`, and not `read`.
    pub is_use: bool,
    /// Whether the action is `issue_lease`. Left out otherwise, which keeps the hashes of earlier requests.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_lease: bool,
    /// For `use`: the only destination.
    pub destination: Option<Destination>,
    /// The stated purpose.
    pub purpose: Option<String>,
    /// The number of uses.
    pub uses: u32,
    /// The grant's lifetime, from its collection.
    pub minutes: u32,
    /// The text for the approver; may be empty.
    pub reason: String,
}

/// The thumbprints of the key or the certificate that a request proved.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Binding {
    jkt: Option<String>,
    x5t: Option<String>,
}

/// A stored request.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Access {
    id: String,
    requester: Person,
    source: String,
    wanted: AccessTerms,
    binding: Binding,
    created: Timestamp,
    stage: Stage,
    /// When it entered that stage.
    since: Timestamp,
    /// The approval, with the row key of the approver's token.
    approval: Option<(Approval, [u8; 32])>,
    rejection: Option<Approval>,
    grant: Option<Ulid>,
}

/// Stores a request, or finds the same open one of this token. Nothing is looked up about the secret.
///
/// # Errors
/// The caller has too many requests, a policy denies the path, or the write fails.
pub async fn request(context: &Context<'_>, wanted: &AccessTerms) -> Result<Request, Refusal> {
    let requester = requester(context)?;
    let binding = Binding::of(context);
    let keys = context.keys()?;
    context.update_audit(|audit| wanted.add_to(audit, &keys));

    let decide = |draft: &mut Draft<'_>| {
        let now = draft.now();
        let all = ROWS.all(draft)?;
        let open = || all.iter().filter(|other| other.stage(now).is_open());
        let is_same =
            |it: &&Access| it.requester.token == requester.token && it.wanted == *wanted && it.binding == binding;
        if let Some(same) = open().find(is_same) {
            context.update_audit(|audit| set_audit_id(audit, &same.id));
            return Ok(same.clone());
        }

        ROOM.check(&requester, open().map(|other| &other.requester))?;
        make_room(draft, &all, &requester)?;

        let access = Access {
            id: ROWS.new_id(draft),
            requester: requester.clone(),
            source: context.request.source.to_string(),
            wanted: wanted.clone(),
            binding: binding.clone(),
            created: now,
            stage: Stage::Pending,
            since: now,
            approval: None,
            rejection: None,
            grant: None,
        };
        context.update_audit(|audit| set_audit_id(audit, &access.id));

        let notification = access.notification("requested", "Access to a secret was requested");
        enqueue(draft, &notification.command(format!("keyward approvals approve {}", access.id)))?;
        ROWS.put(draft, &access.id, &access).map(|()| access)
    };
    inbox::describe(context, &requester, &context.write(decide).await?)
}

/// Issues the grant of an approved request: once, and only to the token and the key that made the request.
///
/// # Errors
/// The request is another's or is not approved, the access is denied after all, or the write fails.
pub async fn collect(context: &Context<'_>, id: &str) -> Result<Issued, Refusal> {
    let caller = requester(context)?;
    let worker = context.worker;

    // Another token of the same person does not count, and does not learn that the request exists.
    let access = ROWS.find(&mut Applied::of(worker)?, id)?;
    if access.requester.token != caller.token {
        return Err(not_found());
    }

    context.update_audit(|audit| set_audit_id(audit, id));
    if access.binding != Binding::of(context) {
        return Err(Refusal::Problem(Problem::BINDING_MISMATCH));
    }

    access.clone().apply(Event::Collect, worker.app.barrier.effective_now())?;

    let token = access.approval.as_ref().ok_or_else(|| Refusal::internal("an approved request has no approval"))?.1;
    let params = GrantParams {
        uri: access.wanted.parsed_uri()?,
        action: access.wanted.action(),
        destination: access.wanted.destination.clone(),
        purpose: access.wanted.purpose.clone(),
        ttl_s: Some(access.wanted.minutes * 60),
        uses: Uses::Count(access.wanted.uses),
        workflow_run: None,
        workflow_node: None,
        batch: None,
        approval: Some(Box::new(grant::Approval { request: access.id, token })),
    };

    let mut record = context.audit().borrow().clone();
    let approved = issue::approve(context, params, &mut record);
    context.update_audit(|own| own.copy_resource_from(record));
    let approved = approved.map_err(|refusal| match refusal {
        Refusal::Denied => Refusal::Described(Problem::ACCESS_DENIED, NOT_LIFTED.into()),
        other => other,
    })?;

    // The stage changes in the command that writes the grant, so of two concurrent collections only one gets a grant.
    let mark = |draft: &mut Draft<'_>, grants: &[Grant]| {
        let mut access = ROWS.find(draft, id)?;
        if is_active(Bug::CollectOutsideCommand) {
            access = ROWS.find(&mut Applied::of(worker)?, id)?;
        }
        access.apply(Event::Collect, draft.now())?;
        access.grant = grants.first().map(|grant| grant.id);
        ROWS.put(draft, id, &access)
    };
    let issued = issue::write_with(context, vec![approved], None, None, mark).await?.pop();
    issued.ok_or_else(|| Refusal::internal("the grant just written is missing"))
}

/// Records the requests that have lapsed, and removes those that ended long ago.
///
/// # Errors
/// A row cannot be read, or a write fails.
pub async fn sweep(worker: &Worker) -> Result<(), Refusal> {
    let barrier = &worker.app.barrier;
    let now = barrier.effective_now();
    let all = ROWS.all(&mut Applied::of(worker)?)?;
    let is_due = |it: &&Access| it.stage(now) != it.stage || it.since.plus_seconds(KEPT_S) <= now;
    for due in all.iter().filter(is_due).take(COMMANDS_PER_RUN) {
        let mut audit = AuditContext::for_server(barrier);
        let kind = if due.stage.is_open() { EventKind::ApprovalLapsed } else { EventKind::SysConfig };
        audit.set(kind, "administer", "approvals");
        audit.object = Some("access request");
        set_audit_id(&mut audit, &due.id);

        let decide = |draft: &mut Draft<'_>| match ROWS.get(draft, &due.id)?.filter(|it| it.stage == due.stage) {
            Some(access) if access.stage.is_open() => {
                let since = access.since.plus_seconds(WAIT_S);
                ROWS.put(draft, &due.id, &Access { stage: Stage::Lapsed, since, ..access })
            }
            Some(_) => ROWS.remove(draft, &due.id),
            None => Ok(()),
        };
        worker.write(&RefCell::new(audit), decide).await?;
    }

    Ok(())
}

/// The caller of a route that needs no policy.
fn requester(context: &Context<'_>) -> Result<Person, Refusal> {
    let is_wrapping = context.session()?.token.kind == TokenKind::Wrapping;
    if is_wrapping || context.rights()?.is_denied(Operation::Update, &context.request.path) {
        return Err(Refusal::Denied);
    }
    Person::of(context)
}

/// Applies [`PER_HOUR_MAX`] and [`KEPT_MAX`] before a new request. `all` is oldest first.
fn make_room(draft: &mut Draft<'_>, all: &[Access], requester: &Person) -> Result<(), Refusal> {
    let own: Vec<_> = all.iter().filter(|other| other.requester.owner() == requester.owner()).collect();
    let hour_ago = draft.now().plus_seconds(-3600);
    if own.iter().filter(|other| other.created > hour_ago).count() >= PER_HOUR_MAX {
        let text = format!("you have made {PER_HOUR_MAX} access requests within an hour, which is the limit");
        return Err(Refusal::Described(Problem::RATE_LIMITED, text.into()));
    }

    // A person with many requests displaces one of their own, and not that of another.
    let displaced = if own.len() >= PER_HOUR_MAX {
        own.into_iter().find(|other| !other.stage.is_open())
    } else if all.len() >= KEPT_MAX {
        all.iter().find(|other| !other.stage.is_open())
    } else {
        None
    };
    let Some(oldest) = displaced else { return Ok(()) };
    ROWS.remove(draft, &oldest.id)
}

impl AccessTerms {
    fn action(&self) -> Action {
        if self.is_lease {
            Action::IssueLease
        } else if self.is_use {
            Action::Use
        } else {
            Action::Read
        }
    }

    fn parsed_uri(&self) -> Result<SecretUri, Refusal> {
        Ok(SecretUri::parse(&self.uri, Form::Secret)?)
    }

    fn add_to(&self, audit: &mut AuditContext, keys: &Keys) {
        audit.set_secret(references::of_uri(keys, &self.uri));
        audit.action = Some(self.action().name());
        if let Some(purpose) = &self.purpose {
            audit.set_purpose(purpose);
        }
    }
}

impl Binding {
    fn of(context: &Context<'_>) -> Self {
        let sender = context.permit.sender();
        Self { jkt: sender.jkt().map(str::to_owned), x5t: sender.x5t().map(str::to_owned) }
    }
}

impl Access {
    /// The stage at `now`, whether or not the job has recorded a lapse.
    fn stage(&self, now: Timestamp) -> Stage {
        if self.stage.is_open() && self.since.plus_seconds(WAIT_S) <= now { Stage::Lapsed } else { self.stage }
    }

    fn apply(&mut self, event: Event, now: Timestamp) -> Result<(), Refusal> {
        let stage = self.stage(now);
        self.stage = stage.after(event).ok_or_else(|| state_conflict(stage.name(), event.participle()))?;
        self.since = now;
        Ok(())
    }

    fn destination(&self) -> Option<String> {
        if !self.wanted.is_use {
            return None;
        }
        Some(match &self.wanted.destination {
            Some(to) => format!("{} {}:{}", to.connector(), to.host(), to.port()),
            None => "any that the secret's egress rules allow".to_owned(),
        })
    }

    fn summary(&self) -> String {
        let AccessTerms { uri, uses, minutes, .. } = &self.wanted;
        let times = if *uses == 1 { "once".to_owned() } else { format!("{uses} times") };
        let verb = if self.wanted.is_lease { "get credentials from" } else { self.wanted.action().name() };
        format!("{verb} {uri} {times} within {minutes}m")
    }

    fn notification(&self, verb: &str, title: &str) -> Notification {
        Notification::new(format!("approval.{verb}"), title)
            .field("id", &self.id)
            .field("kind", KIND.name)
            .field("requester", &self.requester.name)
            .field("summary", self.summary())
            .field("destination", self.destination().unwrap_or_default())
            .field("purpose", self.wanted.purpose.as_deref().unwrap_or_default())
            .field("reason", &self.wanted.reason)
    }
}
