//! The routes of reports and deadlines.

use crate::break_glass::ReportRow;
use crate::deadlines::{DeadlinesQuery, DueCredentials};
use crate::reports::{
    CertificatesQuery, Control, Denials, DeniedQuery, Exposure, ExposureQuery, IssuedCertificate, PeriodQuery,
    ReadsQuery, ReadsRow, Report, RotationsQuery, RotationsRow, SecretAge, UnownedQuery, UnownedSecret, UnreadSecret,
};
use crate::route::Route;

routes! {
    tag = "reports", "The use of the secrets that the caller may see, and the things that need attention.";
    responses = [DueCredentials];

    /// Counts the reads of each secret, or by each principal.
    pub const REPORT_READS: Route<ReadsQuery, Report<ReadsRow>> =
        Route::get("sys/reports/reads").returns("A page");

    /// Counts denied requests by principal, target, action and reason.
    pub const REPORT_DENIED: Route<DeniedQuery, Report<Denials>> =
        Route::get("sys/reports/denied").returns("A page");

    /// Lists the secrets that existed for the whole period, and that nobody read in it.
    pub const REPORT_UNREAD: Route<PeriodQuery, Report<UnreadSecret>> =
        Route::get("sys/reports/unread").returns("A page");

    /// Lists the values that have reached their maximum age, or that did not change in the period.
    pub const REPORT_STALE: Route<PeriodQuery, Report<SecretAge>> =
        Route::get("sys/reports/stale").returns("A page");

    /// Lists the secrets without an owning team.
    pub const REPORT_UNOWNED: Route<UnownedQuery, Report<UnownedSecret>> =
        Route::get("sys/reports/unowned").returns("A page");

    /// Shows the state of rotations by owner or by secret.
    pub const REPORT_ROTATIONS: Route<RotationsQuery, Report<RotationsRow>> =
        Route::get("sys/reports/rotations").returns("A page");

    /// Lists the versions that a principal has read, with the checklist of an incident about it.
    pub const REPORT_EXPOSURE: Route<ExposureQuery, Report<Exposure>> =
        Route::get("sys/reports/exposure").returns("A page");

    /// Shows the share of reads with a purpose, a grant or a bound sender.
    pub const REPORT_CONTROLS: Route<PeriodQuery, Report<Control>> =
        Route::get("sys/reports/controls").returns("A page");

    /// Lists emergency accesses, with their reviews and the rotations that follow them.
    pub const REPORT_BREAK_GLASS: Route<PeriodQuery, Report<ReportRow>> =
        Route::get("sys/reports/break-glass").returns("A page");

    /// Lists the issuers and certificates of the PKI and SSH engines.
    pub const REPORT_CERTIFICATES: Route<CertificatesQuery, Report<IssuedCertificate>> =
        Route::get("sys/reports/certificates").returns("A page");

    /// Lists the credentials and entries on which programs depend, and that end soon or have ended.
    pub const LIST_DEADLINES: Route<DeadlinesQuery, DueCredentials> =
        Route::get("sys/deadlines").returns("The deadlines");
}
