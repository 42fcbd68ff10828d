//! `sys/access-requests`: asks for a grant that another person approves, and collects it.

use keyward_api::grant_requests::{AccessRequest, GrantRequest};
use keyward_api::routes::approvals::{COLLECT_GRANT, REQUEST_GRANT};
use keyward_approvals::access::{self, AccessTerms};
use keyward_approvals::kind::check_reason;
use keyward_cedar::Action;
use keyward_core::error::{Detail, Refusal};
use keyward_core::identity::scopes::Scope::{SecretsLease, SecretsRead, SecretsUse};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::credential;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Guard, Handler, Safeguard, ScopeRule};
use keyward_core::request::input::invalid;
use keyward_model::event::EventKind;
use keyward_model::secret_uri::Selector;
use keyward_model::text::pasted;
use keyward_node::config::{GRANT_TTL_S_MAX, GRANT_USES_MAX};
use keyward_wire::response::ApiResponse;

use super::{input, output};

/// The lifetime of the grant, unless the request gives one.
const MINUTES_DEFAULT: u32 = 15;

/// The endpoints below `sys/`.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.access-requests.create",
        effect: Effect::Neutral,
        scopes: ScopeRule::AnyOf(&[SecretsRead, SecretsUse, SecretsLease]),
        guard: Guard::Authenticated,
        audit: AuditSpec::new(EventKind::ApprovalRequested, "read", "approvals"),
        handler: Handler::Async(|context, _| Box::pin(create(context))),
        ..Endpoint::WRITE.serving(&REQUEST_GRANT)
    },
    Endpoint {
        name: "sys.access-requests.collect",
        credential: Some(&credential::GRANT),
        effect: Effect::Widens(Safeguard::Review),
        scopes: ScopeRule::AnyOf(&[SecretsRead, SecretsUse, SecretsLease]),
        guard: Guard::Authenticated,
        audit: AuditSpec::new(EventKind::GrantIssued, "read", "grants"),
        handler: Handler::Async(|context, id| Box::pin(collect(context, id))),
        ..Endpoint::WRITE.serving(&COLLECT_GRANT)
    },
];

async fn create(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let AccessRequest { uri, action, destination, purpose, uses, minutes, reason } = context.input(&REQUEST_GRANT)?;
    let grant = GrantRequest { uri, action, destination, purpose, ..GrantRequest::default() };
    let params = input::single(context, &grant).map_err(with_cause)?;

    // The approver would not know which version she approves.
    if matches!(params.uri.selector(), Some(Selector::Alias(_))) {
        return Err(with_cause(invalid("`uri` must not have an alias: name a version, or none for the current one")));
    }

    let reason = pasted(reason.as_deref().unwrap_or_default());
    check_reason(reason)?;

    let wanted = AccessTerms {
        uri: params.uri.to_string(),
        is_use: params.action == Action::Use,
        is_lease: params.action == Action::IssueLease,
        destination: params.destination,
        purpose: params.purpose,
        uses: number(uses.map(u64::from), "uses", GRANT_USES_MAX)?.unwrap_or(1),
        minutes: number(minutes, "minutes", GRANT_TTL_S_MAX / 60)?.unwrap_or(MINUTES_DEFAULT),
        reason: reason.to_owned(),
    };
    respond(&REQUEST_GRANT, &access::request(context, &wanted).await?)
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
    respond(&COLLECT_GRANT, &output::issued(&*context.keys()?, &issued))
}

fn number(given: Option<u64>, name: &str, max: u32) -> Result<Option<u32>, Refusal> {
    let checked = |number: u64| {
        let number = u32::try_from(number).ok().filter(|number| (1..=max).contains(number));
        number.ok_or_else(|| Refusal::malformed(format!("`{name}` must be a number from 1 to {max}")))
    };
    given.map(checked).transpose()
}
