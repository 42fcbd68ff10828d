//! The deadline and the bodies of calls to key services over HTTP.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyward_model::{Secret, SecretBytes};
use serde::Serialize;
use tokio::time::timeout;

use crate::{BoxFuture, Cause, KmsError};

/// Time for a call, with its credentials and retries.
const CALL_MAX: Duration = Duration::from_secs(30);

pub(crate) fn with_deadline<'a, T: 'a>(
    service: &'static str,
    call: impl Future<Output = Result<T, KmsError>> + Send + 'a,
) -> BoxFuture<'a, Result<T, KmsError>> {
    let call = Box::pin(call);
    Box::pin(async move {
        let late = |_| KmsError::new(Cause::Unreachable, format!("{service} did not answer within {CALL_MAX:?}"));
        timeout(CALL_MAX, call).await.map_err(late)?
    })
}

pub(crate) fn secret_json(value: &impl Serialize) -> Result<SecretBytes, KmsError> {
    let mut body = Secret::new(Vec::new());
    let written = serde_json::to_writer(&mut body, value);
    written.map(|()| body).map_err(|_| KmsError::new(Cause::Other, "the request cannot be encoded"))
}

pub(crate) fn decode_secret(base64: String) -> Option<SecretBytes> {
    STANDARD.decode(Secret::new(base64).expose()).ok().map(Secret::new)
}
