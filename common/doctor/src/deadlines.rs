//! Describes a node's list of the things that stop working unless somebody acts.

use keyward_api::seals::SealInfo;

use crate::node::LOG;
use crate::report::{Check, Report, Status};
use crate::survey::{Node, Survey};
use crate::text::span;

/// The most credentials that get a finding of their own.
const NAMED_CREDENTIALS_MAX: usize = 20;

struct Subject {
    /// Its label in the metrics.
    of: &'static str,
    future: &'static str,
    past: &'static str,
    why: &'static str,
    fix: &'static str,
    page: &'static str,
}

const SUBJECTS: [Subject; 5] = [
    Subject {
        of: "api",
        future: "the API certificate expires",
        past: "the API certificate expired",
        why: "clients refuse an expired certificate",
        fix: "systemctl reload keyward    # with listen.tls = \"files\", replace the files first",
        page: "docs/operate/runbooks.md#a-certificate-is-not-trusted",
    },
    Subject {
        of: "api_ca",
        future: "the API's CA expires",
        past: "the API's CA expired",
        why: "clients refuse every certificate of an expired CA",
        fix: "systemctl reload keyward    # after you have extended or replaced the CA",
        page: "docs/operate/proxy-and-tls.md#extend-the-local-ca",
    },
    Subject {
        of: "node",
        future: "the node certificate expires",
        past: "the node certificate expired",
        why: "it renews itself unless the node is cut off or a clock is wrong",
        fix: LOG,
        page: "docs/operate/runbooks.md#a-clock-is-wrong",
    },
    Subject {
        of: "issuer",
        future: "an issuer starts to refuse certificates",
        past: "an issuer started to refuse certificates",
        why: "a certificate needs a chain that is not revoked and lasts as long as it does",
        // The metric names no mount, and `pki rotate` alone would replace the root of `pki/`.
        fix: "keyward report certificates -due    # names the issuer and its mount",
        page: "docs/guides/certificates.md#rotate-an-issuer",
    },
    Subject {
        of: "previous_root",
        future: "the root from before a rotation expires",
        past: "the root from before a rotation expired",
        why: "clients that lack the new root then refuse every certificate",
        fix: "keyward report certificates -due",
        page: "docs/guides/certificates.md#rotate-an-issuer",
    },
];

pub(crate) fn check(node: &Node, report: &mut Report) {
    let name = node.name.as_deref();
    let end_s = |of: &str| node.metric_of("certificate_end_seconds", Some(of)).map(|end_s| end_s as i64);
    if node.metrics.is_some() && end_s("api").is_none() {
        report.ok(Check::Certificates, "none: the API is configured without TLS").on(name);
    }

    for Subject { of, future, past, why, fix, page } in SUBJECTS {
        let Some(at_s) = end_s(of) else { continue };
        let is_due = node.metric_of("deadline_due", Some(of)).is_some_and(|due| due > 0.0);

        let left_s = at_s.saturating_sub(node.now_s);
        let time = span(left_s.unsigned_abs());
        let what = if left_s > 0 { format!("{future} in {time}") } else { format!("{past} {time} ago") };

        // All nodes have the same issuers.
        let name = name.filter(|_| !matches!(of, "issuer" | "previous_root"));
        if report.findings.iter().any(|finding| finding.what == what && finding.node.as_deref() == name) {
            continue;
        }

        if is_due || left_s <= 0 {
            let status = if left_s > 0 { Status::Warn } else { Status::Fail };
            report.add(status, Check::Certificates, &what, why, fix).on(name).see(page);
        } else if !matches!(of, "node" | "api_ca") {
            report.ok(Check::Certificates, &what).on(name);
        }
    }
}

