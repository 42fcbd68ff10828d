//! The check of the outside services of logins and engines.

use keyward_api::verdict::Gap;

use crate::report::{Check, Report};
use crate::survey::Survey;

pub(crate) fn check(survey: &Survey, report: &mut Report) {
    match &survey.services {
        None => {}
        // No warning, because the token may have the policy that an earlier release documented.
        Some(Err(failure)) => {
            report.unknown(Check::Services, &failure.gap(keyward_api::routes::engines::PROBE_SERVICES.declaration.path))
        }
        Some(Ok(services)) => {
            for path in &services.unprobed {
                let what = format!("{path}: only a login names its service; try one");
                let fix = format!("keyward login -method=cert -path={}", auth_mount(path, "/certs/"));
                report.unknown(Check::Services, &Gap::new(what, &fix));
            }

            for what in &services.unchecked {
                let fix = format!("keyward login -method=ldap -path={} username=NAME", auth_mount(what, "/config: "));
                report.unknown(Check::Services, &Gap::new(what, &fix));
            }

            for path in &services.working {
                report.ok(Check::Services, &format!("{path}: its service answers; its use was not tried"));
            }

            for (path, cause) in &services.failing {
                let why = "logins and requests that need this service fail";
                let fix = "keyward doctor    # after you have repaired the service or that configuration";
                let finding = report.fail(Check::Services, &format!("{path}: {cause}"), why, fix);
                if path.starts_with("auth/") && !path.contains("/role/") {
                    finding.see("docs/operate/runbooks.md#the-identity-provider-is-down");
                }
            }
        }
    }
}

/// The mount in a text that begins with `auth/`, the mount and `route`.
fn auth_mount<'a>(text: &'a str, route: &str) -> &'a str {
    let found = text.strip_prefix("auth/").and_then(|rest| rest.rsplit_once(route));
    found.map_or("MOUNT", |(mount, _)| mount)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::report::Status;

    #[test]
    fn everything_that_was_not_checked_is_listed() {
        let services = json!({"working": [], "failing": {}, "unprobed": ["a", "b"], "unchecked": ["c"]});
        let survey = Survey { services: Some(Ok(serde_json::from_value(services).unwrap())), ..Survey::default() };
        let mut report = Report::default();
        check(&survey, &mut report);
        assert_eq!(report.findings.iter().filter(|finding| finding.status == Status::Skipped).count(), 3);
    }
}
