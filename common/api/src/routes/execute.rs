//! The routes of calls with a secret, and of the egress rules that allow them.

use crate::Null;
use crate::egress::{RemovalQuery, RuleChange, RulePage, RuleQuery, RuleStatus, TestRequest, TestResult};
use crate::execute::{Batch, BatchResult, CallQuery, CallResult, Execute};
use crate::relay::{Destinations, DestinationsRequest, MEDIA_TYPE};
use crate::route::{Opaque, Parameter, ParameterType, Route, WithQuery};

const SECRET_ID: Parameter =
    Parameter::text("secretId", "The id of the secret.").of_type(ParameterType::Formatted("uuid"));
const PATH: Parameter = Parameter::text("path", "A mount and a path in it. That of a folder ends with a slash.");

routes! {
    tag = "execute", "Calls with a secret that the caller does not see, and the egress rules that allow them.";
    responses = [crate::execute::Answer, crate::relay::ResponseHead];
    schemas = [crate::relay::RequestHead];

    /// Makes a call with secrets.
    pub const EXECUTE: Route<WithQuery<CallQuery, Execute>, CallResult> = Route::post("execute")
        .returns("The answer of the destination, also with an error status, or the result of a dry run");

    /// Makes several calls in order. All are authorized before the first is sent.
    pub const EXECUTE_BATCH: Route<WithQuery<CallQuery, Batch>, BatchResult> =
        Route::post("execute/batch").returns("The result of each step, or that of a dry run");

    /// Relays one HTTP exchange as streams of frames.
    ///
    /// A frame is one byte for its kind, four for the length of its payload (big-endian), and the payload. The kinds are
    /// `H` (head), `D` (data), `T` (trailers), `E` (end), `X` (error) and `P` (ping). The head of the request is a
    /// `RelayRequestHead`, that of the response a `RelayResponseHead`, and an error a `RelayFailure`.
    pub const EXECUTE_STREAM: Route<Opaque, Opaque> = Route::post("execute/stream")
        .takes_media(MEDIA_TYPE)
        .returns_media(MEDIA_TYPE)
        .returns("The call is permitted. A later failure is an error frame.");

    /// Lists the HTTP rules under which the caller may use a secret.
    pub const LIST_DESTINATIONS: Route<DestinationsRequest, Destinations> =
        Route::ask("execute/destinations").returns("The destinations");

    /// Replaces the egress rules of a secret.
    pub const SET_EGRESS_RULES: Route<RuleChange, RuleStatus, 1> =
        Route::put("secrets/*/egress").wildcards(&[SECRET_ID]).returns("The rules");

    /// Removes the egress rules of a secret, so that those of its folder apply.
    pub const REMOVE_EGRESS_RULES: Route<(), RuleStatus, 1> =
        Route::delete("secrets/*/egress").wildcards(&[SECRET_ID]).returns("The rules that remain");

    /// Shows the egress rules of a secret, a folder or a role.
    pub const GET_EGRESS_RULES_AT_PATH: Route<(), RuleStatus, 1> =
        Route::get("sys/egress/**").wildcards(&[PATH]).returns("Its own rules, and those that it inherits");

    /// Replaces the egress rules of a secret, a folder or a role.
    pub const SET_EGRESS_RULES_AT_PATH: Route<RuleChange, RuleStatus, 1> =
        Route::put("sys/egress/**").wildcards(&[PATH]).strict(Null::OnlyInOption).returns("The rules");

    /// Removes the egress rules of a secret, a folder or a role, so that those of the enclosing folder apply.
    pub const REMOVE_EGRESS_RULES_AT_PATH: Route<RemovalQuery, RuleStatus, 1> =
        Route::delete("sys/egress/**").wildcards(&[PATH]).returns("The rules that remain");

    /// Lists the egress rules that the caller may read.
    pub const LIST_EGRESS_RULES: Route<RuleQuery, RulePage> = Route::get("sys/egress-rules").returns("A page");

    /// Tells whether the egress rules of a path allow a call, and sends nothing.
    pub const TEST_EGRESS_RULES: Route<TestRequest, TestResult, 1> =
        Route::ask("sys/egress-test/**").wildcards(&[PATH]).strict(Null::OnlyInOption).returns("The verdict");
}
