//! The `config` object of a new mount. Unlike top-level parameters, its fields are strictly typed, except that a number
//! is accepted as a string.

use std::collections::BTreeMap;

use keyward_core::error::Refusal;
use keyward_core::tables::lockout::LockoutConfig;
use keyward_core::tables::mounts::SystemLeases;
use keyward_core::tables::resources::RULES_OPTION;
use keyward_wire::duration;
use keyward_wire::fields::{Check, Field, Params};
use keyward_wire::json::{Kind, Limits, Object, Raw};
use serde_json::json;

use super::{LIST_SETTINGS, regions};

/// The most names that are examined for warnings, since each lookup reads the whole object.
const WARNED_NAMES_MAX: usize = 64;

/// Settings of a new mount.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Config {
    /// Default lease TTL in seconds; 0 means the system default.
    pub(super) default_lease_s: i64,
    /// Maximum lease TTL in seconds; 0 means the system default.
    pub(super) max_lease_s: i64,
    /// Only stored and returned.
    pub(super) force_no_cache: bool,
    /// Not yet validated.
    pub(super) listing_visibility: String,
    /// Token type of an auth method; not yet validated.
    pub(super) token_type: String,
    /// The non-empty list settings.
    pub(super) lists: BTreeMap<String, Vec<String>>,
    /// Not yet validated; empty if unspecified.
    pub(super) plugin_version: String,
    /// Plugin name for a mount of type `plugin`; empty if given elsewhere.
    pub(super) plugin_name: String,
}

impl Config {
    /// Parses the `config` object. `what` (`mount` or `auth`) is used in error messages.
    ///
    /// # Errors
    /// Fails if a field has the wrong type, or the TTLs are invalid or inconsistent.
    pub(super) fn of(object: Option<Raw<'_>>, what: &str) -> Result<Self, Refusal> {
        let Some(object) = object else { return Ok(Self::default()) };
        let wrong_type = || Refusal::malformed(format!("unable to convert given {what} config information"));
        let ttl = |name| text(member(object, name)).ok_or_else(wrong_type);
        let default_ttl = ttl("default_lease_ttl")?;
        let max_ttl = ttl("max_lease_ttl")?;
        let mut config = Self::without_ttls(object).ok_or_else(wrong_type)?;
        config.default_lease_s = lease("default", &default_ttl)?;
        config.max_lease_s = lease("max", &max_ttl)?;
        if config.max_lease_s != 0 && config.default_lease_s > config.max_lease_s {
            return Err(Refusal::malformed("given default lease TTL greater than given max lease TTL"));
        }

        let system_max_s = SystemLeases::get().max_s;
        if config.max_lease_s == 0 && config.default_lease_s > system_max_s {
            return Err(Refusal::malformed(format!(
                "given default lease TTL greater than system max lease TTL of {system_max_s}"
            )));
        }

        Ok(config)
    }

    /// Returns `None` if a field has the wrong type.
    fn without_ttls(object: Raw<'_>) -> Option<Self> {
        let text = |name| text(member(object, name));
        lockout(member(object, "user_lockout_config"))?;

        let mut lists = BTreeMap::new();
        for name in LIST_SETTINGS {
            let exact = object.get(name).is_some();
            let list = list(member(object, name), exact)?;
            if !list.is_empty() {
                lists.insert(name.to_owned(), list);
            }
        }

        Some(Self {
            force_no_cache: flag(member(object, "force_no_cache"))?,
            listing_visibility: text("listing_visibility")?,
            token_type: text("token_type")?,
            lists,
            plugin_version: text("plugin_version")?,
            plugin_name: text("plugin_name")?,
            ..Self::default()
        })
    }
}

/// Refuses a misspelt restriction in `config`, and returns warnings for the settings that have no effect.
pub(super) fn check_names(params: &Params<'_>) -> Result<Vec<String>, Refusal> {
    const FIELDS: &[Field] = &[
        Field::bool("force_no_cache").harmless("caches cannot be switched off for a mount"),
        Field::text("plugin_name"),
        Field::group(super::tune::FIELDS),
    ];

    // Vault reads these names in any case.
    let text = params.map("config")?.unwrap_or_default().to_ascii_lowercase();
    let config = without_misspelling(&text, FIELDS)?;

    let mut warnings = check_options(params)?;
    for name in config.names().into_iter().take(WARNED_NAMES_MAX) {
        match Field::named(FIELDS, &name) {
            Some(field) => warnings.extend(config.lack_of_effect(field)),
            None if config.is_set(&name) => warnings.push(format!("the unknown setting {name:?} has no effect")),
            None => {}
        }
    }

    if config.is_set("options") && !params.is_set("options") {
        warnings.push("`options` has no effect inside `config`: give it beside `config`".to_owned());
    }
    if config.is_set("user_lockout_config") {
        warnings.push("`user_lockout_config` has no effect on a new mount: tune the mount to set it".to_owned());
    }
    Ok(warnings)
}

