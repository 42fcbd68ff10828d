//! Retries of writes, made safe by an idempotency key.

use std::time::Duration;

use backon::{BlockingRetryable as _, ConstantBuilder};
use keyward_model::{Id, OsEntropy};

use crate::time::pause;
use crate::{Error, Refusal};

/// How often a write with an unknown outcome is retried, and after which delay: an election takes less.
pub(super) const RETRIES_MAX: usize = 3;
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Calls `send` with a new idempotency key, and up to `retries` more times with the same key while the outcome is unknown.
pub(super) fn write<T>(retries: usize, send: impl Fn(Option<&str>) -> Result<T, Error>) -> Result<T, Error> {
    let (key, mut unknown) = (Id::random(&OsEntropy).to_uuid(), None);
    let result = (|| send(Some(&key)))
        .retry(ConstantBuilder::new().with_delay(RETRY_AFTER).with_max_times(retries))
        .sleep(pause)
        .when(|error| matches!(error, Error::Refused(refusal) if is_outcome_unknown(refusal)))
        .notify(|error, _| unknown = Some(error.clone()))
        .call();
    match (result, unknown) {
        // A rejected retry does not prove that the first attempt failed: its success may be the cause.
        (Err(Error::Refused(refusal)), Some(unknown)) if !settles(&refusal) => Err(unknown),
        (Err(Error::Refused(refusal)), None) if retries > 0 && is_full_of_ids(&refusal) => send(None),
        (result, _) => result,
    }
}

/// Whether a server of ours says that it took a write and does not know whether it was done.
fn is_outcome_unknown(refusal: &Refusal) -> bool {
    refusal.status == 503 && refusal.errors.iter().any(|text| text.starts_with("it is not known whether this was done"))
}

/// Whether a server of ours says that it did nothing, since it remembers too many writes with an id.
fn is_full_of_ids(refusal: &Refusal) -> bool {
    let text = "too many writes with an Idempotency-Key are remembered";
    refusal.status == 503 && refusal.errors.iter().any(|error| error.starts_with(text))
}

/// Whether a refusal is about the id: that what it stands for was done, or that it stands for something else.
fn settles(refusal: &Refusal) -> bool {
    let done = || refusal.errors.iter().any(|text| text.contains("taken before"));
    refusal.status == 422 || (refusal.status == 409 && done())
}
