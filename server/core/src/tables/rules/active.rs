//! The active rules, compiled on this node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arc_swap::ArcSwap;
use keyward_cedar::{Compiled, Document, Fault, Home, Language, RuleSet, Site};
use keyward_state::tenant::Tenant;

use super::rows::{self, DOCUMENTS, Place, Seen, Standing, Text};
use crate::error::Refusal;

/// Most versions that are loaded incrementally. Beyond this, all documents are scanned.
const STEPS_MAX: u64 = 1000;

/// The documents of one version, and the rules in them.
#[derive(Debug)]
pub struct Active {
    /// The version; 0 before the first.
    pub version: u64,
    /// The compiled rules. `None` if a document is unreadable; everything is then denied, since it may forbid anything.
    pub set: Option<RuleSet>,
    /// By name.
    pub documents: BTreeMap<String, Loaded>,
    /// Distinguishes this version from one with the same number in a restored state.
    stamp: Option<rows::Version>,
    /// Documents that this node compiled for the next version, by name, each with its text.
    precompiled: ArcSwap<BTreeMap<String, (Text, Loaded)>>,
}

/// An active document.
#[derive(Clone, Debug)]
pub struct Loaded {
    /// The location of its text.
    pub place: Place,
    /// Its language.
    pub language: Language,
    /// Its rules; `None` if this release cannot read them.
    pub rules: Option<Arc<Compiled>>,
}

impl Active {
    /// Loads the active rules, reading only what changed since `before`.
    ///
    /// # Errors
    /// A row cannot be read.
    pub fn load(seen: &mut Seen<'_>, before: Option<&Arc<Self>>, strict: bool) -> Result<Arc<Self>, Refusal> {
        let version = rows::head(seen)?.version;
        let stamp = rows::version(seen, version)?;
        if let Some(same) = before.filter(|before| before.version == version && before.stamp == stamp) {
            return Ok(Arc::clone(same));
        }
        let documents = match before {
            Some(before) => match changed(seen, before, version)? {
                Some(names) => before.with(seen, &names)?,
                None => all(seen, &before.documents)?,
            },
            None => all(seen, &BTreeMap::new())?,
        };
        Ok(Arc::new(Self { version, set: set(&documents, strict), documents, stamp, precompiled: ArcSwap::default() }))
    }

    /// Returns the next version, with these documents replaced or removed.
    #[must_use]
    pub fn changed(&self, changes: BTreeMap<String, Option<Loaded>>, strict: bool) -> Self {
        let mut documents = self.documents.clone();
        for (name, loaded) in changes {
            match loaded {
                Some(loaded) => drop(documents.insert(name, loaded)),
                None => drop(documents.remove(&name)),
            }
        }
        Self {
            version: self.version + 1,
            set: set(&documents, strict),
            documents,
            stamp: None,
            precompiled: ArcSwap::default(),
        }
    }

    /// Offers compiled documents to the [`Active::load`] of the next version, which runs on an event loop.
    pub fn offer(&self, documents: BTreeMap<String, (Text, Loaded)>) {
        self.precompiled.store(Arc::new(documents));
    }

    /// Reads a document of a later version, and compiles it unless exactly this text was offered.
    fn read(&self, seen: &mut Seen<'_>, standing: Standing) -> Result<Loaded, Refusal> {
        let Standing { name, place } = standing;
        let text = rows::text(seen, &place)?;
        Ok(match self.precompiled.load().get(&name) {
            Some((offered, loaded)) if *offered == text && loaded.place.version == place.version => {
                Loaded { place, ..loaded.clone() }
            }
            _ => Loaded::compile(&text, place),
        })
    }

    /// Returns the documents, with those in `names` reloaded.
    fn with(&self, seen: &mut Seen<'_>, names: &BTreeSet<String>) -> Result<BTreeMap<String, Loaded>, Refusal> {
        let mut documents = self.documents.clone();
        for name in names {
            match rows::standing(seen, name)? {
                Some(standing) => drop(documents.insert(standing.name.clone(), self.read(seen, standing)?)),
                None => drop(documents.remove(name)),
            }
        }
        Ok(documents)
    }

