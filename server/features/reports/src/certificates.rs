//! `certificates`: the issuers and certificates that are valid, and those that end without a replacement.

pub(crate) mod census;
mod status;

use std::sync::Arc;

use keyward_api::reports::{CertificateStatus, IssuedCertificate};
use keyward_core::error::Refusal;
use keyward_core::pipeline::certificates::{Certificate, Certificates};
use keyward_core::tables::mounts::Mount;
use keyward_policy::Operation;
use tokio::task::yield_now;

use self::status::Outage;
use crate::input::Input;
use crate::output::{Encoded, Head, time};
use crate::selection::{BATCH, Selection};

/// The most roles that a gap names.
const NAMED_ROLES_MAX: usize = 5;

/// The selected mounts whose certificates the caller may list.
#[derive(Default)]
pub(crate) struct Visible {
    pub(crate) mounts: Vec<Arc<Mount>>,
    /// For each mount, the roles that keep no record.
    pub(crate) unrecorded: Vec<Vec<String>>,
    /// A sentence for each mount that is left out.
    pub(crate) hidden: Vec<String>,
}

impl Visible {
    pub(crate) fn of(selection: &Selection<'_>) -> Result<Self, Refusal> {
        let rights = selection.caller.rights()?;
        let mut visible = Self::default();
        for mount in &selection.mounts {
            let Some(declared) = Certificates::of(mount) else { continue };
            let route = [mount.path.as_str(), declared.list_route].concat();
            if rights.allows(Operation::List, &route) {
                visible.mounts.push(Arc::clone(mount));
                visible.unrecorded.push((declared.unrecorded_roles)(selection.worker, mount.id)?);
            } else if rights.has_access_under(&mount.path) {
                visible.hidden.push(format!("the certificates of {} need `list` on {route}", mount.path));
            }
        }

        Ok(visible)
    }
}

pub(crate) async fn report(selection: &Selection<'_>, input: &Input) -> Result<Encoded, Refusal> {
    let visible = Visible::of(selection)?;
    let mut rows = Vec::new();
    let (all, _) = status::of_mounts(selection.worker, &visible.mounts, selection.now).await?;
    for (index, (mount, certificate, status, outage)) in all.into_iter().enumerate() {
        if (index + 1).is_multiple_of(BATCH) {
            yield_now().await;
        }

        if !is_selected(selection, &mount, &certificate) {
            continue;
        }
        selection.checked.set(selection.checked.get() + 1);

        // `expiring` goes by the time when a certificate stops being of use, which may come before its own end.
        let end = match outage {
            _ if certificate.has_revoked_issuer => selection.now,
            Some(Outage::Issuing(at)) => at.min(certificate.not_after),
            _ => certificate.not_after,
        };
        let ends_soon = |until| status != CertificateStatus::Replaced && end <= until;
        if input.expiring.is_none_or(ends_soon) && (!input.due || status.needs_attention()) {
            let warning = outage.filter(|_| status.needs_attention()).map(|outage| match outage {
                Outage::Issuing(_) if certificate.has_revoked_issuer => {
                    "it issues nothing, because of a revocation".to_owned()
                }
                Outage::Issuing(_) if certificate.not_before > selection.now => {
                    format!("verifiers reject it until {}", time(certificate.not_before))
                }
                Outage::Issuing(at) => format!("it refuses the longest certificates of its roles from {}", time(at)),
                Outage::PreviousRoot => "clients need the new root before this one ends".to_owned(),
            });
            rows.push(IssuedCertificate { warning, ..row(&mount, certificate, status) });
        }
    }

    let mut head = Head::new(selection);
    head.summary.notes = visible.hidden;
    for row in &rows {
        let name = row.names.first().unwrap_or(&row.serial);
        head.summary.notes.extend(row.warning.iter().map(|warning| format!("{name:?} in {}: {warning}", row.mount)));
    }

    let below_revoked = rows.iter().filter(|row| row.issuer_revoked && row.status.needs_attention()).count();
    if below_revoked > 0 {
        head.summary.notes.push(format!("certificates that are due because an issuer was revoked: {below_revoked}"));
    }

    for (mount, mut roles) in visible.mounts.iter().zip(visible.unrecorded).filter(|(_, roles)| !roles.is_empty()) {
        let count = roles.len();
        roles.truncate(NAMED_ROLES_MAX);
        head.summary.gaps.push(format!(
            "roles of {} store no certificates ({count}): {}",
            mount.path,
            roles.join(", ")
        ));
    }

    head.name_people(rows.iter().filter_map(|row| row.requested_by.as_ref()).collect()).await?;
    head.encode(rows, |a, b| (a.status, &a.not_after, &a.serial).cmp(&(b.status, &b.not_after, &b.serial)))
}

/// Whether the certificate's role is below the prefix.
pub(crate) fn is_selected(selection: &Selection<'_>, mount: &Mount, certificate: &Certificate) -> bool {
    selection.covers("", &role_path(mount, certificate))
}

/// The path of its role below the mount; empty if it has none.
pub(crate) fn role_path(mount: &Mount, certificate: &Certificate) -> String {
    let folder = mount.resources().map_or("", |resources| resources.folder(true));
    certificate.role.as_deref().map(|role| [folder, role].concat()).unwrap_or_default()
}

pub(crate) fn row(mount: &Mount, certificate: Certificate, status: CertificateStatus) -> IssuedCertificate {
    IssuedCertificate {
        mount: mount.path.clone(),
        serial: certificate.serial,
        kind: certificate.kind.name().to_owned(),
        names: certificate.names,
        role: certificate.role,
        requested_by: certificate.requester.map(|requester| requester.subject),
        not_before: time(certificate.not_before),
        not_after: time(certificate.not_after),
        status,
        issuer_revoked: certificate.has_revoked_issuer,
        warning: None,
    }
}
