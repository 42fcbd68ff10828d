//! The second phase of a login: codes, or an enrolment if the person has no factor yet.
//!
//! There is no session yet, so the state between the requests is a `Waiting` in a cookie. Codes take `show` and
//! `validate`. An enrolment takes `show`, `enrol` for the new key, and `confirm` for its first code.

use askama::Template;
use keyward_api::Hidden;
use keyward_api::auth::Auth;
use keyward_api::error::Code;
use keyward_api::mfa::{self, Requirement};
use keyward_api::routes::mfa::{CONFIRM_MFA, ENROL_MFA, GET_MFA_STATUS, VERIFY_MFA};
use keyward_model::OrderBy as _;
use serde::{Deserialize, Serialize};
use serde_json::{Map, json};

use super::attempt::{Attempt, expired, issued_token};
use super::factors::{self, NewKey, NewRecoveryCodes};
use crate::call::{Call, Failure};
use crate::context::Context;
use crate::cookies::Cookie;
use crate::reply::{Outcome, Page, Reply};
use crate::view::Link;

const WAITING: Cookie = Cookie { name: "keyward-login", same_site: "Strict" };
/// As long as the API waits for an enrolment.
const WAITING_S: i64 = 900;

/// A login whose first factor was right.
#[derive(Serialize, Deserialize)]
struct Waiting {
    attempt: Attempt,
    step: Step,
}

#[derive(Serialize, Deserialize)]
enum Step {
    /// One code for each list of methods.
    Codes { request_id: Hidden, lists: Vec<Vec<App>> },
    /// The token can only enrol.
    Enrolment { token: Hidden, method: String },
}

/// A TOTP method.
#[derive(PartialEq, Serialize, Deserialize)]
struct App {
    id: String,
    name: String,
}

#[derive(Template)]
#[template(path = "login/code.html")]
struct CodeForm {
    lists: Vec<Vec<App>>,
    again: Link,
}

#[derive(Template)]
#[template(path = "login/enrolment.html")]
struct EnrolmentForm {
    has_other_factor: bool,
    again: Link,
}

pub(super) fn wait_for_code(context: &Context, attempt: Attempt, requirement: &Requirement) -> Outcome {
    let request_id = requirement.mfa_request_id.clone().ok_or_else(expired)?;
    wait(context, &Waiting { attempt, step: Step::Codes { request_id, lists: lists(requirement) } })
}

pub(super) fn wait_for_enrolment(context: &Context, attempt: Attempt, token: Hidden, method: &str) -> Outcome {
    wait(context, &Waiting { attempt, step: Step::Enrolment { token, method: method.to_owned() } })
}

fn wait(context: &Context, waiting: &Waiting) -> Outcome {
    WAITING.set(context, waiting, WAITING_S)?;
    Reply::redirect(Link::to("login-factor"))
}

/// The methods of each enforcement, without the enforcements that a code for another one always meets.
fn lists(requirement: &Requirement) -> Vec<Vec<App>> {
    let app = |method: &mfa::Method| App { id: method.id.clone(), name: factors::label(&method.name, &method.id) };
    let mut all: Vec<Vec<App>> =
        requirement.mfa_constraints.values().map(|one| one.any.iter().map(app).collect()).collect();
    all.order_by_key(Vec::len);
    let mut needed: Vec<Vec<App>> = Vec::new();
    for list in all {
        if !needed.iter().any(|shorter| shorter.iter().all(|app| list.contains(app))) {
            needed.push(list);
        }
    }
    needed
}

pub(super) async fn show(context: &Context) -> Outcome {
    let Some(Waiting { attempt, step }) = WAITING.read(context) else { return Reply::redirect(Link::to("login")) };
    let again = attempt.again();
    let page = match step {
        Step::Codes { lists, .. } => Page::new("Second factor", &CodeForm { lists, again })?,
        Step::Enrolment { token, .. } => {
            let status = match context.call_as(Some(token.expose()), GET_MFA_STATUS.with(&())).await {
                Err(failure) if failure.is_invalid_token() => return Reply::redirect(again),
                status => status?,
            };
            Page::new("Set up a second factor", &EnrolmentForm { has_other_factor: !status.factors.is_empty(), again })?
        }
    };
    Ok(page.reply())
}

pub(super) async fn validate(context: &Context) -> Outcome {
    let Some(Waiting { attempt, step: Step::Codes { request_id, .. } }) = WAITING.read(context) else {
        return Err(expired());
    };
    let codes = context.params("app").into_iter().zip(context.params("code"));
    let payload: Map<_, _> = codes.map(|(app, code)| (app.to_owned(), json!([code.trim()]))).collect();
    let call = Call::post(mfa::VALIDATE).body(json!({ "mfa_request_id": request_id, "mfa_payload": payload }));
    let response = attempt.choice.send(context, call).await.map_err(explain)?;
    WAITING.clear(context);
    attempt.complete(context, &keyward_api::parse(&response["auth"])?).await?;
    Reply::redirect(attempt.next())
}

pub(super) async fn enrol(context: &Context) -> Outcome {
    let Some(Waiting { step: Step::Enrolment { token, method }, .. }) = WAITING.read(context) else {
        return Err(expired());
    };
    let token = Some(token.expose());
    if !context.typed("code").is_empty() {
        context.call_as(token, factors::with_code(context, &VERIFY_MFA)).await.map_err(explain)?;
    }
    let enrolment = context.call_as(token, factors::with_method(&ENROL_MFA, &method)).await.map_err(explain)?;
    Reply::fragment(&NewKey::new(enrolment, "login-confirm"))
}

pub(super) async fn confirm(context: &Context) -> Outcome {
    let Some(Waiting { attempt, step: Step::Enrolment { token, .. } }) = WAITING.read(context) else {
        return Err(expired());
    };

    let call = factors::with_code(context, &CONFIRM_MFA);
    let response = context.send_as(Some(token.expose()), Call::to_route(&call.request)).await;
    let response = response.map_err(explain)?;
    WAITING.clear(context);

    // The recovery codes are shown even if the login needs a further factor or fails: the next login says why.
    let auth: Auth = keyward_api::parse(&response["auth"]).unwrap_or_default();
    let is_logged_in = issued_token(&auth).is_some() && attempt.complete(context, &auth).await.is_ok();
    let codes = call.read(&response)?;
    let codes = match is_logged_in {
        true => NewRecoveryCodes::new(codes, "Continue", attempt.next()),
        false => NewRecoveryCodes::new(codes, "Log in again", attempt.again()),
    };
    Reply::fragment(&codes)
}

fn explain(failure: Failure) -> Failure {
    let has_expired = failure.is_invalid_token() || failure.is(Code::LOGIN_EXPIRED);
    if has_expired { expired() } else { factors::explain(failure) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn asks_for_no_code_that_another_makes_needless() {
        for (enforcements, expected) in [("a", "a"), ("a a", "a"), ("ab a", "a"), ("a b", "a b"), ("ab bc", "ab bc")] {
            let any = |ids: &str| json!({ "any": ids.chars().map(|id| json!({ "id": id })).collect::<Vec<_>>() });
            let constraints: Map<_, _> =
                enforcements.split(' ').enumerate().map(|(at, ids)| (at.to_string(), any(ids))).collect();
            let lists = lists(&keyward_api::parse(&json!({ "mfa_constraints": constraints })).unwrap());
            let ids: Vec<String> = lists.iter().map(|list| list.iter().map(|app| app.id.as_str()).collect()).collect();
            assert_eq!(ids.join(" "), expected);
        }
    }
}
