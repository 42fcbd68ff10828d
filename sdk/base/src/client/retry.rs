//! Retries of writes, made safe by an idempotency key.

use std::time::Duration;

use backon::{BlockingRetryable as _, ConstantBuilder};
use keyward_api::error::Code;
use keyward_model::{Id, OsEntropy};

use crate::time::pause;
use crate::{Error, Refusal};

/// Maximum retries of a write with an unknown outcome, and the delay between them. An election takes less time.
pub(super) const RETRIES_MAX: usize = 3;
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Calls `send` with a new idempotency key, and up to `retries` more times with the same key while the outcome is unknown.
/// `may_repeat` decides about failures after which the server could not say so.
pub(super) fn write<T>(
    retries: usize,
    may_repeat: impl Fn(&Error) -> bool,
    send: impl Fn(Option<&str>) -> Result<T, Error>,
) -> Result<T, Error> {
    let key = Id::random(&OsEntropy).to_uuid();
    let mut unknown = None;
    let result = (|| send(Some(&key)))
        .retry(ConstantBuilder::new().with_delay(RETRY_AFTER).with_max_times(retries))
        .sleep(pause)
        .when(|error| matches!(error, Error::Refused(refusal) if is_outcome_unknown(refusal)) || may_repeat(error))
        .notify(|error, _| unknown = Some(error.clone()))
        .call();
    match (result, unknown) {
        // A rejected retry does not prove that the first attempt failed: its success may be the cause.
        (Err(Error::Refused(refusal)), Some(unknown)) if !is_conclusive(&refusal) => Err(unknown),
        (Err(Error::Unreachable(_)), Some(unknown)) => Err(unknown),
        (Err(Error::Refused(refusal)), None) if retries > 0 && is_key_store_full(&refusal) => send(None),
        (result, _) => result,
    }
}

/// Returns whether Keyward accepted the write but does not know whether it was applied.
fn is_outcome_unknown(refusal: &Refusal) -> bool {
    refusal.is(Code::OUTCOME_UNKNOWN)
}

/// Returns whether Keyward rejected the write because it stores too many idempotency keys.
fn is_key_store_full(refusal: &Refusal) -> bool {
    refusal.is(Code::IDEMPOTENCY_LIMIT)
}

/// Returns whether the error is about the idempotency key: its write was already applied, or the key belongs to another
/// request.
fn is_conclusive(refusal: &Refusal) -> bool {
    refusal.status == 422 || refusal.is(Code::ALREADY_DONE)
}
