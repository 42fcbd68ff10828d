//! The route of clients that cache secrets.

use crate::route::Route;
use crate::sdk::Report;

routes! {
    tag = "sdk", "Reports of clients that cache secrets.";

    /// Reports the versions that a client has cached, and its failures to refresh them.
    pub const REPORT_CLIENT_STATE: Route<Report, ()> = Route::ask("sdk/report").returns("Accepted");
}
