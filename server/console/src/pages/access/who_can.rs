//! The subjects that are permitted an action on a secret.

use askama::Template;
use keyward_api::questions::WhoCanRequest;
use keyward_api::routes::policies::WHO_CAN;

use super::listing::Named;
use super::question::{Question, reworded};
use super::sentences::Sentences;
use super::{Denied, RULES_PATH};
use crate::context::Context;
use crate::reply::{Outcome, Page, Reply};
use crate::view::{Command, Count, Link};

/// The subjects on a page. Each page examines the callers of all earlier ones again.
const SUBJECTS_MAX: usize = 200;

#[derive(Template)]
#[template(path = "access/who_can.html")]
struct Form<'a> {
    question: Question<'a>,
    result: Link,
}

pub(super) async fn page(context: &Context) -> Outcome {
    let question = Question::read(context);
    let command = question.command(Command::new("authz who-can"));
    let result = question.link("who-can-result").with("after", context.param("after"));
    Ok(Page::new("Who can", &Form { question, result })?.command(command).reply())
}

#[derive(Template)]
#[template(path = "access/who_can_result.html")]
struct Subjects<'a> {
    question: Question<'a>,
    action: String,
    rows: Vec<Row>,
    next: Option<Link>,
    /// Whether earlier pages have subjects.
    is_continued: bool,
}

struct Row {
    subject: String,
    by: Named,
    rule: String,
    tokens: Option<Count>,
    why: Option<Link>,
}

pub(super) async fn result(context: &Context) -> Outcome {
    if !context.may("read", RULES_PATH).await {
        return Reply::fragment(&Denied { what: "who has access", capability: "read", path: RULES_PATH });
    }

    let question = Question::read(context);
    let mut body = WhoCanRequest::from(question.body(context).await?);
    let action = body.action.as_deref().unwrap_or_default().replace('_', " ");
    body.limit = Some(SUBJECTS_MAX);
    body.after = context.has("after").then(|| context.param("after").into());

    let page = context.call(WHO_CAN.with(&body)).await.map_err(reworded)?;
    let sentences = Sentences::on(context, question.path).await;
    let rows = page.who.into_iter().map(|one| {
        let policy = one.by.strip_prefix("ACL policy ");
        let link = policy.map_or_else(|| Link::to("rules"), |name| Link::to("policy").with("name", name));
        Row {
            // A rule names a kind of caller, which `explain` cannot be asked about.
            why: (policy.is_some() || one.tokens.is_some())
                .then(|| question.link("explain").with("principal", &one.subject)),
            by: Named { name: sentences.of(&one.by), link: Some(link) },
            subject: one.name.unwrap_or(one.subject),
            rule: one.rule.unwrap_or_default(),
            tokens: one.tokens.map(Count),
        }
    });
    let rows = rows.collect();
    let next = page.next.map(|after| question.link("who-can").with("after", after));
    Reply::fragment(&Subjects { question, action, rows, next, is_continued: context.has("after") })
}
