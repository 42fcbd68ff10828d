//! Grants: authorization decisions that a caller holds, limited to one secret, one purpose, a number of uses and one
//! sender.
//!
//! [`keyward_policy::grant`] defines a grant and its states. This module stores grants ([`rows`], [`handle`]), issues
//! them ([`issue`]), checks the grant that a request presents ([`present`], with [`cache`] and [`inputs`]), commits its
//! use ([`settle`]), and revokes and removes grants ([`revoke`]). [`approved`] decides about grants that another
//! person approved, and `remote` about the permit of a remote decision point.

pub mod handle;

pub mod rows;

pub mod inputs;

pub mod cache;

pub mod audit;

pub mod issue;

pub mod approved;

pub mod present;

pub(crate) mod remote;

pub mod settle;

pub mod revoke;

pub mod counts;

use std::sync::Arc;

use keyward_model::Table;
pub use present::PresentedGrant;
pub use rows::OpenedGrant;

use crate::runtime::app::App;
use crate::runtime::row_cache::{ROW_BYTES, RowCache};
use crate::runtime::state::{FromApp, NodeState};

/// This node's cache of decrypted grants, and its grant counters.
#[derive(Debug)]
pub struct GrantState {
    opened: RowCache<OpenedGrant>,
    /// Counters for the metrics, the same for all tenants.
    pub counts: Arc<counts::Counts>,
}

impl FromApp for GrantState {
    fn from_app(app: &App) -> Self {
        let of_node = || Arc::clone(&app.default_tenant().state::<Self>().counts);
        let counts = if app.tenant().is_default() { Arc::default() } else { of_node() };
        Self { opened: RowCache::new(app, |_| ROW_BYTES), counts }
    }
}

impl NodeState for GrantState {
    fn on_seal(&self) {
        self.opened.clear();
    }

    fn on_row_change(&self, table: Table, key: &[u8]) {
        if table == Table::Grants {
            self.opened.invalidate(key);
        }
    }

    fn on_snapshot(&self) {
        self.opened.clear();
    }
}
