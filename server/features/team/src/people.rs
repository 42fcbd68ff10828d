//! Gives a person their login: an invitation, or single sign-on.

mod fallback;

use keyward_api::routes::team::{ACCEPT_INVITATION, ADD_PERSON, CHANGE_PASSWORD, INVITE_PERSON, MOVE_PERSON_TO_SSO};
use keyward_api::team::{LOGIN_MAX_TTL_S, LOGIN_TTL_S, MemberChange, MemberResult, NewPerson, SignOnChange};
use keyward_auth::members::{Account, end_password, require_right};
use keyward_auth::userpass::{invitation, password, user};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::login::Settings;
use keyward_core::pipeline::names::{Kind, Party};
use keyward_core::tables::mounts::Mount;
use keyward_model::Id;
use keyward_model::text::quoted;
use keyward_policy::Operation;
use keyward_wire::response::ApiResponse;
use serde_json::json;

use crate::members::{self, Holder, RightsChange, repetition};
use crate::sso;
use crate::steps::Steps;

pub(crate) async fn add(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let person = context.input(&ADD_PERSON)?;
    // The invitation would be refused only after the account is made.
    if person.sso.is_none() {
        context.worker.check_may_set_password(context.session()?)?;
    }

    let mut steps = Steps::begin(context).await?;

    if let Some(party) = repetition::existing(&steps, Kind::Person, &person.name)? {
        return respond(&ADD_PERSON, &repeat(&mut steps, &party, &person)?);
    }

    // An inviter may create an entity but no alias, and can add only an ordinary person with a password.
    let is_inviter = person.sso.is_none()
        && !person.admin
        && !person.auditor
        && steps.require(Operation::Update, members::ALIAS_PATH).is_err()
        && steps.require(Operation::Create, &format!("identity/entity/name/{}", person.name)).is_ok();
    if is_inviter {
        members::check_new_name(&steps, &person.name, &person.groups)?;
    } else {
        members::check_new(&steps, &person.name, &person.groups)?;
    }

    let wanted = MemberChange {
        join: person.groups.clone(),
        admin: person.admin.then_some(true),
        auditor: person.auditor.then_some(true),
        ..MemberChange::default()
    };
    let rights = RightsChange::prepare(&mut steps, Holder::New(&person.name), &wanted).await?;
    let result = match &person.sso {
        Some(login) => sso::add(&mut steps, &person, login, &rights).await,
        None if is_inviter => add_as_inviter(&mut steps, &person, &rights).await,
        None => add_with_invitation(&mut steps, &person, &rights).await,
    };

    let mut added = steps.finish(result).await?;
    if rights.is_approved()
        && let Some(entity) = added.member.id.as_deref().and_then(Id::from_uuid)
    {
        added.notes.extend(members::confirmations(context.worker, entity)?);
    }
    respond(&ADD_PERSON, &added)
}

/// Replaces an invitation. Once a person can log in by any means, a new one hands their account to the inviter,
/// so that needs `reset`.
pub(crate) async fn invite_again(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let wanted = context.input(&INVITE_PERSON)?;
    let mut steps = Steps::begin(context).await?;
    let party = members::resolve(context.worker, Kind::Person, name)?;
    let member = members::describe(context.worker, &party)?;
    if member.blocked {
        let cause = members::block_words(context.worker, &party)?;
        return Err(Refusal::malformed(format!("`{}` cannot be invited, and {cause}", party.name)));
    }
    if member.fallback.is_some() || wanted.fallback {
        return respond(&INVITE_PERSON, &Box::pin(fallback::invite(&mut steps, &party, &member, wanted.reset)).await?);
    }

    let has_no_login = match party.logins.as_slice() {
        [login] => login.mount.type_name() == "userpass" && login.account(context.worker)?.is_none(),
        logins => logins.is_empty(),
    };
    if has_no_login {
        return Err(Refusal::malformed(format!(
            "`{name}` has no login any more: run `keyward people remove {name}`, and add the person again"
        )));
    }
    if wanted.reset {
        return respond(&INVITE_PERSON, &reset(&steps, &party).await?);
    }
    let (Some(entity), [login], Some(_)) = (party.id, party.logins.as_slice(), member.invited_until) else {
        return Err(Refusal::malformed(format!(
            "`{name}` already has a login: if the password is lost, run `keyward people invite {name} -reset`"
        )));
    };

    let user = login.alias.as_deref().unwrap_or_default();
    let path = format!("{}users/{user}/password", login.mount.path);
    if !member.admin
        && !member.auditor
        && steps.require(Operation::Update, &path).is_err()
        && steps.require(Operation::Create, &path).is_ok()
    {
        context.name_object(&format!("{}users/{user}", login.mount.path), "");
        let token = invitation::replace_own(context, &login.mount, user, entity).await?;
        return respond(&INVITE_PERSON, &MemberResult { invitation: Some(token), ..members::result(&steps, entity)? });
    }

    // This needs the right to set the password.
    let password = json!({ "password": unknown_password(context) });
    steps.post(&path, &password).await?;
    respond(&INVITE_PERSON, &invite(&steps, &login.mount, user, entity).await?)
}

