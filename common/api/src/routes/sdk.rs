//! The routes of clients that cache secrets.

use crate::offline::{self, Permits};
use crate::route::Route;
use crate::sdk::Report;

routes! {
    tag = "sdk", "Reports of clients that cache secrets.";

    /// Reports the versions that a client has cached, and its failures to refresh them.
    pub const REPORT_CLIENT_STATE: Route<Report, ()> = Route::ask("sdk/report").returns("Accepted");

    /// Reports offline copies before they are written, and the starts from earlier ones.
    ///
    /// Any caller may send it. A copy is permitted only by an entry or rule of the caller that says so.
    pub const REPORT_OFFLINE_COPIES: Route<offline::Report, Permits> =
        Route::post("sys/offline").returns("The time for which each copy may be used");
}
