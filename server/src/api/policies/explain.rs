//! `explain`: why somebody may do something with a secret or not, and why something was refused.

use std::collections::BTreeSet;

use keyward_cedar::{Action, NearMiss};
use keyward_core::audit::denial::{Matter, Outcome, Refused};
use keyward_core::audit::references;
use keyward_core::authorization::decision::refused::Refusals;
use keyward_core::authorization::decision::why::Look;
use keyward_core::error::{Problem, Refusal};
use keyward_core::identity::token::Session;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::login::Logins;
use keyward_core::request::question::Question;
use keyward_core::tables::policies;
use keyward_model::secret_uri::{Form, SecretUri};
use keyward_policy::{Ask, Operation, SkipCause, SkippedRule};
use keyward_wire::answer::Answer;
use serde_json::{Map, Value, json};

use super::{may, pv, somebody};
use crate::api::input;
use crate::api::input::{Members, invalid};

/// What somebody is told who may know neither the rules nor the secret's metadata.
const COARSE: &str = "the reason is told to who may read the secret's metadata, or the rules";
/// Most skipped rules that are reported for one ACL policy.
const SKIPPED_MAX: usize = 20;

/// `POST /v1/policies/explain`.
pub(super) fn explain(context: &Context<'_>) -> Result<Answer, Refusal> {
    let session = context.session()?;
    let known = ["decision_id", "subject", "action", "uri", "resource", "purpose", "context"];
    let body = Members::of(context.params.body(), &known)?;
    if let Some(id) = body.text("decision_id", "`decision_id` must be a text")? {
        Members::of(context.params.body(), &["decision_id"])?;
        return decided(context, &id).map(|told| Answer::bare(200, &told));
    }
    let words = body.text("subject", "`subject` must be a text")?.unwrap_or("self".into());
    let is_own = words == "self";
    let reads = reads_rules(context)?;
    if !is_own && !reads {
        return Err(Refusal::Denied);
    }
    let (uri, action, purpose) = (uri(context, body)?, action(body)?, input::purpose(body)?);
    let changes = changes(body)?;
    let somebody = somebody::named(context, &words)?;
    let question = Question { purpose: purpose.as_deref(), ..question(&uri, action) };
    let (request, sender) = (is_own.then_some(context.request), context.permit.sender().proof());
    let question = if is_own { Question { sender, ..question } } else { question };
    let why = context.worker.why(&somebody, request, &question, Look::Close(&changes))?;
    if why.rules.as_ref().is_some_and(|rules| rules.misfit.is_some()) {
        return Err(invalid("`context` must have members that rules know, or the action is none for this resource"));
    }
    let is_allowed = why.outcome == Outcome::Allowed;
    let mut told = json!({
        "decision": if is_allowed { "allow" } else { "deny" },
        "subject": words,
        "action": action.name(),
        "uri": uri.to_string(),
    });
    if !reads && !context.worker.may_see(session, &question)? {
        told["hint"] = json!((!is_allowed).then_some(COARSE));
        return Ok(Answer::bare(200, &told));
    }
    let near = why.rules.as_ref().filter(|_| why.outcome == Outcome::NotPermitted);
    let near = near.map_or(&[][..], |rules| &rules.near_misses).iter().map(|miss| near_miss(miss, reads));
    let determining = why.determining().into_iter().map(|(id, effect)| json!({ "id": id, "effect": effect }));
    told["policy_version"] = json!(pv(context.worker.tables()?.rules.version));
    told["determining"] = determining.collect();
    told["near_misses"] = near.collect();
    told["hint"] = json!(why.hint(&question));
    if let Some(cause) = why.other_route.as_ref().filter(|_| why.outcome == Outcome::NotPermitted) {
        told["other_route"] = json!(cause);
    }
    let (operation, path) = (question.acl.0, &*question.acl.1);
    told["acl"] = acl(context, &somebody, operation, path)?;
    told["needs"] = json!(missing(context, &somebody, why.outcome, operation, path)?);
    Ok(Answer::bare(200, &told))
}

/// A rule that nearly permits it. Its text is for those who read rules.
fn near_miss(miss: &NearMiss, reads: bool) -> Value {
    let failed = if reads { json!(miss.failed) } else { json!([]) };
    json!({ "id": miss.id, "effect": "permit", "wants": miss.wants, "failed": failed })
}

