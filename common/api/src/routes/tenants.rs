//! The routes of tenants.

use crate::Null;
use crate::envelope::ListQuery;
use crate::route::{Parameter, Route};
use crate::tenants::{NewTenant, Page, Tenant, TenantChange, TenantDeletion, TenantInvitationRequest};

const NAME: Parameter = Parameter::text("name", "The tenant's name.");

routes! {
    tag = "tenants", "Tenants, for the cluster's operator. Changes need `sudo`.";

    /// Lists the tenants, with the right `list`.
    ///
    /// The status is 404 if there is only `default`.
    pub const LIST_TENANTS: Route<ListQuery, Page> = Route::list("sys/tenants/").returns("A page");

    /// Lists the tenants, with the right `read`.
    ///
    /// The status is 404 if there is only `default`.
    pub const GET_TENANTS: Route<ListQuery, Page> = Route::get("sys/tenants").returns("A page");

    /// Shows a tenant's status, limits and usage.
    pub const GET_TENANT: Route<(), Tenant, 1> = Route::get("sys/tenants/*").wildcards(&[NAME]).returns("The tenant");

    /// Creates a tenant.
    pub const CREATE_TENANT: Route<NewTenant, Tenant, 1> = Route::post("sys/tenants/*")
        .wildcards(&[NAME])
        .with_null(Null::OnlyInOption)
        .optional_body()
        .returns("The tenant, with the wrapped token of its first administrator");

    /// Changes a tenant's limits or labels.
    pub const TUNE_TENANT: Route<TenantChange, Tenant, 1> =
        Route::post("sys/tenants/*/tune").wildcards(&[NAME]).with_null(Null::OnlyInOption).returns("The tenant");

    /// Refuses all requests of a tenant. Its data stays, and its leases still expire.
    pub const SUSPEND_TENANT: Route<(), Tenant, 1> =
        Route::post("sys/tenants/*/suspend").wildcards(&[NAME]).returns("The tenant");

    /// Ends a suspension.
    pub const RESUME_TENANT: Route<(), Tenant, 1> =
        Route::post("sys/tenants/*/resume").wildcards(&[NAME]).returns("The tenant");

    /// Orders the revocation of all leases of a suspended tenant.
    pub const REVOKE_TENANT_LEASES: Route<(), Tenant, 1> =
        Route::post("sys/tenants/*/revoke-leases").wildcards(&[NAME]).returns("The tenant");

    /// Revokes the tokens of a tenant that is still empty, and invites a new administrator.
    pub const INVITE_TENANT: Route<TenantInvitationRequest, Tenant, 1> = Route::post("sys/tenants/*/invite")
        .wildcards(&[NAME])
        .optional_body()
        .returns("The tenant, with the wrapped token");

    /// Begins to delete a tenant, with its leases, data and keys.
    ///
    /// The deletion is done once the tenant is no longer found.
    pub const DELETE_TENANT: Route<TenantDeletion, Tenant, 1> =
        Route::delete("sys/tenants/*").wildcards(&[NAME]).returns("The tenant");
}
