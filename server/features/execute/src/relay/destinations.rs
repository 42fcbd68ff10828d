//! `POST /v1/execute/destinations`: tells a proxy which requests to relay.

use keyward_api::egress::{Connector, Rule, Scheme};
use keyward_api::relay::{Destination, Destinations, DestinationsRequest};
use keyward_api::routes::execute::LIST_DESTINATIONS;
use keyward_cedar::Action;
use keyward_core::audit::references;
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::uses;
use keyward_core::request::access::AccessRequest;
use keyward_egress::rule::DEFAULT_METHODS;
use keyward_wire::response::ApiResponse;

use crate::rules::SecretRules;
use crate::steps::{Preflight, parse_uri};

const UNVERSIONED: &str =
    "secrets of KV version 1 cannot be used in calls: upgrade the mount with `keyward kv enable-versioning`";

pub(super) async fn list(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let request: DestinationsRequest = super::read_request(context)?;
    let uri = parse_uri(&request.uri)?;
    let purpose = request.purpose.as_deref();
    let secret = references::of_uri(&*context.keys()?, &uri.to_string());
    context.update_audit(|audit| audit.set_secret(secret));

    let rules = SecretRules::of_uri(context.worker, &uri)?;
    let preflight = request.check.as_ref().map(|check| Preflight::new(context, &uri, purpose, check)).transpose()?;
    let mut destinations = Vec::new();
    for rule in rules.iter().flat_map(SecretRules::all).filter(|rule| rule.connector == Connector::Http) {
        let to = uses::Destination::new(Connector::Http.as_str(), &rule.host, rule.port);
        let (is_permitted, fault) = match &preflight {
            Some(preflight) => preflight.run(rule, &to).await?,
            None => (false, None),
        };
        if is_permitted || context.may_use(&uri, &to, purpose)? {
            destinations.push(describe(rule, fault.as_ref()));
        }
    }

    if destinations.is_empty() && !context.may_use(&uri, &uses::Destination::UNSPECIFIED, purpose)? {
        let question = AccessRequest::from_uri(&context.worker.app, &uri, Action::Use);
        let question = AccessRequest { purpose, ..question.with_destination(uses::Destination::UNSPECIFIED) };
        let tables = context.worker.tables()?;
        if tables.mounts.get(&format!("{}/", uri.mount())).is_some_and(|it| it.has_secrets() && !it.has_uris()) {
            // Only a caller with rights on the path learns of the mount.
            let on_path = AccessRequest { scheme: None, ..question.clone() };
            if context.worker.decide_secret(context.session()?, context.request, &on_path)?.is_allowed() {
                let text = format!("`{}/`: {UNVERSIONED}", uri.mount());
                return Err(Refusal::Described(Problem::UNSUPPORTED_ENGINE, text.into()));
            }
        }

        // Lets the caller ask for the cause.
        let denial = context.worker.cache_denial(context.session()?, context.request, None, Some(&question));
        context.update_audit(|audit| audit.denial = Some(denial));
        return Err(Refusal::Denied);
    }

    respond(&LIST_DESTINATIONS, &Destinations { destinations })
}

fn describe(rule: &Rule, fault: Option<&Refusal>) -> Destination {
    Destination {
        rule: rule.id.clone(),
        scheme: rule.scheme.unwrap_or(Scheme::Https).name().to_owned(),
        host: rule.host.clone(),
        port: rule.port,
        methods: if rule.methods.is_empty() { DEFAULT_METHODS.map(str::to_owned).into() } else { rule.methods.clone() },
        path_prefix: rule.path_prefix.as_deref().unwrap_or("/").to_owned(),
        placements: rule.placements.clone(),
        fault: fault.map(super::call::failure),
    }
}
