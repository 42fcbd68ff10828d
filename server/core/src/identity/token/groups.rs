//! Groups the tokens of the same holder and rights, so that a question about all tokens decrypts only those that changed
//! since the last one. No request is authorized from it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use keyward_model::{Id, Table, Timestamp};
use parking_lot::{Mutex, MutexGuard};

use super::Token;
use super::walk::{self, TokenRow};
use crate::error::Refusal;
use crate::rows::RowWalk;
use crate::runtime::app::App;
use crate::runtime::cache_budget::CacheBudget;
use crate::runtime::shared_limit::Share;
use crate::runtime::state::{FromApp, NodeState};
use crate::runtime::worker::Worker;
use crate::tables::blocks;

/// The largest index, as a part of the cache budget. Beyond it, each question reads all rows.
const BUDGET_PERCENT: usize = 50;
/// The estimated size of a token in the index.
const TOKEN_BYTES: usize = 100;
/// The most changes that are noted between two questions. After more, the index is dropped.
const CHANGES_MAX: usize = 200_000;
/// Seconds until an index that was too large is tried again.
const RETRY_S: i64 = 6 * 3600;

/// Tokens that have neither expired nor been revoked.
#[derive(Clone)]
pub struct TokenGroup {
    /// Their common properties. For an accessor, a lineage, a time or a number of uses, read [`walk::one`].
    pub sample: Arc<Token>,
    /// Whether a block ends them.
    pub is_blocked: bool,
    /// Their row keys, in order; at least one.
    pub keys: Vec<[u8; 32]>,
}

/// A pass over the groups. It reflects every change before its start.
pub struct TokenGroups<'a> {
    worker: &'a Worker,
    indexed: Vec<TokenGroup>,
    /// Without an index, each token is a group of its own.
    rows: Option<RowWalk<'a, TokenRow>>,
    now: Timestamp,
}

impl<'a> TokenGroups<'a> {
    /// Brings the index up to date, and starts a pass.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub async fn load(worker: &'a Worker) -> Result<Self, Refusal> {
        let cache = worker.app.state::<Cache>();
        let mut retry_at = cache.retry_at.lock().await;
        let now = worker.app.barrier.effective_now();

        if now >= *retry_at {
            // Changes are noted from here on. If this call is cancelled, no half-updated index stays behind.
            let earlier = cache.tracking().replace(Tracking::default());
            if let Some(index) = earlier.unwrap_or_default().into_current(worker).await? {
                let indexed = index.groups(now);
                if let Some(tracking) = cache.tracking().as_mut() {
                    tracking.index = Some(index);
                }
                return Ok(Self { worker, indexed, rows: None, now });
            }
            cache.share.limit(0);
            *retry_at = now.plus_seconds(RETRY_S);
        }
        Ok(Self { worker, indexed: Vec::new(), rows: Some(walk::all(worker)), now })
    }

    /// The next group, in no order.
    ///
    /// # Errors
    /// As [`TokenGroups::load`].
    pub async fn next(&mut self) -> Result<Option<TokenGroup>, Refusal> {
        let Some(rows) = &mut self.rows else { return Ok(self.indexed.pop()) };
        while let Some(row) = rows.next().await? {
            if !row.token.is_expired(self.now) {
                let is_blocked = self.worker.blocks_token(&row.token)?;
                return Ok(Some(TokenGroup {
                    sample: Arc::new(sample_of(row.token)),
                    is_blocked,
                    keys: vec![row.key],
                }));
            }
        }

        Ok(None)
    }
}

struct Cache {
    share: Share,
    /// Its lock admits one update at a time.
    retry_at: tokio::sync::Mutex<Timestamp>,
    /// `None` while changes are not noted.
    tracking: Mutex<Option<Tracking>>,
}

#[derive(Default)]
struct Tracking {
    index: Option<Index>,
    changed: Vec<[u8; 32]>,
}

