//! Parses the requests about emergency accesses.

use std::borrow::Cow;

use keyward_api::break_glass::{Outcome, SECRETS_MAX};
use keyward_cedar::Action;
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::request::input::{Members, Query, invalid};
use keyward_model::SecretUri;
use keyward_model::event::Ulid;
use keyward_model::secret_uri::Form;
use keyward_wire::fields::Params;
use keyward_wire::json::{Kind, Raw};

use crate::request::EmergencyInput;
use crate::viewer::Filter;

const REQUEST_FIELDS: [&str; 9] = [
    "uris",
    "uri",
    "reason",
    "ticket",
    "ticketUrl",
    "duration_minutes",
    "durationMinutes",
    "max_uses_per_secret",
    "maxUsesPerSecret",
];
const INVALID_URIS: &str = "give `uri`, or `uris` with 1 to 10 secrets";
const INVALID_TICKET: &str = "give `ticketUrl`, or `ticket` as a string or as an object with `id` and `url`";

/// Checks the members of a body, and requires an empty query.
pub(super) fn body<'a>(context: &'a Context<'_>, known: &[&str]) -> Result<Members<'a>, Refusal> {
    Query::read(&context.request.query, &[])?;
    Members::of(context.params.body(), known)
}

pub(super) fn request(context: &Context<'_>) -> Result<EmergencyInput, Refusal> {
    let body = body(context, &REQUEST_FIELDS)?;
    let names = names(given(body, "uri"), given(body, "uris")).ok_or_else(|| invalid(INVALID_URIS))?;
    Ok(EmergencyInput {
        uris: names.iter().map(|name| uri(context, name)).collect::<Result<_, _>>()?,
        reason: body.text_or_null("reason", "`reason` must be a string")?.unwrap_or_default().into_owned(),
        tickets: tickets(body)?,
        minutes: number(body, ["duration_minutes", "durationMinutes"], "give the duration once, in whole minutes")?,
        uses: number(body, ["max_uses_per_secret", "maxUsesPerSecret"], "give the uses once, as a whole number")?,
    })
}

/// The member `comment`, or `reason` as the inbox calls it.
pub(super) fn comment(body: Members<'_>) -> Result<Cow<'_, str>, Refusal> {
    const MESSAGE: &str = "give `comment` or `reason`, as a string";
    match (body.text_or_null("comment", MESSAGE)?, body.text_or_null("reason", MESSAGE)?) {
        (Some(_), Some(_)) => Err(invalid(MESSAGE)),
        (comment, reason) => Ok(comment.or(reason).unwrap_or_default()),
    }
}

pub(super) fn outcome(body: Members<'_>) -> Result<Outcome, Refusal> {
    let outcome = body.get("outcome").and_then(|raw| serde_json::from_str(raw.text()).ok());
    outcome.ok_or_else(|| invalid("`outcome` must be \"justified\" or \"unjustified\""))
}

pub(super) fn filter(query: &str) -> Result<Filter, Refusal> {
    let query = Query::read(query, &["open", "own", "after"])?;
    let flag = |name| query.get(name).map_or(Ok(false), str::parse);
    let flag = |name| flag(name).map_err(|_| invalid("`open` and `own` must be true or false"));
    let after = query.get("after").map(|text| Ulid::parse(text).ok_or(invalid("`after` must be the `next` of a page")));
    Ok(Filter { is_open: flag("open")?, is_own: flag("own")?, after: after.transpose()? })
}

/// The first secret of a request or a read, for the audit record of a caller without a valid token.
pub(super) fn first_secret(params: &Params<'_>) -> Option<(SecretUri, Action)> {
    let body = params.body()?.raw();
    let uri = SecretUri::parse(names(body.get("uri"), body.get("uris"))?.first()?, Form::Secret).ok()?;
    Some((uri, Action::BreakGlass))
}

fn given<'a>(body: Members<'a>, name: &str) -> Option<Raw<'a>> {
    body.get(name).filter(|raw| raw.kind() != Kind::Null)
}

/// At most one name more than the limit is parsed.
fn names<'a>(one: Option<Raw<'a>>, several: Option<Raw<'a>>) -> Option<Vec<Cow<'a, str>>> {
    match (one, several) {
        (Some(one), None) => Some(vec![one.string()?]),
        (None, Some(list)) if list.kind() == Kind::Array => {
            list.elements().take(SECRETS_MAX + 1).map(|it| it.string()).collect()
        }
        _ => None,
    }
}

/// A name without a scheme gets that of its mount.
fn uri(context: &Context<'_>, name: &str) -> Result<SecretUri, Refusal> {
    let uri = if name.contains("://") {
        SecretUri::parse(name, Form::Secret)?
    } else {
        let (tables, mount) = (context.worker.tables()?, name.split('/').next().unwrap_or_default());
        SecretUri::parse(&format!("{}://{name}", tables.mounts.scheme_of(mount)), Form::Secret)?
    };
    if uri.is_resource() {
        return Err(Refusal::explained(
            Problem::UNSUPPORTED_ENGINE,
            "break-glass is for KV secrets, not for roles or keys",
        ));
    }
    Ok(uri)
}

/// The URL before the id.
fn tickets(body: Members<'_>) -> Result<Vec<String>, Refusal> {
    let texts = match (given(body, "ticket"), given(body, "ticketUrl")) {
        (Some(_), Some(_)) => return Err(invalid(INVALID_TICKET)),
        (Some(object), None) if object.kind() == Kind::Object => {
            let ticket = Members::within(object, &["id", "url"])?;
            [given(ticket, "url"), given(ticket, "id")]
        }
        (ticket, url) => [ticket, url],
    };
    let texts = texts.into_iter().flatten().map(|raw| raw.string().map(Cow::into_owned));
    texts.collect::<Option<_>>().ok_or_else(|| invalid(INVALID_TICKET))
}

fn number(body: Members<'_>, names: [&str; 2], message: &'static str) -> Result<Option<u32>, Refusal> {
    match names.map(|name| given(body, name)) {
        [Some(_), Some(_)] => Err(invalid(message)),
        [one, other] => one.or(other).map(|raw| raw.text().parse().map_err(|_| invalid(message))).transpose(),
    }
}
