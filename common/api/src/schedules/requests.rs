//! The requests about schedules.

use serde::{Deserialize, Deserializer, Serialize};
use serde_with::skip_serializing_none;

use super::{Period, Settings};
use crate::Nullable;
use crate::outcome::Accepted;
use crate::rotations::{Canary, Generator, Hooks, Strategy};

/// Declares a request with the members of [`Settings`]. Unlike those, it tells a member that is left out, which a merge
/// keeps, from one that has its default.
macro_rules! change {
    ($(#[$attribute:meta])* pub struct $name:ident { $($own:tt)* }) => {
        #[skip_serializing_none]
        #[derive(Debug, Default, Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        #[cfg_attr(test, derive(utoipa::ToSchema))]
        $(#[$attribute])*
        pub struct $name {
            $($own)*
            /// Only shows what it would do.
            #[serde(skip_serializing_if = "std::ops::Not::not")]
            pub preview: bool,
            /// Changes only the given members, and adds `blackouts` to the stored ones. Otherwise all settings are
            /// replaced.
            #[serde(skip_serializing_if = "std::ops::Not::not")]
            pub merge: bool,
            /// Accepts the `losses`, for which the request is otherwise refused.
            #[serde(skip_serializing_if = "Accepted::is_none")]
            pub force: Accepted,
            /// Rotates when the oldest of `keys` has this age.
            pub interval: Option<String>,
            /// Rotates at these times: five fields, in UTC unless they follow a zone like `CRON_TZ=Europe/Berlin`.
            pub cron: Option<String>,
            /// Rotations start only in this period.
            pub window: Option<Period>,
            /// No rotation starts in these periods.
            #[serde(skip_serializing_if = "Vec::is_empty")]
            pub blackouts: Vec<Period>,
            /// Spreads the rotations over this duration.
            pub jitter: Option<String>,
            /// Starts nothing, not even by the schedule of an enclosing folder.
            #[serde(deserialize_with = "not_null")]
            pub paused: Option<bool>,
            /// Replaces the maximum age of the classification, if it is shorter.
            pub max_age: Option<String>,
            /// Lets `max_age` be longer. Needs `sudo`.
            #[serde(skip_serializing_if = "std::ops::Not::not")]
            pub loosen: bool,
            /// For one key: the day (UTC) or the time (RFC 3339) at which its issuer ends it. It is overdue from 14
            /// days before. With `merge`, null removes it.
            #[serde(skip_serializing_if = "Nullable::is_absent")]
            #[cfg_attr(test, schema(value_type = Option<String>))]
            pub expires: Nullable<String>,
            /// Promotes as soon as the canary allows it. Needs the right to promote. Default: true.
            pub auto_promote: Option<bool>,
            /// The keys to change. A secret with one key needs none.
            #[serde(skip_serializing_if = "Vec::is_empty")]
            pub keys: Vec<String>,
            /// The generator of the values.
            pub generator: Option<Generator>,
            /// The strategy of its rotations.
            pub strategy: Option<Strategy>,
            /// Serves the new version under the alias `next` before it is promoted.
            #[cfg_attr(test, schema(value_type = Option<Canary>))]
            pub canary: Option<CanaryChange>,
            /// The names of hooks. By default those of the key's last rotation; `{}` calls none.
            pub hooks: Option<Hooks>,
            /// How long the old version stays readable after the promotion, at least; by default a day.
            #[cfg_attr(test, schema(maximum = 4294967295_u32))]
            pub overlap_seconds: Option<u32>,
            /// How long after the promotion a rollback is accepted. If it is given, the overlap lasts at least as long.
            #[cfg_attr(test, schema(maximum = 4294967295_u32))]
            pub rollback_seconds: Option<u32>,
            /// Destroys the old version this long after the completion. Needs the right to destroy.
            #[cfg_attr(test, schema(maximum = 4294967295_u32))]
            pub destroy_after_seconds: Option<u32>,
        }

        impl $name {
            /// The settings, with defaults for the members that are left out.
            pub fn into_settings(self) -> Settings {
                Settings {
                    interval: self.interval,
                    cron: self.cron,
                    window: self.window,
                    blackouts: self.blackouts,
                    jitter: self.jitter,
                    paused: self.paused.unwrap_or(false),
                    max_age: self.max_age,
                    loosen: self.loosen,
                    expires: self.expires.get().cloned(),
                    auto_promote: self.auto_promote,
                    keys: self.keys,
                    generator: self.generator,
                    strategy: self.strategy,
                    canary: self.canary.map(Canary::from),
                    hooks: self.hooks,
                    overlap_seconds: self.overlap_seconds,
                    rollback_seconds: self.rollback_seconds,
                    destroy_after_seconds: self.destroy_after_seconds,
                }
            }
        }
    };
}

change! {
    /// A schedule and its place. Durations are like `30d`, `12h` or `P30D`.
    pub struct ScheduleRequest {
        /// The URI of a secret, of one `#key`, or of a folder with a trailing slash.
        #[cfg_attr(test, schema(required = true))]
        pub uri: String,
    }
}

change! {
    /// The schedule of a secret. Durations are like `30d`, `12h` or `P30D`.
    pub struct SecretScheduleRequest {}
}

/// The given members of a [`Canary`].
#[skip_serializing_none]
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CanaryChange {
    /// See [`Canary::enabled`].
    #[serde(deserialize_with = "not_null")]
    pub enabled: Option<bool>,
    /// See [`Canary::min_seconds`].
    #[serde(deserialize_with = "not_null")]
    pub min_seconds: Option<u32>,
    /// See [`Canary::max_error_rate`].
    #[serde(deserialize_with = "not_null")]
    pub max_error_rate: Option<f64>,
    /// See [`Canary::reports_required`].
    #[serde(deserialize_with = "not_null")]
    pub reports_required: Option<u32>,
}

impl From<CanaryChange> for Canary {
    fn from(given: CanaryChange) -> Self {
        let usual = Self::default();
        Self {
            enabled: given.enabled.unwrap_or(usual.enabled),
            min_seconds: given.min_seconds.unwrap_or(usual.min_seconds),
            max_error_rate: given.max_error_rate.unwrap_or(usual.max_error_rate),
            reports_required: given.reports_required.unwrap_or(usual.reports_required),
        }
    }
}

/// The query that names one schedule.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ScheduleAddress {
    /// The URI of a secret, of one `#key`, or of a folder with a trailing slash.
    pub uri: String,
}

/// The query of the list of schedules.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ScheduleQuery {
    /// The URI of a folder, with a trailing slash.
    pub prefix: Option<String>,
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// The most entries on a page.
    #[cfg_attr(test, schema(minimum = 1, maximum = 1000, format = Int32))]
    pub limit: Option<usize>,
}

