//! A person's login at an identity provider or in a directory.

use std::sync::Arc;

use keyward_api::team::{MemberResult, NewPerson};
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::records::ASSIGNMENT_KEY;
use keyward_core::identity::subjects::rows as subjects;
use keyward_core::pipeline::names::{self, Kind, Party};
use keyward_core::pipeline::subject::auth_mount_name;
use keyward_core::rows::Applied;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_model::text::quoted;
use keyward_model::{Id, Timestamp};
use serde_json::json;

use crate::members::{self, RightsChange};
use crate::steps::{Steps, items, text};

const BLOCKED_ACCOUNT: &str = "the account that had this address is blocked: if that person returns, they cannot log in \
                               until you lift the block; see `keyward incident list -all`";

/// A login that has been checked, and that nobody else has.
pub(crate) struct ProviderLogin {
    pub(crate) mount: Arc<Mount>,
    pub(crate) alias: String,
}

impl ProviderLogin {
    /// Checks `login` for the person `name`, at the auth method `mount` or else the only one. Changes nobody.
    pub(crate) async fn prepare(
        steps: &mut Steps<'_>,
        name: &str,
        login: &str,
        mount: Option<&str>,
    ) -> Result<Self, Refusal> {
        let login = Self::at(steps, login, mount)?;
        check_free(steps, name, &login.mount, &login.alias)?;
        login.check_claim(steps).await?;
        Ok(login)
    }

    /// Checks only the form of `login`, and finds its auth method.
    pub(crate) fn at(steps: &Steps<'_>, login: &str, mount: Option<&str>) -> Result<Self, Refusal> {
        if login.is_empty() || login.trim() != login || login.contains(char::is_control) {
            return Err(Refusal::malformed("`sso` must be the person's name at the provider, without space around it"));
        }

        // Most mounts of the type `jwt` serve only programs.
        let kinds: &[&str] = if mount.is_some() { &["oidc", "ldap", "jwt"] } else { &["oidc", "ldap"] };
        let Some(mount) = steps.method(kinds, mount)? else {
            return Err(Refusal::malformed("set up single sign-on first, or name its auth method with `mount`"));
        };
        Ok(Self { mount, alias: login.to_owned() })
    }

    /// Checks that a role of the auth method can give a login this name.
    pub(crate) async fn check_claim(&self, steps: &mut Steps<'_>) -> Result<(), Refusal> {
        if self.mount.type_name() == "ldap" { Ok(()) } else { check_user_claim(steps, &self.mount, &self.alias).await }
    }

    /// The login that a person has under this name or address, at a method whose path fits.
    pub(crate) fn find(
        worker: &Worker,
        person: &Party,
        login: &str,
        fits: &dyn Fn(&str) -> bool,
    ) -> Result<Option<Self>, Refusal> {
        let Some(id) = person.id else { return Ok(None) };
        let tables = worker.tables()?;
        for alias in subjects::aliases_of(&mut Applied::of(worker)?, id)? {
            // The first login may have given the alias another name than the address that was added.
            let is_meant = alias.login_names().chain(alias.address()).any(|own| own.eq_ignore_ascii_case(login));
            if let Some(mount) = tables.mounts.by_id(alias.place.mount)
                && is_meant
                && alias.is_at_provider()
                && fits(auth_mount_name(mount))
            {
                return Ok(Some(Self { mount: Arc::clone(mount), alias: login.to_owned() }));
            }
        }
        Ok(None)
    }

    /// Gives this login to an entity, in place of one that it has at the same method. Any account must claim it anew.
    pub(crate) async fn attach(&self, steps: &mut Steps<'_>, entity: Id, has_password: bool) -> Result<(), Refusal> {
        let aliases = subjects::aliases_of(&mut Applied::of(steps.context.worker)?, entity)?;
        let former = aliases.iter().find(|alias| alias.place.mount == self.mount.id);

        // A move from a password is repeated to finish it, and that must not end the link to the account.
        let is_same = former.is_some_and(|alias| alias.login_names().any(|own| own.eq_ignore_ascii_case(&self.alias)));
        if is_same && has_password {
            return Ok(());
        }

        let mut metadata = former.map(|alias| alias.custom_metadata.clone()).unwrap_or_default();
        let count: u64 = metadata.get(ASSIGNMENT_KEY).and_then(|count| count.parse().ok()).unwrap_or_default();
        metadata.insert(ASSIGNMENT_KEY.to_owned(), count.wrapping_add(1).to_string());

        let mut alias = json!({
            "name": self.alias,
            "mount_accessor": self.mount.accessor,
            "canonical_id": entity.to_uuid(),
            "custom_metadata": metadata,
        });
        if let Some(former) = former {
            for name in former.login_names().filter(|name| !name.eq_ignore_ascii_case(&self.alias)) {
                names::require_no_unbound_rule(steps.context.worker, entity, name)?;
            }
            alias["id"] = former.id.to_uuid().into();
            steps.notes.push("the tokens of earlier single sign-ons stay valid until they expire".to_owned());
        }
        steps.post(members::ALIAS_PATH, &alias).await.map(drop)
    }

