//! The location of a tenant's rows.
//!
//! The tenant `default` has the tables themselves. The rows of every other tenant are in [`Table::TenantRows`], with its
//! id and the number of their table in front of key and group. All tenants share [`Table::Config`] and the blobs.

use std::borrow::Cow;

use keyward_model::{Id, Row, Table};

/// Length of the prefix of a tenant's keys. The index of due times has the same number.
pub(crate) const PREFIX_BYTES: usize = 17;

/// The rows of the tenant with this id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Scope(pub Id);

impl Scope {
    /// The tenant `default`. Its view of [`Table::TenantRows`] has the stored rows of all others.
    pub const DEFAULT: Self = Self(Id::ZERO);

    /// Whether this is the tenant `default`.
    pub fn is_default(self) -> bool {
        self == Self::DEFAULT
    }

    /// Splits a key of [`Table::TenantRows`] into tenant, table and key.
    pub fn split(stored: &[u8]) -> Option<(Self, Table, &[u8])> {
        let (id, rest) = stored.split_first_chunk()?;
        let (number, key) = rest.split_first()?;
        Some((Self(Id(*id)), *Table::ALL.get(usize::from(*number).checked_sub(1)?)?, key))
    }

    /// The stored table and key of a row. Also maps a key prefix.
    pub fn locate(self, table: Table, key: &[u8]) -> (Table, Cow<'_, [u8]>) {
        if self.is_plain(table) {
            return (table, Cow::Borrowed(key));
        }
        (Table::TenantRows, Cow::Owned([&self.0.0[..], &[table as u8], key].concat()))
    }

    /// The stored form of a group. An empty one stays empty.
    pub fn group(self, table: Table, group: &[u8]) -> Cow<'_, [u8]> {
        if group.is_empty() { Cow::Borrowed(group) } else { self.locate(table, group).1 }
    }

    /// The tenant's view of a stored key or group of `table`.
    pub fn strip(self, table: Table, mut stored: Vec<u8>) -> Vec<u8> {
        if !self.is_plain(table) {
            stored.drain(..PREFIX_BYTES.min(stored.len()));
        }
        stored
    }

    /// The tenant's view of a stored row of `table`.
    pub fn row(self, table: Table, stored: Row) -> Row {
        Row { key: self.strip(table, stored.key), group: self.strip(table, stored.group), ..stored }
    }

    /// Whether the rows of `table` are stored without a prefix.
    pub fn is_plain(self, table: Table) -> bool {
        self.is_default() || table == Table::Config
    }
}
