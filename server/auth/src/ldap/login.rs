//! `login/<name>`, and the renewal of its tokens.

use std::cell::RefCell;
use std::collections::BTreeMap;

use keyward_api::Hidden;
use keyward_api::error::Code;
use keyward_connectors::ldap::Password;
use keyward_core::error::Message;
use keyward_core::error::Refusal;
use keyward_core::identity::origins;
use keyward_core::identity::subjects::identity::Identity;
use keyward_core::identity::subjects::records::AliasName;
use keyward_core::identity::subjects::rows;
use keyward_core::identity::token::Token;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::login::{Claim, LoginIdentity, Settings, causes};
use keyward_core::rows::encode;
use keyward_core::tables::mounts::{self, Mount};
use keyward_state::Draft;

use super::KIND;
use super::accounts::Record;
use super::config::Config;
use super::directory::Fault;
use super::lookup::{INVALID_CREDENTIALS, Lookup};
use super::mappings::Rights;
use super::passwords::{Credential, Passwords};
use crate::entries::DENIED;
use crate::logins::{meta, not_renewed};

/// The longest password that is sent to a directory.
const DIRECTORY_PASSWORD_BYTES_MAX: usize = 1024;
const EMPTY_PASSWORD: &str = "password cannot be of zero length when passwordless binds are being denied";
const NOT_CONFIRMED: &str = "the directory does not confirm this login; log in again";
const NO_PASSWORD: &str = "this server does not have the password of the login; log in again";
const NEEDS_TOKEN: &str = "only the token opens the password of its login; renew with the token, or log in again";

pub(super) async fn login<'a>(context: &'a Context<'a>, name: &str) -> Result<Claim<'a>, Refusal> {
    // A password can be guessed, and only the leader knows all failures.
    context.request.staleness.prefer_leader()?;

    let app = &context.worker.app;
    let mount = context.mount()?;
    let password = password(context)?;
    let config = Config::require(context.worker, mount)?;

    // Before the directory is asked, so that other networks cannot test passwords.
    if !config.token.allows_source(context.request.source) {
        return Err(causes::reject(context, DENIED, "the address is not in token_bound_cidrs"));
    }

    // A directory takes an empty password for an anonymous bind, and a lookup without a password checks none.
    let proof = Password::new(password.expose().as_bytes());
    if proof.is_none() {
        return Err(causes::reject(context, Refusal::MalformedAs500(EMPTY_PASSWORD.into()), "the password is empty"));
    }

    let lookup = Lookup::new(context, mount, &config, name, proof);
    let user = match lookup.run(&mut Vec::new()).await {
        Ok(user) => user,
        Err(fault) => return Err(causes::reject(context, refusal(&fault), fault.cause()?)),
    };

    // A renewal repeats the login, and so needs the password.
    let credential = Credential { name: name.to_owned(), password, url: config.public.url.clone() };
    let encoded = Hidden::new(String::from_utf8_lossy(encode(&credential)?.expose()));

    // A block from before the first login knows only the name.
    let by_name = (user.name != user.alias).then(|| origins::of_alias(mount.id, &user.name));
    Ok(Claim::new(move |draft| {
        // The configuration may have changed while the directory was asked.
        config.confirm(draft)?;

        let known = Record::get(draft, mount, &user.alias)?;
        if let Some(cause) = user.conflict(draft, mount, known.as_ref())? {
            return Err(causes::reject(context, DENIED, &cause));
        }

        user.put(draft, mount, known.as_ref())?;
        Passwords::set(app, mount, &config, &user.alias, credential.clone(), draft.now());
        let rights = Rights::get(draft, mount, &config, &user)?;

        Ok(LoginIdentity {
            alias: user.alias.clone(),
            display_name: format!("{}-{}", mount.display_name(), rights.username),
            asserted: Some(user.claims(draft, mount, &rights)?),
            metadata: BTreeMap::from([("username".to_owned(), rights.username)]),
            settings: rights.settings.for_sign_on(mount),
            ..LoginIdentity::default()
        })
    })
    .with_credential(encoded)
    .with_lineage(by_name.into_iter().collect()))
}

/// The password of a login; empty if there is none.
fn password(context: &Context<'_>) -> Result<Hidden, Refusal> {
    check_password(context, Hidden::new(context.params.verbatim("password")?.unwrap_or_default()))
}

/// Refuses a password that must not reach a directory.
pub(super) fn check_password(context: &Context<'_>, password: Hidden) -> Result<Hidden, Refusal> {
    // To a directory that ends a password at NUL, it could be empty.
    if password.expose().len() > DIRECTORY_PASSWORD_BYTES_MAX || password.expose().contains('\0') {
        return Err(causes::reject(context, INVALID_CREDENTIALS, "the password is too long, or has a NUL character"));
    }
    Ok(password)
}

