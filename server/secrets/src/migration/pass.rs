//! A pass over all secrets of an external store, in batches, that copies changed secrets or compares all of them.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use keyward_core::audit::record::Facts;
use keyward_core::error::Refusal;
use keyward_core::runtime::workflow::Left;
use keyward_model::Id;
use keyward_providers::Fault;
use keyward_state::Draft;

use super::row::{Migration, Seen, still};
use super::secret::{Came, Size, compare, fetch};
use super::source::Source;
use super::walk::Walk;
use crate::store::SecretStore;

/// Number of secrets per step.
const SECRETS_PER_STEP: usize = 256;
/// Number of secrets requested concurrently.
const SECRETS_AT_ONCE: usize = 32;
/// Interval at which progress is saved while all secrets are unchanged.
const NOTED_EVERY: Duration = Duration::from_secs(1);

/// The action applied to each secret.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Task {
    /// Copies new and changed secrets.
    Copy,
    /// Compares all values.
    Compare,
}

/// The progress of a pass.
#[derive(Debug)]
pub(super) struct Pass {
    /// The pass number.
    pub number: u64,
    task: Task,
    walk: Walk,
    /// Counts of the unchanged secrets since the last command.
    same: Seen,
    written: Instant,
}

impl Pass {
    /// Starts or resumes the pass `number` after the path `after`.
    ///
    /// # Errors
    /// The store returns an error.
    pub(super) async fn from(source: &Source<'_>, task: Task, number: u64, after: &str) -> Result<Self, Refusal> {
        let walk = Walk::from(source, after).await?;
        Ok(Self { number, task, walk, same: Seen::default(), written: Instant::now() })
    }

    /// Processes one batch. Also reports that nothing is left if the pass was superseded.
    ///
    /// # Errors
    /// The store returns an error, or a write fails. Earlier progress is preserved.
    pub(super) async fn step(&mut self, source: &Source<'_>, facts: &RefCell<Facts>) -> Result<Left, Refusal> {
        let names = self.walk.some(source, SECRETS_PER_STEP).await?;
        if names.there.is_empty() && names.gone.is_empty() {
            self.write(source, facts, &[]).await?;
            return Ok(Left::Nothing);
        }
        let gone = names.gone.into_iter().map(|path| match self.task {
            Task::Copy => (path, Came::Gone),
            Task::Compare => (path, Came::Noted("is gone from the store since it was copied".into())),
        });
        let mut came: Vec<(String, Came)> = gone.collect();
        came.extend(look(source, self.task, names.there).await?);
        if came.iter().all(|(_, came)| matches!(came, Came::Same(_))) && self.written.elapsed() < NOTED_EVERY {
            for (_, came) in &came {
                self.same.count(came);
            }
            return Ok(Left::Some);
        }
        let counts = self.write(source, facts, &came).await?;
        Ok(if counts { Left::Some } else { Left::Nothing })
    }

    /// Copies these secrets again.
    ///
    /// # Errors
    /// As [`Pass::step`].
    pub(super) async fn again(
        &mut self,
        source: &Source<'_>,
        facts: &RefCell<Facts>,
        paths: Vec<String>,
    ) -> Result<(), Refusal> {
        let mut paths = paths.into_iter().peekable();
        while paths.peek().is_some() {
            let some = paths.by_ref().take(SECRETS_PER_STEP).collect();
            let came = look(source, Task::Copy, some).await?;
            self.write(source, facts, &came).await?;
        }
        Ok(())
    }

    /// Writes the outcomes in as many commands as needed. Returns `false` if the pass was superseded.
    async fn write(
        &mut self,
        source: &Source<'_>,
        facts: &RefCell<Facts>,
        came: &[(String, Came)],
    ) -> Result<bool, Refusal> {
        let mount = source.mount.id;
        let mut left = came;
        loop {
            let same = self.same;
            let write = |draft: &mut Draft<'_>| put_some(draft, mount, self.number, same, left);
            let (done, _) = source.worker.write(facts, write).await?;
            let Some(done) = done else { return Ok(false) };
            (self.same, self.written) = (Seen::default(), Instant::now());
            let (written, after) = left.split_at_checked(done).unwrap_or((left, &[]));
            for (path, came) in written {
                if let Came::Changed(changed) = came
                    && !changed.is_whole()
                {
                    Box::pin(self.rest_of(source, facts, path)).await?;
                }
            }
            left = after;
            if left.is_empty() {
                return Ok(true);
            }
        }
    }

