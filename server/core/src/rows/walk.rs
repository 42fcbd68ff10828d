//! The way to read many rows without holding up the other requests of a thread.

use std::sync::Arc;

use keyward_crypto::Keyring;
use keyward_model::{Row, Table};
use keyward_state::error::storage;
use keyward_storage::Reader;
use tokio::task::coop::consume_budget;
use tokio::task::spawn_blocking;

use crate::error::Refusal;
use crate::runtime::worker::Worker;

/// The rows that the calling thread reads itself. Most walks end within them, and need no other thread.
const FIRST_PAGE_ROWS: usize = 128;
/// The rows of each later page, for which a blocking thread opens the database.
const PAGE_ROWS: usize = 2048;

/// Decrypts and decodes as much of a row as a walk needs.
type Convert<T> = fn(&Keyring, Row) -> Result<T, Refusal>;

/// A pass over a tenant's rows in the order of their keys. It fills no cache, and may miss a change during the pass.
pub struct RowWalk<'a, T> {
    worker: &'a Worker,
    page: std::vec::IntoIter<T>,
    /// `None` after the last page.
    rest: Option<Range>,
    convert: Convert<T>,
}

#[derive(Clone)]
struct Range {
    table: Table,
    prefix: Vec<u8>,
    after: Option<Vec<u8>>,
}

impl<'a, T: Send + 'static> RowWalk<'a, T> {
    /// Starts before the first row whose key has this prefix.
    pub fn new(worker: &'a Worker, table: Table, prefix: &[u8], convert: Convert<T>) -> Self {
        let rest = Some(Range { table, prefix: prefix.to_vec(), after: None });
        Self { worker, page: Vec::new().into_iter(), rest, convert }
    }

    /// The next row, converted.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read or converted.
    pub async fn next(&mut self) -> Result<Option<T>, Refusal> {
        consume_budget().await;
        if let Some(item) = self.page.next() {
            return Ok(Some(item));
        }

        let Some(range) = self.rest.clone() else { return Ok(None) };
        let app = Arc::clone(&self.worker.app);
        let keys = app.barrier.keyring()?;
        let convert = self.convert;

        let (page, rest) = if range.after.is_none() {
            range.read(self.worker.reader(), &keys, FIRST_PAGE_ROWS, convert)?
        } else {
            let reading = spawn_blocking(move || {
                let reader = app.store.reader().map_err(storage)?.with_scope(app.tenant().scope());
                range.read(&reader, &keys, PAGE_ROWS, convert)
            });
            reading.await.map_err(|error| Refusal::internal(format!("reading rows failed: {error}")))??
        };

        self.page = page.into_iter();
        self.rest = rest;
        Ok(self.page.next())
    }
}

impl Range {
    /// One page, and the range after it.
    fn read<T>(
        self,
        reader: &Reader,
        keys: &Keyring,
        limit: usize,
        convert: Convert<T>,
    ) -> Result<(Vec<T>, Option<Self>), Refusal> {
        let rows = reader.children(self.table, &self.prefix, self.after.as_deref(), limit).map_err(storage)?;
        let rest = rows.get(limit - 1).map(|last| Self { after: Some(last.key.clone()), ..self });
        let page: Result<Vec<T>, Refusal> = rows.into_iter().map(|row| convert(keys, row)).collect();
        Ok((page?, rest))
    }
}
