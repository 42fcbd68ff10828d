//! Invites a person with single sign-on to choose a password for an outage of the provider.

use keyward_api::team::{FALLBACK_DAYS, Fallback, LOGIN_MAX_TTL_S, LOGIN_TTL_S, Member, MemberResult};
use keyward_auth::members::{Account, require_right};
use keyward_auth::userpass::fallback::{self, Effects};
use keyward_auth::userpass::invitation;
use keyward_core::error::Refusal;
use keyward_core::pipeline::login::{Settings, is_valid_name};
use keyward_core::pipeline::names::{Login, Party};
use keyward_policy::Operation;

use super::own_password_policy;
use crate::members;
use crate::steps::Steps;

pub(super) async fn invite(
    steps: &mut Steps<'_>,
    party: &Party,
    member: &Member,
    resets: bool,
) -> Result<MemberResult, Refusal> {
    let context = steps.context;
    let has_password =
        member.fallback != Some(Fallback::NotChosen) && member.login_types.iter().any(|it| it == "userpass");
    let settings = if member.fallback.is_none() { Some(settings(steps, party)?) } else { None };
    if has_password && !resets {
        return Err(Refusal::malformed(format!("`{}` already has a password: add `-reset` to replace it", party.name)));
    }

    // Otherwise the token of a password would be enough to replace that password.
    let caller = &context.session()?.token;
    let is_sign_on = |login: &Login| {
        login.mount.type_name() != "userpass" && caller.login.as_ref().is_some_and(|own| own.mount == login.mount.id)
    };
    if party.id.is_some() && party.id == caller.entity && !party.logins.iter().any(is_sign_on) {
        return Err(Refusal::Forbidden(
            "log in with single sign-on to invite yourself, or change your password with `keyward people password`"
                .into(),
        ));
    }

    let account = account(steps, party).await?;
    require_right(context, Operation::Update, &format!("{}/password", account.path()))?;
    let entity = members::ensure_entity(steps, party).await?;
    context.name_object(&account.path(), "");

    let token = match settings {
        Some(mut settings) => {
            require_right(context, Operation::Update, members::ALIAS_PATH)?;
            require_right(context, Operation::Create, &account.path())?;
            settings.policies = Vec::from_iter(own_password_policy(steps, &account.mount).await?);
            fallback::invite(context, &account.mount, &account.name, entity, &settings).await?
        }
        None => invitation::reset(context, &account.mount, &account.name, entity).await?,
    };

    let start = if context.session()?.token.entity == Some(entity) { "" } else { " from now, and" };
    steps.notes.push(format!("this password works for {FALLBACK_DAYS} days{start} after each single sign-on"));
    if member.second_factor.is_none() {
        steps.notes.push("it needs no second factor until the person runs `keyward mfa enrol`".to_owned());
    }
    steps.notes.extend(members::confirmations(context.worker, entity)?);
    Ok(MemberResult { invitation: Some(token), ..members::result_with_approver_check(steps, entity).await? })
}

/// The user that the person has or had, or else a new one with the person's name.
async fn account(steps: &mut Steps<'_>, party: &Party) -> Result<Account, Refusal> {
    let mut users = Account::users(party);
    if users.len() > 1 {
        return Err(Refusal::malformed(format!(
            "`{}` has several users: remove the aliases of all but one",
            party.name
        )));
    }
    if let Some(user) = users.pop() {
        return Ok(user);
    }

    let name = party.name.to_lowercase();
    if !is_valid_name(&name) {
        return Err(Refusal::malformed(format!("`{name}` cannot be a user name: first use `keyward people rename`")));
    }
    let mount = steps.shared_method("userpass", None).await?;
    members::check_free_login(steps.context.worker, &name, &mount, &name)?;
    Ok(Account { mount, name })
}

/// The password keeps the restrictions of the person's role, such as its networks, and gets none of its policies.
fn settings(steps: &mut Steps<'_>, party: &Party) -> Result<Settings, Refusal> {
    let worker = steps.context.worker;
    let name = &party.name;
    let Some(login) = party.logins.iter().find(|it| matches!(it.mount.type_name(), "oidc" | "jwt" | "ldap")) else {
        return Err(Refusal::malformed(format!("`{name}` has no single sign-on, and so needs no fallback")));
    };

    let mut role = login.account(worker)?.map(|account| account.settings).unwrap_or_default();
    role.policies.retain(|policy| policy != "default");
    let policies = role.policies.join("`, `");
    if Effects::of_policies(worker, &role.policies)?.denies {
        return Err(Refusal::malformed(format!(
            "only the single sign-on of `{name}` has the denials in `{policies}`: move them to a group first"
        )));
    }
    if !policies.is_empty() {
        steps.notes.push(format!("only single sign-on gives the policies `{policies}`"));
    }
    Ok(Settings { ttl_s: LOGIN_TTL_S, max_ttl_s: LOGIN_MAX_TTL_S, period_s: 0, ..role })
}
