//! Replaces or removes the rules of a secret or folder.

use std::sync::Arc;

use keyward_api::egress::{Rule, RuleChange, RuleStatus};
use keyward_api::outcome::{Finding, HarmKind};
use keyward_api::routes::execute::{
    REMOVE_EGRESS_RULES, REMOVE_EGRESS_RULES_AT_PATH, SET_EGRESS_RULES, SET_EGRESS_RULES_AT_PATH,
};
use keyward_approvals::changes::{self, Change};
use keyward_core::audit::record::ChangeHashes;
use keyward_core::authorization::secret::Authorizer;
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::author::Author;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::request::{Api, Reply};
use keyward_core::rows::Applied;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_egress::rule::Destination;
use keyward_model::text::quoted;
use keyward_policy::Operation;
use keyward_state::Draft;
use keyward_wire::response::ApiResponse;
use sha2::{Digest as _, Sha256};

use super::endpoints::{AUDIT_OBJECT, parse_body};
use super::rows::{self, StoredList};
use super::{acl_path, authors, cache, inherited, is_folder, review, status};

/// Handles a permitted `PUT` or `DELETE` of the rules at `path`.
///
/// # Errors
/// The request is malformed, a rule is invalid, or `cas` does not match.
pub async fn change(context: &Context<'_>, mount: &Arc<Mount>, path: &str) -> Result<ApiResponse, Refusal> {
    let result = match context.request.operation {
        Operation::Delete => remove(context, mount, path).await,
        _ => set(context, mount, path).await,
    };
    // A problem document would omit the cause.
    result.map_err(|refusal| match refusal {
        Refusal::Malformed(text) => Refusal::Described(Problem::INVALID_FIELD, text.into()),
        other => other,
    })
}

/// Makes `successor` the author of those rules of a folder whose author `is_leaving`. The rules then reach as far as the
/// successor's rights, so with approvals on this needs one.
///
/// It fails if the caller or the successor may not change these rules.
pub fn hand_over<'a>(
    caller: Authorizer<'a>,
    (mount, path): (&'a Mount, &'a str),
    is_leaving: &'a dyn Fn(&Author) -> bool,
    successor: &'a Author,
) -> Reply<'a, ()> {
    Box::pin(async move {
        let worker = caller.worker();
        let Some(before) = rows::get(&mut Applied::of(worker)?, mount.id, path)? else { return Ok(()) };
        let Some(mut list) = authors::handed_over(&before, is_leaving, successor) else { return Ok(()) };

        if !caller.rights()?.allows(Operation::Update, &acl_path(&mount.path, path)) {
            return Err(Refusal::explained(Problem::ACCESS_DENIED, "you may not change these egress rules"));
        }
        if !authors::may_change(worker, successor, mount, path)? {
            return Err(Refusal::explained(Problem::ACCESS_DENIED, "the successor may not change these egress rules"));
        }

        let decide = |draft: &mut Draft<'_>| {
            expect(draft, mount, path, Some(before.version))?;
            gate(caller, draft, mount, Some(&before), Some(&list))?;
            list.version = next_version(draft, Some(&before));
            rows::put(draft, &list)
        };
        worker.write(caller.audit(), decide).await.map(drop)
    })
}

async fn set(context: &Context<'_>, mount: &Arc<Mount>, path: &str) -> Result<ApiResponse, Refusal> {
    let worker = context.worker;
    let route = if context.request.api == Api::Vault { &SET_EGRESS_RULES_AT_PATH } else { &SET_EGRESS_RULES };
    let RuleChange { rules, cas, force } = parse_body(context, route)?;
    let rules = review::normalize(rules)?;

    let before = cache::list(worker, mount.id, path)?;
    let warnings = review::review(context, mount, path, &rules, before.as_ref().map_or(&[], |list| &list.rules))?;
    let author = Author::of(context)?;
    let set_at = worker.app.barrier.effective_now();
    let kept = match before.as_deref() {
        Some(before) if is_folder(path) => authors::kept(worker, mount, before, &rules, &author)?,
        _ => Vec::new(),
    };

    let mut list =
        StoredList { mount: mount.id, path: path.to_owned(), rules, version: 0, author, kept, set_at, bytes: 0 };
    if is_folder(path) && !list.rules.is_empty() && !authors::may_change(worker, &list.author, mount, path)? {
        let message = "your right to change these rules depends on this request, or your user or role has lost it, so \
                       they would apply to no secret";
        return Err(Refusal::Forbidden(message.into()));
    }

    let mut shown = status_after(context, mount, path, Some(&list))?;
    shown.warnings.extend(warnings);
    // An empty list is a revocation, and says what it does.
    if before.is_none() && !list.rules.is_empty() {
        let ended = ended_rules(worker, mount, &list, shown.inherited.is_some())?;
        Refusal::unless_accepted(&force, Vec::from_iter(ended))?;
    }

    let decide = |draft: &mut Draft<'_>| {
        let old = expect(draft, mount, path, cas)?;
        if cas.is_some() && old.as_ref().map(|old| old.version) != before.as_ref().map(|before| before.version) {
            // The authors were taken from another list than the one that the caller has read.
            return Err(changed());
        }

        // A folder's list is written again, because its authors may differ.
        if let Some(old) = old.as_ref().filter(|old| old.rules == list.rules && !is_folder(path)) {
            return Ok(old.describe(mount));
        }
        gate(context.authorizer()?, draft, mount, old.as_ref(), Some(&list))?;

        list.version = next_version(draft, old.as_ref());
        audit_change(context, old.as_ref(), Some(&list));
        rows::put(draft, &list).map(|()| list.describe(mount))
    };
    context.write_with_response(decide, |own| respond(route, &RuleStatus { own: Some(own), ..shown.clone() })).await
}

