//! Rules for command lines before 0.17, which reject a whole response if one rule has the member `cookies`.

use keyward_api::egress::{RulePage, RuleStatus};
use keyward_core::error::Refusal;
use keyward_core::formats;
use keyward_core::pipeline::context::Context;
use keyward_core::tables::mounts::Mount;

use super::nearest;
use super::rows::FIELDS_FORMAT;

/// Replaces `cookies` with a warning.
pub(super) fn status(context: &Context<'_>, mut status: RuleStatus) -> RuleStatus {
    if is_older(context) {
        for list in status.own.iter_mut().chain(&mut status.inherited) {
            for rule in list.rules.iter_mut().filter(|rule| rule.cookies) {
                rule.cookies = false;
                status.warnings.push(format!(
                    "rule `{}` of `{}` also passes cookies, which this command line is too old to show",
                    rule.id, list.path
                ));
            }
        }
    }
    status
}

/// Moves `cookies` to the placements, since a page has no warnings and a review must still see the permission.
pub(super) fn page(context: &Context<'_>, mut page: RulePage) -> RulePage {
    if is_older(context) {
        for rule in page.lists.iter_mut().flat_map(|list| &mut list.rules).filter(|rule| rule.cookies) {
            rule.cookies = false;
            rule.placements.push("(also passes cookies)".to_owned());
        }
    }
    page
}

/// Refuses to write back rules that the caller has read without their `cookies`.
pub(super) fn check_change(context: &Context<'_>, mount: &Mount, path: &str) -> Result<(), Refusal> {
    if is_older(context)
        && let Some(list) = nearest(context.worker, mount, path)?
        && list.rules.iter().any(|rule| rule.cookies)
    {
        return Err(Refusal::malformed("this command line is too old to change rules with `cookies`: upgrade it"));
    }
    Ok(())
}

fn is_older(context: &Context<'_>) -> bool {
    formats::of_command_line(&context.request.headers).is_some_and(|known| known < FIELDS_FORMAT)
}
