//! The calls of a request, and the one decision on all their secrets.

use std::cell::{Cell, OnceCell};

use keyward_api::egress::Connector;
use keyward_api::execute::SLOTS_MAX;
use keyward_cedar::is_purpose;
use keyward_core::audit::record::AuditContext;
use keyward_core::audit::references;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::uses::{Destination, UseBatch, UseItem, Uses};
use keyward_core::request::input::invalid;
use keyward_core::runtime::worker::Worker;
use keyward_egress::rule::Target;
use keyward_model::SecretUri;
use keyward_model::event::{Egress, Ulid};
use keyward_model::secret_uri::Form;

use super::account;
use super::idle::{IdleSlot, IdleValues};
use super::matched::{self, Matched};
use crate::metrics::Metrics;

const NO_SLOT: &str = "a call must use a secret: name one in `slots`";
const TOO_MANY_SLOTS: &str = "a call can have at most 8 slots";
const BAD_PURPOSE: &str = "`purpose` must be 2 to 64 characters of a-z, 0-9 and -, and begin with a letter";

/// The methods that audit records name. Others are the caller's text.
const METHODS: [&str; 7] = keyward_egress::rule::DEFAULT_METHODS;

/// One secret of a call.
pub struct SlotUse<'a> {
    /// The name of the slot.
    pub name: &'a str,
    /// The secret or database role; see [`parse_uri`].
    pub uri: SecretUri,
    /// Whether the call fails if the secret is denied or has no value.
    pub required: bool,
    /// Whether the call needs other keys of the secret than the one in the URI.
    pub all_keys: bool,
    /// The handle of a grant.
    pub grant: Option<&'a str>,
    /// The call as rules see it, with the placements of this slot.
    pub target: Target<'a>,
}

/// The parsed calls of one request.
pub struct Plan<'a> {
    pub(super) purpose: Option<&'a str>,
    calls: Vec<PlannedCall<'a>>,
}

pub(super) struct PlannedCall<'a> {
    /// `ex_…`
    pub(super) id: String,
    pub(super) connector: Connector,
    method: Option<&'static str>,
    pub(super) destination: Destination,
    pub(super) slots: Vec<SlotUse<'a>>,
    /// The index of its first slot among those of all calls.
    pub(super) first_item: usize,
}

/// A decision that has had no effect yet. A dry run ends here.
pub struct Decided<'a> {
    pub(super) context: &'a Context<'a>,
    pub(super) plan: &'a Plan<'a>,
    pub(super) batch: UseBatch<'a>,
}

/// A request whose caller may use all required secrets, on a node that can complete it.
pub struct Permitted<'a> {
    pub(super) decided: Decided<'a>,
    /// Set by the first call that starts.
    pub(super) uses: OnceCell<Uses>,
    /// Whether any call may have reached its destination.
    pub(super) may_have_sent: Cell<bool>,
}

/// A refusal, and the part of the request that caused it.
#[derive(Debug)]
pub struct SlotRefusal {
    /// The index of the call.
    pub call: usize,
    /// The name of the slot.
    pub slot: Option<String>,
    /// The error.
    pub refusal: Refusal,
}

/// Parses the URI of a slot.
///
/// # Errors
/// It is malformed.
pub fn parse_uri(text: &str) -> Result<SecretUri, Refusal> {
    Ok(SecretUri::parse(text, Form::Secret)?)
}

impl<'a> Plan<'a> {
    /// Collects the calls of a request, each given by its slots.
    ///
    /// # Errors
    /// The request has no token, the purpose is malformed, or a call has no slots or too many.
    pub fn new(context: &Context<'_>, purpose: Option<&'a str>, calls: Vec<Vec<SlotUse<'a>>>) -> Result<Self, Refusal> {
        context.session()?;
        check_purpose(purpose)?;

        let mut planned = Vec::with_capacity(calls.len());
        let mut items = 0;
        for slots in calls {
            let first_item = items;
            items += slots.len();
            planned.push(PlannedCall::new(context.worker, slots, first_item)?);
        }

        let plan = Self { purpose, calls: planned };
        context.update_audit(|own| purpose.into_iter().for_each(|purpose| own.set_purpose(purpose)));
        plan.describe(context, 0)?;
        Ok(plan)
    }

