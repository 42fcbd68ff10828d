//! Unsealing. It needs no session: a sealed server cannot read one.

use askama::Template;
use keyward_api::error::Code;
use keyward_api::status::SealStatus;
use serde_json::{Value, json};

use super::next;
use crate::call::{Call, Failure};
use crate::context::Context;
use crate::reply::{Outcome, Page, Reply};
use crate::view::{Command, Link, Time};

/// The seals whose keys a person can type: the name in the API, and that of the key.
const KEYS: [(&str, &str); 3] =
    [("shamir", "Unseal share"), ("passphrase", "Passphrase"), ("recovery", "Recovery share")];

#[derive(Template)]
#[template(path = "login/unseal.html")]
struct Unseal<'a> {
    status: &'a SealStatus,
    keys: Vec<(&'static str, &'static str)>,
    /// The seal of the last share, so that the next one is of the same kind.
    chosen: &'a str,
    has_key_file: bool,
    was_wrong: bool,
    is_unrevoked: bool,
    progress: u64,
    threshold: u64,
    since: Option<Time>,
    next: Link,
}

async fn status(context: &Context) -> Result<SealStatus, Failure> {
    Ok(keyward_api::parse(&context.send_as(None, Call::get("sys/seal-status")).await?)?)
}

async fn send(context: &Context, body: Value) -> Result<SealStatus, Failure> {
    Ok(keyward_api::parse(&context.send_as(None, Call::put("sys/unseal").body(body)).await?)?)
}

fn here(context: &Context) -> Link {
    let link = Link::to("unseal").with("with", context.param("with"));
    link.with("next", next::parse(context.param("next")))
}

pub(super) async fn show(context: &Context) -> Outcome {
    let status = status(context).await?;
    let has = |seal: &str| status.kind.iter().chain(&status.keyward_seals).any(|name| name == seal);
    let view = Unseal {
        status: &status,
        keys: KEYS.into_iter().filter(|(seal, _)| has(seal)).collect(),
        chosen: context.param("with"),
        has_key_file: has("keyfile"),
        was_wrong: context.param("shares") == "wrong",
        is_unrevoked: context.param("logout") == "unrevoked",
        progress: status.progress.unwrap_or_default(),
        threshold: status.threshold.unwrap_or_default(),
        since: status.keyward_sealed_since.as_deref().map(Time::relative),
        next: next::parse(context.param("next")),
    };

    let (title, command) = match (status.initialized, status.sealed) {
        _ if status.keyward_has_backups => ("This node is not initialised", "operator restore DESTINATION"),
        (Some(false), _) => ("This node is not initialised", "operator init"),
        (_, Some(false)) => ("This node is unsealed", "status"),
        _ => ("This node is sealed", "operator unseal"),
    };
    Ok(Page::new(title, &view)?.command(Command::new(command)).reply())
}

pub(super) async fn submit(context: &Context) -> Outcome {
    let seal = context.param("with");
    let before = status(context).await?;

    // The API would accept any key now.
    if before.sealed == Some(false) {
        return Reply::redirect(here(context));
    }

    let key = if seal == "passphrase" { context.param("key").trim() } else { share(context.typed("key")) };
    let after = match send(context, json!({ "key": key, "with": seal })).await {
        Err(failure) if failure.is(Code::WRONG_UNSEAL_KEYS) => {
            if seal == "passphrase" {
                return Err(Failure::invalid("The passphrase is wrong."));
            }
            // The server has discarded all shares, so the page must show the new progress.
            return Reply::redirect(here(context).with("shares", "wrong"));
        }
        after => after?,
    };
    if after.sealed == Some(false) {
        return Ok(Reply::done(next::parse(context.param("next")), "The node is unsealed."));
    }
    if (after.progress, &after.nonce) == (before.progress, &before.nonce) {
        return Err(Failure::invalid("This share was already entered.").with_hint("Enter another one."));
    }
    Reply::redirect(here(context))
}

pub(super) async fn reset(context: &Context) -> Outcome {
    send(context, json!({ "reset": true })).await?;
    Reply::redirect(here(context))
}

/// The share in a pasted line, such as `Unseal Key 1: …`.
fn share(line: &str) -> &str {
    line.rsplit(':').next().unwrap_or(line).trim().trim_end_matches(',').trim_matches(['"', '\''])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_is_found_in_a_pasted_line() {
        for line in ["a+b/c=", "Unseal Key 1: a+b/c=", "\"a+b/c=\",", "'a+b/c='"] {
            assert_eq!(share(line), "a+b/c=");
        }
    }
}
