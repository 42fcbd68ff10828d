//! The routes of grants.

use crate::grant_requests::{GrantBatchRequest, GrantRequest};
use crate::grants::{
    Grant, GrantPage, GrantQuery, IssuedGrant, IssuedGrants, RevocationQuery, RevokeGrantsRequest, Revoked,
};
use crate::route::{Parameter, Route};

const GRANT_ID: Parameter = Parameter::text("grantId", "`gr_…`");

routes! {
    tag = "grants", "Permissions to use one secret for a limited time and number of uses.";
    responses = [
        crate::grants::Confirmation,
        crate::grants::DeniedGrant,
        crate::grants::Destination,
        crate::grants::GrantSummary,
        crate::grants::GrantUse,
        crate::grants::Obligation,
        Grant,
        GrantPage,
        IssuedGrant,
        IssuedGrants,
    ];

    /// Lists grants.
    pub const LIST_GRANTS: Route<GrantQuery, GrantPage> = Route::get("grants").returns("A page");

    /// Issues a grant.
    pub const ISSUE_GRANT: Route<GrantRequest, IssuedGrant> =
        Route::post("grants").status(201).returns("The grant with its handle");

    /// Issues several grants.
    pub const ISSUE_GRANTS: Route<GrantBatchRequest, IssuedGrants> =
        Route::post("grants/batch").status(201).returns("The grants, and the items that were denied");

    /// Revokes the grants that a selector names.
    pub const REVOKE_GRANTS: Route<RevokeGrantsRequest, Revoked> = Route::post("grants/revoke").returns("Their number");

    /// Shows a grant.
    pub const GET_GRANT: Route<(), Grant, 1> = Route::get("grants/*").wildcards(&[GRANT_ID]).returns("The grant");

    /// Revokes a grant.
    pub const REVOKE_GRANT: Route<RevocationQuery, (), 1> =
        Route::delete("grants/*").wildcards(&[GRANT_ID]).returns("Revoked, or it had ended");

    /// Replaces a renewable grant with a new one that has the same terms.
    pub const RENEW_GRANT: Route<(), IssuedGrant, 1> =
        Route::post("grants/*/renew").wildcards(&[GRANT_ID]).status(201).returns("The new grant");
}
