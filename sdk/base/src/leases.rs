//! Leases of database credentials, on Keyward's native API.

use keyward_api::error::Code;
use keyward_api::leases::{IssueRequest, IssuedLease, Lease, LeaseQuery, RenewRequest};
use keyward_api::routes::leases as routes;

use crate::{Client, Error};

impl Client {
    /// Gets a new database account. Its password is in this response only. To use a grant, call
    /// [`Client::with_grant`] first.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn issue_lease(&self, request: &IssueRequest) -> Result<IssuedLease, Error> {
        self.plain().call(&routes::ISSUE_LEASE.with(request))
    }

    /// Makes a lease end `ttl_seconds` from now, or after its role's default TTL.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn renew_lease(&self, id: &str, ttl_seconds: Option<u64>) -> Result<Lease, Error> {
        self.plain().call(&routes::RENEW_LEASE.at([id], &RenewRequest { ttl_seconds }))
    }

    /// Ends a lease. Returns whether its account is gone; if not, the server keeps trying.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn revoke_lease(&self, id: &str) -> Result<bool, Error> {
        Ok(self.plain().call(&routes::REVOKE_LEASE.at([id], &()))?.is_revoked())
    }

    /// Reads a lease of the caller; `None` if there is no such lease.
    ///
    /// # Errors
    /// As [`Client::find`].
    pub fn lease(&self, id: &str) -> Result<Option<Lease>, Error> {
        // Without an id, the path would be that of the list.
        if id.is_empty() {
            return Ok(None);
        }

        match self.plain().find(&routes::GET_LEASE.at([id], &())) {
            Err(Error::Refused(refusal)) if refusal.is(Code::LEASE_NOT_FOUND) => Ok(None),
            result => result,
        }
    }

    /// Lists all leases of the caller.
    ///
    /// # Errors
    /// As [`Client::find`].
    pub fn leases(&self) -> Result<Vec<Lease>, Error> {
        let client = self.plain();
        let mut leases = Vec::new();
        let mut query = LeaseQuery::default();
        loop {
            let page = client.find(&routes::LIST_LEASES.with(&query))?.unwrap_or_default();
            leases.extend(page.leases);
            if page.next.is_none() || page.next == query.after {
                return Ok(leases);
            }
            query.after = page.next;
        }
    }
}
