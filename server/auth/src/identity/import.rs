//! Imports entities, aliases and groups from Vault. IDs are preserved, since tokens, templates and metadata refer to
//! them.

use keyward_api::import::content;
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::above;
use keyward_core::identity::subjects::change;
use keyward_core::identity::subjects::records::Alias;
use keyward_core::identity::subjects::records::Entity;
use keyward_core::identity::subjects::records::Group;
use keyward_core::identity::subjects::records::GroupAlias;
use keyward_core::identity::subjects::records::GroupKind;
use keyward_core::identity::subjects::records::Place;
use keyward_core::identity::subjects::rows;
use keyward_core::identity::subjects::rules;
use keyward_core::pipeline::import::At;
use keyward_core::pipeline::import::Given;
use keyward_core::pipeline::import::Importer;
use keyward_core::pipeline::import::Prepared;
use keyward_core::pipeline::import::id_of;
use keyward_core::pipeline::import::mount_of;
use keyward_core::pipeline::import::state_of;
use keyward_core::pipeline::import::unknown_form;
use keyward_core::pipeline::import::waits;
use keyward_core::tables::ledger::Ledger;
use keyward_model::{Id, SecretBytes, Table, Timestamp};
use keyward_state::{Columns, Draft};

/// Each membership is a separate item, so that adding one at the source and removing another here do not conflict.
pub(super) const IMPORTERS: &[Importer] = &[
    Importer {
        below: "entity/id/",
        object: "imported entities",
        look: |draft, at| {
            let found = rows::entity(draft, id_of(at.name)?)?;
            found.map(|entity| state_of(&Entity { updated: Timestamp(0), merged: Vec::new(), ..entity })).transpose()
        },
        prepare: entity,
        remove: remove_entity,
        keeps_removals: false,
        tell: None,
    },
    Importer {
        below: ALIASES,
        object: "imported aliases",
        look: |draft, at| {
            let found = rows::alias(draft, id_of(at.name)?)?;
            found.map(|alias| state_of(&(alias.entity, alias.place, alias.custom_metadata))).transpose()
        },
        prepare: alias,
        remove: |draft, at| {
            rows::alias(draft, id_of(at.name)?)?.map_or(Ok(()), |found| change::remove_alias(draft, &found))
        },
        keeps_removals: false,
        tell: None,
    },
    Importer {
        below: "group/id/",
        object: "imported groups",
        look: |draft, at| {
            let found = rows::group(draft, id_of(at.name)?)?;
            found.map(|group| state_of(&Group { updated: Timestamp(0), ..group })).transpose()
        },
        prepare: group,
        remove: |draft, at| change::remove_group(draft, id_of(at.name)?),
        keeps_removals: false,
        tell: None,
    },
    Importer {
        below: "group-member/",
        object: "imported members of groups",
        look: |draft, at| Ok(draft.get(Table::Subjects, &Membership::named(at.name)?.key())?.map(|row| row.body)),
        prepare: |at, _| {
            let membership = Membership::named(at.name)?;
            Ok(Prepared {
                state: Some(SecretBytes::new(Vec::new())),
                ..Prepared::new(move |draft| membership.put(draft))
            })
        },
        remove: |draft, at| Ok(draft.remove(Table::Subjects, &Membership::named(at.name)?.key())?),
        keeps_removals: false,
        tell: None,
    },
];

const ALIASES: &str = "entity-alias/id/";

fn entity<'a>(at: At<'a>, given: Given<'a>) -> Result<Prepared<'a>, Refusal> {
    let content::Entity { name, policies, metadata, disabled, created, merged } = given.read()?;
    let (id, policies) = (id_of(at.name)?, rules::policies(&policies)?);
    let merged = merged.iter().map(|id| id_of(id)).collect::<Result<_, _>>()?;
    let entity = Entity { id, name, policies, metadata, disabled, created, updated: created, merged };
    Ok(Prepared::new(move |draft| {
        let mut entity = Entity { updated: draft.now(), ..entity.clone() };
        entity.merged.extend(rows::entity(draft, id)?.into_iter().flat_map(|before| before.merged));
        entity.merged.sort_unstable();
        entity.merged.dedup();
        change::put_entity(draft, &entity)?;
        for merged in &entity.merged {
            draft.put(Table::Subjects, &rows::key(rows::MERGED, *merged), Columns::default(), &id.0)?;
        }
        Ok(())
    }))
}

/// Removes an entity and its aliases. If it was merged at the source, the aliases are imported again under the
/// surviving entity.
fn remove_entity(draft: &mut Draft<'_>, at: At<'_>) -> Result<(), Refusal> {
    let id = id_of(at.name)?;
    for alias in rows::belongings(draft, id)?.aliases {
        Ledger::forget(draft, at.source, &format!("{}{ALIASES}{}", at.mount.path, alias.to_uuid()))?;
    }
    change::remove_entity(draft, id)
}

