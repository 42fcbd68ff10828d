//! Tenants: their identity, the [`directory`] of all of them, and the [`counts`] and [`size`] of their rows.

pub mod counts;
pub mod directory;
pub mod size;

use std::fmt;

use keyward_model::Id;
use keyward_storage::Scope;

/// Maximum length of a tenant's name.
pub const TENANT_NAME_BYTES_MAX: usize = 63;

/// The id and name of a tenant. Neither ever changes, and an id is never used again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Tenant {
    id: Id,
    name: [u8; TENANT_NAME_BYTES_MAX],
    length: u8,
}

impl Tenant {
    /// The tenant that every installation has. It owns the data from before tenants existed, and manages the cluster.
    pub const DEFAULT: Self = Self::copy(Id::ZERO, "default");

    /// Returns `None` unless [`Tenant::is_name`] accepts the name.
    pub fn new(id: Id, name: &str) -> Option<Self> {
        Self::is_name(name).then(|| Self::copy(id, name))
    }

    const fn copy(id: Id, text: &str) -> Self {
        let mut name = [0; TENANT_NAME_BYTES_MAX];
        name.split_at_mut(text.len()).0.copy_from_slice(text.as_bytes());
        Self { id, name, length: text.len() as u8 }
    }

    /// Whether a text has the form of a name: it is safe in a path, a header and a token.
    pub fn is_name(text: &str) -> bool {
        text.len() <= TENANT_NAME_BYTES_MAX
            && text.starts_with(|c: char| c.is_ascii_alphanumeric())
            && text.bytes().all(|b| matches!(b, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_'))
    }

    /// The tenant's id.
    pub fn id(&self) -> Id {
        self.id
    }

    /// The tenant's name.
    #[inline]
    pub fn name(&self) -> &str {
        match &self.name[..usize::from(self.length)] {
            b"default" => "default",
            name => std::str::from_utf8(name).unwrap_or_default(),
        }
    }

    /// Whether this is [`Tenant::DEFAULT`].
    pub fn is_default(&self) -> bool {
        self.id == Id::ZERO
    }

    /// The tenant's rows.
    pub fn scope(&self) -> Scope {
        Scope(self.id)
    }
}

impl fmt::Debug for Tenant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Tenant").field(&self.name()).finish()
    }
}
