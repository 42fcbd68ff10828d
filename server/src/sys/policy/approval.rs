//! Describes changes of ACL policies to their approvers.

use keyward_approvals::changes::{self, Change};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::summary::Sentence;
use keyward_core::pipeline::team::{AUDITOR_POLICY, PLANNER_POLICY};
use keyward_core::tables::policies::StoredPolicy;
use keyward_state::Draft;
use keyward_wire::gotext::quote;

/// Passes the gate, unless the policy stays as it is. `ttl_s` replaces the end of `after`, which differs on each attempt.
pub(super) fn gate(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    before: Option<&StoredPolicy>,
    after: Option<&StoredPolicy>,
    ttl_s: Option<i64>,
) -> Result<(), Refusal> {
    let (verb, name) = match (before, after) {
        (None, None) => return Ok(()),
        (None, Some(policy)) => ("create", &policy.name),
        (Some(policy), None) => ("delete", &policy.name),
        (Some(policy), Some(_)) => ("change", &policy.name),
    };
    let before = before.map(|policy| text(policy, None));
    let after = after.map(|policy| text(policy, ttl_s));
    // Some clients send a file's last line break, and others do not.
    if before.as_deref().map(str::trim_ascii_end) == after.as_deref().map(str::trim_ascii_end) {
        return Ok(());
    }

    let summary = format!("{verb} the ACL policy {}", quote(name));
    // The approval of the first auditor or planner covers this step, whose text is the server's own.
    if context.request.parent.is_approved && before.is_none() && (name == AUDITOR_POLICY || name == PLANNER_POLICY) {
        context.audit().borrow_mut().sentences.push(Sentence::of_right(summary));
        return Ok(());
    }

    let change = Change::new("policy", summary);
    changes::gate(
        draft,
        context.authorizer()?,
        &change.with_texts(before.unwrap_or_default(), after.unwrap_or_default()),
    )
}

/// The options that are set, in lines that no policy can begin with, and the policy's text.
fn text(policy: &StoredPolicy, ttl_s: Option<i64>) -> String {
    let end = ttl_s.map(|seconds| format!("ttl: {seconds}s"));
    let end = end.or_else(|| policy.expires.map(|at| format!("expiration: {}", at.rfc3339())));
    let flags = [
        ("cas_required", policy.cas_required),
        ("allow_wildcards_in_identity_templates", policy.allow_wildcards_in_templates),
        ("allow_slashes_in_identity_templates", policy.allow_slashes_in_templates),
    ];
    let flags = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| format!("{name}: true"));
    let mut lines: Vec<String> = end.into_iter().chain(flags).map(|option| format!("(option) {option}")).collect();
    lines.push(policy.text.clone());
    lines.join("\n")
}
