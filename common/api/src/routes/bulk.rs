//! The route of several operations, which include those on variables.

use crate::bulk::BulkResponse;
use crate::bulk_operations::BulkRequest;
use crate::route::Route;

routes! {
    tag = "bulk", "Several operations in one request.";
    responses = [
        crate::bulk::OperationResult,
        crate::outcome::Outcome,
        crate::variables::VariableAuthor,
        crate::variables::VariableChange,
        crate::variables::VariableName,
    ];

    /// Runs several operations. All are authorized before the first one runs.
    pub const RUN_BULK: Route<BulkRequest, BulkResponse> = Route::post("bulk").returns("The result of each operation");
}
