//! The routes of people, machines and their access.

use crate::Null;
use crate::approvals::Request;
use crate::connection::{Connection, ConnectionQuery};
use crate::directory::{Access, AccessQuery, Matches, PartyQuery};
use crate::reports::{MemberAccess, Report};
use crate::route::{Parameter, Route};
use crate::team::{
    Acceptance, BorrowRequest, BranchChange, Entries, EntryChange, EntryQuery, EntryRemoval, EntryResult, GroupPage,
    GroupResult, InvitationRequest, Invitee, LinesRequest, MachineRotation, Member, MemberChange, MemberQuery,
    MemberRemoval, MemberResult, Members, NameChange, NewGroup, NewMachine, NewPerson, PasswordChange, Renewal,
    SignOnChange,
};
use crate::team_file::{TeamChange, TeamExport, TeamPlan};

const NAME: Parameter = Parameter::text("name", "The name or label in the list, or `id:UUID`.");

/// A body that gives rights is not coerced, so a policy that refuses `true` need not also refuse `"1"`.
const EXACT: Null = Null::OnlyInOption;

routes! {
    tag = "team", "People, machines and groups, and the entries that give them access.";
    responses = [Connection, Entries, Member, MemberResult];

    /// Lists people.
    pub const LIST_PEOPLE: Route<MemberQuery, Members> = Route::get("sys/people").returns("A page");

    /// Adds a person.
    ///
    /// Without `sso`, the response has an invitation, with which the person chooses a password.
    pub const ADD_PERSON: Route<NewPerson, MemberResult> =
        Route::post("sys/people").strict(EXACT).returns("The person");

    /// Shows a person.
    pub const GET_PERSON: Route<(), Member, 1> = Route::get("sys/people/*").wildcards(&[NAME]).returns("The person");

    /// Changes a person's groups or roles.
    pub const CHANGE_PERSON: Route<MemberChange, MemberResult, 1> =
        Route::post("sys/people/*").wildcards(&[NAME]).strict(EXACT).returns("The person");

    /// Replaces an invitation or a lost password, or adds a fallback password.
    pub const INVITE_PERSON: Route<InvitationRequest, MemberResult, 1> =
        Route::post("sys/people/*/invite").wildcards(&[NAME]).optional_body().returns("The person, with the invitation");

    /// Moves a person to single sign-on, and ends their password.
    pub const MOVE_PERSON_TO_SSO: Route<SignOnChange, MemberResult, 1> =
        Route::post("sys/people/*/sso").wildcards(&[NAME]).returns("The person");

    /// Renames a person, who keeps their access and password.
    pub const RENAME_PERSON: Route<NameChange, MemberResult, 1> =
        Route::post("sys/people/*/rename").wildcards(&[NAME]).returns("The person");

    /// Removes a person, with their login, tokens and access.
    pub const REMOVE_PERSON: Route<MemberRemoval, MemberResult, 1> =
        Route::delete("sys/people/*").wildcards(&[NAME]).returns("The removed person");

    /// Shows the account that an invitation is for.
    ///
    /// The invitation is the token of the request, which does not use it up.
    pub const GET_INVITATION: Route<(), Invitee> = Route::get("sys/invitation").returns("The account");

    /// Accepts an invitation by choosing a password.
    ///
    /// The invitation is the token of the request.
    pub const ACCEPT_INVITATION: Route<Acceptance, Invitee> = Route::post("sys/invitation").returns("The account");

    /// Changes the caller's password, and ends their other logins with it.
    pub const CHANGE_PASSWORD: Route<PasswordChange, ()> = Route::post("sys/password").returns("Changed");

    /// Lists machines.
    pub const LIST_MACHINES: Route<MemberQuery, Members> = Route::get("sys/machines").returns("A page");

    /// Adds a machine.
    pub const ADD_MACHINE: Route<NewMachine, MemberResult> =
        Route::post("sys/machines").strict(EXACT).returns("The machine, with its credentials or instructions");

    /// Shows a machine.
    pub const GET_MACHINE: Route<(), Member, 1> =
        Route::get("sys/machines/*").wildcards(&[NAME]).returns("The machine");

    /// Changes a machine's groups or roles.
    pub const CHANGE_MACHINE: Route<MemberChange, MemberResult, 1> =
        Route::post("sys/machines/*").wildcards(&[NAME]).strict(EXACT).returns("The machine");

    /// Gives a machine a new secret id, and ends its earlier ones after an overlap.
    pub const ROTATE_MACHINE: Route<MachineRotation, MemberResult, 1> = Route::post("sys/machines/*/rotate")
        .wildcards(&[NAME])
        .strict(EXACT)
        .optional_body()
        .returns("The machine, with its new secret id");

    /// Changes the branch whose CI jobs log in as a machine.
    pub const CHANGE_MACHINE_BRANCH: Route<BranchChange, MemberResult, 1> =
        Route::post("sys/machines/*/branch").wildcards(&[NAME]).strict(EXACT).returns("The machine");

    /// Renames a machine, which keeps its access and credentials.
    pub const RENAME_MACHINE: Route<NameChange, MemberResult, 1> =
        Route::post("sys/machines/*/rename").wildcards(&[NAME]).returns("The machine");

    /// Removes a machine, with its credentials, tokens and access.
    pub const REMOVE_MACHINE: Route<MemberRemoval, MemberResult, 1> =
        Route::delete("sys/machines/*").wildcards(&[NAME]).returns("The removed machine");

    /// Shows the lines with which a machine logs in.
    ///
    /// It changes nothing, and returns no secret id.
    pub const SHOW_MACHINE_LINES: Route<LinesRequest, MemberResult, 1> =
        Route::post("sys/machines/*/lines").wildcards(&[NAME]).strict(EXACT).returns("The machine, with its lines");

    /// Lists groups.
    pub const LIST_GROUPS: Route<MemberQuery, GroupPage> = Route::get("sys/groups").returns("A page");

    /// Adds a group without members, unless it exists.
    pub const ADD_GROUP: Route<NewGroup, GroupResult> = Route::post("sys/groups").strict(EXACT).returns("The group");

    /// Removes a group, with its entries.
    pub const REMOVE_GROUP: Route<MemberRemoval, GroupResult, 1> =
        Route::delete("sys/groups/*").wildcards(&[NAME]).returns("The removed group");

    /// Lists access entries.
    pub const LIST_ACCESS_ENTRIES: Route<EntryQuery, Entries> = Route::get("sys/access/entries").returns("A page");

    /// Gives a person, machine or group access to a secret, folder or role.
    pub const ALLOW_ACCESS: Route<EntryChange, EntryResult> =
        Route::post("sys/access/allow").strict(EXACT).returns("The entry, which is in force unless it is `pending`");

    /// Removes an access entry.
    pub const REMOVE_ACCESS: Route<EntryRemoval, EntryResult> =
        Route::post("sys/access/remove").strict(EXACT).returns("The entry, which is gone now");

    /// Asks for an access entry with an end, which is written once another person approves it.
    pub const BORROW_ACCESS: Route<BorrowRequest, Request> =
        Route::post("sys/access/borrow").strict(EXACT).returns("The request");

    /// Gives stored entries and the administrators' policy the rights that new ones have.
    pub const RENEW_ACCESS: Route<(), Renewal> = Route::post("sys/access/renew").returns("The renewed entries");

    /// Exports the people, machines, groups and entries as a TOML file.
    pub const EXPORT_TEAM: Route<(), TeamExport> = Route::get("sys/team").returns("The file");

    /// Compares a team file with the server, and changes nothing.
    pub const PLAN_TEAM: Route<TeamChange, TeamPlan> = Route::post("sys/team/plan").strict(EXACT).returns("The plan");

    /// Makes the server match a team file, in one change.
    pub const APPLY_TEAM: Route<TeamChange, TeamPlan> =
        Route::post("sys/team/apply").strict(EXACT).returns("The plan, which is in force now");

    /// Finds people, machines and groups by name or id.
    pub const SEARCH_DIRECTORY: Route<PartyQuery, Matches> = Route::get("sys/directory/search").returns("A page");

    /// Shows what a person, machine or group can reach, and why.
    pub const SHOW_ACCESS: Route<AccessQuery, Access> = Route::get("sys/directory/access").returns("The rights");

    /// Reports all people and machines, with their rights, second factors and last logins.
    pub const REPORT_ACCESS: Route<MemberQuery, Report<MemberAccess>> =
        Route::get("sys/reports/access").returns("A page, with a summary of its own");

    /// Shows the addresses and the CA with which other machines reach the server.
    ///
    /// It needs no token.
    pub const GET_CONNECTION: Route<ConnectionQuery, Connection> =
        Route::get("sys/connection").returns("The addresses and the CA");
}
