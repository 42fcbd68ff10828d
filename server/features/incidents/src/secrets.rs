//! The versions that are exposed, as the evidence for the rows of credentials.
//!
//! A version is exposed if the principal has read or written it, if somebody reported it, or if it has a copy of such a
//! value. `discover` adds versions from the read counts. `assess` finds out where their values are now.

use std::collections::{HashMap, HashSet};

use keyward_api::directory::LoginKey;
use keyward_api::incidents::{Item, Secret};
use keyward_core::audit::caller_name::Subject;
use keyward_core::error::Refusal;
use keyward_core::runtime::enforcement;
use keyward_model::{Id, Timestamp};
use keyward_reports::{Callers, Inquiry, SeenKeys, ValueState, VersionRead};
use keyward_secrets::store::leaked::Availability as Status;
use serde::{Deserialize, Serialize};
use tokio::task::yield_now;

use crate::changes;
use crate::copies::{self, Trace};
use crate::record::Record;
use crate::run::{Run, cause};
use crate::{credentials, sessions};

/// The secrets that are examined before other requests of the thread get a turn.
pub(crate) const BATCH: usize = 128;
pub(crate) const READS_UNKNOWN: &str = "its reads are not known";

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct ExposedVersion {
    pub(crate) shown: Facts,
    /// Whether the principal had the server copy it to another secret.
    pub(crate) is_copied: bool,
    /// The keys that the principal knows.
    #[serde(default)]
    pub(crate) keys: SeenKeys,
    /// Whether the principal stored it.
    #[serde(default)]
    pub(crate) is_written: bool,
    #[serde(default)]
    pub(crate) trace: Trace,
    /// The sessions that it and the earlier versions may have opened.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) sessions: Option<Box<Item>>,
    /// The sessions of a role that is gone or elsewhere, which only a person can end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) orphaned_sessions: Option<Box<Item>>,
    /// The id of the first role that the incident found at its path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    role: Option<Id>,
    /// Whether its source was deleted, even if another one has the path now.
    #[serde(default)]
    pub(crate) was_deleted: bool,
    /// The last time at which its role left a host, once this run has assessed it.
    #[serde(skip)]
    pub(crate) moved: Option<Timestamp>,
    /// The id of its local secret or role, once this run has assessed it.
    #[serde(skip)]
    pub(crate) id: Option<Id>,
    /// Whether the caller of this run may know the secret.
    #[serde(skip)]
    pub(crate) is_visible: bool,
}

/// What is known about a version without its value.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Facts {
    pub(crate) path: String,
    pub(crate) version: Option<u64>,
    pub(crate) owner: Option<String>,
    reads: u64,
    pub(crate) last_read: Option<String>,
    /// The names of the only keys that were read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    keys: Vec<String>,
    /// What its metadata says.
    pub(crate) exposure: Status,
    pub(crate) state: Settlement,
    /// The reason and the time of a [`Settlement::Confirmed`].
    pub(crate) detail: Option<String>,
    pub(crate) replaced_at: Option<String>,
}

/// What stays true of a version, whatever happens to its secret.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Settlement {
    #[default]
    #[serde(rename = "needs_owner", alias = "automatic", alias = "rotating", alias = "refused")]
    Open,
    /// A static role has another password. For other secrets, only earlier releases stored this.
    Replaced,
    /// A person has accepted it in an earlier release.
    Confirmed,
}

impl ExposedVersion {
    pub(crate) fn new(path: String, version: Option<u64>, owner: Option<String>, exposure: Status) -> Self {
        Self { shown: Facts { path, version, owner, exposure, ..Facts::default() }, ..Self::default() }
    }

    /// Only the name decides, because the mount may be gone.
    pub(crate) fn is_role(&self) -> bool {
        self.shown.path.contains("/static-roles/")
    }

    /// Notes further keys that the principal knows.
    pub(crate) fn add_keys(&mut self, keys: &SeenKeys) {
        let earlier = self.keys.clone();
        self.keys.include(keys);
        if self.keys != earlier {
            self.shown.state = Settlement::Open;
        }
    }

