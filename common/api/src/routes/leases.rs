//! The routes of leases on the native API.

use crate::leases::{IssueRequest, IssuedLease, Lease, LeasePage, LeaseQuery, RenewRequest, RevokedLease};
use crate::route::{Parameter, Route};

const LEASE_ID: Parameter = Parameter::text("leaseId", "`ls_…`");

routes! {
    tag = "leases", "Database accounts that are removed when their lease ends.";
    responses = [Lease, crate::leases::LeaseGrant, LeasePage, RevokedLease];

    /// Lists the caller's leases.
    pub const LIST_LEASES: Route<LeaseQuery, LeasePage> = Route::get("leases").returns("A page");

    /// Creates an account of a database role.
    pub const ISSUE_LEASE: Route<IssueRequest, IssuedLease> = Route::post("leases")
        .headers(&[Parameter::GRANT, Parameter::WORKFLOW_RUN, Parameter::WORKFLOW_NODE])
        .status(201)
        .returns("The lease with its credentials");

    /// Shows one of the caller's leases.
    pub const GET_LEASE: Route<(), Lease, 1> = Route::get("leases/*").wildcards(&[LEASE_ID]).returns("The lease");

    /// Sets the time that a lease has left.
    pub const RENEW_LEASE: Route<RenewRequest, Lease, 1> =
        Route::post("leases/*/renew").wildcards(&[LEASE_ID]).optional_body().returns("The lease");

    /// Ends a lease.
    pub const REVOKE_LEASE: Route<(), RevokedLease, 1> = Route::post("leases/*/revoke")
        .wildcards(&[LEASE_ID])
        .returns("The account is gone")
        .other_statuses(&[(202, "The database failed, and the server keeps trying")]);
}
