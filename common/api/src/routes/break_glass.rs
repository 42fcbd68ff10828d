//! The routes of emergency access.

use crate::Null;
use crate::break_glass::{Access, Approval, Comment, EmergencyQuery, Page, Request, ReviewRequest};
use crate::reads::{ReadRequest, SecretValue};
use crate::route::{Parameter, Route};

const ACCESS_ID: Parameter = Parameter::text("accessId", "`bg_…`");

routes! {
    tag = "break-glass", "Emergency access for a person, with approvals and a review.";

    /// Lists emergency accesses, the newest first.
    pub const LIST_EMERGENCY_ACCESSES: Route<EmergencyQuery, Page> = Route::get("break-glass").returns("A page");

    /// Requests an emergency access.
    pub const REQUEST_EMERGENCY_ACCESS: Route<Request, Access> =
        Route::post("break-glass").strict(Null::Absent).status(201).returns("The access");

    /// Reads a value with an emergency access, as `readSecret` does with the same header.
    pub const READ_IN_EMERGENCY: Route<ReadRequest, SecretValue> = Route::post("break-glass/read")
        .headers(&[Parameter::text("Keyward-Break-Glass", "The id of the emergency access.").required()])
        .returns("The value");

    /// Shows an emergency access.
    pub const GET_EMERGENCY_ACCESS: Route<(), Access, 1> =
        Route::get("break-glass/*").wildcards(&[ACCESS_ID]).returns("The access");

    /// Approves a request.
    pub const APPROVE_EMERGENCY_ACCESS: Route<Approval, Access, 1> = Route::post("break-glass/*/approve")
        .wildcards(&[ACCESS_ID])
        .strict(Null::Absent)
        .optional_body()
        .returns("The access");

    /// Rejects or withdraws a request.
    pub const REJECT_EMERGENCY_ACCESS: Route<Comment, Access, 1> = Route::post("break-glass/*/reject")
        .wildcards(&[ACCESS_ID])
        .strict(Null::Absent)
        .optional_body()
        .returns("The access");

    /// Ends an active access.
    pub const CLOSE_EMERGENCY_ACCESS: Route<Comment, Access, 1> = Route::post("break-glass/*/close")
        .wildcards(&[ACCESS_ID])
        .strict(Null::Absent)
        .optional_body()
        .returns("The access");

    /// Reviews an access that has ended.
    pub const REVIEW_EMERGENCY_ACCESS: Route<ReviewRequest, Access, 1> =
        Route::post("break-glass/*/review").wildcards(&[ACCESS_ID]).strict(Null::Absent).returns("The access");
}
