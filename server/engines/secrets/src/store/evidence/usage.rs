//! The programs that use a secret, one of its variables, or a version that is no longer current.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use keyward_api::outcome::{Finding, HarmKind};
use keyward_api::rotations::READ_IS_USE_S;
use keyward_core::authorization::secret::{Authorization, Authorizer, Change};
use keyward_core::error::Refusal;
use keyward_kv::SecretRecord;
use keyward_kv::changes::{Comparison, Undos};
use keyward_model::text::{listed, printable, quoted};
use keyward_model::{Id, Timestamp};
use keyward_usage::{DEPENDENCE_DAYS, SecretKey, SeenKeys, SubjectReads, Subjects, holders};

use super::{Evidence, full_path, may_list_access};
use crate::store::rows::{self, LoadedRecord};
use crate::store::{Fetched, SecretStore, is_kv1, keys, leaked};

/// The time within which a read counts as use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Period {
    /// The last minutes. It is for a change that can be undone, which is the way to find out whether a secret is needed.
    Now,
    /// [`DEPENDENCE_DAYS`], since a program may read only when it starts.
    Month,
}

/// The use of one secret by other programs than the caller. The default stands for none.
#[derive(Clone, Debug, Default)]
pub struct Usage {
    /// The secret's path with its mount.
    secret: String,
    reads: Vec<ProgramRead>,
    /// The variables of the versions that programs have last read whole, where they are known.
    variables: BTreeMap<u64, BTreeSet<String>>,
    /// Says which nodes have not given their counts.
    unanswered: Option<String>,
    names_programs: bool,
    /// True if the caller may learn which variables exist.
    shows_variables: bool,
}

/// The reads of one version by one program.
#[derive(Clone, Debug)]
struct ProgramRead {
    program: Arc<str>,
    version: u64,
    last_read: Timestamp,
    /// `None` if it has read the whole version.
    keys: Option<SeenKeys>,
    /// True if the read is within [`Period::Now`], or the program has the version in its cache.
    is_recent: bool,
    /// True if the version was read after another had replaced it.
    is_pinned: bool,
    /// True if no later read of the program has returned a whole version.
    is_last_whole: bool,
}

/// The recent reads of the secrets whose paths begin with `prefix`.
pub(super) struct Counts {
    mount: Id,
    prefix: String,
    readers: HashMap<SecretKey, Vec<SubjectReads>>,
    unanswered: Option<String>,
}

impl Evidence {
    /// The use of the secret of a change. It asks all nodes, so it is only for a change that can lose something.
    ///
    /// # Errors
    /// The state cannot be read.
    pub async fn usage(&mut self, change: &Authorization<'_, Change>) -> Result<Usage, Refusal> {
        match change.authorizer() {
            Some(caller) => Box::pin(self.usage_for(caller, change)).await,
            None => Ok(Usage::default()),
        }
    }

    /// Like [`Evidence::usage`], as `caller` may know it. The change need not rest on her own rights.
    pub(in crate::store) async fn usage_for(
        &mut self,
        caller: Authorizer<'_>,
        change: &Authorization<'_, Change>,
    ) -> Result<Usage, Refusal> {
        let worker = change.worker();
        let mount = change.mount();
        let path = change.path();

        // Use is no reason to keep a value that has leaked.
        if mount.is_fixed() || leaked::is_marked(change)? {
            return Ok(Usage::default());
        }

        let mut is_disclosed = true;
        let mut key = SecretKey::of_path(mount.id, path);
        if mount.is_local() && !is_kv1(mount) {
            let Some(record) = rows::record(worker, mount.id, path)? else { return Ok(Usage::default()) };
            is_disclosed = rows::is_disclosed(&record.attributes);
            key = SecretKey::of_id(record.id);
        }

        let counts = Box::pin(self.counts(change)).await?;
        let mut usage = Usage {
            secret: full_path(change),
            reads: program_reads(caller, counts.readers.get(&key).map(Vec::as_slice).unwrap_or_default())?,
            variables: BTreeMap::new(),
            unanswered: counts.unanswered.clone(),
            names_programs: may_list_access(Some(caller))?,
            shows_variables: is_disclosed
                && SecretStore::may_read_names(caller.with_any_purpose(), mount, path).unwrap_or(false),
        };
        if !self.is_batch && !is_kv1(mount) {
            Box::pin(usage.add_holders(change)).await?;
        }
        usage.mark_last_whole_reads();

        if !usage.reads.is_empty() && SecretStore::has_history(mount) {
            let fetched = Box::pin(Fetched::one(worker, mount, path)).await;
            // The credential for a store may allow changes, but no reads. Then a whole read counts for every variable.
            if fetched.knows(mount, path)
                && let Some(found) = fetched.find_with(worker, mount.id, path, SecretRecord::decode)?
            {
                usage.add_versions(&found);
            }
        }
        Ok(usage)
    }

