//! Where a change stands in the log, and how a command says where a secret stands.

use std::fmt;

use keyward_model::{Id, Table};
use keyward_state::{Columns, Draft};

use crate::error::Refusal;

/// Where a change stands in the log: the same on all nodes. As text it is the id of an event.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Place {
    /// The entry.
    pub index: u64,
    /// Which of its audit records tells of the change, beginning with 1.
    pub nth: u32,
}

impl Place {
    /// Behind all of an entry.
    pub const fn end_of(index: u64) -> Self {
        Self { index, nth: u32::MAX }
    }

    /// Reads what `Display` writes.
    pub fn parse(text: &str) -> Option<Self> {
        let (index, nth) = text.split_once('.').map_or((text, None), |(index, nth)| (index, Some(nth)));
        let nth = nth.map_or(Some(u32::MAX), |nth| nth.parse().ok())?;
        Some(Self { index: index.parse().ok()?, nth })
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.nth == u32::MAX { write!(f, "{}", self.index) } else { write!(f, "{}.{}", self.index, self.nth) }
    }
}

/// The key of the row that says it. Always the same one, and never there.
const KEY: Id = Id::ZERO;

/// Says in a command which secret it is about, where no row of it will tell: one that is removed, or has no id. It is a row that
/// comes and goes with the command, so that whoever hears of that can open it, and nothing stays.
///
/// # Errors
/// The row cannot be looked for.
pub fn tell_place(draft: &mut Draft<'_>, mount: Id, path: &str) -> Result<(), Refusal> {
    draft.put(Table::SecretIds, &KEY.0, Columns::default(), &[&mount.0[..], path.as_bytes()].concat())?;
    Ok(draft.remove(Table::SecretIds, &KEY.0)?)
}
