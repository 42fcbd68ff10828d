//! Ends the leases that were issued with revoked grants.

use keyward_core::authorization::lease::Requester;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_leases::{Lease, Mode, Selector};

/// Counts the leases whose requester matches and, if there are any, ends those that `selector` names. Their accounts
/// are removed in the background. Call it after the grants are revoked, so that no further lease becomes active.
///
/// # Errors
/// A row cannot be read, or the write fails.
pub(crate) async fn end_leases(
    context: &Context<'_>,
    selector: &Selector,
    matches: impl Fn(&Requester) -> bool,
) -> Result<usize, Refusal> {
    let is_counted = |lease: &Lease| !lease.is_revoking() && lease.requester.as_ref().is_some_and(&matches);
    let (mut after, mut count) = (None, 0);
    loop {
        let (leases, next) = keyward_leases::select(context.worker, after, super::PAGE_MAX, is_counted).await?;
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
