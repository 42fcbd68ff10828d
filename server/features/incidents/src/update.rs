//! A request that changes an incident, and the callers who may send one.

use keyward_api::incidents::Incident;
use keyward_approvals::administration::{NOTE_S, Target};
use keyward_approvals::changes::{self, Change};
use keyward_approvals::person::Person;
use keyward_approvals::{Applied, independence};
use keyward_auth::members::Account;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::runtime::queue::RowLock;
use keyward_model::Id;
use keyward_notifications::{Notification, enqueue};
use keyward_state::Draft;

use crate::record::{self, Record};
use crate::run::Run;
use crate::{input, lift, review, shared, view};

pub(crate) struct Update<'a> {
    context: &'a Context<'a>,
    pub(crate) run: Run<'a>,
    pub(crate) record: Box<Record>,
    pub(crate) reason: Option<String>,
    /// The users whose passwords end with the commit, unless they were changed since the block.
    pub(crate) users: Vec<Account>,
    _lock: RowLock,
}

/// The effect of a step on the block's row.
#[derive(Clone, Copy)]
pub(crate) enum BlockWrite<'a> {
    None,
    Plain,
    /// Something works again, which needs an approval.
    Widening(&'a Change),
}

pub(crate) fn name_in_audit(context: &Context<'_>, record: &Record) {
    context.name_object(&format!("sys/incidents/{}", record.summary.id), "");
    context.update_audit(|audit| keyward_approvals::kind::set_audit_id(audit, &record.summary.id));
}

/// Refuses a caller that stems from the principal, even if the block spares it or was lifted.
pub(crate) fn check_caller(context: &Context<'_>, record: &Record) -> Result<(), Refusal> {
    let origins = context.worker.origins(context.session()?)?;
    if origins.iter().any(|id| record.principal.block.ids.contains(id)) || stems_from_item(context, record, &origins)? {
        let text = "this token stems from the incident's principal, so somebody else must do this";
        return Err(Refusal::Forbidden(text.into()));
    }
    Ok(())
}

/// Whether one of the origins is a shared item. A login with a kept certificate has no other link to the principal.
fn stems_from_item(context: &Context<'_>, record: &Record, origins: &[Id]) -> Result<bool, Refusal> {
    let ids = origins.iter().map(|id| shared::item_id(context.worker, *id)).collect::<Result<Vec<_>, _>>()?;
    Ok(record.lists.items.iter().filter_map(|item| item.id.as_ref()).any(|id| ids.contains(id)))
}

impl<'a> Update<'a> {
    pub(crate) async fn of(context: &'a Context<'a>, id: &str, reason: Option<&str>) -> Result<Self, Refusal> {
        let id = record::parse_id(id)?;
        let reason = input::text(reason, "reason")?;
        let lock = RowLock::acquire(context.worker, &record::key(id)).await;
        let record = Box::new(Record::load(context.worker, id)?);
        name_in_audit(context, &record);
        check_caller(context, &record)?;
        Ok(Self { context, run: Run::of(context)?, record, reason, users: Vec::new(), _lock: lock })
    }

    pub(crate) fn if_open(self) -> Result<Self, Refusal> {
        if self.record.is_open() { Ok(self) } else { Err(Refusal::malformed("the incident is closed: open a new one")) }
    }

    /// Requires a block, and the right to make it.
    pub(crate) fn if_blocking(self) -> Result<Self, Refusal> {
        if !self.record.summary.blocked {
            return Err(Refusal::malformed("this incident blocks nobody"));
        }
        self.record.require_block_right(self.context).map(|()| self)
    }

    /// Refuses a caller whose user or role the principal changed, since it may have chosen the password.
    pub(crate) fn if_independent(self) -> Result<Self, Refusal> {
        let worker = self.context.worker;
        let origins = worker.origins(self.context.session()?)?;
        let progress = &self.record.progress;

        // Without these exceptions, nobody could finish the incident of an administrator who created everybody.
        let is_opener = progress.opener.is_none_or(|id| origins.contains(&id));
        let is_successor = self.record.principal.block.successor.is_some_and(|id| origins.contains(&id));
        if is_opener || is_successor {
            return Ok(self);
        }

        let changed = review::changed_accounts(worker, &self.record)?;
        let is_root = self.context.session()?.token.is_root();
        let cause = if changed.iter().any(|id| origins.contains(id)) {
            "the principal changed your user or role, and nobody has confirmed that"
        } else if self.is_administered(&changed)? {
            "the principal may control a caller who changed your login: see `keyward approvals list -all -kind=identity`"
        } else if !is_root && review::has_unconfirmed_from(&self.record, self.run.now().plus_seconds(-NOTE_S)) {
            "an unconfirmed change or kept item is too old to tell whether your login stems from it"
        } else if progress.search.is_running && progress.responder.is_some() && self.record.is_open() {
            "the search for the principal's changes is still running"
        } else {
            return Ok(self);
        };
        Err(Refusal::Forbidden(format!("this step is for whoever opened the incident, because {cause}").into()))
    }

    /// Whether identity notes lead to the caller from a `changed` account, a shared item or the principal.
    fn is_administered(&self, changed: &[Id]) -> Result<bool, Refusal> {
        let caller = Person::of(self.context)?;
        let notes = independence::notes_leading_to(&mut Applied::of(self.context.worker)?, &caller)?;
        let is_reviewed = review::unreviewed(&self.record).is_empty();
        for note in notes {
            let actor = note.actor.origins();
            // The principal's own changes of accounts are confirmed one by one.
            let is_pending = !is_reviewed && !matches!(note.target, Target::Account { .. });
            if actor
                .iter()
                .any(|id| changed.contains(id) || (is_pending && self.record.principal.block.ids.contains(id)))
                || stems_from_item(self.context, &self.record, &actor)?
            {
                return Ok(true);
            }
        }

        Ok(false)
    }

    pub(crate) async fn refresh(&mut self) -> Result<(), Refusal> {
        view::refresh(&self.run, &mut self.record).await
    }

    pub(crate) async fn show(&self) -> Result<Incident, Refusal> {
        view::of(&self.run, &self.record).await
    }

    /// The text of a step in the timeline.
    pub(crate) fn describe(&self, step: &str) -> String {
        self.reason.as_ref().map_or_else(|| step.to_owned(), |reason| format!("{step}: {reason}"))
    }

    /// Adds the step to the timeline, and writes the record without its lists. Returns whether a password has ended.
    pub(crate) async fn commit(
        &mut self,
        step: &str,
        notifications: &[Notification],
        block: BlockWrite<'_>,
    ) -> Result<bool, Refusal> {
        let event = self.run.event(self.describe(step), self.context.request.id);
        self.record.push_event(event);
        let decide = |draft: &mut Draft<'_>| {
            if let BlockWrite::Widening(change) = block {
                changes::gate(draft, self.context.authorizer()?, change)?;
            }
            if !matches!(block, BlockWrite::None) {
                self.record.principal.block.put(draft, self.record.id)?;
            }
            for notification in notifications {
                enqueue(draft, &notification.clone().field("by", self.run.caller_name()))?;
            }
            self.record.put_head(draft)?;
            lift::end_passwords(draft, &self.record, &self.users)
        };
        self.context.write_step(decide).await
    }
}
