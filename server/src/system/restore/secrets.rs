//! Brings back one secret or one folder from a backup. Each secret is decided, written and recorded like a copy by the caller.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use keyward_crypto::{CryptoError, Keyring, RootKey};
use keyward_kv::{Resolution, SecretRecord, Selector};
use keyward_model::event::{EventKind, EventOutcome};
use keyward_model::{Row, SecretBytes, Table, Timestamp};
use keyward_policy::Operation;
use keyward_state::Draft;
use keyward_state::tree::Tree;
use keyward_storage::Reader;
use keyward_wire::answer::Answer;
use serde_json::{Value, json};

use super::staging::Staging;
use crate::backup::{BackupError, Manifest, Unpacked};
use crate::core::app::App;
use crate::core::context::Context;
use crate::core::decision::Question;
use crate::core::mounts::{Mount, MountTable};
use crate::core::provider::Allowed;
use crate::core::record::Facts;
use crate::core::refusal::Refusal;
use crate::engines::restored::{self, Earlier, Outcome};
use crate::engines::{kv1, kv2};

/// Secrets that are read from the backup at once.
const PAGE: usize = 16;
/// Secrets that the answer names, for each result. It counts all.
const NAMED_MAX: u64 = 1000;

/// One restore in progress.
struct Run<'a> {
    context: &'a Context<'a>,
    /// Of the backup.
    reader: &'a Reader,
    keyring: &'a Keyring,
    created: Timestamp,
    /// The mount as it is now, and the table of its secrets.
    mount: Arc<Mount>,
    table: Table,
    dry_run: bool,
    counts: BTreeMap<&'static str, u64>,
    named: Vec<Value>,
}

/// `sys/restore/secrets`.
pub(super) async fn restore(context: &Context<'_>) -> Result<Answer, Refusal> {
    super::check_request(context, &["path", "dry_run"])?;
    let path =
        context.params.string("path")?.ok_or_else(|| Refusal::malformed("`path` must name a secret or a folder"))?;
    let dry_run = context.params.bool("dry_run")?.unwrap_or(false);
    let (mount, table, top) = destination(context, &path)?;
    let given = super::keys(context)?;
    let admit = move |app: &App, manifest: &Manifest| {
        if given.is_empty() && app.barrier.keyring()?.domain() != manifest.domain {
            return Err(Refusal::malformed(format!(
                "the backup is of another cluster; nothing was changed\n\
                 to take secrets from it nevertheless, give {} of that cluster with -key-file",
                manifest.opened_by()
            )));
        }
        Ok((!given.is_empty()).then(|| manifest.root_key(&given)).transpose()?)
    };
    let open = |app: &App, unpacked: Unpacked, root: Option<RootKey>| {
        // The root key of a cluster outlives all its seals.
        let present = app.barrier.keyring()?;
        Ok((unpacked.open(root.as_ref().unwrap_or(&present.root))?, unpacked))
    };
    let staging = Staging::take(&context.worker.app).await?;
    let (keys, unpacked) = staging.receive(context, admit, open).await?;
    let keyring = &keys.keyring;
    let (reader, created) = (&unpacked.store.reader().map_err(BackupError::from)?, unpacked.summary.manifest.created);

    let mounts = MountTable::load(keyring, reader, context.worker.app.registry).map_err(unreadable)?;
    let absent = |what: &str| Refusal::AbsentBecause(format!("the backup has {what}; nothing was changed").into());
    let earlier = mounts.iter().find(|earlier| earlier.id == mount.id).or_else(|| mounts.get(&mount.path));
    let earlier =
        earlier.filter(|earlier| table_of(earlier).is_some()).ok_or_else(|| absent("no KV mount at this path"))?;
    if table_of(earlier) != Some(table) {
        return Err(absent("another version of KV at this mount"));
    }
    context.record_first().await?;
    let (counts, named) = (BTreeMap::new(), Vec::new());
    let mut run = Run { context, reader, keyring, created, mount, table, dry_run, counts, named };
    run.all(Tree { mount: earlier.id, leaves: table }, &top, path.ends_with('/')).await?;
    if run.counts.is_empty() {
        return Err(absent("no secret at or below this path"));
    }
    run.named.sort_by(|a, b| a["path"].as_str().cmp(&b["path"].as_str()));
    let as_of = created.rfc3339();
    Ok(Answer::data(&json!({ "as_of": as_of, "dry_run": dry_run, "counts": run.counts, "secrets": run.named })))
}

/// The mount of `path`, the table of its secrets, and the path below it without a slash at its end.
fn destination(context: &Context<'_>, path: &str) -> Result<(Arc<Mount>, Table, String), Refusal> {
    let (tables, folder) = (context.worker.tables()?, format!("{}/", path.trim_matches('/')));
    let found = tables.mounts.resolve(&folder).and_then(|(mount, below)| {
        Some((Arc::clone(mount), table_of(mount)?, kv1::canonical_folder(below)?.to_owned()))
    });
    found.ok_or_else(|| {
        Refusal::malformed(
            "this path is not below a KV mount of this cluster; nothing was changed\n\
             if the mount was disabled, enable it again first: keyward secrets enable -path=MOUNT kv-v2",
        )
    })
}

fn table_of(mount: &Mount) -> Option<Table> {
    let is_kv = [kv2::KIND, kv1::KIND, kv1::GENERIC.kind].contains(&&*mount.kind);
    mount.engine.filter(|_| is_kv)?.names
}

