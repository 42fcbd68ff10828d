//! A person, machine or group, with the name to show and its logins.

use std::sync::Arc;

use keyward_cedar::ID_PREFIX;
use keyward_model::Id;

use super::{Kind, accounts, of_id};
use crate::error::Refusal;
use crate::identity::subjects::records::{Alias, Entity, Group};
use crate::identity::subjects::rows;
use crate::pipeline::login::{Account, is_valid_name};
use crate::pipeline::subject::auth_mount_name;
use crate::rows::Applied;
use crate::runtime::worker::Worker;
use crate::tables::mounts::Mount;

/// The key of an entity's metadata that says `person` or `machine`. Without it, the logins decide.
pub const KIND_KEY: &str = "kind";

/// A person, machine or group.
#[derive(Clone)]
pub struct Party {
    /// Its kind, for lists. In rules, each login has its own.
    pub kind: Kind,
    /// The name to show.
    pub name: String,
    /// Its entity or group. A shared role has none, nor has an account before its first login.
    pub id: Option<Id>,
    /// Its logins.
    pub logins: Vec<Login>,
    /// The login that was asked for, if the text named an auth method.
    pub named_login: Option<Login>,
    /// The login that has the text as its name, with a role only if that is the role's name.
    pub found_by: Option<Login>,
    /// Whether its entity is disabled.
    pub disabled: bool,
    /// Whether it was removed from the team.
    pub removed: bool,
}

/// One way in which a party logs in.
#[derive(Clone)]
pub struct Login {
    /// The auth method.
    pub mount: Arc<Mount>,
    /// The alias there, which may be a credential; `None` for a role whose callers each have their own.
    pub alias: Option<String>,
    /// The role; for an alias, that of its last login.
    pub role: Option<String>,
    /// Whether it is a person's.
    pub is_person: bool,
}

/// The name that was chosen for an entity; failing that, its e-mail address or the name of a login.
pub fn display_name(entity: &Entity, aliases: &[Alias]) -> String {
    let first = aliases.iter().min_by_key(|alias| alias.created).filter(|_| is_generated(&entity.name));
    first
        .and_then(|alias| {
            alias.email.as_deref().or_else(|| alias.login_names().last()).or_else(|| alias.approle_name())
        })
        .unwrap_or(&entity.name)
        .to_owned()
}

/// Whether a command for teams made an entity, so that a team file may disable it. Earlier releases left only
/// [`KIND_KEY`] as a mark.
pub fn is_managed(entity: &Entity) -> bool {
    let kind = entity.metadata.get(KIND_KEY).map(String::as_str);
    entity.history.is_added.unwrap_or(matches!(kind, Some("person" | "machine")))
}

/// Whether the server made up the name of an entity.
pub(super) fn is_generated(name: &str) -> bool {
    let random = name.strip_prefix("entity_").and_then(|rest| rest.get(..8));
    random.is_some_and(|digits| digits.bytes().all(|b| b.is_ascii_hexdigit()))
}

impl Party {
    /// A name that means only this party. Rules accept it if the party has an id.
    pub fn reference(&self) -> String {
        match self.id {
            Some(id) => format!("{ID_PREFIX}{id}"),
            None => self.logins.first().map(Login::name).unwrap_or_default(),
        }
    }

    /// The reference, with enough to recognise the party by.
    pub fn describe(&self) -> String {
        let login = self.logins.first().filter(|_| self.id.is_some()).map(|login| format!(", {}", login.name()));
        format!("`{}` (the {} {}{})", self.reference(), self.kind.name(), self.name, login.unwrap_or_default())
    }

    /// The party of a group.
    pub fn of_group(group: &Group) -> Self {
        Self::new(Kind::Group, group.name.clone(), Some(group.id), Vec::new())
    }

