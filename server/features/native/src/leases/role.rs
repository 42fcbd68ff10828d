//! Requests for the credentials of a role that a URI names: a new account, or that of a static role. ACL policies see
//! them as reads of `<mount>/creds/<role>` and `<mount>/static-creds/<role>`.

use std::borrow::Cow;
use std::cell::RefCell;
use std::future::ready;
use std::sync::Arc;

use keyward_api::routes::leases::ISSUE_LEASE;
use keyward_cedar::Action;
use keyward_core::audit::record::AuditContext;
use keyward_core::audit::references;
use keyward_core::authorization::lease::Requester;
use keyward_core::authorization::resources;
use keyward_core::authorization::secret::{Change, Read, Reason, VersionSelector};
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::{read_input, respond};
use keyward_core::pipeline::endpoint::Call;
use keyward_core::request::access::{AccessRequest, ReadTarget};
use keyward_core::request::input::check_purpose;
use keyward_core::request::{Reply, Request};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_kv::keys::{as_json, with_only};
use keyward_model::event::EventKind;
use keyward_model::secret_uri::{Form, Selector};
use keyward_model::{Id, SecretUri};
use keyward_policy::{Operation, Parameters};
use keyward_secrets::reference::Reference;
use keyward_wire::fields::Params;
use keyward_wire::response::ApiResponse;
use serde_json::json;

use super::{engines, output, ttl_seconds};
use crate::secrets::cache::Bounds;

/// A parsed request.
pub(crate) struct RoleCall {
    /// The canonical URI.
    uri: String,
    mount: Arc<Mount>,
    /// The action, the role, the key and the equivalent request.
    question: AccessRequest<'static>,
    purpose: Option<String>,
    /// The requested TTL of a lease; 0 for the default.
    ttl_s: i64,
    /// Static credentials that were read before the use of a grant was counted.
    prefetched: RefCell<Option<engines::StaticCredentials>>,
}

/// Parses `POST /v1/leases`.
pub(super) fn parse_issue(
    worker: &Worker,
    request: &Request,
    params: &Params<'_>,
    audit: &mut AuditContext,
) -> Result<Box<dyn Call>, Refusal> {
    audit.kind = EventKind::UriRejected;
    let body = read_input(request, params, &ISSUE_LEASE)?;
    let action = Action::IssueLease;
    let role = Reference::resolve(worker, request, &body.uri, action)?;
    let purpose = body.purpose.map(check_purpose).transpose()?;
    let ttl_s = ttl_seconds(body.ttl_seconds)?;
    let call = match role {
        Some(role) => RoleCall::resolved(worker, role, action, purpose, audit)?,
        None => RoleCall::new(worker, &SecretUri::parse(&body.uri, Form::Secret)?, action, purpose, audit)?,
    };
    Ok(Box::new(RoleCall { ttl_s, ..call }))
}

fn describe(action: Action, selector: Option<&Selector>, audit: &mut AuditContext) {
    let kind = if action == Action::Read { EventKind::SecretPermit } else { EventKind::LeaseIssued };
    audit.set(kind, action.name(), "database");
    if let Some(Selector::Alias(name)) = selector {
        audit.alias = Some(name.clone());
    }
}

impl RoleCall {
    /// Fails if the URI names no role of a database mount.
    pub(crate) fn new(
        worker: &Worker,
        uri: &SecretUri,
        action: Action,
        purpose: Option<String>,
        audit: &mut AuditContext,
    ) -> Result<Self, Refusal> {
        resources::require_served(&worker.app, uri)?;
        describe(action, uri.selector(), audit);
        audit.set_secret(references::of_uri(&*worker.app.barrier.keyring()?, &uri.to_string()));

        let mount = worker.tables()?.mounts.named(uri.mount()).cloned();
        let Some(mount) = mount.filter(|mount| mount.accepts_scheme(&uri.scheme())) else {
            audit.kind = EventKind::TenantViolation;
            return Err(Refusal::Problem(Problem::TENANT_MOUNT_MISMATCH));
        };

        (audit.engine, audit.provider) =
            (mount.resources().map(|it| it.type_name).or(audit.engine), mount.provider_name());
        resources::check_uri_for(uri, action)?;

        let question = AccessRequest::from_uri(&worker.app, uri, action);
        Ok(Self { uri: uri.to_string(), mount, question, purpose, ttl_s: 0, prefetched: RefCell::default() })
    }

