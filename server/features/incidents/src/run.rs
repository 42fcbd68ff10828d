//! The caller in whose name steps are taken, and the workflow that continues them after their request.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use http::Method;
use keyward_api::directory::short_name;
use keyward_api::incidents::{Event, ItemState};
use keyward_api::route::EncodedRequest;
use keyward_core::audit::caller_name::Subject;
use keyward_core::audit::record::AuditContext;
use keyward_core::error::{Detail, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::names;
use keyward_core::pipeline::pep::delegate::Delegate;
use keyward_core::request::Reply;
use keyward_core::rows::works;
use keyward_core::runtime::job::RunsOn;
use keyward_core::runtime::queue::RowLock;
use keyward_core::runtime::worker::Worker;
use keyward_core::runtime::workflow::{StepResult, Steps, Workflow};
use keyward_model::event::EventKind;
use keyward_model::secret_uri::escaped;
use keyward_model::{Id, Table, TimeBudget, Timestamp};
use keyward_notifications::{Notification, enqueue};
use keyward_state::Draft;
use serde_json::Value;

use crate::contain;
use crate::record::{self, Record, time};

/// The time after which a request or a turn of the workflow starts no further step.
const TURN: Duration = Duration::from_secs(10);
/// The longest pause of an incident whose steps have to wait.
const PAUSE_MAX: Duration = Duration::from_secs(15);
const CALLER_GONE: &str = "the caller of this step is gone, or has other policies now";

/// Continues containments.
pub static WORKFLOW: Workflow = Workflow {
    name: "incidents",
    on: RunsOn::ResumedLeader,
    steps_per_turn: 1,
    next_due: |rows| {
        rows.unless_suspended(rows.first_of(Table::Works, works::OPEN_INCIDENTS, |due: Option<Timestamp>| due))
    },
    unfinished: |worker| {
        let now = worker.app.barrier.effective_now();
        let open = record::open_ids(worker)?;
        Ok(open.into_iter().filter(|(_, due)| due.is_some_and(|due| due <= now)).map(|(id, _)| id).collect())
    },
    resume: |_, id, _| Box::new(Instance { id, progressed: Instant::now(), next: Instant::now() }),
};

/// One request or turn.
pub(crate) struct Run<'a> {
    pub(crate) worker: &'a Worker,
    pub(crate) caller: Delegate,
    /// The term in which the incident was read. Another leader may have changed it since.
    term: Option<u64>,
    budget: TimeBudget,
}

struct Instance {
    id: Id,
    progressed: Instant,
    next: Instant,
}

impl<'a> Run<'a> {
    pub(crate) fn of(context: &Context<'a>) -> Result<Self, Refusal> {
        let term = context.audit().borrow().progress.term;
        let budget = context.worker.app.barrier.budget(TURN);
        Ok(Self { worker: context.worker, caller: Delegate::of(context)?, term, budget })
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.worker.app.barrier.effective_now()
    }

    pub(crate) fn is_over(&self) -> bool {
        self.budget.is_spent()
    }

    /// Time for the steps that follow a search. A slow search would otherwise leave them none, at every attempt.
    pub(crate) fn further_turn(&self) -> TimeBudget {
        self.worker.app.barrier.budget(TURN)
    }

    pub(crate) fn caller_name(&self) -> String {
        Subject::of(self.worker, self.caller.session()).name().to_owned()
    }

    /// The name of a login as this caller may know it.
    pub(crate) fn label(&self, login: &str) -> Result<String, Refusal> {
        let has_labels = names::may_see_labels(&self.worker.rights(self.caller.session())?);
        let label = if has_labels { names::label_of_login(self.worker, login)? } else { None };
        Ok(label.unwrap_or_else(|| short_name(login)))
    }

    pub(crate) fn event(&self, text: impl Into<String>, request: Id) -> Event {
        Event { at: time(self.now()), by: self.caller_name(), text: text.into(), request_id: request.to_uuid() }
    }

    /// Sends a POST for the incident with this name. `path` is not escaped yet.
    pub(crate) async fn post(&self, incident: &str, path: &str, body: &Value) -> Result<(Id, Value), Refusal> {
        self.caller.send(self.worker, (Method::POST, &escaped(path)), body, incident).await
    }

    /// Like [`Self::post`], for one of Keyward's own routes that has a body and no query.
    pub(crate) async fn send(&self, incident: &str, request: &EncodedRequest) -> Result<(Id, Value), Refusal> {
        self.post(incident, &request.path(), request.body.as_ref().unwrap_or(&Value::Null)).await
    }

    /// The audit record of a command of the incident.
    pub(crate) fn audit(&self, record: &Record, verb: &'static str) -> RefCell<AuditContext> {
        let mut audit = self.caller.audit(self.worker, &self.caller.request()).into_inner();
        describe(&mut audit, record, self.term);
        RefCell::new(AuditContext { verb: Some(verb), ..audit })
    }

    pub(crate) async fn save(&self, record: &Record) -> Result<(), Refusal> {
        self.save_and_notify(record, &[]).await
    }

