//! The check of mounts and entities that rules do not reach.

use keyward_api::engines::{Engines, UnmatchedPermit};

use crate::report::{Check, Report};

pub(crate) fn check(engines: &Engines, report: &mut Report) {
    let or = |name: &str, placeholder: &str| if name.is_empty() { placeholder } else { name }.to_owned();
    for mount in &engines.uncovered_mounts {
        let tenant = mount.tenant.as_deref().map(|name| format!(" in the tenant {}", or(name, "NAME")));
        report.warn(
            Check::Rules,
            &format!(
                "{}{} follows only the rules that name it",
                or(&mount.path, "a mount"),
                tenant.unwrap_or_default()
            ),
            "it comes from an earlier release: wildcard denies, `strict` and the remote engine do not cover its keys, identity tokens or secret ids",
            "keyward operator formats -upgrade    # no downgrade then",
        );
    }

    for name in &engines.misread_documents {
        report.warn(
            Check::Rules,
            &format!("the document `{name}` names a mount of keys, but was read as a folder of secret/"),
            "its rules do not apply to that mount",
            "keyward authz policy write FILE    # the same text again",
        );
    }

    for accessor in &engines.root_tokens {
        report
            .fail(
                Check::Rules,
                "a root token works although approvals are on",
                "its holder reads every value, and can approve its requests with their own login",
                &format!(
                    "keyward token revoke -mode=orphan -accessor {}    # without -mode if it has leaked",
                    or(accessor, "ACCESSOR")
                ),
            )
            .see("docs/operate/keys.md#retire-the-root-token");
    }

    // The team has chosen this, so it is no warning.
    if engines.unguarded_memberships {
        report.ok(
            Check::Rules,
            "joining a group needs no approval; to require one, run `keyward approvals config -memberships`",
        );
    }

    for permit in &engines.unmatched_permits {
        warn_of_permit(permit, report);
    }

    for sentence in &engines.unmatched_names {
        let fix = "keyward authz policy write FILE    # with the right name, or without that rule";
        report.warn(Check::Rules, sentence, "the rule neither permits nor denies anything by that name", fix);
    }
}

fn warn_of_permit(permit: &UnmatchedPermit, report: &mut Report) {
    let UnmatchedPermit { document, rule, principal, logs_in_as } = permit;
    let why = "a permit, or an exception from a denial, matches only the kind that it names";
    if rule.is_empty() {
        let fix = "keyward doctor    # with `read` on sys/authz/policies, which shows the names";
        report.warn(Check::Rules, "a rule names a user who logs in as a workload, or the reverse", why, fix);
        return;
    }

    report.warn(
        Check::Rules,
        &format!("the rule `{rule}` in the document `{document}` names {principal}, who logs in as {logs_in_as}"),
        why,
        "keyward authz policy write FILE    # with the other kind",
    );
}
