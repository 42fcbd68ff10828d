//! The login page.

use askama::Template;
use keyward_api::connection::ConnectionQuery;
use keyward_api::mounts::VisibleMounts;
use keyward_api::routes::team::GET_CONNECTION;

use super::attempt::{Attempt, Choice, Method, tenant_name};
use super::{credentials, next, oidc};
use crate::call::{Call, Failure};
use crate::context::Context;
use crate::reply::{Outcome, Page, Reply};
use crate::session::Session;
use crate::view::{Command, Link};

/// Lists the mounts that the caller may see, and refuses an invalid token. It needs no policy.
pub(super) const VISIBLE_MOUNTS: &str = "sys/internal/ui/mounts";

#[derive(Template)]
#[template(path = "login/form.html")]
struct Form<'a> {
    /// The label, the link, and whether it is the current one.
    tabs: Vec<(&'static str, Link, bool)>,
    choice: &'a Choice,
    /// The mounts of this method that are listed without a login.
    mounts: Vec<String>,
    has_options_open: bool,
    has_tenant_field: bool,
    with_tenant_field: Link,
    /// Also offers the methods that are not listed, which may exist all the same.
    with_all_methods: Link,
    next: Link,
    /// The name in a session that is still valid.
    present: Option<&'a str>,
    has_ended: bool,
    is_unrevoked: bool,
    /// `keyward login`, and its link relative to this page.
    command: Command,
    link: String,
}

pub(super) async fn show(context: &Context) -> Outcome {
    if context.server.is_sealed() {
        let unseal = Link::to("unseal").with("next", context.param("next"));
        return Reply::redirect(unseal.with("logout", context.param("logout")));
    }

    // The call only finds out whether the token of the session is still valid.
    if context.session.is_some() {
        drop(context.send(Call::get(VISIBLE_MOUNTS)).await);
    }

    let has_ended = context.has_session_ended();
    if has_ended {
        Session::end(context);
    }

    let tenant = asked_tenant(context);
    let listed = listed(context, tenant.as_deref().unwrap_or_default()).await;
    let choice = choose(context, &listed, tenant.as_deref().unwrap_or_default());
    let method = choice.method;
    let mut offered = Method::ALL.to_vec();
    if !context.has("all") {
        offered.retain(|it| [method, Method::Token].contains(it) || listed.iter().any(|one| one.method == *it));
    }
    let mounts: Vec<_> = listed.into_iter().filter(|one| one.method == method).map(|one| one.mount).collect();

    // A link omits an empty parameter.
    let in_link = tenant.as_deref().map_or("", |name| if name.is_empty() { "default" } else { name });
    let tab = |tab: Method| {
        let link =
            Link::to("login").with("tenant", in_link).with("method", tab.name()).with("all", context.param("all"));
        (tab.label(), link.with("next", context.param("next")), tab == method)
    };

    let is_usual = choice.mount == mounts.first().map_or(method.name(), String::as_str);
    let connection = context.call_as(None, GET_CONNECTION.with(&ConnectionQuery::default())).await.unwrap_or_default();

    let form = Form {
        command: command(&choice),
        link: connection.login_page(),
        tabs: offered.into_iter().map(tab).collect(),
        with_all_methods: context.link_with("all", "true"),
        choice: &choice,
        has_options_open: mounts.len() > 1 || !is_usual || !choice.role.is_empty(),
        has_tenant_field: tenant.is_some(),
        with_tenant_field: context.link_with("tenant", "default"),
        mounts,
        next: next::parse(context.param("next")),
        present: context.session.as_ref().filter(|_| !has_ended).map(|session| session.name.as_str()),
        has_ended,
        is_unrevoked: context.param("logout") == "unrevoked",
    };
    Ok(Page::new("Log in", &form)?.reply())
}

pub(super) async fn submit(context: &Context) -> Outcome {
    let method = match context.param("method") {
        "" => Method::Token,
        name => Method::parse(name).ok_or_else(|| Failure::invalid("The console has no such login method."))?,
    };
    let choice = Choice::new(method, context.typed("mount"), context.typed("role")).in_tenant(context.typed("tenant"));
    let attempt = Attempt::new(choice, context.param("next"));
    match method {
        Method::Token => credentials::token(context, attempt).await,
        Method::Userpass | Method::Ldap => credentials::password(context, attempt, context.typed("username")).await,
        Method::Oidc => oidc::begin(context, attempt).await,
    }
}

/// The tenant in the query, where Vault's UI has `namespace`, else that of the last login. `None` hides the field.
fn asked_tenant(context: &Context) -> Option<String> {
    match context.all_params().find(|(name, _)| ["tenant", "namespace"].contains(name)) {
        Some((_, tenant)) => Some(tenant_name(tenant).to_owned()),
        None => Choice::last(context).map(|last| last.tenant).filter(|tenant| !tenant.is_empty()),
    }
}

/// The auth methods with `listing_visibility=unauth` that the console can use.
async fn listed(context: &Context, tenant: &str) -> Vec<Choice> {
    let Ok(call) = Call::get(VISIBLE_MOUNTS).in_tenant(tenant) else { return Vec::new() };
    let body = context.send_as(None, call).await.unwrap_or_default();
    let mounts = keyward_api::parse::<VisibleMounts>(&body["data"]).unwrap_or_default().auth.0.into_iter();
    mounts.filter_map(|(path, mount)| Some(Choice::new(Method::parse(mount.kind.as_deref()?)?, &path, ""))).collect()
}

/// Takes the method and mount from the query, else from the last login, else from the listed ones.
fn choose(context: &Context, listed: &[Choice], tenant: &str) -> Choice {
    let asked = Method::parse(context.param("method"));
    let last = Choice::last(context).filter(|last| last.tenant == tenant);
    let known = last.iter().chain(listed).find(|known| asked.is_none_or(|method| method == known.method));
    let choice = match known {
        Some(known) if context.typed("mount").is_empty() => Choice::new(known.method, &known.mount, &known.role),
        _ => Choice::new(asked.unwrap_or(Method::Token), context.typed("mount"), context.typed("role")),
    };
    choice.in_tenant(tenant)
}

fn command(choice: &Choice) -> Command {
    let login = Command::new("login").flag("namespace", &choice.tenant);
    let method = choice.method.name();
    let path = if choice.mount == method { "" } else { choice.mount.as_str() };
    match choice.method {
        Method::Token => login.flag("method", method),
        Method::Userpass | Method::Ldap => login.flag("method", method).flag("path", path).arg("username=NAME"),
        Method::Oidc if choice.role.is_empty() => login.flag("method", method).flag("path", path),
        Method::Oidc => login.flag("method", method).flag("path", path).arg(format!("role={}", choice.role)),
    }
}
