//! Imports entities, aliases and groups from Vault. IDs are preserved, since tokens, templates and metadata refer to
//! them.

use keyward_api::import::content;
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::records::{Alias, AliasName, Entity, Group, GroupAlias, GroupKind, History};
use keyward_core::identity::subjects::{ancestors, change, rows, validation};
use keyward_core::pipeline::import::{
    ImportInput, ImportTarget, Importer, Prepared, missing_dependency, mount_of, parse_id, state_of, unknown_format,
};
use keyward_core::tables::ledger::Ledger;
use keyward_model::{Id, SecretBytes, Table, Timestamp};
use keyward_state::{Columns, Draft};

/// Each membership is a separate item, so that adding one at the source and removing another here do not conflict.
pub(super) const IMPORTERS: &[Importer] = &[
    crate::mfa::import::METHOD,
    crate::mfa::import::KEY,
    crate::mfa::import::ENFORCEMENT,
    super::oidc::import::ISSUER,
    super::oidc::import::KEY,
    super::oidc::import::ROLE,
    Importer {
        prefix: "entity/id/",
        object: "imported entities",
        read_state: |draft, at| {
            let found = rows::entity(draft, parse_id(at.name)?)?;
            let state = |mut entity: Entity| {
                // The ledgers of earlier releases have no such mark.
                entity.history.is_added = None;
                state_of(&Entity { updated: Timestamp(0), merged: Vec::new(), ..entity })
            };
            found.map(state).transpose()
        },
        prepare: entity,
        remove: remove_entity,
        keeps_removals: false,
        audit: None,
    },
    Importer {
        prefix: ALIASES,
        object: "imported aliases",
        read_state: |draft, at| {
            let found = rows::alias(draft, parse_id(at.name)?)?;
            found.map(|alias| state_of(&(alias.entity, alias.place, alias.custom_metadata))).transpose()
        },
        prepare: alias,
        remove: |draft, at| {
            rows::alias(draft, parse_id(at.name)?)?.map_or(Ok(()), |found| change::remove_alias(draft, &found))
        },
        keeps_removals: false,
        audit: None,
    },
    Importer {
        prefix: "group/id/",
        object: "imported groups",
        read_state: |draft, at| {
            let found = rows::group(draft, parse_id(at.name)?)?;
            found.map(|group| state_of(&Group { updated: Timestamp(0), ..group })).transpose()
        },
        prepare: group,
        remove: |draft, at| change::remove_group(draft, parse_id(at.name)?),
        keeps_removals: false,
        audit: None,
    },
    Importer {
        prefix: "group-member/",
        object: "imported members of groups",
        read_state: |draft, at| Ok(draft.get(Table::Subjects, &Membership::parse(at.name)?.key())?.map(|row| row.body)),
        prepare: |at, _| {
            let membership = Membership::parse(at.name)?;
            Ok(Prepared {
                state: Some(SecretBytes::new(Vec::new())),
                ..Prepared::new(move |draft| membership.put(draft))
            })
        },
        remove: |draft, at| Ok(draft.remove(Table::Subjects, &Membership::parse(at.name)?.key())?),
        keeps_removals: false,
        audit: None,
    },
];

const ALIASES: &str = "entity-alias/id/";

