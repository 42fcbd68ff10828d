//! Entities, aliases, groups and their members.

use std::collections::HashSet;

use keyward_api::import::content::{self, TOKEN_STORE};
use keyward_snapshot::{Alias, Group};

use super::{Reader, Sink};
use crate::error::Error;
use crate::item::{ImportItem, State};

const NO_METHOD: &str = "the auth method of the alias is not imported";

impl Reader<'_> {
    /// Reads entities, aliases, groups and memberships.
    ///
    /// # Errors
    /// `sink` fails, or an entry cannot be read: it might be disabled or have a deny policy.
    pub(in super::super) fn identity(&self, sink: Sink<'_>) -> Result<(), Error> {
        self.identity_tokens(sink)?;
        let mut known = HashSet::new();
        for entity in self.snapshot.entities() {
            let mut entity = entity?;
            entity.content.policies = self.assigned_policies(&entity.content.policies);
            sink(ImportItem::new(format!("identity/entity/id/{}", entity.id), &entity.content))?;

            for alias in &entity.aliases {
                let name = format!("identity/entity-alias/id/{}", alias.id);
                sink(match self.alias(&entity.id, alias) {
                    Some(content) => ImportItem::new(name, &content),
                    // Vault keeps the aliases of an auth method that was disabled.
                    None if self.snapshot.auth_mounts().iter().all(|mount| mount.accessor != alias.mount_accessor) => {
                        ImportItem::with_state(name, State::Expired)
                    }
                    None => ImportItem::with_state(name, State::Skipped(NO_METHOD.into())),
                })?;
            }

            known.insert(entity.id);
        }

        let mut groups = self.snapshot.groups().collect::<Result<Vec<_>, _>>()?;
        for group in &mut groups {
            sink(self.group(group))?;
            known.insert(group.id.clone());
        }

        for group in &groups {
            let entities = group.member_entity_ids.iter().map(|member| (&group.id, "entity", member));
            let parents = group.parent_group_ids.iter().map(|parent| (parent, "group", &group.id));
            for (group, sort, member) in entities.chain(parents) {
                if known.contains(group) && known.contains(member) {
                    sink(ImportItem::new(format!("identity/group-member/{group}/{sort}/{member}"), &true))?;
                }
            }
        }

        Ok(())
    }

    fn group(&self, group: &mut Group) -> ImportItem {
        let alias = group.alias.as_ref().and_then(|alias| Some((alias.id.clone(), self.alias(&group.id, alias)?)));
        let note = (group.alias.is_some() && alias.is_none())
            .then(|| format!("{NO_METHOD}, so logins do not change its members"));
        group.content.alias = alias;
        group.content.policies = self.assigned_policies(&group.content.policies);
        ImportItem::new(format!("identity/group/id/{}", group.id), &group.content).with_note(note)
    }

    /// Converts an alias. Returns `None` if its auth method is not imported.
    fn alias(&self, owner: &str, alias: &Alias) -> Option<content::Alias> {
        let method = self.snapshot.auth_mounts().iter().find(|mount| mount.accessor == alias.mount_accessor)?;
        let mount =
            if method.kind == "token" { TOKEN_STORE } else { self.engine(method, true).and(Some(&*method.uuid))? };
        Some(content::Alias {
            owner: owner.to_owned(),
            mount: mount.to_owned(),
            name: alias.name.clone(),
            metadata: alias.metadata.clone(),
            custom_metadata: alias.custom_metadata.clone(),
            created: alias.created.unwrap_or_default(),
        })
    }
}
