//! Leases of database credentials, on Keyward's native API.

use keyward_api::error::Code;
use keyward_api::leases::{IssueRequest, Lease, LeasePage, RenewRequest, RevokedLease};
use serde_json::Map;

use crate::{Client, Error};

impl Client {
    /// Gets a new database account. Its password is in this response only. To use a grant, call
    /// [`Client::with_grant`] first.
    ///
    /// # Errors
    /// As [`Client::post`].
    pub fn issue_lease(&self, request: &IssueRequest) -> Result<Lease, Error> {
        self.plain().post("leases", request)?.parse()
    }

    /// Makes a lease end `ttl_seconds` from now, or after its role's default TTL.
    ///
    /// # Errors
    /// As [`Client::post`].
    pub fn renew_lease(&self, id: &str, ttl_seconds: Option<u64>) -> Result<Lease, Error> {
        self.plain().post(&format!("leases/{id}/renew"), &RenewRequest { ttl_seconds })?.parse()
    }

    /// Ends a lease. Returns whether its account is gone; if not, the server keeps trying.
    ///
    /// # Errors
    /// As [`Client::post`].
    pub fn revoke_lease(&self, id: &str) -> Result<bool, Error> {
        let response = self.plain().post(&format!("leases/{id}/revoke"), &Map::new())?;
        Ok(response.parse::<RevokedLease>()?.state == "revoked")
    }

    /// Reads a lease of the caller; `None` if there is no such lease.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub fn lease(&self, id: &str) -> Result<Option<Lease>, Error> {
        match self.plain().get(&format!("leases/{id}"), &[]) {
            Err(Error::Refused(refusal)) if refusal.is(Code::LEASE_NOT_FOUND) => Ok(None),
            response => response?
                .filter(|response| response.body.get("lease_id").is_some_and(|id| id != ""))
                .map(|response| response.parse())
                .transpose(),
        }
    }

    /// Lists all leases of the caller.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub fn leases(&self) -> Result<Vec<Lease>, Error> {
        let client = self.plain();
        let mut leases = Vec::new();
        let mut after = None::<String>;
        loop {
            let query: Vec<_> = after.iter().map(|after| ("after", after.as_str())).collect();
            let page: LeasePage =
                client.get("leases", &query)?.map(|response| response.parse()).transpose()?.unwrap_or_default();
            leases.extend(page.leases);
            if page.next.is_none() || page.next == after {
                return Ok(leases);
            }
            after = page.next;
        }
    }
}
