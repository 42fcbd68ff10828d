//! Compares this node's clock with those of the voters.

use std::rc::Rc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use keyward_core::runtime::app::App;
use keyward_core::runtime::clock::{Comparison, DIFFERENCE_MAX_S, deletion_time};
use keyward_core::runtime::job::{RunsOn, Stop, repeat};
use keyward_core::runtime::node_call::{self, NodeCall, NodeResponse};
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_model::Timestamp;

/// Time between two looks at the clock. Requests wait this long after it has jumped.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Seconds between two comparisons.
const INTERVAL_S: i64 = 5;
/// Time for a voter to tell its time, on a fast network.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// Comparisons in a row that lack the answers for a verdict, after which the last verdict stands.
const UNDECIDED_MAX: u32 = 3;

/// Returns the time of a member, in Unix nanoseconds.
pub const TIME: NodeCall = NodeCall {
    path: "/node/time",
    handler: |worker, _, _| {
        let body = Bytes::copy_from_slice(&worker.app.barrier.now().0.to_be_bytes());
        Box::pin(std::future::ready(NodeResponse { status: 200, body }))
    },
};

/// The last difference from the leader's clock, in nanoseconds.
#[derive(Default)]
struct Skew(AtomicI64);

impl NodeState for Skew {}

/// The seconds by which this node's clock is at least ahead of the leader's; negative if it is behind. 0 on the leader,
/// and until a leader has responded.
pub fn skew_s(app: &App) -> f64 {
    if app.barrier.node().is_leader() { 0.0 } else { app.state::<Skew>().0.load(Ordering::Relaxed) as f64 / 1e9 }
}

/// The job that compares.
pub(crate) async fn run(worker: Rc<Worker>, stop: Stop) {
    let mut undecided = 0;
    let turn = async |worker: &Worker| {
        let app = &worker.app;
        // A follower must notice a jump too, since it may lead next.
        deletion_time(app);

        let comparison = app.state::<Comparison>();
        let began = app.barrier.now();
        let age_s = comparison.age_s(began);
        if age_s.is_some_and(|age_s| age_s < INTERVAL_S) {
            return Ok(());
        }

        // After a start, the voters may not run yet. Once there is a leader, most of them do.
        let may_give_up = age_s.is_some() || app.barrier.node().leadership().borrow().leader.is_some();
        undecided = if compare(worker, began).await || !may_give_up { 0 } else { undecided + 1 };
        if undecided == UNDECIDED_MAX {
            undecided = 0;
            comparison.record(began, comparison.is_wrong());
        }
        Ok(())
    };
    repeat(worker, stop, "clock", (RunsOn::EveryNode, CHECK_INTERVAL), turn).await;
}

/// Asks all voters, and records the verdict as soon as the rest cannot change it. Returns whether there is one.
async fn compare(worker: &Worker, began: Timestamp) -> bool {
    let app = &worker.app;
    let status = app.barrier.node().status();
    let others = status.voters.iter().copied().filter(|voter| *voter != status.node_id);
    let mut answers: FuturesUnordered<_> = others.map(|voter| measure(worker, voter)).collect();
    let mut tally = Tally { voters: status.voters.len(), silent: answers.len(), earlier: 0, later: 0 };
    if status.leader == Some(status.node_id) {
        app.state::<Skew>().0.store(0, Ordering::Relaxed);
    }

    loop {
        if let Some(is_wrong) = tally.is_wrong() {
            record(app, began, is_wrong);
        }

        let Some(answer) = answers.next().await else { return tally.is_wrong().is_some() };
        if (app.barrier.now().seconds() - began.seconds()).abs() > DIFFERENCE_MAX_S {
            // The answers are about two different settings of this clock.
            return false;
        }

        let Some((voter, skew)) = answer else { continue };
        tally.add(skew);
        if status.leader == Some(voter) {
            app.state::<Skew>().0.store(skew, Ordering::Relaxed);
        }
    }
}

fn record(app: &App, began: Timestamp, is_wrong: bool) {
    let comparison = app.state::<Comparison>();
    let was_wrong = comparison.is_wrong();
    comparison.record(began, is_wrong);

    if is_wrong && !was_wrong {
        tracing::error!("the clock of this node is minutes from those of most voters: it neither serves nor leads");
        app.cluster.nudge();
    } else if was_wrong && !is_wrong {
        tracing::info!("the clock of this node agrees with the voters again");
    }
}

/// Returns `voter`, and the nanoseconds by which this node's clock is at least ahead of that voter's.
async fn measure(worker: &Worker, voter: u64) -> Option<(u64, i64)> {
    let barrier = &worker.app.barrier;
    let sent = barrier.now();
    let limits = (CALL_TIMEOUT, node_call::BYTES_MAX);
    let response = node_call::call_member(worker, voter, &TIME, Bytes::new(), limits).await?;

    if response.status != 200 {
        return None;
    }
    let theirs = Timestamp(i64::from_be_bytes(response.body[..].try_into().ok()?));
    Some((voter, skew(sent, theirs, barrier.now())))
}

/// The voters' answers so far.
struct Tally {
    /// All voters, which may include this node.
    voters: usize,
    silent: usize,
    /// Those whose time is too far before this node's.
    earlier: usize,
    /// Those whose time is too far after it.
    later: usize,
}

impl Tally {
    fn add(&mut self, skew: i64) {
        let limit = DIFFERENCE_MAX_S * 1_000_000_000;
        self.silent -= 1;
        self.earlier += usize::from(skew > limit);
        self.later += usize::from(skew < -limit);
    }

    /// Whether a majority differs in one direction, which is never so for the voter with the median time. `None` if
    /// that depends on the silent voters.
    fn is_wrong(&self) -> Option<bool> {
        let majority = self.voters / 2 + 1;
        let differing = self.earlier.max(self.later);
        if differing >= majority {
            return Some(true);
        }
        (differing + self.silent < majority).then_some(false)
    }
}

/// How far another node's time lies outside the call, so that a slow link or a busy node never looks like skew.
fn skew(sent: Timestamp, theirs: Timestamp, received: Timestamp) -> i64 {
    theirs.0.clamp(sent.0.min(received.0), received.0).saturating_sub(theirs.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_on_one_side_makes_a_clock_wrong() {
        for (voters, skews_s, expected) in [
            (1, &[][..], Some(false)),
            (2, &[7200], Some(false)),
            (3, &[], None),
            (3, &[0], Some(false)),
            (3, &[7200], None),
            (3, &[7200, 0], Some(false)),
            (3, &[120, 120], Some(false)),
            (3, &[121, 7200], Some(true)),
            (3, &[-121, -7200], Some(true)),
            (3, &[7200, -7200], Some(false)),
            (4, &[7200, 7200, 0], Some(false)),
            (5, &[7200, 7200, 7200], Some(true)),
        ] {
            let mut tally = Tally { voters, silent: voters - 1, earlier: 0, later: 0 };
            for skew_s in skews_s {
                tally.add(skew_s * 1_000_000_000);
            }
            assert_eq!(tally.is_wrong(), expected, "{voters} voters, {skews_s:?}");
        }
    }

    #[test]
    fn only_time_outside_the_call_is_skew() {
        for (theirs, expected) in [(100, 0), (150, 0), (200, 0), (40, 60), (230, -30), (i64::MIN, i64::MAX)] {
            assert_eq!(skew(Timestamp(100), Timestamp(theirs), Timestamp(200)), expected, "{theirs}");
        }
        assert_eq!(skew(Timestamp(200), Timestamp(210), Timestamp(100)), -110, "the clock was set back meanwhile");
    }
}
