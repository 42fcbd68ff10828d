//! Holds back a person's change with which they could log in as somebody else.
//!
//! A program that hands out credentials is not held: a person needs an approval to get its login.

use keyward_approvals::administration::{Administrator, Target};
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::rows;
use keyward_core::pipeline::context::Context;
use keyward_state::Draft;

use super::{Gains, has_guarded_logins, is_guarded};

/// The gate for a credential of `target`. `has_policies` says whether its user or role may give policies of its own.
pub(crate) fn gate_credential(
    context: &Context<'_>,
    administrator: &Administrator,
    draft: &mut Draft<'_>,
    target: &Target,
    has_policies: bool,
    action: &str,
) -> Result<(), Refusal> {
    if !holds_logins(context, administrator, draft)? || administrator.is_own(draft, target)? {
        return Ok(());
    }

    let entity = match target {
        Target::Entity(id) => Some(*id),
        Target::Account { mount, alias } => rows::entity_at(draft, *mount, alias)?,
        Target::Mount(_) | Target::Everybody => None,
    };

    let mut gains = Gains::default();
    match entity {
        Some(entity) if has_policies || has_guarded_logins(context, draft, entity)? => {
            let owner = gains.name(draft, entity)?;
            gains.add(format!("{action} {owner}"));
        }
        None if has_policies => gains.add(format!("{action} `{}`", context.request.path)),
        _ => {}
    }
    gains.gate(context, draft)
}

/// Whether the caller needs an approval to change who can log in.
pub(crate) fn holds_logins(
    context: &Context<'_>,
    administrator: &Administrator,
    draft: &mut Draft<'_>,
) -> Result<bool, Refusal> {
    // The login of a new machine admits nobody else.
    let adds_machine = context.request.parent.endpoint == "sys.machines.add";
    Ok(administrator.is_person() && !adds_machine && is_guarded(context, draft)?)
}
