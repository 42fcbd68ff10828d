//! The settings of a tenant in a request.

use std::collections::BTreeMap;

use keyward_api::tenants::TenantChange;
use keyward_core::error::Refusal;
use keyward_state::tenant::directory::Settings;

/// Maximum size of all keys and values in a tenant's `custom_metadata`.
const TENANT_METADATA_BYTES_MAX: usize = 8192;
/// Maximum of a limit. The interval between two requests must be at least a nanosecond.
const LIMIT_MAX: u64 = 1_000_000_000;

/// The settings that a request names, with limits that are in range.
pub(super) struct Changes(TenantChange);

impl Changes {
    pub(super) fn check(given: TenantChange) -> Result<Self, Refusal> {
        if given.bytes_max.is_some_and(|limit| i64::try_from(limit).is_err()) {
            return Err(Refusal::malformed("`bytes_max` takes a number of bytes, or 0 for no limit"));
        }

        for (name, limit) in [
            ("rate_max", given.rate_max),
            ("secrets_max", given.secrets_max),
            ("policies_max", given.policies_max),
            ("tokens_max", given.tokens_max),
            ("mounts_max", given.mounts_max),
        ] {
            if limit > Some(LIMIT_MAX) {
                return Err(Refusal::malformed(format!(
                    "`{name}` takes a number up to {LIMIT_MAX}, or 0 for no limit"
                )));
            }
        }

        Ok(Self(given))
    }

    pub(super) fn of_metadata(custom_metadata: Option<BTreeMap<String, String>>) -> Self {
        Self(TenantChange { custom_metadata, ..TenantChange::default() })
    }

    /// Whether it sets a limit on bytes.
    pub(super) fn limits_bytes(&self) -> bool {
        self.0.bytes_max > Some(0)
    }

    pub(super) fn apply(&self, settings: &mut Settings) -> Result<(), Refusal> {
        let Self(given) = self;
        if let Some(metadata) = &given.custom_metadata {
            if metadata.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() > TENANT_METADATA_BYTES_MAX {
                let text = format!("`custom_metadata` may have at most {TENANT_METADATA_BYTES_MAX} bytes");
                return Err(Refusal::malformed(text));
            }
            settings.metadata.clone_from(metadata);
        }

        if let Some(limit) = given.bytes_max.filter(|limit| *limit > 0 || settings.bytes_max.is_some()) {
            settings.bytes_max = Some(limit);
        }

        for (limit, new) in [
            (&mut settings.rate_max, given.rate_max),
            (&mut settings.limits.secrets, given.secrets_max),
            (&mut settings.limits.policies, given.policies_max),
            (&mut settings.limits.tokens, given.tokens_max),
            (&mut settings.limits.mounts, given.mounts_max),
        ] {
            *limit = new.unwrap_or(*limit);
        }
        Ok(())
    }
}