/// Gives a person a login at a provider, and then ends their password. After a failure between the two, both work.
pub(crate) async fn move_to_provider(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let worker = context.worker;
    let SignOnChange { sso: address, mount } = context.input(&MOVE_PERSON_TO_SSO)?;
    let mut steps = Steps::begin(context).await?;
    let party = members::resolve(worker, Kind::Person, name)?;
    if members::describe(worker, &party)?.blocked {
        return Err(Refusal::malformed(format!("`{name}` is blocked, and cannot get another login")));
    }

    let mut users = Vec::new();
    for account in Account::users(&party) {
        if user::find(worker, account.mount.id, &account.name)?
            .is_some_and(|user| !user.is_closed() && !user.is_fallback)
        {
            steps.require(Operation::Update, &format!("{}/password", account.path()))?;
            users.push(account);
        }
    }
    for login in party.logins.iter().filter(|login| login.mount.type_name() == "userpass") {
        let policies = login.account(worker)?.map(|account| account.settings.policies).unwrap_or_default();
        // They may deny something, and a login at the provider would not have them.
        if let Some(policy) = policies.iter().find(|it| *it != "default" && !it.starts_with("own-password-")) {
            return Err(Refusal::malformed(format!(
                "only the user of `{name}` has the policy `{policy}`: move it to the entity or a group first"
            )));
        }
    }

    let login = sso::ProviderLogin::prepare(&mut steps, &party.name, &address, mount.as_deref()).await?;
    let entity = members::ensure_entity(&steps, &party).await?;
    login.attach(&mut steps, entity, !users.is_empty()).await?;

    // A mistyped address must not lock out the caller, who may be the last administrator.
    let token = &context.session()?.token;
    let is_untried = token.entity == Some(entity) && token.login.as_ref().is_none_or(|own| own.mount != login.mount.id);
    for account in &users {
        if is_untried {
            steps.notes.push("your password still works: log in with single sign-on, and repeat this to end it".into());
        } else {
            end_password(context, account).await?;
            steps.notes.push("the password and its sessions have ended".into());
        }
    }
    respond(
        &MOVE_PERSON_TO_SSO,
        &MemberResult {
            instructions: Some(login.instructions()),
            ..members::result_with_approver_check(&steps, entity).await?
        },
    )
}

pub(crate) async fn accept(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let acceptance = context.input(&ACCEPT_INVITATION)?;
    let password = invitation::chosen_password(context, &acceptance.password).await?;
    // A new invitation that is under way must not overwrite this password.
    let _steps = Steps::begin(context).await?;
    respond(&ACCEPT_INVITATION, &invitation::accept(context, &password).await?)
}

pub(crate) async fn change_password(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    password::change_own(context, &context.input(&CHANGE_PASSWORD)?).await?;
    respond(&CHANGE_PASSWORD, &())
}

/// Answers an `add` of a person who exists.
fn repeat(steps: &mut Steps<'_>, party: &Party, wanted: &NewPerson) -> Result<MemberResult, Refusal> {
    let member = repetition::check(steps, party, &wanted.groups)?;
    for (is_asked, has, role, flag) in [
        (wanted.admin, member.admin, "administrator", "-admin"),
        (wanted.auditor, member.auditor, "auditor", "-auditor"),
    ] {
        if is_asked && !has {
            return Err(repetition::lack(party, &format!("is no {role}"), flag));
        }
        if has && !is_asked {
            steps.notes.push(format!("`{}` stays an {role}", party.name));
        }
    }

    let is_at_mount = |path: &str| wanted.mount.as_ref().is_none_or(|given| given.trim_matches('/') == path);
    let Some(address) = &wanted.sso else {
        let mut logins = member.logins.iter().zip(&member.login_types);
        if member.fallback.is_some() || !logins.any(|(path, kind)| kind == "userpass" && is_at_mount(path)) {
            return Err(repetition::difference(party, "has no such login with a password: see `keyward people list`"));
        }
        return Ok(repetition::result(steps, member));
    };

    let Some(login) = sso::ProviderLogin::find(steps.context.worker, party, address, &is_at_mount)? else {
        return Err(repetition::lack(party, "has another login", &format!("-sso={}", quoted(address))));
    };
    Ok(MemberResult { instructions: Some(login.instructions()), ..repetition::result(steps, member) })
}