fn alias<'a>(at: At<'a>, given: Given<'a>) -> Result<Prepared<'a>, Refusal> {
    let given: content::Alias = given.read()?;
    let (id, entity) = (id_of(at.name)?, id_of(&given.owner)?);
    Ok(Prepared::new(move |draft| {
        let (owner, place) = (rows::entity(draft, entity)?, place(draft, at, &given)?);
        let double = rows::alias_at(draft, &place)?.filter(|other| other.id != id);
        let double =
            double.map(|double| made_by_a_login(draft, &double, &place).map(|made| (double, made))).transpose()?;
        let owner = owner.ok_or(waits("its entity has not been imported"))?;
        if let Some((double, made)) = double {
            change::remove_alias(draft, &double)?;
            if made.id != owner.id {
                change::merge_entities(draft, owner, &[made], &[])?;
            }
        }
        let alias = Alias {
            id,
            entity,
            place,
            custom_metadata: given.custom_metadata.clone(),
            metadata: given.metadata.clone(),
            created: given.created,
            updated: draft.now(),
            merged_from: Vec::new(),
        };
        change::put_alias(draft, &alias)
    }))
}

/// Returns the local entity that a login created for this alias, or an error if it has been modified.
///
/// A client whose first login happened on both servers has two entities. The local one is merged into the source's,
/// provided that nothing was added to it.
fn made_by_a_login(draft: &mut Draft<'_>, alias: &Alias, place: &Place) -> Result<Entity, Refusal> {
    let entity = rows::entity(draft, alias.entity)?.ok_or_else(|| Refusal::internal("an alias has no entity"))?;
    let is_bare = entity.policies.is_empty() && entity.metadata.is_empty() && alias.custom_metadata.is_empty();
    let is_alone = rows::belongings(draft, entity.id)?.aliases.len() == 1;
    if entity.name.starts_with("entity_") && is_bare && is_alone && !entity.disabled && alias.place == *place {
        return Ok(entity);
    }
    Err(Refusal::malformed(format!(
        "`{}` at {} belongs to the entity `{}` here: delete that alias, and open the snapshot again",
        place.name, place.accessor, entity.name
    )))
}

fn group<'a>(at: At<'a>, given: Given<'a>) -> Result<Prepared<'a>, Refusal> {
    let content::Group { name, external, policies, metadata, alias, created } = given.read()?;
    let (id, policies) = (id_of(at.name)?, rules::policies(&policies)?);
    let kind = if external { GroupKind::External } else { GroupKind::Internal };
    let group = Group { id, name, kind, policies, metadata, alias: None, created, updated: created };
    Ok(Prepared::new(move |draft| {
        let alias = match &alias {
            None => None,
            Some((id, given)) => {
                let (id, place, created) = (id_of(id)?, place(draft, at, given)?, given.created);
                Some(GroupAlias { id, place, created, updated: created })
            }
        };
        change::put_group(draft, &Group { alias, updated: draft.now(), ..group.clone() })
    }))
}

fn place(draft: &mut Draft<'_>, at: At<'_>, alias: &content::Alias) -> Result<Place, Refusal> {
    let mount = mount_of(draft, at, &alias.mount)?.filter(|mount| mount.is_auth());
    Ok(Place::at(&mount.ok_or(waits("the auth method of the alias has not been imported"))?, &alias.name))
}

/// Membership of an entity or a group in a group.
#[derive(Clone, Copy)]
struct Membership {
    of: Id,
    group: Id,
    member: Id,
}

impl Membership {
    /// Parses `<group>/entity/<id>` or `<group>/group/<id>`.
    fn named(name: &str) -> Result<Self, Refusal> {
        let (of, (group, member)) = match (name.split_once("/entity/"), name.split_once("/group/")) {
            (Some(ids), _) => (rows::ENTITY_MEMBERS, ids),
            (_, Some(ids)) => (rows::GROUP_MEMBERS, ids),
            _ => return Err(unknown_form()),
        };
        Ok(Self { of, group: id_of(group)?, member: id_of(member)? })
    }

    fn key(self) -> Vec<u8> {
        rows::member_key(self.of, self.group, self.member)
    }

    fn put(self, draft: &mut Draft<'_>) -> Result<(), Refusal> {
        let Self { of, group, member } = self;
        rows::group(draft, group)?.ok_or(waits("the group has not been imported"))?;
        if of == rows::ENTITY_MEMBERS {
            rows::entity(draft, member)?.ok_or(waits("the member has not been imported"))?;
        } else {
            rows::group(draft, member)?.ok_or(waits("the member has not been imported"))?;
            if above::closes_circle(group, &[member], |of| Ok::<_, Refusal>(rows::belongings(draft, of)?.groups))? {
                return Err(Refusal::malformed("a group cannot be in itself, nor in a group that it contains"));
            }
        }
        change::put_member(draft, of, group, member)
    }
}
