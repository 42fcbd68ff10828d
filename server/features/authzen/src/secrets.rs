//! The profile `keyward`: whether a subject's own request about a secret would be authorized.
//!
//! Subjects and the attributes of secrets come from this server, never from the question. If the decision depends on
//! something that a question cannot say, such as the payload of a write, the answer is no.

mod access;
mod candidates;
mod facts;
mod subjects;

use std::sync::Arc;

use keyward_api::routes::audit::{RESOLVE_AUDIT_NAMES, SEARCH_AUDIT};
use keyward_approvals::approver::CHANGES_PATH;
use keyward_cedar::Action;
use keyward_cedar::generic::{ACTION, Party, Question};
use keyward_core::authorization::resources;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::request::access::AccessRequest;
use keyward_core::runtime::app::App;
use keyward_core::tables::Tables;
use keyward_core::tables::mounts::Mount;
use keyward_core::tables::resources::Resources;
use keyward_model::secret_uri::{Form, SecretUri};
use keyward_policy::{AclRequest, Operation};

use self::access::Access;
use self::facts::{Facts, Pointer};
use self::subjects::Login;
use crate::answer::{Answer, Denial};
use crate::caller::{RULES_PATH, Right};
use crate::input::Role;

const RESOURCE_TYPES: [&str; 5] = ["secret", "folder", "mount", "policy_set", "audit_log"];
const UNKNOWN_TYPE: &str = "`resource.type` must be secret, folder, mount, policy_set or audit_log";
const NOT_APPLICABLE: &str = "the action does not apply to this resource";

/// Decides the questions of one request.
pub(crate) struct Secrets<'a> {
    context: &'a Context<'a>,
    tables: Arc<Tables>,
}

/// The resource of a question.
enum Target<'a> {
    /// A secret, a folder or a mount.
    Uri(&'a Mount, SecretUri),
    PolicySet,
    AuditLog,
}

/// An early end of a decision.
enum Stop {
    Denied(Denial),
    Failed(Refusal),
}

impl<'a> Secrets<'a> {
    pub(crate) fn new(context: &'a Context<'a>) -> Result<Self, Refusal> {
        Ok(Self { context, tables: context.worker.tables()? })
    }

    pub(crate) fn version(&self) -> u64 {
        self.tables.rules.version
    }

    pub(crate) fn decide(&self, question: &Question<'_>) -> Result<Answer, Refusal> {
        let answer = self.try_decide(question).or_else(|stop| stop.denial().map(Answer::from))?;
        Ok(Answer { ignored: facts::ignored_properties(question), ..answer })
    }

    /// Whether the subject may read the metadata of the resource, without which no search shows its name.
    pub(crate) fn may_know(&self, question: &Question<'_>) -> Result<bool, Refusal> {
        let action = Party { kind: ACTION, id: Action::ReadMetadata.name(), properties: None };
        let needs_check = question.action.id != action.id && question.resource.id.contains("://");
        Ok(!needs_check || self.decide(&Question { action, ..*question })?.permits())
    }

    /// Checks the parts of a search that all candidates share.
    pub(crate) fn obstacle(&self, searched: Role, question: &Question<'_>) -> Result<Option<Denial>, Refusal> {
        let check = || -> Result<(), Stop> {
            self.facts(question)?;
            if searched == Role::Subject {
                subjects::kind(question.subject.kind)?;
            } else {
                subjects::logins(self.context.worker, question.subject)?;
            }

            if searched != Role::Action {
                action(question)?;
            }

            if searched != Role::Resource {
                self.target(question.resource)?;
            } else if !RESOURCE_TYPES.contains(&question.resource.kind) {
                return Err(Denial::schema(UNKNOWN_TYPE).into());
            }

            Ok(())
        };
        check().err().map(Stop::denial).transpose()
    }

    /// Statements that the caller may not attest can only narrow: a rule that forbids them still applies.
    fn try_decide(&self, question: &Question<'_>) -> Result<Answer, Stop> {
        let facts = self.facts(question)?;
        let action = action(question)?;
        let mut answer = self.decide_with(question, action, &facts)?;
        if facts.is_partial
            && answer.permits()
            && let Some(context) = question.context
        {
            let stated = Facts::read(context, true).map_err(Denial::Schema)?;
            answer = answer.and(self.decide_with(question, action, &stated)?);
        }
        if answer.permits() && matches!(action, Action::Read | Action::Use | Action::IssueLease) {
            answer.grant = answer.terms().map(|terms| (terms, facts.purpose.map(str::to_owned)));
        }
        Ok(answer)
    }

    /// All logins of the subject must be permitted, since the question does not say which one asks.
    fn decide_with<'q>(&self, question: &Question<'q>, action: Action, facts: &Facts<'q>) -> Result<Answer, Stop> {
        let logins = subjects::logins(self.context.worker, question.subject)?;
        let target = self.target(question.resource)?;
        for login in logins.iter() {
            if login.is_blocked(self.context.worker)? {
                return Err(Denial::NoPermit.into());
            }
        }

        let (mount, uri) = match (&target, action) {
            (Target::Uri(mount, uri), _) => (*mount, uri),
            (Target::PolicySet, _) if action.is_about_rules() => return self.by_acl(&logins, action, facts),
            (Target::AuditLog, Action::AuditRead | Action::AuditResolve) => {
                return self.by_acl(&logins, action, facts);
            }
            _ => return Err(Denial::schema(NOT_APPLICABLE).into()),
        };
        let request = access_request(&self.context.worker.app, question, uri, action, facts)?;

