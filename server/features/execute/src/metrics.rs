//! Counters of the outgoing calls of this node.

use keyward_api::egress::Connector;
use keyward_core::error::{Detail, Problem, Refusal};
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_egress::rule::Mismatch;
use keyward_node::metrics::Counter;

use crate::steps::Report;

/// In the order of their discriminants.
const CONNECTORS: [Connector; 4] = [Connector::Http, Connector::Sql, Connector::Ldap, Connector::Ssh];

/// The counters of one node.
#[derive(Debug, Default)]
pub struct Metrics {
    by_connector: [Calls; CONNECTORS.len()],
    rule: Counter,
    address: Counter,
    placement: Counter,
    echo: Counter,
    size: Counter,
}

#[derive(Debug, Default)]
struct Calls {
    success: Counter,
    denied: Counter,
    limited: Counter,
    error: Counter,
    cancelled: Counter,
    echoes: Counter,
}

impl NodeState for Metrics {
    fn is_shared() -> bool {
        true
    }
}

impl Metrics {
    /// The counters of the worker's node.
    pub fn of(worker: &Worker) -> &Self {
        worker.app.state()
    }

    /// The number of calls for each connector and outcome.
    pub fn calls(&self) -> impl Iterator<Item = (&'static str, &'static str, u64)> {
        CONNECTORS.iter().zip(&self.by_connector).flat_map(|(connector, calls)| {
            let Calls { success, denied, limited, error, cancelled, .. } = calls;
            [("success", success), ("denied", denied), ("limited", limited), ("error", error), ("cancelled", cancelled)]
                .map(|(outcome, counter)| (connector.as_str(), outcome, counter.get()))
        })
    }

    /// The number of calls or responses that were stopped, for each reason.
    pub fn blocked(&self) -> [(&'static str, u64); 5] {
        let Self { rule, address, placement, echo, size, .. } = self;
        [("rule", rule), ("address", address), ("placement", placement), ("echo", echo), ("size", size)]
            .map(|(reason, counter)| (reason, counter.get()))
    }

    /// The number of responses that contained a secret, for each connector.
    pub fn echoes(&self) -> impl Iterator<Item = (&'static str, u64)> {
        CONNECTORS.iter().zip(&self.by_connector).map(|(connector, calls)| (connector.as_str(), calls.echoes.get()))
    }

    /// Counts a call that failed, unless another node will make it.
    pub(crate) fn count_refusal(&self, connector: Connector, refusal: &Refusal) {
        let calls = &self.by_connector[connector as usize];
        let problem = refusal.problem();
        let is_placement =
            matches!(refusal, Refusal::Explained(_, Detail::Text(text)) if *text == Mismatch::Placement.message());
        match problem {
            _ if *refusal == Refusal::NotLeader => return,
            _ if is_placement => self.placement.increment(),
            Problem::SLOT_PLACEMENT_FORBIDDEN => self.placement.increment(),
            Problem::EGRESS_NOT_ALLOWED => self.rule.increment(),
            Problem::EGRESS_ADDRESS_BLOCKED => self.address.increment(),
            Problem::EGRESS_ECHO_BLOCKED => self.echo.increment(),
            _ => {}
        }

        match problem {
            Problem::RATE_LIMITED => calls.limited.increment(),
            _ if problem.is_denial() => calls.denied.increment(),
            _ => calls.error.increment(),
        }
    }

    /// Counts a call that has started. `Err(None)` stands for one that was cancelled.
    pub(crate) fn count_result(&self, connector: Connector, report: &Report, result: Result<(), Option<&Refusal>>) {
        let calls = &self.by_connector[connector as usize];
        calls.echoes.add(usize::from(report.hits.total() > 0));
        self.size.add(usize::from(report.is_truncated));
        match result {
            Ok(()) => calls.success.increment(),
            Err(None) => calls.cancelled.increment(),
            Err(Some(refusal)) => self.count_refusal(connector, refusal),
        }
    }
}
