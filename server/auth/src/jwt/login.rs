//! `login`: exchanges a signed JWT for a token if its claims satisfy the role's bounds.

use std::collections::BTreeMap;
use std::sync::Arc;

use keyward_core::error::Message;
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::asserted::IssuerClaims;
use keyward_core::identity::subjects::records::{AliasName, OTHER_NAME_KEY};
use keyward_core::identity::subjects::rows as subjects;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::login::{Claim, LoginIdentity, causes};
use keyward_core::rows::Applied;
use keyward_core::tables::parsed::Parsed;
use keyward_model::text::{glob, pasted};
use keyward_outbound::CallError;
use serde_json::Value;

use super::config::{Config, is_open_issuer};
use super::issuer;
use super::links::AccountId;
use super::person::{Person, Verification, is_added, is_personal_claim};
use super::role::{Kind, Matching, Role, items};
use crate::entries;
use crate::external::{jwt_obstacle, jwt_origins};
use crate::jose::{Claims, Leeway};
use crate::remote::unavailable_or;
use crate::text::quoted;

/// The error for every invalid token or role.
const INVALID_TOKEN: Refusal = Refusal::LoginFailed(Message::new(
    "error validating token: the token or the role is not accepted; the server's log has the cause",
));
/// The provider vouches for the account, so its owner may learn this cause.
const UNVERIFIED: Refusal = Refusal::LoginFailed(Message::new(
    "error validating token: your provider has not verified your address; verify it there, or ask an administrator",
));
/// Maximum number of groups in a token. Each is looked up while other writes wait.
const GROUPS_MAX: usize = 1000;
/// The longest e-mail address (RFC 5321).
const EMAIL_BYTES_MAX: usize = 254;

/// Where the claims of a login come from.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Source {
    /// A token that the caller chose.
    Caller,
    /// The browser flow.
    Provider,
    /// The browser flow, after the UserInfo endpoint has failed.
    IdTokenOnly,
}

pub(super) async fn login<'a>(context: &'a Context<'a>) -> Result<Claim<'a>, Refusal> {
    let config = config(context)?;
    let name = role_name(context, &config)?;
    let token = context.params.text("jwt")?;
    let token = pasted(&token);
    if token.is_empty() {
        return Err(Refusal::malformed("missing token"));
    }
    let reject = |cause: String| refuse(context, &name, &cause);

    // Verify the signature first, so that the work is the same whether or not the role exists.
    let claims = issuer::verify(context, &config, token).await.map_err(|error| fail(context, &name, &error))?;
    let role = role(context, &name)?;

    // A role for the browser need bind no claim, so here it could admit every token of the issuer.
    if role.role_type != Kind::Jwt {
        return Err(reject("it is for the browser flow; set role_type=jwt".into()));
    }

    // Vault's clients and an import can store such a role. A mount with fixed keys need not name its issuer.
    if (config.is_open() || claims.named("iss").and_then(Value::as_str).is_some_and(is_open_issuer))
        && let Some(harm) = role.harm_at_open_issuer(&name)
    {
        return Err(causes::reject(context, Refusal::malformed(harm.clone()), &harm));
    }

    // A token that names an audience may be meant for another service, which could replay it here.
    if role.audiences().is_empty()
        && let Some(found) = claims.texts("aud").map_err(reject)?.filter(|found| !found.is_empty())
    {
        return Err(reject(format!("claim \"aud\" is {}, and the role has no bound_audiences", quoted(&found))));
    }

    authorize(context, config, &name, role, &claims, Source::Caller)
}

pub(super) fn config(context: &Context<'_>) -> Result<Arc<Parsed<Config>>, Refusal> {
    entries::config(context)?.ok_or(Refusal::malformed("could not load configuration"))
}

/// The role that the request names, or else the default one.
pub(super) fn role_name(context: &Context<'_>, config: &Config) -> Result<String, Refusal> {
    let named = context.params.text("role")?;
    let name = if named.is_empty() { config.public.default_role.as_str() } else { &*named };
    if name.is_empty() { Err(Refusal::malformed("missing role")) } else { Ok(name.to_ascii_lowercase()) }
}

pub(super) fn role(context: &Context<'_>, name: &str) -> Result<Arc<Parsed<Role>>, Refusal> {
    entries::find(context.worker, context.mount()?, name)?.ok_or_else(|| refuse(context, name, "it does not exist"))
}

pub(super) fn refuse(context: &Context<'_>, role: &str, cause: &str) -> Refusal {
    fail(context, role, &cause.into())
}

pub(super) fn fail(context: &Context<'_>, role: &str, error: &CallError) -> Refusal {
    causes::reject(context, unavailable_or(error, INVALID_TOKEN), &format!("role {}: {error}", quoted(role)))
}

