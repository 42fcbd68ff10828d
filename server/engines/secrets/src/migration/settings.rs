//! The settings of a KV version 2 engine, which follow its secrets to local storage and back.

use keyward_api::migration::EngineSettings;
use keyward_core::error::Refusal;
use keyward_kv::KvConfig;
use keyward_providers::Fault;
use keyward_wire::duration;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::source::Source;

/// Number of versions that are kept if `max_versions` is 0.
pub(super) const VERSIONS_DEFAULT: u32 = 10;

/// The path by which notes on the settings are reported.
pub(super) const PATH: &str = "config";

/// The settings that decide how long versions are kept: `max_versions` and `delete_version_after`.
pub(super) type Retention = (u32, i64);

/// Reads the settings of the store's engine. `None` for KV version 1; files have the defaults.
///
/// # Errors
/// The store returns an error.
pub(super) async fn read(source: &Source<'_>) -> Result<Option<KvConfig>, Refusal> {
    if !source.has_versions() {
        return Ok(None);
    }
    match source.config().await {
        Err(Refusal::Store(fault)) if matches!(*fault, Fault::Unsupported(_)) => Ok(Some(KvConfig::default())),
        text => Ok(Some(parse(&text?).ok_or_else(|| Fault::Protocol("the engine's settings are invalid".into()))?)),
    }
}

/// The settings of a mount whose store does not show its own: the defaults, except that every secret keeps as many
/// versions as it has. `widest` is the highest number of versions of a secret.
pub(super) fn fallback(widest: u32) -> KvConfig {
    KvConfig { max_versions: if widest > VERSIONS_DEFAULT { widest } else { 0 }, ..KvConfig::default() }
}

/// The settings at a switch that recorded none. The local `max_versions` may then be that of [`fallback`], which nobody
/// chose, so the larger limit stays and is no conflict.
pub(super) fn assumed_at_switch(local: KvConfig, remote: KvConfig) -> KvConfig {
    KvConfig { max_versions: local.max_versions.min(remote.max_versions), ..KvConfig::default() }
}

/// The settings as `config` shows and takes them.
pub(super) fn describe(config: KvConfig) -> EngineSettings {
    let members = [
        ("cas_required", json!(config.cas_required)),
        ("delete_version_after", json!(duration::format_seconds(config.delete_version_after))),
        ("max_versions", json!(config.max_versions)),
        ("metadata_cas_required", json!(config.metadata_cas_required)),
    ];
    members.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

/// The settings that changed locally since the switch and differ in the store. `None` if one changed on both sides.
pub(super) fn local_changes(switched: KvConfig, local: KvConfig, remote: KvConfig) -> Option<Map<String, Value>> {
    let switched = describe(switched);
    let remote = describe(remote);
    let mut changes = Map::new();
    for (name, value) in &describe(local) {
        if switched[name] == *value || remote[name] == *value {
            continue;
        }
        if remote[name] != switched[name] {
            return None;
        }
        changes.insert(name.clone(), value.clone());
    }

    Some(changes)
}

/// Whether the local value of a setting keeps more than the store's. The store must have it before it gets new versions,
/// or it would remove some. It gets the other settings afterwards, for the same reason.
pub(super) fn keeps_more(name: &str, local: Retention, remote: Retention) -> bool {
    let count = |max_versions: u32| if max_versions == 0 { VERSIONS_DEFAULT } else { max_versions };
    // Below 0 turns deletion off, and 0 sets no time of its own. Both keep versions longer than any duration.
    let time = |seconds: i64| match seconds {
        ..0 => i64::MAX,
        0 => i64::MAX - 1,
        seconds => seconds,
    };
    match name {
        "max_versions" => count(local.0) > count(remote.0),
        "delete_version_after" => time(local.1) > time(remote.1),
        _ => false,
    }
}

fn parse(text: &str) -> Option<KvConfig> {
    #[derive(Deserialize)]
    struct Reported {
        max_versions: u32,
        cas_required: bool,
        /// Only OpenBao has it.
        #[serde(default)]
        metadata_cas_required: bool,
        delete_version_after: Option<String>,
    }

    let Reported { max_versions, cas_required, metadata_cas_required, delete_version_after } =
        serde_json::from_str(text).ok()?;
    let nanos = delete_version_after.map_or(Some(0), |text| keyward_model::duration::parse_go(&text).ok())?;
    let delete_version_after = if nanos < 0 { -1 } else { nanos / keyward_model::duration::SECOND };
    Some(KvConfig { max_versions, cas_required, metadata_cas_required, delete_version_after })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_what_stores_report() {
        let vault = r#"{"cas_required":true,"delete_version_after":"3h0m0s","max_versions":4}"#;
        let config =
            KvConfig { max_versions: 4, cas_required: true, delete_version_after: 10_800, ..KvConfig::default() };
        assert_eq!(parse(vault), Some(config));
        let never = KvConfig { metadata_cas_required: true, delete_version_after: -1, ..config };
        assert_eq!(parse(&json!(describe(never)).to_string()), Some(never));
        assert_eq!(parse("{}"), None);
    }

    #[test]
    fn only_local_changes_go_back() {
        let config = |max_versions, cas_required| KvConfig { max_versions, cas_required, ..KvConfig::default() };
        let changes = |local, remote| local_changes(config(3, false), local, remote).map(Value::Object);
        assert_eq!(changes(config(5, false), config(3, true)), Some(json!({ "max_versions": 5 })));
        assert_eq!(changes(config(5, true), config(5, true)), Some(json!({})));
        assert_eq!(changes(config(5, false), config(4, false)), None);
    }

    #[test]
    fn larger_limit_stays_after_a_switch_without_settings() {
        let config = |max_versions| KvConfig { max_versions, ..KvConfig::default() };
        let changes = |local, remote| local_changes(assumed_at_switch(local, remote), local, remote).map(Value::Object);
        assert_eq!(changes(fallback(12), config(20)), Some(json!({})));
        assert_eq!(changes(fallback(3), config(20)), Some(json!({})));
        assert_eq!(changes(config(30), config(20)), Some(json!({ "max_versions": 30 })));
        assert_eq!(changes(config(5), config(0)), Some(json!({ "max_versions": 5 })));
    }

    #[test]
    fn orders_retention() {
        for (more, less) in [((11, -1), (0, 0)), ((0, 0), (9, 60)), ((3, 61), (2, 60))] {
            for name in ["max_versions", "delete_version_after"] {
                assert!(keeps_more(name, more, less) && !keeps_more(name, less, more) && !keeps_more(name, more, more));
            }
        }
    }
}