    pub(crate) fn describe(&self) -> Secret {
        let Facts { path, version, owner, reads, last_read, keys, .. } = &self.shown;
        Secret {
            path: path.clone(),
            version: *version,
            owner: owner.clone(),
            reads: *reads,
            last_read: last_read.clone(),
            keys: keys.clone(),
        }
    }

    fn take_state(&mut self, value: ValueState) {
        self.id = value.id.or(value.role);
        self.moved = value.moved;
        self.role = self.role.or(value.role);
        self.was_deleted |= value.role.is_some() && value.role != self.role;
        self.shown.exposure = value.status;
        self.shown.owner = value.owner;
        self.shown.keys = value.keys;

        if value.role.is_some() && !self.was_deleted && self.shown.state != Settlement::Confirmed {
            self.shown.state = if value.status == Status::Replaced { Settlement::Replaced } else { Settlement::Open };
        }
    }
}

/// Asks about secrets in the caller's name. An outage of the remote decision point fails only this question.
pub(crate) async fn inquire<T>(
    run: &Run<'_>,
    since: Option<Timestamp>,
    mut ask: impl AsyncFnMut(Inquiry<'_>) -> Result<T, Refusal>,
) -> Result<T, Refusal> {
    let worker = run.worker;
    let request = run.caller.request();
    check_enforcement(run)?;
    let audit = run.caller.audit(worker, &request);
    let caller = run.caller.authorizer(worker, &request, &audit);
    Box::pin(worker.consult(&request, async || ask(Inquiry::new(caller, since)?).await)).await
}

pub(crate) fn check_enforcement(run: &Run<'_>) -> Result<(), Refusal> {
    if enforcement::is_weaker(run.worker) {
        return Err(Refusal::unavailable("this node lacks enforcement settings of its cluster"));
    }
    Ok(())
}

/// The paths among `paths` that the caller may know now.
pub(crate) async fn visible(run: &Run<'_>, paths: &[&str]) -> Result<HashSet<String>, Refusal> {
    let asked = inquire(run, None, async |inquiry| {
        let mut found = HashSet::new();
        for batch in paths.chunks(BATCH) {
            for path in batch {
                found.extend(inquiry.sees(path)?.then(|| (*path).to_owned()));
            }
            yield_now().await;
        }
        Ok(found)
    });
    asked.await.or_else(|refusal| cause(&refusal).map(|_| HashSet::new()))
}

/// Adds the versions that the principal has read. Once the list was complete, counts that are lost later do not matter.
pub(crate) async fn discover(run: &Run<'_>, record: &mut Record) -> Result<(), Refusal> {
    let now = run.now();
    let was_complete = record.progress.counted_at.is_some();
    if !record.has_principal() || (was_complete && record.recount_at().is_none()) {
        return Ok(());
    }
    let names = record.principal.names.iter().map(|name| Subject::named(name).name().to_owned()).collect();
    let blocked = record.progress.blocked_at.unwrap_or(Timestamp::MAX);
    // A clock can go back, so times exclude versions only after a lift, when the principal may read again.
    let until = record.principal.block.issued_before.map_or(Timestamp::MAX, |_| blocked);
    let origins = changes::origin_filter(run, record)?;
    let is_token =
        record.principal.name.starts_with("token ") && LoginKey::token_role(&record.principal.name).is_none();
    let is_credential = is_token || record.principal.login_path.is_none();
    let callers = Callers { origins, names, is_credential, is_named: !record.principal.names.is_empty() };
    let reads_since =
        async |since| match inquire(run, since, async |inquiry| inquiry.reads(&callers, blocked, until).await).await {
            Ok(found) => Ok(found),
            Err(refusal) => cause(&refusal).map(|cause| (Vec::new(), vec![format!("{READS_UNKNOWN}: {cause}")])),
        };

    // A value that it read before the period may still be on its machine.
    let (mut reads, mut gaps) = reads_since(None).await?;
    reads.iter().for_each(|read| record.principal.note_activity(Timestamp::parse_rfc3339(&read.row.last_read)));
    if !gaps.is_empty() && record.evidence_since().is_some() {
        // Only the gaps of the period count. A node may answer only this time, so the reads are taken, too.
        let (later, later_gaps) = reads_since(record.evidence_since()).await?;
        reads.extend(later);
        record.progress.has_earlier_gaps = later_gaps.is_empty() && record.since > record.principal.created;
        gaps = later_gaps;
    }

    // The first count may lack reads that were under way, so a gap in the second one counts too.
    record.progress.counted_at = (gaps.is_empty() && record.progress.is_distributed).then_some(now);
    record.progress.count_gaps = gaps;

    let secrets = &mut record.lists.secrets;
    let mut known: HashMap<_, _> =
        secrets.iter().enumerate().map(|(at, it)| ((it.shown.path.clone(), it.shown.version), at)).collect();
    reads
        .sort_unstable_by(|one, other| (&one.row.secret, one.row.version).cmp(&(&other.row.secret, other.row.version)));

    for VersionRead { row, is_deleted, is_copied, keys } in reads {
        let index = *known.entry((row.secret.clone(), row.version)).or_insert(secrets.len());
        if index == secrets.len() {
            let new = ExposedVersion::new(row.secret, row.version, row.owner, Status::Unknown);
            secrets.push(ExposedVersion { keys: keys.clone(), is_visible: true, ..new });
        }

        let secret = &mut secrets[index];
        secret.is_copied |= is_copied;
        secret.add_keys(&keys);
        secret.was_deleted |= is_deleted;
        secret.shown.reads = secret.shown.reads.max(row.reads);
        secret.shown.last_read.get_or_insert(row.last_read);
    }

    Ok(())
}

/// The number of secrets without versions that the principal has read.
pub(crate) fn unversioned_reads(record: &Record) -> usize {
    record.lists.secrets.iter().filter(|it| it.shown.version.is_none() && it.shown.last_read.is_some()).count()
}

/// Notes which versions the caller may see, and gives each its present state. The others get none.
async fn take_states(
    run: &Run<'_>,
    record: &mut Record,
    take: fn(&mut ExposedVersion, Option<ValueState>),
) -> Result<(), Refusal> {
    copies::search(run, record).await?;
    let asked = inquire(run, None, async |mut inquiry| {
        inquiry.include(&record.lists.findings.sweep.fetched);
        let mut states = Vec::new();
        for batch in record.lists.secrets.chunks(BATCH) {
            for ExposedVersion { shown, keys, .. } in batch {
                let read = shown.last_read.as_deref().and_then(Timestamp::parse_rfc3339);
                let version = (shown.version.unwrap_or_default(), read.unwrap_or(record.opened));
                states.push(inquiry.state(&shown.path, version, keys)?);
            }
            yield_now().await;
        }

        Ok(states)
    });
    let mut states = asked.await.or_else(|refusal| cause(&refusal).map(|_| Vec::new()))?.into_iter();

    for secret in &mut record.lists.secrets {
        let state = states.next().flatten().filter(|_| record.lists.findings.shows(secret));
        secret.is_visible = state.is_some();
        take(secret, state);
    }
    Ok(())
}

/// Finds the secrets of a closed incident that the caller may see, and their ids, by which reads are counted.
pub(crate) async fn identify(run: &Run<'_>, record: &mut Record) -> Result<(), Refusal> {
    take_states(run, record, |secret, state| secret.id = state.and_then(|it| it.id.or(it.role))).await
}

/// Brings the states of the versions up to date, in memory. Those that the caller may not see keep theirs.
pub(crate) async fn assess(run: &Run<'_>, record: &mut Record) -> Result<(), Refusal> {
    take_states(run, record, |secret, state| {
        if let Some(state) = state {
            secret.take_state(state);
        }
    })
    .await?;
    credentials::follow(run, record)?;
    Box::pin(sessions::survey(run, record)).await
}
