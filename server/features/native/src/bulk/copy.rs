//! The `copy` and `move` operations. Values are never returned to the caller.
//!
//! Between two local secrets, one command reads the source, writes the destination and, for a move, deletes the source.
//! With an external store these are separate steps, and the source is deleted last, so that a failure loses nothing. A
//! repeated request then finds the destination taken: it compares the two secrets, and continues if the destination is
//! its own earlier copy.

use std::cell::RefCell;

use keyward_api::bulk::{OperationResult, Stage};
use keyward_api::outcome::Outcome;
use keyward_core::audit::record::AuditContext;
use keyward_core::authorization::secret::{Authorization, Change, Read, SecretSettings, VersionSelector, Versions};
use keyward_core::error::{Problem, Refusal};
use keyward_core::request::input::signed;
use keyward_kv::external::{Fault, Value};
use keyward_kv::{Status, from_stored, is_same};
use keyward_model::SecretBytes;
use keyward_secrets::store::{History, Intent, Rehearsal, SecretStore, Sent, Stance, Verdict, is_kv1};
use keyward_state::Draft;
use serde_json::json;

use super::decide::AuthorizedCopy;
use super::run::{self, Failed, add_findings, write_audited};

impl<'a> AuthorizedCopy<'a> {
    /// Tries the copy or move out.
    ///
    /// # Errors
    /// As [`AuthorizedCopy::run`].
    pub(super) async fn rehearse(&self, rehearsal: &mut Rehearsal) -> Result<OperationResult, Refusal> {
        let mut result = super::rehearse::result(Box::pin(self.rehearse_write(rehearsal)).await?);
        if let Some(delete) = &self.delete {
            let deleted = Box::pin(rehearsal.change(delete, delete.operation(), &self.deletion)).await?;
            add_findings(&mut result, Some(deleted.outcome));
        }
        Ok(result)
    }

    /// Copies or moves a secret and writes the audit records.
    ///
    /// # Errors
    /// The source cannot be read, or the destination is not in the expected state.
    pub(super) async fn run(&self) -> Result<OperationResult, Failed> {
        let from_local = self.read.mount().is_local();
        let to_local = self.write.mount().is_local();
        let copied = if from_local && to_local {
            let done = write_audited(self.write.worker(), self.write.audit(), None, |draft| {
                let done = self.apply_to_draft(draft)?;
                self.add_audit_records(self.records());
                Ok(done)
            });
            done.await.map_err(Failed::from)
        } else if to_local {
            Box::pin(self.import()).await
        } else {
            Box::pin(self.export()).await
        };

        let must_be_new = self.copy.expected == Some(0);
        match copied {
            Err(failed) if must_be_new && failed.destination_may_exist() => {
                if !self.complete_earlier_copy().await? {
                    return Err(failed);
                }
                Box::pin(self.delete_source(self.result(&[], None, true))).await
            }
            Ok(done) if !(from_local && to_local) => Box::pin(self.delete_source(done)).await,
            // A local move has deleted its source in the same command.
            done => done,
        }
    }

    /// Adds the copy or move to `draft`. Both secrets must be local.
    ///
    /// # Errors
    /// See [`AuthorizedCopy::run`].
    pub(super) fn apply_to_draft(&self, draft: &mut Draft<'_>) -> Result<OperationResult, Refusal> {
        let versions = SecretStore::take_versions(draft, &self.read, self.metadata.as_ref(), self.copy.all_versions)?;
        let mut result = self.put(draft, &self.authorize_write(versions)?)?;
        let Some(delete) = &self.delete else { return Ok(result) };
        let missing = self.metadata.as_ref().map(|it| SecretStore::not_moved(draft, it, &self.write)).transpose()?;
        add_findings(&mut result, run::apply(draft, delete, &self.deletion)?.keys);
        Ok(with_warning(result, &missing.unwrap_or_default()))
    }