    /// For the reference of a library.
    pub(crate) fn resolved(
        worker: &Worker,
        role: Reference,
        action: Action,
        purpose: Option<String>,
        audit: &mut AuditContext,
    ) -> Result<Self, Refusal> {
        let uri = role.uri();
        audit.set_secret(references::of_uri(&*worker.app.barrier.keyring()?, &uri));
        let Reference { mount, path, key, version } = role;
        let key = key.map(Cow::Owned);
        let selector = version.for_rules();
        describe(action, selector.as_ref(), audit);
        (audit.engine, audit.provider) =
            (mount.resources().map(|it| it.type_name).or(audit.engine), mount.provider_name());
        let question = AccessRequest { key, selector, ..AccessRequest::for_secret(&mount, &path, action) };
        Ok(Self { uri, mount, question, purpose, ttl_s: 0, prefetched: RefCell::default() })
    }

    fn version(&self) -> VersionSelector {
        VersionSelector::from_uri(self.question.selector.as_ref())
    }

    /// The selected number, or else the alias.
    fn selection(&self) -> (Option<u64>, Option<&str>) {
        match &self.question.selector {
            None => (None, Some("current")),
            Some(Selector::Version(number)) => (Some(u64::from(*number)), None),
            Some(Selector::Alias(name)) => (None, Some(name.as_str())),
        }
    }

    fn is_issue(&self) -> bool {
        self.question.action == Action::IssueLease
    }

    async fn issue(&self, context: &Context<'_>) -> Result<ApiResponse, Refusal> {
        let requester =
            Requester::new(context.session()?, context.permit.sender(), self.purpose.as_deref(), context.grant());
        let (terms, account) = engines::issue(context, &self.question.path, self.ttl_s, requester).await?;
        respond(&ISSUE_LEASE, &output::issued(context, &terms.lease, account.expose())?)
    }

    /// Reads the static credentials, or only the key that the URI names.
    async fn fetch(&self, context: &Context<'_>) -> Result<engines::StaticCredentials, Refusal> {
        let mut credentials = engines::static_credentials(context).await?;
        if let Some(key) = &self.question.key {
            let value = as_json(credentials.data.expose()).get(key);
            credentials.data = with_only(key, value.ok_or(Refusal::Problem(Problem::SECRET_KEY_NOT_FOUND))?);
        }
        Ok(credentials)
    }

    async fn read_static(&self, context: &Context<'_>) -> Result<ApiResponse, Refusal> {
        let prefetched = self.prefetched.take();
        let credentials = match prefetched {
            Some(credentials) => credentials,
            None => self.fetch(context).await?,
        };
        let has_key_or_purpose = self.question.key.is_some() || self.purpose.is_some();
        let cache = Bounds::DEFAULT.for_caller(context, &self.question.path, &self.version(), has_key_or_purpose)?;
        let (_, alias) = self.selection();
        let members = json!({ "uri": self.uri, "version": credentials.version, "alias": alias, "cache": cache });
        output::with_data(context, 200, members, credentials.data.expose())
    }
}

impl Call for RoleCall {
    fn path(&self) -> &str {
        &self.question.acl.1
    }

    fn operation(&self) -> Operation {
        self.question.acl.0
    }

    fn action(&self) -> Action {
        self.question.action
    }

    fn secret(&self) -> (&str, Option<Id>) {
        (&self.question.path, None)
    }

    fn read(&self) -> Option<Read> {
        let key = self.question.key.as_deref().map(str::to_owned);
        (!self.is_issue()).then_some(Read { version: self.version(), key, reason: Reason::Disclose })
    }

    fn change(&self, _: &Params<'_>) -> Option<Change> {
        None
    }

    fn mount(&self) -> Option<&Arc<Mount>> {
        Some(&self.mount)
    }

    fn parameters<'a>(&'a self, _: &'a Params<'a>) -> Box<dyn Parameters + 'a> {
        Box::new(self.question.clone())
    }

    fn read_target(&self) -> Option<ReadTarget<'_>> {
        let (version, alias) = self.selection();
        Some(ReadTarget {
            action: self.question.action,
            uri: Cow::Borrowed(&self.uri),
            purpose: self.purpose.as_deref(),
            key: self.question.key.as_deref(),
            version,
            alias,
        })
    }

    fn check_exists<'a>(&'a self, context: &'a Context<'a>) -> Reply<'a, ()> {
        if self.is_issue() {
            return Box::pin(ready(engines::check_issue(context, &self.question.path)));
        }
        Box::pin(async move {
            self.prefetched.replace(Some(self.fetch(context).await?));
            Ok(())
        })
    }

    fn execute<'a>(&'a self, context: &'a Context<'a>) -> Reply<'a> {
        if self.is_issue() { Box::pin(self.issue(context)) } else { Box::pin(self.read_static(context)) }
    }
}
