//! Dry run of a migration: estimates what would be copied, without changing anything.

use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use keyward_core::error::Refusal;
use keyward_providers::Fault;
use serde_json::{Value, json};

use super::source::Source;
use super::walk::Walk;
use crate::store::canonical;

/// Time limit for counting names. If it is exceeded, the count is reported as incomplete.
const COUNTED_FOR: Duration = Duration::from_secs(20);
/// Number of names per batch.
const NAMES_AT_ONCE: usize = 1000;
/// Number of secrets per batch whose versions are sampled.
const SAMPLED: usize = 50;
/// Number of secrets sampled concurrently.
const SAMPLED_AT_ONCE: usize = 16;
/// Maximum total number of sampled secrets.
const SAMPLED_MAX: usize = 500;
/// Maximum number of paths listed in the plan.
const NAMED_MAX: usize = 100;

#[derive(Default)]
struct Sample {
    secrets: u64,
    versions: u64,
    bytes: u64,
    deleted: u64,
    no_metadata: bool,
    no_values: bool,
}

/// Counts the secrets and estimates the other figures from a sample.
///
/// # Errors
/// The store returns an error.
pub(super) async fn make(source: &Source<'_>) -> Result<Value, Refusal> {
    let began = Instant::now();
    let mut walk = Walk::from(source, "").await?;
    let (mut secrets, mut sample, mut stay) = (0, Sample::default(), Vec::new());
    let complete = loop {
        let names = walk.some(source, NAMES_AT_ONCE).await?.there;
        if names.is_empty() {
            break true;
        }
        secrets += names.len() as u64;
        stay.extend(
            names.iter().filter(|path| canonical(path).is_err()).take(NAMED_MAX - stay.len().min(NAMED_MAX)).cloned(),
        );
        if sample.secrets < SAMPLED_MAX as u64 {
            let apart = (names.len() / SAMPLED).max(1);
            let some = names.into_iter().step_by(apart).filter(|path| canonical(path).is_ok());
            let looks = some.map(async |path| look(source, &path).await);
            let looks: Vec<Sample> = stream::iter(looks).buffered(SAMPLED_AT_ONCE).try_collect().await?;
            looks.into_iter().for_each(|one| sample.add(&one));
        }
        if began.elapsed() > COUNTED_FOR {
            break false;
        }
    };
    let of_all = |count: u64| (count * secrets).checked_div(sample.secrets).unwrap_or(0);
    let mut lacking = Vec::new();
    for (lacks, what) in [(sample.no_metadata, "read on `metadata/`"), (sample.no_values, "read on `data/`")] {
        lacking.extend(lacks.then_some(what));
    }
    Ok(json!({
        "secrets": secrets,
        "complete": complete,
        "versions": of_all(sample.versions),
        "bytes": of_all(sample.bytes),
        "deleted_versions": of_all(sample.deleted),
        "sampled": sample.secrets,
        "stay_behind": stay,
        "lacking": lacking,
    }))
}

async fn look(source: &Source<'_>, path: &str) -> Result<Sample, Refusal> {
    let mut sample = Sample { secrets: 1, ..Sample::default() };
    let found = match source.metadata(path).await {
        Err(refusal) if is_forbidden(&refusal) => return Ok(Sample { no_metadata: true, ..sample }),
        found => found?,
    };
    let Some(found) = found else { return Ok(Sample::default()) };
    let now = source.worker.app.barrier.judged_at();
    let deleted = |at: Option<keyward_model::Timestamp>| at.is_some_and(|at| at <= now);
    let kept = found.versions.iter().filter(|version| !version.destroyed);
    (sample.versions, sample.deleted) =
        (found.versions.len() as u64, kept.filter(|v| deleted(v.deletion)).count() as u64);
    match source.read(path, found.current).await {
        Err(refusal) if is_forbidden(&refusal) => sample.no_values = true,
        value => sample.bytes = value?.map_or(0, |value| value.expose().len() as u64) * sample.versions,
    }
    Ok(sample)
}

fn is_forbidden(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::Store(fault) if matches!(**fault, Fault::Forbidden(_)))
}

impl Sample {
    fn add(&mut self, other: &Self) {
        self.secrets += other.secrets;
        self.versions += other.versions;
        self.bytes += other.bytes;
        self.deleted += other.deleted;
        self.no_metadata |= other.no_metadata;
        self.no_values |= other.no_values;
    }
}
