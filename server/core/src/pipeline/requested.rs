//! The authorization for the request that the enforcement point permitted. The operation is read from the request, so a handler
//! cannot supply another version or payload.

use keyward_api::kv::AliasMove;
use keyward_api::routes::secrets::MOVE_KV_ALIAS;
use keyward_cedar::Action;
use keyward_kv::{Expected, MetadataChange, Verb, cas_parameter, to_stored};
use keyward_model::SecretBytes;
use keyward_policy::{Operation, Verdict};
use keyward_wire::fields::Params;
use keyward_wire::json::Raw;

use crate::authorization::rights::Rights;
use crate::authorization::secret::{
    Authorization, Authorizer, Change, Lifecycle, List, Read, ReadMetadata, Reason, SecretOperation, Terms,
    VersionSelector,
};
use crate::error::Refusal;
use crate::pipeline::context::Context;
use crate::pipeline::endpoint::Guard;
use crate::request::access::AccessRequest;

/// An operation that can be parsed from a request.
pub trait Requested: SecretOperation + Sized {
    /// Parses the operation from the request.
    ///
    /// # Errors
    /// The request is malformed.
    fn from_request(context: &Context<'_>) -> Result<Self, Refusal>;
}

impl<'a> Context<'a> {
    /// The caller's rights in the context of this request.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn rights(&self) -> Result<Rights<'_>, Refusal> {
        Ok(self.worker.rights(self.session()?)?.for_request(self.request, self.permit.sender().proof()))
    }

    /// Returns an authorizer for further secrets on behalf of this request's caller.
    ///
    /// # Errors
    /// The request has no token.
    pub fn authorizer(&self) -> Result<Authorizer<'a>, Refusal> {
        let session = self.permit.session().ok_or(Refusal::Unauthenticated)?;
        Ok(Authorizer::new(self.worker, session, self.request, self.permit.sender().proof(), self.audit()))
    }

    /// Returns the authorization for this request, with the request's audit record.
    ///
    /// # Errors
    /// The request is malformed, a policy denies an implied route, or the endpoint was permitted for another action.
    pub fn authorization<O: Requested>(&self) -> Result<Authorization<'a, O>, Refusal> {
        let permit = self.permit;
        let route = self.permit.route();
        let call = self.permit.call();
        let operation = O::from_request(self)?;
        // The permit is for one action, so a handler must not get an authorization for another.
        if self.permitted_action() != Some(operation.action()) {
            return Err(Refusal::internal("a handler requested an action that its endpoint was not permitted"));
        }

        let mount = permit.mount().ok_or_else(|| Refusal::NoRoute(self.request.path.clone()))?;
        let (path, secret_id) = match call {
            Some(call) => call.secret(),
            None if route.endpoint.audit.secret => (route.captured(self.request), None),
            None => (self.request.path.get(route.relative_start..).unwrap_or_default(), None),
        };

        let authorizer = self.authorizer()?;
        if call.is_some() && operation.implied_route().is_some() {
            authorizer.check_implied(mount, path, &operation)?;
        }

        let (verb, acl_path) =
            call.map_or((self.request.operation, &*self.request.path), |call| (call.operation(), call.path()));
        let extension = if verb.is_listing() { authorizer.rights()?.extension(verb, acl_path) } else { None };
        let detailed = extension.map(|extension| extension.is_named && permit.is_by_acl());
        let terms = Terms {
            by_rule: None,
            by_acl: permit.is_by_acl(),
            only_operation: permit.only_operation(),
            keys_filter: permit.keys_filter().map(|filter| Box::new((filter.clone(), acl_path.to_owned()))),
            only_names: permit.only_names.clone(),
            detailed,
            needs_read: false,
            pagination_limit: permit.pagination_limit(),
            mounts_generation: route.mounts_generation,
        };

        #[expect(clippy::disallowed_methods, reason = "the enforcement point issued the permit for this request")]
        authorizer.permitted(mount, (path, secret_id), operation, terms)
    }

    /// Applies scopes, rules and the remote decision point to an action on a resource of the request's mount that only
    /// the handler can find, such as one on a name in the body. For ACL policies the request's own path decides.
    ///
    /// # Errors
    /// It is denied.
    pub fn require_action(&self, name: &str, action: Action) -> Result<(), Refusal> {
        let rights = self.rights()?;
        let question = AccessRequest::for_secret(self.mount()?, name, action);
        self.worker.check_scope_of(self.session()?, self.request, &question)?;
        let verdict =
            Verdict { allowed: self.permit.is_by_acl(), denied: false, ..rights.acl(&question.acl_request()) };
        self.authorizer()?.require_question(&verdict, question, None)
    }

    /// The action that policies and rules authorized. `None` for endpoints that check the token themselves.
    fn permitted_action(&self) -> Option<Action> {
        let endpoint = self.permit.route().endpoint;
        match self.permit.call() {
            _ if !matches!(endpoint.guard, Guard::Token) => None,
            Some(call) => Some(call.action()),
            None if endpoint.audit.engine == "cubbyhole" => Action::named(endpoint.audit.action),
            None => endpoint.audit.secret_action(),
        }
    }
}

