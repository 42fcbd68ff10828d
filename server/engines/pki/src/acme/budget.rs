//! Limits the disk space that clients without a token can use.
//!
//! Each change is charged for its rows and audit records until they expire. Accounts that have neither a certificate nor
//! a binding have a small budget of their own, so they cannot keep others from renewing.

use std::collections::BTreeMap;
use std::net::IpAddr;

use keyward_core::rows::folder::Folder;
use keyward_core::runtime::state::NodeState;
use keyward_state::Draft;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::DAY_S;
use super::account::Account;
use super::directory::Directory;
use super::problem::{Failure, Outcome};

pub(super) const BUDGET: Folder<[Ledger; 2]> = Folder::TOP;

/// The charge for one command: its audit record, and the keys and fixed fields of its rows.
pub(super) const COMMAND_BYTES: usize = 1 << 10;
pub(super) const PATH: &str = "acme/budget";
const PROVEN_BYTES_MAX: usize = 512 << 20;
const UNPROVEN_BYTES_MAX: usize = 64 << 20;
/// One account may use this part of its budget.
const ACCOUNT_SHARE: usize = 8;
/// For the unproven accounts of one IP address or IPv6 /64, each day.
const SOURCE_BYTES_MAX: usize = 4 << 20;

/// Bytes by the last day on which they count.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Ledger(Vec<(i64, usize)>);

/// Today, and its bytes by source. Only charges within the budget are counted, which bounds the map.
#[derive(Default)]
struct Sources(Mutex<(i64, BTreeMap<u128, usize>)>);

/// Charges for a command and `bytes` until a time, and writes the account.
pub(super) fn charge(
    directory: &Directory<'_>,
    draft: &mut Draft<'_>,
    account: &mut Account,
    bytes: usize,
    until_s: i64,
) -> Outcome<()> {
    let today = directory.now_s / DAY_S;
    let last_day = until_s / DAY_S;
    let bytes = bytes + COMMAND_BYTES;
    let mut ledgers = BUDGET.get(draft, directory.mount, PATH)?.unwrap_or_default();
    let limit = if account.is_proven { PROVEN_BYTES_MAX } else { UNPROVEN_BYTES_MAX };
    let exhausted = if account.usage.add(today, last_day, bytes) > limit / ACCOUNT_SHARE {
        "this account"
    } else if ledgers[usize::from(account.is_proven)].add(today, last_day, bytes) > limit {
        if account.is_proven { "this mount" } else { "new accounts without an external account binding" }
    } else if !account.is_proven && add_to_source(directory, today, bytes) > SOURCE_BYTES_MAX {
        "new accounts from this address"
    } else {
        BUDGET.put(draft, directory.mount, PATH, &ledgers)?;
        return Ok(account.put(draft, directory.mount)?);
    };
    Err(Failure::new(429, "rateLimited", format!("the space for {exhausted} is used up, until older entries expire")))
}

fn add_to_source(directory: &Directory<'_>, today: i64, bytes: usize) -> usize {
    let source = match directory.context.request.source.to_canonical() {
        IpAddr::V4(ip) => u128::from(ip.to_bits()),
        IpAddr::V6(ip) => ip.to_bits() & (u128::MAX << 64),
    };
    let mut sources = directory.worker.app.state::<Sources>().0.lock();
    if sources.0 != today {
        *sources = (today, BTreeMap::new());
    }
    let used = sources.1.entry(source).or_default();
    *used = used.saturating_add(bytes);
    *used
}

impl Ledger {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the new total.
    fn add(&mut self, today: i64, last_day: i64, bytes: usize) -> usize {
        // Rounded up by at most an eighth of the lifetime, so that the row has few entries.
        let last_day = last_day.max(today) | ((1_i64 << ((last_day - today) / 8).max(1).ilog2()) - 1);
        self.0.retain(|entry| entry.0 >= today);
        match self.0.iter_mut().find(|entry| entry.0 == last_day) {
            Some(entry) => entry.1 += bytes,
            None => self.0.push((last_day, bytes)),
        }
        self.0.iter().map(|entry| entry.1).sum()
    }
}

impl NodeState for Sources {}