/// Checks verified claims against a role and builds the login result.
pub(super) fn authorize<'a>(
    context: &'a Context<'a>,
    config: Arc<Parsed<Config>>,
    name: &str,
    role: Arc<Parsed<Role>>,
    claims: &Claims,
    source: Source,
) -> Result<Claim<'a>, Refusal> {
    let checked = check_bounds(context, &role, claims).and_then(|()| identity_from_claims(name, &role, claims, source));
    let (mut alias, asserted) = checked.map_err(|cause| refuse(context, name, &cause))?;

    // At some providers anybody can enter any address, so an unverified one must not open an added person's account.
    let verification = email_verification(claims);
    if matches!(role.user_claim.as_str(), "email" | "/email")
        && verification != Verification::NotStated
        && let Some(added) = added_address(context, &alias)?
    {
        if verification == Verification::Unverified {
            let cause = format!("role {}: the provider has not verified this person's e-mail address", quoted(name));
            return Err(causes::reject(context, UNVERIFIED, &cause));
        }
        alias = added;
    }

    // A token that is denied or bound to a key as an access token must not become a plain token here.
    if let Some(cause) = jwt_obstacle(context.worker, claims)? {
        return Err(refuse(context, name, &format!("the token is refused: {cause}")));
    }
    entries::check_source(context, name, &role.token)?;

    // Without a usable proof the login goes on as one without a second factor.
    let mfa_at = role.second_factor.proved_at(claims, context.worker.app.barrier.now()).unwrap_or_else(|cause| {
        tracing::warn!(role = name, cause, "the issuer's second factor does not count for this login");
        None
    });

    let person = person(&config, &role, claims, &alias, source);
    Ok(Claim::new(move |draft| {
        // Either may have changed while the token was verified.
        config.confirm(draft)?;
        role.confirm(draft)?;

        let mut alias = alias.clone();
        let mut asserted = asserted.clone();
        if let Some(person) = &person {
            let names = person.resolve(context, draft)?;
            alias = names.alias;
            asserted.metadata.extend(names.other.map(|name| (OTHER_NAME_KEY.to_owned(), name)));
        }

        let mount = context.mount()?;
        let settings = role.token.clone();
        Ok(LoginIdentity {
            display_name: [mount.display_name().as_str(), "-", alias.as_str()].concat(),
            alias,
            metadata: asserted.metadata.clone(),
            settings: if source == Source::Caller { settings } else { settings.for_sign_on(mount) },
            asserted: Some(asserted),
            metadata_on_alias: false,
            mfa_at,
            source_cluster: config.public.source_cluster.clone(),
        })
    })
    .with_lineage(jwt_origins(context.worker, claims)?))
}

/// The person of an ID token for this mount's client. In other tokens, `sub` may be a job or another client's id.
fn person(config: &Config, role: &Role, claims: &Claims, name: &str, source: Source) -> Option<Person> {
    let client = &config.public.oidc_client_id;
    let is_for_client = !client.is_empty() && claims.check_audience(std::slice::from_ref(client)).is_ok();
    let names_one_person = is_personal_claim(&role.user_claim) || name.contains('@');
    if !is_for_client || !names_one_person {
        return None;
    }

    let address = address(claims);

    // The provider vouches only for the claim `email`.
    let is_email = address == claims.named("email").and_then(Value::as_str);
    let verification = match email_verification(claims) {
        Verification::Verified if !is_email => Verification::NotStated,
        stated => stated,
    };

    Some(Person {
        account: AccountId::of(claims, client)?,
        claim: role.user_claim.clone(),
        name: name.to_owned(),
        address: address.map(str::to_owned),
        verification,
        uses_browser: source != Source::Caller,
    })
}

/// The address in the letter case that `people add` was given. `None` for any other alias: only its role decides.
fn added_address(context: &Context<'_>, address: &str) -> Result<Option<String>, Refusal> {
    let state = &mut Applied::of(context.worker)?;
    let Some(alias) = subjects::alias_at(state, &AliasName::at(context.mount()?, address))? else { return Ok(None) };
    Ok(is_added(state, &alias)?.then_some(alias.place.name))
}

/// Microsoft Entra ID has only the second claim, which says that the owner of the address's domain is verified.
fn email_verification(claims: &Claims) -> Verification {
    match flag(claims, "email_verified").or_else(|| flag(claims, "xms_edov")) {
        Some(true) => Verification::Verified,
        Some(false) => Verification::Unverified,
        None => Verification::NotStated,
    }
}

/// A boolean claim; `None` if it is absent or has another value. Some providers send a boolean as a string.
fn flag(claims: &Claims, name: &str) -> Option<bool> {
    let flag = claims.named(name)?;
    match flag.as_str() {
        Some("true" | "1") => Some(true),
        Some("false" | "0") => Some(false),
        _ => flag.as_bool(),
    }
}

