//! The messages of [hooks](crate::routes::hooks). Notification channels share those about keys and tests.

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::Hidden;

/// A new hook, or the settings of one that change.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct HookRequest {
    /// The receiver's URL, which the server's `rotation.hook_destinations` must allow. A new hook needs it.
    pub url: Option<String>,
    /// The secrets that may use it: paths with their mount, or prefixes that end with `*`. A new hook needs them.
    pub secrets: Option<Vec<String>>,
    /// PEM certificates that are trusted instead of the system's. An empty text removes them.
    pub ca_cert: Option<String>,
    /// The signing key of a new hook. By default it is generated.
    #[cfg_attr(test, schema(value_type = Option<String>, format = Password))]
    pub signing_key: Option<Hidden>,
}

/// A receiver of the calls of rotations.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Hook {
    /// The signing key, only in the response that creates or replaces it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<String>, format = Password, nullable = false))]
    pub signing_key: Option<Hidden>,
    /// Its name.
    pub name: String,
    /// The receiver's URL.
    pub url: String,
    /// PEM certificates that are trusted instead of the system's.
    pub ca_cert: Option<String>,
    /// The secrets that may use it. A path that ends with `*` is a prefix.
    pub secrets: Vec<String>,
    /// The time until which a replaced key signs as well.
    #[cfg_attr(test, schema(format = DateTime))]
    pub previous_key_until: Option<String>,
    /// The cause, if the last call failed.
    pub last_error: Option<String>,
}

/// The replacement of the signing key of a hook or channel.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct SigningKeyRequest {
    /// The new key. By default it is generated.
    #[cfg_attr(test, schema(value_type = Option<String>, format = Password))]
    pub signing_key: Option<Hidden>,
    /// The time for which earlier keys still sign, such as `1h`; by default 7 days.
    pub overlap: Option<String>,
}

/// The result of a test call to a hook or channel.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct WebhookTest {
    /// Whether the receiver accepted it.
    pub ok: bool,
    /// The HTTP status with which it did.
    pub status: Option<u16>,
    /// The cause of a failure.
    pub error: Option<String>,
}

impl From<Result<u16, String>> for WebhookTest {
    fn from(result: Result<u16, String>) -> Self {
        match result {
            Ok(status) => Self { ok: true, status: Some(status), error: None },
            Err(error) => Self { ok: false, status: None, error: Some(error) },
        }
    }
}
