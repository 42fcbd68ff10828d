//! Tenants and the row keys that belong to them. There is only one tenant, `default`, which uses the row keys from
//! before tenants existed.

use keyward_crypto::Keyring;
use keyward_model::Id;

/// A tenant. [`Tenant::DEFAULT`] is the only value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Tenant {
    id: Id,
    name: &'static str,
    /// The folder ID under which its policy names are encrypted.
    policies: Id,
}

impl Tenant {
    /// The only tenant.
    pub const DEFAULT: Self = Self { id: Id::ZERO, name: "default", policies: Id(*b"acl-policy-names") };

    /// The tenant's name, as used in audit log references.
    pub const fn name(self) -> &'static str {
        self.name
    }

    /// The key of the tenant's own row.
    pub fn key(self) -> Vec<u8> {
        self.id.0.to_vec()
    }

    /// The key prefix of the tenant's mounts.
    pub const fn mounts(self) -> &'static [u8] {
        b""
    }

    /// The row key of the mount with this ID.
    pub fn mount(self, id: Id) -> Vec<u8> {
        [self.mounts(), &id.0].concat()
    }

    /// The key prefix of the tenant's policies.
    pub const fn policies(self) -> [u8; 16] {
        self.policies.0
    }

    /// The row key of the policy with this name.
    pub fn policy(self, keyring: &Keyring, name: &str) -> Vec<u8> {
        keyring.names().key(self.policies, name.as_bytes())
    }
}
