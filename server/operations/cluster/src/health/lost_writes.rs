//! Reports writes that the audit log records and the Raft log has lost.
//!
//! After a crash, damage to the log's last flush looks like a torn write, and is dropped. Only committed entries have
//! audit records, so those tell the two apart. The writes are lost unless another member still has them.

use std::fs;

use keyward_core::runtime::app::App;
use keyward_core::runtime::state::NodeState;
use keyward_node::files;
use parking_lot::Mutex;

/// The report, in the data directory. The operator removes it.
const REPORT: &str = "lost-writes.txt";
/// The last lost index that was reported. The log may still be shorter at the next start.
const REPORTED_INDEX: &str = "lost-writes.index";

/// The last index in the audit log, until it is known what became of that entry.
#[derive(Default)]
struct Missing(Mutex<Option<u64>>);

/// Compares the Raft log with `recorded`, the last index that the audit log had before the node started.
pub fn check_at_start(app: &App, recorded: u64) {
    let (_, last) = app.barrier.node().opened_at();
    let reported = || fs::read_to_string(app.config.data.join(REPORTED_INDEX)).ok();
    if recorded > last && reported() != Some(recorded.to_string()) {
        tracing::error!(
            "the raft log ends with entry {last}, but the audit log records writes up to entry {recorded}: the end of \
             the log was damaged; check the disk"
        );
        *app.state::<Missing>().0.lock() = Some(recorded);
    }
    check(app);
}

/// Finds out whether missing entries came back, and whether the report still exists.
pub(super) fn check(app: &App) {
    let node = app.barrier.node();
    let mut is_lost = false;
    let mut missing = app.state::<Missing>().0.lock();
    if let Some(recorded) = *missing {
        let (term, last) = node.opened_at();
        let applied = node.applied_index();
        // An entry of a later term has taken the place of a missing one.
        is_lost = node.is_alone() || node.term_of(applied.min(recorded)).is_some_and(|found| found > term);
        if is_lost {
            // If the report cannot be written, the next check tries again.
            if report(app, last + 1, recorded, term).is_ok() {
                *missing = None;
            }
        } else if applied >= recorded {
            tracing::info!("the leader has replaced the damaged end of the log");
            *missing = None;
        }
    }

    let has_lost_writes = is_lost || app.config.data.join(REPORT).exists();
    let was_known = std::mem::replace(&mut super::observations(app).has_lost_writes, has_lost_writes);
    if has_lost_writes && !was_known {
        tracing::error!("acknowledged writes were lost: see {}", app.config.data.join(REPORT).display());
    }
}

fn report(app: &App, first: u64, last: u64, term: u64) -> std::io::Result<()> {
    let path = app.config.data.join(REPORT);
    let text = format!(
        "{}{}: acknowledged writes were lost with the end of the raft log.\n\
         Their audit records have a raft index from {first} to {last}, and a term of at most {term}.\n\
         Repeat those writes, revocations first, check the disk, and remove this file.\n",
        fs::read_to_string(&path).unwrap_or_default(),
        app.barrier.now().rounded_to_second().rfc3339()
    );
    files::write_private(&path, text.as_bytes())?;
    files::write_private(&app.config.data.join(REPORTED_INDEX), last.to_string().as_bytes())
}

impl NodeState for Missing {}
