//! The gauges that come from a tenant's rows, and their sums over all tenants.
//!
//! A node keeps the last values of each tenant, so that a scrape does not load those in which nothing has happened.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;
use std::time::{Duration, Instant};

use keyward_core::error::Refusal;
use keyward_core::runtime::app::App;
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::MountTable;
use keyward_leases::status::Totals;
use keyward_model::{Id, Table, Timestamp};
use keyward_reports::CertificateCensus;
use keyward_state::error::storage;
use keyward_state::tenant::counts::Counts;
use keyward_state::tenant::directory::{self, Status};
use keyward_state::tenant::size::Size;
use parking_lot::Mutex;

use crate::sys::metrics::grants;

/// The time for which a request waits for new values. The measurement continues afterwards.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// The time for which tenants are measured at once, and the rest that follows. Requests on this thread wait meanwhile.
const TURN: Duration = Duration::from_millis(1);
/// Seconds after which values that change with time alone are measured again in a tenant that is not loaded.
const AGE_MAX_S: u64 = 60;
/// The use of a limit, in percent, from which a tenant counts as near it.
const NEAR_PERCENT: u64 = 90;
/// The lease backends that have series only while they have leases, or an engine of that type is mounted.
const OPTIONAL_BACKENDS: [&str; 3] = ["aws", "aws-iam", "pki"];

/// The values of one tenant, or of several: numbers are added, and of ages the greatest counts.
#[derive(Default)]
pub(crate) struct Gauges {
    pub(crate) leases: BTreeMap<String, Totals>,
    pub(crate) approvals: BTreeMap<&'static str, u64>,
    pub(crate) approvals_oldest_s: u64,
    pub(crate) emergencies_active: u64,
    pub(crate) emergencies_overdue: u64,
    pub(crate) channels: u64,
    pub(crate) notifications_queued: u64,
    pub(crate) notifications_oldest_s: u64,
    pub(crate) notifications_dropped: u64,
    pub(crate) has_certificates: bool,
    pub(crate) certificates: CertificateCensus,
    /// This and the following numbers leave out `default`.
    pub(crate) grants: u64,
    pub(crate) tenants: u64,
    pub(crate) suspended: u64,
    pub(crate) near_limit: u64,
}

#[derive(Default)]
struct Cache {
    values: Mutex<Values>,
    /// Held during a measurement.
    running: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Values {
    by_tenant: HashMap<Id, (Timestamp, Gauges)>,
    /// Whether every tenant is in `by_tenant`, in `failed`, or in the running measurement.
    is_listed: bool,
    failed: BTreeSet<Id>,
}

/// Measures the tenants whose values may have changed. `worker` is that of `default`.
pub(crate) async fn refresh(worker: &Worker) {
    if let Some(worker) = worker.handle() {
        let search = tokio::task::spawn_local(async move { crate::sys::deadlines::refresh(&worker).await });
        tokio::time::timeout(WAIT_MAX, search).await.ok();
    }

    if has_certificates(worker)
        && let Some(worker) = worker.handle()
    {
        let count = tokio::task::spawn_local(async move {
            if let Err(error) = CertificateCensus::take(&worker).await {
                tracing::warn!(%error, "the gauge of certificates keeps its last value");
            }
        });
        tokio::time::timeout(WAIT_MAX, count).await.ok();
    }

    let cache = worker.app.state::<Cache>();
    let has_work =
        !cache.values.lock().by_tenant.is_empty() || directory::has_tenants(worker.reader()).unwrap_or(false);
    if !has_work || worker.app.barrier.is_sealed() {
        return;
    }

    let Some(worker) = worker.handle() else { return };
    tokio::time::timeout(WAIT_MAX, tokio::task::spawn_local(measure_outdated(worker))).await.ok();
}

/// The present values of `default`, with the last ones of all other tenants.
pub(crate) fn total(worker: &Worker) -> Gauges {
    let mut total = Gauges::default();
    // If the node is sealed or the state unreadable, other metrics report it.
    total.read(worker).ok();
    if total.has_certificates {
        total.certificates = CertificateCensus::last(&worker.app);
    }
    for (_, gauges) in worker.app.state::<Cache>().values.lock().by_tenant.values() {
        total.add(gauges);
    }
    total
}

/// The subjects of alerts to which a tenant contributes; `None` if it is not measured yet.
pub(super) fn attention(app: &App, id: Id) -> Option<Vec<&'static str>> {
    let values = app.state::<Cache>().values.lock();
    if values.failed.contains(&id) {
        return None;
    }

