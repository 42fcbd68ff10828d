//! Whether this node's clock may decide what has expired. A job of the cluster compares it with the voters' clocks.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use keyward_api::error::Code;
use keyward_model::Timestamp;
use parking_lot::Mutex;

use crate::error::Refusal;
use crate::runtime::app::App;
use crate::runtime::state::NodeState;

/// The seconds by which a clock may differ from those of most voters.
pub const DIFFERENCE_MAX_S: i64 = 120;
/// The seconds for which a clock that has jumped must run on steadily, before anything is deleted by it.
pub const JUMP_HOLD_S: i64 = 3600;
/// Stands for the time of a comparison before the first.
const NEVER: i64 = i64::MIN;

/// The last comparison of this node's clock with those of the voters.
#[derive(Debug)]
pub struct Comparison {
    /// Its time by this node's clock, in Unix seconds.
    at_s: AtomicI64,
    is_wrong: AtomicBool,
}

impl Comparison {
    /// Records a comparison that began at `at`.
    pub fn record(&self, at: Timestamp, is_wrong: bool) {
        // In this order, so that no request finds a recent time beside the earlier result.
        self.is_wrong.store(is_wrong, Ordering::SeqCst);
        self.at_s.store(at.seconds(), Ordering::SeqCst);
    }

    /// The seconds by which the clock has moved since, in either direction; `None` before the first comparison.
    pub fn age_s(&self, now: Timestamp) -> Option<i64> {
        match self.at_s.load(Ordering::SeqCst) {
            NEVER => None,
            at_s => Some((now.seconds() - at_s).abs()),
        }
    }

    /// Whether most voters had another time.
    pub fn is_wrong(&self) -> bool {
        self.is_wrong.load(Ordering::SeqCst)
    }
}

/// Whether this node's clock is known to differ from those of most voters.
pub fn is_wrong(app: &App) -> bool {
    !app.barrier.node().is_alone() && app.state::<Comparison>().is_wrong()
}

/// Whether this node must leave requests and the leader's jobs alone: its clock is wrong, or awaits a comparison.
///
/// A clock that jumps would reject valid tokens before the next comparison. A pause of the machine looks the same, so
/// both only make the node wait for that comparison, which follows at once.
pub fn is_in_doubt(app: &App) -> bool {
    let node = app.barrier.node();
    if node.is_alone() {
        return false;
    }

    let comparison = app.state::<Comparison>();
    let awaits_comparison = match comparison.age_s(app.barrier.now()) {
        Some(age_s) => age_s > DIFFERENCE_MAX_S,
        None => node.is_leader(),
    };
    (awaits_comparison || comparison.is_wrong()) && app.cluster.trust().is_some()
}

/// The cause of a request's failure, if this node's clock is wrong and no other node has taken the request.
pub fn refusal(app: &App) -> Option<Refusal> {
    let text =
        "the clock of this node is minutes from those of most voters, and no other leader is in reach: correct it";
    is_wrong(app).then(|| Refusal::unavailable_as(Code::NODE_UNFIT, text))
}

/// The time up to which what has expired may be deleted.
///
/// After a jump ahead, this is for [`JUMP_HOLD_S`] the time that the clock would show without it, so that a correction
/// finds everything. Requests follow the clock at once, and what was revoked is still deleted.
pub fn deletion_time(app: &App) -> Timestamp {
    let now = app.barrier.effective_now();
    let monotonic_s = app.barrier.clock().monotonic().as_secs().cast_signed();
    let offset_s = app.barrier.now().seconds() - monotonic_s;

    let mut jumps = app.state::<Jumps>().0.lock();
    let offsets = jumps.get_or_insert(Offsets { trusted_s: offset_s, last_s: offset_s, jumped_at_s: monotonic_s });
    if (offset_s - offsets.last_s).abs() > DIFFERENCE_MAX_S {
        offsets.jumped_at_s = monotonic_s;
    }
    offsets.last_s = offset_s;

    let is_steady = (offset_s - offsets.trusted_s).abs() <= DIFFERENCE_MAX_S;
    if is_steady || monotonic_s - offsets.jumped_at_s >= JUMP_HOLD_S {
        offsets.trusted_s = offset_s;
    }
    now.plus_seconds((offsets.trusted_s - offset_s).min(0))
}

/// Empty until the first look at the clock.
#[derive(Default)]
struct Jumps(Mutex<Option<Offsets>>);

/// Differences between the clock and the monotonic time, which change only if the clock jumps.
struct Offsets {
    trusted_s: i64,
    last_s: i64,
    /// The monotonic time of the last jump.
    jumped_at_s: i64,
}

impl NodeState for Jumps {
    fn is_shared() -> bool {
        true
    }
}

impl Default for Comparison {
    fn default() -> Self {
        Self { at_s: AtomicI64::new(NEVER), is_wrong: AtomicBool::new(false) }
    }
}

impl NodeState for Comparison {
    fn is_shared() -> bool {
        true
    }
}