    /// Decides whether the caller may use each secret at its destination. A denial is not an error here.
    ///
    /// # Errors
    /// See [`UseBatch::decide`].
    pub fn decide(&'a self, context: &'a Context<'a>) -> Result<Decided<'a>, Refusal> {
        let item = |(step, call, slot): (usize, &'a PlannedCall<'a>, &'a SlotUse<'a>)| UseItem {
            required: slot.required,
            grant: slot.grant,
            step,
            all_keys: slot.all_keys,
            ..UseItem::new(&slot.uri, &call.destination)
        };
        let items: Vec<_> = self.items().map(item).collect();
        Ok(Decided { context, plan: self, batch: UseBatch::decide(context, self.purpose, &items)? })
    }

    /// Makes the request's own audit record name a call.
    ///
    /// # Errors
    /// The server is sealed.
    pub fn describe(&self, context: &Context<'_>, index: usize) -> Result<(), Refusal> {
        self.call(index)?.describe(context.worker, &mut context.audit().borrow_mut())
    }

    pub(super) fn call(&self, index: usize) -> Result<&PlannedCall<'a>, Refusal> {
        self.calls.get(index).ok_or_else(|| Refusal::internal("the request has no such call"))
    }

    /// All slots, with the index of their call.
    fn items(&self) -> impl Iterator<Item = (usize, &PlannedCall<'a>, &SlotUse<'a>)> {
        self.calls.iter().enumerate().flat_map(|(step, call)| call.slots.iter().map(move |slot| (step, call, slot)))
    }
}

impl<'a> PlannedCall<'a> {
    fn new(worker: &Worker, slots: Vec<SlotUse<'a>>, first_item: usize) -> Result<Self, Refusal> {
        let first = slots.first().ok_or(invalid(NO_SLOT))?;
        if slots.len() > SLOTS_MAX {
            return Err(invalid(TOO_MANY_SLOTS));
        }

        let (connector, method, address) = match first.target {
            Target::Http { host, port, method, .. } => (Connector::Http, method, Some((host, port))),
            Target::Sql { .. } => (Connector::Sql, None, None),
            Target::Database { host, port, .. } => (Connector::Sql, None, Some((host, port))),
            Target::Ldap { host, port, .. } => (Connector::Ldap, None, Some((host, port))),
            Target::Ssh { host, port, .. } => (Connector::Ssh, None, Some((host, port))),
        };
        let destination = match address {
            Some((host, port)) => Destination::new(connector.as_str(), host, port),
            None => matched::registered_destination(worker, first)?,
        };

        let id = Ulid::new(worker.app.barrier.now(), worker.app.barrier.entropy());
        let id = format!("ex_{}", String::from_utf8_lossy(&id.text()));
        let method = method.map(|method| METHODS.into_iter().find(|known| *known == method).unwrap_or("OTHER"));
        Ok(Self { id, connector, method, destination, slots, first_item })
    }

    /// Makes `audit` name this call and its first secret.
    pub(super) fn describe(&self, worker: &Worker, audit: &mut AuditContext) -> Result<(), Refusal> {
        audit.details.get_or_insert_default().egress = Some(Egress {
            execution_id: self.id.clone().into(),
            connector: self.connector.as_str(),
            destination: self.destination.to_string().into(),
            method: self.method,
            ..Egress::default()
        });
        if let Some(first) = self.slots.first() {
            audit.set_secret(references::of_uri(&*worker.app.barrier.keyring()?, &first.uri.to_string()));
        }
        Ok(())
    }
}