impl Requested for Read {
    fn from_request(context: &Context<'_>) -> Result<Self, Refusal> {
        if let Some(call) = context.permit.call() {
            return call.read().ok_or_else(|| Refusal::internal("the call reads no value"));
        }
        let has_versions = is_kv2(context)
            || context.permit.mount().is_some_and(|mount| mount.resources().is_some_and(|it| it.serves_values));
        let version =
            if has_versions { VersionSelector::from_params(context.params)? } else { VersionSelector::Current };
        Ok(Self::new(version, Reason::Disclose))
    }
}

impl Requested for ReadMetadata {
    fn from_request(_: &Context<'_>) -> Result<Self, Refusal> {
        Ok(Self)
    }
}

impl Requested for List {
    fn from_request(context: &Context<'_>) -> Result<Self, Refusal> {
        Ok(if context.request.operation == Operation::Scan { Self::Recursive } else { Self::Folder })
    }
}

impl Requested for Change {
    fn from_request(context: &Context<'_>) -> Result<Self, Refusal> {
        let params = context.params;
        let verb = context.request.operation;
        if let Some(call) = context.permit.call() {
            return call.change(params).ok_or_else(|| Refusal::internal("the call changes nothing"));
        }

        let body = || context.body_text().unwrap_or_else(|| "{}".to_owned());
        Ok(match (context.permit.route().endpoint.audit.action, verb) {
            ("delete", Operation::Delete) => Self::DeleteCurrent,
            ("write", _) if !is_kv2(context) => {
                let body = context.body_text().ok_or_else(|| Refusal::malformed("missing data fields"))?;
                Self::write(to_stored(body.as_bytes()), None)
            }
            ("write", _) => {
                let data = params.map("data")?.ok_or_else(|| Refusal::malformed("no data provided"))?;
                if verb == Operation::Patch {
                    Self::Patch { data: SecretBytes::new(data.as_bytes().to_vec()), cas: cas(params) }
                } else {
                    Self::write(to_stored(data.as_bytes()), cas(params)?)
                }
            }
            ("destroy", Operation::Delete) => Self::Remove,
            ("delete", _) => Self::DeleteVersions(versions(params, "No version number provided")?),
            ("undelete", _) => Self::Undelete(versions(params, "No version number provided")?),
            ("destroy", _) => Self::Destroy(versions(params, "no version number provided")?),
            ("write_metadata", _) => {
                let verb = if verb == Operation::Patch { Verb::Patch } else { Verb::Write };
                if context.mount()?.is_local() {
                    Self::UpdateMetadata(Box::new(MetadataChange::from_params(params, verb)?), verb)
                } else {
                    Self::ForwardMetadata(body(), verb)
                }
            }
            ("promote", _) => Self::Lifecycle(set_alias(context.input(&MOVE_KV_ALIAS)?)?),
            ("administer", _) => Self::ForwardConfig(body()),
            _ => return Err(Refusal::internal("the endpoint changes no secret")),
        })
    }
}

fn is_kv2(context: &Context<'_>) -> bool {
    context.permit.route().endpoint.audit.engine == "kv2"
}

fn cas(params: &Params<'_>) -> Result<Option<i64>, Refusal> {
    let options = params.map("options")?;
    Ok(options.map(|options| cas_parameter(Raw::trusted(&options))).transpose()?.flatten())
}

/// Vault's messages for a missing list differ in case between routes.
fn versions(params: &Params<'_>, missing: &'static str) -> Result<Vec<i64>, Refusal> {
    params.ints("versions")?.filter(|numbers| !numbers.is_empty()).ok_or_else(|| Refusal::malformed(missing))
}

fn set_alias(request: AliasMove) -> Result<Lifecycle, Refusal> {
    let AliasMove { alias: name, version, expected_previous_version, .. } = request;
    if name.is_empty() {
        return Err(Refusal::malformed("`alias` must name the alias to move"));
    }
    if version == 0 {
        return Err(Refusal::malformed("`version` must be the number of a version"));
    }

    let expected = expected_previous_version.get().copied();
    Ok(Lifecycle::SetAlias { name, version, expected: Expected { version: expected, revision: None }, demote: None })
}
