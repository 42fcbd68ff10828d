//! `sys/access-requests`: asks for a grant that another person approves, and collects it.

use keyward_approvals::access::{self, AccessTerms};
use keyward_approvals::kind::check_reason;
use keyward_cedar::Action;
use keyward_core::error::{Detail, Refusal};
use keyward_core::identity::scopes::Scope::{SecretsLease, SecretsRead, SecretsUse};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::credential;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Guard, Handler, Safeguard, ScopeRule};
use keyward_core::request::input::{Members, invalid};
use keyward_model::event::EventKind;
use keyward_model::secret_uri::Selector;
use keyward_model::text::pasted;
use keyward_node::config::{GRANT_TTL_S_MAX, GRANT_USES_MAX};
use keyward_wire::fields::Field;
use keyward_wire::response::ApiResponse;
use serde_json::json;

use super::{input, output};

/// The handler checks those of a grant, with the error codes of the native API.
const FIELDS: [Field; 7] = [
    Field::text("uri").checked_by_handler(),
    Field::text("action").checked_by_handler(),
    Field::map("destination").checked_by_handler(),
    Field::text("purpose").checked_by_handler(),
    Field::int("uses"),
    Field::int("minutes"),
    Field::text("reason"),
];
/// The lifetime of the grant, unless the request gives one.
const MINUTES_DEFAULT: u32 = 15;

/// The endpoints below `sys/`.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.access-requests.create",
        pattern: "access-requests",
        fields: &FIELDS,
        effect: Effect::Neutral,
        scopes: ScopeRule::AnyOf(&[SecretsRead, SecretsUse, SecretsLease]),
        guard: Guard::Authenticated,
        audit: AuditSpec::new(EventKind::ApprovalRequested, "read", "approvals"),
        handler: Handler::Async(|context, _| Box::pin(create(context))),
        ..Endpoint::WRITE
    },
    Endpoint {
        name: "sys.access-requests.collect",
        pattern: "access-requests/*/collect",
        credential: Some(&credential::GRANT),
        fields: &[],
        effect: Effect::Widens(Safeguard::Review),
        scopes: ScopeRule::AnyOf(&[SecretsRead, SecretsUse, SecretsLease]),
        guard: Guard::Authenticated,
        audit: AuditSpec::new(EventKind::GrantIssued, "read", "grants"),
        handler: Handler::Async(|context, id| Box::pin(collect(context, id))),
        ..Endpoint::WRITE
    },
];

async fn create(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let body = Members::of(context.params.body(), &FIELDS.map(|field| field.name())).map_err(with_cause)?;
    let params = input::single(context, &body.read()?).map_err(with_cause)?;

    // The approver would not know which version she approves.
    if matches!(params.uri.selector(), Some(Selector::Alias(_))) {
        return Err(with_cause(invalid("`uri` must not have an alias: name a version, or none for the current one")));
    }

    let reason = context.params.text("reason")?;
    let reason = pasted(&reason);
    check_reason(reason)?;

    let wanted = AccessTerms {
        uri: params.uri.to_string(),
        is_use: params.action == Action::Use,
        is_lease: params.action == Action::IssueLease,
        destination: params.destination,
        purpose: params.purpose,
        uses: number(context, "uses", GRANT_USES_MAX)?.unwrap_or(1),
        minutes: number(context, "minutes", GRANT_TTL_S_MAX / 60)?.unwrap_or(MINUTES_DEFAULT),
        reason: reason.to_owned(),
    };
    Ok(ApiResponse::data(&json!(access::request(context, &wanted).await?)))
}

/// Below `sys/`, an explained problem would show only its title.
fn with_cause(refusal: Refusal) -> Refusal {
    match refusal {
        Refusal::Explained(problem, Detail::Text(text)) => Refusal::Described(problem, text.into()),
        other => other,
    }
}

async fn collect(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    let issued = access::collect(context, id).await?;
    Ok(ApiResponse::data(&json!(output::issued(&*context.keys()?, &issued))))
}

fn number(context: &Context<'_>, name: &str, max: u32) -> Result<Option<u32>, Refusal> {
    let checked = |number: i64| {
        let number = u32::try_from(number).ok().filter(|number| (1..=max).contains(number));
        number.ok_or_else(|| Refusal::malformed(format!("`{name}` must be a number from 1 to {max}")))
    };
    context.params.int(name)?.map(checked).transpose()
}
