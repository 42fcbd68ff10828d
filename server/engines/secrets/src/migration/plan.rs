//! Dry run of a migration: estimates what would be copied, without changing anything.

use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use keyward_api::migration::MigrationPlan;
use keyward_core::error::Refusal;

use super::secret::requires_metadata_cas;
use super::settings;
use super::source::{Source, is_denied};
use super::walk::Names;
use crate::store::canonical;
use crate::store::traversal::Traversal;

/// Time limit for counting names. If it is exceeded, the count is reported as incomplete.
const COUNT_TIMEOUT: Duration = Duration::from_secs(20);
/// Number of names per batch.
const NAMES_PER_BATCH: usize = 1000;
/// Number of secrets per batch whose versions are sampled.
const SAMPLES_PER_BATCH: usize = 50;
/// Number of secrets sampled concurrently.
const SAMPLE_CONCURRENCY: usize = 16;
/// Maximum total number of sampled secrets.
const SAMPLED_MAX: usize = 500;
/// Maximum number of paths listed in the plan.
const LISTED_PATHS_MAX: usize = 100;

#[derive(Default)]
struct Sample {
    secrets: u64,
    versions: u64,
    bytes: u64,
    deleted: u64,
    own_settings: u64,
    no_metadata: bool,
    no_values: bool,
}

/// Counts the secrets and estimates the other figures from a sample.
///
/// # Errors
/// The store returns an error.
pub(super) async fn make(source: &Source<'_>) -> Result<MigrationPlan, Refusal> {
    let budget = source.worker.app.barrier.budget(COUNT_TIMEOUT);
    let mut walk = Traversal::new("", String::new());
    let mut secrets = 0;
    let mut sample = Sample::default();
    let mut unsupported = Vec::new();
    let complete = loop {
        let mut batch = Names::default();
        batch.fill(&mut walk, source, NAMES_PER_BATCH).await?;
        let names = batch.remote;
        if names.is_empty() {
            break true;
        }

        secrets += names.len() as u64;
        let room = LISTED_PATHS_MAX.saturating_sub(unsupported.len());
        unsupported.extend(names.iter().filter(|path| canonical(path).is_err()).take(room).cloned());

        if sample.secrets < SAMPLED_MAX as u64 {
            let stride = (names.len() / SAMPLES_PER_BATCH).max(1);
            let some = names.into_iter().step_by(stride).filter(|path| canonical(path).is_ok());
            let samples = some.map(async |path| sample_secret(source, &path).await);
            let samples: Vec<Sample> = stream::iter(samples).buffered(SAMPLE_CONCURRENCY).try_collect().await?;
            samples.into_iter().for_each(|one| sample.add(&one));
        }

        if budget.is_spent() {
            break false;
        }
    };

    let extrapolate = |count: u64| (count * secrets).checked_div(sample.secrets).unwrap_or(0);
    let (config, no_config) = match settings::read(source).await {
        Err(refusal) if is_denied(&refusal) => (None, true),
        config => (config?, false),
    };

    let values = if source.has_versions() { "read on `data/`" } else { "read on the secrets" };
    let mut lacking = Vec::new();
    if sample.no_metadata {
        lacking.push("read on `metadata/`");
    }
    if sample.no_values {
        lacking.push(values);
    }
    if no_config {
        lacking.push("read on `config`");
    }

    Ok(MigrationPlan {
        secrets,
        complete,
        sampled: sample.secrets,
        versions: extrapolate(sample.versions),
        bytes: extrapolate(sample.bytes),
        deleted_versions: extrapolate(sample.deleted),
        settings: config.map(settings::describe),
        own_settings: extrapolate(sample.own_settings),
        stay_behind: unsupported,
        lacking: lacking.into_iter().map(str::to_owned).collect(),
    })
}

async fn sample_secret(source: &Source<'_>, path: &str) -> Result<Sample, Refusal> {
    let mut sample = Sample { secrets: 1, ..Sample::default() };
    if !source.has_versions() {
        return match source.read_entry(path).await {
            Err(refusal) if is_denied(&refusal) => Ok(Sample { no_values: true, ..sample }),
            value => Ok(Sample { versions: 1, bytes: value?.map_or(0, |value| value.expose().len() as u64), ..sample }),
        };
    }

    let found = match source.metadata(path).await {
        Err(refusal) if is_denied(&refusal) => return Ok(Sample { no_metadata: true, ..sample }),
        found => found?,
    };
    let Some(found) = found else { return Ok(Sample::default()) };
    let has_retention = found.max_versions > 0 || found.delete_version_after != 0;
    sample.own_settings = u64::from(has_retention || found.cas_required || requires_metadata_cas(&found));

    let now = source.worker.app.barrier.effective_now();
    let deleted = |at: Option<keyward_model::Timestamp>| at.is_some_and(|at| at <= now);
    let undestroyed = found.versions.iter().filter(|version| !version.destroyed);
    sample.versions = found.versions.len() as u64;
    sample.deleted = undestroyed.filter(|v| deleted(v.deletion)).count() as u64;

    match source.read(path, found.current).await {
        Err(refusal) if is_denied(&refusal) => sample.no_values = true,
        value => sample.bytes = value?.map_or(0, |value| value.expose().len() as u64) * sample.versions,
    }

    Ok(sample)
}

impl Sample {
    fn add(&mut self, other: &Self) {
        self.secrets += other.secrets;
        self.versions += other.versions;
        self.bytes += other.bytes;
        self.deleted += other.deleted;
        self.own_settings += other.own_settings;
        self.no_metadata |= other.no_metadata;
        self.no_values |= other.no_values;
    }
}
