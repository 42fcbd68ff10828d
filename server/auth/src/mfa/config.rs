//! Methods and login enforcements. They share one row, which every login needs and each node caches.

use std::collections::BTreeMap;
use std::sync::Arc;

use keyward_core::error::Refusal;
use keyward_core::identity::subjects::identity::Identity;
use keyward_core::identity::subjects::records::Entity;
use keyward_core::identity::subjects::rows::{Rows, resolve_entity};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::names::KIND_KEY;
use keyward_core::rows::{Applied, encode};
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_model::{Entropy, Id, Table};
use keyward_state::{Columns, Draft};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::decode;
use super::totp::{Algorithm, Key, Parameters};

/// The key of the row, in [`Table::Tenants`].
const ROW: &[u8] = b"~mfa";
/// Most bytes of the row.
const CONFIG_BYTES_MAX: usize = 512 << 10;

/// All methods and login enforcements.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(super) struct Config {
    pub(super) methods: Vec<Method>,
    pub(super) enforcements: BTreeMap<String, Enforcement>,
}

/// A TOTP method.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Method {
    pub(super) id: Id,
    /// Unique, or empty.
    pub(super) name: String,
    pub(super) issuer: String,
    pub(super) parameters: Parameters,
    pub(super) key_size: usize,
    pub(super) qr_size: usize,
    /// Wrong codes in a row after which a person is locked.
    pub(super) max_validation_attempts: u32,
    /// Whether the first enrolment created it, and no operator has written it since.
    pub(super) is_built_in: bool,
}

/// Logins that match any of the four lists need a code of one of the methods.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Enforcement {
    pub(super) id: Id,
    pub(super) methods: Vec<Id>,
    pub(super) accessors: Vec<String>,
    pub(super) kinds: Vec<String>,
    pub(super) groups: Vec<Id>,
    pub(super) entities: Vec<Id>,
    /// Whether the machines in `groups` need no code.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) spares_machines: bool,
}

/// The configuration, with the generation of its table.
#[derive(Default)]
struct Cache(Mutex<Option<(u64, Arc<Config>)>>);

impl NodeState for Cache {
    fn on_seal(&self) {
        *self.0.lock() = None;
    }
}

/// The name of an enforcement that would apply if `entity`, or else a new one, logged in at `mount`.
pub(crate) fn enforcement_without_login(
    worker: &Worker,
    mount: &Mount,
    entity: Option<Id>,
) -> Result<Option<String>, Refusal> {
    let config = Config::get(&mut Applied::of(worker)?)?;
    if !config.may_apply(mount) {
        return Ok(None);
    }

    let mut view = Applied::of(worker)?;
    let found = match entity.map(|id| resolve_entity(&mut view, id)).transpose()?.flatten() {
        Some(entity) => config.enforced(&mut view, mount, &entity)?.into_iter().next(),
        None => config.enforcements.iter().find(|(_, enforcement)| enforcement.covers(mount)),
    };
    Ok(found.map(|(name, _)| name.clone()))
}

impl Config {
    /// Reads the applied state.
    pub(super) fn load(context: &Context<'_>) -> Result<Self, Refusal> {
        Self::get(&mut Applied::of(context.worker)?)
    }

    /// Reads a draft, or any other state.
    pub(super) fn get(rows: &mut impl Rows) -> Result<Self, Refusal> {
        Ok(decode(rows.row(Table::Tenants, ROW)?)?.unwrap_or_default())
    }

    /// Like [`Config::get`], without reading the row while its table is unchanged.
    pub(super) fn cached(context: &Context<'_>, draft: &mut Draft<'_>) -> Result<Arc<Self>, Refusal> {
        let app = &context.worker.app;
        let mut cache = app.state::<Cache>().0.lock();
        if let Some((_, config)) = cache.as_ref().filter(|(at, _)| draft.is_unchanged_since(Table::Tenants, *at)) {
            return Ok(Arc::clone(config));
        }

        // The draft may hold changes that are not committed yet, and those must not enter the cache.
        let generation = app.barrier.generations().of(Table::Tenants);
        let config = Arc::new(Self::get(draft)?);
        if draft.is_unchanged_since(Table::Tenants, generation) {
            *cache = Some((generation, Arc::clone(&config)));
        }
        Ok(config)
    }

    /// Writes the row, if it differs.
    pub(super) fn put(&self, draft: &mut Draft<'_>) -> Result<(), Refusal> {
        if *self == Self::get(draft)? {
            return Ok(());
        }

        let body = encode(self)?;
        if body.expose().len() > CONFIG_BYTES_MAX {
            let limit = CONFIG_BYTES_MAX >> 10;
            return Err(Refusal::malformed(format!(
                "the login enforcements would take more than {limit} KiB: name groups instead of entities"
            )));
        }

        Ok(draft.put(Table::Tenants, ROW, Columns::default(), body.expose())?)
    }

