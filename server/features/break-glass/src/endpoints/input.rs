//! Parses the requests about emergency accesses.

use keyward_api::break_glass::{EmergencyQuery, Request, SECRETS_MAX, TicketParts, TicketReference};
use keyward_cedar::Action;
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::request::input::invalid;
use keyward_model::SecretUri;
use keyward_model::event::Ulid;
use keyward_model::secret_uri::{ARN_PREFIX, Form};
use keyward_wire::fields::Params;
use keyward_wire::json::Kind;

use crate::request::EmergencyInput;
use crate::viewer::Filter;

pub(super) fn request(context: &Context<'_>, request: Request) -> Result<EmergencyInput, Refusal> {
    let names = match (request.uri, request.uris.len()) {
        (Some(uri), 0) => vec![uri],
        (None, 1..=SECRETS_MAX) => request.uris,
        _ => return Err(invalid("give `uri`, or `uris` with 1 to 10 secrets")),
    };
    let uris = names.iter().map(|name| uri(context, name)).collect::<Result<_, _>>()?;

    let ticket_alias = request.ticket_alias.map(TicketReference::Text);
    let tickets = match either(request.ticket, ticket_alias, "give `ticket` or `ticketUrl`, not both")? {
        Some(TicketReference::Text(text)) => vec![text],
        Some(TicketReference::Parts(TicketParts { id, url })) => url.into_iter().chain(id).collect(),
        None => Vec::new(),
    };

    Ok(EmergencyInput {
        uris,
        reason: request.reason,
        tickets,
        minutes: either(request.duration_minutes, request.duration_alias, "give the duration once")?,
        uses: either(request.max_uses_per_secret, request.max_uses_alias, "give the uses once")?,
    })
}

/// The member `comment`, or `reason` as the inbox calls it.
pub(super) fn comment(comment: Option<String>, reason: Option<String>) -> Result<String, Refusal> {
    Ok(either(comment, reason, "give `comment` or `reason`, not both")?.unwrap_or_default())
}

pub(super) fn filter(query: &EmergencyQuery) -> Result<Filter, Refusal> {
    let cursor = |text| Ulid::parse(text).ok_or(invalid("`after` must be the `next` of a page"));
    let after = query.after.as_deref().map(cursor).transpose()?;
    Ok(Filter { is_open: query.open == Some(true), is_own: query.own == Some(true), after })
}

/// The first secret of a request or a read, for the audit record of a caller without a valid token.
pub(super) fn first_secret(params: &Params<'_>) -> Option<(SecretUri, Action)> {
    let body = params.body()?.raw();
    let first =
        body.get("uri").or_else(|| body.get("uris").filter(|uris| uris.kind() == Kind::Array)?.elements().next())?;
    Some((SecretUri::parse(&first.string()?, Form::Secret).ok()?, Action::BreakGlass))
}

/// A name without a scheme gets that of its mount.
fn uri(context: &Context<'_>, name: &str) -> Result<SecretUri, Refusal> {
    let uri = if name.contains("://") || name.starts_with(ARN_PREFIX) {
        SecretUri::parse(name, Form::Secret)?
    } else {
        let tables = context.worker.tables()?;
        let mount = name.split('/').next().unwrap_or_default();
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

/// A member that has two names.
fn either<T>(one: Option<T>, other: Option<T>, if_both: &'static str) -> Result<Option<T>, Refusal> {
    if one.is_some() && other.is_some() { Err(invalid(if_both)) } else { Ok(one.or(other)) }
}
