//! The harm that a change would do without naming it. The routes refuse such a change unless it is forced.
//!
//! Each finding says what would be lost and gives the safe command. It names keys and readers only to a caller who may
//! know them, and is made before the command, so it guards against mistakes and not against a concurrent writer.

mod references;

use std::collections::BTreeSet;
use std::sync::Arc;

use keyward_core::authorization::secret::{
    Authorization, Change, Lifecycle, Read, ReadMetadata, Reason, SecretOperation, VersionSelector,
};
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::names;
use keyward_kv::changes::{Cause, LastChange};
use keyward_kv::keys::{each_member, is_kept, members};
use keyward_kv::{Client, CustomMetadata, SecretRecord};
use keyward_model::text::{listed, quoted};
use keyward_model::{Id, Timestamp};
use keyward_usage::{Counted, DEPENDENCE_DAYS, READ_IS_USE_S, SecretKey, SecretReads, SubjectReads, Subjects, holders};
use keyward_wire::json::Raw;

pub use self::references::Arrival;
use super::credentials::Classifier;
use super::{EditBase, Fetched, SecretStore, edit, is_kv1, keys, leaked, rows, write};

/// The text that a project's mappings replace by the name of an environment.
const ENVIRONMENT_MARK: &str = "{env}";
const DELETES_CURRENT: &str = "`delete_version_after` would delete each new version also while it is the current one; \
                               `max_versions` erases only old ones";

/// The harm of the changes of one request.
#[derive(Default)]
pub struct Harm {
    findings: Vec<String>,
    /// Whether the request has several changes. It then asks the cluster once for each folder, and not for each secret.
    is_batch: bool,
    counts: Vec<Counts>,
}

/// The recent reads of the secrets whose paths begin with `prefix`.
struct Counts {
    mount: Id,
    prefix: String,
    secrets: Counted<Box<SecretReads>>,
}

/// Refuses a harmful change on one of Vault's paths, if the client has asked for that.
pub(crate) async fn guard(context: &Context<'_>, change: &Authorization<'_, Change>) -> Result<(), Refusal> {
    if !context.request.is_guarded() || change.mount().is_fixed() {
        return Ok(());
    }
    let mut harm = Harm::default();
    Box::pin(harm.note_hash_mark(change)).await?;
    Box::pin(harm.note_change(change)).await?;
    harm.refuse()
}

/// Like [`guard`], for a new `delete_version_after` of a whole mount.
pub(crate) async fn guard_lifetime(context: &Context<'_>, seconds: Option<i64>) -> Result<(), Refusal> {
    let mount = context.mount()?;
    if !context.request.is_guarded() || !shortens(seconds, mount.kv.unwrap_or_default().delete_version_after) {
        return Ok(());
    }

    let secrets = keyward_usage::recent_reads(context.worker, Some((mount.id, String::new())), Subjects::All).await?;
    for read in secrets.rows.iter().flat_map(|secret| &secret.readers) {
        if keyward_usage::is_other_program(context.worker, context.session()?, &read.subject)? {
            let harm = format!("programs have used this mount within {DEPENDENCE_DAYS} days: {DELETES_CURRENT}");
            return Err(Refusal::harm(&harm));
        }
    }
    Ok(())
}

/// Whether versions would end sooner than with the `delete_version_after` from `before`.
fn shortens(seconds: Option<i64>, before: i64) -> bool {
    seconds.is_some_and(|seconds| seconds > 0 && (before <= 0 || seconds < before))
}