    /// The audit contexts of the actions on the source.
    pub(super) fn records(&self) -> impl Iterator<Item = &'a RefCell<AuditContext>> {
        self.read_records().chain(self.delete.as_ref().map(Authorization::audit))
    }

    fn read_records(&self) -> impl Iterator<Item = &'a RefCell<AuditContext>> + use<'a> {
        std::iter::once(self.read.audit()).chain(self.metadata.as_ref().map(Authorization::audit))
    }

    /// The stance of the write. A caller who states the version of the destination means to replace all of it.
    fn stance(&self) -> Stance {
        let names_all = self.copy.expected.is_some_and(|number| number > 0);
        // Another store gets the labels in a second write, which belongs to the first.
        let keeps_version = self.copy.custom_metadata && !self.write.mount().is_local();
        self.judge.of(Intent { names_all, keeps_version, ..Intent::of_copy(&self.read) })
    }

    async fn rehearse_write(&self, rehearsal: &mut Rehearsal) -> Result<Verdict, Refusal> {
        rehearsal.add_source(&self.judge, &self.read, &self.write).await?;
        let destination = (&self.write, self.copy.expected.map(signed));
        rehearsal.copy((&self.read, self.copy.all_versions), destination, &self.stance()).await
    }

    /// Writes a local destination.
    fn put(&self, draft: &mut Draft<'_>, write: &Authorization<'_, Change>) -> Result<OperationResult, Refusal> {
        if self.needs_absent_entry() {
            SecretStore::check_absent(draft, write)?;
        }
        let applied = SecretStore::apply(draft, write, &self.stance())?;
        Ok(self.result(&applied.versions, applied.outcome.map(|outcome| *outcome), applied.is_unchanged))
    }

    /// Whether the destination must not exist, and has no check-and-set to ensure that.
    fn needs_absent_entry(&self) -> bool {
        is_kv1(self.write.mount()) && self.copy.expected == Some(0)
    }

    fn authorize_write(&self, mut versions: Versions) -> Result<Authorization<'a, Change>, Refusal> {
        if is_kv1(self.write.mount()) {
            let (number, data) = versions.values.pop().ok_or(Fault::Absent)?;
            // An object with a key has a quotation mark.
            if !data.expose().contains(&b'"') {
                let why = "the secret has no keys, which KV version 1 does not allow";
                return Err(Refusal::explained(Problem::PROVIDER_NOT_SUPPORTED, why));
            }
            let expires = versions.expiries.get(&number).copied();
            return self.write.reauthorize(Change::Write { data, cas: None, status: Status::Current, expires });
        }

        // A moved secret is the same one under another name. A copy follows the settings of its own mount.
        if !self.copy.is_move {
            versions.settings = SecretSettings::default();
        }
        if !self.copy.custom_metadata {
            versions.labels = None;
        }

        let cas = self.copy.expected.map(signed);
        self.write.reauthorize(Change::AddVersions(Box::new(Versions { cas, ..versions })))
    }

    /// Adds further audit records to the write's command.
    fn add_audit_records(&self, others: impl Iterator<Item = &'a RefCell<AuditContext>>) {
        for other in others {
            let other = other.borrow().clone();
            self.write.audit().borrow_mut().add_record(other);
        }
    }

    fn result(&self, numbers: &[u64], outcome: Option<Outcome>, unchanged: bool) -> OperationResult {
        let done = OperationResult { keys: Some(outcome.unwrap_or_default()), unchanged, ..OperationResult::done() };
        if unchanged {
            return done;
        }
        let version = self.write.audit().borrow().version;
        let versions = self.copy.all_versions.then(|| numbers.to_vec());
        OperationResult { version: version.into(), versions, ..done }
    }

    /// Copies from an external store to this server.
    async fn import(&self) -> Result<OperationResult, Failed> {
        let versions = SecretStore::fetch_versions(&self.read, self.metadata.as_ref(), self.copy.all_versions).await;
        let write = self.authorize_write(record_failure(&self.read, versions).await?);
        let write = record_failure(&self.write, write).await?;
        let put = |draft: &mut Draft<'_>| {
            let result = self.put(draft, &write)?;
            self.add_audit_records(self.read_records());
            Ok(result)
        };
        Ok(write_audited(write.worker(), write.audit(), None, put).await?)
    }

    /// Copies to an external store, with one write per version so that only one value is in memory at a time. The
    /// newest version becomes current there, so pending versions are skipped.
    async fn export(&self) -> Result<OperationResult, Failed> {
        let (history, last, earlier) = record_failure(&self.read, self.source().await).await?;
        if !earlier.is_empty() || (self.copy.custom_metadata && !history.labels.is_empty()) {
            record_failure(&self.write, SecretStore::check_keeps_history(&self.write)).await?;
        }
        self.check_values(&earlier, &last).await?;

        // The reads must be audited before any value is sent.
        self.read.record(Ok(())).await?;
        if let Some(metadata) = &self.metadata {
            metadata.record(Ok(())).await?;
        }
        if self.needs_absent_entry() {
            record_failure(&self.write, SecretStore::check_absent_in_store(&self.write).await).await?;
        }

        // Only the last of several versions stays current, so they are judged as one change.
        let mut outcome = None;
        let mut stance = self.stance();
        if !earlier.is_empty() {
            outcome = record_failure(&self.write, Box::pin(self.judge_whole()).await).await?;
            stance = Stance::Unjudged;
        }

        let mut is_unchanged = false;
        let mut expected = if is_kv1(self.write.mount()) { None } else { self.copy.expected };
        let mut numbers = Vec::new();
        let mut next = 0;
        let failed =
            |refusal, numbers: &[u64]| Failed { refusal, stage: (!numbers.is_empty()).then_some(Stage::CopiedInPart) };
        // The position after all earlier versions stands for `last`.
        while next <= earlier.len() {
            let value = match earlier.get(next) {
                Some(pinned) => {
                    SecretStore::take_unless_gone(pinned).await.map_err(|refusal| failed(refusal, &numbers))?
                }
                None => Some(SecretBytes::new(last.expose().clone())),
            };
            next += 1;

            let Some(value) = value else { continue };
            match Box::pin(self.send(Change::write(value, expected.map(signed)), &stance)).await {
                Ok(sent) => {
                    is_unchanged = sent.is_unchanged;
                    outcome = sent.outcome.map(|outcome| *outcome).or(outcome);
                    expected = sent.answer.version;
                    numbers.extend(expected.filter(|_| !is_unchanged));
                }
                // Resume an interrupted copy.
                Err(refusal) if numbers.is_empty() && expected == Some(0) && is_cas_mismatch(&refusal) => {
                    next = self.copied_before(&earlier).await;
                    if next == 0 {
                        return Err(refusal.into());
                    }
                    numbers.extend(1..=next as u64);
                    expected = numbers.last().copied();
                }
                Err(refusal) => return Err(failed(refusal, &numbers)),
            }
        }

        if self.copy.custom_metadata && !history.labels.is_empty() {
            let is_new = numbers.first() == Some(&1);
            let sent = SecretStore::send_labels(&self.write, &history.labels, is_new).await;
            SecretStore::record_sent(&self.write, sent).await.map_err(|refusal| failed(refusal, &numbers))?;
        }

        self.write.audit().borrow_mut().version = numbers.last().copied();
        Ok(self.result(&numbers, outcome, is_unchanged))
    }

    /// `None` if the destination must be new and is not. Its first write then fails, or resumes a copy that was judged.
    async fn judge_whole(&self) -> Result<Option<Outcome>, Refusal> {
        match self.rehearse_write(&mut Rehearsal::default()).await {
            Ok(Verdict { outcome, .. }) => self.judge.enforce(&outcome).map(|()| Some(outcome)),
            Err(refusal) if self.copy.expected == Some(0) && is_cas_mismatch(&refusal) => Ok(None),
            Err(refusal) => Err(refusal),
        }
    }

    /// Returns the source's history, the value to write last, and authorizations for the earlier versions.
    async fn source(&self) -> Result<(History, SecretBytes, Vec<Authorization<'a, Read>>), Refusal> {
        let history = match &self.metadata {
            Some(metadata) => SecretStore::history(metadata).await?,
            None => History::default(),
        };

        let last = SecretStore::take(&self.read).await?;
        let current = last.version.map_or(1, |version| version.number);
        if self.copy.all_versions {
            history.check_exportable(current)?;
        }

        let earlier = history.readable.iter().copied().filter(|number| self.copy.all_versions && *number < current);
        let earlier = SecretStore::authorize_versions(&self.read, earlier)?.into_values().collect();
        Ok((history, last.data, earlier))
    }

    /// Checks every value against the parameter rules before sending any. A rejection midway would leave an old value
    /// current.
    async fn check_values(&self, earlier: &[Authorization<'_, Read>], last: &SecretBytes) -> Result<(), Refusal> {
        if earlier.is_empty() || !SecretStore::has_parameter_rules(&self.write)? {
            return Ok(());
        }
        let check = |value| self.write.reauthorize(Change::write(value, self.copy.expected.map(signed))).map(drop);
        for pinned in earlier {
            if let Some(value) = record_failure(pinned, SecretStore::read_unless_gone(pinned).await).await? {
                record_failure(&self.write, check(value)).await?;
            }
            tokio::task::yield_now().await;
        }
        record_failure(&self.write, check(SecretBytes::new(last.expose().clone()))).await
    }

    /// Authorizes and sends one write.
    async fn send(&self, change: Change, stance: &Stance) -> Result<Sent, Refusal> {
        let write = record_failure(&self.write, self.write.reauthorize(change)).await?;
        run::send(&write, stance).await
    }

    /// Returns the destination's version count if its versions are exactly a prefix of `earlier`, otherwise 0.
    async fn copied_before(&self, earlier: &[Authorization<'_, Read>]) -> usize {
        let Some(compare) = &self.compare else { return 0 };
        let newest = recorded_read(compare).await.and_then(|found| found.version);
        let count =
            newest.and_then(|newest| usize::try_from(newest.number).ok()).filter(|count| *count <= earlier.len());
        let Some(count) = count else { return 0 };
        for (number, source) in (1..=count as u64).zip(earlier) {
            let pinned = compare.reauthorize(Read::new(VersionSelector::Number(number), compare.operation().reason));
            let Ok(pinned) = pinned else { return 0 };
            if !has_same_value(&pinned, source).await {
                return 0;
            }
        }

        count
    }

    /// Whether the destination is an earlier copy of the source, as far as the caller may see: it has the same value
    /// and the requested versions and labels. Sends any labels that an interrupted copy missed.
    async fn complete_earlier_copy(&self) -> Result<bool, Failed> {
        let Some(compare) = &self.compare else { return Ok(false) };
        let Some(destination) = recorded_read(compare).await else { return Ok(false) };
        let Some(source) = recorded_read(&self.read).await else { return Ok(false) };
        if !is_same(destination.data.expose(), source.data.expose()) || self.outlives_source(&destination)? {
            return Ok(false);
        }
        let Some(metadata) = &self.metadata else { return Ok(true) };
        let history = SecretStore::history(metadata).await?;
        let earlier = history.readable.iter().filter(|number| **number < history.current).count() as u64;

        // Local mounts preserve version numbers; external stores count from 1.
        let copied_as = if self.write.mount().is_local() { history.current } else { earlier + 1 };
        if self.copy.all_versions
            && earlier > 0
            && destination.version.as_ref().map(|version| version.number) != Some(copied_as)
        {
            return Ok(false);
        }

        let rendered =
            destination.metadata.as_deref().and_then(|text| serde_json::from_str::<serde_json::Value>(text).ok());
        let labels = rendered.map(|mut rendered| rendered["custom_metadata"].take()).unwrap_or_default();
        if !self.copy.custom_metadata || history.labels.is_empty() || labels == json!(history.labels) {
            return Ok(true);
        }
        if self.write.mount().is_local() || labels.as_object().is_some_and(|labels| !labels.is_empty()) {
            return Ok(false);
        }

        let sent = SecretStore::send_labels(&self.write, &history.labels, false).await;
        let recorded = SecretStore::record_sent(&self.write, sent).await;
        recorded.map(|_| true).map_err(|refusal| Failed { refusal, stage: Some(Stage::CopiedInPart) })
    }

    /// Whether the source has an expiry, and `destination` stays readable beyond it.
    fn outlives_source(&self, destination: &Value) -> Result<bool, Refusal> {
        if !self.read.mount().is_local() || is_kv1(self.read.mount()) {
            return Ok(false);
        }
        let end = destination.version.as_ref().and_then(|version| version.deletion);
        let expires = SecretStore::read_version(&self.read)?.version.expires;
        Ok(expires.is_some_and(|expires| end.is_none_or(|end| end > expires)))
    }

    /// Deletes all versions of the source of a move, after the copy that has the result `done`.
    async fn delete_source(&self, mut done: OperationResult) -> Result<OperationResult, Failed> {
        let Some(delete) = &self.delete else { return Ok(done) };
        let deleted = async {
            // Only a source in KV version 1 is moved without its metadata.
            let Some(metadata) = &self.metadata else {
                return self.remove_entry(delete).await.map(|deleted| (deleted, Vec::new()));
            };
            let history = SecretStore::history(metadata).await?;
            let missing = history.not_moved(&self.write)?;
            if delete.mount().is_local() {
                return run::change(delete, &self.deletion, None).await.map(|deleted| (deleted, missing));
            }
            let change = Change::DeleteVersions(history.undeleted.into_iter().map(signed).collect());
            let delete = record_failure(delete, delete.reauthorize(change)).await?;
            run::change(&delete, &self.deletion, None).await.map(|deleted| (deleted, missing))
        };

        let (deleted, missing) = deleted.await.map_err(|refusal| Failed { refusal, stage: Some(Stage::Copied) })?;
        add_findings(&mut done, deleted.keys);
        Ok(with_warning(done, &missing))
    }

    /// Removes a KV version 1 source that was copied before. That cannot be undone, so the same command compares the two
    /// secrets again. Both are local.
    async fn remove_entry(&self, delete: &Authorization<'_, Change>) -> Result<OperationResult, Refusal> {
        let compare = self.compare.as_ref().ok_or(Fault::CasMismatch)?;
        let remove = |draft: &mut Draft<'_>| {
            let source = SecretStore::take_versions(draft, &self.read, None, false)?.values.pop();
            let destination = SecretStore::take_versions(draft, compare, None, false)?.values.pop();
            if !source
                .zip(destination)
                .is_some_and(|((_, one), (_, other))| is_same(from_stored(one).expose(), from_stored(other).expose()))
            {
                return Err(Fault::CasMismatch.into());
            }
            run::apply(draft, delete, &self.deletion)
        };
        write_audited(delete.worker(), delete.audit(), None, remove).await
    }
}

