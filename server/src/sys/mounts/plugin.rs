//! Plugin names and versions. All engines are built in, so each has one version and any other is an error.

use keyward_core::error::Refusal;
use keyward_node::build::PLUGIN_VERSION;
use keyward_wire::gotext::quote;

/// Auth methods that are built into Vault or OpenBao but not into Keyward.
const METHODS: [&str; 11] =
    ["alicloud", "aws", "azure", "cf", "gcp", "github", "kerberos", "ldap", "oci", "okta", "radius"];

/// Secrets engines that are built into Vault or OpenBao but not into Keyward.
const ENGINES: [&str; 21] = [
    "ad",
    "alicloud",
    "aws",
    "azure",
    "consul",
    "database",
    "gcp",
    "gcpkms",
    "kubernetes",
    "ldap",
    "mongodbatlas",
    "nomad",
    "openldap",
    "pki",
    "rabbitmq",
    "ssh",
    "terraform",
    "totp",
    "transform",
    "transit",
    "kmip",
];

/// Returns the error for an unknown mount type. It starts with Vault's wording and, for an unsupported Vault built-in,
/// adds that there is nothing to install.
pub(super) fn not_found(auth: bool, name: &str) -> Refusal {
    let why = match auth {
        true if METHODS.contains(&name) => {
            ": Keyward does not offer this login method, there is nothing to install; use `approle`, `cert`, `jwt`, `kubernetes`, `oidc`, `userpass` or tokens"
        }
        false if ENGINES.contains(&name) => {
            ": Keyward does not offer this secrets engine, there is nothing to install; use `kv`"
        }
        _ => "",
    };
    Refusal::malformed(format!("plugin not found in the catalog: {name}{why}"))
}

/// Returns the requested version in canonical form (`v1.2.0-beta+build`), or `None` if it is the built-in version.
///
/// # Errors
/// Fails if it is not a valid version.
pub(super) fn other_version(asked: &str) -> Result<Option<String>, Refusal> {
    let version = canonical(asked).ok_or_else(|| {
        Refusal::malformed(format!(
            "version {} is not a valid semantic version: malformed version: {asked}",
            quote(asked)
        ))
    })?;
    Ok((version != PLUGIN_VERSION).then_some(version))
}

/// Normalises a version to at least three numbers, followed by any pre-release (`-`) and build (`+`) identifiers.
fn canonical(text: &str) -> Option<String> {
    let text = text.strip_prefix('v').unwrap_or(text);
    let (text, build) = match text.split_once('+') {
        Some((text, build)) => (text, Some(build)),
        None => (text, None),
    };
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (numbers, before) = text.split_at(end);
    let mut numbers = numbers.split('.').map(|number| number.parse::<i64>().ok()).collect::<Option<Vec<_>>>()?;
    numbers.resize(numbers.len().max(3), 0);
    let before = (!before.is_empty()).then(|| before.strip_prefix('-').unwrap_or(before));
    let marks = |marks: &str| {
        let allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '~';
        marks.split('.').all(|mark| !mark.is_empty() && mark.chars().all(allowed))
    };
    if !before.is_none_or(marks) || !build.is_none_or(marks) {
        return None;
    }
    let mut out = format!("v{}", numbers.iter().map(i64::to_string).collect::<Vec<_>>().join("."));
    for (sign, marks) in [('-', before), ('+', build)] {
        if let Some(marks) = marks {
            out.push(sign);
            out.push_str(marks);
        }
    }
    Some(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalises_versions() {
        for (asked, version) in [
            ("1", "v1.0.0"),
            ("v1.2", "v1.2.0"),
            ("01.2.3.4", "v1.2.3.4"),
            ("1.0.0-rc.1+linux", "v1.0.0-rc.1+linux"),
            ("1.0beta", "v1.0.0-beta"),
        ] {
            assert_eq!(other_version(asked).unwrap().as_deref(), Some(version), "{asked}");
        }
        for asked in
            ["", "x", "v", "1.", ".1", "1..2", "1.0-", "1.0+", "1.0-a..b", "1 ", "1.0-ä", "99999999999999999999"]
        {
            assert!(other_version(asked).is_err(), "{asked}");
        }
    }

    #[test]
    fn explains_unsupported_vault_builtins() {
        let told = |auth, name| match not_found(auth, name) {
            Refusal::Malformed(text) => text.into_owned(),
            other => unreachable!("{other:?}"),
        };
        assert!(told(true, "ldap").starts_with("plugin not found in the catalog: ldap: Keyward does not offer"));
        assert!(told(false, "transit").contains("does not offer this secrets engine"));
        for (auth, name) in [(false, "ldap-x"), (true, "transit"), (true, "nope")] {
            assert_eq!(told(auth, name), format!("plugin not found in the catalog: {name}"));
        }
    }

    #[test]
    fn accepts_builtin_version() {
        assert_eq!(other_version(PLUGIN_VERSION).unwrap(), None);
    }
}