    /// Copies the remainder of a large secret in chunks.
    async fn rest_of(&mut self, source: &Source<'_>, facts: &RefCell<Facts>, path: &str) -> Result<(), Refusal> {
        loop {
            let came = fetch(source, path).await?;
            let whole = !matches!(&came, Came::Changed(changed) if !changed.is_whole());
            let write = |draft: &mut Draft<'_>| {
                if still(draft, source.mount.id, self.number)?.is_some() {
                    put(draft, source.mount.id, path, &came)?;
                }
                Ok(())
            };
            source.worker.write(facts, write).await?;
            if whole {
                return Ok(());
            }
        }
    }
}

/// Fetches or compares secrets concurrently.
async fn look(source: &Source<'_>, task: Task, paths: Vec<String>) -> Result<Vec<(String, Came)>, Refusal> {
    let looks = paths.into_iter().map(async |path| {
        let came = match task {
            Task::Copy => fetch(source, &path).await,
            Task::Compare => compare(source, &path).await,
        };
        match came {
            Ok(came) => Ok((path, came)),
            Err(Refusal::Store(fault)) if matches!(*fault, Fault::Forbidden(_)) => {
                Err(Refusal::Unavailable(format!("the store does not let Keyward read `{path}`").into()))
            }
            Err(refusal) => Err(refusal),
        }
    });
    stream::iter(looks).buffered(SECRETS_AT_ONCE).try_collect().await
}

/// Writes as many outcomes as fit in one command, along with the progress. Returns how many, or `None` if the pass was
/// superseded.
fn put_some(
    draft: &mut Draft<'_>,
    mount: Id,
    pass: u64,
    same: Seen,
    came: &[(String, Came)],
) -> Result<Option<usize>, Refusal> {
    let Some((mut migration, _)) = still(draft, mount, pass)? else { return Ok(None) };
    migration.seen.add(same);
    migration.trouble = None;
    let mut done = 0;
    for (path, came) in came {
        let bytes = if let Came::Changed(changed) = came { changed.bytes() } else { 0 };
        if !draft.has_room(bytes) {
            break;
        }
        put(draft, mount, path, came)?;
        note(&mut migration, path, came);
        done += 1;
    }
    migration.put(draft, mount)?;
    Ok(Some(done))
}

fn put(draft: &mut Draft<'_>, mount: Id, path: &str, came: &Came) -> Result<(), Refusal> {
    match came {
        Came::Changed(changed) => changed.put(draft, mount, path),
        Came::Gone => SecretStore::discard(draft, super::operator(mount), path),
        Came::Same(_) | Came::Noted(_) => Ok(()),
    }
}

fn note(migration: &mut Migration, path: &str, came: &Came) {
    migration.seen.count(came);
    match came {
        Came::Noted(what) => migration.note(path, what.clone()),
        Came::Changed(changed) if changed.left_behind() > 0 => {
            let count = changed.left_behind();
            migration.note(
                path,
                format!("values of deleted versions stay behind, {count} of them: the store does not return them"),
            );
        }
        _ => {}
    }
    if !matches!(came, Came::Gone) {
        path.clone_into(&mut migration.after);
    }
}

impl Seen {
    fn count(&mut self, came: &Came) {
        match came {
            Came::Same(size) => self.count_secret(*size),
            Came::Changed(changed) => {
                self.count_secret(changed.size());
                self.copied += 1;
                self.bytes += changed.bytes() as u64;
            }
            Came::Gone => self.removed += 1,
            Came::Noted(_) => self.secrets += 1,
        }
    }

    fn count_secret(&mut self, size: Size) {
        self.secrets += 1;
        self.versions += size.versions;
        self.widest = self.widest.max(size.by_mount);
    }

    fn add(&mut self, other: Self) {
        self.secrets += other.secrets;
        self.versions += other.versions;
        self.copied += other.copied;
        self.bytes += other.bytes;
        self.removed += other.removed;
        self.widest = self.widest.max(other.widest);
    }
}
