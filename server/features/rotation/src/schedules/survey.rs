//! The leader's walk through all secrets. It queues those that a schedule rotates, and counts the late ones.
//!
//! Its position is in memory: a new leader begins again, and writes only what is missing from the stored queue.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use keyward_core::audit::record::AuditContext;
use keyward_core::error::Refusal;
use keyward_core::rows::works;
use keyward_core::runtime::app::App;
use keyward_core::runtime::due::{Due, TenantRows};
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_model::event::EventKind;
use keyward_model::{Id, Table, Timestamp};
use keyward_secrets::store::SearchPosition;
use keyward_state::Draft;
use keyward_state::error::storage;
use keyward_state::tenant::directory;
use parking_lot::{Mutex, MutexGuard};

use super::assess::{Assessment, Assessor};
use super::roles;
use super::rows::{self, Changes, Entry, EntryState};
use super::settings::age_limits;
use super::walk::{self, BATCH, Batch, Fetching, Walk};

/// Seconds from the end of one survey to the start of the next, unless a schedule changes.
const SURVEY_INTERVAL_S: i64 = 600;
/// The same for a tenant without schedules, static roles or findings, so that it need not stay loaded.
const IDLE_INTERVAL_S: i64 = 86_400;
/// The longest wait for a store that asks for a pause. Then it counts as down.
const PAUSE_S_MAX: i64 = 7200;
/// Secrets and folders that one step examines.
const EXAMINED_MAX: usize = 2048;
/// The fewest secrets for which a quick report relies on a survey. Fewer are examined in time.
const QUICK_SECRETS_MIN: usize = 2000;
/// The most late secrets whose names are kept. With more, a report soon fills its page without them.
const FINDINGS_MAX: usize = 10_000;

/// The local secrets that needed attention in one survey.
#[derive(Clone)]
pub(super) struct Findings {
    pub(super) started: Timestamp,
    /// Their mounts and paths, in the order of the walk.
    pub(super) secrets: Vec<(Id, String)>,
}

/// The result of a survey.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Census {
    /// Overdue secrets and static roles, by classification.
    pub overdue: [u64; 5],
    /// Secrets whose schedule has no retry left, or may not rotate them, late static roles that fail, and external
    /// stores whose scheduled secrets cannot be examined.
    pub given_up: u64,
    /// Secrets that a schedule rotates.
    pub scheduled: u64,
    /// Secrets that a schedule skips, and would otherwise have rotated by now.
    pub skipped: u64,
}

#[derive(Default)]
struct Survey(Mutex<Progress>);

#[derive(Default)]
struct Progress {
    /// The position and the counts of the survey that is under way.
    running: Option<(SearchPosition, Census)>,
    /// Since when that survey has waited for a store without getting any further.
    paused_since: Option<Timestamp>,
    next_at: Timestamp,
    last: Census,
    /// Those of the survey that is under way, unless they are incomplete.
    new_findings: Option<Findings>,
    /// Those of the last survey, unless a schedule has changed since.
    findings: Option<Findings>,
    /// Only in `default`: the last result of each other tenant, which may be unloaded, with the term of its survey.
    of_tenants: HashMap<Id, (Option<u64>, Census)>,
}

impl NodeState for Survey {
    /// A late static role is surveyed only while its tenant is loaded.
    fn is_in_use(&self, app: &App) -> bool {
        tenant_census(app, app.tenant().id()).late() > 0
    }

    /// The tenant may have been suspended or deleted.
    fn on_row_change(&self, table: Table, key: &[u8]) {
        if let Some(id) = (table == Table::Tenants).then(|| directory::tenant_of_row(key)).flatten() {
            self.0.lock().of_tenants.remove(&id);
        }
    }

    fn on_seal(&self) {
        *self.0.lock() = Progress::default();
    }
}

impl Census {
    /// The number of findings that need a person.
    pub fn late(&self) -> u64 {
        self.given_up + self.skipped + self.overdue.iter().sum::<u64>()
    }
}

/// The result of the last survey, which for `default` includes all tenants; zeros on a node that is not the leader.
pub fn census(app: &App) -> Census {
    let Some(term) = leading_term(app) else { return Census::default() };
    let progress = progress(app);
    progress.of_tenants.values().filter(|(of, _)| *of == Some(term)).fold(progress.last, |sum, (_, one)| Census {
        overdue: std::array::from_fn(|class| sum.overdue[class] + one.overdue[class]),
        given_up: sum.given_up + one.given_up,
        scheduled: sum.scheduled + one.scheduled,
        skipped: sum.skipped + one.skipped,
    })
}

