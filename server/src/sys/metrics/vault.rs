//! The metrics that common alerts for Vault use, under its names and in its units.
//!
//! They have no declared type, because OpenMetrics would add `_total` to the names of the counters.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use keyward_cluster::health::NodeHealth;
use keyward_cluster::health::cluster::ClusterHealth;
use keyward_core::metrics::{Distribution, HttpMethod, Label, RouteFamily, STATUSES, Totals};
use keyward_core::rows::RowWalk;
use keyward_core::runtime::app::App;
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_model::Table;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::sys::tenants::gauges;

/// Quantiles cover the time since an earlier scrape that is at least this old.
const QUANTILE_WINDOW: Duration = Duration::from_secs(60);
/// A count of the tokens is reused for this many times as long as it took.
const COUNT_REUSE_FACTOR: u32 = 100;

type Labels = BTreeMap<&'static str, String>;

/// The series of one scrape, by their dotted name without `vault.`.
#[derive(Default)]
pub(super) struct Samples(BTreeMap<String, Vec<(Labels, f64)>>);

/// The results of earlier scrapes.
#[derive(Default)]
struct Earlier {
    windows: Mutex<BTreeMap<&'static str, Window>>,
    /// The counts, and until when they are reused.
    tokens: tokio::sync::Mutex<Option<(TokenCounts, Instant)>>,
}

/// The buckets of a histogram at two earlier scrapes.
#[derive(Default)]
struct Window {
    older: Vec<(f64, u64)>,
    newer: Vec<(f64, u64)>,
    newer_at: Option<Instant>,
}

#[derive(Clone, Copy, Default)]
struct TokenCounts {
    expiring: u64,
    permanent: u64,
}

impl Samples {
    /// Collects nothing without `telemetry.vault_metrics`. `cluster` is given on the active node.
    pub(super) async fn collect(worker: &Worker, cluster: Option<&ClusterHealth>) -> Self {
        let app = &worker.app;
        let mut samples = Self::default();
        if !app.config.telemetry.vault_metrics {
            return samples;
        }

        let of_cluster = [("cluster", app.config.cluster.name.as_str())];
        samples.add("core.unsealed", &of_cluster, u64::from(!app.barrier.is_sealed()));
        samples.add("core.active", &of_cluster, u64::from(cluster.is_some()));
        samples.add("core.leadership_lost_count", &of_cluster, NodeHealth::of(worker).leaderships_lost);
        samples.requests(app, &app.metrics.totals());
        samples.raft(app, cluster);

        if cluster.is_some()
            && let Some(tokens) = count_tokens(worker).await
        {
            let labels = [of_cluster[0], ("namespace", "root"), ("creation_ttl", "+Inf")];
            samples.add("token.count", &labels[..2], tokens.expiring + tokens.permanent);
            samples.add("token.count.by_ttl", &labels, tokens.permanent);
            let leases: u64 = gauges::total(worker).leases.values().map(|all| all.active + all.revoking).sum();
            samples.add("expire.num_leases", &[], tokens.expiring + leases);
        }

        samples
    }

    /// Returns lines that are valid in both text formats.
    pub(super) fn text(&self) -> String {
        let escape = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
        let mut text = String::new();
        for (name, series) in &self.0 {
            for (labels, value) in series {
                let pairs: Vec<_> = labels.iter().map(|(key, value)| format!("{key}=\"{}\"", escape(value))).collect();
                let labels = if pairs.is_empty() { String::new() } else { format!("{{{}}}", pairs.join(",")) };
                text += &format!("vault_{}{labels} {value}\n", name.replace('.', "_"));
            }
        }
        text
    }

    pub(super) fn add_to_json(&self, body: &mut Value) {
        let Some(list) = body["Gauges"].as_array_mut() else { return };
        for (name, series) in &self.0 {
            for (labels, value) in series.iter().filter(|(_, value)| value.is_finite()) {
                list.push(json!({ "Name": format!("vault.{name}"), "Value": value, "Labels": labels }));
            }
        }
    }

