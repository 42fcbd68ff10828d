//! Asks the server whether the tokens in the cache may still read what it holds for them.
//!
//! Without this, a token that was revoked and has not asked since would be answered in the next outage.

use std::time::Duration;

use keyward_model::Secret;
use serde_json::{Value, json};

use super::cache::MOUNT_OF;
use crate::client::{Client, pause};
use crate::command::agent::state::State;
use crate::command::agent::time::now;
use crate::error::CliError;

const RECHECK_EVERY: Duration = Duration::from_secs(5);
/// Paths in one request.
const PATHS_MAX: usize = 64;

pub(super) fn keep(state: &State, client: &Client) {
    loop {
        pause(RECHECK_EVERY);
        for (token, paths) in state.with_cache(|cache| cache.sweep(now())).unwrap_or_default() {
            match recheck(state, client, &token, &paths) {
                Ok(()) => {}
                Err(CliError::Unreachable(_)) => break,
                Err(CliError::Refused(refusal))
                    if matches!(refusal.status, 502..=504) && !refusal.errors.concat().contains("sealed") => {}
                Err(_) => {
                    state.with_cache(|cache| cache.forget_answers(&token));
                    tracing::debug!("dropped the cached answers of a token that the server does not confirm");
                }
            }
        }
    }
}

fn recheck(state: &State, client: &Client, token: &Secret<String>, paths: &[String]) -> Result<(), CliError> {
    let client = client.with_token(token)?;
    let asked = now();
    let about = client.get("auth/token/lookup-self", &[])?.map(|answer| answer.body).unwrap_or_default();
    state.with_cache(|cache| cache.admit(token, &about["data"], asked));
    let paths: Vec<_> = paths.iter().map(String::as_str).filter(|path| !path.starts_with(MOUNT_OF)).collect();
    for paths in paths.chunks(PATHS_MAX) {
        let answer = client.post("sys/capabilities-self", &json!({ "paths": paths }))?.body;
        let lost: Vec<_> = paths.iter().copied().filter(|path| !permits(&answer["data"][path], path)).collect();
        if !lost.is_empty() {
            state.with_cache(|cache| cache.forget_paths(token, |path| lost.contains(&path)));
            tracing::debug!("dropped {} cached answers that their token may not read any more", lost.len());
        }
    }
    Ok(())
}

fn permits(capabilities: &Value, path: &str) -> bool {
    let needed = if path.ends_with('/') { "list" } else { "read" };
    capabilities.as_array().is_some_and(|all| all.iter().any(|one| one == needed || one == "root"))
}
