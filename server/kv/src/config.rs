//! Mount-wide KV v2 configuration.

use keyward_model::Timestamp;
use keyward_wire::fields::Params;
use serde::{Deserialize, Serialize};

use super::{Deletion, KvError, SecretRecord};

/// Number of versions retained if neither the mount nor the key sets a limit.
const VERSIONS_DEFAULT: u32 = 10;
/// The same once single variables were edited. Of these, the versions that hold the previous value of a variable are
/// erased last.
pub const EDITED_VERSIONS_DEFAULT: u32 = 64;

/// The `config` of a mount. New mounts start with the default.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct KvConfig {
    /// Number of versions retained per key; 0 means the default of 10.
    pub max_versions: u32,
    /// Whether every data write must include `cas`.
    pub cas_required: bool,
    /// Whether every metadata write must include `metadata_cas`.
    pub metadata_cas_required: bool,
    /// Seconds until a new version is deleted. 0 means never; -1 also overrides the keys' own settings.
    pub delete_version_after: i64,
}

/// The fields set by a request to `config`. Fields that are `None` are left unchanged.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct ConfigChange {
    /// See [`KvConfig::max_versions`].
    pub max_versions: Option<u32>,
    /// See [`KvConfig::cas_required`].
    pub cas_required: Option<bool>,
    /// See [`KvConfig::metadata_cas_required`].
    pub metadata_cas_required: Option<bool>,
    /// See [`KvConfig::delete_version_after`].
    pub delete_version_after: Option<i64>,
}

impl ConfigChange {
    /// Reads the parameters of a request.
    ///
    /// # Errors
    /// [`KvError::Field`], [`KvError::MaxVersionsRange`].
    pub fn from_params(params: &Params<'_>) -> Result<Self, KvError> {
        Ok(Self {
            max_versions: max_versions(params)?,
            cas_required: params.bool("cas_required")?,
            metadata_cas_required: params.bool("metadata_cas_required")?,
            delete_version_after: params.signed_duration("delete_version_after")?.map(|seconds| seconds.max(-1)),
        })
    }
}

impl From<keyward_api::kv::KvConfig> for KvConfig {
    fn from(config: keyward_api::kv::KvConfig) -> Self {
        let keyward_api::kv::KvConfig { max_versions, cas_required, metadata_cas_required, delete_version_after } =
            config;
        Self { max_versions, cas_required, metadata_cas_required, delete_version_after }
    }
}

impl KvConfig {
    /// Returns the config with `change` applied.
    #[must_use]
    pub fn with(self, change: ConfigChange) -> Self {
        Self {
            max_versions: change.max_versions.unwrap_or(self.max_versions),
            cas_required: change.cas_required.unwrap_or(self.cas_required),
            metadata_cas_required: change.metadata_cas_required.unwrap_or(self.metadata_cas_required),
            delete_version_after: change.delete_version_after.unwrap_or(self.delete_version_after),
        }
    }

    /// Returns how many versions of `record` are retained: the larger of the key's and the mount's limits, as in
    /// OpenBao (the key's limit does not take precedence).
    pub fn version_limit(&self, record: &SecretRecord) -> u64 {
        match self.max_versions.max(record.max_versions) {
            0 if record.log.has_edits => u64::from(EDITED_VERSIONS_DEFAULT),
            0 => u64::from(VERSIONS_DEFAULT),
            max => u64::from(max),
        }
    }

    /// Whether the versions of `record` that hold a previous value outlast later ones.
    pub(super) fn keeps_previous_values(&self, record: &SecretRecord) -> bool {
        record.log.has_edits && self.max_versions == 0 && record.max_versions == 0
    }

    /// Returns the scheduled deletion of a version of `record` written or undeleted at `now`: after the shorter of the
    /// mount's and the key's durations, where set, and never if the mount disables deletion.
    pub(super) fn deletion(&self, record: &SecretRecord, now: Timestamp) -> Deletion {
        if self.delete_version_after < 0 {
            return Deletion::None;
        }
        let set = [self.delete_version_after, record.delete_version_after].into_iter().filter(|seconds| *seconds > 0);
        set.min().map_or(Deletion::None, |seconds| Deletion::Due(now.plus_seconds(seconds)))
    }
}

/// Whether a secret may retain fewer versions once the `max_versions` of its mount or key goes from `before` to `after`,
/// whatever the other of the two is.
pub fn may_retain_fewer(before: u32, after: u32) -> bool {
    after < before || (before == 0 && (1..VERSIONS_DEFAULT).contains(&after))
}

/// Reads the `max_versions` parameter.
pub(super) fn max_versions(params: &Params<'_>) -> Result<Option<u32>, KvError> {
    let given = params.int("max_versions")?;
    given.map(|n| u32::try_from(n).map_err(|_| KvError::MaxVersionsRange(n))).transpose()
}

#[cfg(test)]
mod tests {
    use keyward_model::Id;

    use super::*;
    use keyward_wire::fields::Check;

    fn change(query: &str) -> Result<ConfigChange, KvError> {
        ConfigChange::from_params(&Params::from_query(query, Check::Handler))
    }

    #[test]
    fn omitted_fields_are_unchanged() {
        let all = change("max_versions=3&cas_required=true&delete_version_after=3h25m19s").unwrap();
        let config = KvConfig::default().with(all);
        let expected = KvConfig {
            max_versions: 3,
            cas_required: true,
            metadata_cas_required: false,
            delete_version_after: 12_319,
        };
        assert_eq!(config, expected);
        assert_eq!(config.with(ConfigChange::default()), config);
        let off = config.with(change("cas_required=0&delete_version_after=-90s").unwrap());
        assert_eq!((off.max_versions, off.cas_required, off.delete_version_after), (3, false, -1));
        assert_eq!(change("max_versions=-1"), Err(KvError::MaxVersionsRange(-1)));
        assert_eq!(change("max_versions=4294967296"), Err(KvError::MaxVersionsRange(4_294_967_296)));
        assert!(change("max_versions=4294967295").is_ok());
        assert_eq!(
            change("delete_version_after=later").unwrap_err().to_string(),
            "Field validation failed: error converting input for field \"delete_version_after\": time: invalid duration \"later\""
        );
    }

    #[test]
    fn larger_max_versions_and_shorter_lifetime_win() {
        for (mount, key, limit) in [(0, 0, 10), (3, 0, 3), (0, 3, 3), (5, 2, 5), (2, 5, 5)] {
            let config = KvConfig { max_versions: mount, ..KvConfig::default() };
            let mut record = SecretRecord::new(Id::ZERO, Timestamp(0));
            record.max_versions = key;
            assert_eq!(config.version_limit(&record), limit);
        }
        for (mount, key, after) in [(0, 0, None), (5, 0, Some(5)), (0, 7, Some(7)), (5, 7, Some(5)), (-1, 7, None)] {
            let config = KvConfig { delete_version_after: mount, ..KvConfig::default() };
            let mut record = SecretRecord::new(Id::ZERO, Timestamp(0));
            record.delete_version_after = key;
            let expected = after.map(|s| Timestamp(1).plus_seconds(s));
            assert_eq!(config.deletion(&record, Timestamp(1)).time(), expected);
        }
    }
}
