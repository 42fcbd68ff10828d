//! Leases of dynamic credentials: issue, renewal, expiry and the queue of revocations.
