//! What the server does by itself, one line each: expired rows go, the keyring is rotated and data keys are wrapped anew, unfinished
//! work goes on, members and certificates are looked after, and the audit is kept up.

mod audit;

mod backup;

mod certificate;

pub mod members;

pub mod policies;

pub mod repeats;

pub mod rewrap;

pub mod rotation;

mod seals;

pub mod works;

use std::time::Duration;

use crate::cluster::unseal::asker;
use crate::cluster::{founding, invitation};
use crate::core::credentials;
use crate::core::grants;
use crate::core::job::{Job, On, repeat};
use crate::core::token::reaper;
use crate::engines::store;
use crate::system::mounts::migration;

/// How often most jobs look for work.
const EVERY: Duration = Duration::from_secs(1);
/// How often sessions at other stores are looked after.
const SESSIONS_KEPT_EVERY: Duration = Duration::from_secs(60);
/// Commands that one turn does at most, so that requests of the same thread come in between.
const PIECES_PER_TURN: usize = 64;

/// All jobs.
pub const JOBS: &[Job] = &[
    Job { name: "members", run: |worker, stop| Box::pin(members::run(worker, stop)) },
    Job { name: "founding", run: |worker, stop| Box::pin(founding::run(worker, stop)) },
    Job { name: "invitations", run: |worker, stop| Box::pin(invitation::run(worker, stop)) },
    Job { name: "unseal", run: |worker, stop| Box::pin(asker::run(worker, stop)) },
    Job { name: "seals", run: |worker, stop| Box::pin(seals::run(worker, stop)) },
    Job { name: "audit", run: |worker, stop| Box::pin(audit::run(worker, stop)) },
    Job { name: "certificate", run: |worker, stop| Box::pin(certificate::run(worker, stop)) },
    Job {
        name: "reaper",
        run: |worker, stop| {
            Box::pin(repeat(worker, stop, "reaper", (On::Leader, EVERY), async |worker| {
                for _ in 0..PIECES_PER_TURN {
                    if reaper::reap(worker, reaper::REAP_ROWS_MAX).await? == 0 {
                        break;
                    }
                }
                Ok(())
            }))
        },
    },
    Job {
        name: "credentials",
        run: |worker, stop| {
            Box::pin(repeat(worker, stop, "credentials", (On::Leader, EVERY), async |worker| {
                for _ in 0..PIECES_PER_TURN {
                    if credentials::reap(worker, credentials::REAP_ROWS_MAX).await? == 0 {
                        break;
                    }
                }
                Ok(())
            }))
        },
    },
    Job {
        name: "grants",
        run: |worker, stop| {
            Box::pin(repeat(worker, stop, "grants", (On::Leader, EVERY), async |worker| {
                for _ in 0..PIECES_PER_TURN {
                    if grants::end::reap(worker).await? == 0 {
                        break;
                    }
                }
                Ok(())
            }))
        },
    },
    Job {
        name: "rotation",
        run: |worker, stop| {
            let turn = async |worker: &_| rotation::turn(worker).await.map(drop);
            Box::pin(repeat(worker, stop, "rotation", (On::ResumedLeader, EVERY), turn))
        },
    },
    Job { name: "rewrap", run: |worker, stop| Box::pin(rewrap::run(worker, stop)) },
    Job { name: "backup", run: |worker, stop| Box::pin(backup::run(worker, stop)) },
    Job { name: "works", run: |worker, stop| Box::pin(works::run(worker, stop)) },
    Job { name: "migrations", run: |worker, stop| Box::pin(migration::run(worker, stop)) },
    Job {
        name: "policies",
        run: |worker, stop| {
            let turn = async |worker: &_| policies::remove_ended(worker).await.map(drop);
            Box::pin(repeat(worker, stop, "policies", (On::Leader, EVERY), turn))
        },
    },
    Job {
        name: "stores",
        run: |worker, stop| {
            let turn = async |worker: &_| store::keep_sessions(worker).await;
            Box::pin(repeat(worker, stop, "stores", (On::EveryNode, SESSIONS_KEPT_EVERY), turn))
        },
    },
    Job {
        name: "repeats",
        run: |worker, stop| {
            let turn = async |worker: &_| repeats::forget(worker).await.map(drop);
            Box::pin(repeat(worker, stop, "repeats", (On::Leader, EVERY), turn))
        },
    },
];