    async fn counts(&mut self, change: &Authorization<'_, Change>) -> Result<&Counts, Refusal> {
        let mount = change.mount().id;
        let path = change.path();
        if let Some(at) = self.counts.iter().position(|known| known.mount == mount && path.starts_with(&known.prefix)) {
            return Ok(&self.counts[at]);
        }

        let folder = path.trim_end_matches(|letter: char| letter != '/');
        let prefix = if self.is_batch { folder } else { path }.to_owned();
        let found = keyward_usage::recent_reads(change.worker(), Some((mount, prefix.clone())), Subjects::All).await?;
        let unanswered = found.coverage.unanswered();
        let readers = found.rows.into_iter().map(|secret| (secret.key, secret.readers)).collect();

        self.counts.push(Counts { mount, prefix, readers, unanswered });
        Ok(&self.counts[self.counts.len() - 1])
    }
}

impl Usage {
    /// The finding if programs would lose the whole secret.
    pub fn of_secret(&self, period: Period) -> Option<Finding> {
        self.finding(&quoted(&self.secret), period, |_| true)
    }

    /// The finding if programs would lose one variable. For a caller who may not list the names, the answer is the same
    /// for every name.
    pub fn of_variable(&self, name: &str, period: Period) -> Option<Finding> {
        let has_read = |read: &ProgramRead| match &read.keys {
            _ if !self.shows_variables => true,
            Some(keys) => keys.contains(name),
            None => read.is_last_whole && self.variables.get(&read.version).is_none_or(|names| names.contains(name)),
        };
        let object = format!("`{}` of {}", printable(name), quoted(&self.secret));
        self.finding(&object, period, has_read).map(|finding| finding.variable(name))
    }

    /// The finding if programs would lose a version that they read although it is not current. A program that has read
    /// it while it was current gets the new version next time.
    pub fn of_pinned(&self, number: u64) -> Option<Finding> {
        let object = format!("version {number} of {}", quoted(&self.secret));
        self.finding(&object, Period::Month, |read| read.version == number && read.is_pinned)
    }

    fn finding(&self, object: &str, period: Period, counts: impl Fn(&ProgramRead) -> bool) -> Option<Finding> {
        let reads = self.reads.iter().filter(|read| (read.is_recent || period == Period::Month) && counts(read));
        let programs: BTreeSet<&str> = reads.map(|read| &*read.program).collect();

        let text = if programs.is_empty() {
            format!("programs may use {object}, which could not be checked because {}", self.unanswered.as_ref()?)
        } else {
            let time = match period {
                Period::Now => "in the last minutes".to_owned(),
                Period::Month => format!("within {DEPENDENCE_DAYS} days"),
            };
            let names = self.names_programs.then(|| format!(" ({})", listed(programs.into_iter().map(str::to_owned))));
            format!("programs have used {object} {time}{}", names.unwrap_or_default())
        };
        Some(Finding::new(HarmKind::InUse, text).secret(self.secret.as_str()))
    }

