//! Reads all stored tokens, without filling the cache or holding up the other requests of the thread.

use keyward_model::{Row, Table};
use keyward_state::draft::open;
use keyward_state::error::storage;

use super::Token;
use crate::error::Refusal;
use crate::runtime::worker::Worker;

/// The rows that are read before other requests get a turn.
const PAGE_ROWS: usize = 128;

/// A pass over the stored tokens, including those that have ended. A change during the pass may be missing.
pub struct TokenWalk<'a> {
    worker: &'a Worker,
    page: std::vec::IntoIter<Row>,
    after: Option<Vec<u8>>,
}

impl<'a> TokenWalk<'a> {
    /// Starts before the first token.
    pub fn new(worker: &'a Worker) -> Self {
        Self { worker, page: Vec::new().into_iter(), after: None }
    }

    /// The next token.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub async fn next_token(&mut self) -> Result<Option<Token>, Refusal> {
        let row = self.next_row().await?;
        row.map(|row| self.open(&row)).transpose()
    }

    /// The next row, for callers that can skip some by their columns.
    ///
    /// # Errors
    /// The rows cannot be read.
    pub async fn next_row(&mut self) -> Result<Option<Row>, Refusal> {
        if let Some(row) = self.page.next() {
            return Ok(Some(row));
        }

        tokio::task::yield_now().await;
        let rows = self.worker.reader().scan(Table::Tokens, self.after.as_deref(), PAGE_ROWS).map_err(storage)?;
        let Some(last) = rows.last() else { return Ok(None) };

        self.after = Some(last.key.clone());
        self.page = rows.into_iter();
        Ok(self.page.next())
    }

    /// Decrypts a row.
    ///
    /// # Errors
    /// The server is sealed, or the row is damaged.
    pub fn open(&self, row: &Row) -> Result<Token, Refusal> {
        super::decode(&open(&*self.worker.app.barrier.keyring()?, Table::Tokens, row)?)
    }
}