#[derive(Default)]
struct Index {
    /// The end of each token, and the position of its sample.
    tokens: BTreeMap<[u8; 32], (Timestamp, usize)>,
    /// Groups without their keys.
    samples: Vec<TokenGroup>,
    /// The position of each sample, by its JSON.
    positions: HashMap<Box<[u8]>, usize>,
    sample_bytes: usize,
    is_too_large: bool,
}

impl Tracking {
    /// `None` if the tokens do not fit into an index.
    async fn into_current(self, worker: &Worker) -> Result<Option<Index>, Refusal> {
        if let Some(mut index) = self.index {
            for key in &self.changed {
                index.tokens.remove(key);
                if !index.is_too_large
                    && let Some(row) = walk::one(worker, key).await?
                {
                    index.add(worker, row)?;
                }
            }
            if !index.is_too_large {
                return Ok(Some(index));
            }
        }

        // This also drops the samples whose tokens are gone.
        let mut index = Index::default();
        let mut rows = walk::all(worker);
        while !index.is_too_large
            && let Some(row) = rows.next().await?
        {
            index.add(worker, row)?;
        }
        Ok(if index.is_too_large { None } else { Some(index) })
    }
}

impl Index {
    fn add(&mut self, worker: &Worker, row: TokenRow) -> Result<(), Refusal> {
        let end = row.token.expires.unwrap_or(Timestamp::MAX);
        let is_blocked = worker.blocks_token(&row.token)?;
        let sample = sample_of(row.token);
        let json =
            serde_json::to_vec(&(&sample, is_blocked)).map_err(|error| Refusal::internal(format!("token: {error}")))?;
        let bytes = json.len();

        let position = *self.positions.entry(json.into_boxed_slice()).or_insert(self.samples.len());
        if position == self.samples.len() {
            self.samples.push(TokenGroup { sample: Arc::new(sample), is_blocked, keys: Vec::new() });
            // A sample is kept as JSON and decoded.
            self.sample_bytes += 2 * bytes + size_of::<Token>();
        }
        self.tokens.insert(row.key, (end, position));
        self.is_too_large |=
            worker.app.state::<Cache>().share.is_full(self.tokens.len() * TOKEN_BYTES + self.sample_bytes);
        Ok(())
    }

    fn groups(&self, now: Timestamp) -> Vec<TokenGroup> {
        let mut groups = self.samples.clone();
        for (key, (end, position)) in &self.tokens {
            if *end > now {
                groups[*position].keys.push(*key);
            }
        }

        groups.retain(|group| !group.keys.is_empty());
        groups
    }
}

/// Clears the properties that differ between two logins. It still shows whether a token has a lease, or is used up.
fn sample_of(token: Token) -> Token {
    Token {
        accessor: "hypothetical".into(),
        created: Timestamp(0),
        issued: token.issued.and(Some(Timestamp(0))),
        renewed: None,
        creation_ttl_s: 0,
        ttl_s: 0,
        expires: None,
        uses: token.uses.min(0),
        lineage: Vec::new(),
        cubbyhole: Id::ZERO,
        credential: None,
        ..token
    }
}

impl Cache {
    fn tracking(&self) -> MutexGuard<'_, Option<Tracking>> {
        self.tracking.lock()
    }
}

impl FromApp for Cache {
    fn from_app(app: &App) -> Self {
        let share = CacheBudget::share(app, "token groups", BUDGET_PERCENT);
        Self { share, retry_at: tokio::sync::Mutex::default(), tracking: Mutex::default() }
    }
}

impl NodeState for Cache {
    fn on_seal(&self) {
        *self.tracking() = None;
    }

    fn on_row_change(&self, table: Table, key: &[u8]) {
        if table == Table::Tenants && key.starts_with(blocks::PREFIX) {
            *self.tracking() = None;
        }
        if table != Table::Tokens {
            return;
        }

        let mut tracking = self.tracking();
        match (tracking.as_mut(), <[u8; 32]>::try_from(key)) {
            (Some(Tracking { changed, .. }), Ok(key)) if changed.len() < CHANGES_MAX => changed.push(key),
            _ => *tracking = None,
        }
    }

    fn on_snapshot(&self) {
        self.on_seal();
    }
}
