//! Adding, changing and removing people and machines.
//!
//! Both are members of the team. `KINDS` declares their forms, from which `manage` builds the pages. The handlers below
//! complete a request, and show the invitation or the credentials that it returns.

use keyward_api::Hidden;
use keyward_api::connection::{Connection, ConnectionQuery};
use keyward_api::routes::team::{
    ADD_MACHINE, ADD_PERSON, CHANGE_MACHINE, CHANGE_MACHINE_BRANCH, CHANGE_PERSON, GET_CONNECTION, INVITE_PERSON,
    MOVE_PERSON_TO_SSO, REMOVE_MACHINE, REMOVE_PERSON, RENAME_MACHINE, RENAME_PERSON, ROTATE_MACHINE,
    SHOW_MACHINE_LINES,
};
use keyward_api::team::{
    BranchChange, InvitationRequest, MachineRotation, Member, MemberChange, MemberResult, NameChange, NewMachine,
    NewPerson, SignOnChange,
};
use serde_json::{Value, json};

use super::Kind;
use super::field::{Field, OTHERS, member};
use super::form::{Form, Submission, Verb};
use super::receipt::Receipt;
use crate::context::Context;
use crate::pages::access::listing::{text, texts};
use crate::pages::team::{MACHINES, PEOPLE, directory};
use crate::reply::Outcome;
use crate::view::Link;

const GROUPS: Field = Field::list(member!(NewPerson, groups), "Groups")
    .hint("Such as developers. Separate several by commas. A new name creates the group.")
    .suggests("identity/group/name");
const ADMIN: Field = Field::flag(member!(NewPerson, admin), "Administrator")
    .hint("May add people, and give anybody access, including themselves. With approvals on, have three.");
const AUDITOR: Field = Field::flag(member!(NewPerson, auditor), "Auditor")
    .hint("Sees the audit log, reports and everybody's rights, but no value.");
const BIND: Field = Field::flag(member!(NewMachine, bind), "Bind its tokens to a key")
    .hint("A copied token is then useless. The machine needs keyward or one of its libraries.");
const PASSES_ON: Field = Field::flag(member!(NewMachine, passes_on), "Passes values on")
    .hint("As External Secrets does. A rotation of what it reads then waits until a person completes it.");
const BRANCH: Field = Field::text(member!(NewMachine, branch), "Branch").initial("main").required();
const UNTIL: Field = Field::text(member!(NewMachine, until), "End of the secret id")
    .hint("Such as 2027-03-31 or 90d. Empty for no end.");
const ISSUER: Field = Field::text(member!(NewMachine, issuer), "Issuer URL").hint("Only if you host it yourself.");

const ADD: Form = Form {
    verb: Verb::Post,
    path: ADD_MACHINE.declaration.path,
    done: "{name} is added.",
    handler: Some(|context, submission| Box::pin(add(context, submission))),
    ..Form::NEW
};
const CHANGE: Form = Form {
    label: "Change groups",
    fields: &[GROUPS],
    handler: Some(|context, submission| Box::pin(change(context, submission))),
    ..Form::EDIT
};
const ACTION: Form =
    Form { handler: Some(|context, submission| Box::pin(send(context, submission, None))), ..Form::ACTION };
const INVITE: Form = Form {
    path: INVITE_PERSON.declaration.path,
    handler: Some(|context, mut submission| {
        let id = submission.form.id;
        submission.body = json!(InvitationRequest { reset: id == "reset", fallback: id == "fallback" });
        Box::pin(send(context, submission, None))
    }),
    ..ACTION
};
const RENAME: Form = Form {
    id: "rename",
    label: "Rename",
    advice: "Access and credentials stay. A person with a password logs in under the new name.",
    fields: &[Field::text("new_name", "New name").required()],
    handler: Some(|context, mut submission| {
        submission.body = json!(NameChange { name: text(&submission.take("new_name")) });
        Box::pin(send(context, submission, None))
    }),
    ..ACTION
};
const REMOVE: Form = Form {
    id: "remove",
    label: "Remove from the team",
    verb: Verb::Delete,
    advice: "The login, tokens and access end at once and for good. To replace the secrets that they know, or to hand over their schedules and egress rules, offboard them under Incidents.",
    done: "The removal is complete.",
    ..ACTION
};
const MEMBER: Kind = Kind {
    allows_slashes: true,
    directory_prefix: Some(""),
    page: |target| directory::page_of(&target.name),
    ..Kind::DEFAULT
};

