//! The log entries that a node got only as part of a snapshot. It has no audit records of their commands.

use std::{fs, io};

use keyward_model::Timestamp;
use keyward_node::files;
use keyward_storage::Store;
use serde::{Deserialize, Serialize};

/// The list, in the folder of the state.
const FILE: &str = "skipped.json";

/// Consecutive log entries.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Span {
    /// The index before the first.
    after: u64,
    last: u64,
    /// The time of the last command.
    until: Timestamp,
}

impl Span {
    const ALL: Self = Self { after: 0, last: u64::MAX, until: Timestamp::MAX };

    const fn is_open(&self) -> bool {
        self.last == u64::MAX
    }

    fn overlap(&self, other: &Self) -> Option<Self> {
        let after = self.after.max(other.after);
        let last = self.last.min(other.last);
        (after < last).then_some(Self { after, last, until: self.until.min(other.until) })
    }
}

/// The entries that this node has not recorded. The last span is open, and has those that it has yet to apply.
///
/// # Errors
/// The state or the list cannot be read.
pub fn unrecorded(store: &Store) -> io::Result<Vec<Span>> {
    let reader = store.reader().map_err(io::Error::other)?;
    let applied = reader.meta().map_err(io::Error::other)?.applied.map_or(0, |at| at.index);
    let past = Span { after: 0, last: applied, until: reader.newest().map_err(io::Error::other)? };
    let close = |span: Span| if span.is_open() { span.overlap(&past) } else { Some(span) };
    Ok(load(store)?.into_iter().filter_map(close).chain([Span { after: applied, ..Span::ALL }]).collect())
}

/// The time of the last command that is [`unrecorded`] on all of these nodes.
pub fn lost_until<'a>(nodes: impl Iterator<Item = &'a [Span]>) -> Option<Timestamp> {
    let mut common = vec![Span::ALL];
    for spans in nodes {
        common = common.iter().flat_map(|one| spans.iter().filter_map(move |other| one.overlap(other))).collect();
    }
    common.iter().filter(|span| !span.is_open()).map(|span| span.until).max()
}

/// Stores an open span before a snapshot is installed, so that a crash cannot hide it.
pub(crate) fn begin(store: &Store) -> io::Result<()> {
    save(store, &unrecorded(store)?)
}

/// Ends an open span at the present state. After a failure it stays open, which only overstates it.
pub fn end(store: &Store) {
    if !load(store).is_ok_and(|spans| spans.iter().any(Span::is_open)) {
        return;
    }
    let saved = unrecorded(store).and_then(|mut spans| {
        spans.pop();
        save(store, &spans)
    });
    if let Err(error) = saved {
        tracing::warn!(error = %error, "the list of skipped log entries cannot be written");
    }
}

fn load(store: &Store) -> io::Result<Vec<Span>> {
    match fs::read(store.directory().join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        // A damaged list may have had any entry.
        read => Ok(serde_json::from_slice(&read?).unwrap_or_else(|_| vec![Span::ALL])),
    }
}

fn save(store: &Store, spans: &[Span]) -> io::Result<()> {
    files::write_private(&store.directory().join(FILE), &serde_json::to_vec(spans)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_entries_that_every_node_lacks_are_lost() {
        let node = |after: u64, last: u64, applied: u64| {
            [Span { after, last, until: Timestamp(last.cast_signed()) }, Span { after: applied, ..Span::ALL }]
        };
        let lost_with = |other: [Span; 2]| lost_until([&node(10, 20, 50)[..], &other[..]].into_iter());
        assert_eq!(lost_with(node(20, 30, 49)), None);
        assert_eq!(lost_with(node(0, 15, 50)), Some(Timestamp(15)));
        assert_eq!(lost_with(node(0, 5, 12)), Some(Timestamp(20)), "the other node is behind");
    }
}
