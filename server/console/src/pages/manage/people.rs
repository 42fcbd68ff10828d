//! Users, their passwords and second factors, entities and groups.
//!
//! A user is an account at a password method. An entity is the person or machine behind such accounts, and it is
//! entities that belong to groups. `KINDS` declares the forms; the handlers below serve those that take several calls.

use keyward_api::Hidden;
use keyward_api::directory::LoginKey;
use keyward_api::routes::mfa::{GET_ENTITY_MFA_STATUS, REQUIRE_MFA};
use keyward_api::routes::team::CHANGE_PASSWORD;
use keyward_api::team::{PasswordChange, check_password};
use serde_json::{Value, json};

use super::Kind;
use super::field::{Field, Input, OTHERS, POLICY_FOLDER, split};
use super::form::{Form, Scope, Submission};
use super::logins::{ACCOUNT, MAX_TTL, POLICIES, TTL};
use crate::call::{Call, Failure};
use crate::context::Context;
use crate::pages::access::listing::{self, text, texts};
use crate::pages::secret::needs;
use crate::pages::team::directory::{self, ENTITIES};
use crate::reply::Outcome;
use crate::view::Link;

pub(in crate::pages) const RESET_LABEL: &str = "Reset second factor";
const RESET: &str = "identity/mfa/method/totp/admin-destroy";

const PASSWORD: Field = Field::new("password", "New password", Input::Password).required();
const GROUP: &[Field] = &[Field::policies("policies"), OTHERS];

pub(super) const KINDS: &[Kind] = &[
    Kind {
        id: "user",
        title: "Users",
        engines: &["userpass"],
        folder: "auth/{mount}/users",
        forms: &[
            Form {
                label: "New user",
                fields: &[
                    Field::new("password", "Password", Input::Password).required(),
                    Field::flag("own_password", "May change their own password")
                        .initial("true")
                        .hint("Adds a policy that permits only this."),
                    POLICIES,
                    TTL.initial("8 hours"),
                    MAX_TTL.initial("24 hours"),
                    OTHERS,
                ],
                handler: Some(|context, submission| Box::pin(write_user(context, submission))),
                ..Form::NEW
            },
            Form {
                fields: &[
                    POLICIES,
                    Field::flag("own_password", "Add the policy for changing their own password"),
                    TTL,
                    MAX_TTL,
                    OTHERS,
                ],
                done: "The change is saved. It applies from the next login.",
                handler: Some(|context, submission| Box::pin(write_user(context, submission))),
                ..Form::EDIT
            },
            Form {
                id: "password",
                label: "Reset password",
                path: "{object}/password",
                fields: &[PASSWORD],
                done: "The password is changed. If the user may change their own, their logins have ended.",
                handler: Some(|context, submission| Box::pin(reset_password(context, submission))),
                ..Form::ACTION
            },
            super::logins::DELETE,
        ],
        ..ACCOUNT
    },
    Kind {
        id: "account",
        title: "Your account",
        tab: "account",
        list: |_| Link::to("account"),
        forms: &[Form {
            id: "password",
            label: "Change password",
            scope: Scope::List,
            fields: &[
                Field::new("current", "Current password", Input::Password).required(),
                PASSWORD,
                Field::new("repeated", "New password again", Input::Password).required(),
            ],
            done: "Your password is changed, and your other logins with it have ended.",
            command: "people password",
            handler: Some(|context, submission| Box::pin(change_own_password(context, submission))),
            ..Form::ACTION
        }],
        ..Kind::DEFAULT
    },
    Kind {
        id: "entity",
        title: "People",
        folder: ENTITIES,
        allows_slashes: true,
        directory_prefix: Some("entity:"),
        tab: "people",
        list: |_| Link::to("people"),
        page: |target| directory::page_of(format!("entity:{}", target.name)),
        forms: &[
            Form {
                label: "Edit policies or disable",
                fields: &[
                    Field::policies("policies"),
                    Field::flag("disabled", "Disabled").hint("Refuses its logins and all its tokens."),
                    OTHERS,
                ],
                ..Form::EDIT
            },
            Form {
                id: "reset",
                label: RESET_LABEL,
                path: RESET,
                advice: "Its apps, recovery codes and logins stop working, and whoever next logs in as this person can set up \
                         a new one. Make sure that the request comes from them.",
                done: "The second factor is removed.",
                command: "mfa reset NAME",
                handler: Some(|context, submission| Box::pin(reset_factors(context, submission))),
                ..Form::ACTION
            },
        ],
        ..Kind::DEFAULT
    },
    Kind {
        id: "group",
        title: "Groups",
        folder: "identity/group/name",
        allows_slashes: true,
        tab: "groups",
        list: |_| Link::to("groups"),
        page: |target| Link::to("group").with("name", &target.name),
        forms: &[
            Form {
                label: "New group",
                advice: "A group gives its access to all its members.",
                fields: GROUP,
                ..Form::NEW
            },
            Form {
                id: "external",
                label: "New group from single sign-on",
                advice: "People become members when they log in and their provider names the group.",
                fields: &[
                    Field::text("login", "Path of the login method").initial("oidc").required(),
                    Field::text("alias", "Name at the provider").required(),
                    Field::policies("policies"),
                ],
                handler: Some(|context, submission| Box::pin(create_external_group(context, submission))),
                ..Form::NEW
            },
            Form {
                id: "add",
                label: "Add a member",
                fields: &[Field::text("member", "Person or machine")
                    .suggests("auth/userpass/users")
                    .hint("Such as ann, or ann (corp) for the login method at corp/.")
                    .required()],
                done: "The member is added.",
                handler: Some(|context, submission| Box::pin(change_members(context, submission, true))),
                ..Form::ACTION
            },
            Form {
                id: "remove",
                label: "Remove a member",
                fields: &[Field::text("member", "Id of the entity").required()],
                has_button: false,
                done: "The member is removed.",
                handler: Some(|context, submission| Box::pin(change_members(context, submission, false))),
                ..Form::ACTION
            },
            Form {
                id: "require",
                label: "Require a second factor",
                path: REQUIRE_MFA.declaration.path,
                advice: "Its people give a code at every login, and set up an app if they have none. Machines need none.",
                done: "Logins of {name} now need a second factor.",
                command: "mfa require {name}",
                ..Form::ACTION
            },
            Form { fields: GROUP, ..Form::EDIT },
            Form { advice: "Its members lose its access at once.", ..Form::DELETE },
        ],
        ..Kind::DEFAULT
    },
];

