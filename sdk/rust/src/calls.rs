//! Calls: a request with a token, repeated until it succeeds or must not be sent again.

use std::sync::Arc;
use std::time::{Duration, Instant};

use keyward_api::error::Code;
use keyward_model::OsEntropy;
use keyward_sdk::time::Backoff;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::session::Token;
use crate::shared::Shared;
use crate::transport::{Progress, Reply, Request};
use crate::{Error, ErrorKind, Result};

pub(crate) const ROUND_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// The delays between the attempts of background work.
pub(crate) const BACKGROUND_BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(15));

/// The envelope of a response on Vault's paths.
#[derive(Deserialize)]
pub(crate) struct Data<T> {
    pub(crate) data: T,
}

impl Shared {
    /// Makes a call with retries.
    pub(crate) async fn call<T: DeserializeOwned>(&self, request: &Request) -> Result<T> {
        Ok(self.call_until(request, self.retry_deadline()).await?.0.body)
    }

    /// Makes a call, and also returns the token that it used. Each address is tried once even if `deadline` has passed.
    pub(crate) async fn call_until<T: DeserializeOwned>(
        &self,
        request: &Request,
        deadline: Instant,
    ) -> Result<(Reply<T>, Arc<Token>)> {
        let mut progress = Progress::default();
        let mut backoff = ROUND_BACKOFF;
        let mut used: Option<Arc<Token>> = None;
        let mut rejection: Option<(Arc<Token>, Error)> = None;
        loop {
            let error = match (Box::pin(self.token(&mut progress)).await, &rejection) {
                (Err(error), _) => error,
                (Ok(token), Some((rejected, error))) if Arc::ptr_eq(&token, rejected) => {
                    return Err(conclude(error.clone(), &progress));
                }
                // The server remembers an `Idempotency-Key` for one token only.
                (Ok(token), _)
                    if progress.may_have_effect && used.as_ref().is_some_and(|used| !Arc::ptr_eq(used, &token)) =>
                {
                    return Err(
                        Error::unavailable("the token was replaced between two attempts").with_unknown_outcome()
                    );
                }
                (Ok(token), _) => {
                    let token = used.insert(token);
                    match Box::pin(self.transport.round(request, Some(&**token), &mut progress)).await {
                        Ok(reply) => {
                            self.token_accepted(token, reply.sent.moment);
                            return Ok((reply, Arc::clone(token)));
                        }
                        Err(error) if error.rejects_token() => {
                            self.token_rejected(token);
                            if rejection.is_none() {
                                rejection = Some((Arc::clone(token), error));
                                continue;
                            }
                            error
                        }
                        Err(error) => error,
                    }
                }
            };

            let remaining = deadline.saturating_duration_since(Instant::now());
            let asked = error.0.retry_after.unwrap_or_default();
            if !error.is_transient() || progress.is_over || remaining <= asked {
                return Err(conclude(error, &progress));
            }
            tokio::time::sleep(backoff.fail(&OsEntropy).max(asked).min(remaining)).await;
            progress.until = Some(deadline);
        }
    }

    /// Requests a grant or a lease. The server does not store the response, so one that was lost needs a new request.
    pub(crate) async fn issue<T: DeserializeOwned>(&self, request: Request) -> Result<(Reply<T>, Arc<Token>)> {
        let request = request.with_key();
        let deadline = self.retry_deadline();
        match self.call_until(&request, deadline).await {
            Err(error) if error.has_code(Code::ALREADY_DONE) => {}
            result => return result,
        }
        self.call_until(&request.with_key(), deadline).await
    }
}

/// After an attempt with an unknown outcome, any refusal but 409 and 422 may be a consequence of that attempt.
fn conclude(error: Error, progress: &Progress) -> Error {
    let is_proof = !error.is_transient() && matches!(error.status(), Some(409 | 422));
    if progress.may_have_effect && !is_proof {
        error.with_kind(ErrorKind::Unavailable).with_unknown_outcome()
    } else {
        error
    }
}