    pub(super) fn of_entity(worker: &Worker, entity: &Entity, aliases: &[Alias]) -> Result<Self, Refusal> {
        let tables = worker.tables()?;
        let stated = entity.metadata.get(KIND_KEY).map(String::as_str);

        let mut logins = Vec::new();
        for alias in aliases {
            if let Some(mount) = tables.mounts.by_id(alias.place.mount) {
                let mut login = Login::of_alias(worker, mount, alias)?;
                // Before the first login, and at some methods always, an alias does not know its role.
                if login.role.is_none() && stated == Some("machine") && is_valid_name(entity.first_name()) {
                    let own = Login::of_account(worker, mount, &entity.first_name().to_lowercase())?;
                    if let Some(own) = own.filter(|own| own.alias.is_none() || own.alias == login.alias) {
                        login = Login { alias: login.alias, ..own };
                    }
                }
                login.is_person |= login.role.is_none() && stated == Some("person") && mount.admits_people();
                logins.push(login);
            }
        }

        let kind = match stated {
            Some("machine") => Kind::Machine,
            Some("person") => Kind::Person,
            _ if logins.is_empty() || logins.iter().any(|login| login.is_person) => Kind::Person,
            _ => Kind::Machine,
        };

        // The alias of an AppRole that has never logged in may not know the name of its role.
        let name = display_name(entity, aliases);
        let role = logins.iter().find_map(|login| login.role.as_ref()).filter(|_| is_generated(&name));
        let name = role.cloned().unwrap_or(name);
        Ok(Self {
            disabled: entity.disabled,
            removed: entity.is_removed(),
            ..Self::new(kind, name, Some(entity.id), logins)
        })
    }

    pub(super) fn of_login(worker: &Worker, login: Login) -> Result<Self, Refusal> {
        if let Some(alias) = &login.alias
            && let Some(id) = rows::entity_at(&mut Applied::of(worker)?, login.mount.id, alias)?
            && let Some(mut party) = of_id(worker, id)?
        {
            for own in party.logins.iter_mut().filter(|own| own.mount.id == login.mount.id && login.role.is_some()) {
                own.role.clone_from(&login.role);
            }
            return Ok(party);
        }

        let kind = match &login.alias {
            Some(_) if login.is_person => Kind::Person,
            // A role of single sign-on stands for all who use it.
            None if login.is_person => Kind::Group,
            _ => Kind::Machine,
        };
        let name = login.role.clone().or_else(|| login.alias.clone()).unwrap_or_default();
        Ok(Self::new(kind, name, None, vec![login]))
    }

    fn new(kind: Kind, name: String, id: Option<Id>, logins: Vec<Login>) -> Self {
        Self { kind, name, id, logins, named_login: None, found_by: None, disabled: false, removed: false }
    }
}

impl Login {
    /// The name under which reports count it, such as `userpass user ann` or `approle role web`.
    pub fn name(&self) -> String {
        let place = auth_mount_name(&self.mount);
        match (&self.alias, &self.role) {
            (Some(alias), _) if self.is_person => format!("{place} user {alias}"),
            (_, Some(role)) => format!("{place} role {role}"),
            _ => format!("{place} login"),
        }
    }

    /// Its user or role, if that exists.
    pub fn account(&self, worker: &Worker) -> Result<Option<Account>, Refusal> {
        let Some(accounts) = accounts(&self.mount) else { return Ok(None) };
        let name = if accounts.metadata_key.is_some() { &self.role } else { &self.alias };
        name.as_ref().map_or(Ok(None), |name| (accounts.find)(worker, &self.mount, name))
    }

    pub(super) fn of_account(worker: &Worker, mount: &Arc<Mount>, name: &str) -> Result<Option<Self>, Refusal> {
        let Some(accounts) = accounts(mount) else { return Ok(None) };
        Ok((accounts.find)(worker, mount, name)?.map(|account| Self {
            mount: Arc::clone(mount),
            role: accounts.metadata_key.map(|_| name.to_owned()),
            is_person: account.form.is_person(),
            alias: Some(account.alias).filter(|alias| !alias.is_empty()),
        }))
    }

    pub(super) fn of_alias(worker: &Worker, mount: &Arc<Mount>, alias: &Alias) -> Result<Self, Refusal> {
        let mut login = Self {
            mount: Arc::clone(mount),
            alias: Some(alias.place.name.clone()),
            role: accounts(mount).and_then(|accounts| alias.metadata.get(accounts.metadata_key?)).cloned(),
            is_person: mount.assumes_person(),
        };
        // Only a login writes its role into the alias.
        if login.role.is_none()
            && let Some(accounts) = accounts(mount)
        {
            login.role = (accounts.role_of_alias)(worker, mount, &alias.place.name)?;
        }
        if mount.admits_people()
            && login.role.is_some()
            && let Some(account) = login.account(worker)?
        {
            login.is_person = account.form.is_person();
        }

        Ok(login)
    }
}