/// The same for one tenant other than `default`, which need not be loaded.
pub fn tenant_census(app: &App, id: Id) -> Census {
    let found = progress(app.default_tenant()).of_tenants.get(&id).copied();
    found.filter(|(term, _)| term.is_some() && *term == leading_term(app)).map(|(_, census)| census).unwrap_or_default()
}

/// The findings of the last survey, if it is recent and there are many secrets.
///
/// # Errors
/// [`Refusal::NotLeader`], since only the leader has them; or a row cannot be read.
pub(super) fn findings(worker: &Worker) -> Result<Option<Findings>, Refusal> {
    let app = &worker.app;
    let secrets = worker.reader().scan(Table::Secrets, None, QUICK_SECRETS_MIN).map_err(storage)?.len();
    // A replica also answers while it cannot reach the leader.
    if secrets < QUICK_SECRETS_MIN || app.is_replica() {
        return Ok(None);
    }
    if !app.barrier.node().is_leader() {
        return Err(Refusal::NotLeader);
    }

    let progress = progress(app);
    if app.state::<Changes>().schedules.load(Ordering::SeqCst) {
        return Ok(None);
    }
    let oldest = app.barrier.effective_now().plus_seconds(-2 * SURVEY_INTERVAL_S);
    Ok(progress.findings.clone().filter(|findings| findings.started >= oldest))
}

/// Whether a change calls for a new survey. The last findings are then dropped.
fn take_change(app: &App) -> bool {
    let mut progress = progress(app);
    let is_changed = app.state::<Changes>().schedules.swap(false, Ordering::SeqCst);
    if is_changed {
        progress.findings = None;
    }
    is_changed
}

fn leading_term(app: &App) -> Option<u64> {
    app.barrier.node().settled_term().filter(|_| app.barrier.node().is_leader())
}

/// The time of a tenant's next survey.
pub(super) fn next_due(tenant: &TenantRows<'_>) -> Due {
    let has_census = tenant.app.is_some_and(|app| tenant_census(app, app.tenant().id()) != Census::default());
    let is_idle = !has_census && tenant.while_any(Table::Works, works::SCHEDULES)?.is_none();
    let (shortest_age_s, _) = age_limits(4);
    let first_deadline = tenant.created.plus_seconds(shortest_age_s);
    if is_idle && tenant.now < first_deadline {
        return Ok(Some(first_deadline));
    }

    Ok(Some(match tenant.app {
        Some(app) if app.state::<Changes>().schedules.load(Ordering::SeqCst) => tenant.now,
        // It stays in the past while a survey is under way.
        Some(app) => progress(app).next_at,
        None => tenant.every(if is_idle { IDLE_INTERVAL_S } else { SURVEY_INTERVAL_S }),
    }))
}

pub(super) async fn step(worker: &Worker) -> Result<(), Refusal> {
    let app = &worker.app;
    let now = worker.app.barrier.effective_now();
    let (running, next_at) = {
        let progress = progress(app);
        (progress.running.clone(), progress.next_at)
    };
    let (mut position, mut census) = match running {
        Some(running) => running,
        None if take_change(app) || now >= next_at => {
            // Stays due if this step fails.
            progress(app).next_at = now;
            if remove_orphans(worker).await? {
                return Ok(());
            }
            progress(app).new_findings = Some(Findings { started: now, secrets: Vec::new() });
            (walk::start(), Census::default())
        }
        None => return Ok(()),
    };

    let mut assessor = Assessor::new(worker)?;
    let mut examined = 0;
    assessor.is_survey = true;

    // A step that fails drops them, since its repetition would list secrets twice.
    let mut findings = progress(app).new_findings.take();

    // An external store is asked in the background only about secrets for which somebody has set a schedule.
    let is_surveyed = |mount: &Mount| mount.is_local() || rows::may_have_schedules(worker, mount.id);
    let chains = RefCell::new(Assessor::new(worker)?);
    let has_schedule = |mount: &Arc<Mount>, path: &str| -> Result<bool, Refusal> {
        Ok(chains.borrow_mut().chain(mount.id, path)?.iter().any(|loaded| loaded.schedule.acts_in(mount)))
    };

    let mut walk = Walk::fetching(worker, is_surveyed, "", &position, Fetching::of(&has_schedule))?;
    walk.ends_at_pause = progress(app).paused_since.is_none_or(|since| now < since.plus_seconds(PAUSE_S_MAX));
    while let Some(batch) = walk.next(BATCH).await? {
        examined += batch.cost();
        assessor.fetched.clone_from(&batch.fetched);
        let late = examine(worker, &mut assessor, &batch, &mut census).await?;
        if let Some(findings) = findings.as_mut().filter(|_| batch.mount.is_local()) {
            findings.secrets.extend(late);
        }
        findings = findings.filter(|findings| findings.secrets.len() <= FINDINGS_MAX);

        let Some(next) = batch.next else { break };
        position = next;
        progress(app).paused_since = None;
        if examined >= EXAMINED_MAX && !walk.is_paused() {
            census.given_up += walk.unexamined.mounts() as u64;
            progress(app).new_findings = findings;
            progress(app).running = Some((position, census));
            return Ok(());
        }
    }

    if walk.is_paused() {
        // A changed schedule does not wait for the store.
        let is_changed = app.state::<Changes>().schedules.load(Ordering::SeqCst);
        let mut own = progress(app);
        own.paused_since.get_or_insert(now);
        own.new_findings = findings;
        own.running = (!is_changed).then_some((position, census));
        return Ok(());
    }

    census.given_up += walk.unexamined.mounts() as u64;
    progress(app).findings = findings;
    finish(worker, census).await
}

