//! Imports TOTP methods, keys and login enforcements from Vault. Ids stay, since clients name a method by its id.

use keyward_core::error::Refusal;
use keyward_core::identity::subjects::rows;
use keyward_core::pipeline::import::{
    ImportInput, ImportTarget, Importer, Prepared, conflict, missing_dependency, parse_id, state_of, unknown_format,
};
use keyward_core::tables::ledger::{self, Ledger};
use keyward_model::Id;
use keyward_state::Draft;

use super::config::{Config, Enforcement, Method};
use super::enforcements::check_count;
use super::factors::{Factor, Factors};
use super::methods::{self, METHODS_MAX};
use super::totp::Key;
use crate::text::credential;

const METHODS: &str = "mfa/method/totp/";

/// A method, from the parameters of a write. Its state lacks the name, which a successor may take.
pub(crate) const METHOD: Importer = Importer {
    prefix: METHODS,
    object: "imported second factors",
    read_state: |draft, at| {
        let found = Config::get(draft)?.method(parse_id(at.name)?).cloned();
        found.map(|method| state_of(&Method { name: String::new(), ..method })).transpose()
    },
    prepare: method,
    remove: remove_method,
    keeps_removals: false,
    audit: None,
};

/// A key, named `<entity>/<method>`.
pub(crate) const KEY: Importer = Importer {
    prefix: "mfa/key/",
    read_state: |draft, at| {
        let (entity, method) = ids(at)?;
        let config = Config::get(draft)?;
        let found = Factors::get(draft, &config, entity)?.active.into_iter().find(|factor| factor.method == method);
        found.map(|factor| state_of(&factor.key.lasting())).transpose()
    },
    prepare: key,
    remove: |draft, at| {
        let (entity, method) = ids(at)?;
        let config = Config::get(draft)?;
        Factors::get(draft, &config, entity)?.retained(|other| other != method).put(draft, entity)
    },
    ..METHOD
};

/// An enforcement, from the parameters of a write and its `id`.
pub(crate) const ENFORCEMENT: Importer = Importer {
    prefix: "mfa/login-enforcement/",
    read_state: |draft, at| Config::get(draft)?.enforcements.get(at.name).map(state_of).transpose(),
    prepare: enforcement,
    remove: |draft, at| {
        let mut config = Config::get(draft)?;
        config.enforcements.remove(at.name);
        config.put(draft)
    },
    ..METHOD
};

fn method<'a>(at: ImportTarget<'a>, given: ImportInput<'a>) -> Result<Prepared<'a>, Refusal> {
    let method = Method { id: parse_id(at.name)?, ..methods::parse(&given.params(&[])?.0)? };
    Ok(Prepared::new(move |draft| {
        let mut config = Config::get(draft)?;
        config.methods.retain(|other| other.id != method.id);
        if let Some(other) = config.methods.iter_mut().find(|other| !other.name.is_empty() && other.name == method.name)
        {
            let item = format!("{}{METHODS}{}", at.mount.path, other.id.to_uuid());
            let key = Ledger { source: at.source, mount: Id::ZERO }.key(draft.keyring(), &item);
            if ledger::get(draft, &key)?.is_none() {
                return Err(conflict(format!(
                    "{item} has the name `{}` here: give it another method_name",
                    other.name
                )));
            }
            // The source has renamed or removed it, which this import applies later.
            other.name.clear();
        }

        if config.methods.len() >= METHODS_MAX {
            return Err(Refusal::malformed(format!("there are {METHODS_MAX} MFA methods: delete one first")));
        }
        config.methods.push(method.clone());
        config.put(draft)
    }))
}

fn remove_method(draft: &mut Draft<'_>, at: ImportTarget<'_>) -> Result<(), Refusal> {
    let id = parse_id(at.name)?;
    let mut config = Config::get(draft)?;
    if let Some((name, _)) = config.enforcements.iter().find(|(_, enforcement)| enforcement.methods.contains(&id)) {
        return Err(conflict(format!("the login enforcement {name:?} uses it here")));
    }
    config.methods.retain(|method| method.id != id);
    config.put(draft)
}

fn key<'a>(at: ImportTarget<'a>, given: ImportInput<'a>) -> Result<Prepared<'a>, Refusal> {
    let (entity, method) = ids(at)?;
    let (params, _) = given.params(&[])?;
    let key = Key::imported(methods::parameters(&params)?, credential(&params, "key")?.expose());
    let key =
        key.ok_or(Refusal::malformed("the snapshot has no valid key: destroy it in Vault, and generate a new one"))?;

    Ok(Prepared::new(move |draft| {
        let config = Config::get(draft)?;
        config.method(method).ok_or(missing_dependency("its method has not been imported"))?;
        rows::entity(draft, entity)?.ok_or(missing_dependency("its entity has not been imported"))?;
        let mut factors = Factors::get(draft, &config, entity)?;
        factors.activate(Factor { method, key: key.clone(), created: draft.now() })?;
        factors.put(draft, entity)
    }))
}

fn enforcement<'a>(at: ImportTarget<'a>, given: ImportInput<'a>) -> Result<Prepared<'a>, Refusal> {
    let (params, _) = given.params(&[])?;
    let texts = |name: &str| params.strings(name).map(Option::unwrap_or_default);
    let ids = |name: &str| -> Result<Vec<Id>, Refusal> { texts(name)?.iter().map(|id| parse_id(id)).collect() };
    let enforcement = Enforcement {
        id: parse_id(&params.text("id")?)?,
        methods: Some(ids("mfa_method_ids")?).filter(|ids| !ids.is_empty()).ok_or_else(unknown_format)?,
        accessors: texts("auth_method_accessors")?,
        kinds: texts("auth_method_types")?,
        groups: ids("identity_group_ids")?,
        entities: ids("identity_entity_ids")?,
        spares_machines: false,
    };

    Ok(Prepared::new(move |draft| {
        let mut config = Config::get(draft)?;
        if enforcement.methods.iter().any(|id| config.method(*id).is_none()) {
            return Err(missing_dependency("its method has not been imported"));
        }
        config.enforcements.insert(at.name.to_owned(), enforcement.clone());
        check_count(config.enforcements.len())?;
        config.put(draft)
    }))
}

/// The entity and the method of a key.
fn ids(at: ImportTarget<'_>) -> Result<(Id, Id), Refusal> {
    let (entity, method) = at.name.split_once('/').ok_or_else(unknown_format)?;
    Ok((parse_id(entity)?, parse_id(method)?))
}