/// Describes the second factors of an entity.
pub(in crate::pages) async fn factors(context: &Context, id: &str) -> String {
    let call = GET_ENTITY_MFA_STATUS.at([id], &());
    if !context.may("read", &call.request.path()).await {
        return format!("unknown: you need read on {}", call.request.route.path);
    }

    match context.call(call).await {
        Err(failure) => format!("unknown: {}", failure.message),
        Ok(status) if status.factors.is_empty() => "no authenticator app".to_owned(),
        Ok(status) => {
            let lock = if status.locked_until.is_some() { ", locked after wrong codes" } else { "" };
            let unused = if status.asked_at_login == Some(false) { ", not asked for at login" } else { "" };
            format!("authenticator app{unused}{lock}; recovery codes left: {}", status.recovery_codes_left)
        }
    }
}

/// The mount and the user, if `token` is the `data` of a token from a login with a password.
pub(in crate::pages) fn password_login(token: &Value) -> Option<(&str, &str)> {
    let (mount, _) = token["path"].as_str()?.strip_prefix("auth/")?.rsplit_once("/login/")?;
    Some((mount, token["meta"]["username"].as_str()?))
}

async fn accessor(context: &Context, mount: &str) -> Result<String, Failure> {
    let methods = context.visible_mounts("auth").await?;
    let found = methods[format!("{mount}/")]["accessor"].as_str().map(str::to_owned);
    found.ok_or_else(|| Failure::invalid(format!("There is no login method at {mount}/ in which you have a right.")))
}

async fn write_user(context: &Context, mut submission: Submission) -> Outcome {
    check_length(&submission)?;
    if submission.take("own_password") == true {
        let policy = own_password_policy(context, &submission.target.mount).await?;
        let mut policies = match submission.body.get("token_policies").or_else(|| submission.body.get("policies")) {
            Some(Value::String(given)) => texts(&split(given)),
            Some(given) => texts(given),
            None => texts(&submission.stored["token_policies"]),
        };
        policies.retain(|other| *other != policy);
        policies.push(policy);
        submission.body["token_policies"] = policies.into();
    }
    submission.finish(context).await
}

/// Creates the policy that lets the users of a mount change their password, if it is missing, and returns its name.
async fn own_password_policy(context: &Context, mount: &str) -> Result<String, Failure> {
    let accessor = accessor(context, mount).await?;

    // A method that is enabled again has another accessor, and needs another policy.
    let name = format!("own-password-{}", accessor.rsplit('_').next().unwrap_or_default());
    if listing::optional(context, POLICY_FOLDER, &name).await?.is_null() {
        let path = Value::from(format!("auth/{mount}/users/{{{{identity.entity.aliases.{accessor}.name}}}}/password"));
        let rule = "  capabilities = [\"update\"]\n  allowed_parameters = { \"password\" = [] }";
        let policy = format!("path {path} {{\n{rule}\n}}\n");
        let written = context.send(Call::put(POLICY_FOLDER).segment(&name).body(json!({ "policy": policy }))).await;
        let hint =
            format!("Nothing was saved, because the policy {name} is missing. Clear the box to go on without it.");
        written.map_err(|failure| failure.with_hint(hint))?;
    }

    Ok(name)
}

