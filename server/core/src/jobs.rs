//! The jobs that remove expired tokens, credentials, grants, policies and idempotency records.

pub mod policies;
pub mod repeats;

use crate::identity::credentials;
use crate::identity::token::reaper;
use crate::pipeline::grants;
use crate::runtime::job::{EVERY, Job, On, PIECES_PER_TURN, repeat};

/// The cleanup jobs.
pub const JOBS: &[Job] = &[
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
        name: "policies",
        run: |worker, stop| {
            let turn = async |worker: &_| policies::remove_ended(worker).await.map(drop);
            Box::pin(repeat(worker, stop, "policies", (On::Leader, EVERY), turn))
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
