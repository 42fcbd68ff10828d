//! Metrics of authorization decisions, denials and replays.

use keyward_cedar::Action;
use keyward_core::identity::sender::proofs::Proofs;
use keyward_core::metrics::{DecisionSource, DenyCause, Label, RemoteError, Totals};
use keyward_core::runtime::app::App;
use keyward_core::runtime::enforcement;
use keyward_core::runtime::remote::RemoteEngine;
use keyward_core::runtime::worker::Worker;
use keyward_node::config::PdpMode;
use keyward_state::tenant::Tenant;

use super::Collector;

impl Collector {
    pub(super) fn decisions(&mut self, totals: &Totals) {
        let mut counts = Vec::new();
        for &action in Action::ALL {
            for &source in DecisionSource::ALL {
                let permits = totals.count(|shard| Some(&shard.decisions.permits[action][source]));
                let denials = totals.count(|shard| Some(&shard.decisions.denials[action][source]));
                for (effect, count) in [("permit", permits), ("deny", denials)] {
                    let is_usual = match source {
                        DecisionSource::Pdp => true,
                        DecisionSource::Grant => matches!(action, Action::Read | Action::IssueLease),
                        DecisionSource::Guard => effect == "deny",
                    };
                    if is_usual || count > 0 {
                        counts
                            .push(([("effect", effect), ("action", action.name()), ("source", source.name())], count));
                    }
                }
            }
        }

        self.counters("decisions", "Authorization decisions", counts);
        let durations = [
            ([("path", "grant")], totals.distribution(|shard| Some(&shard.decisions.by_grant))),
            ([("path", "first")], totals.distribution(|shard| Some(&shard.decisions.by_policy))),
            ([("path", "deny")], totals.distribution(|shard| Some(&shard.decisions.denied))),
        ];
        self.histograms("pep_duration_seconds", "Time to permit or deny a request", durations);

        let denies = DenyCause::ALL.iter().map(|&reason| {
            let labels = [("reason", reason.name()), ("tenant", Tenant::DEFAULT.name())];
            (labels, totals.count(|shard| Some(&shard.denies[reason])))
        });
        self.counters("denies", "Denied requests and items", denies);
    }

    pub(super) fn rules(&mut self, worker: &Worker, totals: &Totals) {
        let app = &worker.app;
        let decisions = &worker.app.decisions;
        let version = worker.tables().map_or(0, |tables| tables.rules.version);
        self.gauge("policy_version", "Version of the active rules", version);
        let help = "Whether this node lacks enforcement settings of its cluster";
        self.flag("enforcement_weaker", help, enforcement::is_weaker(worker));
        let settings = &app.config.enforcement;
        let is_open = settings.require_bound_tokens_class.is_some() && !settings.require_bound_administration;
        let help = "Whether values need a bound token, and changes that widen access do not";
        self.flag("unbound_administration", help, is_open);
        self.counter("rule_denies", "Requests denied by a rule", decisions.forbidden.get());
        self.counter("rule_errors", "Requests denied because a rule could not be evaluated", decisions.failed.get());
        let help = "Guard checks that would have denied a request in strict mode";
        self.counter("guard_would_deny", help, decisions.would_deny.get());
        let help = "Requests for a mount that the tenant may not use";
        self.counter("tenant_mount_violation", help, decisions.other_mounts.get());
        let help = "Different mounts that the tenant was refused in the last ten minutes";
        self.gauge("tenant_refused_mounts", help, app.metrics.refused_mounts.count(app.barrier.now()));

        let durations = totals.distribution(|shard| Some(&shard.decisions.rules));
        let has_remote = app.config.enforcement.effective_pdp_mode() != PdpMode::Embedded;
        let remote =
            has_remote.then(|| ([("mode", "remote")], totals.distribution(|shard| Some(&shard.decisions.remote))));
        let durations = std::iter::once(([("mode", "embedded")], durations)).chain(remote);
        self.histograms(
            "pdp_duration_seconds",
            "Time to evaluate the rules, or to ask the remote decision point",
            durations,
        );

        let candidates = totals.distribution(|shard| Some(&shard.decisions.candidates));
        self.histogram("policy_slice_size", "Rules that an evaluation had to consider", candidates);
        let errors = [
            ([("kind", "policy_error")], totals.count(|shard| Some(&shard.decisions.policy_errors))),
            ([("kind", "schema")], totals.count(|shard| Some(&shard.decisions.schema_errors))),
        ];

        let remote = RemoteError::ALL
            .iter()
            .filter(|_| has_remote)
            .map(|&kind| ([("kind", kind.name())], totals.count(|shard| Some(&shard.decisions.remote_errors[kind]))));
        self.counters("pdp_errors", "Evaluations that failed", errors.into_iter().chain(remote));

        let state = if has_remote { app.state::<RemoteEngine>().circuit_state(app) } else { 0 };
        self.gauge(
            "pdp_circuit_state",
            "The circuit of the remote decision point: 0 closed, 1 half-open, 2 open",
            state,
        );
        let hits = totals.count(|shard| Some(&shard.decisions.negative_cache_hits));
        self.counter("negative_cache_hits", "Denials of the remote decision point that came from the cache", hits);
    }

    pub(super) fn proofs(&mut self, app: &App) {
        let proofs = app.state::<Proofs>();
        self.counters_by("step", "dpop_failures", "Rejected DPoP proofs, by failed check", proofs.failures());
        // The alert takes any increase of this metric for a replayed proof.
        self.counters("replay_detected", "Replayed DPoP proofs", [([("kind", "dpop")], proofs.replayed.get())]);
        self.gauge("replay_store_entries", "DPoP proofs in the replay cache", proofs.cached_count());
        let failing = keyward_auth::external::failing_sources(app);
        self.gauge("issuers_failing", "Issuers and trust domains whose keys cannot be fetched", failing);
    }
}