fn entity<'a>(at: ImportTarget<'a>, given: ImportInput<'a>) -> Result<Prepared<'a>, Refusal> {
    let content::Entity { name, policies, metadata, disabled, created, merged } = given.parse()?;
    let id = parse_id(at.name)?;
    let policies = validation::policies(&policies)?;
    let merged = merged.iter().map(|id| parse_id(id)).collect::<Result<_, _>>()?;
    let entity = Entity {
        id,
        name,
        policies,
        metadata,
        disabled,
        created,
        updated: created,
        merged,
        history: History { is_added: Some(false), ..History::default() },
    };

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
fn remove_entity(draft: &mut Draft<'_>, at: ImportTarget<'_>) -> Result<(), Refusal> {
    let id = parse_id(at.name)?;
    for alias in rows::relations(draft, id)?.aliases {
        Ledger::forget(draft, at.source, &format!("{}{ALIASES}{}", at.mount.path, alias.to_uuid()))?;
    }
    change::remove_entity(draft, id)
}

fn alias<'a>(at: ImportTarget<'a>, given: ImportInput<'a>) -> Result<Prepared<'a>, Refusal> {
    let given: content::Alias = given.parse()?;
    let id = parse_id(at.name)?;
    let entity = parse_id(&given.owner)?;

    Ok(Prepared::new(move |draft| {
        let owner = rows::entity(draft, entity)?;
        let location = alias_name_for(draft, at, &given)?;
        let duplicate = rows::alias_at(draft, &location)?.filter(|other| other.id != id);
        let duplicate = duplicate
            .map(|duplicate| {
                auto_created_entity(draft, &duplicate, &location).map(|auto_created| (duplicate, auto_created))
            })
            .transpose()?;

        let owner = owner.ok_or(missing_dependency("its entity has not been imported"))?;
        if let Some((duplicate, auto_created)) = duplicate {
            change::remove_alias(draft, &duplicate)?;
            if auto_created.id != owner.id {
                let sources = [auto_created];
                crate::mfa::merge(draft, owner.id, &sources, true)?;
                change::merge_entities(draft, owner, &sources, &[])?;
            }
        }

        let alias = Alias {
            id,
            custom_metadata: given.custom_metadata.clone(),
            metadata: given.metadata.clone(),
            created: given.created,
            ..Alias::new(entity, location, draft.now(), draft.entropy())
        };
        change::put_alias(draft, &alias)
    }))
}

/// Returns the local entity that a login created for this alias, or an error if it has been modified.
///
/// A client whose first login happened on both servers has two entities. The local one is merged into the source's,
/// provided that nothing was added to it.
fn auto_created_entity(draft: &mut Draft<'_>, alias: &Alias, location: &AliasName) -> Result<Entity, Refusal> {
    let entity = rows::entity(draft, alias.entity)?.ok_or_else(|| Refusal::internal("an alias has no entity"))?;
    let is_bare = entity.policies.is_empty() && entity.metadata.is_empty() && alias.custom_metadata.is_empty();
    let is_alone = rows::relations(draft, entity.id)?.aliases.len() == 1;
    if entity.name.starts_with("entity_") && is_bare && is_alone && !entity.disabled && alias.place == *location {
        return Ok(entity);
    }
    Err(Refusal::malformed(format!(
        "`{}` at {} belongs to the entity `{}` here: delete that alias, and open the snapshot again",
        location.name, location.accessor, entity.name
    )))
}

fn group<'a>(at: ImportTarget<'a>, given: ImportInput<'a>) -> Result<Prepared<'a>, Refusal> {
    let content::Group { name, external, policies, metadata, alias, created } = given.parse()?;
    let id = parse_id(at.name)?;
    let policies = validation::policies(&policies)?;
    let kind = if external { GroupKind::External } else { GroupKind::Internal };
    let group = Group { id, name, kind, policies, metadata, alias: None, created, updated: created };

    Ok(Prepared::new(move |draft| {
        let alias = match &alias {
            None => None,
            Some((id, given)) => {
                let id = parse_id(id)?;
                let location = alias_name_for(draft, at, given)?;
                let created = given.created;
                Some(GroupAlias { id, place: location, created, updated: created })
            }
        };
        change::put_group(draft, &Group { alias, updated: draft.now(), ..group.clone() })
    }))
}

fn alias_name_for(draft: &mut Draft<'_>, at: ImportTarget<'_>, alias: &content::Alias) -> Result<AliasName, Refusal> {
    let mount = mount_of(draft, at, &alias.mount)?.filter(|mount| mount.is_auth());
    Ok(AliasName::at(
        &mount.ok_or(missing_dependency("the auth method of the alias has not been imported"))?,
        &alias.name,
    ))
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
    fn parse(name: &str) -> Result<Self, Refusal> {
        let (of, (group, member)) = match (name.split_once("/entity/"), name.split_once("/group/")) {
            (Some(ids), _) => (rows::ENTITY_MEMBERS, ids),
            (_, Some(ids)) => (rows::GROUP_MEMBERS, ids),
            _ => return Err(unknown_format()),
        };
        Ok(Self { of, group: parse_id(group)?, member: parse_id(member)? })
    }

    fn key(self) -> Vec<u8> {
        rows::member_key(self.of, self.group, self.member)
    }

    fn put(self, draft: &mut Draft<'_>) -> Result<(), Refusal> {
        let Self { of, group, member } = self;
        rows::group(draft, group)?.ok_or(missing_dependency("the group has not been imported"))?;
        if of == rows::ENTITY_MEMBERS {
            rows::entity(draft, member)?.ok_or(missing_dependency("the member has not been imported"))?;
        } else {
            rows::group(draft, member)?.ok_or(missing_dependency("the member has not been imported"))?;
            if ancestors::creates_cycle(group, &[member], |of| Ok::<_, Refusal>(rows::relations(draft, of)?.groups))? {
                return Err(Refusal::malformed("a group cannot be in itself, nor in a group that it contains"));
            }
        }
        change::put_member(draft, of, group, member)
    }
}