pub(crate) fn check_credentials(survey: &Survey, report: &mut Report) {
    let mut add = |status: Status, what: &str, fix: &str| {
        let why = "a program that depends on it stops working";
        report.add(status, Check::Credentials, what, why, fix).see("docs/operate/monitoring.md#credentials-that-end");
    };

    let Some(credentials) = &survey.credentials else {
        let is_due = |node: &Node| node.metric_of("deadline_due", Some("credential")).is_some_and(|due| due > 0.0);
        if survey.nodes.iter().any(is_due) {
            add(
                Status::Warn,
                "a credential or entry ends soon, or has ended",
                "keyward read sys/deadlines    # as an administrator",
            );
        }
        return;
    };

    let now_s = credentials.now_s.or(survey.nodes.first().map(|node| node.now_s)).unwrap_or(0);
    for item in credentials.due.iter().take(NAMED_CREDENTIALS_MAX) {
        if item.at_s > now_s {
            add(Status::Warn, &format!("{} ends in {}", item.subject, span(item.at_s.abs_diff(now_s))), &item.fix);
        } else if item.is_untried {
            add(Status::Warn, &format!("{} has ended; no attempt to use it is known since", item.subject), &item.fix);
        } else {
            add(Status::Fail, &format!("{} has ended", item.subject), &item.fix);
        }
    }

    let count = credentials.due.len();
    if count > NAMED_CREDENTIALS_MAX {
        add(
            Status::Warn,
            &format!("{count} credentials and entries are due in all"),
            "keyward read -format=json sys/deadlines",
        );
    } else if count == 0 && credentials.unknown.is_empty() {
        report.ok(Check::Credentials, "no login or access that a program uses ends soon");
    }

    for gap in &credentials.unknown {
        report.unknown(Check::Credentials, gap);
    }
}

pub(crate) fn check_rotations(survey: &Survey, report: &mut Report) {
    if survey.nodes.iter().any(|node| node.metric("rotation_skipped").is_some_and(|count| count > 0.0)) {
        let why = "a random value could break their programs, so nothing rotates them";
        let fix = "keyward rotate overdue    # with tenants, see also `keyward tenant list`";
        report
            .warn(Check::Rotations, "a schedule skips secrets that are due", why, fix)
            .see("docs/reference/rotation.md#what-a-schedule-replaces");
    }

    for schedule in survey.credentials.iter().flat_map(|credentials| &credentials.stopped_schedules) {
        report
            .warn(Check::Rotations, &schedule.what, "nothing rotates its secrets", &schedule.command)
            .see("docs/reference/rotation.md#permissions-of-a-schedule");
    }

    let why = "while the rotation waits, the old value stays valid, and no further rotation starts";
    for rotation in survey.credentials.iter().flat_map(|credentials| &credentials.rotations) {
        report
            .warn(Check::Rotations, &rotation.text, why, &rotation.fix)
            .see("docs/guides/rotation.md#when-a-rotation-waits");
    }
}

/// These come from `sys/seals`, because the metrics must not name tokens and keys.
pub(crate) fn key_service_warnings(seal: &SealInfo, rekey: &str, report: &mut Report) {
    for probe in &seal.probes {
        let Some(why) = &probe.warnings.expiry else { continue };
        let fix = "vault token create -orphan -period=24h -policy=POLICY    # at the transit server";
        report
            .warn(Check::Seal, "its seal token will expire, and then not unseal it", why, fix)
            .on(probe.node.as_deref())
            .see("docs/operate/keys.md#key-services");
    }

    if let Some(why) = seal.probes.iter().find_map(|probe| probe.warnings.key_expiry.as_ref()) {
        let fix = "az keyvault key rotate --id KEY";
        report
            .warn(Check::Seal, "the seal's key will expire, and then wrap nothing new", why, fix)
            .see("docs/operate/keys.md#unseal-with-google-cloud-or-azure");
    }

    if let Some((probe, newer)) = seal.probes.iter().find_map(|it| Some((it, it.warnings.newer_key.as_ref()?))) {
        let what = format!("its seal uses the outdated key version {}", seal.key.get().map_or("", String::as_str));
        let why = format!("the newest is {newer}, and the service stops unsealing once the old one is retired");
        report
            .warn(Check::Seal, &what, &why, rekey)
            .on(probe.node.as_deref())
            .see("docs/operate/keys.md#change-the-services-key");
    }
}