impl Failed {
    /// Whether nothing was written and the destination may already exist. A caller with only `create` is denied in that
    /// case.
    fn destination_may_exist(&self) -> bool {
        self.stage.is_none() && (is_cas_mismatch(&self.refusal) || self.refusal == Refusal::Denied)
    }
}

fn with_warning(mut result: OperationResult, missing: &[&str]) -> OperationResult {
    if !missing.is_empty() {
        result.warnings = vec![format!("the destination did not get the source's {}", missing.join(", "))];
    }
    result
}

pub(super) fn is_cas_mismatch(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::Store(fault) if **fault == Fault::CasMismatch)
}

/// Audits a failed step. Successful steps are audited with the write.
pub(super) async fn record_failure<O, T>(
    authorization: &Authorization<'_, O>,
    step: Result<T, Refusal>,
) -> Result<T, Refusal> {
    if step.is_ok() { step } else { authorization.record(step).await }
}

async fn recorded_read(read: &Authorization<'_, Read>) -> Option<Value> {
    read.record(SecretStore::read_any(read).await).await.ok()
}

async fn has_same_value(one: &Authorization<'_, Read>, other: &Authorization<'_, Read>) -> bool {
    match (recorded_read(one).await, recorded_read(other).await) {
        (Some(one), Some(other)) => is_same(one.data.expose(), other.data.expose()),
        _ => false,
    }
}
