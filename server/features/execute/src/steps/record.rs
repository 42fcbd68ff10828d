//! The audit records and metrics of one call. An `EGRESS_INTENT` without an `EGRESS_RESULT` means that the outcome is
//! unknown.

use std::borrow::Cow;
use std::rc::Rc;

use keyward_api::egress::Connector;
use keyward_core::audit::record::AuditContext;
use keyward_core::error::Refusal;
use keyward_core::runtime::worker::Worker;
use keyward_egress::rule::Target;
use keyward_model::event::{Egress, EventKind, EventOutcome, Slot};
use keyward_redact::Hits;
use keyward_trace::Span;
use tokio::time::Instant;

use super::matched::Approved;
use super::plan::Decided;
use crate::metrics::Metrics;

/// The code of a call whose caller went away.
const CANCELLED: &str = "EGRESS_CANCELLED";
/// The code of an intent to send a reference to a slot as it is.
const SUSPICIOUS_LITERAL: &str = "SUSPICIOUS_LITERAL";

/// The facts of a call for its `EGRESS_RESULT`. The connector fills them in as they become known.
#[derive(Debug, Default)]
pub struct Report {
    /// Whether a part of the call may have reached the destination.
    pub may_have_sent: bool,
    /// The status of the response.
    pub status: Option<u64>,
    /// Bytes of the response's body.
    pub bytes_in: u64,
    /// Bytes of the request's body.
    pub bytes_out: u64,
    /// `1.2` or `1.3`.
    pub tls_version: Option<&'static str>,
    /// The secrets that were found in the response.
    pub hits: Hits,
    /// Whether a limit cut off the response.
    pub is_truncated: bool,
}

/// A call whose intent is recorded.
pub(super) struct Record {
    pub(super) worker: Rc<Worker>,
    pub(super) audit: AuditContext,
    pub(super) began: Instant,
    /// The name, classification and description of each secret that is only redacted. It is recorded if it is echoed.
    pub(super) idle_slots: Vec<(String, u8, Slot<'static>)>,
    connector: Connector,
    /// `None` once the result is written.
    span: Option<Span>,
}

impl Record {
    /// Makes the intent durable. It also is the record of the request, unless that fails.
    pub(super) async fn begin(decided: &Decided<'_>, approved: &Approved) -> Result<Self, Refusal> {
        let context = decided.context;
        let matched = &approved.matched;
        let worker = context.worker.handle().ok_or_else(|| Refusal::internal("the thread has no worker handle"))?;
        let call = decided.plan.call(matched.call)?;
        let mut audit = context.audit().borrow().clone();
        call.describe(&worker, &mut audit)?;
        audit.kind = EventKind::EgressIntent;

        let details = audit.details.get_or_insert_default();
        details.classification = matched.slots().iter().map(|slot| slot.classification).max();
        details.decision_id = Some(decided.batch.decision_id().to_owned().into());

        let egress = details.egress.get_or_insert_default();
        egress.ip_class = Some(approved.addresses.class().name());
        egress.decision_ids.extend(details.decision_id.clone());

        for slot in matched.slots() {
            let planned = call.slots.get(slot.position).zip(decided.batch.get(call.first_item + slot.position));
            let (planned, permitted) = planned.ok_or(Refusal::Denied)?;
            egress.slots.push(Slot {
                resource_ref: permitted.references.resource.clone().into(),
                pointer_ref: Some(permitted.references.pointer.clone().into()),
                kv_version: None,
                placement: placement(&planned.target),
            });

            add_once(&mut egress.rules, &slot.rule.id);
            if let Some(grant) = &permitted.grant {
                add_once(&mut egress.grant_ids, &grant.name());
            }
            if let Some(purpose) = permitted.purpose() {
                details.purpose_of_use.get_or_insert_with(|| purpose.to_owned().into());
            }

            let template = match planned.target {
                Target::Http { .. } => Some(slot.rule.path_prefix.as_deref().unwrap_or("/")),
                // The rule registers these, so they are not the caller's text.
                Target::Sql { statement_id: id, .. } | Target::Ssh { command_id: id, .. } => id,
                Target::Database { .. } | Target::Ldap { .. } => None,
            };
            egress.path_template = egress.path_template.take().or(template.map(|text| text.to_owned().into()));
        }

        let code = approved.has_suspicious_literal.then_some(SUSPICIOUS_LITERAL);
        context.set_receipt(worker.record(&audit, EventOutcome::Intent, code).await?);
        let span = Some(Span::client("egress").with("keyward.connector", matched.connector.as_str()));
        Ok(Self { worker, audit, began: Instant::now(), idle_slots: Vec::new(), connector: matched.connector, span })
    }

    /// The part of the records that describes the call.
    pub(super) fn egress(&mut self) -> &mut Egress<'static> {
        self.audit.details.get_or_insert_default().egress.get_or_insert_default()
    }

    /// Writes the result, unless that was done. The records are written even if the future is dropped.
    pub(super) fn close(
        &mut self,
        report: &Report,
        result: Result<(), Option<&Refusal>>,
    ) -> impl Future<Output = Result<(), Refusal>> + use<> {
        let mut records = Vec::new();
        if let Some(span) = self.span.take() {
            let duration_us = u64::try_from(self.began.elapsed().as_micros()).ok();
            let idle = std::mem::take(&mut self.idle_slots).into_iter();
            let egress = self.egress();
            egress.slots.extend(idle.filter(|(name, ..)| report.hits.of(name) > 0).map(|(.., slot)| slot));
            egress.status = report.status;
            egress.tls_version = report.tls_version;
            egress.duration_us = duration_us;

            if report.may_have_sent || report.status.is_some() {
                egress.bytes_in = Some(report.bytes_in);
                egress.bytes_out = Some(report.bytes_out);
                egress.redactions = Some(report.hits.total());
            }

            if report.hits.total() > 0 {
                self.audit.kind = EventKind::EgressEcho;
                records.push(self.worker.record(&self.audit, EventOutcome::Success, None));
            }
            self.audit.kind = EventKind::EgressResult;

            // Also for a denial, whose record would get another kind.
            let outcome = if result.is_ok() { EventOutcome::Success } else { EventOutcome::Error };
            let code = result.err().map(|refusal| refusal.map_or(CANCELLED, |refusal| refusal.problem().code));
            if let Some(status) = report.status {
                span.set("keyward.status", status);
            }
            if let Some(code) = code {
                span.fail(code);
            }

            records.push(self.worker.record(&self.audit, outcome, code));
            Metrics::of(&self.worker).count_result(self.connector, report, result);
        }

        async {
            for record in records {
                record.await?;
            }
            Ok(())
        }
    }
}

fn add_once(list: &mut Vec<Cow<'static, str>>, item: &str) {
    if list.iter().all(|known| known != item) {
        list.push(item.to_owned().into());
    }
}

/// The kind of a slot's placement. Of several, it is the one that is most likely to be logged at the destination.
fn placement(target: &Target<'_>) -> &'static str {
    let Target::Http { placements, .. } = target else { return "login" };
    let is_used = |kind: &&str| placements.iter().any(|placement| placement.starts_with(kind));
    ["query", "path", "body", "header", "sign:aws-v4", "sign:hmac"].into_iter().find(is_used).unwrap_or("none")
}