/// The query of the overdue report.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct OverdueQuery {
    /// The URI of a folder, with a trailing slash.
    pub prefix: Option<String>,
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// The most entries on a page.
    #[cfg_attr(test, schema(minimum = 1, maximum = 1000, format = Int32))]
    pub limit: Option<usize>,
    /// Only those of this team.
    pub owner: Option<String>,
    /// With 2,000 secrets or more, a first page without `prefix` may examine only those that a recent survey found late.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub quick: bool,
}

/// Refuses null, so that a missing variable in a script cannot end a pause or drop a condition.
fn not_null<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{Null, parse_text};

    #[test]
    fn a_change_sends_only_the_given_members() {
        let request = SecretScheduleRequest {
            paused: Some(false),
            expires: None.into(),
            canary: Some(CanaryChange { min_seconds: Some(5), ..CanaryChange::default() }),
            ..SecretScheduleRequest::default()
        };
        assert_eq!(json!(request), json!({ "paused": false, "expires": null, "canary": { "min_seconds": 5 } }));
        assert_eq!(request.into_settings().canary, Some(Canary { min_seconds: 5, ..Canary::default() }));
    }

    #[test]
    fn null_ends_no_pause_and_no_canary() {
        for text in [r#"{"paused": null}"#, r#"{"canary": {"enabled": null}}"#] {
            assert!(parse_text::<SecretScheduleRequest>(text, Null::OnlyInOption).is_err(), "{text}");
        }
    }
}