    fn requests(&mut self, app: &App, totals: &Totals) {
        for (at, status) in STATUSES.iter().enumerate() {
            let mut count = 0;
            for &route in RouteFamily::ALL {
                for &method in HttpMethod::ALL {
                    count += totals.count(|shard| shard.requests.counts[route][method].get(at));
                }
            }
            let code = status.to_string();
            let class = format!("{}xx", status / 100);
            self.add("core.response_status_code", &[("code", code.as_str()), ("type", class.as_str())], count);
        }

        let durations = |route: RouteFamily| totals.distribution(|shard| Some(&shard.requests.durations[route]));
        let mut all = durations(RouteFamily::Sys);
        let apart =
            [RouteFamily::Sys, RouteFamily::Login, RouteFamily::Health, RouteFamily::Metrics, RouteFamily::Events];
        for more in RouteFamily::ALL.iter().copied().filter(|route| !apart.contains(route)).map(durations) {
            all.sum += more.sum;
            all.buckets.iter_mut().zip(more.buckets).for_each(|(total, (_, count))| total.1 += count);
        }

        self.summary(app, "core.handle_request", &all);
        self.summary(app, "core.handle_login_request", &durations(RouteFamily::Login));
        self.summary(app, "raft.commitTime", &totals.distribution(|shard| Some(&shard.commits)));
        let of_sinks: u64 = keyward_sinks::status(app).sinks.iter().map(|sink| sink.failures).sum();
        let failures = of_sinks + totals.count(|shard| Some(&shard.audit_failures));

        // One record stands for both the request and the response.
        for name in ["audit.log_request", "audit.log_response"] {
            self.summary(app, name, &totals.distribution(|shard| Some(&shard.audit_appends)));
            self.add(&format!("{name}_failure"), &[], failures);
        }
    }

    fn raft(&mut self, app: &App, cluster: Option<&ClusterHealth>) {
        let status = app.barrier.node().status();
        let own = [("peer_id", app.cluster.name())];
        let committed = status.committed.unwrap_or(0);
        let applied = status.applied.unwrap_or(0);
        self.add("raft.peers", &[], status.members.len() as u64);
        self.add("raft_storage.stats.term", &own, status.term);
        self.add("raft_storage.stats.commit_index", &own, committed);
        self.add("raft_storage.stats.applied_index", &own, applied);
        self.add("raft_storage.stats.fsm_pending", &own, committed.saturating_sub(applied));

        let Some(cluster) = cluster else { return };
        self.add("autopilot.healthy", &[], u64::from(cluster.is_healthy()));
        self.add("autopilot.failure_tolerance", &[], cluster.can_be_lost.unwrap_or(0) as u64);

        for health in &cluster.members {
            let member = &health.member;
            let name = health.name.as_str();
            self.add("autopilot.node.healthy", &[("node_id", name)], u64::from(health.is_healthy()));
            if member.node != status.node_id
                && let Some(heard_ms) = member.heard_ms
            {
                let lag = member.lag(committed).unwrap_or(committed);
                self.add("raft_storage.follower.applied_index_delta", &[("peer_id", name)], lag);
                self.add("raft_storage.follower.last_heartbeat_ms", &[("peer_id", name)], heard_ms);
            }
        }
    }

    /// Adds a histogram of seconds as a summary of milliseconds.
    fn summary(&mut self, app: &App, name: &'static str, times: &Distribution) {
        let mut windows = app.state::<Earlier>().windows.lock();
        let window = windows.entry(name).or_default();
        if window.newer_at.is_none_or(|at| at.elapsed() >= QUANTILE_WINDOW) {
            window.older = std::mem::replace(&mut window.newer, times.buckets.clone());
            window.newer_at = Some(Instant::now());
        }

        let mut recent = times.buckets.clone();
        recent.iter_mut().zip(&window.older).for_each(|(now, before)| now.1 = now.1.saturating_sub(before.1));
        for (label, share) in [("0.5", 0.5), ("0.9", 0.9), ("0.99", 0.99)] {
            self.add_float(name, &[("quantile", label)], quantile(&recent, share) * 1000.0);
        }

        self.add_float(&format!("{name}_sum"), &[], times.sum * 1000.0);
        self.add(&format!("{name}_count"), &[], times.count());
    }

