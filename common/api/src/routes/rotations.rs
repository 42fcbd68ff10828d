//! The routes of rotations, their schedules and their deadlines.

use crate::Null;
use crate::rotations::{
    CanaryStep, FinalStep, ReportStep, Rotation, RotationPage, RotationQuery, RotationStep, StartRequest, StatusQuery,
};
use crate::route::{Parameter, ParameterType, Route};
use crate::schedules::{
    OverduePage, OverdueQuery, Schedule, ScheduleAddress, SchedulePage, ScheduleQuery, ScheduleRequest, ScheduleStatus,
    SecretScheduleRequest,
};

const ROTATION_ID: Parameter = Parameter::text(
    "rotationId",
    "`rot_…`, or `latest` for the newest rotation of the secret that `uri` or `path` names.",
);
const SECRET_ID: Parameter =
    Parameter::text("secretId", "The id of the secret.").of_type(ParameterType::Formatted("uuid"));

const fn step<In>(path: &'static str) -> Route<In, Rotation, 1> {
    Route::post(path)
        .wildcards(&[ROTATION_ID])
        .strict(Null::OnlyInOption)
        .returns("The rotation. With `pending`, the server continues the step.")
}

routes! {
    tag = "rotations", "Rotations, their schedules and their deadlines.";
    responses = [OverduePage, Schedule, ScheduleStatus];

    /// Lists rotations, the newest first.
    pub const LIST_ROTATIONS: Route<RotationQuery, RotationPage> = Route::get("rotations").returns("A page");

    /// Starts a rotation.
    pub const START_ROTATION: Route<StartRequest, Rotation> =
        Route::post("rotations").strict(Null::OnlyInOption).status(201).returns("The rotation");

    /// Shows a rotation, with the remaining users of the old version.
    pub const GET_ROTATION: Route<StatusQuery, Rotation, 1> =
        Route::get("rotations/*").wildcards(&[ROTATION_ID]).returns("The rotation");

    /// Points `next` to the new version.
    pub const START_CANARY: Route<CanaryStep, Rotation, 1> = step("rotations/*/canary").optional_body();

    /// Reports how the new version works.
    pub const REPORT_CANARY: Route<ReportStep, Rotation, 1> = step("rotations/*/report");

    /// Points `current` to the new version.
    pub const PROMOTE_ROTATION: Route<RotationStep, Rotation, 1> = step("rotations/*/promote").optional_body();

    /// Retires the old version.
    pub const COMPLETE_ROTATION: Route<FinalStep, Rotation, 1> = step("rotations/*/complete").optional_body();

    /// Returns to the old version.
    pub const ROLL_BACK_ROTATION: Route<FinalStep, Rotation, 1> = step("rotations/*/rollback").optional_body();

    /// Ends a rotation that is not promoted.
    pub const ABORT_ROTATION: Route<FinalStep, Rotation, 1> = step("rotations/*/abort").optional_body();

    /// Shows the schedule that applies to a secret or folder.
    pub const GET_SCHEDULE: Route<ScheduleAddress, ScheduleStatus> =
        Route::get("rotations/schedule").returns("The schedule and the deadline");

    /// Replaces the schedule of a secret or folder.
    pub const SET_SCHEDULE: Route<ScheduleRequest, Schedule> =
        Route::put("rotations/schedule").strict(Null::OnlyInOption).returns("The schedule");

    /// Removes the schedule of a secret or folder.
    pub const REMOVE_SCHEDULE: Route<ScheduleAddress, ()> = Route::delete("rotations/schedule").returns("Removed");

    /// Replaces the schedule of a secret.
    pub const SET_SECRET_SCHEDULE: Route<SecretScheduleRequest, Schedule, 1> =
        Route::put("secrets/*/schedule").wildcards(&[SECRET_ID]).strict(Null::OnlyInOption).returns("The schedule");

    /// Removes the schedule of a secret.
    pub const REMOVE_SECRET_SCHEDULE: Route<(), (), 1> =
        Route::delete("secrets/*/schedule").wildcards(&[SECRET_ID]).returns("Removed");

    /// Lists schedules.
    pub const LIST_SCHEDULES: Route<ScheduleQuery, SchedulePage> = Route::get("rotations/schedules").returns("A page");

    /// Lists the secrets and static roles whose rotation is late.
    pub const LIST_OVERDUE: Route<OverdueQuery, OverduePage> = Route::get("rotations/overdue").returns("A page");
}
