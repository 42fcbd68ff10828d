//! Issuers and certificates that end soon and were not replaced.

use keyward_api::reports::{CertificateStatus, CertificatesQuery, IssuedCertificate};
use keyward_api::routes::reports::REPORT_CERTIFICATES;

use super::{Item, Part, Remark};
use crate::call::Failure;
use crate::context::Context;
use crate::view::{Count, Link, Time, person};

pub(super) async fn part(context: &Context) -> Result<Part, Failure> {
    let query = CertificatesQuery { due: true, ..CertificatesQuery::default() };
    let report = context.call(REPORT_CERTIFICATES.with(&query)).await?;
    let mut part = Part::new("Certificates", link());
    part.items = report.rows.iter().map(item).collect();
    part.remarks.extend(report.summary.gaps.iter().map(|gap| Remark::Hidden(format!("Certificates: {gap}."))));
    Ok(match report.summary.checked {
        0 => part,
        checked => {
            part.if_quiet(Remark::Well(format!("No certificate is due for renewal ({} checked).", Count(checked))))
        }
    })
}

fn link() -> Link {
    Link::to("reports").with("report", "certificates")
}

fn item(row: &IssuedCertificate) -> Item {
    let is_expired = row.status == CertificateStatus::Expired;
    let requester = row.requested_by.as_ref().map(|name| format!(" · asked for by {}", person(name)));
    let warning = row.warning.as_ref().map(|warning| format!(": {warning}"));
    let noun = if row.kind == "issuer" { "Issuer" } else { "Certificate" };

    Item {
        badge: if is_expired {
            ("bad", "expired")
        } else if row.issuer_revoked {
            ("bad", "issuer revoked")
        } else {
            ("warn", "not replaced")
        },
        title: row.names.first().unwrap_or(&row.serial).clone(),
        detail: format!("{noun} in {}{}", row.mount, warning.or(requester).unwrap_or_default()),
        time: Some((if is_expired { "ended" } else { "ends" }, Time::relative(&row.not_after))),
        action: ("Open", link().with("prefix", &row.mount)),
    }
}
