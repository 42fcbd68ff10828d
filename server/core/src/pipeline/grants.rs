//! Grants: decisions that callers carry, for one secret, one purpose, a number of uses and one sender.
//!
//! What a grant is and what becomes of it is in [`keyward_policy::grant`]; here are its row, its handle, and what a request does
//! that presents one. Reading order: [`handle`], [`rows`], [`inputs`] (the tables that decide), [`cache`] (the last decision),
//! [`audit`], [`issue`], [`present`] (a grant covers a request), [`settle`] (what is written before the request goes on), [`end`],
//! [`counts`].

pub mod handle;

pub mod rows;

pub mod inputs;

pub mod cache;

pub mod audit;

pub mod issue;

pub mod present;

pub mod settle;

pub mod end;

pub mod counts;

use keyward_model::Table;
pub use present::Presented;
pub use rows::OpenedGrant;

use crate::runtime::app::App;
use crate::runtime::copies::Copies;
use crate::runtime::state::NodeState;

/// The format of the data from which on there are grants.
pub const FORMAT: u32 = 2;

/// The decrypted grants of this node, and the counters of their events.
#[derive(Debug, Default)]
pub struct GrantState {
    opened: Copies<OpenedGrant>,
    /// For the metrics.
    pub counts: counts::Counts,
}

impl NodeState for GrantState {
    fn new(_: &App) -> Self {
        Self::default()
    }

    fn on_seal(&self) {
        self.opened.clear();
    }

    fn on_row_change(&self, table: Table, key: &[u8]) {
        if table == Table::Grants {
            self.opened.forget(key);
        }
    }

    fn on_snapshot(&self) {
        self.opened.clear();
    }
}