/// Whether the caller may see rules.
fn reads_rules(context: &Context<'_>) -> Result<bool, Refusal> {
    match may(context, Operation::Read) {
        Ok(_) => Ok(true),
        Err(Refusal::Denied) => Ok(false),
        Err(refusal) => Err(refusal),
    }
}

/// The secret or the folder that a request names, which its record tells.
pub(super) fn uri(context: &Context<'_>, body: Members<'_>) -> Result<SecretUri, Refusal> {
    const WHY: &str = "`uri` must be the URI of a secret, or of a folder with a slash at its end";
    let ((Some(text), None) | (None, Some(text))) = (body.text("uri", WHY)?, body.text("resource", WHY)?) else {
        return Err(invalid(WHY));
    };
    let uri = SecretUri::parse(&text, if text.ends_with('/') { Form::Prefix } else { Form::Secret })?;
    let tables = context.worker.tables()?;
    let mount = tables.mounts.get(&format!("{}/", uri.mount()));
    if mount.is_none_or(|mount| !mount.has_uris() || mount.scheme() != uri.scheme()) {
        return Err(Refusal::Problem(Problem::TENANT_MOUNT_MISMATCH));
    }
    let reference = references::of_uri(&*context.keys()?, &uri.to_string()).resource;
    context.note(|facts| facts.resource_ref = Some(reference));
    Ok(uri)
}

/// What is to be done.
pub(super) fn action(body: Members<'_>) -> Result<Action, Refusal> {
    const WHY: &str = "`action` must be one that rules know, such as \"read\", \"write\" or \"list\"";
    let Some(name) = body.text("action", WHY)? else { return Ok(Action::Read) };
    let action = Action::named(&name).filter(|action| !action.is_about_rules());
    action.filter(|action| !matches!(action, Action::AuditRead | Action::AuditResolve)).ok_or_else(|| invalid(WHY))
}

/// The question about a URI; the paths of a folder end with a slash.
pub(super) fn question(uri: &SecretUri, action: Action) -> Question<'static> {
    let mut question = Question::of_uri(uri, action);
    let is_folder = action == Action::List || uri.to_string().ends_with('/');
    if is_folder && !question.path.is_empty() {
        question.path.to_mut().push('/');
        question.acl.1.to_mut().push('/');
    }
    question
}

fn changes(body: Members<'_>) -> Result<Map<String, Value>, Refusal> {
    let Some(raw) = body.get("context") else { return Ok(Map::new()) };
    serde_json::from_str(raw.text()).map_err(|_| invalid("`context` must be an object"))
}

/// What each ACL policy of somebody says about a path.
fn acl(context: &Context<'_>, somebody: &Session, operation: Operation, path: &str) -> Result<Value, Refusal> {
    let (worker, tables) = (context.worker, context.worker.tables()?);
    let identity = worker.identity(somebody)?;
    let given = identity.iter().flat_map(|identity| &identity.policies);
    let names: BTreeSet<&str> = somebody.token.policies.iter().chain(given).map(String::as_str).collect();
    let subject = identity.as_ref().map(|identity| identity.subject.clone()).unwrap_or_default();
    let deciding = worker.rights(somebody)?.deciding(operation, path).map(|rule| rule.path);
    let now = worker.app.barrier.judged_at();
    let of = |name: &str| {
        let alone = policies::compile(&tables.policies, &[name], &subject, now);
        let verdict = alone.decide(&Ask { operation, path, parameters: None, wrap_ttl: None });
        let rule = alone.deciding(operation, path);
        let is_overruled = rule.as_ref().is_some_and(|rule| deciding.as_ref().is_some_and(|path| *path != rule.path));
        let effect = match &rule {
            _ if is_overruled => "overruled",
            _ if verdict.denied => "deny",
            _ if verdict.allowed => "permit",
            Some(rule) if rule.grants => "conditions",
            _ => "none",
        };
        let mut shown = json!({ "name": name, "rule": rule.map(|rule| rule.path), "effect": effect });
        let skipped = tables.policies.get(name).map(|policy| policy.skipped_rules(&subject, now, operation, path));
        if let Some(skipped) = skipped.filter(|skipped| !skipped.is_empty()) {
            shown["skipped"] = skipped.iter().take(SKIPPED_MAX).map(skipped_rule).collect();
        }
        shown
    };
    let policies: Vec<Value> = names.into_iter().map(of).collect();
    Ok(json!({ "path": path, "capability": operation.capability(), "policies": policies }))
}

