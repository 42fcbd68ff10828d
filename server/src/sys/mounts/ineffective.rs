//! Warnings about settings of Vault's mounts that are accepted, so that existing tools work, but have no effect.

use keyward_core::error::Refusal;
use keyward_wire::fields::Params;
use keyward_wire::json::{Kind, Raw};

const NO_BODIES: &str = "audit records contain no values from the bodies of requests and responses";
const FIXED_HEADERS: &str = "each engine reads and sends a fixed set of headers";
const NOT_OFFERED: &str = "Keyward lacks this feature";

/// The settings, each with the reason.
const SETTINGS: [(&str, &str); 12] = [
    ("audit_non_hmac_request_keys", NO_BODIES),
    ("audit_non_hmac_response_keys", NO_BODIES),
    ("passthrough_request_headers", FIXED_HEADERS),
    ("allowed_response_headers", FIXED_HEADERS),
    ("force_no_cache", "caches cannot be switched off for a mount"),
    ("seal_wrap", "the keyring encrypts all mounts, and the seal adds no second layer"),
    ("external_entropy_access", "random bytes come from the operating system"),
    ("local", "every node stores every mount; the option `regions` limits where it is served"),
    ("allowed_managed_keys", NOT_OFFERED),
    ("delegated_auth_accessors", NOT_OFFERED),
    ("identity_token_key", NOT_OFFERED),
    ("trim_request_trailing_slashes", NOT_OFFERED),
];

/// The warnings for a request that creates a mount, which has most settings in `config`.
pub(super) fn of_enable(params: &Params<'_>) -> Result<Vec<String>, Refusal> {
    let mut warnings = of_tune(params);
    if let Some(config) = params.map("config")?.filter(|text| text != "null") {
        let config = Raw::trusted(&config);
        warnings.extend(config.members().filter_map(|(name, value)| warning(&name, value)));
        if config.get("user_lockout_config").is_some_and(is_set) {
            warnings.push("`user_lockout_config` has no effect on a new mount: tune the mount to set it".to_owned());
        }
    }
    Ok(warnings)
}

/// The warnings for a request that tunes a mount.
pub(super) fn of_tune(params: &Params<'_>) -> Vec<String> {
    params.body().iter().flat_map(|body| body.members()).filter_map(|(name, value)| warning(&name, value)).collect()
}

fn warning(name: &str, value: Raw<'_>) -> Option<String> {
    let (name, reason) = SETTINGS.iter().find(|(known, _)| known.eq_ignore_ascii_case(name))?;
    is_set(value).then(|| format!("`{name}` has no effect: {reason}"))
}

/// Whether a value differs from those that clients send for a setting that they do not use.
fn is_set(value: Raw<'_>) -> bool {
    let is_given = |value: Raw<'_>| !matches!(value.text(), "null" | "false" | "0" | r#""""# | r#""false""#);
    match value.kind() {
        Kind::Array => value.elements().any(is_given),
        Kind::Object => value.members().any(|(_, member)| is_given(member)),
        _ => is_given(value),
    }
}
