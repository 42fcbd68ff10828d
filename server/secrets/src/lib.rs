//! Secrets: the [`store`] that every read and write goes through, the secrets [`engines`], and the [`migration`] of a mount from an
//! external store.

pub mod engines;
pub mod migration;
pub mod rewrap;
pub mod store;

use crate::engines::external;
use std::time::Duration;

use keyward_core::runtime::job::{Job, On, repeat};

/// How often sessions at external stores are renewed if they are due.
const SESSIONS_KEPT_EVERY: Duration = Duration::from_secs(60);

/// The jobs of this crate.
pub const JOBS: &[Job] = &[
    Job { name: "rewrap", run: |worker, stop| Box::pin(rewrap::run(worker, stop)) },
    Job {
        name: "stores",
        run: |worker, stop| {
            let turn = async |worker: &_| external::keep_sessions(worker).await;
            Box::pin(repeat(worker, stop, "stores", (On::EveryNode, SESSIONS_KEPT_EVERY), turn))
        },
    },
];
