//! Entities, groups and their aliases. Vault packs them into 256 buckets of each kind.

use std::collections::BTreeMap;

use keyward_api::import::content;
use keyward_model::Timestamp;

use crate::proto::Message;
use crate::snapshot::{flattened, or_error};
use crate::{Error, Items, Snapshot};

/// An identity entity: a person or a machine.
#[derive(Debug)]
pub struct Entity {
    /// The ID that tokens, groups and policies refer to.
    pub id: String,
    /// Its fields, with the source's names of policies.
    pub content: content::Entity,
    /// Aliases, including those of local mounts.
    pub aliases: Vec<Alias>,
}

/// A group of entities and other groups.
#[derive(Debug)]
pub struct Group {
    /// The ID that other groups and policies refer to.
    pub id: String,
    /// Its fields but the alias, with the source's names of policies.
    pub content: content::Group,
    /// The groups of which this one is a member.
    pub parent_group_ids: Vec<String>,
    /// Member entities. For an external group, as of their last login or renewal.
    pub member_entity_ids: Vec<String>,
    /// The group alias. Only external groups have one.
    pub alias: Option<Alias>,
}

/// The name of an entity or group in one auth method.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Alias {
    /// Its id.
    pub id: String,
    /// The auth method's accessor. The method may since have been disabled.
    pub mount_accessor: String,
    /// The name within the auth method. For AppRole, this is the role ID.
    pub name: String,
    /// Metadata set by the auth method.
    pub metadata: BTreeMap<String, String>,
    /// Operator-defined metadata.
    pub custom_metadata: BTreeMap<String, String>,
    /// Creation time.
    pub created: Option<Timestamp>,
}

impl Snapshot {
    /// All entities.
    pub fn entities(&self) -> Items<'_, Entity> {
        or_error(self.local_aliases().map(|local| {
            self.packed("packer/buckets/", move |_, stored| {
                let mut entity = entity(stored)?;
                for alias in local.get(&entity.id).into_iter().flatten() {
                    entity.aliases.retain(|other| other.id != alias.id);
                    entity.aliases.push(alias.clone());
                }
                Ok(entity)
            })
        }))
    }

    /// All groups.
    pub fn groups(&self) -> Items<'_, Group> {
        self.packed("packer/group/buckets/", |_, stored| {
            Ok(Group {
                id: stored.text(1)?,
                content: content::Group {
                    name: stored.text(2)?,
                    external: stored.text(12)? == "external",
                    policies: stored.texts(3)?,
                    metadata: stored.pairs(6)?,
                    alias: None,
                    created: stored.time(7)?.unwrap_or_default(),
                },
                parent_group_ids: stored.texts(4)?,
                member_entity_ids: stored.texts(5)?,
                alias: stored.message(11)?.as_ref().map(alias).transpose()?,
            })
        })
    }

    /// The names of the clients that use Vault as their OpenID provider.
    pub fn oidc_clients(&self) -> Items<'_, String> {
        let folders =
            self.builtin("identity").into_iter().map(|mount| format!("{}oidc_provider/client/", mount.folder));
        Box::new(folders.flat_map(|folder| self.store.items(&folder, |name, _| Ok(name.to_owned()))))
    }

    /// The aliases of local mounts, by the id of their entity.
    fn local_aliases(&self) -> Result<BTreeMap<String, Vec<Alias>>, Error> {
        // IDs ending in `.tmp` hold a replica's copy of an entity.
        self.packed("packer/local-aliases/buckets/", |id, stored| {
            Ok((id.to_owned(), if id.ends_with(".tmp") { Vec::new() } else { aliases(stored)? }))
        })
        .collect()
    }

    /// Calls `decode` with the ID and message of each item in the buckets under `folder`.
    pub(crate) fn packed<'a, T: Send + 'a>(
        &'a self,
        folder: &str,
        decode: impl Fn(&str, &Message<'_>) -> Result<T, Error> + Send + 'a,
    ) -> Items<'a, T> {
        let Some(mount) = self.builtin("identity") else { return Box::new(std::iter::empty()) };
        let buckets = self.store.items(&format!("{}{folder}", mount.folder), move |_, value| {
            let unpack = |item: &Message<'_>| {
                decode(&item.text(1)?, &item.message(2)?.unwrap_or_default().message(2)?.unwrap_or_default())
            };
            Message::parse(value.expose())?.messages(2)?.iter().map(unpack).collect::<Result<Vec<_>, _>>()
        });
        flattened(buckets)
    }
}

fn entity(stored: &Message<'_>) -> Result<Entity, Error> {
    let content = content::Entity {
        name: stored.text(3)?,
        metadata: stored.pairs(4)?,
        policies: stored.texts(8)?,
        disabled: stored.flag(11)?,
        merged: stored.texts(7)?,
        created: stored.time(5)?.unwrap_or_default(),
    };
    Ok(Entity { id: stored.text(2)?, content, aliases: aliases(stored)? })
}

fn aliases(of: &Message<'_>) -> Result<Vec<Alias>, Error> {
    of.messages(1)?.iter().map(alias).collect()
}

fn alias(stored: &Message<'_>) -> Result<Alias, Error> {
    Ok(Alias {
        id: stored.text(1)?,
        mount_accessor: stored.text(4)?,
        name: stored.text(7)?,
        metadata: stored.pairs(6)?,
        custom_metadata: stored.pairs(12)?,

        created: stored.time(8)?,
    })
}
