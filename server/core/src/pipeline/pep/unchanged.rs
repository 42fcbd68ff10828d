//! Refuses a write whose client has read an object that has changed since.
//!
//! Vault's routes replace whole lists, and most have no check-and-set. So the object is read again here, in the caller's
//! name. A watch covers the time from that read to the command, where [`Context::write`] checks it.

use http::Method;
use keyward_api::unchanged::{UNCHANGED_HEADER, state};
use keyward_model::secret_uri::escaped;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::delegate::Delegate;
use crate::error::Refusal;
use crate::pipeline::context::Context;

/// The most members that the header names.
const MEMBERS_MAX: usize = 128;

/// Compares the object at the request's path with the header.
pub(super) async fn check(context: &Context<'_>) -> Result<(), Refusal> {
    let request = context.request;
    let header = request.headers.get(UNCHANGED_HEADER).and_then(|value| value.to_str().ok());
    let Some((digest, members)) = header.and_then(|header| header.split_once(' ')) else {
        return Err(Refusal::malformed("`Keyward-Unchanged` takes a digest, a space, and the names of members"));
    };

    // A name that is repeated would multiply the object in memory.
    let members: Vec<_> = members.split(',').collect();
    if members.len() > MEMBERS_MAX || (1..members.len()).any(|at| members[..at].contains(&members[at])) {
        return Err(Refusal::malformed(format!("`Keyward-Unchanged` takes at most {MEMBERS_MAX} different names")));
    }

    let watch = context.worker.app.barrier.watch().await;
    let caller = Delegate::of(context)?;
    let target = escaped(&request.path);
    let cause = request.id.to_uuid();
    let response = match caller.send(context.worker, (Method::GET, &target), &Value::Null, &cause).await {
        Ok((_, response)) => response,
        Err(refusal) if refusal.problem().status == 404 => Value::Null,
        Err(refusal) => return Err(refusal),
    };

    if hex::encode(Sha256::digest(state(&response["data"], &members))) != digest {
        return Err(Refusal::OVERTAKEN);
    }
    request.watch.replace(Some(watch));
    Ok(())
}