    let (_, gauges) = values.by_tenant.get(&id)?;
    let subjects = [
        ("approvals", gauges.approvals_oldest_s),
        ("break_glass", gauges.emergencies_active + gauges.emergencies_overdue),
        ("certificates", gauges.certificates.issuers + gauges.certificates.leaves),
        ("hooks", app.loaded_tenant(id).map_or(0, |tenant| keyward_rotation::hooks::failing(&tenant))),
        ("leases", gauges.revoking()),
        ("limits", gauges.near_limit),
        ("notifications", gauges.notifications_queued + gauges.notifications_dropped),
        ("rotations", keyward_rotation::schedules::tenant_census(app, id).late()),
    ];
    Some(subjects.into_iter().filter(|(_, count)| *count > 0).map(|(name, _)| name).collect())
}

fn has_certificates(worker: &Worker) -> bool {
    worker.tables().is_ok_and(|tables| CertificateCensus::applies_to(&tables.mounts))
}

async fn measure_outdated(worker: Rc<Worker>) {
    let cache = worker.app.state::<Cache>();
    let Ok(_running) = tokio::time::timeout(WAIT_MAX, cache.running.lock()).await else { return };
    let outdated = cache.take_outdated(&worker);

    let mut began = Instant::now();
    for id in outdated {
        let measured = measure(&worker, id).await;
        cache.store(id, worker.app.barrier.now(), measured);
        if began.elapsed() >= TURN {
            tokio::time::sleep(TURN).await;
            began = Instant::now();
        }
    }
}

/// `None` if the tenant was deleted.
async fn measure(worker: &Worker, id: Id) -> Result<Option<Gauges>, Refusal> {
    let Some((mut gauges, has_features)) = measure_unloaded(worker, id)? else { return Ok(None) };
    if has_features && let Some(tenant) = worker.for_tenant_id(id)? {
        gauges.read(&tenant)?;
        if gauges.suspended > 0 {
            gauges.notifications_oldest_s = 0; // a suspension pauses them
        }
        let (first, after) = grants::count_page(&tenant, None)?;
        gauges.grants = first + grants::count_after(&tenant, after).await?;
        if gauges.has_certificates {
            gauges.certificates = CertificateCensus::take(&tenant).await?;
        }
    }

    Ok(Some(gauges))
}

/// The values for which the tenant need not be loaded, and whether it has rows that the others come from.
fn measure_unloaded(worker: &Worker, id: Id) -> Result<Option<(Gauges, bool)>, Refusal> {
    let cluster = worker.app.barrier.keyring()?;
    let Some(record) = directory::by_id(&cluster, worker.reader(), id)? else { return Ok(None) };
    let keys = record.keys(&cluster);
    let reader = worker.reader().with_scope(record.tenant.scope());

    let mut counts = Counts::load(&keys, &reader)?;
    let mut limits = record.settings.limits;
    let is_near = |used: u64, limit: u64| limit > 0 && used.saturating_mul(100) >= limit.saturating_mul(NEAR_PERCENT);
    let is_near_limit = is_near(Size::load(&keys, &reader)?.bytes(), record.settings.bytes_max.unwrap_or(0))
        || counts.named().into_iter().zip(limits.named()).any(|((_, used), (_, limit))| is_near(*used, *limit));

    let mut has_features = CertificateCensus::applies_to(&MountTable::load(&keys, &reader, &worker.app)?);
    for table in [Table::Works, Table::Leases, Table::Grants, Table::PolicySets] {
        has_features |= reader.has_child(table, &[]).map_err(storage)?;
    }

    let suspended = u64::from(record.settings.status == Status::Suspended);
    Ok(Some((Gauges { tenants: 1, suspended, near_limit: is_near_limit.into(), ..Gauges::default() }, has_features)))
}

