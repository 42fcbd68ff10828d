//! Idempotent writes.
//!
//! A client that may retry a write sends an `Idempotency-Key`. The write's command then also stores a row, with the
//! response unless that contains a secret. A retry by the same caller with the same key is served from that row, on
//! whichever node is then the leader. Writes without a key have no overhead.

use http::HeaderMap;
use keyward_api::error::{Code, Codes};
use keyward_crypto::Keyring;
use keyward_model::{Id, Table, Timestamp};
use keyward_state::idempotency::CALLER_BYTES;
use keyward_state::{Columns, Draft, Opened};
use sha2::{Digest as _, Sha256};

use crate::error::replay::{CompletedWrite, StoredResponse};
use crate::error::{Problem, Refusal};
use crate::request::idempotency_key::IdempotencyKey;
use crate::request::{Api, Request};
use crate::runtime::worker::Worker;

/// Lifetime of an idempotency record, in seconds.
pub const RECORD_TTL_S: i64 = 600;

/// Identifies a repeated request by its caller, key and content.
#[derive(Clone, Copy, Debug)]
pub struct RequestFingerprint {
    key: [u8; 32],
    digest: [u8; 32],
}

impl RequestFingerprint {
    /// Returns the fingerprint of `request` if it has an idempotency key. `caller` is the row key of its token.
    pub fn of(request: &Request, caller: &[u8; 32], keyring: &Keyring) -> Option<Self> {
        let IdempotencyKey(id) = request.idempotency_key.as_ref()?;
        let mut key = keyring.token_hash(&[b"repeat\0", &caller[..], id.as_bytes()].concat());
        let caller_hash = keyring.token_hash(&[b"repeats of\0", &caller[..]].concat());
        key[..CALLER_BYTES].copy_from_slice(&caller_hash[..CALLER_BYTES]);

        let mut digest = Sha256::new();
        let api = if request.api == Api::Native { "native" } else { "compatible" };
        let ttl = request.wrap_ttl.map_or(0, |ttl| ttl.as_nanos()).to_be_bytes();
        let operation = format!("{:?}", request.operation);
        for part in [api, &operation, &request.path, &request.query].map(str::as_bytes) {
            digest.update((part.len() as u64).to_be_bytes());
            digest.update(part);
        }

        digest.update(ttl);
        digest.update(&request.body);
        Some(Self { key, digest: digest.finalize().into() })
    }

    /// Returns the fingerprint of `request` if it is a write (`changes`), and any completed write with it in the
    /// applied state.
    ///
    /// # Errors
    /// Sealed, the row cannot be read, or the caller used the key for another request.
    pub fn find(
        worker: &Worker,
        request: &Request,
        changes: bool,
        caller: &[u8; 32],
    ) -> Result<(Option<Self>, Option<Box<CompletedWrite>>), Refusal> {
        let barrier = &worker.app.barrier;
        if request.idempotency_key.is_none() || !changes {
            return Ok((None, None));
        }
        let Some(fingerprint) = Self::of(request, caller, &*barrier.keyring()?) else { return Ok((None, None)) };
        Ok((Some(fingerprint), fingerprint.completed_write(worker)?))
    }

    /// Returns the completed write with this fingerprint in the committed state.
    ///
    /// # Errors
    /// As [`RequestFingerprint::find`].
    pub fn completed_write(&self, worker: &Worker) -> Result<Option<Box<CompletedWrite>>, Refusal> {
        let barrier = &worker.app.barrier;
        let found = barrier.read(worker.reader(), Table::Repeats, self.key())?;
        Ok(found.map(|opened| self.check_row(&opened, barrier.effective_now())).transpose()?.flatten())
    }

    /// Derives the fingerprint of one independently executed item of the request.
    #[must_use]
    pub fn part(&self, index: usize) -> Self {
        let mut digest = Sha256::new();
        digest.update(self.key);
        digest.update(index.to_be_bytes());
        let mut key: [u8; 32] = digest.finalize().into();
        key[..CALLER_BYTES].copy_from_slice(&self.key[..CALLER_BYTES]);
        Self { key, digest: self.digest }
    }

    /// Returns the row key.
    pub fn key(&self) -> &[u8; 32] {
        &self.key
    }

    /// Decodes the row; `None` if it has expired at `now`.
    ///
    /// # Errors
    /// The caller used the key for another request.
    pub fn check_row(&self, opened: &Opened, now: Timestamp) -> Result<Option<Box<CompletedWrite>>, Refusal> {
        if opened.due.is_none_or(|due| due <= now.0) {
            return Ok(None);
        }
        let done: CompletedWrite =
            serde_json::from_slice(opened.body.expose()).map_err(|error| Refusal::damaged("row of a write", error))?;
        if done.digest == self.digest { Ok(Some(Box::new(done))) } else { Err(Refusal::Problem(Problem::ID_REUSED)) }
    }

    /// Rejects the request if the draft shows it as already completed.
    ///
    /// # Errors
    /// [`Refusal::Repeated`], and those of [`RequestFingerprint::check_row`].
    pub fn reject_if_repeated(&self, draft: &mut Draft<'_>) -> Result<(), Refusal> {
        let now = draft.now();
        let Some(opened) = draft.get(Table::Repeats, &self.key)? else { return Ok(()) };
        self.check_row(&opened, now)?.map_or(Ok(()), |done| Err(Refusal::Repeated(done)))
    }

    /// Stores the idempotency record in the draft.
    ///
    /// # Errors
    /// The row's predecessor cannot be read.
    pub fn store(
        &self,
        draft: &mut Draft<'_>,
        request: Id,
        version: Option<u64>,
        response: Option<StoredResponse>,
    ) -> Result<(), Refusal> {
        let at = draft.now();
        let done = CompletedWrite { digest: self.digest, request: request.0, at, version, response };
        let body = serde_json::to_vec(&done).map_err(Refusal::internal)?;
        let columns = Columns { due: Some(at.plus_seconds(RECORD_TTL_S).0), ..Columns::default() };
        Ok(draft.put(Table::Repeats, &self.key, columns, &body)?)
    }
}

/// Returns whether a response settles the outcome of an earlier request with the same key: it is completed, or the key
/// belongs to another request. Other errors concern only this attempt: the earlier one may have succeeded and thereby
/// removed its own permission.
pub fn is_conclusive(status: u16, is_repeat: bool) -> bool {
    is_repeat || matches!(status, 200..=299 | 422)
}

/// Returns whether another node's response is [`Refusal::Repeated`].
pub fn reports_repeat(status: u16, headers: &HeaderMap, body: &[u8]) -> bool {
    status == 409
        && Codes::read(status, headers, &serde_json::from_slice(body).unwrap_or_default()).is(Code::ALREADY_DONE)
}
