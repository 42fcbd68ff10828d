//! Parses a [`Report`].

use keyward_api::sdk::{HOLDS_MAX, Report};
use keyward_core::error::Refusal;
use keyward_core::request::input::invalid;
use keyward_model::SecretUri;
use keyward_model::secret_uri::Form;
use keyward_usage::holders::Counters;

/// Longest name of a library with its version.
const CLIENT_BYTES_MAX: usize = 64;

const INVALID_INSTANCE: &str = "`instance` must be 32 hexadecimal digits";
const INVALID_CLIENT: &str = "`client` must be 1 to 64 printable ASCII characters without a space, like python/0.14.0";
const INVALID_HOLDS: &str = "`holds` must be a list of at most 2000 objects with `uri` and the number of a `version`";

/// A well-formed report.
pub(super) struct Input {
    pub(super) instance: u128,
    pub(super) sequence: u64,
    pub(super) client: Box<str>,
    pub(super) versions: Vec<(String, u32)>,
    pub(super) counts: Counters,
}

pub(super) fn parse(report: Report) -> Result<Input, Refusal> {
    let Report { instance, sequence, client, holds, stale_serves, refresh_failures } = report;
    if instance.len() != 32 || !instance.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(invalid(INVALID_INSTANCE));
    }
    if !(1..=CLIENT_BYTES_MAX).contains(&client.len()) || !client.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(invalid(INVALID_CLIENT));
    }
    if holds.len() > HOLDS_MAX {
        return Err(invalid(INVALID_HOLDS));
    }

    let versions = holds.into_iter().map(|held| Some((held.uri, u32::try_from(held.version).ok()?)));
    Ok(Input {
        instance: u128::from_str_radix(&instance, 16).map_err(|_| invalid(INVALID_INSTANCE))?,
        sequence,
        client: client.into(),
        versions: versions.collect::<Option<_>>().ok_or_else(|| invalid(INVALID_HOLDS))?,
        counts: Counters { stale_serves, refresh_failures },
    })
}

/// Parses the `uri` of a held version.
pub(super) fn uri(text: &str) -> Result<SecretUri, Refusal> {
    let uri = SecretUri::parse(text, Form::Secret)?;
    if uri.key().is_some() || uri.selector().is_some() {
        return Err(invalid("a `uri` in `holds` must name a secret, without key and version"));
    }
    Ok(uri)
}