/// Only the nearest list applies, so a path's first one ends the rules of its folder that it does not repeat.
fn ended_rules(
    worker: &Worker,
    mount: &Mount,
    new: &StoredList,
    shows_names: bool,
) -> Result<Option<Finding>, Refusal> {
    let Some(folder) = inherited(worker, mount, &new.path)? else { return Ok(None) };
    let excluded = authors::excluded(worker, &folder, mount, &new.path)?;
    let is_repeated = |old: &Rule| new.rules.iter().any(|rule| Rule { id: old.id.clone(), ..rule.clone() } == *old);
    let ended = folder.rules.iter().filter(|old| !excluded.iter().any(|id| *id == old.id) && !is_repeated(old));
    let ended: Vec<_> = ended.map(|old| Destination::of(old).to_string()).collect();
    if ended.is_empty() {
        return Ok(None);
    }

    let path = format!("{}{}", mount.path, new.path);
    let finding = |source: &str| {
        Finding::new(HarmKind::Drops, format!("rules of its own would end those that {path} has from {source}"))
    };
    if !shows_names {
        return Ok(Some(finding("its folder").remedy("have the destination allowed to that folder")));
    }
    let remedy = format!(
        "allow the destination to that folder, or copy its rules first with \
         `keyward egress list {name} -format=json | keyward egress allow {name} -file=-`",
        name = quoted(&path)
    );
    Ok(Some(finding(&format!("{}{} ({})", mount.path, folder.path, ended.join(", "))).remedy(remedy)))
}

async fn remove(context: &Context<'_>, mount: &Mount, path: &str) -> Result<ApiResponse, Refusal> {
    let is_at_path = context.request.api == Api::Vault;
    let cas = if is_at_path {
        context.input(&REMOVE_EGRESS_RULES_AT_PATH)?.cas
    } else {
        context.input(&REMOVE_EGRESS_RULES)?;
        None
    };

    let shown = status_after(context, mount, path, None)?;
    let decide = |draft: &mut Draft<'_>| {
        let absent = Refusal::AbsentBecause("this path has no egress rules of its own".into());
        let old = expect(draft, mount, path, cas)?.ok_or(absent)?;
        gate(context.authorizer()?, draft, mount, Some(&old), None)?;
        audit_change(context, Some(&old), None);
        rows::remove(draft, mount.id, path)
    };
    let response = |()| {
        if is_at_path { respond(&REMOVE_EGRESS_RULES_AT_PATH, &shown) } else { respond(&REMOVE_EGRESS_RULES, &shown) }
    };
    context.write_with_response(decide, response).await
}

/// A time, so that a list that is removed and set again does not repeat a version.
fn next_version(draft: &Draft<'_>, old: Option<&StoredList>) -> u64 {
    let microseconds = u64::try_from(draft.now().0 / 1000).unwrap_or_default();
    microseconds.max(old.map_or(0, |old| old.version) + 1)
}

/// Returns the current list, if it has the version `cas`.
fn expect(draft: &mut Draft<'_>, mount: &Mount, path: &str, cas: Option<u64>) -> Result<Option<StoredList>, Refusal> {
    let list = rows::get(draft, mount.id, path)?;
    if cas.is_some_and(|cas| cas != list.as_ref().map_or(0, |list| list.version)) {
        return Err(changed());
    }
    Ok(list)
}

fn changed() -> Refusal {
    Refusal::explained(Problem::CAS_MISMATCH, "the egress rules changed since they were read")
}

/// The response to a change. Only a caller who may read the rules of `path` sees those that it inherits.
fn status_after(
    context: &Context<'_>,
    mount: &Mount,
    path: &str,
    own: Option<&StoredList>,
) -> Result<RuleStatus, Refusal> {
    let shown = status(context.worker, mount, path, own)?;
    if context.rights()?.allows(Operation::Read, &acl_path(&mount.path, path)) {
        return Ok(shown);
    }
    Ok(RuleStatus { inherited: None, warnings: Vec::new(), ..shown })
}

/// Requires an approval, unless rules and authors stay as they are. A removal counts: a folder's rules then apply.
fn gate(
    caller: Authorizer<'_>,
    draft: &mut Draft<'_>,
    mount: &Mount,
    before: Option<&StoredList>,
    after: Option<&StoredList>,
) -> Result<(), Refusal> {
    let (verb, path) = match (before, after) {
        (Some(old), Some(new)) if old.rules != new.rules => ("change", &new.path),
        (Some(old), Some(new)) if authors::is_taken_over(old, new) => ("take over", &new.path),
        (None, Some(new)) => ("set", &new.path),
        (Some(old), None) => ("remove", &old.path),
        _ => return Ok(()),
    };

    let text = |list: Option<&StoredList>| {
        let text = list.map(|list| serde_json::to_string_pretty(&list.rules)).transpose();
        text.map(Option::unwrap_or_default).map_err(Refusal::internal)
    };
    let change = Change::new(AUDIT_OBJECT, format!("{verb} the egress rules of {}{path}", mount.path));
    changes::gate(draft, caller, &change.with_texts(text(before)?, text(after)?).of_secret(mount, path))
}

fn audit_change(context: &Context<'_>, before: Option<&StoredList>, after: Option<&StoredList>) {
    let hash = |list: &StoredList| Some(Sha256::digest(serde_json::to_vec(&list.rules).ok()?).into());
    let hashes = ChangeHashes { before: before.and_then(hash), after: after.and_then(hash) };
    context.update_audit(|audit| audit.changed = Some(Box::new(hashes)));
}
