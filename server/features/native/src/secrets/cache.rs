//! The member `cache` of a read: the longest times for which a client may keep the value.
//!
//! For `ttl_seconds` a client serves the value without asking, and for `max_stale_seconds` more if the server cannot be
//! reached. `Bounds` has the limits that the secret sets. `for_caller` shortens them wherever the right to read could
//! end without an event that tells the client.

use std::io::Write as _;

use keyward_cedar::{Action, Dependencies};
use keyward_core::authorization::secret::VersionSelector;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::request::access::AccessRequest;
use keyward_core::request::staleness::NEVER_STALE_FROM;
use keyward_kv::{SecretRecord, Status, Version};
use keyward_model::Timestamp;
use keyward_secrets::store::{CACHE_MAX_STALE_LABEL, CACHE_TTL_LABEL, Readable};
use keyward_wire::json::Raw;
use serde::Serialize;

/// The longest time for which a client serves a value without asking again, in seconds.
const CACHE_TTL_S_MAX: u64 = 60;
/// The same under a remote decision point. An agent takes the full time to mean that events replace its polls.
const REMOTE_TTL_S_MAX: u64 = CACHE_TTL_S_MAX - 1;
/// The longest further time for which it serves the value in an outage, in seconds: longer than any outage.
const CACHE_STALE_S_MAX: u64 = 365 * 86_400;
/// The TTL if the decision may change with time alone. The moment at which it does is not known.
const TIME_DEPENDENT_TTL_S: u64 = 5;

/// The guidance for one response.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub(crate) struct Guidance {
    ttl_seconds: u64,
    max_stale_seconds: u64,
}

/// The bounds that follow from a secret, whoever reads it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    guidance: Guidance,
    /// The time at which the version stops being readable.
    end: Option<Timestamp>,
}

impl Bounds {
    /// The bounds of a secret without labels, classification and expiry.
    pub(crate) const DEFAULT: Self = Self { guidance: Guidance::LONGEST, end: None };

    /// The bounds of a version that this server stores.
    pub(crate) fn of_version(record: &SecretRecord, version: &Version) -> Self {
        let mut guidance = Guidance::of_labels(|name| Some(seconds(record.custom_metadata.get(name)?)));
        if record.attributes.classification >= NEVER_STALE_FROM {
            guidance.max_stale_seconds = 0;
        }
        let disabled = if version.status == Status::Previous { version.disable_after } else { None };
        Self { guidance, end: earlier(version.deletion.time(), disabled) }
    }

    /// The bounds of a version in an external store. `metadata` is the store's JSON object about it.
    pub(super) fn of_external(metadata: Option<&str>, end: Option<Timestamp>) -> Self {
        let labels = metadata.and_then(|metadata| Raw::trusted(metadata).get("custom_metadata"));
        let label = |name: &str| Some(labels?.get(name)?.string().map_or(0, |text| seconds(&text)));
        Self { guidance: Guidance::of_labels(label), end }
    }

    /// The time until which a value that is read at `now` may be used during an outage.
    pub(crate) fn outage_end(self, now: Timestamp) -> Timestamp {
        let stale_s = i64::try_from(self.guidance.max_stale_seconds).unwrap_or(0);
        now.plus_seconds(stale_s).min(self.end.unwrap_or(Timestamp::MAX))
    }

    /// Returns the guidance for the caller, who has been permitted to read the secret at `path` of the request's mount.
    /// `has_key_or_purpose` tells whether the read names either.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub(crate) fn for_caller(
        self,
        context: &Context<'_>,
        path: &str,
        version: &VersionSelector,
        has_key_or_purpose: bool,
    ) -> Result<Guidance, Refusal> {
        // A grant counts its uses, and `audit_full` demands a record of each read.
        if context.grant().is_some() || context.audit().borrow().is_full_audit {
            return Ok(Guidance::NEVER);
        }

        // No event tells that the remote decision point has changed its policies, so it sets the times.
        let mut guidance = self.guidance;
        if context.worker.needs_remote_permit() {
            let permitted = context.request.consultation().cache_times();
            guidance.ttl_seconds = guidance.ttl_seconds.min(permitted.ttl_s).min(REMOTE_TTL_S_MAX);
            guidance.max_stale_seconds = guidance.max_stale_seconds.min(permitted.max_stale_s);
            if guidance == Guidance::NEVER {
                return Ok(guidance);
            }
        }

        let rights = context.rights()?;
        // Only rules see a key or a purpose. The right to the plain read always comes with events.
        let has_key_or_purpose = has_key_or_purpose || context.request.purpose_header().is_some();
        let is_plain =
            *version == VersionSelector::Current && !(has_key_or_purpose && rights.rule_evaluator().is_some());
        if !is_plain && !Readable::new(context.authorizer()?, context.mount()?, path).has_events_for(version)? {
            return Ok(Guidance::NEVER);
        }
        if let Some(evaluator) = rights.rule_evaluator() {
            let question = AccessRequest::for_secret(context.mount()?, path, Action::Read);
            let changing = Dependencies::TIME.or(Dependencies::MFA_AGE).or(Dependencies::TICKET);
            if evaluator.dependencies(&question)?.intersects(changing) {
                guidance =
                    Guidance { ttl_seconds: guidance.ttl_seconds.min(TIME_DEPENDENT_TTL_S), max_stale_seconds: 0 };
            }
        }
        let Some(end) = earlier(self.end, rights.policies().valid_until()) else { return Ok(guidance) };
        let left = Timestamp(end.0.saturating_sub(context.worker.app.barrier.effective_now().0));
        Ok(guidance.within(u64::try_from(left.seconds()).unwrap_or(0)))
    }
}

