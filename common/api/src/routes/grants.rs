//! The routes of grants.

use crate::grant_requests::GrantRequest;
use crate::grants::{Grant, GrantPage, GrantQuery, IssuedGrant, RevocationQuery};
use crate::route::{Parameter, Route};

const GRANT_ID: Parameter = Parameter::text("grantId", "`gr_…`");

routes! {
    tag = "grants", "Permissions to use one secret for a limited time and number of uses.";
    responses = [Grant, GrantPage, IssuedGrant];

    /// Lists grants.
    pub const LIST_GRANTS: Route<GrantQuery, GrantPage> = Route::get("grants").returns("A page");

    /// Issues a grant.
    pub const ISSUE_GRANT: Route<GrantRequest, IssuedGrant> =
        Route::post("grants").status(201).returns("The grant with its handle");

    /// Shows a grant.
    pub const GET_GRANT: Route<(), Grant, 1> = Route::get("grants/*").wildcards(&[GRANT_ID]).returns("The grant");

    /// Revokes a grant.
    pub const REVOKE_GRANT: Route<RevocationQuery, (), 1> =
        Route::delete("grants/*").wildcards(&[GRANT_ID]).returns("Revoked, or it had ended");
}
