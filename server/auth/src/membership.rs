//! Holds back a change that gives somebody a group or a policy, or lifts a denial, while approvals guard memberships.
//!
//! Each command that stores a member, an alias or the name of a policy lists its [`Gains`]. The team's routes and the
//! console use those commands, too. Every function fails if a row cannot be read, and a gate also as [`changes::gate`].

mod denials;
pub(crate) mod logins;

use keyward_approvals::Settings;
use keyward_approvals::administration::Administrator;
use keyward_approvals::changes::{self, Change};
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::identity::Identity;
use keyward_core::identity::subjects::records::Alias;
use keyward_core::identity::subjects::rows::{self, Rows};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::names::{self, display_name};
use keyward_core::pipeline::summary::Sentence;
use keyward_core::tables::mounts::Mount;
use keyward_model::Id;
use keyward_state::Draft;

pub(crate) use self::denials::Denials;
pub use self::denials::Restrictions;

/// The most gains in a summary. The difference has all.
const GAINS_SHOWN: usize = 3;

/// What a request gives to whom, in the words that approvers see.
#[derive(Default, Debug)]
pub struct Gains {
    lines: Vec<String>,
    /// The rights that it takes away, which are recorded but need no approval.
    losses: Vec<String>,
    settings: String,
    /// The ids behind the names, so that an approval does not pass to the next owner of a name.
    bound: Vec<u8>,
    /// The entity whose logins are shown.
    shown_entity: Option<Id>,
}