    /// Whether the rules can neither deny nor permit anything.
    pub fn is_silent(&self) -> bool {
        self.set.as_ref().is_some_and(RuleSet::is_silent)
    }
}

fn set(documents: &BTreeMap<String, Loaded>, strict: bool) -> Option<RuleSet> {
    let rules: Option<Vec<_>> = documents.values().map(|document| document.rules.clone()).collect();
    rules.map(|rules| RuleSet::new(home(strict), &rules))
}

/// The tenant whose rules these are.
fn home(strict: bool) -> Home {
    Home { tenant: Tenant::DEFAULT.name().to_owned(), suspended: false, strict }
}

/// Returns the names of documents changed since `before`; `None` if that is unknown or a full scan is faster.
fn changed(seen: &mut Seen<'_>, before: &Active, now: u64) -> Result<Option<BTreeSet<String>>, Refusal> {
    let known = rows::version(seen, before.version)? == before.stamp;
    if !known || now < before.version || now - before.version > STEPS_MAX {
        return Ok(None);
    }
    let mut names = BTreeSet::new();
    for number in before.version + 1..=now {
        let Some(version) = rows::version(seen, number)? else { return Ok(None) };
        names.extend(version.changes.into_iter().map(|changed| changed.name));
    }
    Ok(Some(names))
}

/// Loads all active documents, reusing those in `known`.
fn all(seen: &mut Seen<'_>, known: &BTreeMap<String, Loaded>) -> Result<BTreeMap<String, Loaded>, Refusal> {
    let standing: Vec<Standing> = seen.below(&DOCUMENTS.0, None, usize::MAX)?;
    let mut documents = BTreeMap::new();
    for standing in standing {
        let name = standing.name.clone();
        let loaded = match known.get(&name).filter(|known| known.place == standing.place) {
            Some(known) => known.clone(),
            None => Loaded::compile(&rows::text(seen, &standing.place)?, standing.place),
        };
        documents.insert(name, loaded);
    }
    Ok(documents)
}

impl Loaded {
    /// Compiles a stored text. One that this release cannot read has no rules, and is logged.
    pub fn compile(text: &Text, place: Place) -> Self {
        let language = text.document.language;
        let rules = text.compile(place.version);
        if let Err(faults) = &rules {
            let why = faults.first().map(Fault::to_string).unwrap_or_default();
            tracing::error!(
                document = %text.document.name,
                error = %why,
                "a document of rules cannot be read by this release: no secret is served until it is changed or removed"
            );
        }
        Self { place, language, rules: rules.ok().map(Arc::new) }
    }
}

impl Text {
    /// Compiles a document and records the mount schemes that its short names resolve to. `scheme_of` returns a mount's
    /// scheme.
    ///
    /// # Errors
    /// All faults in the document.
    pub fn of(
        document: Document,
        revision: u64,
        scheme_of: &dyn Fn(&str) -> Option<String>,
    ) -> Result<(Self, Compiled), Vec<Fault>> {
        let asked = std::cell::RefCell::new(BTreeMap::new());
        let noting = |mount: &str| {
            let scheme = scheme_of(mount)?;
            asked.borrow_mut().insert(mount.to_owned(), scheme.clone());
            Some(scheme)
        };
        let site = Site { tenant: Tenant::DEFAULT.name(), revision, scheme_of: &noting };
        let compiled = Compiled::read(&document, &site)?;
        Ok((Self { document, mounts: asked.into_inner() }, compiled))
    }

    /// Compiles the text with the mount schemes recorded when it was written.
    fn compile(&self, revision: u64) -> Result<Compiled, Vec<Fault>> {
        let scheme_of = |mount: &str| self.mounts.get(mount).cloned();
        Compiled::read(&self.document, &Site { tenant: Tenant::DEFAULT.name(), revision, scheme_of: &scheme_of })
    }
}
