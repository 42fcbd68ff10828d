//! The routes of the inbox, of the settings of approvals, and of requests for a grant.

use crate::Null;
use crate::approvals::{Answer, Config, ConfigChange, InboxQuery, Request, RequestPage};
use crate::grant_requests::AccessRequest;
use crate::grants::IssuedGrant;
use crate::route::{Parameter, Route};

const REQUEST_ID: Parameter = Parameter::text("requestId", "The id of the request.");

routes! {
    tag = "approvals", "Requests that need a second person.";
    responses = [crate::approvals::Approval, crate::approvals::Person];

    /// Lists the caller's requests and those that the caller can answer, the newest first.
    pub const LIST_INBOX: Route<InboxQuery, RequestPage> = Route::get("sys/approvals").returns("A page");

    /// Shows a request, with the change that it makes.
    pub const GET_INBOX_REQUEST: Route<(), Request, 1> =
        Route::get("sys/approvals/*").wildcards(&[REQUEST_ID]).returns("The request");

    /// Approves a request.
    pub const APPROVE_REQUEST: Route<Answer, Request, 1> =
        Route::post("sys/approvals/*/approve").wildcards(&[REQUEST_ID]).returns("The request");

    /// Rejects a request.
    pub const REJECT_REQUEST: Route<Answer, Request, 1> =
        Route::post("sys/approvals/*/reject").wildcards(&[REQUEST_ID]).returns("The request");

    /// Withdraws one of the caller's requests.
    pub const WITHDRAW_REQUEST: Route<Answer, Request, 1> =
        Route::post("sys/approvals/*/withdraw").wildcards(&[REQUEST_ID]).optional_body().returns("The request");

    /// Shows the settings of approvals.
    ///
    /// A warning says if too few persons can approve.
    pub const GET_APPROVAL_SETTINGS: Route<(), Config> = Route::get("sys/approvals/config").returns("The settings");

    /// Changes the settings of approvals.
    ///
    /// A change that loosens them needs an approval itself.
    pub const SET_APPROVAL_SETTINGS: Route<ConfigChange, Config> =
        Route::post("sys/approvals/config").returns("The settings");

    /// Asks for a grant that rests on the rights of the person who approves it.
    pub const REQUEST_GRANT: Route<AccessRequest, Request> = Route::post("sys/access-requests").with_null(Null::Invalid).returns("The request");

    /// Issues the grant of an approved request: once, and only to the token and the key that made the request.
    pub const COLLECT_GRANT: Route<(), IssuedGrant, 1> =
        Route::post("sys/access-requests/*/collect").wildcards(&[REQUEST_ID]).returns("The grant with its handle");
}
