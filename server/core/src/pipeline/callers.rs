//! The callers that could log in, as the tokens that they would get, for the questions about who can do something.

mod decisions;

use std::collections::HashMap;

use keyward_model::Id;

pub use self::decisions::Decisions;
use crate::error::Refusal;
use crate::identity::subjects::rows;
use crate::identity::token::{LoginOrigin, Token};
use crate::pipeline::login::Accounts;
use crate::pipeline::names::{self, Directory, Member};
use crate::pipeline::subject;
use crate::rows::Applied;
use crate::runtime::worker::Worker;
use crate::tables::Tables;
use crate::tables::mounts::Mount;

/// Makes the hypothetical tokens of accounts and entities. Ask for all accounts first, since entities use their roles.
pub struct Callers<'a> {
    worker: &'a Worker,
    tables: &'a Tables,
    /// The entity of each alias.
    owners: HashMap<(Id, &'a str), Id>,
    /// The token of each role whose callers have entities of their own.
    shared_roles: HashMap<(Id, String), Token>,
    bare: Token,
}

impl<'a> Callers<'a> {
    /// For the accounts of these mounts, and the entities of this directory.
    pub fn new(worker: &'a Worker, tables: &'a Tables, directory: &'a Directory) -> Self {
        let aliases = directory.members.values().flat_map(|member| &member.aliases);
        let owners = aliases.map(|it| ((it.place.mount, it.place.name.as_str()), it.entity)).collect();
        Self { worker, tables, owners, shared_roles: HashMap::new(), bare: subject::entity_token(worker, None) }
    }

    /// The token of a login as this user or role; `None` if it is gone.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn of_account(&mut self, mount: &Mount, accounts: &Accounts, name: &str) -> Result<Option<Token>, Refusal> {
        let worker = self.worker;
        let Some(account) = (accounts.find)(worker, mount, name)? else { return Ok(None) };
        let mut entity = self.owners.get(&(mount.id, account.alias.as_str())).copied();
        if entity.is_none() {
            // The alias may have another spelling.
            entity = rows::entity_at(&mut Applied::of(worker)?, mount.id, &account.alias)?;
        }

        let mut token = Token { entity, ..subject::login_token(worker, mount, account) };
        let key = accounts.metadata_key.unwrap_or("username");
        token.meta.get_or_insert_default().insert(key.to_owned(), name.to_owned());
        if accounts.obstacle.is_some() {
            self.shared_roles.insert((mount.id, name.to_owned()), token.clone());
        }
        Ok(Some(token))
    }

    /// The tokens that an entity gets without an account of its own, with the role and the groups of its last login.
    /// `issuer_mounts` are the accessors of the auth methods whose entities an issuer's tokens can stand for.
    pub fn of_member(&self, Member { entity, aliases }: &Member, issuer_mounts: &[String]) -> Vec<Token> {
        let mut tokens = Vec::new();
        let mut needs_no_login = aliases.is_empty();
        for alias in aliases {
            let Some(mount) = self.tables.mounts.by_id(alias.place.mount) else { continue };
            let accounts = names::accounts(mount);
            needs_no_login |= accounts.is_none() || issuer_mounts.contains(&mount.accessor);

            let Some(accounts) = accounts.filter(|accounts| accounts.obstacle.is_some()) else { continue };

            let role = accounts.metadata_key.and_then(|key| alias.metadata.get(key));
            let role = role.and_then(|name| self.shared_roles.get(&(mount.id, name.clone())));
            let mut token = role.unwrap_or(&self.bare).clone();
            token.entity = Some(entity.id);
            token.is_person = token.is_person.or(Some(mount.assumes_person()));
            token.login = Some(LoginOrigin { mount: mount.id, alias: alias.place.name.clone() });
            token.meta = Some(alias.metadata.clone());
            tokens.push(token);
        }

        if needs_no_login {
            tokens.push(Token { entity: Some(entity.id), ..self.bare.clone() });
        }
        tokens
    }
}
