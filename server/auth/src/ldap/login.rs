//! `login/<name>`, and the renewal of its tokens.

use std::cell::RefCell;
use std::collections::BTreeMap;

use keyward_api::Hidden;
use keyward_connectors::ldap::Password;
use keyward_core::error::Refusal;
use keyward_core::identity::origins;
use keyward_core::identity::subjects::identity::Identity;
use keyward_core::identity::subjects::records::AliasName;
use keyward_core::identity::subjects::rows;
use keyward_core::identity::token::Token;
use keyward_core::identity::token::ttl::SECOND;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::login::settings::Kind;
use keyward_core::pipeline::login::{Claim, LoginIdentity, Settings, causes};
use keyward_core::runtime::app::App;
use keyward_core::tables::mounts::{self, Mount};
use keyward_state::Draft;

use super::KIND;
use super::accounts::Record;
use super::config::Config;
use super::directory::Fault;
use super::lookup::{INVALID_CREDENTIALS, Lookup};
use super::mappings::Rights;
use super::passwords::{self, Passwords, SavedPassword};
use crate::entries::DENIED;
use crate::text::string_or_empty;

/// The longest password that is sent to a directory.
const DIRECTORY_PASSWORD_BYTES_MAX: usize = 1024;
const EMPTY_PASSWORD: &str = "password cannot be of zero length when passwordless binds are being denied";
const NOT_CONFIRMED: &str = "the directory no longer confirms this login; log in again";

pub(super) async fn login<'a>(context: &'a Context<'a>, name: &str) -> Result<Claim<'a>, Refusal> {
    // A password can be guessed, and only the leader knows all failures.
    context.request.staleness.prefer_leader()?;
    let (app, mount, password) = (&context.worker.app, context.mount()?, password(context)?);
    let config = Config::require(context.worker, mount)?;
    if !config.token.allows_source(context.request.source) {
        return Err(causes::reject(context, DENIED, "the address is not in token_bound_cidrs"));
    }
    let proof = Password::new(password.expose().as_bytes());
    if proof.is_none() {
        return Err(causes::reject(context, Refusal::MalformedAs500(EMPTY_PASSWORD.into()), "the password is empty"));
    }
    let lookup = Lookup { context, mount, config: &config, name, password: proof, counts_failures: true };
    let user = match lookup.run(&mut Vec::new()).await {
        Ok(user) => user,
        Err(fault) => return Err(causes::reject(context, refusal(&fault), fault.cause()?)),
    };
    let is_new_password =
        Passwords::get(app, mount.id, &user.alias, &config.public.url).is_some_and(|saved| saved != password);
    // A block from before the first login knows only the name.
    let by_name = (user.name != user.alias).then(|| origins::of_alias(mount.id, &user.name));
    Ok(Claim::new(move |draft| {
        config.confirm(draft)?;
        let known = Record::get(draft, mount, &user.alias)?;
        if let Some(cause) = user.conflict(draft, mount, known.as_ref())? {
            return Err(causes::reject(context, DENIED, &cause));
        }
        user.put(draft, mount, known.as_ref(), is_new_password)?;
        save_password(app, mount, &config, &user.alias, &password);
        let rights = Rights::get(draft, mount, &config, &user)?;
        Ok(LoginIdentity {
            alias: user.alias.clone(),
            display_name: format!("{}-{}", mount.display_name(), rights.username),
            asserted: Some(user.claims(draft, mount, &rights)?),
            metadata: BTreeMap::from([("username".to_owned(), rights.username)]),
            settings: rights.settings,
            ..LoginIdentity::default()
        })
    })
    .with_lineage(by_name.into_iter().collect()))
}

/// The password of a login or a trial; empty if there is none.
pub(super) fn password(context: &Context<'_>) -> Result<Hidden, Refusal> {
    let password = Hidden::new(string_or_empty(context.params, "password")?);
    // To a directory that ends a password at NUL, it could be empty.
    if password.expose().len() > DIRECTORY_PASSWORD_BYTES_MAX || password.expose().contains('\0') {
        return Err(causes::reject(context, INVALID_CREDENTIALS, "the password is too long, or has a NUL character"));
    }
    Ok(password)
}

