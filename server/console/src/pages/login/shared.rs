//! Opens a shared secret or an invitation. The token is in the link's fragment, which no proxy or preview receives.

use askama::Template;
use keyward_api::Hidden;
use keyward_api::error::Code;
use serde_json::{Value, json};

use super::credentials::suffix;
use crate::call::{Call, Failure};
use crate::context::Context;
use crate::pages::manage::form::Receipt;
use crate::reply::{Outcome, Page, Reply};
use crate::view::{Command, Link};

#[derive(Template)]
#[template(path = "login/shared.html")]
struct Prompt;

pub(super) async fn show(_: &Context) -> Outcome {
    Ok(Page::new("A secret was shared with you", &Prompt)?.command(Command::new("unwrap TOKEN")).reply())
}

pub(super) async fn open(context: &Context) -> Outcome {
    let token = super::invitation::token_of_link(context)?;

    let call = Call::post("sys/wrapping/unwrap").body(json!({})).in_tenant(suffix(token))?;
    let response = context.send_as(Some(token), call).await.map_err(|failure| {
        if !failure.is(Code::INVALID_WRAPPING_TOKEN) && !failure.is_invalid_token() {
            return failure;
        }
        Failure::invalid("This link has expired, was already opened, or is incomplete.")
            .with_hint("If you did not open it, tell the sender: somebody else may have the secret.")
    })?;
    if let Some(issued) = response["auth"]["client_token"].as_str() {
        let notice = "Store this token safely now: it is not shown again. Then continue, and log in with it.";
        let login = Link::to("login").with("method", "token").with("tenant", suffix(issued));
        let mut receipt = Receipt::new(notice.to_owned(), login);
        receipt.values.push(("Token".to_owned(), Hidden::new(issued)));
        return Reply::fragment(&receipt);
    }

    let notice = "Copy what you need now. The link is used up, and this page is not shown again.";
    let mut receipt = Receipt::new(notice.to_owned(), Link::to("./"));
    for (name, value) in response["data"].as_object().into_iter().flatten() {
        let text = if let Value::String(text) = value { text.clone() } else { value.to_string() };
        receipt.values.push((name.clone(), Hidden::new(text)));
    }

    Reply::fragment(&receipt)
}