pub(super) const KINDS: &[Kind] = &[
    Kind {
        id: "person",
        title: "People",
        folder: PEOPLE,
        tab: "people",
        list: |_| Link::to("people"),
        forms: &[
            Form {
                label: "Add a person",
                path: ADD_PERSON.declaration.path,
                advice: "You get a link to send, with which they choose a password and a second factor. If it is for you, open it yourself. With approvals on, add them without groups, let them accept, and then choose Change groups.",
                fields: &[
                    GROUPS,
                    ADMIN,
                    AUDITOR,
                    Field::text(member!(NewPerson, sso), "Name in single sign-on")
                        .hint("Usually their e-mail address. They then log in there, and need no link."),
                    OTHERS,
                ],
                command: "people add {name}",
                ..ADD
            },
            Form {
                fields: &[GROUPS, ADMIN, AUDITOR],
                path: CHANGE_PERSON.declaration.path,
                command: "people change -join=GROUP NAME",
                ..CHANGE
            },
            Form {
                id: "invite",
                label: "Invite again",
                advice: "The earlier link stops working.",
                done: "The invitation is replaced.",
                command: "people invite NAME",
                ..INVITE
            },
            Form {
                id: "reset",
                label: "Replace a lost password",
                advice: "The password and its sessions end, and you get a link to send. The second factor stays.",
                done: "The password has ended.",
                command: "people invite -reset NAME",
                ..INVITE
            },
            Form {
                id: "fallback",
                label: "Add a fallback password",
                advice: "You get a link to send. The password works for four days after each single sign-on, also while that is down.",
                done: "The invitation is made.",
                command: "people invite -fallback NAME",
                ..INVITE
            },
            Form {
                id: "sso",
                label: "Move to single sign-on",
                path: MOVE_PERSON_TO_SSO.declaration.path,
                advice: "Access and groups stay. The password and its sessions end.",
                fields: &[
                    Field::text(member!(SignOnChange, sso), "Name in single sign-on")
                        .hint("Usually their e-mail address.")
                        .required(),
                    OTHERS,
                ],
                command: "people change -sso=ADDRESS NAME",
                ..ACTION
            },
            Form { path: RENAME_PERSON.declaration.path, command: "people rename OLD NEW", ..RENAME },
            Form { path: REMOVE_PERSON.declaration.path, command: "people remove NAME", ..REMOVE },
        ],
        ..MEMBER
    },
    Kind {
        id: "machine",
        title: "Machines",
        folder: MACHINES,
        tab: "machines",
        list: |_| Link::to("machines"),
        forms: &[
            Form {
                label: "Add a machine",
                advice: "For any program or CI system. You get its credentials, and the lines with which it logs in.",
                fields: &[GROUPS, UNTIL, BIND, OTHERS],
                command: "machine add {name}",
                ..ADD
            },
            Form {
                id: "kubernetes",
                label: "Add a pod",
                fields: &[
                    Field::text(member!(NewMachine, kubernetes), "Namespace and service account")
                        .hint("Such as shop/web.")
                        .required(),
                    Field::text(member!(NewMachine, issuer), "URL of the API server")
                        .hint("Only for the first pod of a cluster."),
                    Field::lines(member!(NewMachine, issuer_ca), "Its CA certificate"),
                    PASSES_ON,
                    GROUPS,
                    BIND,
                    OTHERS,
                ],
                command: "machine add -kubernetes=NAMESPACE/ACCOUNT {name}",
                ..ADD
            },
            Form {
                id: "gitlab",
                label: "Add a GitLab job",
                fields: &[
                    Field::text(member!(NewMachine, gitlab), "Project").hint("Such as acme/shop.").required(),
                    Field::text(member!(NewMachine, id), "Its number")
                        .hint("The project ID under Settings, General.")
                        .required(),
                    BRANCH,
                    ISSUER,
                    GROUPS,
                    BIND,
                    OTHERS,
                ],
                command: "machine add -gitlab=GROUP/PROJECT {name}",
                ..ADD
            },
            Form {
                id: "github",
                label: "Add a GitHub job",
                fields: &[
                    Field::text(member!(NewMachine, github), "Repository").hint("Such as acme/shop.").required(),
                    Field::text(member!(NewMachine, id), "Its number")
                        .hint(
                            "Unlike the name, it never passes to a stranger. To see it: gh api repos/acme/shop -q .id",
                        )
                        .required(),
                    BRANCH,
                    ISSUER,
                    GROUPS,
                    BIND,
                    OTHERS,
                ],
                command: "machine add -github=OWNER/REPOSITORY {name}",
                ..ADD
            },
            Form { path: RENAME_MACHINE.declaration.path, command: "machine rename OLD NEW", ..RENAME },
            Form { path: REMOVE_MACHINE.declaration.path, command: "machine remove NAME", ..REMOVE },
            Form {
                id: "rotate",
                label: "Replace the secret id",
                path: ROTATE_MACHINE.declaration.path,
                advice: "You get a new secret id. Deploy it before the overlap ends.",
                fields: &[
                    Field::text(member!(MachineRotation, overlap), "Overlap")
                        .initial("7d")
                        .hint("How long the old one still works. 0 ends it now."),
                    UNTIL.hint("Such as 2027-03-31, 90d or never. If it is empty, the present end stays."),
                ],
                done: "The secret id is replaced.",
                command: "machine rotate {name}",
                handler: Some(|context, submission| Box::pin(send_with_address(context, submission))),
                ..Form::ACTION
            },
            Form {
                id: "lines",
                label: "Show how it logs in",
                path: SHOW_MACHINE_LINES.declaration.path,
                advice: "You get the lines with which it logs in. Its secret id stays as it is.",
                done: "Nothing was changed.",
                command: "machine lines {name}",
                handler: Some(|context, submission| Box::pin(send_with_address(context, submission))),
                ..Form::ACTION
            },
            Form {
                id: "branch",
                label: "Change the branch",
                path: CHANGE_MACHINE_BRANCH.declaration.path,
                advice: "Jobs of the present branch can no longer log in.",
                fields: &[Field::text(member!(BranchChange, branch), "Branch").required()],
                command: "machine change -branch=BRANCH {name}",
                ..ACTION
            },
            Form {
                fields: &[GROUPS, PASSES_ON],
                path: CHANGE_MACHINE.declaration.path,
                command: "machine change -join=GROUP NAME",
                ..CHANGE
            },
        ],
        ..MEMBER
    },
];

