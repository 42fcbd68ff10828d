//! The routes of second factors that Vault lacks.

use crate::mfa::{Code, Enforcement, Enrolment, MethodChoice, RecoveryCodes, Status, Verified};
use crate::route::{Parameter, Route};

routes! {
    tag = "mfa", "Second factors. A person manages her own without a policy, but a `deny` applies.";

    /// Shows the caller's second factors.
    pub const GET_MFA_STATUS: Route<(), Status> = Route::get("sys/mfa/status").returns("The factors");

    /// Begins an enrolment.
    ///
    /// A person who has a second factor must have proved it recently.
    pub const ENROL_MFA: Route<MethodChoice, Enrolment> =
        Route::post("sys/mfa/enrol").optional_body().returns("The new key");

    /// Completes an enrolment with a code of the new key, and steps up the token.
    ///
    /// It needs the token that began the enrolment. If the response has an `auth`, that token replaces the caller's: it
    /// completes the login of a token that could only enrol, or succeeds a batch token.
    pub const CONFIRM_MFA: Route<Code, RecoveryCodes> = Route::post("sys/mfa/confirm").returns("The recovery codes");

    /// Steps up the token with a code or a recovery code.
    ///
    /// A batch token cannot change, so the response has its successor in `auth`.
    pub const VERIFY_MFA: Route<Code, Verified> = Route::post("sys/mfa/verify").returns("The proof");

    /// Replaces the caller's recovery codes.
    ///
    /// It needs a recent second factor.
    pub const REPLACE_RECOVERY_CODES: Route<(), RecoveryCodes> =
        Route::post("sys/mfa/recovery-codes").returns("The recovery codes");

    /// Removes one of the caller's second factors.
    ///
    /// It needs a recent second factor.
    pub const REMOVE_MFA: Route<MethodChoice, ()> = Route::post("sys/mfa/remove").optional_body().returns("Removed");

    /// Requires a second factor at each login of a person, or of a group's people.
    pub const REQUIRE_MFA: Route<(), Enforcement, 1> = Route::post("sys/mfa/require/**")
        .wildcards(&[Parameter::text("who", "A person or group.")])
        .returns("The login enforcement");

    /// Shows the second factors of an entity.
    pub const GET_ENTITY_MFA_STATUS: Route<(), Status, 1> = Route::get("identity/mfa/status/*")
        .wildcards(&[Parameter::text("entityId", "The id of the entity.")])
        .returns("The factors");
}