/// A fault of the backup must not count as damage of this node.
fn unreadable<E>(_: E) -> Refusal {
    Refusal::malformed("a row of the backup does not decrypt; use another backup")
}

impl Run<'_> {
    /// The secret `top`, unless `only_below`, and all secrets below it.
    async fn all(&mut self, tree: Tree, top: &str, only_below: bool) -> Result<(), Refusal> {
        let (keyring, reader) = (self.keyring, self.reader);
        let own = reader.row(self.table, &tree.key(keyring, top)).map_err(unreadable)?;
        if let Some(row) = own.filter(|_| !only_below && !top.is_empty()) {
            self.one(top, &row).await?;
        }
        let (mut next, mut after) = (Some(top.to_owned()), None);
        while let Some(folder) = &next {
            let mut page = tree.leaves_after(keyring, reader, folder, after.as_deref(), PAGE).map_err(unreadable)?;
            for (name, row) in &page {
                self.one(format!("{folder}/{name}").trim_start_matches('/'), row).await?;
            }
            after = page.pop().map(|(name, _)| name);
            if after.is_none() {
                next = tree.folder_after(keyring, reader, top, folder, true).map_err(unreadable)?;
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    async fn one(&mut self, path: &str, row: &Row) -> Result<(), Refusal> {
        let (worker, keys) = (self.context.worker, self.context.keys()?);
        let [read, write] = [(); 2].map(|()| RefCell::new(self.context.facts().borrow().clone()));
        if self.allow(Operation::Read, path, &read).await?.is_none() {
            // Counted, but not named to who may not read it.
            *self.counts.entry("denied").or_default() += 1;
            return Ok(());
        }
        let key = Tree { mount: self.mount.id, leaves: self.table }.key(&keys, path);
        let exists = worker.app.barrier.read(worker.reader(), self.table, &key)?.is_some();
        let allowed = self.allow(if exists { Operation::Update } else { Operation::Create }, path, &write).await?;
        let outcome = match (allowed, self.earlier(row)) {
            (None, _) => Outcome::Denied,
            (_, Err(_)) => Outcome::Failed("it does not decrypt in the backup"),
            (_, Ok(None)) => Outcome::Skipped("it had no readable version in the backup"),
            (Some(allowed), Ok(Some(earlier))) => {
                let decide = |draft: &mut Draft<'_>| {
                    if draft.exists(self.table, &key)? != exists {
                        return Ok(Outcome::Failed("it was created or removed meanwhile"));
                    }
                    restored::put(draft, &allowed, &earlier, self.dry_run)
                };
                worker.write(&write, decide).await?.0
            }
        };
        let (result, version, why) = match outcome {
            Outcome::Restored(version) => ("restored", version, None),
            Outcome::Unchanged => ("unchanged", None, None),
            Outcome::Skipped(why) => ("skipped", None, Some(why)),
            Outcome::Failed(why) => ("failed", None, Some(why)),
            Outcome::Denied => ("denied", None, Some("the token may not write it")),
        };
        let count = self.counts.entry(result).or_default();
        *count += 1;
        if *count <= NAMED_MAX {
            let path = format!("{}{path}", self.mount.path);
            self.named.push(json!({ "path": path, "result": result, "version": version, "reason": why }));
        }
        Ok(())
    }

    /// Asks policies and rules. A refusal is recorded.
    async fn allow<'f>(
        &'f self,
        operation: Operation,
        path: &str,
        facts: &'f RefCell<Facts>,
    ) -> Result<Option<Allowed<'f>>, Refusal> {
        let (context, worker) = (self.context, self.context.worker);
        let (engine, family) = if self.table == Table::Secrets { ("kv2", "data/") } else { ("kv1", "") };
        let api_path = format!("{}{family}{path}", self.mount.path);
        let question =
            Question::at(&worker.tables()?.mounts, operation, &api_path).ok_or_else(Refusal::mount_closed)?;
        let question = Question { sender: context.permit.sender().proof(), ..question };
        let kind = if operation == Operation::Read { EventKind::SecretPermit } else { EventKind::VersionCreated };
        facts.borrow_mut().set(kind, question.action.name(), engine);
        facts.borrow_mut().object = None;
        match context.allow(&question, facts) {
            Ok(allowed) if allowed.mount().id == self.mount.id => Ok(Some(allowed)),
            Ok(_) => Err(Refusal::mount_closed()),
            Err(refusal) if refusal.is_denial() => {
                let recorded = worker.record(&facts.borrow(), EventOutcome::Deny, Some(refusal.parts().code));
                recorded.await.map(|_| None)
            }
            Err(refusal) => Err(refusal),
        }
    }

    /// What a read would have returned when the backup was made.
    fn earlier(&self, row: &Row) -> Result<Option<Earlier>, CryptoError> {
        let body: SecretBytes = self.keyring.open_row(self.table, row)?;
        if self.table == Table::Entries {
            return Ok(Some(Earlier { record: None, value: body }));
        }
        let record = SecretRecord::decode(body.expose()).map_err(|_| CryptoError::Malformed)?;
        let Resolution::Live(version) = record.resolve(Selector::Current, self.created) else { return Ok(None) };
        let blob = self.reader.version(version.blob).ok().flatten().ok_or(CryptoError::Malformed)?;
        let value = self.keyring.open_version(record.id, version.number, &blob.wrapped, &blob.payload)?;
        Ok(Some(Earlier { record: Some(record), value }))
    }
}
