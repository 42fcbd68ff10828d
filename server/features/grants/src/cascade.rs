//! Ends the leases that were issued with revoked grants.

use keyward_core::authorization::lease::Requester;
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::request::input::PAGE_MAX;
use keyward_leases::{Lease, Mode, Selector};

const NOT_OWN: &str = "the grants are revoked, but no lease is: another token has leases of a role that this one may not \
                       use; repeat it with that token or an administrator's";

/// Counts the leases whose requester matches and, if there are any, ends those that `selector` names. Their accounts
/// are removed in the background. Call it after the grants are revoked, so that no further lease becomes active.
///
/// # Errors
/// A lease is not the caller's, who is no administrator of grants; a row cannot be read; or the write fails.
pub(crate) async fn end_leases(
    context: &Context<'_>,
    selector: &Selector,
    is_admin: bool,
    matches: impl Fn(&Requester) -> bool,
) -> Result<usize, Refusal> {
    let is_counted = |lease: &Lease| !lease.is_revoking() && lease.requester.as_ref().is_some_and(&matches);

    // All leases are checked before any is ended, so that a refusal ends none.
    let mut after = None;
    let mut count = 0;
    loop {
        let (leases, next) = keyward_leases::select(context.worker, after, PAGE_MAX, is_counted).await?;
        for lease in &leases {
            if !is_admin && !lease.is_own(context)? {
                return Err(Refusal::explained(Problem::ACCESS_DENIED, NOT_OWN));
            }
        }

        count += leases.len();
        if next.is_none() {
            break;
        }
        after = next;
    }

    if count > 0 {
        keyward_leases::revoke_all(context, selector, Mode::Queue).await?;
    }
    Ok(count)
}
