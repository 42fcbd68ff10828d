//! Secrets: the [`store`] that every read and write goes through, the secrets [`engines`], and the [`migration`] of a mount from an
//! external store.

pub mod engines;
pub mod migration;
pub mod rewrap;
pub mod store;

use crate::engines::external;
use std::time::Duration;

use keyward_core::runtime::job::{Job, RunsOn, repeat};

/// How often sessions at external stores are renewed if they are due.
const SESSION_RENEWAL_INTERVAL: Duration = Duration::from_secs(60);

/// The jobs of this crate.
pub const JOBS: &[Job] = &[
    Job { name: "rewrap", run: |worker, stop| Box::pin(rewrap::run(worker, stop)) },
    Job {
        name: "stores",
        run: |worker, stop| {
            let turn = async |worker: &_| external::renew_sessions(worker).await;
            Box::pin(repeat(worker, stop, "stores", (RunsOn::EveryNode, SESSION_RENEWAL_INTERVAL), turn))
        },
    },
];