/// Like [`check_names`], for `options`. As in Vault, an unknown option is stored.
pub(super) fn check_options(params: &Params<'_>) -> Result<Vec<String>, Refusal> {
    const FIELDS: &[Field] =
        &[Field::text("version"), Field::text(regions::OPTION).restricts(), Field::text(RULES_OPTION).restricts()];
    let text = json!(params.pairs("options")?).to_string();
    let options = without_misspelling(&text, FIELDS)?;
    let names = options.names();
    let unknown = names.iter().filter(|name| Field::named(FIELDS, name).is_none()).take(WARNED_NAMES_MAX);
    let set = unknown.filter(|name| options.is_set(name));
    Ok(set.map(|name| format!("the unknown option {name:?} is stored, and has no effect")).collect())
}

fn without_misspelling<'a>(json: &'a str, fields: &[Field]) -> Result<Params<'a>, Refusal> {
    let params = Params::from_body(Object::parse(json.as_bytes(), &Limits::DEFAULT).ok().flatten(), Check::Handler);
    params.first_misspelling(fields).map_or(Ok(params), |message| Err(Refusal::malformed(message)))
}

/// Parses a lease TTL into whole seconds.
fn lease(field_name: &str, text: &str) -> Result<i64, Refusal> {
    if text == "system" {
        return Ok(0);
    }
    duration::parse(text)
        .map(|nanos| nanos / 1_000_000_000)
        .map_err(|why| Refusal::malformed(format!("unable to parse {field_name} TTL of {text}: {why}")))
}

/// Looks up a field by exact name, then case-insensitively. Null counts as absent.
fn member<'a>(object: Raw<'a>, name: &str) -> Option<Raw<'a>> {
    let found = object
        .get(name)
        .or_else(|| object.members().find(|(other, _)| other.eq_ignore_ascii_case(name)).map(|(_, value)| value));
    found.filter(|value| value.kind() != Kind::Null)
}

/// User lockout settings of a tune request. Empty fields leave the current value unchanged.
#[derive(Debug)]
pub(super) struct LockoutParams {
    threshold: String,
    duration: String,
    reset: String,
    disabled: Option<bool>,
}

impl LockoutParams {
    /// Parses the object. Returns `None` if a field has the wrong type.
    pub(super) fn of(object: Raw<'_>) -> Option<Self> {
        let text = |name| text(member(object, name));
        let disabled = member(object, "lockout_disable");
        Some(Self {
            threshold: text("lockout_threshold")?,
            duration: text("lockout_duration")?,
            reset: text("lockout_counter_reset_duration")?,
            disabled: flag(disabled).map(|off| disabled.map(|_| off))?,
        })
    }

    /// Applies the settings to `rules`.
    ///
    /// # Errors
    /// Fails if a number or duration is malformed or out of range.
    pub(super) fn apply(&self, rules: &mut LockoutConfig) -> Result<(), Refusal> {
        let refused = |what: &str, why: &str| Refusal::malformed(format!("unable to parse user lockout {what}: {why}"));
        if !self.threshold.is_empty() {
            let threshold = self.threshold.parse().ok().filter(|threshold| *threshold > 0);
            rules.threshold = threshold.ok_or_else(|| refused("threshold", "it must be a whole number above 0"))?;
        }

        for (what, text, seconds) in [
            ("duration", &self.duration, &mut rules.duration_s),
            ("counter reset duration", &self.reset, &mut rules.reset_s),
        ] {
            if !text.is_empty() {
                let parsed = duration::parse(text).map_err(|why| refused(what, &why))? / 1_000_000_000;
                *seconds = Some(parsed)
                    .filter(|seconds| *seconds > 0)
                    .ok_or_else(|| refused(what, "it must be 1 s or more"))?;
            }
        }

        rules.disabled = self.disabled.unwrap_or(rules.disabled);
        Ok(())
    }
}

/// Reads a string or number as a string.
fn text(value: Option<Raw<'_>>) -> Option<String> {
    let Some(value) = value else { return Some(String::new()) };
    match value.kind() {
        Kind::String => value.string().map(String::from),
        Kind::Number => Some(value.text().to_owned()),
        Kind::Null => Some(String::new()),
        Kind::Bool | Kind::Array | Kind::Object => None,
    }
}