/// Replaces a password with an invitation. The second factor stays, so the link alone does not open such an account.
async fn reset(steps: &Steps<'_>, party: &Party) -> Result<MemberResult, Refusal> {
    let context = steps.context;
    let users = Account::users(party);
    let ([account], [_]) = (users.as_slice(), party.logins.as_slice()) else {
        return Err(Refusal::malformed(format!(
            "`{}` has single sign-on or another login, which an invitation cannot replace: `-fallback` adds a password",
            party.name
        )));
    };

    let path = format!("{}/password", account.path());
    if party.id.is_some() && party.id == context.session()?.token.entity {
        return Err(Refusal::malformed("change your own password with `keyward people password`"));
    }
    require_right(context, Operation::Update, &path)?;

    let entity = members::ensure_entity(steps, party).await?;
    context.name_object(&account.path(), "");
    let token = invitation::reset(context, &account.mount, &account.name, entity).await?;
    Ok(MemberResult { invitation: Some(token), ..members::result_with_approver_check(steps, entity).await? })
}

async fn add_with_invitation(
    steps: &mut Steps<'_>,
    person: &NewPerson,
    rights: &RightsChange,
) -> Result<MemberResult, Refusal> {
    let name = &person.name;
    let mount = steps.shared_method("userpass", person.mount.as_deref()).await?;
    let path = format!("{}users/{name}", mount.path);
    steps.require(Operation::Create, &path)?;

    let entity = members::create_entity(steps, Kind::Person, name, &mount, name).await?;
    let settings = login_settings(steps, &mount).await?;
    let password = unknown_password(steps.context);
    let user = json!({
        "password": password,
        "token_policies": settings.policies,
        "token_ttl": settings.ttl_s,
        "token_max_ttl": settings.max_ttl_s,
    });

    steps.create(&path, &user).await?;
    rights.apply(steps, entity).await?;
    invite(steps, &mount, name, entity).await
}

/// An inviter has `create` on the entity and the password. Their own routes need `update`, so it permits only this.
async fn add_as_inviter(
    steps: &mut Steps<'_>,
    person: &NewPerson,
    rights: &RightsChange,
) -> Result<MemberResult, Refusal> {
    let name = &person.name;
    let mount = steps.shared_method("userpass", person.mount.as_deref()).await?;
    let path = format!("{}users/{name}", mount.path);
    steps.require(Operation::Create, &format!("{path}/password"))?;
    steps.require_not_denied(&path)?;
    steps.require_not_denied(members::ALIAS_PATH)?;
    members::check_free_login(steps.context.worker, name, &mount, name)?;

    let settings = login_settings(steps, &mount).await?;

    // No step records the user, and an incident about the inviter finds accounts by their paths.
    steps.context.name_object(&path, "");
    let (entity, token) = invitation::issue_to_new(steps.context, &mount, name, &settings).await?;
    steps.created.extend([format!("identity/entity/name/{name}"), path]);
    rights.apply(steps, entity).await?;
    Ok(MemberResult { invitation: Some(token), ..members::result(steps, entity)? })
}

/// The settings of a new person's user.
pub(crate) async fn login_settings(steps: &mut Steps<'_>, mount: &Mount) -> Result<Settings, Refusal> {
    let policies = Vec::from_iter(own_password_policy(steps, mount).await?);
    Ok(Settings { policies, ttl_s: LOGIN_TTL_S, max_ttl_s: LOGIN_MAX_TTL_S, ..Settings::default() })
}

/// The policy that lets users change their password, under the name that the console gives it too.
async fn own_password_policy(steps: &mut Steps<'_>, mount: &Mount) -> Result<Option<String>, Refusal> {
    let accessor = &mount.accessor;
    let name = keyward_auth::membership::own_password_policy(mount);
    if !steps.context.worker.tables()?.policies.contains_key(name.as_str()) {
        let path = json!(format!("{}users/{{{{identity.entity.aliases.{accessor}.name}}}}/password", mount.path));
        let rule = "  capabilities = [\"update\"]\n  allowed_parameters = { \"password\" = [] }";
        let policy = json!({ "policy": format!("path {path} {{\n{rule}\n}}\n") });
        if steps.post(&format!("sys/policies/acl/{name}"), &policy).await.is_err() {
            steps.notes.push(format!("this person cannot change their password: the policy `{name}` was not written"));
            return Ok(None);
        }
    }

    Ok(Some(name))
}

async fn invite(steps: &Steps<'_>, mount: &Mount, user: &str, entity: Id) -> Result<MemberResult, Refusal> {
    let token = invitation::issue(steps.context, mount, user, entity).await?;
    Ok(MemberResult { invitation: Some(token), ..members::result(steps, entity)? })
}

/// The password of a user until the invitation is accepted. Nobody learns it.
fn unknown_password(context: &Context<'_>) -> String {
    Id::random(context.worker.app.barrier.entropy()).to_uuid()
}
