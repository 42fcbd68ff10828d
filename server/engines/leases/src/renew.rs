//! Renewal of a lease.

use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::runtime::pause;
use keyward_core::runtime::queue::RowLock;
use keyward_model::Timestamp;
use keyward_model::event::EventKind;
use keyward_state::Draft;

use crate::calls::CALL_TIMEOUT;
use crate::lease::{Lease, State, Terms};
use crate::{audit, backend, right, rows};

/// The reason that a lease was not renewed.
#[derive(Debug)]
pub enum RenewError {
    /// It is revoked.
    NotFound,
    /// It has ended, and is not revoked yet.
    Expired,
    /// It was issued without renewal.
    NotRenewable,
    /// Its maximum TTL has passed.
    MaxTtl,
    /// The backend or the write failed.
    Failed(Refusal),
}

impl From<Refusal> for RenewError {
    fn from(refusal: Refusal) -> Self {
        Self::Failed(refusal)
    }
}

impl RenewError {
    /// The error on Vault's API.
    pub fn for_vault(self) -> Refusal {
        Refusal::malformed(match self {
            Self::NotFound => "lease not found",
            Self::Expired => "lease expired",
            Self::NotRenewable => return Refusal::NOT_RENEWABLE,
            Self::MaxTtl => "past the max TTL, cannot renew",
            Self::Failed(refusal) => return refusal,
        })
    }

    /// The error on the native API.
    pub fn for_native(self) -> Refusal {
        Refusal::Problem(match self {
            Self::NotFound => Problem::LEASE_NOT_FOUND,
            Self::Expired => Problem::LEASE_EXPIRED,
            Self::NotRenewable => Problem::LEASE_NOT_RENEWABLE,
            Self::MaxTtl => Problem::LEASE_MAX_TTL,
            Self::Failed(refusal) => return refusal,
        })
    }
}

/// Makes a lease end `increment_s` seconds from now (0: the default TTL), within its limits and the right to its
/// role. The caller has decided that the request is allowed.
///
/// # Errors
/// See [`RenewError`].
pub async fn renew(context: &Context<'_>, lease: &Lease, increment_s: i64) -> Result<Terms, RenewError> {
    let worker = context.worker;
    let key = rows::key(lease.native_id);
    let _lock = RowLock::acquire(worker, &key).await;
    let lease = rows::load(worker, lease.native_id)?.ok_or(RenewError::NotFound)?;
    let now = worker.app.barrier.effective_now();
    context.update_audit(|audit| audit::describe(audit, EventKind::LeaseRenewed, "renew_lease", &lease, now));

    if !lease.is_live(now) {
        return Err(RenewError::Expired);
    }
    if !lease.renewable {
        return Err(RenewError::NotRenewable);
    }
    let right_ends = right::end_for_renewal(context, &lease)?;
    pause::ensure_resumed(worker)?;

    let backend = backend::of(worker, &lease)?;
    let limits = (backend.limits)(worker, &lease)?;
    let (wanted, warning) = limits.grant(increment_s, lease.issued, now).ok_or(RenewError::MaxTtl)?;
    let end = lease.token_expires.unwrap_or(Timestamp::MAX);
    let wanted = wanted.min(end).min(right_ends);
    let granted = tokio::time::timeout(CALL_TIMEOUT, (backend.renew)(worker, &lease, wanted)).await;
    let granted = granted.map_err(|_| Refusal::Unavailable("the lease's system did not answer in time".into()))??;
    let expires = granted.min(wanted);
    let max_expires = lease.issued.plus_seconds(limits.max_s).min(end).max(expires);

    let decide = |draft: &mut Draft<'_>| {
        let Some(lease) = rows::LEASE.get(draft, &key)?.filter(|lease| lease.state == State::Active) else {
            return Ok(None);
        };
        let lease = Lease { renewed: Some(now), expires, max_expires, ..lease };
        context.update_audit(|audit| audit::describe(audit, EventKind::LeaseRenewed, "renew_lease", &lease, now));
        rows::put(draft, &lease).map(|()| Some(lease))
    };

    // A repeated renewal is harmless, so no idempotency key is stored.
    let lease = context.write_step(decide).await?.ok_or(RenewError::Expired)?;
    Ok(Terms { ttl_s: lease.ttl_s(now), lease, warning })
}
