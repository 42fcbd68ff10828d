//! System configuration: policies, quotas, login MFA and audit devices.

use keyward_model::Timestamp;
use serde::Serialize;

use crate::proto::Message;
use crate::{Error, Items, Product, Snapshot, SnapshotInfo};

/// The beginnings of the paths below `sys/` that have a reader, or that hold no settings.
const KNOWN_PATHS: &[&str] = &[
    "billing/",
    "counters/",
    "expire/",
    "login-mfa/",
    "mfa/",
    "password_policy/",
    "policy",
    "quotas/default_",
    "quotas/lease-count/",
    "quotas/rate-limit/",
    "token/",
    "uiconfig_plaintext",
];

/// A policy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Policy {
    /// Its name.
    pub name: String,
    /// Its language.
    pub kind: PolicyKind,
    /// The policy source.
    pub text: String,
    /// OpenBao only: expiry time.
    pub expires: Option<Timestamp>,
    /// OpenBao only: whether a write must name the version that it replaces.
    pub cas_required: bool,
    /// Whether a value in a path template could contain `/`. Vault can forbid that in its configuration file, which is not
    /// part of a snapshot.
    pub allow_slashes_in_templates: bool,
    /// Whether a value in a path template could contain `*` and `+`, as wildcards.
    pub allow_wildcards_in_templates: bool,
}

/// The language of a policy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PolicyKind {
    /// HCL or JSON.
    Acl,
    /// Sentinel, attached to tokens and identities (Vault Enterprise).
    SentinelRole,
    /// Sentinel, attached to paths (Vault Enterprise).
    SentinelEndpoint,
}

/// A password generation policy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PasswordPolicy {
    /// Its name.
    pub name: String,
    /// The policy source.
    pub text: String,
}

/// A rate limit or lease count quota.
#[derive(Clone, PartialEq, Debug)]
pub struct Quota {
    /// `rate-limit` or `lease-count`.
    pub kind: String,
    /// Its name.
    pub name: String,
}

/// A login MFA enforcement. Logins that match any of the lists need a second factor.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct MfaEnforcement {
    /// Its name.
    #[serde(skip)]
    pub name: String,
    /// Its id.
    pub id: String,
    /// The methods of which a login needs one.
    pub mfa_method_ids: Vec<String>,
    /// Auth method accessors.
    pub auth_method_accessors: Vec<String>,
    /// Auth method types.
    pub auth_method_types: Vec<String>,
    /// Ids of groups.
    pub identity_group_ids: Vec<String>,
    /// Ids of entities.
    pub identity_entity_ids: Vec<String>,
}

impl Snapshot {
    /// ACL policies, including `default` and other built-in ones, then Sentinel policies. `root` is never stored.
    pub fn policies(&self) -> Items<'_, Policy> {
        let folders = [
            ("sys/policy/", PolicyKind::Acl),
            ("sys/policy-rgp/", PolicyKind::SentinelRole),
            ("sys/policy-egp/", PolicyKind::SentinelEndpoint),
        ];