    /// The line with which the person logs in.
    pub(crate) fn instructions(&self) -> String {
        let path = auth_mount_name(&self.mount);
        if self.mount.type_name() == "ldap" {
            format!("keyward login -method=ldap -path={path} username={}\n", quoted(&self.alias))
        } else {
            format!("keyward login -method=oidc -path={path}\n")
        }
    }
}

pub(crate) async fn add(
    steps: &mut Steps<'_>,
    person: &NewPerson,
    login: &str,
    rights: &RightsChange,
) -> Result<MemberResult, Refusal> {
    let login = ProviderLogin::prepare(steps, &person.name, login, person.mount.as_deref()).await?;
    let entity = members::create_entity(steps, Kind::Person, &person.name, &login.mount, &login.alias).await?;
    rights.apply(steps, entity).await?;
    Ok(MemberResult { instructions: Some(login.instructions()), ..members::result(steps, entity)? })
}

/// Refuses the login of somebody else, also by the address of their last login: they would not arrive as `name`.
pub(crate) fn check_free(steps: &mut Steps<'_>, name: &str, mount: &Mount, login: &str) -> Result<(), Refusal> {
    let worker = steps.context.worker;
    let person = names::find(worker, name)?.into_iter().find(|party| party.kind == Kind::Person).and_then(|it| it.id);
    let state = &mut Applied::of(worker)?;

    for party in names::find(worker, login)? {
        let Some(id) = party.id.filter(|id| Some(*id) != person) else { continue };
        let aliases = subjects::aliases_of(state, id)?;
        let Some(alias) = aliases.iter().find(|alias| alias.place.mount == mount.id) else { continue };

        let present = match &alias.email {
            Some(address) if login.contains('@') => Some(address.as_str()),
            _ => alias.login_names().last(),
        };
        let has_login = present.is_some_and(|own| own.eq_ignore_ascii_case(login));
        if !has_login {
            continue;
        }

        // A blocked account does not keep its address from a new person.
        if members::describe(worker, &party)?.blocked {
            if worker.blocks(&[id], Timestamp::MAX)? {
                steps.notes.push(BLOCKED_ACCOUNT.to_owned());
            }
            continue;
        }

        let advice = match person {
            Some(person) => format!(
                "if that is `{name}`, first run `keyward write identity/entity/merge from_entity_ids={id} \
                 to_entity_id={person} conflicting_alias_ids_to_keep={}`",
                alias.id
            ),
            None => "give access to that name, or change it with `keyward people rename`".to_owned(),
        };
        return Err(Refusal::malformed(format!("this login already belongs to `{}`: {advice}", party.name)));
    }

    let owner = subjects::entity_at(state, mount.id, login)?;
    match owner.map(|id| names::of_id(worker, id)).transpose()?.flatten() {
        Some(owner) if owner.id == person => Ok(()),
        Some(owner) if !owner.removed => Err(Refusal::malformed(format!(
            "this login already belongs to `{}`: give that person their present one with `keyward people change \
             NAME -sso=LOGIN`, or remove them",
            owner.name
        ))),
        _ => members::check_free_login(worker, name, mount, login),
    }
}

/// Refuses a name that no login would have, because the person would then arrive as somebody else.
async fn check_user_claim(steps: &mut Steps<'_>, mount: &Mount, login: &str) -> Result<(), Refusal> {
    let mut refusal = "this auth method has no role for people: add one first".to_owned();
    let mut can_claim = false;
    for name in steps.list(&format!("{}role", mount.path)).await? {
        let path = format!("{}role/{name}", mount.path);
        let response = steps.get(&path).await?;
        let role = &response["data"];
        if role["role_type"] != "oidc" {
            continue;
        }

        let claim = text(&role["user_claim"])?;
        let scopes: Vec<&str> = items(&role["oidc_scopes"]).iter().filter_map(|scope| scope.as_str()).collect();
        let asks_for_address = scopes.iter().flat_map(|scope| scope.split(' ')).any(|scope| scope == "email");
        match (claim, login.contains('@')) {
            ("email", true) => return Ok(()),
            ("email", false) => {
                refusal = format!("the role `{name}` knows people by the claim `email`: give its value as `sso`");
            }
            ("sub" | "oid", true) if asks_for_address => can_claim = true,
            ("sub" | "oid", true) => {
                refusal = format!(
                    "the role `{name}` knows people by the claim `{claim}`, and does not ask for their address: first \
                     run `keyward write {path} bound_claims_type={} oidc_scopes={}`",
                    text(&role["bound_claims_type"])?,
                    quoted(&[scopes, vec!["email"]].concat().join(","))
                );
            }
            _ => {
                steps.notes.push(format!("the provider's claim `{claim}` must be exactly `{login}`"));
                return Ok(());
            }
        }
    }

    if !can_claim {
        return Err(Refusal::malformed(refusal));
    }

    Ok(())
}