/// Repeats the login. Its answer is a command of its own, so that lost groups are lost even if the renewal fails.
pub(super) async fn refresh(context: &Context<'_>, mount: &Mount, token: &Token, text: &str) -> Result<(), Refusal> {
    let worker = context.worker;
    let (alias, _) = names(token);
    let config = Config::require(worker, mount)?;

    let opened = token.credential.as_ref().and_then(|sealed| sealed.open(text));
    let credential = opened
        .and_then(|encoded| serde_json::from_str::<Credential>(encoded.expose()).ok())
        .or_else(|| Passwords::get(&worker.app, mount.id, alias, token.created))
        .ok_or_else(|| not_renewed(if token.credential.is_some() { NEEDS_TOKEN } else { NO_PASSWORD }))?;

    let before = Record::find(worker, mount, alias)?.filter(|record| record.covers(token));
    let before = before.ok_or_else(|| not_renewed(NOT_CONFIRMED))?;

    // A server that was added since the login must not receive the password.
    let urls = common_urls(&config.public.url, &credential.url);
    if urls.is_empty() {
        return Err(not_renewed("the mount has other servers than at the login; log in again"));
    }

    // The caller did not choose this password, so a failure is no guess and must not lock the user.
    let password = Some(Password::new(credential.password.expose().as_bytes()).ok_or(INVALID_CREDENTIALS)?);
    let name = &credential.name;
    let lookup = Lookup { context, mount, config: &config, urls: &urls, name, password, counts_failures: false };
    let found = lookup.run(&mut Vec::new()).await.and_then(|user| {
        if user.alias.to_lowercase() != alias.to_lowercase() {
            Err(Fault::User(format!("\"{}\" has another alias now", user.dn)))
        } else if user.is_other_person(&before) {
            Err(Fault::Missing(format!("\"{}\" is another entry than at the login", user.dn)))
        } else {
            Ok(user)
        }
    });
    if let Err(fault) = &found {
        let cause = fault.cause()?;
        tracing::warn!(mount = %mount.path, alias, cause, "renewal rejected");
    }

    let user = match found {
        Ok(user) => user,
        Err(Fault::Missing(_)) => Record { is_gone: true, ..before.clone() },
        // The cause may pass, as a lockout does, so nothing is stored.
        Err(Fault::User(_) | Fault::Password(_)) => return Err(not_renewed(NOT_CONFIRMED)),
        Err(fault) => return Err(refusal(&fault)),
    };

    let mut audit = mounts::background_audit_context(worker);
    audit.engine = Some(KIND);
    audit.object = Some("ldap user");

    let store = |draft: &mut Draft<'_>| {
        mounts::ensure_unchanged(draft, mount)?;
        config.confirm(draft)?;

        let known = Record::get(draft, mount, alias)?;
        if known.as_ref() != Some(&before) {
            return Ok(()); // a concurrent login or renewal has stored its answer
        }

        user.put(draft, mount, known.as_ref())?;
        if let Some(alias) = rows::alias_at(draft, &AliasName::at(mount, alias))? {
            let rights = Rights::get(draft, mount, &config, &user)?;
            let identity = Identity::of(draft, alias.entity)?;
            user.claims(draft, mount, &rights)?.apply(draft, mount, &alias.place.name, alias.entity, identity, true)?;
        }

        Ok(())
    };
    worker.write(&RefCell::new(audit), store).await?;

    // Only after the write, so that a leaver's other tokens lose the groups too.
    if user.is_gone {
        return Err(not_renewed(NOT_CONFIRMED));
    }

    Passwords::set(&worker.app, mount, &config, alias, credential, token.created);
    Ok(())
}

/// Returns the token settings that follow from the directory's last answer.
pub(super) fn renew(draft: &mut Draft<'_>, mount: &Mount, token: &Token, _: &Context<'_>) -> Result<Settings, Refusal> {
    let (alias, name) = names(token);
    let config = Config::get(draft, mount)?;
    let record = Record::get(draft, mount, alias)?.filter(|record| !record.is_gone && record.covers(token));
    let user = Record { name: name.to_owned(), ..record.ok_or_else(|| not_renewed(NOT_CONFIRMED))? };
    Ok(Rights::get(draft, mount, &config, &user)?.settings.for_sign_on(mount))
}

/// The URLs that are in both lists.
fn common_urls(current: &str, former: &str) -> String {
    let is_common = |url: &&str| url.contains("://") && former.split(',').any(|known| known.trim() == url.trim());
    current.split(',').filter(is_common).collect::<Vec<_>>().join(",")
}

/// The alias and the user name of a token.
fn names(token: &Token) -> (&str, &str) {
    let alias = token.login.as_ref().map_or("", |login| login.alias.as_str());
    (alias, meta(token, "username").unwrap_or(alias))
}

/// The error for a caller, who must learn nothing about the directory.
fn refusal(fault: &Fault) -> Refusal {
    const NO_CONNECTION: &str = "ldap operation failed: failed to connect to LDAP server";
    match fault {
        Fault::Outage(_) => Refusal::unavailable_as(
            Code::LOGIN_OUTAGE,
            format!("{NO_CONNECTION}; the server's log has the cause of the outage"),
        ),
        Fault::Setup(_) => Refusal::LoginFailed(Message::new("ldap operation failed; the server's log has the cause")),
        Fault::Missing(_) | Fault::User(_) | Fault::Password(_) => INVALID_CREDENTIALS,
        Fault::Local(refusal) => refusal.clone(),
    }
}
