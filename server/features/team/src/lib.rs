//! People, machines and their access, as a layer over users, roles, entities, groups and JSON rules.
//!
//! It stores only requests to borrow access, and decides no access: each change is made by ordinary requests of the
//! caller. An inviter's invitation is written directly, because no ordinary right is limited to new people. So are a
//! rename, a removal, a reset, a borrowed entry and a team file, which must be one command.

mod access;
mod admin_policy;
mod connection;
pub mod deadlines;
mod file;
mod groups;
mod machines;
mod members;
mod people;
mod review;
mod sso;
mod steps;

use keyward_api::routes::team;
use keyward_auth::approle::SECRET_ID;
use keyward_auth::userpass::invitation;
use keyward_core::identity::token::TokenKind;
use keyward_core::pipeline::credential::WRAPPED_RESPONSE;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Guard, Handler, SYS_QUERY, Safeguard};
use keyward_core::pipeline::names::Kind;
use keyward_core::pipeline::team::TEAM_FILE;
use keyward_model::event::EventKind;

pub use self::access::borrow::KIND as BORROW_KIND;
pub use self::access::has_outdated_access;
pub use self::access::restore::REVOCATIONS;
use self::members::lifecycle;

/// The endpoints below `sys/`. Every tenant has a team of its own.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.connection",
        guard: Guard::Anonymous,
        handler: Handler::Sync(|context, _| connection::read(context)),
        ..reads("connection").serving(&team::GET_CONNECTION)
    },
    Endpoint {
        name: "sys.people.list",
        handler: Handler::Async(|context, _| Box::pin(members::list(context, &team::LIST_PEOPLE, Kind::Person))),
        ..reads("person").serving(&team::LIST_PEOPLE)
    },
    Endpoint {
        name: "sys.people.read",
        handler: Handler::Async(|context, name| {
            Box::pin(members::read(context, &team::GET_PERSON, Kind::Person, name))
        }),
        ..reads("person").serving(&team::GET_PERSON)
    },
    Endpoint {
        name: "sys.people.add",
        credential: Some(&WRAPPED_RESPONSE),
        verb: "create",
        handler: Handler::Async(|context, _| Box::pin(people::add(context))),
        ..admits("person").serving(&team::ADD_PERSON)
    },
    Endpoint {
        name: "sys.people.change",
        handler: Handler::Async(|context, name| {
            Box::pin(members::change(context, &team::CHANGE_PERSON, Kind::Person, name))
        }),
        ..admits("person").serving(&team::CHANGE_PERSON)
    },
    Endpoint {
        name: "sys.people.invite",
        credential: Some(&WRAPPED_RESPONSE),
        verb: "invite",
        handler: Handler::Async(|context, name| Box::pin(people::invite_again(context, name))),
        ..admits("person").serving(&team::INVITE_PERSON)
    },
    Endpoint {
        name: "sys.people.sso",
        verb: "move",
        handler: Handler::Async(|context, name| Box::pin(people::move_to_provider(context, name))),
        ..admits("person").serving(&team::MOVE_PERSON_TO_SSO)
    },
    Endpoint {
        name: "sys.people.rename",
        verb: "rename",
        handler: Handler::Async(|context, name| {
            Box::pin(lifecycle::rename(context, &team::RENAME_PERSON, Kind::Person, name))
        }),
        ..writes("person").serving(&team::RENAME_PERSON)
    },
    Endpoint {
        name: "sys.people.remove",
        handler: Handler::Async(|context, name| {
            Box::pin(lifecycle::remove(context, &team::REMOVE_PERSON, Kind::Person, name))
        }),
        ..writes("person").serving(&team::REMOVE_PERSON)
    },
    Endpoint {
        name: "sys.invitation.read",
        guard: Guard::Authenticated,
        never_stale: true,
        skips_token_use: Some(|_, _, token| token.kind == TokenKind::Wrapping),
        handler: Handler::Sync(|context, _| respond(&team::GET_INVITATION, &invitation::read(context)?)),
        ..reads("invitation").serving(&team::GET_INVITATION)
    },
    Endpoint {
        name: "sys.invitation.accept",
        verb: "accept",
        guard: Guard::Authenticated,
        effect: Effect::Neutral,
        // The command that sets the password revokes the token, so a refused password does not use it up.
        skips_token_use: Some(|_, _, token| token.kind == TokenKind::Wrapping),
        handler: Handler::Async(|context, _| Box::pin(people::accept(context))),
        ..writes("invitation").serving(&team::ACCEPT_INVITATION)
    },
    Endpoint {
        name: "sys.password",
        verb: "set_password",
        guard: Guard::Authenticated,
        effect: Effect::Neutral,
        handler: Handler::Async(|context, _| Box::pin(people::change_password(context))),
        ..writes("userpass user").serving(&team::CHANGE_PASSWORD)
    },
    Endpoint {
        name: "sys.machines.list",
        handler: Handler::Async(|context, _| Box::pin(members::list(context, &team::LIST_MACHINES, Kind::Machine))),
        ..reads("machine").serving(&team::LIST_MACHINES)
    },
    Endpoint {
        name: "sys.machines.read",
        handler: Handler::Async(|context, name| {
            Box::pin(members::read(context, &team::GET_MACHINE, Kind::Machine, name))
        }),
        ..reads("machine").serving(&team::GET_MACHINE)
    },
    Endpoint {
        name: "sys.machines.add",
        credential: Some(&SECRET_ID),
        verb: "create",
        handler: Handler::Async(|context, _| Box::pin(machines::add(context))),
        ..admits("machine").serving(&team::ADD_MACHINE)
    },
    Endpoint {
        name: "sys.machines.rename",
        verb: "rename",
        handler: Handler::Async(|context, name| {
            Box::pin(lifecycle::rename(context, &team::RENAME_MACHINE, Kind::Machine, name))
        }),
        ..writes("machine").serving(&team::RENAME_MACHINE)
    },
    Endpoint {
        name: "sys.machines.remove",
        handler: Handler::Async(|context, name| {
            Box::pin(lifecycle::remove(context, &team::REMOVE_MACHINE, Kind::Machine, name))
        }),
        ..writes("machine").serving(&team::REMOVE_MACHINE)
    },
    Endpoint {
        name: "sys.machines.rotate",
        credential: Some(&SECRET_ID),
        verb: "rotate",
        handler: Handler::Async(|context, name| Box::pin(machines::approle::rotate(context, name))),
        ..admits("machine").serving(&team::ROTATE_MACHINE)
    },
    Endpoint {
        name: "sys.machines.lines",
        audit: AuditSpec::system("machine"),
        handler: Handler::Async(|context, name| Box::pin(machines::stored::show_lines(context, name))),
        ..SYS_QUERY.serving(&team::SHOW_MACHINE_LINES)
    },
    Endpoint {
        name: "sys.machines.branch",
        verb: "set_branch",
        handler: Handler::Async(|context, name| Box::pin(machines::ci::change_branch(context, name))),
        ..admits("machine").serving(&team::CHANGE_MACHINE_BRANCH)
    },
    Endpoint {
        name: "sys.machines.change",
        handler: Handler::Async(|context, name| {
            Box::pin(members::change(context, &team::CHANGE_MACHINE, Kind::Machine, name))
        }),
        ..admits("machine").serving(&team::CHANGE_MACHINE)
    },
    Endpoint {
        name: "sys.groups.list",
        handler: Handler::Async(|context, _| Box::pin(groups::list(context))),
        ..reads("group").serving(&team::LIST_GROUPS)
    },
    Endpoint {
        name: "sys.groups.add",
        verb: "create",
        handler: Handler::Async(|context, _| Box::pin(groups::add(context))),
        ..writes("group").serving(&team::ADD_GROUP)
    },
    Endpoint {
        name: "sys.groups.remove",
        handler: Handler::Async(|context, name| Box::pin(groups::remove(context, name))),
        ..writes("group").serving(&team::REMOVE_GROUP)
    },
    Endpoint {
        name: "sys.team.export",
        handler: Handler::Async(|context, _| Box::pin(file::export(context))),
        ..reads(TEAM_FILE).serving(&team::EXPORT_TEAM)
    },
    Endpoint {
        name: "sys.team.plan",
        handler: Handler::Async(|context, _| Box::pin(file::plan(context))),
        ..reads(TEAM_FILE).serving(&team::PLAN_TEAM)
    },
    Endpoint {
        name: "sys.team.apply",
        verb: "apply",
        effect: Effect::Widens(Safeguard::Review),
        handler: Handler::Async(|context, _| Box::pin(file::apply(context))),
        ..writes(TEAM_FILE).serving(&team::APPLY_TEAM)
    },
    Endpoint {
        name: "sys.reports.access",
        handler: Handler::Async(|context, _| Box::pin(review::page(context))),
        ..reads("report access").serving(&team::REPORT_ACCESS)
    },
    Endpoint {
        name: "sys.access.entries",
        handler: Handler::Async(|context, _| Box::pin(access::list(context))),
        ..reads("access entry").serving(&team::LIST_ACCESS_ENTRIES)
    },
    Endpoint {
        name: "sys.access.renew",
        effect: Effect::Widens(Safeguard::Review),
        handler: Handler::Async(|context, _| Box::pin(access::renew(context))),
        ..writes("access entry").serving(&team::RENEW_ACCESS)
    },
    Endpoint {
        name: "sys.access.allow",
        effect: Effect::Widens(Safeguard::Review),
        handler: Handler::Async(|context, _| Box::pin(access::allow(context))),
        ..writes("access entry").serving(&team::ALLOW_ACCESS)
    },
    Endpoint {
        name: "sys.access.borrow",
        guard: Guard::Authenticated,
        effect: Effect::Neutral,
        verb: "request",
        audit: AuditSpec { kind: EventKind::ApprovalRequested, ..AuditSpec::config("approval") },
        handler: Handler::Async(|context, _| Box::pin(access::borrow::request(context))),
        ..writes("approval").serving(&team::BORROW_ACCESS)
    },
    Endpoint {
        name: "sys.access.remove",
        is_essential: true,
        verb: "delete",
        effect: Effect::Neutral,
        handler: Handler::Async(|context, _| Box::pin(access::removal::remove(context))),
        ..writes("access entry").serving(&team::REMOVE_ACCESS)
    },
];

const fn reads(object: &'static str) -> Endpoint {
    Endpoint { serves_every_tenant: true, audit: AuditSpec::system(object), ..Endpoint::READ }
}

const fn writes(object: &'static str) -> Endpoint {
    Endpoint {
        serves_every_tenant: true,
        effect: Effect::Widens(Safeguard::Policy),
        audit: AuditSpec::config(object),
        ..Endpoint::WRITE
    }
}

/// Like [`writes`], for a change that can give a person or a machine a login or policies.
const fn admits(object: &'static str) -> Endpoint {
    Endpoint { effect: Effect::Widens(Safeguard::Membership), ..writes(object) }
}
