//! The check of a new name for a person, machine or group.

use keyward_core::error::Refusal;
use keyward_core::pipeline::names::{self, Directory, Party};
use keyward_core::runtime::worker::Worker;
use keyward_policy::Operation;

use crate::steps::Steps;

/// The longest name of a new person, machine or group.
const MEMBER_NAME_BYTES_MAX: usize = 64;

/// A new name must mean nobody but the party that is `renamed`, and must not bring the rights of an earlier owner.
pub(crate) fn check(worker: &Worker, name: &str, renamed: Option<&Party>) -> Result<(), Refusal> {
    check_form(name)?;

    let is_other = |found: &Party| {
        let reference = found.reference();
        renamed.is_none_or(|own| own.reference() != reference && own.logins.iter().all(|it| it.name() != reference))
    };
    if let Some(owner) = names::find(worker, name)?.iter().find(|found| !found.removed && is_other(found)) {
        let login = if owner.name == name { String::new() } else { format!(": `{}` logs in with it", owner.name) };
        return Err(Refusal::malformed(format!("`{name}` is already the name of a {}{login}", owner.kind.name())));
    }

    if let Some(policy) = policy_by_name(worker)?
        && names::find_with_former(worker, name)?.iter().any(is_other)
    {
        return Err(Refusal::malformed(format!(
            "the policy `{policy}` could open the paths of the former `{name}`: choose another name"
        )));
    }
    names::require_no_permit(worker, name)
}

/// The only check that a name needs which nobody has or had, and which no rule favours.
pub(crate) fn check_form(name: &str) -> Result<(), Refusal> {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_valid = name.starts_with(is_plain)
        && name.ends_with(is_plain)
        && name.chars().all(|c| is_plain(c) || "-_.".contains(c));
    if !is_valid || name.len() > MEMBER_NAME_BYTES_MAX {
        return Err(Refusal::malformed(format!(
            "a new name has up to {MEMBER_NAME_BYTES_MAX} of a-z and 0-9, with `-`, `_` or `.` between them"
        )));
    }
    Ok(())
}

/// Refuses a new group that is probably a typing mistake for one that the caller may change.
pub(super) async fn check_not_mistyped(steps: &Steps<'_>, name: &str) -> Result<(), Refusal> {
    // Numbers and short words tell groups apart, as in `team-a` and `team-b`.
    fn long_words(name: &str) -> impl Iterator<Item = &str> {
        name.split(|c: char| !c.is_alphabetic()).filter(|word| word.len() > 4)
    }

    for group in Directory::load(steps.context.worker).await?.groups.values() {
        let meant = group.name.to_lowercase();
        if strsim::osa_distance(name, &meant) == 1
            && long_words(name).ne(long_words(&meant))
            && steps.require(Operation::Update, &format!("identity/group/name/{}", group.name)).is_ok()
        {
            return Err(Refusal::malformed(format!(
                "there is no group `{name}`; did you mean `{}`? If not, first run `keyward group add {name}`",
                group.name
            )));
        }
    }
    Ok(())
}

/// An ACL policy that puts its holder's name into a path, other than the path of their own entity or user.
pub(super) fn policy_by_name(worker: &Worker) -> Result<Option<String>, Refusal> {
    let has_name = |path: &str| {
        let mut directives = path.split("{{").filter_map(|piece| Some(piece.split_once("}}")?.0.trim()));
        let is_own_account = path.starts_with("identity/") || path.starts_with("auth/");
        !is_own_account && directives.any(|it| it.starts_with("identity.entity.") && it.ends_with("name"))
    };

    let tables = worker.tables()?;
    let found = tables.policies.iter().filter(|(_, policy)| policy.rules.iter().any(|rule| has_name(&rule.path)));
    Ok(found.map(|(name, _)| name.clone()).min())
}