        let (slashes, wildcards) = template_defaults(self.info());
        Box::new(folders.into_iter().flat_map(move |(folder, kind)| {
            self.store.objects(folder, move |name, stored| {
                Ok(Policy {
                    name: name.to_owned(),
                    kind,
                    text: stored.text("Raw")?,
                    expires: stored.time("Expiration")?,
                    cas_required: stored.flag("CASRequired")?,
                    allow_slashes_in_templates: slashes || stored.flag("AllowSlashesInIdentityTemplates")?,
                    allow_wildcards_in_templates: wildcards || stored.flag("AllowWildcardsInIdentityTemplates")?,
                })
            })
        }))
    }

    /// Password policies.
    pub fn password_policies(&self) -> Items<'_, PasswordPolicy> {
        self.store.objects("sys/password_policy/", |name, stored| {
            Ok(PasswordPolicy { name: name.to_owned(), text: stored.text("policy")? })
        })
    }

    /// Quotas.
    pub fn quotas(&self) -> Items<'_, Quota> {
        Box::new(["rate-limit", "lease-count"].into_iter().flat_map(|kind| {
            self.store.objects(&format!("sys/quotas/{kind}/"), move |name, _| {
                Ok(Quota { kind: kind.to_owned(), name: name.to_owned() })
            })
        }))
    }

    /// Login MFA enforcements. Migrating an auth method without them would allow single-factor logins.
    pub fn mfa_enforcements(&self) -> Items<'_, MfaEnforcement> {
        self.store.items("sys/login-mfa/enforcement/", |_, value| {
            let stored = Message::parse(value.expose())?;
            Ok(MfaEnforcement {
                name: stored.text(1)?,
                id: stored.text(8)?,
                mfa_method_ids: stored.texts(3)?,
                auth_method_accessors: stored.texts(4)?,
                auth_method_types: stored.texts(5)?,
                identity_group_ids: stored.texts(6)?,
                identity_entity_ids: stored.texts(7)?,
            })
        })
    }

    /// The storage paths of the server's settings that no other method returns, such as `sys/config/cors`.
    ///
    /// # Errors
    /// [`Error::Entry`], [`Error::Spool`].
    pub fn other_settings(&self) -> Result<Vec<String>, Error> {
        let mut paths = Vec::new();
        for number in self.store.spool.with_prefix("sys/")? {
            let (path, _) = self.store.spool.entry(number)?;
            if KNOWN_PATHS.iter().any(|known| path.trim_start_matches("sys/").starts_with(known)) {
                continue;
            }
            // Vault keeps the entry of a setting that was turned off again.
            let is_set = self.store.json(&path, |stored| Ok(stored.names().iter().any(|name| stored.is_set(name))));
            if !matches!(is_set, Ok(Some(false))) {
                paths.push(path);
            }
        }

        Ok(paths)
    }

    /// Whether `sys/rotate/config`, which is stored in the keyring, differs from its defaults.
    pub fn has_rotation_settings(&self) -> bool {
        self.store.keyring.has_rotation_settings
    }

    /// The paths of the audit devices.
    ///
    /// # Errors
    /// [`Error::Entry`], [`Error::Spool`].
    pub fn audit_devices(&self) -> Result<Vec<String>, Error> {
        let mut devices = Vec::new();
        for path in ["core/audit", "core/local-audit"] {
            let table = self.store.json(path, |mut table| {
                table.take_objects("entries")?.iter().map(|entry| entry.text("path")).collect::<Result<Vec<_>, _>>()
            })?;
            devices.extend(table.unwrap_or_default());
        }
        Ok(devices)
    }
}

/// Whether the release allowed slashes, and wildcards, in the template values of every policy.
/// Vault rejects wildcards since 2.0.1. OpenBao rejects both since 2.6.0, unless the policy allows them.
fn template_defaults(about: &SnapshotInfo) -> (bool, bool) {
    match about.product {
        // Only early releases of Vault do not record their version.
        Product::Vault => (true, about.version.as_deref().is_none_or(|version| is_before(version, [2, 0, 1]))),
        Product::OpenBao => {
            let allows = about.version.as_deref().is_some_and(|version| is_before(version, [2, 6, 0]));
            (allows, allows)
        }
    }
}

/// Compares a semantic version with a release. An unreadable version counts as recent, which is the stricter reading.
fn is_before(version: &str, release: [u32; 3]) -> bool {
    let version = version.split_once('+').map_or(version, |(version, _)| version);
    let (numbers, is_prerelease) = version.split_once('-').map_or((version, false), |(numbers, _)| (numbers, true));
    let numbers: Result<Vec<u32>, _> = numbers.split('.').map(str::parse).collect();
    numbers.is_ok_and(|numbers| numbers[..] < release[..] || (is_prerelease && numbers == release))
}
