//! Marks that were made after the time of a restore.

use keyward_core::error::Refusal;
use keyward_core::pipeline::revocations::{Comparison, Found, Revocation, RevocationKind};
use keyward_core::rows::{decode, works};
use keyward_core::tables::HAS_LEAKS;
use keyward_model::Table;
use keyward_state::{Columns, Draft};

use super::{MARKS, Mark};

/// Keeps such marks.
pub const LEAK_MARKS: RevocationKind = RevocationKind { noun: "leak mark", find, apply };

fn find(states: &Comparison<'_>) -> Found {
    states.written(Table::Works, works::LEAKED, &|key, row, _| {
        let mark: Mark = decode(row.body.expose())?;
        let data = row.body.expose().clone();
        Ok(Some(Revocation { name: format!("of {}", mark.incident), key: key.to_vec(), data }))
    })
}

fn apply(draft: &mut Draft<'_>, mark: &Revocation) -> Result<(), Refusal> {
    MARKS.put(draft, &mark.key, &decode::<Mark>(&mark.data)?)?;
    Ok(draft.put(Table::Tenants, HAS_LEAKS, Columns::default(), b"true")?)
}
