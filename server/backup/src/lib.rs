//! Backups: the file [`mod@format`], creation ([`create`], [`schedule`], [`destination`]) and [`restore`].

pub mod create;
pub mod destination;
pub mod endpoints;
pub mod format;
pub mod restore;
pub mod schedule;
pub mod status;

use keyward_core::runtime::job::Job;

/// Background jobs of this crate.
pub const JOBS: &[Job] = &[Job { name: "backup", run: |worker, stop| Box::pin(schedule::run(worker, stop)) }];
