//! A write that comes again takes effect once.
//!
//! Who may have to send a write a second time gives it an id of their own (`Idempotency-Key`). The command that does the
//! work then also puts a row that says so, with the answer where that holds no secret. The same id of the same caller
//! finds the row, on whichever node leads by then, and is answered from it. Writes without an id pay nothing for this.

use keyward_crypto::Keyring;
use keyward_model::{Id, Table, Timestamp};
use keyward_state::idempotency::CALLER_BYTES;
use keyward_state::{Columns, Draft, Opened};
use keyward_wire::answer::{Answer, Envelope, Form};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::error::replay::{Done, Kept};
use crate::error::{Problem, Refusal};
use crate::request::idempotency_key::CallersId;
use crate::request::{Face, Request};
use crate::runtime::worker::Worker;

/// For how long a write is remembered, in seconds.
pub const KEPT_S: i64 = 600;
/// What an answer says that tells of an earlier one.
const TAKEN: &[u8] = b"taken before";

/// What makes a repetition recognisable: whose id it is, and what was asked.
#[derive(Clone, Copy, Debug)]
pub struct Mark {
    key: [u8; 32],
    digest: [u8; 32],
}

impl Mark {
    /// The mark of `request` if it has an id; `caller` is the row key of its token.
    pub fn of(request: &Request, caller: &[u8; 32], keyring: &Keyring) -> Option<Self> {
        let CallersId(id) = request.callers_id.as_ref()?;
        let mut key = keyring.token_hash(&[b"repeat\0", &caller[..], id.as_bytes()].concat());
        let whose = keyring.token_hash(&[b"repeats of\0", &caller[..]].concat());
        key[..CALLER_BYTES].copy_from_slice(&whose[..CALLER_BYTES]);
        let mut digest = Sha256::new();
        let face = if request.face == Face::Native { "native" } else { "compatible" };
        let ttl = request.wrap_ttl.map_or(0, |ttl| ttl.as_nanos()).to_be_bytes();
        let operation = format!("{:?}", request.operation);
        for part in [face, &operation, &request.path, &request.query].map(str::as_bytes) {
            digest.update((part.len() as u64).to_be_bytes());
            digest.update(part);
        }
        digest.update(ttl);
        digest.update(&request.body);
        Some(Self { key, digest: digest.finalize().into() })
    }

    /// The mark of `request`, if it `changes` something, and what was done under it, as the state tells that can be read now.
    ///
    /// # Errors
    /// Sealed, the row cannot be read, or the id stands for another request of this caller's.
    pub fn find(
        worker: &Worker,
        request: &Request,
        changes: bool,
        caller: &[u8; 32],
    ) -> Result<(Option<Self>, Option<Box<Done>>), Refusal> {
        let barrier = &worker.app.barrier;
        if request.callers_id.is_none() || !changes {
            return Ok((None, None));
        }
        let Some(mark) = Self::of(request, caller, &*barrier.keyring()?) else { return Ok((None, None)) };
        Ok((Some(mark), mark.done(worker)?))
    }

    /// The write that was done under this mark, by the committed state.
    ///
    /// # Errors
    /// As [`Mark::find`].
    pub fn done(&self, worker: &Worker) -> Result<Option<Box<Done>>, Refusal> {
        let barrier = &worker.app.barrier;
        let found = barrier.read(worker.reader(), Table::Repeats, self.key())?;
        Ok(found.map(|opened| self.judge(&opened, barrier.judged_at())).transpose()?.flatten())
    }

    /// That of one of several things that the request asks for, each of which is done by itself.
    #[must_use]
    pub fn part(&self, index: usize) -> Self {
        let mut digest = Sha256::new();
        digest.update(self.key);
        digest.update(index.to_be_bytes());
        let mut key: [u8; 32] = digest.finalize().into();
        key[..CALLER_BYTES].copy_from_slice(&self.key[..CALLER_BYTES]);
        Self { key, digest: self.digest }
    }

    /// The place of its row.
    pub fn key(&self) -> &[u8; 32] {
        &self.key
    }

    /// What the row says at `now`; `None` if its time is up.
    ///
    /// # Errors
    /// The id stands for another request of this caller's.
    pub fn judge(&self, opened: &Opened, now: Timestamp) -> Result<Option<Box<Done>>, Refusal> {
        if opened.due.is_none_or(|due| due <= now.0) {
            return Ok(None);
        }
        let done: Done =
            serde_json::from_slice(opened.body.expose()).map_err(|error| Refusal::damaged("row of a write", error))?;
        if done.digest == self.digest { Ok(Some(Box::new(done))) } else { Err(Refusal::Problem(Problem::ID_REUSED)) }
    }

    /// Refuses what was done before, as all commands before this one leave it.
    ///
    /// # Errors
    /// [`Refusal::Repeated`], and those of [`Mark::judge`].
    pub fn refuse_again(&self, draft: &mut Draft<'_>) -> Result<(), Refusal> {
        let now = draft.now();
        let Some(opened) = draft.get(Table::Repeats, &self.key)? else { return Ok(()) };
        self.judge(&opened, now)?.map_or(Ok(()), |done| Err(Refusal::Repeated(done)))
    }

    /// Remembers that the draft's work is done.
    ///
    /// # Errors
    /// The row's predecessor cannot be read.
    pub fn remember(
        &self,
        draft: &mut Draft<'_>,
        request: Id,
        version: Option<u64>,
        answer: Option<Kept>,
    ) -> Result<(), Refusal> {
        let at = draft.now();
        let done = Done { digest: self.digest, request: request.0, at, version, answer };
        let body = serde_json::to_vec(&done).map_err(|error| Refusal::internal(error.to_string()))?;
        let columns = Columns { due: Some(at.plus_seconds(KEPT_S).0), ..Columns::default() };
        Ok(draft.put(Table::Repeats, &self.key, columns, &body)?)
    }
}

/// Whether an answer says for sure what became of an earlier request with the same id: that it is done, by now or before, or
/// that the id stands for another one. Any other refusal is about this time only: what allowed the earlier one may be gone
/// because it was done.
pub fn settles(status: u16, body: &[u8]) -> bool {
    match status {
        200..=299 | 422 => true,
        409 => body.windows(TAKEN.len()).any(|text| text == TAKEN),
        _ => false,
    }
}