/// Asks the directory again. Its answer is a command of its own, so that lost groups are lost even if the renewal fails.
pub(super) async fn refresh(context: &Context<'_>, mount: &Mount, token: &Token) -> Result<(), Refusal> {
    let (worker, (alias, name)) = (context.worker, names(token));
    let config = Config::require(worker, mount)?;
    let saved_password = || Passwords::get(&worker.app, mount.id, alias, &config.public.url);
    let saved = saved_password();
    let before = Record::find(worker, mount, alias)?;
    if before.as_ref().is_some_and(|record| is_ended(record, token)) {
        return Err(not_renewed(NOT_CONFIRMED));
    }
    let password = saved.as_ref().and_then(|saved| Password::new(saved.expose().as_bytes()));
    let lookup = Lookup { context, mount, config: &config, name, password, counts_failures: false };
    let found = lookup.run(&mut Vec::new()).await.and_then(|user| {
        let is_same = user.alias.to_lowercase() == alias.to_lowercase();
        if is_same { Ok(user) } else { Err(Fault::User(format!("\"{}\" has another alias now", user.dn))) }
    });
    if let Err(fault) = &found {
        let cause = fault.cause()?;
        tracing::warn!(mount = %mount.path, alias, cause, "renewal rejected");
    }
    let is_anonymous = saved.is_none() && !config.has_service_account();
    let last = before.clone().unwrap_or_else(|| Record { alias: alias.into(), name: name.into(), ..Record::default() });
    let (user, is_refused) = match found {
        Err(fault @ Fault::Outage(_)) => return Err(refusal(&fault)),
        Ok(user) if !is_anonymous => (user, false),
        Ok(user) if before.is_none() => (user, false),
        Ok(user) if user.groups == last.groups => return Ok(()),
        // An anonymous search may see less than the user did, so a difference proves no change.
        _ if is_anonymous => {
            return Err(not_renewed(
                "this server does not have the password of the login, and the mount has no binddn; log in again",
            ));
        }
        Err(Fault::User(_)) => (Record { is_gone: true, ..last }, true),
        Err(fault @ (Fault::Setup(_) | Fault::Local(_))) => return Err(refusal(&fault)),
        _ => (last, true),
    };
    let mut audit = mounts::background_audit_context(worker);
    (audit.engine, audit.object) = (Some(KIND), Some("ldap user"));
    let store = |draft: &mut Draft<'_>| {
        mounts::ensure_unchanged(draft, mount)?;
        config.confirm(draft)?;
        let known = Record::get(draft, mount, alias)?;
        if known != before {
            return Ok(()); // a concurrent login or renewal has stored its answer
        }
        user.put(draft, mount, known.as_ref(), is_refused)?;
        if let Some(alias) = rows::alias_at(draft, &AliasName::at(mount, alias))? {
            let (rights, identity) = (Rights::get(draft, mount, &config, &user)?, Identity::of(draft, alias.entity)?);
            user.claims(draft, mount, &rights)?.apply(draft, mount, &alias.place.name, alias.entity, identity)?;
        }
        Ok(())
    };
    worker.write(&RefCell::new(audit), store).await?;
    match saved.filter(|saved| saved_password().as_ref() == Some(saved)) {
        Some(_) if is_refused => Passwords::set(&worker.app, mount.id, alias, None),
        Some(saved) => save_password(&worker.app, mount, &config, alias, &saved),
        None => {}
    }
    if is_refused { Err(not_renewed(NOT_CONFIRMED)) } else { Ok(()) }
}

/// Returns the token settings that follow from the directory's last answer.
pub(super) fn renew(draft: &mut Draft<'_>, mount: &Mount, token: &Token, _: &Context<'_>) -> Result<Settings, Refusal> {
    let ((alias, name), config) = (names(token), Config::get(draft, mount)?);
    let record = Record::get(draft, mount, alias)?.filter(|record| !is_ended(record, token));
    let user = Record { name: name.to_owned(), ..record.ok_or_else(|| not_renewed(NOT_CONFIRMED))? };
    Ok(Rights::get(draft, mount, &config, &user)?.settings)
}

/// Keeps a password for the longest time until the next renewal.
fn save_password(app: &App, mount: &Mount, config: &Config, alias: &str, password: &Hidden) {
    let is_renewable = config.token.kind.resolve(mount.token_type.as_deref()) != Kind::Batch;
    let saved = is_renewable.then(|| SavedPassword {
        password: password.clone(),
        url: config.public.url.clone(),
        expires: app.barrier.now().plus_seconds(config.token.bounds(mount).max / SECOND),
        is_needed: !config.has_service_account(),
        term: passwords::term(app),
    });
    Passwords::set(app, mount.id, alias, saved);
}

/// The alias and the user name of a token.
fn names(token: &Token) -> (&str, &str) {
    let alias = token.login.as_ref().map_or("", |login| login.alias.as_str());
    (alias, token.meta.as_ref().and_then(|meta| meta.get("username")).map_or(alias, String::as_str))
}

fn is_ended(record: &Record, token: &Token) -> bool {
    record.is_gone || record.valid_from.is_some_and(|from| token.created < from)
}

fn not_renewed(cause: &str) -> Refusal {
    Refusal::MalformedList(format!("failed to renew entry: {cause}").into())
}

/// The error for a caller, who must learn nothing about the directory.
fn refusal(fault: &Fault) -> Refusal {
    match fault {
        Fault::Outage(_) => Refusal::Unavailable(
            "ldap operation failed: failed to connect to LDAP server; the server's log has the cause".into(),
        ),
        Fault::Setup(_) => Refusal::LoginFailed("ldap operation failed; the server's log has the cause"),
        Fault::User(_) | Fault::Password(_) => INVALID_CREDENTIALS,
        Fault::Local(refusal) => refusal.clone(),
    }
}