async fn add(context: &Context, mut submission: Submission) -> Outcome {
    submission.body[member!(NewPerson, name)] = submission.target.name.as_str().into();
    let address = member!(NewMachine, address);
    if submission.target.kind.folder == MACHINES && submission.body[address].is_null() {
        submission.body[address] = public_connection(context).await.address.into();
    }
    let again = submission.target.named("").link("form").with("do", context.param("do"));
    send(context, submission, Some(again)).await
}

async fn send_with_address(context: &Context, mut submission: Submission) -> Outcome {
    submission.body[member!(MachineRotation, address)] = public_connection(context).await.address.into();
    send(context, submission, None).await
}

/// How clients reach this server. If the server does not say, it is the address that the browser uses.
pub(in crate::pages) async fn public_connection(context: &Context) -> Connection {
    let used = context.param("console").trim_end_matches("/ui/");
    let stated = context.call(GET_CONNECTION.with(&ConnectionQuery { address: Some(used.to_owned()) })).await;
    stated.unwrap_or_else(|_| Connection { address: used.to_owned(), ..Connection::default() })
}

/// The route takes the groups to join and to leave, and merges them itself.
async fn change(context: &Context, mut submission: Submission) -> Outcome {
    let before = keyward_api::parse::<Member>(&submission.stored.take())?.groups;
    let groups = submission.take(GROUPS.name);
    let after = if groups.is_null() { before.clone() } else { texts(&groups) };
    let join = Vec::from_iter(after.iter().filter(|name| !before.contains(name)));
    let leave = Vec::from_iter(before.iter().filter(|name| !after.contains(name)));

    // A colleague may have made the same change, and the route refuses an empty one.
    if join.is_empty() && leave.is_empty() && submission.body == json!({}) {
        return submission.report(&Value::Null);
    }

    submission.body[member!(MemberChange, join)] = json!(join);
    submission.body[member!(MemberChange, leave)] = json!(leave);
    send(context, submission, None).await
}

/// Sends the form, and shows its receipt. `again` leads to the form that adds another member.
async fn send(context: &Context, mut submission: Submission, again: Option<Link>) -> Outcome {
    let connection = public_connection(context).await;

    let response = submission.send(context).await?;
    let mut result: MemberResult = keyward_api::parse(&response["data"])?;
    if submission.target.kind.folder == PEOPLE {
        result.instructions = result.instructions.map(|line| connection.login_command(&line, context.tenant()));
    }
    // The next page must find the member after a rename.
    if let (None, Some(id)) = (&again, &result.member.id) {
        submission.target.name = format!("id:{id}");
    }

    let mut receipt = submission.receipt(&response);
    if result.unchanged {
        receipt.notice =
            format!("{} exists already. Nothing was changed, and no credential was made.", result.member.name);
    }
    receipt.again = again;
    show_login(receipt, result, &connection)
}

pub(in crate::pages) fn show_login(mut receipt: Receipt, result: MemberResult, connection: &Connection) -> Outcome {
    receipt.notes = result.notes;
    if result.invitation.is_some() {
        receipt.notice.push_str(" Send them this link. It works once, and a chat's preview does not use it up.");
        receipt.link_page = format!("{}/ui/invitation", connection.address);
        receipt.link_end = result.member.invited_until;
        receipt.wrapping_token = result.invitation;
        return receipt.reply();
    }

    for (label, value) in [
        ("Role id", result.role_id.map(Hidden::new)),
        ("Secret id, which is shown only once", result.secret_id),
        ("To log in", result.instructions.map(Hidden::new)),
    ] {
        receipt.values.extend(value.map(|value| (label.to_owned(), value)));
    }

    receipt.reply()
}