        let mut combined = Answer::default();
        for login in logins.iter() {
            login.check_sender(facts)?;
            combined = combined.and(Access::new(self, mount, login, facts)?.decide(&request)?);
            if !combined.permits() {
                break;
            }
        }

        Ok(combined)
    }

    fn facts<'q>(&self, question: &Question<'q>) -> Result<Facts<'q>, Stop> {
        let Some(context) = question.context.filter(|context| !context.is_empty()) else { return Ok(Facts::default()) };
        let facts = Facts::read(context, Right::Attest.is_held(self.context)?).map_err(Denial::Schema)?;
        if facts.tenant.is_some_and(|name| !self.context.worker.app.is_tenant_named(name)) {
            return Err(Denial::Tenant.into());
        }
        Ok(facts)
    }

    fn target(&self, Party { kind, id, .. }: Party<'_>) -> Result<Target<'_>, Denial> {
        let app = &self.context.worker.app;
        let form = match kind {
            "secret" => Form::Secret,
            "folder" | "mount" => Form::Prefix,
            "policy_set" | "audit_log" if !app.is_tenant_named(id) => return Err(Denial::Tenant),
            "policy_set" => return Ok(Target::PolicySet),
            "audit_log" => return Ok(Target::AuditLog),
            _ => return Err(Denial::schema(UNKNOWN_TYPE)),
        };

        let uri = SecretUri::parse(id, form).map_err(|error| Denial::Schema(format!("`resource.id`: {error}")))?;
        if uri.key().is_some() || uri.selector().is_some() {
            return Err(Denial::schema("key, version and alias belong in `resource.properties`, not in the URI"));
        }
        if (kind == "mount") != uri.path().is_empty() || resources::check_uri(&uri).is_err() {
            return Err(Denial::schema("`resource.id` is not a URI of this type"));
        }

        let mount = self.tables.mounts.get(&format!("{}/", uri.mount()));
        match mount.filter(|mount| mount.is_named_by(&uri.scheme())) {
            None => Err(Denial::Mount),
            Some(mount) if mount.kind == "yaml" && app.config.enforcement.strict => Err(Denial::Mount),
            Some(mount) => Ok(Target::Uri(mount, uri)),
        }
    }

    /// Rules do not apply to the rules themselves and to the audit log.
    fn by_acl(&self, logins: &[Login], action: Action, facts: &Facts<'_>) -> Result<Answer, Stop> {
        let (operation, path, needs_sudo) = match action {
            Action::PolicyRead => (Operation::Read, RULES_PATH, false),
            Action::PolicyApprove => (Operation::Update, CHANGES_PATH, false),
            Action::AuditRead => (Operation::Update, SEARCH_AUDIT.declaration.path, false),
            Action::AuditResolve => (Operation::Update, RESOLVE_AUDIT_NAMES.declaration.path, false),
            _ => (Operation::Update, RULES_PATH, true),
        };
        for login in logins {
            login.check_sender(facts)?;
            let rights = self.context.worker.rights(&login.session)?;
            let verdict = rights.acl(&AclRequest { operation, path, parameters: None, wrap_ttl: None });
            let is_certain = verdict.allowed && !rights.reads_parameters(operation, path);
            if !is_certain || (needs_sudo && !verdict.sudo) || !rights.scopes_cover(action) {
                return Err(Denial::NoPermit.into());
            }
        }

        Ok(Answer::default())
    }
}

fn action(question: &Question<'_>) -> Result<Action, Denial> {
    Action::named(question.action.id).ok_or_else(|| Denial::schema("`action.name` is not an action of Keyward"))
}

/// The question in the terms of a real request.
fn access_request<'q>(
    app: &App,
    question: &Question<'q>,
    uri: &SecretUri,
    action: Action,
    facts: &Facts<'q>,
) -> Result<AccessRequest<'q>, Denial> {
    let is_secret = question.resource.kind == "secret";
    let applies = match action {
        _ if uri.is_resource() => {
            is_secret != (action == Action::List) && Resources::of_uri(app, uri).is_some_and(|it| it.has_action(action))
        }
        Action::ReadMetadata | Action::Administer | Action::OwnerUpdate => true,
        Action::List => !is_secret,
        Action::IssueLease | Action::RenewLease | Action::RevokeLease | Action::AuditRead | Action::AuditResolve => {
            false
        }
        _ => is_secret && !action.is_about_rules(),
    };
    if !applies {
        return Err(Denial::schema(NOT_APPLICABLE));
    }

    let Pointer { key, selector } = Pointer::read(question.resource.properties).map_err(Denial::Schema)?;
    let gets_value = matches!(action, Action::Read | Action::Use | Action::BreakGlass);
    let takes_key = gets_value || matches!(action, Action::Write | Action::Rotate);

    // Rules must not see a detail that a real request with this action would lack.
    let mut request = AccessRequest {
        key: if takes_key { key.map(Into::into) } else { None },
        selector: if gets_value { selector } else { None },
        purpose: facts.purpose,
        destination: if action == Action::Use { facts.destination.clone() } else { None },
        emergency: if action == Action::BreakGlass { facts.emergency.clone() } else { None },
        sender: facts.sender(),
        ..AccessRequest::from_uri(app, uri, action)
    };
    if question.resource.kind == "folder" {
        request.path.to_mut().push('/');
        request.acl.1.to_mut().push('/');
    }

    Ok(request)
}

impl Stop {
    fn denial(self) -> Result<Denial, Refusal> {
        match self {
            Self::Denied(denial) => Ok(denial),
            Self::Failed(refusal) => Err(refusal),
        }
    }
}

impl From<Denial> for Stop {
    fn from(denial: Denial) -> Self {
        Self::Denied(denial)
    }
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Self {
        Self::Failed(refusal)
    }
}