impl<'a> Decided<'a> {
    /// The required slots that are denied.
    pub fn denials(&self) -> Vec<SlotRefusal> {
        let denial = |error: keyward_core::error::ItemError| {
            let (call, _, slot) = self.plan.items().nth(error.index).filter(|(_, _, slot)| slot.required)?;
            let refusal =
                error.detail.map_or(Refusal::Problem(error.problem), |it| Refusal::Explained(error.problem, it));
            Some(SlotRefusal { call, slot: Some(slot.name.to_owned()), refusal })
        };
        self.batch.errors().into_iter().filter_map(denial).collect()
    }

    /// For a dry run: like [`Permitted::match_rules`], with the slot that has no rule. The result starts no call.
    ///
    /// # Errors
    /// A required slot of any call is denied, or no rule allows this call.
    pub fn preview(&self, call: usize) -> Result<Matched, SlotRefusal> {
        if !self.batch.is_permitted() {
            return Err(SlotRefusal { call, slot: None, refusal: Refusal::Denied });
        }
        Matched::new(self, call)
    }

    /// Fails unless every required slot is permitted. `writes` is whether the caller of this function will need a
    /// command after a call.
    ///
    /// # Errors
    /// A required slot is denied; [`Refusal::NotLeader`] if the request must move to the leader.
    pub async fn require(self, writes: bool) -> Result<Permitted<'a>, Refusal> {
        let context = self.context;
        let worker = self.context.worker;
        for permitted in (0..self.plan.items().count()).filter_map(|index| self.batch.get(index)) {
            context.request.staleness.check_classification(permitted.classification)?;
        }

        if let Err(refusal) = self.batch.require(context).await {
            let call = self.plan.call(self.denials().first().map_or(0, |denial| denial.call))?;
            call.describe_destination(&mut context.audit().borrow_mut(), worker)?;
            Metrics::of(worker).count_refusal(call.connector, &refusal);
            return Err(refusal);
        }

        if !worker.app.barrier.node().is_leader() && (writes || self.needs_command()?) {
            return Err(Refusal::NotLeader);
        }
        Ok(Permitted { decided: self, uses: OnceCell::new(), may_have_sent: Cell::new(false) })
    }

    fn needs_command(&self) -> Result<bool, Refusal> {
        for permitted in (0..self.plan.items().count()).filter_map(|index| self.batch.get(index)) {
            if account::may_be_dynamic(self.context.worker, permitted)? {
                return Ok(true);
            }
        }
        Ok(self.batch.needs_command() || self.context.request.idempotency_key.is_some())
    }
}

impl PlannedCall<'_> {
    /// Like [`PlannedCall::describe`], for a record that names the denied secret already.
    fn describe_destination(&self, audit: &mut AuditContext, worker: &Worker) -> Result<(), Refusal> {
        let denied = (audit.resource_ref.take(), audit.pointer_ref.take());
        self.describe(worker, audit)?;
        (audit.resource_ref, audit.pointer_ref) = denied;
        Ok(())
    }
}

impl Permitted<'_> {
    /// Finds the rule of each permitted secret of a call.
    ///
    /// # Errors
    /// `EGRESS_NOT_ALLOWED`; `SLOT_UNSET` if all slots are optional and denied.
    pub fn match_rules(&self, call: usize) -> Result<Matched, Refusal> {
        self.match_rules_beside(call, &[])
    }

    /// Like [`Permitted::match_rules`], for a call whose response must not show the `idle` secrets either.
    ///
    /// # Errors
    /// Also if the caller may not use one of those.
    pub fn match_rules_beside(&self, call: usize, idle: &[IdleSlot<'_>]) -> Result<Matched, Refusal> {
        let worker = self.decided.context.worker;
        let connector = self.decided.plan.call(call)?.connector;
        let matched = Matched::new(&self.decided, call).map_err(|it| it.refusal);
        let matched = matched.inspect_err(|refusal| Metrics::of(worker).count_refusal(connector, refusal))?;
        let idle = IdleValues::decide(&self.decided, &matched, idle)?;
        Ok(matched.for_call(idle))
    }
}

pub(super) fn check_purpose(purpose: Option<&str>) -> Result<(), Refusal> {
    if purpose.is_none_or(is_purpose) { Ok(()) } else { Err(invalid(BAD_PURPOSE)) }
}
