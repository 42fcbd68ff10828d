//! The routes of the AuthZEN store. The AuthZEN API itself is described by its standard.

use crate::Null;
use crate::authzen::{AuthzenContent, AuthzenDocument, AuthzenProfileChange, AuthzenStore};
use crate::route::{Parameter, Route};

const DOCUMENT: Parameter = Parameter::text("document", "`policies/NAME` or `entities/NAME`.");

routes! {
    tag = "authzen", "The policies and entities from which the AuthZEN API answers. A change needs `sudo`.";
    responses = [AuthzenDocument];

    /// Shows the profile, and lists the documents.
    pub const GET_AUTHZEN_STORE: Route<(), AuthzenStore> = Route::get("sys/authz/store").returns("The store");

    /// Sets the profile.
    pub const SET_AUTHZEN_PROFILE: Route<AuthzenProfileChange, ()> =
        Route::post("sys/authz/store").strict(Null::Invalid).returns("The profile is in force");

    /// Shows a document.
    pub const GET_AUTHZEN_DOCUMENT: Route<(), AuthzenDocument, 1> =
        Route::get("sys/authz/store/**").wildcards(&[DOCUMENT]).returns("The document");

    /// Writes a document.
    pub const WRITE_AUTHZEN_DOCUMENT: Route<AuthzenContent, (), 1> = Route::post("sys/authz/store/**")
        .wildcards(&[DOCUMENT])
        .strict(Null::Invalid)
        .returns("The document is in force");

    /// Deletes a document.
    pub const DELETE_AUTHZEN_DOCUMENT: Route<(), (), 1> =
        Route::delete("sys/authz/store/**").wildcards(&[DOCUMENT]).returns("Deleted, or it did not exist");
}
