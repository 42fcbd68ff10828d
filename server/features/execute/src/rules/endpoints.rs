//! The endpoints of egress rules. Policies and rules see each request as one for `sys/egress/<mount>/<path>`.

use std::sync::Arc;

use keyward_api::route::Route;
use keyward_api::routes::execute::{
    GET_EGRESS_RULES_AT_PATH, LIST_EGRESS_RULES, REMOVE_EGRESS_RULES_AT_PATH, SET_EGRESS_RULES_AT_PATH,
    TEST_EGRESS_RULES,
};
use keyward_cedar::Action;
use keyward_core::audit::record::AuditContext;
use keyward_core::authorization::secret::{Change, Read};
use keyward_core::error::Refusal;
use keyward_core::identity::scopes::Scope::SecretsAdmin;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{AuditSpec, Call, Effect, Endpoint, Guard, Handler, Safeguard, ScopeRule};
use keyward_core::request::{Reply, Request};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_model::Id;
use keyward_policy::{Operation, Parameters};
use keyward_secrets::store::canonical_folder;
use keyward_wire::fields::Params;
use keyward_wire::response::ApiResponse;
use serde::de::DeserializeOwned;

use super::{acl_path, cache, change, listing, status, test_call};

/// The most bytes of a request's body. Exceeding the limit gives 413.
const BODY_BYTES_MAX: usize = 256 << 10;

/// The `object` of audit records about egress rules.
pub const AUDIT_OBJECT: &str = "egress_rules";

/// The endpoints below `sys/`.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint { name: "sys.egress.read", ..READ.serving(&GET_EGRESS_RULES_AT_PATH) },
    Endpoint { name: "sys.egress.change", ..CHANGE.serving(&SET_EGRESS_RULES_AT_PATH) },
    Endpoint { name: "sys.egress.remove", ..CHANGE.serving(&REMOVE_EGRESS_RULES_AT_PATH) },
    Endpoint { name: "sys.egress.test", verb: "test", accepts_folder: true, ..READ.serving(&TEST_EGRESS_RULES) },
    Endpoint {
        name: "sys.egress.list",
        guard: Guard::Authenticated,
        handler: Handler::Async(|context, _| Box::pin(listing::list(context))),
        ..READ.serving(&LIST_EGRESS_RULES)
    },
];

const READ: Endpoint = Endpoint {
    scopes: ScopeRule::AnyOf(&[SecretsAdmin]),
    audit: AuditSpec::system(AUDIT_OBJECT),
    handler: Handler::Call(parse),
    ..Endpoint::READ
};
const CHANGE: Endpoint = Endpoint {
    effect: Effect::Widens(Safeguard::Approval),
    scopes: READ.scopes,
    accepts_folder: true,
    audit: AuditSpec::config(AUDIT_OBJECT),
    handler: READ.handler,
    ..Endpoint::WRITE
};

struct RulesCall {
    /// `None` if the path names no mount with secrets, which only a permitted caller learns.
    mount: Option<Arc<Mount>>,
    secret_path: String,
    acl_path: String,
    operation: Operation,
    is_test: bool,
}

fn parse(
    worker: &Worker,
    request: &Request,
    _: &Params<'_>,
    audit: &mut AuditContext,
) -> Result<Box<dyn Call>, Refusal> {
    let below_sys = request.path.strip_prefix("sys/").and_then(|rest| rest.split_once('/'));
    let (route, name) = below_sys.ok_or(Refusal::UnsupportedPath)?;
    let tables = worker.tables()?;

    // A mount without its slash would be a second name for its folder, which a policy for the first does not match.
    let found =
        tables.mounts.resolve(name).filter(|(mount, _)| mount.has_egress_rules() && name.starts_with(&mount.path));
    if let Some((mount, path)) = found {
        audit.set_secret(mount.references(&*worker.app.barrier.keyring()?, path, None));
        audit.provider = mount.provider_name();
    }

    let is_test = route == "egress-test";
    Ok(Box::new(RulesCall {
        mount: found.map(|(mount, _)| Arc::clone(mount)),
        secret_path: found.map(|(_, path)| path).unwrap_or_default().to_owned(),
        acl_path: acl_path(name, ""),
        operation: if is_test { Operation::Read } else { request.operation },
        is_test,
    }))
}

impl RulesCall {
    async fn run(&self, context: &Context<'_>) -> Result<ApiResponse, Refusal> {
        const NO_MOUNT: &str = "the path must begin with a mount of secrets or database roles, and a slash";
        const NO_ROLE: &str = "name a role as `MOUNT/ROLE`, or all roles as `MOUNT/`";

        let mount = self.mount.as_ref().ok_or_else(|| Refusal::malformed(NO_MOUNT))?;
        let path = self.secret_path.as_str();
        if canonical_folder(path).is_none() {
            return Err(Refusal::malformed("the path has an empty segment"));
        }
        if mount.has_resources() && path.contains('/') {
            return Err(Refusal::malformed(NO_ROLE));
        }

        match self.operation {
            _ if self.is_test => {
                let request = parse_body(context, &TEST_EGRESS_RULES)?;
                respond(&TEST_EGRESS_RULES, &test_call::test(context, mount, path, &request).await?)
            }
            Operation::Read => {
                let own = cache::list(context.worker, mount.id, path)?;
                let status = status(context.worker, mount, path, own.as_deref())?;
                respond(&GET_EGRESS_RULES_AT_PATH, &status)
            }
            Operation::Update if path.ends_with('*') => {
                Err(Refusal::malformed("a path has no wildcards: name the folder, with a final slash"))
            }
            _ => change(context, mount, path).await,
        }
    }
}

impl Call for RulesCall {
    fn path(&self) -> &str {
        &self.acl_path
    }

    fn operation(&self) -> Operation {
        self.operation
    }

    fn action(&self) -> Action {
        Action::Administer
    }

    fn secret(&self) -> (&str, Option<Id>) {
        (&self.secret_path, None)
    }

    fn read(&self) -> Option<Read> {
        None
    }

    fn change(&self, _: &Params<'_>) -> Option<Change> {
        None
    }

    fn mount(&self) -> Option<&Arc<Mount>> {
        self.mount.as_ref()
    }

    fn parameters<'a>(&'a self, params: &'a Params<'a>) -> Box<dyn Parameters + 'a> {
        Box::new(OwnParameters(params))
    }

    fn execute<'a>(&'a self, context: &'a Context<'a>) -> Reply<'a> {
        Box::pin(self.run(context))
    }
}

struct OwnParameters<'a>(&'a Params<'a>);

impl Parameters for OwnParameters<'_> {
    fn each(&self, visit: &mut dyn FnMut(&str, &serde_json::Value) -> bool) {
        self.0.each(visit);
    }
}

/// Reads the body of a route strictly. The error names an unknown member of a rule, and quotes no value.
pub(super) fn parse_body<In: DeserializeOwned, Out>(
    context: &Context<'_>,
    _: &Route<In, Out, 1>,
) -> Result<In, Refusal> {
    if context.request.body.len() > BODY_BYTES_MAX {
        return Err(Refusal::TooLarge);
    }
    let text = context.params.body().map_or("{}", |body| body.raw().text());
    keyward_api::parse_text(text, keyward_api::Null::OnlyInOption).map_err(|error| {
        let described = serde_json::from_str::<In>(text).err().map(|it| keyward_egress::rule::describe_error(&it));
        Refusal::malformed(described.unwrap_or_else(|| error.to_string()))
    })
}