impl Harm {
    /// Refuses the promotion of a staged version that undoes later changes, unless the request has `force`.
    ///
    /// # Errors
    /// [`Problem::NEEDS_FORCE`], or the state cannot be read.
    pub fn guard_promotion(context: &Context<'_>, change: &Authorization<'_, Change>) -> Result<(), Refusal> {
        let Change::Lifecycle(Lifecycle::SetAlias { name: alias, version, expected, .. }) = change.operation() else {
            return Ok(());
        };
        if alias != "current" || context.params.flag("force")? {
            return Ok(());
        }

        let found = rows::find_with(context.worker, change.mount().id, change.path(), SecretRecord::decode)?;
        // Otherwise the move fails anyway, and its own error says more.
        let found =
            found.filter(|it| expected.version == Some(it.record.current_number()) && it.record.rotation.is_none());
        let Some(found) = found else { return Ok(()) };
        let now = context.worker.app.barrier.effective_now();
        let Some(keys) = found.record.undone_by(*version, now, &mut |it| found.open(it).ok()) else { return Ok(()) };

        // The comparison would confirm a writer's guess.
        let may_read = rows::is_disclosed(&found.record.attributes)
            && found.record.is_live(found.record.current_number(), now)
            && change.may(&Read::new(VersionSelector::Current, Reason::Disclose));
        if may_read && keys.is_empty() {
            return Ok(());
        }
        let lost =
            if may_read { format!("the later change of {}", listed(keys)) } else { "any later change".to_owned() };
        Err(Refusal::harm(&format!(
            "the staged version {version} undoes {lost}: `keyward kv rollback -version={version} -key=NAME {}` takes one \
             variable from it",
            name(change)
        )))
    }

    /// For a request with this many changes.
    pub fn of_batch(changes: usize) -> Self {
        Self { is_batch: changes > 1, ..Self::default() }
    }

    /// Adds a finding, unless another change has had the same.
    pub fn note(&mut self, finding: String) {
        if !self.findings.contains(&finding) {
            self.findings.push(finding);
        }
    }

    /// Refuses the request if anything was found.
    ///
    /// # Errors
    /// [`Problem::NEEDS_FORCE`].
    pub fn refuse(self) -> Result<(), Refusal> {
        Refusal::unless_harmless(self.findings)
    }

    /// Examines a change whose values are known.
    ///
    /// # Errors
    /// The state cannot be read, or the store is down.
    pub async fn note_change(&mut self, change: &Authorization<'_, Change>) -> Result<(), Refusal> {
        match change.operation() {
            Change::Write { data, cas, .. } => {
                self.note_placeholder(change).await?;
                let Some(present) = present(change).await? else { return Ok(()) };
                // The write fails anyway, and its own error says more.
                if cas.is_some_and(|cas| u64::try_from(cas) != Ok(present.version)) {
                    return Ok(());
                }
                self.note_dropped(change, &present, data.expose());
                self.note_emptied_in(change, &present, &empty_keys(data.expose()));
                Ok(())
            }
            Change::Patch { data, .. } => {
                let given = members(data.expose());
                let removed = given.iter().filter(|(_, value)| value.text() == "null").map(|(name, _)| &**name);
                self.note_referred(change, &removed.collect(), &|key| given.contains_key(key)).await?;
                self.note_emptied(change, &empty_keys(data.expose())).await
            }
            Change::SetKeys { keys, .. } => {
                let given = keys.iter().filter_map(|(name, edit)| Some((name, edit.value.as_ref()?.expose())));
                let empty = given.filter(|(_, value)| Self::is_empty(value)).map(|(name, _)| name.clone());
                self.note_emptied(change, &empty.collect::<Vec<_>>()).await
            }
            Change::UpdateMetadata(settings, _) => {
                self.note_placeholder(change).await?;
                let record = rows::record(change.worker(), change.mount().id, change.path())?;
                let Some(record) = record else { return Ok(()) };
                if shortens(settings.delete_version_after, record.delete_version_after) {
                    self.note_use(change, DELETES_CURRENT).await?;
                }
                if let Some(CustomMetadata::Replace(labels)) = &settings.custom_metadata {
                    let dropped = record.custom_metadata.into_keys().filter(|label| !labels.contains_key(label));
                    self.note_dropped_labels(change, dropped.collect());
                }
                Ok(())
            }
            Change::Destroy(numbers) => self.note_destruction(change, numbers).await,
            Change::Remove => {
                let advice = "first try it with `keyward kv delete`, or retire them, as with `keyward machine remove`";
                self.note_use(change, advice).await
            }
            Change::DeleteCurrent if is_kv1(change.mount()) => {
                let advice = "KV version 1 cannot undelete, so first retire them, as with `keyward machine remove`";
                self.note_use(change, advice).await
            }
            Change::DeleteVersions(numbers) if !includes_current(change, numbers).await? => Ok(()),
            // This can be undone, so it is the way to find out whether a secret is still needed.
            Change::DeleteCurrent | Change::DeleteVersions(_) => {
                let since = change.worker().app.barrier.now().plus_seconds(-READ_IS_USE_S);
                let advice = "they use it now, so stop them or give them another path, and wait up to 20 minutes";
                self.note_use_since(change, since, advice).await
            }
            _ => Ok(()),
        }
    }