fn check_bounds(context: &Context<'_>, role: &Role, claims: &Claims) -> Result<(), String> {
    let leeway = Leeway {
        clock_skew: role.clock_skew_leeway,
        expiration: role.expiration_leeway,
        not_before: role.not_before_leeway,
    };
    claims.check_times(context.worker.app.barrier.now(), leeway)?;

    claims.check("sub", &role.bound_subject)?;
    if !role.audiences().is_empty() {
        claims.check_audience(role.audiences())?;
    }

    let matches = |bound: &Value, found: &Value| match (role.bound_claims_type, bound, found) {
        (Matching::Glob, Value::String(pattern), Value::String(text)) => glob(pattern, text),
        _ => bound == found && !found.is_null(),
    };
    for (name, bound) in role.bound_claims.iter().flatten() {
        let found = claims.get(name).ok_or_else(|| missing(claims, name))?;
        // As in OpenBao, a number inside a list never matches.
        let mut values = items(found).iter().filter(|value| !(found.is_array() && value.is_number()));
        if !values.any(|value| items(bound).iter().any(|bound| matches(bound, value))) {
            return Err(format!("claim {} is {}, expected {}", quoted(name), quoted(found), quoted(bound)));
        }
    }

    Ok(())
}

/// Extracts the client's alias, metadata and groups from the claims.
fn identity_from_claims(
    name: &str,
    role: &Role,
    claims: &Claims,
    source: Source,
) -> Result<(String, IssuerClaims), String> {
    let user = if role.user_claim_json_pointer { claims.get(&role.user_claim) } else { claims.named(&role.user_claim) };
    let alias = user.and_then(Value::as_str).filter(|alias| !alias.is_empty()).ok_or_else(|| {
        format!("the user claim {} is {}, expected a string that is not empty", quoted(&role.user_claim), quoted(&user))
    })?;

    let mut metadata = BTreeMap::new();
    metadata.insert("role".to_owned(), name.to_owned());
    for (claim, key) in role.claim_mappings.iter().flatten() {
        metadata.extend(claims.text(claim)?.map(|value| (key.clone(), value.to_owned())));
    }

    let groups = match role.groups_claim.as_str() {
        "" => Vec::new(),
        claim => groups(claims, claim, source)?,
    };
    if groups.len() > GROUPS_MAX {
        return Err(format!("the token names more than {GROUPS_MAX} groups"));
    }

    // An unverified address may be a colleague's.
    let email = match email_verification(claims) {
        Verification::Unverified => None,
        Verification::Verified | Verification::NotStated => address(claims).map(str::to_owned),
    };

    let groups = groups.into_iter().map(str::to_owned).collect();
    Ok((alias.to_owned(), IssuerClaims { metadata, groups, email, validity_s: None }))
}

/// Providers leave out an empty list. Any other absence is refused, because a group may also deny.
fn groups<'a>(claims: &'a Claims, claim: &str, source: Source) -> Result<Vec<&'a str>, String> {
    if let Some(groups) = claims.texts(claim)? {
        return Ok(groups);
    }

    // Microsoft Entra ID can send groups under another name, but reports their overage under this one.
    let cause = match (omission(claims, claim).or_else(|| omission(claims, "groups")), source) {
        (Some(cause), _) => cause,
        (None, Source::Provider) => return Ok(Vec::new()),
        (None, Source::IdTokenOnly) => ": the UserInfo endpoint, which may have it, has failed",
        (None, Source::Caller) => "",
    };
    Err(format!("the groups claim {} is missing{cause}", quoted(claim)))
}

/// Only an address is taken, so that a name which a person chooses at the provider cannot pass for a colleague's login.
fn address(claims: &Claims) -> Option<&str> {
    let mut texts = ["email", "upn"].into_iter().filter_map(|name| claims.named(name)?.as_str());
    texts.find(|text| is_address(text))
}

fn is_address(text: &str) -> bool {
    text.contains('@') && text.len() <= EMAIL_BYTES_MAX && text.bytes().all(|b| b.is_ascii_graphic())
}

fn missing(claims: &Claims, name: &str) -> String {
    format!("claim {} is missing{}", quoted(name), omission(claims, name).unwrap_or_default())
}

/// Why the issuer has left out values of a claim. It may replace a large one with a reference (OpenID Connect Core,
/// 5.6.2), which is not followed.
pub(crate) fn omission(claims: &Claims, name: &str) -> Option<&'static str> {
    let member = match name.strip_prefix('/') {
        Some(pointer) => pointer.split('/').next()?.replace("~1", "/").replace("~0", "~"),
        None => name.to_owned(),
    };
    let is_elsewhere = claims.named("_claim_names").is_some_and(|names| names.get(&member).is_some());

    if member == "groups" && (is_elsewhere || flag(claims, "hasgroups") == Some(true)) {
        return Some(
            ": the user is in more groups than Microsoft Entra ID puts into a token (groups overage); have it send only \
             the groups that are assigned to the application, or use app roles",
        );
    }
    if is_elsewhere {
        return Some(": the token only refers to it in _claim_names, and Keyward does not fetch distributed claims");
    }
    None
}
