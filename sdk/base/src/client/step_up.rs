//! Repeats a request that was refused for lack of a recent second factor, after the application has proved one.

use std::sync::{Arc, MutexGuard, PoisonError};

use keyward_api::conditions::Missing;
use keyward_model::Secret;
use reqwest::header::{HeaderMap, HeaderValue};

use super::header::token_header;
use crate::{Client, Error};

/// Proves a second factor, usually by asking the user for a code and passing it to [`Client::verify_mfa`].
///
/// It gets a client with the token of the refused request. An error replaces the refusal.
pub type StepUp = Arc<dyn Fn(&Client) -> Result<StepUpOutcome, Error> + Send + Sync>;

/// The result of a [`StepUp`].
#[derive(Debug)]
pub enum StepUpOutcome {
    /// Nothing was proved, so the refusal stands.
    Declined,
    /// The token is stepped up.
    Verified,
    /// This token takes the place of the client's, which is a batch token and cannot change.
    Replaced(Secret<String>),
}

impl Client {
    /// Calls `send`, and once more after a step-up. The server changes nothing before it asks for one.
    pub(super) fn with_step_up<T>(&self, send: impl Fn() -> Result<T, Error>) -> Result<T, Error> {
        let result = send();
        let step_up = match (&result, &self.options.step_up) {
            (Err(Error::Refused(refusal)), Some(step_up))
                if self.may_step_up && refusal.missing() == Some(Missing::SecondFactor) =>
            {
                step_up
            }
            _ => return result,
        };

        // A grant is for the refused request only. A bound token needs its proof here too.
        match step_up(&Self { extra: HeaderMap::new(), may_step_up: false, ..self.plain() })? {
            StepUpOutcome::Declined => return result,
            StepUpOutcome::Verified => {}
            StepUpOutcome::Replaced(secret) => self.replace_token(&secret)?,
        }

        send()
    }

    /// Makes this client and its clones send another token from now on.
    ///
    /// # Errors
    /// The token is not a valid header value.
    pub fn replace_token(&self, token: &Secret<String>) -> Result<(), Error> {
        let header = token_header(token, "the new token")?;
        *self.successor() = Some(header);
        Ok(())
    }

    /// Whether requests carry a token.
    pub fn has_token(&self) -> bool {
        self.token.is_some() || self.successor().is_some()
    }

    pub(super) fn successor(&self) -> MutexGuard<'_, Option<HeaderValue>> {
        self.successor.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
