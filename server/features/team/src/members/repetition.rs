//! A repeated `add` succeeds if the member already has all that it asks for. It changes nothing, and makes no credential.
//!
//! Further groups and roles do not count as a difference, since a script may give them in its next line.

use keyward_api::routes::team::{LIST_MACHINES, LIST_PEOPLE};
use keyward_api::team::{Member, MemberResult};
use keyward_core::error::Refusal;
use keyward_core::pipeline::names::{self, Kind, Party};
use keyward_model::text::{listed, quoted};
use keyward_policy::Operation;

use super::{block_words, describe};
use crate::machines::was_added;
use crate::steps::Steps;

/// The member that was added under this name, if the caller may see how it is set up.
pub(crate) fn existing(steps: &Steps<'_>, kind: Kind, name: &str) -> Result<Option<Party>, Refusal> {
    let worker = steps.context.worker;
    let folder = if kind == Kind::Person { LIST_PEOPLE.declaration.path } else { LIST_MACHINES.declaration.path };
    if steps.require(Operation::Read, &format!("{folder}/{name}")).is_err() {
        return Ok(None);
    }

    for party in names::find(worker, name)? {
        if party.kind == kind && party.name == name && !party.removed && was_added(worker, &party)? {
            steps.context.name_object(&format!("{folder}/{name}"), "");
            return Ok(Some(party));
        }
    }
    Ok(None)
}

/// Describes a member that is not blocked, and is in all these groups.
pub(crate) fn check(steps: &mut Steps<'_>, party: &Party, groups: &[String]) -> Result<Member, Refusal> {
    let member = describe(steps.context.worker, party)?;
    if member.blocked {
        return Err(difference(party, block_words(steps.context.worker, party)?));
    }

    let has = |names: &[String], name: &str| names.iter().any(|own| own.eq_ignore_ascii_case(name));
    if let Some(group) = groups.iter().find(|group| !has(&member.groups, group)) {
        return Err(lack(party, &format!("is not in the group `{group}`"), &format!("-join={}", quoted(group))));
    }

    let further: Vec<_> = member.groups.iter().filter(|own| !has(groups, own)).cloned().collect();
    if !further.is_empty() {
        steps.notes.push(format!("`{}` also stays in {}", party.name, listed(further)));
    }
    Ok(member)
}

/// The refusal for a member that is not as asked. `clause` continues "a person who".
pub(crate) fn difference(party: &Party, clause: &str) -> Refusal {
    let pronoun = if party.kind == Kind::Person { "who" } else { "that" };
    Refusal::malformed(format!("`{}` is already the name of a {} {pronoun} {clause}", party.name, party.kind.name()))
}

/// Like [`difference`], for something that `change` gives with this flag.
pub(crate) fn lack(party: &Party, clause: &str, flag: &str) -> Refusal {
    let noun = if party.kind == Kind::Person { "people" } else { "machine" };
    difference(party, &format!("{clause}: `keyward {noun} change {} {flag}` changes that", quoted(&party.name)))
}

pub(crate) fn result(steps: &Steps<'_>, member: Member) -> MemberResult {
    MemberResult { member, unchanged: true, notes: steps.notes.clone(), ..MemberResult::default() }
}