impl Gains {
    /// Adds a gain, such as "add `ann` to the group `operators`".
    pub fn add(&mut self, line: String) {
        self.lines.push(line);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// Shows the request's parameters with these names, and binds the approval to them. None may be secret.
    pub fn show_parameters(&mut self, context: &Context<'_>, names: &[&str]) -> Result<(), Refusal> {
        for name in names {
            if let Some(value) = context.params.string(name)?.filter(|value| !value.is_empty()) {
                self.show(&format!("{name} = {value:?}"));
            }
        }
        Ok(())
    }

    /// Shows with which accounts at providers an entity logs in. The approval then also covers its addition.
    pub fn show_logins(&mut self, context: &Context<'_>, state: &mut impl Rows, entity: Id) -> Result<(), Refusal> {
        for alias in rows::aliases_of(state, entity)?.iter().filter(|alias| alias.is_at_provider()) {
            // The last name is the address that was added, before and after the first login.
            let name = alias.login_names().last().unwrap_or_default();
            self.show(&format!("logs in as {name:?} at {}", alias.place.method(context.worker)?));
        }
        self.shown_entity = Some(entity);
        Ok(())
    }

    /// Shows a line below the gains. It must hold no secret.
    pub(crate) fn show(&mut self, line: &str) {
        self.settings.push('\n');
        self.settings.push_str(line);
    }

    /// Binds the approval to bytes that are not shown.
    pub(crate) fn bind(&mut self, bytes: &[u8]) {
        self.bound.extend(bytes);
    }

    /// Returns the name of a stored entity or group, and binds the approval to its id.
    pub fn name(&mut self, state: &mut impl Rows, id: Id) -> Result<String, Refusal> {
        self.bound.extend(id.0);
        if let Some(group) = rows::group(state, id)? {
            return Ok(format!("the group `{}`", group.name));
        }
        let entity = rows::entity(state, id)?.ok_or(Refusal::Absent)?;
        Ok(format!("`{}`", display_name(&entity, &rows::aliases_of(state, id)?)))
    }

    /// Adds the policies that `holder` did not have before, except those that every person gets.
    pub(crate) fn add_policies(
        &mut self,
        context: &Context<'_>,
        holder: &str,
        before: &[String],
        after: &[String],
    ) -> Result<(), Refusal> {
        let lost: Vec<_> = before.iter().filter(|policy| !after.contains(policy)).collect();
        let restrictions = if lost.is_empty() { Restrictions::default() } else { Restrictions::of(context.worker)? };
        for policy in lost {
            if restrictions.has_policy(policy) {
                self.add(format!("take the policy `{policy}`, which denies something, from {holder}"));
            } else if policy != "default" {
                self.losses.push(format!("take the policy `{policy}` from {holder}"));
            }
        }
        for policy in after.iter().filter(|policy| *policy != "default" && !before.contains(policy)) {
            if *policy != own_password_policy(context.mount()?) {
                self.add(format!("give {holder} the policy `{policy}`"));
            }
        }
        Ok(())
    }

    /// Lets the command go on if nobody gains anything, or if the gains need no approval or have one.
    pub(crate) fn gate(&self, context: &Context<'_>, draft: &mut Draft<'_>) -> Result<(), Refusal> {
        let sentences = self.lines.iter().chain(&self.losses).cloned().map(Sentence::of_right);
        context.audit().borrow_mut().sentences.extend(sentences);
        self.hold(context, draft)
    }

    /// Like [`Self::gate`], for gains that the caller has recorded.
    pub(crate) fn hold(&self, context: &Context<'_>, draft: &mut Draft<'_>) -> Result<(), Refusal> {
        if self.lines.is_empty() || !is_guarded(context, draft)? {
            return Ok(());
        }
        changes::gate(draft, context.authorizer()?, &self.change())
    }

    /// Asks for the approval before the first of several steps. Returns the gains if there is one to [`Self::consume`].
    pub async fn check(self, context: &Context<'_>) -> Result<Option<Self>, Refusal> {
        if self.lines.is_empty() || !Settings::of(context.worker)?.guards_memberships() {
            return Ok(None);
        }
        context.write_step(|draft| changes::check(draft, context.authorizer()?, &self.change())).await?;
        Ok(Some(self))
    }

    /// Uses up the approval.
    pub async fn consume(&self, context: &Context<'_>) -> Result<(), Refusal> {
        Box::pin(changes::consume(context.authorizer()?, &self.change())).await?;

        let Some(entity) = self.shown_entity else { return Ok(()) };
        let administrator = Administrator::of(context)?;
        context.write_step(|draft| administrator.end_addition(draft, entity)).await
    }

    fn change(&self) -> Change {
        let (shown, others) = self.lines.split_at(self.lines.len().min(GAINS_SHOWN));
        let mut summary = shown.join("; ");
        if !others.is_empty() {
            summary += &format!("; and {} more", others.len());
        }

        let text = self.lines.join("\n") + &self.settings;
        Change::new("membership", summary).with_texts("", text).bound_to(&self.bound)
    }
}

/// The name of the policy that lets the users of `mount` change their password.
pub fn own_password_policy(mount: &Mount) -> String {
    format!("own-password-{}", mount.accessor.rsplit('_').next().unwrap_or_default())
}

/// Whether a user or role with these policies gives more than every person gets.
pub(crate) fn gives_policies(mount: &Mount, policies: &[String]) -> bool {
    policies.iter().any(|policy| policy != "default" && *policy != own_password_policy(mount))
}

/// The gate for an alias that is about to be stored: its login gets the groups and policies of its entity.
/// Returns whether it has used an approval.
pub fn gate_alias(context: &Context<'_>, draft: &mut Draft<'_>, alias: &Alias) -> Result<bool, Refusal> {
    let is_unchanged = rows::alias(draft, alias.id)?.is_some_and(|old| old.is_same_login(alias));
    if is_unchanged || !is_guarded(context, draft)? || !has_guarded_logins(context, draft, alias.entity)? {
        return Ok(false);
    }

    let mut gains = Gains::default();
    let owner = gains.name(draft, alias.entity)?;
    gains.add(format!("let `{}` at `{}` log in as {owner}", alias.login_name(), alias.place.method(context.worker)?));
    // A role id is not shown.
    gains.bind(alias.place.name.as_bytes());
    gains.gate(context, draft)?;
    Ok(true)
}

/// The gate for the policies of the user, role or configuration at `path` in the request's mount.
pub(crate) fn gate_policies(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    path: &str,
    before: &[String],
    after: &[String],
) -> Result<(), Refusal> {
    let mut gains = Gains::default();
    gains.add_policies(context, &format!("`{}{path}`", context.mount()?.path), before, after)?;
    gains.gate(context, draft)
}

/// The gate for the object at the request's path, with phrases for all that it gives, such as "the policy `ops`".
pub(crate) fn gate_grants(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    before: &[String],
    after: &[String],
) -> Result<(), Refusal> {
    gate_grants_with(context, draft, before, after, &[])
}

/// Like [`gate_grants`]. `denying` has the phrases, other than those of policies, whose loss lifts a denial.
pub(crate) fn gate_grants_with(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    before: &[String],
    after: &[String],
    denying: &[String],
) -> Result<(), Refusal> {
    let mut gains = Gains::default();
    let lost: Vec<_> = before.iter().filter(|grant| !after.contains(grant)).collect();
    let policies =
        if lost.is_empty() { Vec::new() } else { policy_grants(&Restrictions::of(context.worker)?.policies) };
    for grant in lost {
        let line = format!("no longer let `{}` give {grant}", context.request.path);
        if policies.contains(grant) || denying.contains(grant) {
            gains.add(format!("{line}, which denies something"));
        } else {
            gains.losses.push(line);
        }
    }
    for grant in after.iter().filter(|grant| !before.contains(grant)) {
        gains.add(format!("let `{}` give {grant}", context.request.path));
    }
    gains.gate(context, draft)
}

/// The phrases of policies, for [`gate_grants`].
pub(crate) fn policy_grants(policies: &[String]) -> Vec<String> {
    policies.iter().filter(|name| *name != "default").map(|name| format!("the policy `{name}`")).collect()
}

/// Whether the gains of this request need an approval.
pub(crate) fn is_guarded(context: &Context<'_>, draft: &mut Draft<'_>) -> Result<bool, Refusal> {
    Ok(!context.request.parent.is_approved && Settings::load(draft)?.guards_memberships())
}

/// Whether an entity has a group, a policy or an access entry, or may be a person. The login of a person without
/// rights could otherwise change hands between the approval of a right and its use.
pub(crate) fn has_guarded_logins(context: &Context<'_>, draft: &mut Draft<'_>, entity: Id) -> Result<bool, Refusal> {
    let identity = Identity::of(draft, entity)?;
    let is_member = !identity.policies.is_empty() || !identity.subject.groups.is_empty();

    Ok(is_member
        || (!adds_member(context) && may_be_person(context, draft, entity)?)
        || names::is_permitted_by_rules(context.worker, &identity.ids)?)
}

/// Whether this request is a step of `people add` or `machine add`.
pub(crate) fn adds_member(context: &Context<'_>) -> bool {
    matches!(context.request.parent.endpoint, "sys.people.add" | "sys.machines.add")
}

fn may_be_person(context: &Context<'_>, draft: &mut Draft<'_>, id: Id) -> Result<bool, Refusal> {
    let aliases = rows::aliases_of(draft, id)?;
    if aliases.is_empty() {
        // Removing a login or the mark of a person needs no approval, so neither may end the guard.
        let entity = rows::entity(draft, id)?;
        return Ok(entity.is_some_and(|it| it.metadata.contains_key(names::KIND_KEY) || it.updated != it.created));
    }

    let tables = context.worker.tables()?;
    Ok(aliases.iter().any(|alias| tables.mounts.by_id(alias.place.mount).is_none_or(|it| it.type_name() != "approle")))
}
