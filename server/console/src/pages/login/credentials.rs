//! Logins with a token or a password.

use keyward_api::Hidden;
use keyward_api::error::Code;
use keyward_api::mfa::ENROLMENT_METADATA;
use keyward_api::token::TokenInfo;
use serde_json::{Value, json};

use super::attempt::{Attempt, limited_uses, tenant_name};
use super::form::VISIBLE_MOUNTS;
use crate::call::{Call, Failure};
use crate::context::Context;
use crate::reply::{Outcome, Reply};

pub(super) async fn token(context: &Context, attempt: Attempt) -> Outcome {
    let token = context.typed("token").trim_matches(['"', '\'']);

    // The API would take some other texts for a request without a token.
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(Failure::invalid("This is not a token: it is empty, or has a space or an unusual character."));
    }
    if is_wrapping_token(context, token).await {
        let failure = Failure::invalid("This is a wrapping token, which cannot log in.");
        return Err(failure.with_hint("It is still unused. Open it with `keyward unwrap`."));
    }

    let get = |path| Call::get(path).in_tenant(&attempt.choice.tenant);
    let found = match context.send_as(Some(token), get("auth/token/lookup-self")?).await {
        // A token without the policy `default` may not look itself up.
        Err(failure) if failure.is_denied() && !failure.is_invalid_token() => {
            context.send_as(Some(token), get(VISIBLE_MOUNTS)?).await.map(|_| Value::Null)
        }
        found => found,
    };
    let found = found.map_err(|failure| match failure.is_denied() {
        _ if failure.is_unknown_tenant() => Failure::invalid("The token does not belong to this tenant."),
        true => Failure::new(failure.status, "The token is not valid.")
            .with_hint("It may be mistyped, expired, revoked, used up, or bound to another address."),
        false => failure,
    })?;

    let info: TokenInfo = keyward_api::parse(&found["data"])?;
    if info.num_uses.is_some_and(|uses| uses != 0) {
        return Err(limited_uses().with_hint("This check has spent one. Log in with a token that has no such limit."));
    }
    if found["data"]["meta"][ENROLMENT_METADATA].is_string() {
        let failure = Failure::invalid("This token can only set up a second factor.");
        return Err(failure.with_hint("Log in here with your password or single sign-on to do that."));
    }

    let is_root = info.policies.iter().flatten().any(|policy| policy == "root");
    let name = if is_root { "root" } else { found["data"]["display_name"].as_str().unwrap_or("token") };
    let tenant = match found["data"]["namespace_path"].as_str() {
        Some(path) => tenant_name(path),
        None if found.is_null() && attempt.choice.tenant.is_empty() => suffix(token),
        None => &attempt.choice.tenant,
    };
    attempt.start(context, Hidden::new(token), (name.to_owned(), tenant.to_owned()), None).await?;
    Reply::redirect(attempt.next())
}

/// The tenant that a service or batch token names at its end, or empty.
pub(super) fn suffix(token: &str) -> &str {
    let rest = token.strip_prefix("s.").or_else(|| token.strip_prefix("b."));
    rest.and_then(|rest| rest.split_once('.')).map_or("", |(_, tenant)| tenant)
}

/// Looking itself up would spend a wrapping token, and its content would be lost. These calls spend no use.
async fn is_wrapping_token(context: &Context, token: &str) -> bool {
    // Most other tokens see this mount, which spares the audit log a failed lookup.
    let mounts = context.send_as(Some(token), Call::get(VISIBLE_MOUNTS)).await;
    let Ok(lookup) = Call::ask("sys/wrapping/lookup").body(json!({ "token": token })).in_tenant(suffix(token)) else {
        return false;
    };
    mounts.is_ok_and(|body| body["data"]["auth"]["token/"].is_null()) && context.send_as(None, lookup).await.is_ok()
}

pub(super) async fn password(context: &Context, attempt: Attempt, user: &str) -> Outcome {
    let mount = &attempt.choice.mount;
    let password = context.param("password");
    if user.is_empty() || password.is_empty() {
        return Err(Failure::invalid("Enter your user name and your password."));
    }
    let call = Call::post("auth").path(mount).path("login").segment(user).body(json!({ "password": password }));
    let response = attempt.choice.send(context, call).await.map_err(|failure| explain(failure, mount))?;
    attempt.advance(context, &response).await
}

fn explain(failure: Failure, mount: &str) -> Failure {
    if failure.is_absent() || failure.is(Code::WRONG_PASSWORD) {
        Failure::invalid("The user name or the password is wrong.").with_hint(failure.hint)
    } else if failure.is(Code::CALLER_REJECTED) {
        // Every method records the cause of a refusal.
        let hint =
            if failure.hint.is_empty() { format!("There is no login method at auth/{mount}/.") } else { failure.hint };
        Failure::new(failure.status, "The login was refused.").with_hint(hint)
    } else {
        failure
    }
}