    pub(super) fn method(&self, id: Id) -> Option<&Method> {
        self.methods.iter().find(|method| method.id == id)
    }

    /// Finds a method by its id or name.
    pub(super) fn find(&self, text: &str) -> Option<&Method> {
        let by_name = || self.methods.iter().find(|method| !text.is_empty() && method.name == text);
        Id::from_uuid(text).and_then(|id| self.method(id)).or_else(by_name)
    }

    /// Like [`Config::find`], for a parameter that must name a method.
    pub(super) fn require(&self, text: &str) -> Result<&Method, Refusal> {
        self.find(text)
            .ok_or_else(|| Refusal::malformed(format!("configuration for method ID {text:?} does not exist")))
    }

    /// The enforcements that apply to a login of `entity` at `mount`, with their names.
    pub(super) fn enforced(
        &self,
        rows: &mut impl Rows,
        mount: &Mount,
        entity: &Entity,
    ) -> Result<Vec<(&String, &Enforcement)>, Refusal> {
        let mut groups = Vec::new();
        if self.enforcements.values().any(|enforcement| !enforcement.groups.is_empty()) {
            let identity = Identity::of(rows, entity.id)?;
            groups.extend(identity.subject.groups.iter().filter_map(|group| Id::from_uuid(&group.id)));
        }

        let is_machine = !mount.admits_people() || entity.metadata.get(KIND_KEY).is_some_and(|kind| kind == "machine");
        let applies = |enforcement: &Enforcement| {
            let is_spared = is_machine && enforcement.spares_machines;
            enforcement.covers(mount)
                || enforcement.entities.iter().any(|id| *id == entity.id || entity.merged.contains(id))
                || (!is_spared && enforcement.groups.iter().any(|id| groups.contains(id)))
        };
        Ok(self.enforcements.iter().filter(|(_, enforcement)| applies(enforcement)).collect())
    }

    /// Whether an enforcement applies to every login at `mount`.
    pub(super) fn covers(&self, mount: &Mount) -> bool {
        self.enforcements.values().any(|enforcement| enforcement.covers(mount))
    }

    /// Whether an enforcement can apply to a login at `mount`, whoever the caller is.
    pub(super) fn may_apply(&self, mount: &Mount) -> bool {
        let names_callers =
            |enforcement: &Enforcement| !enforcement.entities.is_empty() || !enforcement.groups.is_empty();
        self.enforcements.values().any(|enforcement| enforcement.covers(mount) || names_callers(enforcement))
    }
}

impl Enforcement {
    /// One that applies to nobody yet.
    pub(super) fn new(id: Id, methods: Vec<Id>) -> Self {
        Self {
            id,
            methods,
            accessors: Vec::new(),
            kinds: Vec::new(),
            groups: Vec::new(),
            entities: Vec::new(),
            spares_machines: true,
        }
    }

    /// Whether it applies to all logins that `other` applies to, and accepts no further method.
    pub(super) fn is_as_strict_as(&self, other: &Self) -> bool {
        fn has_all<T: PartialEq>(list: &[T], items: &[T]) -> bool {
            items.iter().all(|item| list.contains(item))
        }
        has_all(&other.methods, &self.methods)
            && has_all(&self.accessors, &other.accessors)
            && has_all(&self.kinds, &other.kinds)
            && has_all(&self.groups, &other.groups)
            && has_all(&self.entities, &other.entities)
    }

    /// Whether it applies to every login at `mount`.
    pub(super) fn covers(&self, mount: &Mount) -> bool {
        self.accessors.contains(&mount.accessor) || self.kinds.iter().any(|kind| *kind == *mount.kind)
    }
}

impl Method {
    /// The method for installations that have configured none. Its settings are also the defaults of the API.
    pub(super) fn built_in(id: Id) -> Self {
        Self {
            id,
            name: "totp".to_owned(),
            issuer: "Keyward".to_owned(),
            parameters: Parameters { algorithm: Algorithm::Sha1, digits: 6, period: 30, skew: 1 },
            key_size: 20,
            qr_size: 200,
            max_validation_attempts: 5,
            is_built_in: true,
        }
    }

    pub(super) fn generate_key(&self, entropy: &dyn Entropy) -> Key {
        Key::generate(self.parameters, self.key_size, entropy)
    }

    /// Its name, or its id if it has none.
    pub(super) fn label(&self) -> String {
        if self.name.is_empty() { self.id.to_uuid() } else { self.name.clone() }
    }
}