async fn finish(worker: &Worker, mut census: Census) -> Result<(), Refusal> {
    roles::count(worker, &mut census).await?;
    let app = &worker.app;
    let is_watched = app.tenant().is_default()
        || census.late() > 0
        || rows::has_schedules(worker)?
        || !roles::mounts(worker)?.is_empty();
    let next_at =
        app.barrier.effective_now().plus_seconds(if is_watched { SURVEY_INTERVAL_S } else { IDLE_INTERVAL_S });

    if !app.tenant().is_default() {
        let term = app.barrier.node().settled_term();
        progress(app.default_tenant()).of_tenants.insert(app.tenant().id(), (term, census));
    }

    let mut own = progress(app);
    own.paused_since = None;
    (own.running, own.next_at, own.last) = (None, next_at, census);
    Ok(())
}

/// The audit record of a command that changes only the queue.
pub(super) fn audit(worker: &Worker) -> RefCell<AuditContext> {
    let mut audit = AuditContext::for_server(&worker.app.barrier);
    audit.set(EventKind::SysConfig, "", "");
    audit.object = Some("due times of rotations");
    RefCell::new(audit)
}

/// Returns the secrets that need attention.
async fn examine(
    worker: &Worker,
    assessor: &mut Assessor<'_>,
    batch: &Batch,
    census: &mut Census,
) -> Result<Vec<(Id, String)>, Refusal> {
    let mut late = Vec::new();
    let mut entries = Vec::new();
    for (path, record) in &batch.records {
        let parts = assessor.parts(None, &batch.mount, path, record)?;
        entries.extend(parts.iter().filter_map(|part| missing_entry(batch.mount.id, path, part)));

        let Some(secret) = parts.into_iter().reduce(Assessment::join) else { continue };
        if let Some(count) = census.overdue.get_mut(usize::from(secret.classification)) {
            *count += u64::from(secret.is_overdue);
        }
        if secret.needs_attention() {
            late.push((batch.mount.id, path.clone()));
        }
        census.given_up += u64::from(secret.is_given_up);
        census.skipped += u64::from(secret.is_missed);
        census.scheduled += u64::from(secret.is_scheduled());
    }

    if !entries.is_empty() {
        let put = |draft: &mut Draft<'_>| entries.iter().try_for_each(|entry| rows::put_entry(draft, entry));
        worker.write(&audit(worker), put).await?;
    }

    Ok(late)
}

/// The entry that a scheduled part of a secret needs, unless it has it.
fn missing_entry(mount: Id, path: &str, part: &Assessment) -> Option<Entry> {
    let due = part.due?;
    let revision = part.schedule.as_ref()?.schedule.revision;
    let is_placed =
        |entry: &Entry| (entry.due, entry.revision) == (due, revision) || matches!(entry.place, EntryState::Running(_));
    if part.entry.as_ref().is_some_and(is_placed) {
        return None;
    }

    let place = EntryState::Queued(part.next_start().unwrap_or(due));
    Some(Entry {
        mount,
        path: path.to_owned(),
        key: part.key.clone(),
        due,
        revision,
        place,
        attempt: part.attempt.clone(),
    })
}

/// Removes some schedules of removed mounts. Returns whether there were any.
async fn remove_orphans(worker: &Worker) -> Result<bool, Refusal> {
    let keys = rows::orphans(worker, 4 * BATCH)?;
    if !keys.is_empty() {
        let remove = |draft: &mut Draft<'_>| Ok(keys.iter().try_for_each(|key| draft.remove(Table::Works, key))?);
        worker.write(&audit(worker), remove).await?;
    }
    Ok(!keys.is_empty())
}

fn progress(app: &App) -> MutexGuard<'_, Progress> {
    app.state::<Survey>().0.lock()
}
