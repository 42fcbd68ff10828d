//! What log-in methods know callers by: rows that hang on each other and end together.
//!
//! A row of [`Table::Credentials`] belongs to the row whose key is its group: a secret id to its role, a role to its mount.
//! When a row falls due, all that belongs to it goes with it. Whatever its size, a family ends with one row; the rest is
//! removed by the leader in commands of bounded size.

use std::cell::RefCell;

use keyward_model::event::EventKind;
use keyward_model::{Id, Table};
use keyward_state::error::storage;
use keyward_state::{Columns, Draft};

use crate::audit::record::Facts;
use crate::error::Refusal;
use crate::runtime::worker::Worker;

/// Rows that one command removes at most.
pub const REAP_ROWS_MAX: usize = 256;

/// Ends all that belongs to `owner`, whether it has a row or not. Nothing may lead to these rows any more: they are removed
/// later.
///
/// # Errors
/// The row cannot be read.
pub fn end(draft: &mut Draft<'_>, owner: Id) -> Result<(), Refusal> {
    Ok(draft.put(Table::Credentials, &owner.0, Columns { due: Some(0), ..Columns::default() }, b"")?)
}

/// Removes rows that are due, with all that belongs to them, in one command of at most `limit` rows, and says how many it
/// removed: 0 when nothing is due, or while sealed.
///
/// # Errors
/// No audit record can be written, a row cannot be read, or nothing can be written.
pub async fn reap(worker: &Worker, limit: usize) -> Result<usize, Refusal> {
    let barrier = &worker.app.barrier;
    if barrier.is_sealed() {
        return Ok(0);
    }
    let due = worker.reader().due(Table::Credentials, barrier.judged_at().0, limit).map_err(storage)?;
    if due.is_empty() {
        return Ok(0);
    }
    let mut facts = Facts::of_server(barrier);
    facts.set(EventKind::SysConfig, "administer", "system");
    facts.object = Some("expired credentials");
    let (removed, _) = worker
        .write(&RefCell::new(facts), |draft| {
            let mut left = limit;
            for row in &due {
                // It may have been written anew, or removed with its owner, since it was found.
                let now = draft.now().0;
                let is_due =
                    draft.get(Table::Credentials, &row.key)?.is_some_and(|row| row.due.is_some_and(|due| due <= now));
                if is_due && !remove_family(draft, &row.key, &mut left)? {
                    break;
                }
            }
            Ok(limit - left)
        })
        .await?;
    Ok(removed)
}

/// Removes a row and all that belongs to it, the innermost first, until `left` rows are removed or the command is full. Takes
/// from `left` what it removes, and says whether the row itself is gone.
fn remove_family(draft: &mut Draft<'_>, key: &[u8], left: &mut usize) -> Result<bool, Refusal> {
    let mut family = vec![key.to_vec()];
    while let Some(key) = family.last() {
        if *left == 0 || !draft.has_room(0) {
            return Ok(false);
        }
        let members = draft.keys_in_group(Table::Credentials, key, *left)?;
        if members.is_empty() {
            draft.remove(Table::Credentials, key)?;
            *left -= 1;
            family.pop();
        } else {
            family.extend(members);
        }
    }
    Ok(true)
}
