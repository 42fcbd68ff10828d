//! Examines a valid change for its review: whether it is sensitive, and which lints keep it from being submitted.

use std::collections::BTreeMap;
use std::sync::Arc;

use keyward_approvals::Applied;
use keyward_cedar::{Compiled, ID_PREFIX, NamedPrincipal, RuleDiagnostic};
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::names::{self, Party};
use keyward_core::pipeline::team::{RESTRICTED_MEMBERS_MAX, is_large_group};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::rules::active::ActiveRules;
use tokio::task::yield_now;

use crate::check::CheckedChange;
use crate::principals::unmatched;

/// Most rules after a change that adds some.
const RULE_SET_MAX: usize = 20_000;
/// Most lints that are reported.
const LINTS_MAX: usize = 100;

/// A lint, with the name of its document.
pub(crate) type Lint = (String, RuleDiagnostic);

/// Whether the change needs the larger quorum.
///
/// # Errors
/// The server is stopping.
pub(crate) async fn is_sensitive(checked: &CheckedChange) -> Result<bool, Refusal> {
    let compare = |base: &ActiveRules, after: &ActiveRules, names: &[String]| {
        names.iter().any(|name| {
            // A document that this release cannot read may hold anything.
            base.documents.get(name).is_some_and(|document| document.rules.is_none())
                || Compiled::is_sensitive_change(compiled(base, name), compiled(after, name))
        })
    };
    examine(checked, compare).await
}

/// Whether nobody can gain access by the change.
///
/// # Errors
/// The server is stopping.
pub(crate) async fn only_narrows(checked: &CheckedChange) -> Result<bool, Refusal> {
    let compare = |base: &ActiveRules, after: &ActiveRules, names: &[String]| {
        // While a document cannot be read, everything is denied.
        base.set.is_some()
            && names.iter().all(|name| Compiled::only_narrows(compiled(base, name), compiled(after, name)))
    };
    examine(checked, compare).await
}

/// The lints of the documents that the change writes.
///
/// # Errors
/// The node is sealed, or a row cannot be read.
pub(crate) async fn of(context: &Context<'_>, checked: &CheckedChange) -> Result<Vec<Lint>, Refusal> {
    let (mut lints, principals) = examine(checked, of_texts).await?;
    if let Some(after) = &checked.after {
        for (document, rules) in checked.edits.keys().filter_map(|name| Some((name, compiled(after, name)?))) {
            // A name in a condition gets only the warning.
            let in_scope = |it: &RuleDiagnostic| {
                principals
                    .iter()
                    .any(|(own, named)| own == document && named.line == it.line && it.text.contains(&named.name))
            };
            let found = unmatched(context.worker, rules).await?;
            lints.extend(found.into_iter().filter(in_scope).map(|lint| (document.clone(), lint)));
        }
    }

    // For each group in a rule: its name if it is too large.
    let mut large: BTreeMap<String, Option<String>> = BTreeMap::new();
    for (document, NamedPrincipal { line, column, kind, name, reaches_restricted }) in principals {
        if !reaches_restricted || !matches!(kind.as_str(), "Group" | "Team") {
            continue;
        }

        if !large.contains_key(&name) {
            yield_now().await;
            large.insert(name.clone(), large_group(context.worker, &name)?);
        }
        let Some(Some(group)) = large.get(&name) else { continue };

        let text = format!(
            "`{group}` has more than {RESTRICTED_MEMBERS_MAX} members: name a smaller group, or add `\"classificationMax\": 2`"
        );
        lints.push((document, RuleDiagnostic { line, column, text }));
    }

    lints.truncate(LINTS_MAX);
    Ok(lints)
}

/// Like [`of`], as a check.
///
/// # Errors
/// `POLICY_INVALID`, with the first lint.
pub(crate) async fn require_none(context: &Context<'_>, checked: &CheckedChange) -> Result<(), Refusal> {
    let first = of(context, checked).await?.into_iter().next();
    first.map_or(Ok(()), |(name, lint)| {
        Err(Refusal::Described(Problem::POLICY_INVALID, format!("`{name}`, {lint}").into()))
    })
}

/// Runs `work` off the event loop, on the rules before and after the change and the names of its documents.
async fn examine<T: Default + Send + 'static>(
    checked: &CheckedChange,
    work: fn(&ActiveRules, &ActiveRules, &[String]) -> T,
) -> Result<T, Refusal> {
    let (Some(after), Some(permit)) = (checked.after.clone(), &checked.permit) else { return Ok(T::default()) };
    let base = Arc::clone(&checked.base);
    let names = checked.edits.keys().cloned().collect::<Vec<_>>();
    permit.run(move || work(&base, &after, &names)).await
}

fn compiled<'a>(rules: &'a ActiveRules, name: &str) -> Option<&'a Compiled> {
    rules.documents.get(name)?.rules.as_deref()
}

/// The lints that need no rows, and the principals to look up.
fn of_texts(base: &ActiveRules, after: &ActiveRules, names: &[String]) -> (Vec<Lint>, Vec<(String, NamedPrincipal)>) {
    let mut lints = Vec::new();
    let mut principals = Vec::new();
    let count = |rules: &ActiveRules| -> usize {
        rules.documents.values().filter_map(|document| document.rules.as_ref()).map(|rules| rules.ids().count()).sum()
    };

    // A set that is over the limit already may still be changed, unless it grows.
    if count(after) > RULE_SET_MAX.max(count(base))
        && let Some(name) = names.first()
    {
        let text = format!("there would be more than {RULE_SET_MAX} rules: use groups or folders");
        lints.push((name.clone(), RuleDiagnostic { line: 1, column: 1, text }));
    }

    for (name, rules) in names.iter().filter_map(|name| Some((name, compiled(after, name)?))) {
        lints.extend(rules.lints(after.tenant.name()).into_iter().map(|lint| (name.clone(), lint)));
        principals.extend(rules.named_principals(after.tenant.name()).into_iter().map(|it| (name.clone(), it)));
    }

    (lints, principals)
}

/// The name of the group that a rule names, if it is too large.
fn large_group(worker: &Worker, name: &str) -> Result<Option<String>, Refusal> {
    let reference = if name.starts_with(ID_PREFIX) { name.to_owned() } else { format!("group:{name}") };
    let Some(Party { id: Some(id), name, .. }) = names::find(worker, &reference)?.pop() else { return Ok(None) };
    Ok(is_large_group(&mut Applied::of(worker)?, id)?.then_some(name))
}
