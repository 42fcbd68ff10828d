//! A Bloom filter of the keys of all tokens, which shows without a lookup that a new token's key is unused.
//!
//! The keys are random, so each lookup would read another page. The filter starts with the memtable's keys, learns each
//! later one from the writer, and reads the database's in small steps. It is consulted once it has them all.

use std::hash::BuildHasher;
use std::ops::Bound;

use foldhash::quality::RandomState;
use keyward_model::Table;
use rusqlite::Connection;

use crate::memtable::View;

/// The size of the filter: 4 MiB.
const WORDS: usize = 1 << 19;
/// Number of keys at which 3 % of the unused ones need a lookup. The filter then starts over, to forget removed tokens.
const KEYS_MAX: usize = WORDS * 8;
/// Lookups before the filter is built, so that a node with few logins has none.
const LOOKUPS_BEFORE: usize = 1024;
/// Keys that the scan reads for each lookup, at about the same cost.
const KEYS_PER_LOOKUP: usize = 16;

const SCAN: &str = "-- storage::token_filter::scan\nSELECT key FROM tokens WHERE key >= ?1 ORDER BY key";

/// The filter of one [`Writer`](crate::Writer).
#[derive(Debug)]
pub(crate) enum TokenFilter {
    /// The number of lookups until the scan starts.
    Off(usize),
    /// The database's keys from this one on are still missing.
    Partial(Bits, Vec<u8>),
    Complete(Bits),
}

#[derive(Debug)]
pub(crate) struct Bits {
    words: Vec<u64>,
    keys: usize,
    hasher: RandomState,
}

impl TokenFilter {
    pub(crate) const NEW: Self = Self::Off(LOOKUPS_BEFORE);

    /// Adds a key, and returns whether it is certain that no token had it.
    pub(crate) fn insert(&mut self, key: &[u8]) -> bool {
        match self {
            Self::Off(_) => false,
            Self::Partial(bits, _) => {
                bits.insert(key);
                false
            }
            Self::Complete(bits) => bits.insert(key),
        }
    }

    /// Continues to build the filter, after a batch that needed this many `lookups`. `view` must include that batch.
    pub(crate) fn advance(&mut self, view: &View, connection: &Connection, lookups: usize) {
        *self = match std::mem::replace(self, Self::NEW) {
            Self::Off(left) if left > lookups => Self::Off(left - lookups),
            Self::Off(_) => {
                let mut bits = Bits { words: vec![0; WORDS], keys: 0, hasher: RandomState::default() };
                for key in view.rows(Table::Tokens, &[], (Bound::Unbounded, Bound::Unbounded)).keys() {
                    bits.insert(key);
                }
                Self::Partial(bits, Vec::new())
            }
            Self::Partial(mut bits, from) => match bits.scan(connection, &from, lookups * KEYS_PER_LOOKUP) {
                Ok(None) => Self::Complete(bits),
                Ok(Some(next)) if bits.keys < KEYS_MAX / 2 => Self::Partial(bits, next),
                // Too many tokens, or an unreadable page, which a lookup that needs it reports.
                _ => Self::Off(KEYS_MAX),
            },
            Self::Complete(bits) if bits.keys < KEYS_MAX => Self::Complete(bits),
            Self::Complete(_) => Self::NEW,
        };
    }
}

impl Bits {
    /// Sets four bits of one word, and returns whether any was clear.
    fn insert(&mut self, key: &[u8]) -> bool {
        let hash = self.hasher.hash_one(key);
        let mask = (0..4_u32).fold(0_u64, |mask, nth| mask | (1_u64 << ((hash >> (6 * nth)) & 63)));
        let word = &mut self.words[(hash >> 32) as usize % WORDS];
        let is_new = *word & mask != mask;
        *word |= mask;
        self.keys += usize::from(is_new);
        is_new
    }

    /// Adds `count` keys of the database, starting at `from`. Returns the next key, if there is one.
    fn scan(&mut self, connection: &Connection, from: &[u8], mut count: usize) -> rusqlite::Result<Option<Vec<u8>>> {
        let mut statement = connection.prepare_cached(SCAN)?;
        let mut rows = statement.query([from])?;
        while let Some(row) = rows.next()? {
            let key = row.get_ref(0)?.as_blob()?;
            if count == 0 {
                return Ok(Some(key.to_vec()));
            }
            self.insert(key);
            count -= 1;
        }
        Ok(None)
    }
}