    fn add(&mut self, name: &str, labels: &[(&'static str, &str)], value: u64) {
        self.add_float(name, labels, value as f64);
    }

    fn add_float(&mut self, name: &str, labels: &[(&'static str, &str)], value: f64) {
        let labels = labels.iter().map(|(key, value)| (*key, (*value).to_owned())).collect();
        self.0.entry(name.to_owned()).or_default().push((labels, value));
    }
}

/// Interpolates within a bucket. Without observations the result is not a number, as in Vault.
fn quantile(buckets: &[(f64, u64)], share: f64) -> f64 {
    let mut rank = buckets.iter().map(|bucket| bucket.1).sum::<u64>() as f64 * share;
    let mut lower = 0.0;
    for &(upper, count) in buckets {
        if count > 0 && rank <= count as f64 {
            return if upper.is_finite() { lower + (upper - lower) * rank / count as f64 } else { lower };
        }
        rank -= count as f64;
        lower = upper;
    }
    f64::NAN
}

async fn count_tokens(worker: &Worker) -> Option<TokenCounts> {
    let mut earlier = worker.app.state::<Earlier>().tokens.lock().await;
    let began = Instant::now();
    if let Some((counts, _)) = earlier.filter(|(_, until)| began < *until) {
        return Some(counts);
    }

    let mut counts = TokenCounts::default();
    let mut ends = RowWalk::new(worker, Table::Tokens, &[], |_, row| Ok(row.due));
    while let Some(end) = ends.next().await.ok()? {
        counts.expiring += u64::from(end.is_some());
        counts.permanent += u64::from(end.is_none());
    }
    *earlier = Some((counts, began + began.elapsed() * COUNT_REUSE_FACTOR));
    Some(counts)
}

impl NodeState for Earlier {}

#[cfg(test)]
mod tests {
    use keyward_node::config::Config;

    use super::*;
    use crate::testing::on_a_node_with;

    #[test]
    fn series_have_vaults_names_and_follow_the_seal() {
        let set = |config: &mut Config| (config.telemetry.vault_metrics, config.cluster.name) = (true, "a\"b".into());
        on_a_node_with(set, async |worker, _| {
            let text = Samples::collect(worker, Some(&ClusterHealth::of(worker).await)).await.text();
            for line in [
                r#"vault_core_unsealed{cluster="a\"b"} 1"#,
                r#"vault_core_active{cluster="a\"b"} 1"#,
                r#"vault_token_count_by_ttl{cluster="a\"b",creation_ttl="+Inf",namespace="root"} 1"#,
                "vault_autopilot_healthy 1",
                "vault_autopilot_failure_tolerance 0",
                "vault_audit_log_request_failure 0",
                "vault_expire_num_leases 0",
            ] {
                assert!(text.lines().any(|found| found == line), "{line} is not in {text}");
            }
            worker.app.seal();
            assert!(Samples::collect(worker, None).await.text().contains(r#"vault_core_unsealed{cluster="a\"b"} 0"#));
        });
    }

    #[test]
    fn quantiles_are_interpolated() {
        let buckets = [(1.0, 0), (3.0, 2), (f64::INFINITY, 2)];
        assert_eq!([0.25, 0.5, 0.99].map(|share| quantile(&buckets, share)), [2.0, 3.0, 3.0]);
        assert!(quantile(&buckets[..1], 0.5).is_nan());
    }
}
