//! The routes of incidents.

use crate::incidents::{
    Closing, Comment, Confirmation, Ending, HandOver, Incident, IncidentQuery, Open, Page, Replacement,
};
use crate::route::{Parameter, Route};

const INCIDENT_ID: Parameter = Parameter::text("incidentId", "`inc_…`");

const fn step<In>(path: &'static str) -> Route<In, Incident, 1> {
    Route::post(path).wildcards(&[INCIDENT_ID]).returns("The incident after the step")
}

routes! {
    tag = "incidents", "The containment of a principal or a leaked secret, and the checklist of what is left to do.";

    /// Lists incidents, the newest first.
    pub const LIST_INCIDENTS: Route<IncidentQuery, Page> = Route::get("sys/incidents").returns("A page");

    /// Shows what the opening of an incident would do, and changes nothing.
    pub const PLAN_INCIDENT: Route<Open, Incident> =
        Route::ask("sys/incidents/plan").returns("The plan, whose id is empty");

    /// Blocks a principal and ends all that it holds or made, or reports a leaked secret.
    ///
    /// A repeated request continues the same incident.
    pub const OPEN_INCIDENT: Route<Open, Incident> = Route::post("sys/incidents").returns("The incident");

    /// Shows an incident with its checklist.
    pub const GET_INCIDENT: Route<(), Incident, 1> =
        Route::get("sys/incidents/*").wildcards(&[INCIDENT_ID]).returns("The incident");

    /// Repeats the refused steps of the containment with the caller's rights.
    pub const RETRY_INCIDENT: Route<(), Incident, 1> = step("sys/incidents/*/retry");

    /// Starts rotations for static roles, keys that a hook applies, and the named keys.
    pub const ROTATE_INCIDENT_SECRETS: Route<Replacement, Incident, 1> = step("sys/incidents/*/rotate").optional_body();

    /// Ticks rows: as revoked, or as accepted with a reason.
    pub const CONFIRM_INCIDENT_ROWS: Route<Confirmation, Incident, 1> = step("sys/incidents/*/confirm");

    /// Ends the credentials that an incident with `block_only` has only blocked.
    pub const CONTAIN_INCIDENT: Route<Comment, Incident, 1> = step("sys/incidents/*/contain").optional_body();

    /// Ends shared items for good, with all that stems from them.
    pub const END_INCIDENT_ITEMS: Route<Ending, Incident, 1> = step("sys/incidents/*/end");

    /// Lets shared items go on working, or hands them over.
    pub const KEEP_INCIDENT_ITEMS: Route<HandOver, Incident, 1> = step("sys/incidents/*/keep");

    /// Lets the principal log in again.
    ///
    /// After a containment, `login` has a new invitation or secret id.
    pub const LIFT_INCIDENT_BLOCK: Route<Comment, Incident, 1> = step("sys/incidents/*/lift").optional_body();

    /// Closes an incident that has no open row. Its block stays.
    pub const CLOSE_INCIDENT: Route<Closing, Incident, 1> = step("sys/incidents/*/close").optional_body();
}
