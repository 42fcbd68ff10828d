//! The summary of a report, and the order and encoding of its rows.
//!
//! A summary has notes and gaps. A note only informs; a gap says that rows or counts may be missing, and marks the
//! report as incomplete.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;

use keyward_api::directory::short_name;
use keyward_api::reports::Summary;
use keyward_core::error::Refusal;
use keyward_core::pipeline::names;
use keyward_core::tables::mounts::Mount;
use keyward_model::Timestamp;
use keyward_secrets::store::SecretStore;
use keyward_usage::Coverage;
use serde::Serialize;

use crate::input::DAY_S;
use crate::selection::Selection;
use crate::text::Text;

/// The most mounts that a note names.
const NAMED_MOUNTS_MAX: usize = 5;
/// A report of this many secrets returns its working memory to the system before its first page is made.
const LARGE_SECRETS: u64 = 10_000;

/// The rows of a large report. A list of boxes grows and sorts without large blocks of memory, which the allocator
/// would keep for each thread.
pub(crate) type Rows<R> = Vec<Box<R>>;

/// A whole report.
pub(crate) struct Encoded {
    pub(crate) summary: Summary,
    pub(crate) rows: Text,
}

/// The summary of a report that is about to be encoded.
pub(crate) struct Head<'s, 'a> {
    selection: &'s Selection<'a>,
    pub(crate) summary: Summary,
}

impl<'s, 'a> Head<'s, 'a> {
    pub(crate) fn new(selection: &'s Selection<'a>) -> Self {
        let generated_at = time(selection.now);
        let since = selection.since.map(time);
        Self { selection, summary: Summary { generated_at, since, ..Summary::default() } }
    }

    /// Adds the limits of counts whose times of last reads are used.
    pub(crate) fn with_times(mut self, coverage: &Coverage) -> Self {
        self.summary.counted_since = coverage.counted_since.map(time);
        self.summary.missing_nodes = coverage.missing.iter().map(|node| node.name.clone()).collect();
        self.summary.gaps = coverage.warnings(self.selection.start());
        self
    }

    /// Adds the limits of counts whose numbers are used.
    pub(crate) fn with_numbers(self, coverage: &Coverage) -> Self {
        let mut head = self.with_times(coverage);
        let days_since = coverage.days_since;
        let start = head.selection.start();
        if coverage.counted_since.is_some_and(|counted_since| counted_since.max(start) < days_since) {
            head.summary.gaps.push(format!("numbers are kept only since {}", time(days_since)));
        }
        if start.plus_seconds(2 * DAY_S) > head.selection.now && start.seconds() % DAY_S != 0 {
            head.note("numbers are kept by UTC day, so they include the whole first day of the period");
        }
        head
    }

    /// Names the selected KV mounts whose secrets have no versions.
    pub(crate) fn with_skipped_mounts(mut self) -> Result<Self, Refusal> {
        let unscheduled = self.selection.unscheduled.get();
        if unscheduled > 0 {
            self.note(format!("keys without a rotation period have no deadline, and are left out ({unscheduled})"));
        }

        let skipped = self
            .selection
            .mounts
            .iter()
            .filter(|mount| !SecretStore::has_history(mount) && mount.resources().is_none());
        if let Some(paths) = self.names(skipped)? {
            self.note(format!("not examined, because they have no KV version 2 metadata here: {paths}"));
        }
        Ok(self)
    }

    /// Names the selected mounts that come from a release which did not count their reads.
    pub(crate) fn with_uncounted_mounts(mut self) -> Result<Self, Refusal> {
        if let Some(paths) = self.names(self.selection.mounts.iter().filter(|mount| mount.is_uncovered()))? {
            self.summary
                .gaps
                .push(format!("releases up to 0.16.1 counted no reads of {paths}: see `keyward audit search`"));
        }
        Ok(self)
    }

    /// The paths of the mounts that the caller may know; `None` if there is none.
    pub(crate) fn names<'m>(&self, mounts: impl Iterator<Item = &'m Arc<Mount>>) -> Result<Option<String>, Refusal> {
        let rights = self.selection.caller.rights()?;
        let mut paths: Vec<_> =
            mounts.map(|mount| mount.path.as_str()).filter(|path| rights.has_access_under(path)).collect();
        if paths.len() > NAMED_MOUNTS_MAX {
            paths.truncate(NAMED_MOUNTS_MAX);
            paths.push("and more");
        }
        Ok((!paths.is_empty()).then(|| paths.join(", ")))
    }

    /// Adds the labels of these principals, for a caller who may look them up.
    pub(crate) async fn name_people(&mut self, principals: BTreeSet<&String>) -> Result<(), Refusal> {
        if !names::may_see_labels(&self.selection.caller.rights()?) {
            return Ok(());
        }

        self.summary.names = names::labels_of_logins(self.selection.worker, principals).await?;
        self.summary.names.retain(|login, label| *label != short_name(login));
        Ok(())
    }

    pub(crate) fn note(&mut self, text: impl Into<String>) {
        self.summary.notes.push(text.into());
    }

    /// Sorts and encodes the rows.
    pub(crate) fn encode<R: Serialize + Send>(
        mut self,
        mut rows: Vec<R>,
        order: fn(&R, &R) -> Ordering,
    ) -> Result<Encoded, Refusal> {
        if !self.selection.caller.rights()?.policies().is_root() {
            self.note("only items that this token may list, and whose metadata it may read, are included");
        }
        if let Some(paths) = self.names(self.selection.elsewhere.iter())? {
            self.summary.gaps.push(format!("not examined, because they are limited to other regions: {paths}"));
        }

        let unexamined = self.selection.unexamined.take().gaps(self.selection.caller)?;
        self.summary.gaps.extend(unexamined.iter().map(ToString::to_string));

        // A prefix that was not understood must not read as "nobody".
        let checked = self.selection.checked.get();
        if rows.is_empty() && checked == 0 && self.summary.gaps.is_empty() {
            if self.selection.is_unmatched {
                self.summary.gaps.push("the path is in no mount that you may see: begin it with its mount".into());
            } else if self.selection.below.as_deref().is_some_and(|below| below.contains('#')) {
                self.summary.gaps.push("a report is about whole secrets: leave out the `#` and the key".into());
            }
        }

        let total = rows.len() as u64;
        let summary = Summary { checked, total, incomplete: !self.summary.gaps.is_empty(), ..self.summary };
        rows.sort_by(order);
        let text = Text::of(rows);
        if checked >= LARGE_SECRETS {
            keyward_crypto::memory::release_unused();
        }
        Ok(Encoded { summary, rows: text.map_err(Refusal::internal)? })
    }
}

/// Formats a time to the second. The texts sort as the times do.
pub(crate) fn time(at: Timestamp) -> String {
    at.rfc3339_seconds()
}

/// Runs long work of incidents' jobs and of the metrics, which have no side worker.
pub(crate) async fn off_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Refusal> {
    tokio::task::spawn_blocking(work).await.map_err(|_| Refusal::internal("the work of a report was cancelled"))
}