    /// Examines a copy of the current version of `source` over an existing secret.
    ///
    /// # Errors
    /// As [`Harm::note_change`].
    pub async fn note_replacement(
        &mut self,
        source: &Authorization<'_, Read>,
        write: &Authorization<'_, Change>,
    ) -> Result<(), Refusal> {
        if let Some(present) = present(write).await?
            && let Some(new) = current(source, false).await?
        {
            self.note_dropped(write, &present, new.bytes());
        }
        Ok(())
    }

    /// Examines an undo of the last change of the secret of `read`, which the caller may take for their own.
    ///
    /// # Errors
    /// The state cannot be read.
    pub async fn note_undo(&mut self, read: &Authorization<'_, Read>) -> Result<(), Refusal> {
        // Only entities tell people apart, and another store has its own.
        let caller = read.session().and_then(|session| session.token.entity);
        let Some(caller) = caller.filter(|_| read.mount().is_local()) else { return Ok(()) };

        // Without a change to take back, the undo fails with its own error.
        let Ok(Ok(last)) = SecretStore::ask_log(read, SecretRecord::last_change).await else { return Ok(()) };
        let LastChange { by: Some(Client::Entity(author)), cause, names: keys, .. } = last else { return Ok(()) };
        // The two may have been merged since.
        if cause != Cause::Rotation
            && let Some(author) = names::of_id(read.worker(), author)?
            && names::of_id(read.worker(), caller)?.is_some_and(|caller| caller.id != author.id)
        {
            let author = if read.may(&ReadMetadata) { quoted(&author.name) } else { "somebody else".to_owned() };
            self.note(format!(
                "this would take back the change of {} by {author}: `keyward undo NAME` takes back one variable",
                listed(keys)
            ));
        }
        Ok(())
    }

