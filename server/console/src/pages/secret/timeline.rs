//! The versions of a secret, with their aliases and states.

use std::collections::BTreeMap;

use keyward_api::kv::SecretMetadata;
use keyward_api::secrets::VersionMetadata;
use keyward_model::{OrderBy as _, Timestamp};
use serde_json::Value;

use crate::view::Time;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Current,
    /// Written, but never current.
    Staged,
    Earlier,
    Disabled,
    Deleted,
    Expired,
    Destroyed,
}

impl State {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Current => "current",
            Self::Staged => "staged",
            Self::Earlier => "earlier",
            Self::Disabled => "disabled",
            Self::Deleted => "deleted",
            Self::Expired => "expired",
            Self::Destroyed => "destroyed",
        }
    }

    pub(super) const fn is_readable(self) -> bool {
        matches!(self, Self::Current | Self::Staged | Self::Earlier)
    }
}

/// One version.
pub(super) struct Entry {
    pub(super) number: u64,
    pub(super) state: State,
    /// The aliases that point to it, with `current` first.
    pub(super) aliases: Vec<String>,
    pub(super) written: Time,
    pub(super) author: Option<String>,
    pub(super) deleted_by: Option<String>,
    /// When a readable version will be deleted.
    pub(super) ends: Option<Time>,
}

impl Entry {
    pub(super) fn has_alias(&self, name: &str) -> bool {
        self.aliases.iter().any(|alias| alias == name)
    }
}

/// Joins Vault's metadata with the aliases and the native list of versions, which may be empty. The newest is first.
pub(super) fn entries(
    metadata: &Value,
    aliases: &BTreeMap<String, u64>,
    native: &[VersionMetadata],
    now: Timestamp,
) -> Result<Vec<Entry>, keyward_api::ParseError> {
    let current = metadata["current_version"].as_u64();
    let native: BTreeMap<_, _> = native.iter().map(|one| (one.version, one)).collect();
    let has_passed = |time: &str| Timestamp::parse_expiry(time).is_some_and(|time| time <= now);
    let SecretMetadata { versions } = keyward_api::parse(metadata)?;
    let entries = versions.into_iter().filter_map(|(number, version)| {
        let number: u64 = number.parse().ok()?;
        let detail = native.get(&number);
        let has_expired = detail.and_then(|one| one.expires_at.as_deref()).is_some_and(has_passed);
        let is_current = current == Some(number);
        let state = match detail.map_or("", |one| one.status.as_str()) {
            _ if version.destroyed => State::Destroyed,
            _ if version.disabled => State::Disabled,
            _ if has_passed(&version.deletion_time) && has_expired => State::Expired,
            _ if has_passed(&version.deletion_time) => State::Deleted,
            "DISABLED" => State::Disabled,
            _ if is_current => State::Current,
            "PENDING" => State::Staged,
            _ => State::Earlier,
        };

        let others = aliases.iter().filter(|(name, to)| **to == number && *name != "current");
        let names = is_current.then(|| "current".to_owned()).into_iter().chain(others.map(|(name, _)| name.clone()));
        let will_end = state.is_readable() && !version.deletion_time.is_empty();

        Some(Entry {
            number,
            state,
            aliases: names.collect(),
            written: Time::relative(version.created_time.as_deref().unwrap_or_default()),
            author: version.created_by.actor,
            deleted_by: version.deleted_by.actor,
            ends: will_end.then(|| Time::relative(&version.deletion_time)),
        })
    });

    let mut entries: Vec<_> = entries.collect();
    entries.order_by_key(|entry| std::cmp::Reverse(entry.number));
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn versions_have_their_state_and_are_sorted_by_number() {
        let past = "2020-01-01T00:00:00Z";
        let future = "2040-01-01T00:00:00Z";
        let metadata = json!({"current_version": 9, "versions": {
            "5": {"destroyed": true}, "6": {"deletion_time": past}, "7": {"deletion_time": past}, "8": {},
            "9": {"deletion_time": future}, "10": {},
        }});
        let aliases = keyward_api::parse(&json!({"blue": 9, "current": 9, "next": 10})).unwrap();
        let native = [
            VersionMetadata { version: 6, expires_at: Some(past.into()), ..VersionMetadata::default() },
            VersionMetadata { version: 10, status: "PENDING".into(), ..VersionMetadata::default() },
        ];
        let entries =
            entries(&metadata, &aliases, &native, Timestamp::parse_rfc3339("2030-01-01T00:00:00Z").unwrap()).unwrap();
        let states: Vec<_> = entries.iter().map(|entry| entry.state.name()).collect();
        assert_eq!(states, ["staged", "current", "earlier", "deleted", "expired", "destroyed"]);
        assert_eq!(entries[1].aliases, ["current", "blue"]);
        assert!(entries[1].ends.is_some());
    }
}