    pub(crate) async fn save_and_notify(&self, record: &Record, notifications: &[Notification]) -> Result<(), Refusal> {
        save(self.worker, &self.audit(record, "update"), record, notifications).await
    }

    pub(crate) async fn save_lists(&self, record: &Record) -> Result<(), Refusal> {
        save_lists(self.worker, &self.audit(record, "update"), record).await
    }
}

impl Steps for Instance {
    fn step<'a>(&'a mut self, worker: &'a Worker) -> Reply<'a, StepResult> {
        Box::pin(async move {
            if Instant::now() >= self.next
                && let Some(_lock) = RowLock::try_acquire(worker, &record::key(self.id))
            {
                if Box::pin(resume(worker, self.id)).await? {
                    self.progressed = Instant::now();
                }

                // The pause grows with the time since a turn last had more work than it could finish.
                self.next = Instant::now() + (self.progressed.elapsed() / 4).min(PAUSE_MAX);
            }
            Ok(StepResult::Idle)
        })
    }
}

/// Takes one turn. Returns whether it ran out of time.
async fn resume(worker: &Worker, id: Id) -> Result<bool, Refusal> {
    let barrier = &worker.app.barrier;
    let budget = barrier.budget(TURN);
    let term = Some(barrier.node().settled_term().ok_or(Refusal::NotLeader)?);
    let mut record = Record::load(worker, id)?;
    let refused = refusals(&record);
    if record.is_open() && record.containment_due().is_some_and(|due| due <= barrier.effective_now()) {
        let responder = record.progress.responder.as_ref();
        if let Some(caller) = responder.map(|author| Delegate::of_author(worker, author)).transpose()?.flatten() {
            let run = Run { worker, caller, term, budget: barrier.budget(TURN) };
            contain::advance(&run, &mut record).await?;
        } else {
            record.progress.responder = None;
            let is_ending = record.progress.is_containing;
            for item in record.lists.items.iter_mut().filter(|item| is_ending && item.state == ItemState::Pending) {
                (item.state, item.detail) = (ItemState::Refused, Some(CALLER_GONE.into()));
            }
        }
    }

    let mut audit = AuditContext { verb: Some("update"), ..AuditContext::for_server(barrier) };
    describe(&mut audit, &record, term);
    let mut notifications = Vec::new();
    if refusals(&record) > refused {
        notifications.push(record.notification("refused", "A step of an incident failed"));
    }
    save(worker, &RefCell::new(audit), &record, &notifications).await?;
    Ok(budget.is_spent())
}

fn refusals(record: &Record) -> usize {
    record.lists.items.iter().filter(|item| item.state == ItemState::Refused).count()
}

fn describe(audit: &mut AuditContext, record: &Record, term: Option<u64>) {
    audit.set(EventKind::SysConfig, "administer", "system");
    (audit.object, audit.progress.term, audit.progress.is_revocation) = (Some("incident"), term, true);
    keyward_approvals::kind::set_audit_id(audit, &record.summary.id);
}

async fn save(
    worker: &Worker,
    audit: &RefCell<AuditContext>,
    record: &Record,
    notifications: &[Notification],
) -> Result<(), Refusal> {
    save_lists(worker, audit, record).await?;
    let decide = |draft: &mut Draft<'_>| {
        record.put_head(draft)?;
        notifications.iter().try_for_each(|notification| enqueue(draft, notification))
    };
    worker.write(audit, decide).await.map(drop)
}

async fn save_lists(worker: &Worker, audit: &RefCell<AuditContext>, record: &Record) -> Result<(), Refusal> {
    let changed = record.changed_parts(worker)?;
    let mut rest = changed.as_slice();
    while !rest.is_empty() {
        let decide = |draft: &mut Draft<'_>| {
            // Each command takes at least one part, so that the loop ends.
            let mut count = 0;
            while let Some((key, body)) =
                rest.get(count).filter(|(_, body)| count == 0 || draft.has_capacity(body.len()))
            {
                record::put(draft, key, body)?;
                count += 1;
            }
            Ok(count)
        };
        let (count, _) = worker.write(audit, decide).await?;
        rest = &rest[count..];
    }

    Ok(())
}

/// The cause of a failed step, for a person.
///
/// # Errors
/// The failure is this node's, and ends the whole run.
pub(crate) fn cause(refusal: &Refusal) -> Result<String, Refusal> {
    match refusal {
        Refusal::NotLeader | Refusal::OutcomeUnknown | Refusal::Sealed | Refusal::Integrity(_) => Err(refusal.clone()),
        Refusal::Internal(_) => Ok("internal error".into()),
        Refusal::Explained(_, Detail::Text(text)) => Ok((*text).to_owned()),
        other => Ok(other.to_string()),
    }
}

/// Whether a failed step is repeated without a person.
pub(crate) fn is_temporary(refusal: &Refusal) -> bool {
    matches!(refusal.problem().status, 429 | 502..=504)
}