/// A skipped templated rule. The value is left out, because the caller may have no right to read the entity.
fn skipped_rule(rule: &SkippedRule<'_>) -> Value {
    let (cause, reason) = match rule.cause {
        SkipCause::NoValue => ("no_value", "has no value for this caller"),
        SkipCause::Slash => ("slash", "contains `/`, and the policy does not set allow_slashes_in_identity_templates"),
        SkipCause::Wildcard => {
            ("wildcard", "contains `*` or `+`, and the policy does not set allow_wildcards_in_identity_templates")
        }
        SkipCause::InvalidPattern => ("invalid_pattern", "puts `+*` into the path, which is not a valid pattern"),
    };
    let template = format!("{{{{{}}}}}", rule.template);
    json!({ "rule": rule.path, "template": template, "cause": cause, "reason": format!("{template} {reason}") })
}

/// The line of an ACL policy with which it would be permitted.
fn missing(
    context: &Context<'_>,
    somebody: &Session,
    outcome: Outcome,
    operation: Operation,
    path: &str,
) -> Result<Option<String>, Refusal> {
    if outcome != Outcome::NotPermitted {
        return Ok(None);
    }
    Ok(context.worker.rights(somebody)?.missing(&Ask { operation, path, parameters: None, wrap_ttl: None }))
}

/// A refusal that this node remembers. What ACL policies say is as it is now.
fn decided(context: &Context<'_>, id: &str) -> Result<Value, Refusal> {
    let (worker, session) = (context.worker, context.session()?);
    let reads = reads_rules(context)?;
    if let Some(cause) = worker.app.state::<Logins>().causes.find(id).filter(|_| reads) {
        return Ok(json!({
            "decision": "deny",
            "decision_id": cause.id,
            "at": cause.at.rfc3339(),
            "subject": cause.source.to_string(),
            "action": "login",
            "mount": cause.mount,
            "hint": cause.text,
        }));
    }
    let found = worker.app.state::<Refusals>().find(id).filter(|refused| reads || refused.is_of(session));
    let Some(refused) = found else { return Err(unknown(context)) };
    let is_own = refused.is_of(session);
    let mut told = json!({
        "decision": "deny",
        "decision_id": refused.id,
        "at": refused.at.rfc3339(),
        "subject": if is_own { "self".to_owned() } else { subject(context, &refused)? },
        "action": refused.action,
    });
    let Some(matter) = refused.matter.as_ref().filter(|matter| reads || matter.hinted) else {
        told["hint"] = json!(if reads { "there is no secret with this id" } else { COARSE });
        return Ok(told);
    };
    let Matter { uri, purpose, acl: (operation, path), outcome, determining, near, hint, .. } = matter;
    told["uri"] = json!(uri);
    told["purpose"] = json!(purpose);
    told["policy_version"] = json!(pv(matter.rules_version));
    told["determining"] = determining.iter().map(|id| json!({ "id": id, "effect": "forbid" })).collect();
    let near = near.iter().map(|(id, wants)| json!({ "id": id, "effect": "permit", "wants": wants, "failed": [] }));
    told["near_misses"] = near.collect();
    told["hint"] = json!(hint);
    if let Some(somebody) = worker.session_by_key(&refused.token)? {
        told["acl"] = acl(context, &somebody, *operation, path)?;
        told["needs"] = json!(missing(context, &somebody, *outcome, *operation, path)?);
    }
    Ok(told)
}

/// Whom others know as the one who was refused.
fn subject(context: &Context<'_>, refused: &Refused) -> Result<String, Refusal> {
    let worker = context.worker;
    if let Some(entity) = refused.entity
        && let Some(entity) = worker.identity_of(entity)?.subject.entity
    {
        return Ok(format!("entity:{}", entity.name));
    }
    let session = worker.session_by_key(&refused.token)?;
    Ok(session
        .map_or_else(|| "a token that has ended".to_owned(), |session| format!("token:{}", session.token.accessor)))
}

/// The refusal of an id that is not remembered here. The leader is asked, too: it answers most of what others pass on.
fn unknown(context: &Context<'_>) -> Refusal {
    let node = context.worker.app.barrier.node();
    if !node.is_alone() && !node.leads() {
        return Refusal::NotLeader;
    }
    Refusal::explained(
        Problem::DECISION_NOT_FOUND,
        if node.is_alone() {
            "it is too long ago, or was before the last start or seal: the audit log has it under this id"
        } else {
            "neither this node nor the leader knows it: ask the node that answered then, or look for the id in the audit log"
        },
    )
}
