//! Keeps the trees of a node's streams up to date, signs them, and makes proofs.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::LazyLock;

use memchr::memmem::Finder;
use parking_lot::MutexGuard;

use super::store::{CHUNK, Tree, root_of};
use super::{Document, Hash, Note, Proof, Record, TreeId, directory, merkle, node_of, tree_ids};
use crate::follow::{Follower, Next, streams};
use crate::journal::{hash_of, segments};
use crate::{Journal, line};

/// Lines of a stream that one update reads, so that a stop need not wait long for it.
const STEP_LINES_MAX: u64 = 16 * CHUNK;

/// The locked trees of one node. Every method may block on the disk.
#[derive(Debug)]
pub struct Trees<'a> {
    journal: &'a Journal,
    open: MutexGuard<'a, OpenStreams>,
}

/// The result of [`Trees::update`].
#[derive(Default, Debug)]
pub struct Progress {
    /// Whether a further update has work left.
    pub is_behind: bool,
    /// The streams whose trees cannot be used, each with the cause.
    pub errors: Vec<String>,
}

#[derive(Default, Debug)]
pub(crate) struct OpenStreams(BTreeMap<String, Stream>);

#[derive(Debug)]
struct Stream {
    /// Oldest first; none is empty.
    trees: Vec<Tree>,
    /// `None` once the stream of an earlier incarnation is read to its end.
    follower: Option<Follower>,
}

impl<'a> Trees<'a> {
    pub(crate) fn new(journal: &'a Journal, open: MutexGuard<'a, OpenStreams>) -> Self {
        Self { journal, open }
    }

    /// Adds a limited number of new records to each tree, and prunes the leaves of removed files.
    pub fn update(&mut self) -> Progress {
        let mut progress = Progress::default();
        let names = self.names().inspect_err(|error| progress.errors.push(error.to_string()));
        for name in names.unwrap_or_default() {
            match self.update_stream(&name) {
                Ok(is_behind) => progress.is_behind |= is_behind,
                Err(error) => progress.errors.push(format!("stream {name}: {error}")),
            }
        }
        progress
    }

    /// Lists the trees as of the last update.
    pub fn ids(&self) -> Vec<TreeId> {
        self.open.0.values().flat_map(|stream| &stream.trees).map(|tree| tree.id.clone()).collect()
    }

    /// Returns the tree that has a leaf for the record's `seq`.
    pub fn tree_of(&self, record: &Record) -> Option<TreeId> {
        let mut trees = self.open.0.get(&record.stream)?.trees.iter();
        trees.find(|tree| (tree.id.first..tree.next_seq()).contains(&record.seq)).map(|tree| tree.id.clone())
    }

    /// Signs the head of a tree.
    ///
    /// # Errors
    /// There is no such tree, or its files cannot be written.
    pub fn sign(&mut self, id: &TreeId) -> io::Result<Note> {
        Ok(self.tree(id)?.checkpoint()?.sign(self.journal.key()))
    }

    /// Proves that a note of [`Trees::sign`] extends the tree of `old` leaves.
    ///
    /// # Errors
    /// The tree is smaller, or its files cannot be read.
    pub fn consistency(&mut self, old: u64, note: &Note) -> io::Result<Document> {
        let size = note.checkpoint.size;
        if old > size {
            return Err(io::Error::other(format!("the tree has {size} records, but an earlier checkpoint has {old}")));
        }
        let hashes = self.tree(&note.checkpoint.tree)?.hashes(merkle::consistency_path(old, size))?;
        Ok(Document { proof: Some(Proof::Consistency { old, hashes }), note: note.clone() })
    }

    /// Proves that a note of [`Trees::sign`] includes `record`.
    ///
    /// # Errors
    /// It does not, or a file cannot be read.
    pub fn inclusion(&mut self, record: &Record, note: &Note) -> io::Result<Document> {
        let journal = self.journal;
        let checkpoint = &note.checkpoint;
        let differs = || io::Error::other("the record differs from the one in the tree: run `keyward audit verify`");
        let tree = self.tree(&checkpoint.tree)?;
        let index = record.seq.checked_sub(tree.id.first).filter(|it| *it < checkpoint.size).ok_or_else(differs)?;
        let chunk = index / CHUNK;
        if chunk < tree.state.pruned_chunks && tree.restored.as_ref().is_none_or(|(number, _)| *number != chunk) {
            restore(journal, tree, chunk)?;
        }

        let hashes = tree.hashes(merkle::inclusion_path(index, checkpoint.size))?;
        let proof = Some(Proof::Inclusion { record: record.line.clone(), index, hashes });
        let document = Document { proof, note: note.clone() };
        document.record().map_err(|_| differs())?;
        Ok(document)
    }

    fn tree(&mut self, id: &TreeId) -> io::Result<&mut Tree> {
        let mut trees = self.open.0.get_mut(&id.stream).into_iter().flat_map(|stream| &mut stream.trees);
        trees.find(|tree| tree.id == *id).ok_or_else(|| io::Error::other("the node does not have this tree"))
    }

    fn names(&self) -> io::Result<BTreeSet<String>> {
        let stored = tree_ids(&directory(self.journal))?.into_iter().map(|id| id.stream);
        let all = stored.chain(streams(self.journal.dir())?);
        Ok(all.filter(|name| node_of(name) == node_of(self.journal.stream())).collect())
    }