impl Guidance {
    /// The value must not be cached.
    pub(super) const NEVER: Self = Self { ttl_seconds: 0, max_stale_seconds: 0 };
    const LONGEST: Self = Self { ttl_seconds: CACHE_TTL_S_MAX, max_stale_seconds: CACHE_STALE_S_MAX };

    fn of_labels(label: impl Fn(&str) -> Option<u64>) -> Self {
        let bound = |name: &str, longest: u64| label(name).map_or(longest, |seconds| seconds.min(longest));
        Self {
            ttl_seconds: bound(CACHE_TTL_LABEL, CACHE_TTL_S_MAX),
            max_stale_seconds: bound(CACHE_MAX_STALE_LABEL, CACHE_STALE_S_MAX),
        }
    }

    /// Shortens both times, so that they and a client's jitter of a quarter of the TTL take at most `left_s` seconds.
    fn within(self, left_s: u64) -> Self {
        let ttl_seconds = self.ttl_seconds.min(left_s.saturating_mul(4) / 5);
        let rest = left_s.saturating_sub(ttl_seconds + ttl_seconds.div_ceil(4));
        Self { ttl_seconds, max_stale_seconds: self.max_stale_seconds.min(rest) }
    }

    /// Appends it as a JSON object.
    pub(super) fn write(self, out: &mut Vec<u8>) {
        let Self { ttl_seconds, max_stale_seconds } = self;
        // Writing to a `Vec` cannot fail.
        drop(write!(out, "{{\"ttl_seconds\":{ttl_seconds},\"max_stale_seconds\":{max_stale_seconds}}}"));
    }
}

/// Reads a label. Its author wanted a shorter time, so anything but a whole number counts as 0.
fn seconds(label: &str) -> u64 {
    if label.is_empty() || !label.bytes().all(|byte| byte.is_ascii_digit()) {
        0
    } else {
        label.parse().unwrap_or(u64::MAX)
    }
}

fn earlier(one: Option<Timestamp>, other: Option<Timestamp>) -> Option<Timestamp> {
    one.into_iter().chain(other).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_copy_outlives_its_version() {
        for longest in [Guidance::LONGEST, Guidance { ttl_seconds: 7, max_stale_seconds: 30 }, Guidance::NEVER] {
            for left in 0..1000 {
                let Guidance { ttl_seconds: ttl, max_stale_seconds: stale } = longest.within(left);
                assert!(5 * ttl + 4 * stale <= 4 * left, "{left}");
                assert!(ttl <= longest.ttl_seconds && stale <= longest.max_stale_seconds, "{left}");
            }
            assert_eq!([longest.within(CACHE_STALE_S_MAX + 75), longest.within(u64::MAX)], [longest; 2]);
        }
    }

    #[test]
    fn labels_of_an_external_store_count() {
        for (metadata, ttl_seconds, max_stale_seconds) in [
            (r#"{"custom_metadata":{"cache_ttl_seconds":"5"}}"#, 5, CACHE_STALE_S_MAX),
            (r#"{"custom_metadata": {"cache_max_stale_seconds":7}}"#, 60, 0),
            (r#"{"custom_metadata":null}"#, 60, CACHE_STALE_S_MAX),
            ("{}", 60, CACHE_STALE_S_MAX),
        ] {
            let found = Bounds::of_external(Some(metadata), None).guidance;
            assert_eq!(found, Guidance { ttl_seconds, max_stale_seconds }, "{metadata}");
        }
    }
}
