//! The authors of a folder's rules. A rule applies to a secret only while its author may change that secret's rules.
//!
//! A change of one rule sends the whole list again. If that made the caller the author of all, an administrator would
//! unknowingly extend somebody else's rule to secrets that were closed to it.

use keyward_api::egress::Rule;
use keyward_core::error::Refusal;
use keyward_core::pipeline::author::Author;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_policy::Operation;

use super::acl_path;
use super::rows::{StoredList, UnchangedRules};

/// Whether `author` may now change the rules of `path`.
pub(super) fn may_change(worker: &Worker, author: &Author, mount: &Mount, path: &str) -> Result<bool, Refusal> {
    let path = acl_path(&mount.path, path);
    author.caller(worker)?.may(worker, |caller| Ok(caller.rights()?.allows(Operation::Update, &path)))
}

/// The ids of the rules of a folder that do not apply to `path`.
pub(super) fn excluded<'a>(
    worker: &Worker,
    list: &'a StoredList,
    mount: &Mount,
    path: &str,
) -> Result<Vec<&'a str>, Refusal> {
    let mut ids = Vec::new();
    for (author, rules) in by_author(list) {
        if !may_change(worker, author, mount, path)? {
            ids.extend(rules.into_iter().map(|rule| rule.id.as_str()));
        }
    }
    Ok(ids)
}

/// The rules that keep their authors when `caller` replaces a folder's list `before` by `rules`. Repeating a list takes
/// over the rules of those who have lost the right to the folder.
pub(super) fn kept(
    worker: &Worker,
    mount: &Mount,
    before: &StoredList,
    rules: &[Rule],
    caller: &Author,
) -> Result<Vec<UnchangedRules>, Refusal> {
    let is_repeated = before.rules == rules;
    let mut kept = Vec::new();
    for (author, own) in by_author(before) {
        let ids: Vec<_> = own.into_iter().filter(|rule| rules.contains(rule)).map(|rule| rule.id.clone()).collect();
        let is_taken_over =
            author.is_same_as(caller) || (is_repeated && !may_change(worker, author, mount, &before.path)?);
        if !ids.is_empty() && !is_taken_over {
            kept.push(UnchangedRules { author: author.clone(), ids });
        }
    }
    Ok(kept)
}

/// The list in which `successor` has the rules of the authors who leave; `None` if those have none.
pub(super) fn handed_over(
    before: &StoredList,
    is_leaving: &dyn Fn(&Author) -> bool,
    successor: &Author,
) -> Option<StoredList> {
    let (leaving, staying): (Vec<_>, Vec<_>) =
        by_author(before).into_iter().partition(|(author, _)| is_leaving(author));
    if leaving.is_empty() {
        return None;
    }

    let kept = staying.into_iter().map(|(author, rules)| UnchangedRules {
        author: author.clone(),
        ids: rules.into_iter().map(|rule| rule.id.clone()).collect(),
    });
    Some(StoredList { author: successor.clone(), kept: kept.collect(), ..before.clone() })
}

/// Whether `after`, which repeats the rules of `before`, gives some of them another author, with other rights.
pub(super) fn is_taken_over(before: &StoredList, after: &StoredList) -> bool {
    let is_kept = |author: &Author| after.kept.iter().any(|kept| kept.author.is_same_as(author));
    by_author(before).iter().any(|(author, _)| !author.is_same_as(&after.author) && !is_kept(author))
}

/// Each author who has rules in the list, with these.
fn by_author(list: &StoredList) -> Vec<(&Author, Vec<&Rule>)> {
    let mut groups: Vec<_> = list.kept.iter().map(|kept| (&kept.author, Vec::new())).collect();
    groups.push((&list.author, Vec::new()));
    for rule in &list.rules {
        let at = list.kept.iter().position(|kept| kept.ids.contains(&rule.id)).unwrap_or(list.kept.len());
        groups[at].1.push(rule);
    }
    groups.retain(|(_, rules)| !rules.is_empty());
    groups
}