    /// A stream that fails stays closed, so that nothing of it is signed.
    fn update_stream(&mut self, name: &str) -> io::Result<bool> {
        let journal = self.journal;
        let mut stream = self.open.0.remove(name).map_or_else(|| Stream::open(journal, name), Ok)?;
        let mut is_behind = stream.extend(journal, name)?;
        let oldest = segments(journal.dir(), name)?.first().map_or(u64::MAX, |(first, _)| *first);
        for tree in &mut stream.trees {
            is_behind |= tree.prune(oldest)?;
        }
        self.open.0.insert(name.to_owned(), stream);
        Ok(is_behind)
    }
}

impl Stream {
    fn open(journal: &Journal, name: &str) -> io::Result<Self> {
        let dir = directory(journal);
        let ids = tree_ids(&dir)?.into_iter().filter(|id| id.stream == name);
        let mut trees = ids.map(|id| Tree::open(&dir, id)).collect::<io::Result<Vec<_>>>()?;
        trees.retain(|tree| tree.state.size > 0);

        let mut last = 0;
        let mut differs = false;
        if let Some(tree) = trees.last() {
            last = tree.next_seq() - 1;
            differs = hash_of(journal.dir(), name, last)?.is_some_and(|hash| hash != tree.state.last_leaf);
        }

        // A tree has only flushed records, so no crash leads here.
        if name == journal.stream() && (differs || last > journal.head().0) {
            return Err(io::Error::other(format!(
                "record {last} was changed or cut off after it entered the tree: keep the files as evidence; to \
                 continue with a new stream, raise the incarnation: `keyward operator repair -data=DIR new-audit-stream`"
            )));
        }

        Ok(Self { trees, follower: (!differs).then(|| Follower::after(journal.dir(), name, last).unchecked()) })
    }

    /// Returns whether records remain.
    fn extend(&mut self, journal: &Journal, name: &str) -> io::Result<bool> {
        let Some(mut follower) = self.follower.take() else { return Ok(false) };
        let is_current = name == journal.stream();
        let until = if is_current { journal.head().0 } else { u64::MAX };
        if is_current && journal.durable() < until {
            journal.sync().map_err(io::Error::other)?;
        }

        let mut first = 0;
        let mut leaves = Vec::new();
        let mut is_behind = true;
        for _ in 0..STEP_LINES_MAX {
            match follower.next(until)? {
                Next::Record { seq, .. } if seq > until => {
                    return Err(io::Error::other("a record has a wrong `seq`: run `keyward audit verify`"));
                }
                Next::Record { seq, line } => {
                    if seq != first + leaves.len() as u64 {
                        self.append(journal, name, first, &leaves)?;
                        leaves.clear();
                        first = seq;
                    }
                    leaves.extend(stored_hash(line));
                }
                Next::Missing(..) | Next::Damaged(..) => {}
                Next::Nothing => {
                    is_behind = false;
                    break;
                }
            }
        }

        self.append(journal, name, first, &leaves)?;
        if is_current && !is_behind && follower.last() < until {
            return Err(io::Error::other("its newest records cannot be read: run `keyward audit verify`"));
        }
        self.follower = (is_current || is_behind).then_some(follower);
        Ok(is_behind)
    }

    /// Appends consecutive records. After a gap, they begin a new tree.
    fn append(&mut self, journal: &Journal, name: &str, first: u64, leaves: &[Hash]) -> io::Result<()> {
        if !leaves.is_empty() && self.trees.last().is_none_or(|tree| tree.next_seq() != first) {
            self.trees.push(Tree::open(&directory(journal), TreeId { stream: name.to_owned(), first })?);
        }
        self.trees.last_mut().map_or(Ok(()), |tree| tree.append(leaves))
    }
}

/// Reads the leaves of a pruned chunk from audit files that were put back.
fn restore(journal: &Journal, tree: &mut Tree, chunk: u64) -> io::Result<()> {
    let first = tree.id.first + chunk * CHUNK;
    let last = first + CHUNK - 1;
    let mut leaves = Vec::new();
    let mut follower = Follower::after(journal.dir(), &tree.id.stream, first - 1).unchecked();
    while let Next::Record { line, .. } = follower.next(last)? {
        leaves.extend(stored_hash(line));
    }

    if leaves.len() as u64 != CHUNK || root_of(&leaves) != tree.hash(chunk * CHUNK..(chunk + 1) * CHUNK)? {
        return Err(io::Error::other(format!("the proof needs records {first} to {last}: put their files back")));
    }
    tree.restored = Some((chunk, leaves));
    Ok(())
}

/// Returns a record's `hash`. Only a line with a further, nested `hash` is parsed, which takes many times longer.
fn stored_hash(text: &[u8]) -> Option<Hash> {
    static NAME: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(",\"hash\":\""));
    let (digits, rest) = text.get(NAME.find(text)? + NAME.needle().len()..)?.split_first_chunk::<64>()?;
    if NAME.find(rest).is_some() {
        return line::parse(text.trim_ascii_end()).ok().map(|line| line.hash);
    }
    // Without branches, which random digits would mispredict.
    let value = |digit: u8| (digit & 15) + 9 * (digit >> 6);
    Some(std::array::from_fn(|at| (value(digits[2 * at]) << 4) | value(digits[2 * at + 1])))
}