impl Gauges {
    /// Reads all values that can be read, and returns the first error.
    fn read(&mut self, worker: &Worker) -> Result<(), Refusal> {
        let emergencies = keyward_break_glass::metrics::get(worker);
        self.emergencies_active = emergencies.active;
        self.emergencies_overdue = emergencies.overdue;
        let leases = keyward_leases::status::totals(worker).map(|totals| self.leases = totals);
        let is_mounted = |name: &str| {
            worker.tables().is_ok_and(|tables| tables.mounts.iter().any(|it| !it.is_auth() && it.type_name() == name))
        };
        self.leases.retain(|name, totals| {
            !OPTIONAL_BACKENDS.contains(&name.as_str()) || *totals != Totals::default() || is_mounted(name)
        });
        self.has_certificates = has_certificates(worker);

        let approvals = keyward_approvals::inbox::backlog(worker).map(|backlog| {
            self.approvals_oldest_s = backlog.oldest_s;
            self.approvals = backlog.pending.into_iter().collect();
        });

        for channel in keyward_notifications::status::channels(worker)? {
            self.channels += 1;
            self.notifications_queued += channel.queued;
            self.notifications_dropped += channel.dropped;
            self.notifications_oldest_s = self.notifications_oldest_s.max(channel.oldest_seconds);
        }

        leases.and(approvals)
    }

    fn add(&mut self, other: &Self) {
        // The failures in the totals of `default` are already those of all tenants.
        for (backend, totals) in &other.leases {
            let sum = self.leases.entry(backend.clone()).or_default();
            sum.active += totals.active;
            sum.revoking += totals.revoking;
            sum.oldest_s = sum.oldest_s.max(totals.oldest_s);
        }

        for (kind, count) in &other.approvals {
            *self.approvals.entry(*kind).or_default() += count;
        }

        self.approvals_oldest_s = self.approvals_oldest_s.max(other.approvals_oldest_s);
        self.emergencies_active += other.emergencies_active;
        self.emergencies_overdue += other.emergencies_overdue;
        self.channels += other.channels;
        self.notifications_queued += other.notifications_queued;
        self.notifications_oldest_s = self.notifications_oldest_s.max(other.notifications_oldest_s);
        self.notifications_dropped += other.notifications_dropped;
        self.has_certificates |= other.has_certificates;
        self.certificates.include(&other.certificates);
        self.grants += other.grants;
        self.tenants += other.tenants;
        self.suspended += other.suspended;
        self.near_limit += other.near_limit;
    }

    fn revoking(&self) -> u64 {
        self.leases.values().map(|totals| totals.revoking).sum()
    }

    fn changes_with_time(&self) -> bool {
        self.revoking() + self.approvals.values().sum::<u64>() + self.notifications_queued + self.grants > 0
    }
}

impl Cache {
    fn take_outdated(&self, worker: &Worker) -> BTreeSet<Id> {
        let app = &worker.app;
        let mut outdated = worker.app.take_unmeasured_tenants();
        let loaded: BTreeSet<_> = app.loaded_tenants().iter().map(|tenant| tenant.tenant().id()).collect();
        let now_s = app.barrier.now().seconds();
        let mut values = self.values.lock();
        if !values.is_listed
            && let Ok(ids) = directory::ids(worker.reader())
        {
            outdated.extend(ids.into_iter().chain(values.by_tenant.keys().copied()));
            values.is_listed = true;
        }

        outdated.extend(&values.failed);
        for (id, (at, gauges)) in &values.by_tenant {
            let is_old = loaded.contains(id) || now_s.abs_diff(at.seconds()) >= AGE_MAX_S;
            let is_census_due =
                gauges.certificates.next_at.is_some_and(|next| next.seconds() <= now_s || now_s < at.seconds());
            if is_census_due || (is_old && gauges.changes_with_time()) {
                outdated.insert(*id);
            }
        }

        outdated
    }

    fn store(&self, id: Id, now: Timestamp, measured: Result<Option<Gauges>, Refusal>) {
        let mut values = self.values.lock();
        let has_failed_before = values.failed.remove(&id);
        match measured {
            Ok(Some(gauges)) => drop(values.by_tenant.insert(id, (now, gauges))),
            Ok(None) => drop(values.by_tenant.remove(&id)),
            Err(error) => {
                if !has_failed_before {
                    tracing::warn!(tenant = %id.to_uuid(), %error, "the gauges of a tenant keep their last values");
                }
                values.failed.insert(id);
            }
        }
    }
}

impl NodeState for Cache {
    fn on_seal(&self) {
        *self.values.lock() = Values::default();
    }

    fn on_snapshot(&self) {
        self.values.lock().is_listed = false;
    }
}