async fn change_own_password(context: &Context, submission: Submission) -> Outcome {
    let body = &submission.body;
    if body["password"] != body["repeated"] {
        return Err(Failure::invalid("The two new passwords differ."));
    }

    let typed = |name: &str| Hidden::new(body[name].as_str().unwrap_or_default());
    let call =
        CHANGE_PASSWORD.with(&PasswordChange { current_password: typed("current"), password: typed("password") });
    submission.report(&context.send(Call::to_route(&call.request)).await?)
}

async fn reset_password(context: &Context, submission: Submission) -> Outcome {
    check_length(&submission)?;
    submission.finish(context).await
}

/// The server asks for the minimum only where it knows the user for a person, since Vault's clients share the route.
fn check_length(submission: &Submission) -> Result<(), Failure> {
    submission.body["password"].as_str().map_or(Ok(()), check_password).map_err(Failure::invalid)
}

async fn reset_factors(context: &Context, mut submission: Submission) -> Outcome {
    let entity: Value = context.data(Call::get(&submission.target.path("{object}"))).await?;
    let call = GET_ENTITY_MFA_STATUS.at([&text(&entity["id"])], &());
    let path = call.request.path();
    let status = context.call(call).await.map_err(|failure| needs(failure, "read", &path))?;
    if status.factors.is_empty() {
        return Err(Failure::invalid("This person has no authenticator app."));
    }
    for factor in &status.factors {
        submission.body = json!({"method_id": factor.method_id, "entity_id": entity["id"]});
        submission.send(context).await?;
    }
    submission.report(&Value::Null)
}

async fn create_external_group(context: &Context, mut submission: Submission) -> Outcome {
    let mount = text(&submission.take("login"));
    let alias = submission.take("alias");
    let accessor = accessor(context, mount.trim_matches('/')).await?;

    // The API would move the alias away from the group that has it.
    let lookup =
        Call::ask("identity/lookup/group").body(json!({"alias_name": alias, "alias_mount_accessor": accessor}));
    let holder: Value =
        context.data(lookup).await.map_err(|failure| needs(failure, "update", "identity/lookup/group"))?;
    if let Some(name) = holder["name"].as_str() {
        return Err(Failure::invalid(format!("The group {name} already has this name at the provider.")));
    }

    submission.body["type"] = "external".into();
    let group = submission.send(context).await?;
    let alias = json!({"name": alias, "mount_accessor": accessor, "canonical_id": group["data"]["id"]});
    let linked = context.send(Call::post("identity/group-alias").body(alias)).await;
    let hint = "The group was created, but not linked to the provider. Delete it before you try again.";
    submission.report(&linked.map_err(|failure| failure.with_hint(hint))?)
}

async fn change_members(context: &Context, mut submission: Submission, is_addition: bool) -> Outcome {
    let member = text(&submission.take("member"));
    let id = if is_addition { entity_id(context, &member).await? } else { member };
    submission.stored = context.data(Call::get(&submission.target.path("{object}"))).await?;
    let mut members = texts(&submission.stored["member_entity_ids"]);
    if !is_addition && !members.contains(&id) {
        return Err(Failure::invalid("This entity is not a member."));
    }
    members.retain(|other| *other != id);
    members.extend(is_addition.then_some(id));
    submission.body["member_entity_ids"] = members.into();
    submission.finish(context).await
}

/// Finds the entity of a typed name. A user who has never logged in gets one.
async fn entity_id(context: &Context, typed: &str) -> Result<String, Failure> {
    let party = directory::resolve(context, typed).await?;
    if let Some(id) = party.id {
        return Ok(id);
    }
    let Some(LoginKey { method: mount, is_user: true, account: user }) = LoginKey::parse(&party.reference) else {
        return Err(Failure::invalid(format!("{typed} has never logged in. Change its groups under Machines.")));
    };
    let accessor = accessor(context, mount).await?;
    let alias = json!({"name": user, "mount_accessor": accessor});
    Ok(text(&context.send(Call::post("identity/entity-alias").body(alias)).await?["data"]["canonical_id"]))
}