    /// Adds the programs that have a version in their caches, and so need not read it again.
    async fn add_holders(&mut self, change: &Authorization<'_, Change>) -> Result<(), Refusal> {
        let worker = change.worker();
        let claims = holders::claims(worker, change.mount().id, change.path(), None).await?;
        for holder in claims.holders(worker.app.barrier.now()).holders {
            let is_same = |read: &&mut ProgramRead| read.version == holder.version && *read.program == *holder.subject;
            if let Some(read) = self.reads.iter_mut().find(is_same) {
                read.is_recent = true;
            } else if keyward_usage::can_return(worker, &holder.subject)? {
                self.reads.push(ProgramRead {
                    program: holder.subject.into(),
                    version: holder.version,
                    // The time of its read is not known.
                    last_read: Timestamp(0),
                    keys: None,
                    is_recent: true,
                    is_pinned: false,
                    is_last_whole: false,
                });
            }
        }
        Ok(())
    }

    fn mark_last_whole_reads(&mut self) {
        self.reads.sort_unstable_by_key(|read| (read.last_read, read.version));
        let mut seen = BTreeSet::new();
        for read in self.reads.iter_mut().rev().filter(|read| read.keys.is_none()) {
            read.is_last_whole = seen.insert(Arc::clone(&read.program));
        }
    }

    /// Notes which of the versions that programs have read were replaced by then, and which variables they had.
    fn add_versions(&mut self, found: &LoadedRecord<'_>) {
        let record = &found.record;
        let current = record.current_number();
        for read in self.reads.iter_mut().filter(|read| read.version != current) {
            let successor = record.versions.iter().find(|later| later.number > read.version && read.version < current);
            // A staged version takes over some time after it was written.
            let replaced = record.log.replaced_at(read.version).or(successor.map(|later| later.created));
            read.is_pinned = read.last_read > replaced.unwrap_or(record.updated);
        }

        let names_of = |number: u64| -> Option<BTreeSet<String>> {
            Some(keys::names(found.open_stored(number).ok()??.expose()).into_iter().collect())
        };
        let numbers: BTreeSet<u64> = self.reads.iter().filter(|it| it.is_last_whole).map(|it| it.version).collect();
        let mut changes = None;
        for number in numbers {
            let names = names_of(number).or_else(|| {
                // An erased version may have had each variable that the log does not show as added later.
                let changes = changes.get_or_insert_with(|| {
                    record.variable_changes(Comparison::Shown, Undos::Logged, &mut |it| found.open(it).ok())
                });
                let mut names = names_of(current)?;
                for added in changes.iter().filter(|change| change.is_added && change.version > number) {
                    names.remove(&added.name);
                }
                Some(names)
            });
            self.variables.extend(names.map(|names| (number, names)));
        }
    }
}

/// The reads of the programs that still exist, and are not the caller.
fn program_reads(caller: Authorizer<'_>, reads: &[SubjectReads]) -> Result<Vec<ProgramRead>, Refusal> {
    let worker = caller.worker();
    let mut programs = BTreeSet::new();
    for subject in reads.iter().map(|read| &*read.subject).collect::<BTreeSet<_>>() {
        if keyward_usage::is_other_program(worker, caller.session(), subject)? {
            programs.insert(subject);
        }
    }

    let recent = worker.app.barrier.now().plus_seconds(-READ_IS_USE_S);
    let reads = reads.iter().filter(|read| programs.contains(&*read.subject)).map(|read| ProgramRead {
        program: Arc::clone(&read.subject),
        version: read.version.number,
        last_read: read.last_read,
        // The counts do not say which keys an outgoing call has used.
        keys: (read.keys.count().is_some() && read.last_seen == Some(read.last_read)).then(|| read.keys.clone()),
        is_recent: read.last_read >= recent,
        is_pinned: false,
        is_last_whole: false,
    });
    Ok(reads.collect())
}
