//! The routes of callers without a login, and the test of a login.

use crate::Null;
use crate::envelope::{KeyList, ListQuery};
use crate::external::{
    CredentialDenial, CredentialDenialRequest, CredentialDenials, Issuer, IssuerChange, TrustDomain, TrustDomainChange,
    Workload, WorkloadChange,
};
use crate::login_test::{LoginTest, LoginTestRequest};
use crate::route::{Parameter, Route};

const NAME: Parameter = Parameter::text("name", "The name of the entry.");
const DOMAIN: Parameter = Parameter::text("domain", "The trust domain, such as `example.org`.");

routes! {
    tag = "logins", "Callers with an OAuth access token or a SPIFFE SVID, and tests of directory logins.";
    responses = [CredentialDenial];

    /// Lists the issuers of access tokens.
    ///
    /// The status is 404 if there is none.
    pub const LIST_OAUTH_ISSUERS: Route<ListQuery, KeyList> = Route::list("sys/oauth/issuers/").returns("A page of names");

    /// Shows an issuer of access tokens.
    pub const GET_OAUTH_ISSUER: Route<(), Issuer, 1> = Route::get("sys/oauth/issuers/*").wildcards(&[NAME]).returns("The settings");

    /// Creates or changes an issuer of access tokens.
    ///
    /// It needs `sudo`, and also applies to credentials that are in use.
    pub const WRITE_OAUTH_ISSUER: Route<IssuerChange, (), 1> =
        Route::post("sys/oauth/issuers/*").wildcards(&[NAME]).with_null(Null::OnlyInOption).returns("Written");

    /// Deletes an issuer of access tokens, and revokes the leases of its callers.
    ///
    /// It needs `sudo`.
    pub const DELETE_OAUTH_ISSUER: Route<(), (), 1> =
        Route::delete("sys/oauth/issuers/*").wildcards(&[NAME]).returns("Deleted, or there was none");

    /// Lists the SPIFFE trust domains.
    ///
    /// The status is 404 if there is none.
    pub const LIST_TRUST_DOMAINS: Route<ListQuery, KeyList> = Route::list("sys/spiffe/trust-domains/").returns("A page of names");

    /// Shows a SPIFFE trust domain.
    pub const GET_TRUST_DOMAIN: Route<(), TrustDomain, 1> = Route::get("sys/spiffe/trust-domains/*").wildcards(&[DOMAIN]).returns("The settings");

    /// Creates or changes a SPIFFE trust domain.
    ///
    /// It needs `sudo`, and also applies to credentials that are in use.
    pub const WRITE_TRUST_DOMAIN: Route<TrustDomainChange, (), 1> =
        Route::post("sys/spiffe/trust-domains/*").wildcards(&[DOMAIN]).with_null(Null::OnlyInOption).returns("Written");

    /// Deletes a SPIFFE trust domain, and revokes the leases of its callers.
    ///
    /// It needs `sudo`.
    pub const DELETE_TRUST_DOMAIN: Route<(), (), 1> =
        Route::delete("sys/spiffe/trust-domains/*").wildcards(&[DOMAIN]).returns("Deleted, or there was none");

    /// Lists the SPIFFE workloads.
    ///
    /// The status is 404 if there is none.
    pub const LIST_WORKLOADS: Route<ListQuery, KeyList> = Route::list("sys/spiffe/workloads/").returns("A page of names");

    /// Shows a SPIFFE workload.
    pub const GET_WORKLOAD: Route<(), Workload, 1> = Route::get("sys/spiffe/workloads/*").wildcards(&[NAME]).returns("The settings");

    /// Creates or changes a SPIFFE workload.
    ///
    /// It needs `sudo`, and also applies to credentials that are in use.
    pub const WRITE_WORKLOAD: Route<WorkloadChange, (), 1> =
        Route::post("sys/spiffe/workloads/*").wildcards(&[NAME]).with_null(Null::OnlyInOption).returns("Written");

    /// Deletes a SPIFFE workload, and revokes the leases of its callers.
    ///
    /// It needs `sudo`.
    pub const DELETE_WORKLOAD: Route<(), (), 1> =
        Route::delete("sys/spiffe/workloads/*").wildcards(&[NAME]).returns("Deleted, or there was none");

    /// Lists the denied access tokens and SVIDs.
    pub const LIST_CREDENTIAL_DENIALS: Route<(), CredentialDenials> =
        Route::get("sys/oauth/denied").returns("The deny list");

    /// Denies an access token, or the present credentials of a subject.
    pub const DENY_CREDENTIAL: Route<CredentialDenialRequest, CredentialDenial> =
        Route::post("sys/oauth/denied").returns("The entry");

    /// Removes an entry of the deny list.
    ///
    /// It needs `sudo`.
    pub const REMOVE_CREDENTIAL_DENIAL: Route<(), (), 1> = Route::delete("sys/oauth/denied/*")
        .wildcards(&[Parameter::text("id", "The `id` of the entry.")])
        .returns("Removed, or there was none");

    /// Tries a login at an LDAP method, and creates no token or entity.
    pub const TEST_LOGIN: Route<LoginTestRequest, LoginTest, 2> = Route::post("auth/**/test/**")
        .wildcards(&[Parameter::text("mount", "The path of the method."), Parameter::text("user", "The user's name.")])
        .optional_body()
        .returns("The course of the login; `error` says if it would fail");
}