/// Reads a boolean, which defaults to `false`. Returns `None` for a value of another type.
fn flag(value: Option<Raw<'_>>) -> Option<bool> {
    match value {
        None => Some(false),
        Some(value) if value.kind() == Kind::Bool => Some(value.text() == "true"),
        Some(_) => None,
    }
}

/// Reads a list of strings. A comma-separated string is split and trimmed, but is accepted only if the field name was
/// an `exact` match.
fn list(value: Option<Raw<'_>>, exact: bool) -> Option<Vec<String>> {
    let Some(value) = value else { return Some(Vec::new()) };
    match value.kind() {
        Kind::Array => value.elements().map(|item| text(Some(item))).collect(),
        Kind::String if exact => {
            let joined = value.string()?;
            let parts = joined.split(',').map(|part| part.trim().to_owned());
            Some(if joined.is_empty() { Vec::new() } else { parts.collect() })
        }
        _ => None,
    }
}

/// Type-checks the user lockout settings. They have no effect on a mount that checks no passwords.
fn lockout(value: Option<Raw<'_>>) -> Option<()> {
    let Some(object) = value else { return Some(()) };
    if object.kind() != Kind::Object {
        return None;
    }

    let number = |name: &str| match member(object, name) {
        None => Some(0),
        Some(value) if value.kind() == Kind::Number => value.text().parse::<i64>().ok(),
        Some(_) => None,
    };
    number("lockout_threshold").filter(|threshold| *threshold >= 0)?;
    number("lockout_duration")?;
    number("lockout_counter_reset")?;
    flag(member(object, "disable_lockout")).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(text: &str) -> Result<Config, Refusal> {
        Config::of(Some(Raw::trusted(text)), "mount")
    }

    #[test]
    fn rejects_fields_of_wrong_type() {
        for wrong in [
            r#"{"default_lease_ttl": true}"#,
            r#"{"max_lease_ttl": ["1h"]}"#,
            r#"{"listing_visibility": {}}"#,
            r#"{"force_no_cache": "true"}"#,
            r#"{"force_no_cache": 1}"#,
            r#"{"passthrough_request_headers": 5}"#,
            r#"{"allowed_response_headers": ["a", true]}"#,
            r#"{"Allowed_Response_Headers": "a,b"}"#,
            r#"{"token_type": false}"#,
            r#"{"user_lockout_config": "x"}"#,
            r#"{"user_lockout_config": {"lockout_threshold": "3"}}"#,
            r#"{"user_lockout_config": {"lockout_threshold": -1}}"#,
        ] {
            let refused = of(wrong).unwrap_err();
            assert_eq!(refused, Refusal::malformed("unable to convert given mount config information"), "{wrong}");
        }
        let config = of(r#"{"listing_visibility": 5, "user_lockout_config": {"lockout_threshold": 3}}"#).unwrap();
        assert_eq!(config.listing_visibility, "5");
    }

    #[test]
    fn parses_list_settings() {
        for (given, list) in [
            (r#"["a,b", " c ", null]"#, vec!["a,b", " c ", ""]),
            (r#"" a , ,b""#, vec!["a", "", "b"]),
            ("[1]", vec!["1"]),
            ("[]", vec![]),
            (r#""""#, vec![]),
            ("null", vec![]),
        ] {
            let config = of(&format!(r#"{{"passthrough_request_headers": {given}}}"#)).unwrap();
            assert_eq!(config.lists.get("passthrough_request_headers").map_or(vec![], Clone::clone), list, "{given}");
            assert_eq!(config.lists.is_empty(), list.is_empty());
        }
    }

    #[test]
    fn validates_lease_ttls() {
        let seconds = |text: &str| of(text).map(|config| (config.default_lease_s, config.max_lease_s));
        assert_eq!(seconds(r#"{"default_lease_ttl": "1h", "max_lease_ttl": 7200}"#), Ok((3600, 7200)));
        assert_eq!(seconds(r#"{"Default_Lease_TTL": "1h", "max_lease_ttl": "system"}"#), Ok((3600, 0)));
        assert_eq!(seconds(r#"{"default_lease_ttl": "-5", "max_lease_ttl": "-1"}"#), Ok((-5, -1)));
        for wrong in [
            r#"{"max_lease_ttl": -5}"#,
            r#"{"default_lease_ttl": "2h", "max_lease_ttl": "1h"}"#,
            r#"{"default_lease_ttl": "769h"}"#,
            r#"{"default_lease_ttl": "1w"}"#,
        ] {
            assert!(of(wrong).is_err(), "{wrong}");
        }
    }
}