    /// Whether a value in JSON is what an unset variable or a failed pipe leaves.
    pub fn is_empty(value: &[u8]) -> bool {
        matches!(value, br#""""# | br#""\n""# | br#""\r\n""#)
    }

    /// Examines a write that gives the keys `empty` an empty value.
    ///
    /// # Errors
    /// As [`Harm::note_change`].
    pub async fn note_emptied(&mut self, write: &Authorization<'_, Change>, empty: &[String]) -> Result<(), Refusal> {
        if !empty.is_empty()
            && let Some(present) = present(write).await?
        {
            self.note_emptied_in(write, &present, empty);
        }
        Ok(())
    }

    /// Examines the name of a secret that a write may create.
    ///
    /// # Errors
    /// As [`Harm::note_change`].
    pub async fn note_placeholder(&mut self, write: &Authorization<'_, Change>) -> Result<(), Refusal> {
        if write.path().contains(ENVIRONMENT_MARK) && !write::exists(write).await? {
            self.note(format!(
                "`{ENVIRONMENT_MARK}` would become a part of the name {}: write the environment in its place",
                name(write)
            ));
        }
        Ok(())
    }

    /// Examines the end of a secret at its path. `advice` is the safe way, if programs use it.
    ///
    /// # Errors
    /// As [`Harm::note_change`].
    pub async fn note_use(&mut self, change: &Authorization<'_, Change>, advice: &str) -> Result<(), Refusal> {
        self.note_use_since(change, Timestamp(0), advice).await
    }

    async fn note_use_since(
        &mut self,
        change: &Authorization<'_, Change>,
        since: Timestamp,
        advice: &str,
    ) -> Result<(), Refusal> {
        let worker = change.worker();
        let mount = change.mount();
        let path = change.path();
        let key = if mount.is_local() && !is_kv1(mount) {
            let record = rows::record(worker, mount.id, path)?;
            let Some(record) = record else { return Ok(()) };
            SecretKey::of_id(record.id)
        } else {
            SecretKey::of_path(mount.id, path)
        };

        let mut programs = self.readers(change, key, &|read| read.last_read >= since).await?;
        if !self.is_batch && !is_kv1(mount) {
            let claims = Box::pin(holders::claims(worker, mount.id, path, None)).await?;
            for holder in claims.holders(worker.app.barrier.now()).holders {
                if keyward_usage::can_return(worker, &holder.subject)? {
                    programs.insert(holder.subject);
                }
            }
        }

        // Programs already miss a secret that is deleted.
        if programs.is_empty() || present(change).await?.is_none() {
            return Ok(());
        }
        self.note_programs(change, &name(change), programs, advice)
    }

    /// On Vault's paths, `#` does not select a key.
    async fn note_hash_mark(&mut self, change: &Authorization<'_, Change>) -> Result<(), Refusal> {
        let advice = match change.operation() {
            Change::Write { .. } | Change::UpdateMetadata(..) => "`keyward kv patch SECRET KEY=-` sets a key",
            Change::DeleteCurrent | Change::Remove => "`keyward unset -secret=SECRET KEY` removes a key",
            _ => return Ok(()),
        };
        if change.path().contains('#') && !write::exists(change).await? {
            self.note(format!("`#` counts as a part of the name {}, which no secret has; {advice}", name(change)));
        }
        Ok(())
    }

    fn note_dropped(&mut self, write: &Authorization<'_, Change>, present: &EditBase, data: &[u8]) {
        let kept = members(data);
        let mut dropped = keys::names(present.bytes());
        dropped.retain(|name| !kept.contains_key(name.as_str()));
        if dropped.is_empty() {
            return;
        }

        let dropped = if present.is_readable { listed(dropped) } else { "other keys".to_owned() };
        let name = name(write);
        let command = if is_kv1(write.mount()) { "set -secret=" } else { "kv patch " };
        self.note(format!(
            "this would drop {dropped} from {name}; `keyward {command}{name} …` keeps the other keys, and `keyward unset` \
             removes one"
        ));
    }

    fn note_dropped_labels(&mut self, change: &Authorization<'_, Change>, dropped: Vec<String>) {
        if !dropped.is_empty() {
            let dropped = if change.may(&ReadMetadata) { listed(dropped) } else { "other labels".to_owned() };
            self.note(format!(
                "this would drop {dropped} from {}; `keyward kv metadata patch` keeps them",
                name(change)
            ));
        }
    }

    fn note_emptied_in(&mut self, write: &Authorization<'_, Change>, present: &EditBase, empty: &[String]) {
        let before = members(present.bytes());
        let has_value = |value: &Raw<'_>| value.text() != "null" && !Self::is_empty(value.text().as_bytes());
        // Otherwise the answer would tell a writer which keys exist.
        let is_lost = |name: &&String| !present.is_readable || before.get(name.as_str()).is_some_and(has_value);
        let emptied: Vec<_> = empty.iter().filter(is_lost).cloned().collect();
        if !emptied.is_empty() {
            self.note(format!(
                "this would empty {} in {}: check where the value comes from; `keyward unset` removes a key",
                listed(emptied),
                name(write)
            ));
        }
    }

    async fn note_destruction(&mut self, change: &Authorization<'_, Change>, numbers: &[i64]) -> Result<(), Refusal> {
        let worker = change.worker();
        let numbers: BTreeSet<u64> = numbers.iter().filter_map(|number| u64::try_from(*number).ok()).collect();
        let fetched = Box::pin(Fetched::one(worker, change.mount(), change.path())).await;
        // The credential for a store may allow destroying, but not reading.
        if !fetched.knows(change.mount(), change.path()) {
            return Ok(());
        }
        let found = fetched.find(worker, change.mount().id, change.path())?;
        let Some(record) = found.map(|found| Arc::clone(&found.record)) else { return Ok(()) };

        if let Some(finding) = survivors(change, &fetched, &numbers)? {
            self.note(finding);
        }

        let now = worker.app.barrier.effective_now();
        let current = record.current_number();
        for number in numbers.into_iter().filter(|number| record.is_live(*number, now)) {
            if number == current {
                self.note_use(change, "first write a new version, or try it with `keyward kv delete`").await?;
                continue;
            }

            let version = format!("version {number} of {}", name(change));
            if record.aliases.custom.values().any(|alias| alias.version == number) && !leaked::is_marked(change)? {
                self.note(format!("an alias points to {version}: first move it with `keyward alias set`"));
            }

            // A program that has read it while it was current gets the new version next time.
            let successor = record.versions.iter().find(|later| later.number > number && number < current);
            let replaced = successor.map_or(record.updated, |later| later.created);
            let is_pinned = |read: &SubjectReads| read.version.number == number && read.last_read > replaced;
            let programs = self.readers(change, SecretKey::of_id(record.id), &is_pinned).await?;
            self.note_programs(change, &version, programs, "first have them read another version")?;
        }
        Ok(())
    }

    /// The other programs with a recent read that counts.
    async fn readers(
        &mut self,
        change: &Authorization<'_, Change>,
        key: SecretKey,
        counts: &dyn Fn(&SubjectReads) -> bool,
    ) -> Result<BTreeSet<String>, Refusal> {
        let mut programs = BTreeSet::new();
        let Some(caller) = change.session() else { return Ok(programs) };
        let mount = change.mount().id;
        let path = change.path();

        let covers = |known: &Counts| known.mount == mount && path.starts_with(&known.prefix);
        if !self.counts.iter().any(covers) {
            let folder = path.trim_end_matches(|letter: char| letter != '/');
            let prefix = if self.is_batch { folder } else { path }.to_owned();
            let secrets =
                keyward_usage::recent_reads(change.worker(), Some((mount, prefix.clone())), Subjects::All).await?;
            self.counts.push(Counts { mount, prefix, secrets });
        }

        let secrets = self.counts.iter().filter(|known| covers(known)).flat_map(|known| &known.secrets.rows);
        for read in secrets.filter(|secret| secret.key == key).flat_map(|secret| &secret.readers) {
            if counts(read) && keyward_usage::is_other_program(change.worker(), caller, &read.subject)? {
                programs.insert(read.subject.to_string());
            }
        }
        Ok(programs)
    }

    fn note_programs(
        &mut self,
        change: &Authorization<'_, Change>,
        object: &str,
        programs: BTreeSet<String>,
        advice: &str,
    ) -> Result<(), Refusal> {
        // Use is no reason to keep a value that has leaked.
        if programs.is_empty() || leaked::is_marked(change)? {
            return Ok(());
        }
        let names = if change.may(&ReadMetadata) { format!(" ({})", listed(programs)) } else { String::new() };
        self.note(format!("programs have used {object} within {DEPENDENCE_DAYS} days{names}: {advice}"));
        Ok(())
    }
}

async fn includes_current(change: &Authorization<'_, Change>, numbers: &[i64]) -> Result<bool, Refusal> {
    Ok(present(change).await?.is_some_and(|present| numbers.contains(&present.version.cast_signed())))
}

/// The finding if later versions keep what the versions `numbers` have brought: a credential that is no longer current,
/// or every value.
fn survivors(
    change: &Authorization<'_, Change>,
    fetched: &Fetched,
    numbers: &BTreeSet<u64>,
) -> Result<Option<String>, Refusal> {
    let worker = change.worker();
    let Some(caller) = change.authorizer() else { return Ok(None) };
    let may_read = change.may(&Read::new(VersionSelector::Current, Reason::Disclose));
    let names = SecretStore::key_names(caller, change.mount(), change.path(), fetched)?;
    let may_guess = keys::may_guess(caller, change.mount(), change.path(), names.iter().map(String::as_str))?;
    let classifier = Classifier::load(worker)?;

    // A decision may read rows, which ends the snapshot that has the values. So all decisions come first.
    let Some(found) = fetched.find(worker, change.mount().id, change.path())? else { return Ok(None) };
    let may_read = may_read && rows::is_disclosed(&found.record.attributes);
    // The comparison would confirm a writer's guess.
    if may_guess && !may_read {
        return Ok(None);
    }

    let stored: Vec<_> = found.record.stored().collect();
    let open = |index: usize| stored.get(index).and_then(|version| found.open(version).ok());
    let Ok(Some(current)) = found.open_stored(found.record.current_number()) else { return Ok(None) };
    let current = members(current.expose());

    let mut keys = BTreeSet::new();
    let mut others = BTreeSet::new();
    let mut living = BTreeSet::new();
    let mut ends_a_value = false;
    for (index, version) in stored.iter().enumerate() {
        let is_destroyed = numbers.contains(&version.number) || others.contains(&version.number);
        let Some(value) = is_destroyed.then(|| open(index)).flatten() else { continue };
        let earlier = index.checked_sub(1).and_then(open);
        let earlier = earlier.as_ref().map(|value| members(value.expose())).unwrap_or_default();

        let mut brought = members(value.expose());
        brought.retain(|name, value| !is_kept(Some(&*value), earlier.get(name)));

        let successor = (index + 1..stored.len()).find(|at| !numbers.contains(&stored[*at].number)).and_then(open);
        let successor = successor.as_ref().map(|value| members(value.expose())).unwrap_or_default();
        ends_a_value |= brought.iter().any(|(name, value)| !is_kept(Some(value), successor.get(name)));
        living.extend(brought.keys().map(ToString::to_string));

        brought
            .retain(|name, value| !is_kept(Some(&*value), current.get(name)) && classifier.is_credential(name, *value));
        for (at, later) in stored.iter().enumerate().skip(index + 1) {
            let Some(kept) = (!brought.is_empty()).then(|| open(at)).flatten() else { break };
            let kept = members(kept.expose());
            brought.retain(|name, value| is_kept(Some(&*value), kept.get(name)));
            if !brought.is_empty() && !numbers.contains(&later.number) {
                keys.extend(brought.keys().map(ToString::to_string));
                others.insert(later.number);
            }
        }
    }

    let secret = name(change);
    if !others.is_empty() {
        let keys = if may_read { listed(keys) } else { "a credential".to_owned() };
        let all: Vec<_> = numbers.union(&others).map(u64::to_string).collect();
        return Ok(Some(format!(
            "later versions would keep the former value of {keys}: `keyward kv destroy -versions={} {secret}` destroys them too",
            all.join(",")
        )));
    }

    let Some(first) = numbers.first().filter(|_| !ends_a_value && !living.is_empty()) else { return Ok(None) };
    let keys = if may_read { format!(" ({})", listed(living)) } else { String::new() };
    Ok(Some(format!(
        "this would erase nothing, since a later version keeps every value that was new{keys}: \
         `keyward destroy -secret={secret} -version={first} NAME` erases one"
    )))
}

/// `None` if readers get nothing. It counts as readable if the caller may know its keys. No read is counted.
async fn present(change: &Authorization<'_, Change>) -> Result<Option<EditBase>, Refusal> {
    current(change, may_list(change)).await
}

fn may_list(secret: &Authorization<'_, impl SecretOperation>) -> bool {
    if is_kv1(secret.mount()) {
        return secret.may(&Read::new(VersionSelector::Current, Reason::Disclose));
    }
    keys::may_list_names(secret)
}

async fn current<O>(change: &Authorization<'_, O>, may_list: bool) -> Result<Option<EditBase>, Refusal> {
    match Box::pin(edit::current(change)).await {
        Ok(mut base) => {
            base.is_readable &= may_list;
            Ok(base.value.is_some().then_some(base))
        }
        Err(refusal) if refusal.problem() == Problem::PROVIDER_UNAVAILABLE => Err(refusal),
        // The secret is deleted, or damaged and must stay replaceable, or the credential for its store only writes.
        Err(_) => Ok(None),
    }
}

fn empty_keys(data: &[u8]) -> Vec<String> {
    let empty = each_member(data).filter(|(_, value)| Harm::is_empty(value.text().as_bytes()));
    empty.map(|(name, _)| name.into_owned()).collect()
}

/// The secret's name as one word of a shell.
fn name(change: &Authorization<'_, Change>) -> String {
    quoted(&format!("{}{}", change.mount().path, change.path()))
}
