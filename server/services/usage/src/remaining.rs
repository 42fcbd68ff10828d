//! The one list of who has a value, as the API shows it. `Usage::users` words it for all clients.

use futures_util::future::join;
use keyward_api::readers as api;
use keyward_api::rotations::{Reader, Usage};
use keyward_core::error::Refusal;
use keyward_core::pipeline::passes_on;
use keyward_core::runtime::worker::Worker;
use keyward_model::Timestamp;

use crate::holders::{self, Holder};
use crate::{Evidence, OldValue};

/// A read of a value that is later than this after its replacement has asked for that version.
const IN_FLIGHT_S: i64 = 5;

/// How a value has stopped being the current one.
#[derive(Clone, Copy, Debug)]
pub struct Replacement {
    /// When that was.
    pub at: Timestamp,
    /// The first version with the value that follows it. `None` if it was withdrawn, so that an earlier value is back.
    pub successor: Option<u64>,
    /// Whom the end of the value waits for.
    pub wait: Wait,
    /// The overlap still lasts, so a token that has read no later value is named like a machine, and the readers of
    /// `previous-or-current` count.
    pub is_overlapping: bool,
}

/// The users that the end of a value waits for. Other programs are only named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// The value has ended, or ends at once.
    Nobody,
    /// Those who have just read it, report it as cached, or pass it on.
    RecentUsers,
    /// Also each machine that has read no other value since, because this one stops working.
    Machines,
}

impl OldValue<'_> {
    /// Asks all members who remains on the value. Connections and copies are left to the caller.
    ///
    /// # Errors
    /// The members or a row cannot be read from the state.
    pub async fn remaining(&self, worker: &Worker, replacement: Replacement) -> Result<Usage, Refusal> {
        let Replacement { at, successor, wait, is_overlapping } = replacement;
        let verifiers = async { if is_overlapping { self.verifiers(worker).await } else { Ok(Vec::new()) } };
        let (users, verifiers) = join(Box::pin(self.users(worker)), Box::pin(verifiers)).await;
        let users = users?;
        let now = worker.app.barrier.now();
        let weakest_named =
            if successor.is_some() && !is_overlapping { Evidence::MachineRead } else { Evidence::TokenRead };

        let mut usage = Usage::default();
        for user in users.list(worker, at)? {
            let Some(read) = &user.read else { continue };
            // A cached copy has a line of its own.
            let is_cached = user.evidence == Evidence::Cached;
            let is_awaited = user.is_recent || (!is_cached && user.is_awaited(wait == Wait::Machines));
            if is_awaited && wait != Wait::Nobody {
                let fetched = user.evidence == Evidence::Fetched && read.last_read <= at.plus_seconds(IN_FLIGHT_S);
                usage.readers.push(Reader { fetched, ..show_reader(read, now) });
            } else if !is_cached && user.evidence <= weakest_named {
                usage.not_fetched.push(show_reader(read, now));
            }
        }

        usage.holders = users.holders.into_iter().map(|holder| show_holder(holder, now)).collect();
        if wait == Wait::Nobody {
            return Ok(usage);
        }

        // One later read does not show what became of the value. A client's report and the reads by token do.
        let passing = passes_on::subjects(worker)?;
        if users.gaps.is_empty() && usage.readers.iter().any(|reader| reader.fetched) {
            let reports = Box::pin(holders::claims(worker, self.mount, self.path, None)).await?.holders(now);
            let is_next = |number: u64| number >= successor.unwrap_or(0) && !self.has_version(number);
            let mut fetched: Vec<_> =
                usage.readers.iter_mut().filter(|it| it.fetched && !passing.contains(&it.subject)).collect();
            for reader in &mut fetched {
                reader.moved = reports.holders.iter().any(|it| it.subject == reader.subject && is_next(it.version));
            }
            if let Some(successor) = successor {
                Box::pin(self.mark_left(worker, fetched, successor, at)).await?;
            }
        }

        // Unless the value was withdrawn, a read of any version counts, since the count of an earlier read may be lost.
        let counts = |read: &crate::Reader| successor.is_some() || self.has_version(read.version.number);
        let has_read = |name: &String| users.all_reads.iter().any(|read| read.subject == *name && counts(read));
        usage.passed_on_by = passing.into_iter().filter(has_read).collect();
        usage.incomplete = users.gaps;
        for sentence in verifiers? {
            if !usage.incomplete.contains(&sentence) {
                usage.incomplete.push(sentence);
            }
        }
        Ok(usage)
    }
}

/// A holder as the API shows it.
pub fn show_holder(holder: Holder, now: Timestamp) -> api::Holder {
    let Holder { version, subject, instances, clients, last_report } = holder;
    let seconds_ago = age_s(last_report, now);
    api::Holder { version, subject, instances, clients, last_report: last_report.rfc3339_millis(), seconds_ago }
}

fn show_reader(read: &crate::Reader, now: Timestamp) -> Reader {
    Reader {
        subject: read.subject.clone(),
        version: Some(read.version.number),
        reads: read.reads,
        last_read: read.last_read.rfc3339_millis(),
        seconds_ago: age_s(read.last_read, now),
        ..Reader::default()
    }
}

fn age_s(at: Timestamp, now: Timestamp) -> u64 {
    u64::try_from(now.seconds() - at.seconds()).unwrap_or(0)
}
