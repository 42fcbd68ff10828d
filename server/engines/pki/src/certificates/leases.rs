//! Commits an issued certificate, with a lease if its role has `generate_lease`.

use std::future::ready;
use std::time::Duration;

use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::runtime::worker::Worker;
use keyward_leases::{Backend, Lease, Limits, NewLease, RevokeError, Terms};
use keyward_state::Draft;

use super::expired::revoke_on_request;
use super::stored::{self, NewCertificate};
use crate::{KIND, job_audit};

/// The name of the mount's only system in lease rows.
pub(super) const SYSTEM: &str = "certificates";
/// The longest time between the two commands of a lease.
const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(60);
/// A lease that ends later than this after its certificate may have been ended by a jump of the clock.
const DELAY_MAX_S: i64 = 300;

/// The leases of certificates. Their data is the serial number in hex.
pub static LEASES: Backend = Backend {
    name: KIND,
    valid_until: None,
    limits: |_, _| Err(not_renewable()),
    renew: |_, _, _| Box::pin(ready(Err(not_renewable()))),
    revoke: |worker, lease| {
        Box::pin(async move { revoke(worker, lease).await.map_err(|error| RevokeError::Refused(error.to_string())) })
    },
};

/// Stores a certificate as the request's write. Pass the response through [`Terms::add_to`] if there is a lease.
pub(crate) async fn commit(
    context: &Context<'_>,
    new: &NewCertificate<'_>,
    generate_lease: bool,
) -> Result<Option<Terms>, Refusal> {
    let mount = context.mount()?;

    // Encoded outside the barrier's lock.
    let (key, body) = new.row(&*context.keys()?, mount.id)?;
    let insert = |draft: &mut Draft<'_>| stored::insert(draft, mount.id, &key, &body);
    if !generate_lease {
        return context.write(insert).await.map(|()| None);
    }

    let ttl_s = (new.not_after_s - context.worker.app.barrier.now().seconds()).max(1);
    let lease = NewLease {
        backend: &LEASES,
        mount,
        path: context.relative_path(),
        system: SYSTEM,
        role: new.role.unwrap_or_default(),
        requester: None,
        limits: Limits { default_s: ttl_s, max_s: ttl_s },
        ttl_s: 0,
        renewable: false,
        timeout: ACTIVATION_TIMEOUT,
        data: hex::encode(new.serial).into(),
    };
    let pending = Box::pin(keyward_leases::begin(context, lease, insert)).await?;
    Box::pin(keyward_leases::activate(context, pending)).await.map(Some)
}

async fn revoke(worker: &Worker, lease: &Lease) -> Result<(), Refusal> {
    let serial = hex::decode(lease.data::<String>()?).map_err(|_| Refusal::internal("a lease has no serial number"))?;
    let mut audit = job_audit(worker, "certificate");
    audit.get_mut().verb = Some("revoke");
    audit.get_mut().progress.is_revocation = true;

    let decide = |draft: &mut Draft<'_>| match stored::get_certificate(draft, lease.mount, &serial)? {
        // A lease can end in the last second of its certificate, which must not lengthen the CRL.
        Some(found) if !(-1..=DELAY_MAX_S).contains(&(draft.wall_time().seconds() - found.not_after_s)) => {
            revoke_on_request(draft, lease.mount, &found.der, 0).map(drop)
        }
        _ => Ok(()),
    };
    worker.write(&audit, decide).await.map(drop)
}

fn not_renewable() -> Refusal {
    Refusal::NOT_RENEWABLE
}
