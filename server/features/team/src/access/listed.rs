//! The entries of a team file: compares each with the stored one, and writes all differences as one version of the rules.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use keyward_api::offline::{age, for_age, parse_age};
use keyward_api::team::{Level, for_purposes};
use keyward_cedar::{Compiled, Document, Language};
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::summary::{Parties, Sentence};
use keyward_core::pipeline::team::TEAM_FILE;
use keyward_core::rows::Applied;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::{self, Mount, MountTable};
use keyward_core::tables::rules::active::{ActiveRules, LoadedDocument};
use keyward_core::tables::rules::change::{self, Edit};
use keyward_core::tables::rules::compiler::Compiler;
use keyward_core::tables::rules::rows::{self, DocumentEntry, Text, TextLocation};
use keyward_model::{Id, Timestamp};
use keyward_notifications::{Notification, enqueue};
use keyward_policy::{AclRequest, Operation};
use keyward_state::Draft;
use tokio::task::coop::consume_budget;

use super::rule::{self, Rule, Terms};
use super::target::{self, Target};
pub(crate) use super::target::{KnownResources, list_folders_of};
use super::{RULES_PATH, offline, purposes, require_read, until, version};
use crate::steps::{Steps, denied};

/// An entry that is in force.
pub(crate) struct StoredEntry {
    pub(crate) holder: Id,
    pub(crate) level: Level,
    pub(crate) path: String,
    pub(crate) terms: Terms,
    pub(crate) is_borrowed: bool,
    document: String,
    rule: Rule,
}

/// An entry as a file states it.
pub(crate) struct ListedEntry {
    pub(crate) level: Level,
    pub(crate) path: String,
    pub(crate) terms: Terms,
}

/// The change of one holder's entry for one level and path.
pub(crate) struct EntryEdit {
    pub(crate) holder: Id,
    pub(crate) level: Level,
    pub(crate) path: String,
    pub(crate) before: Option<Terms>,
    pub(crate) after: Option<Terms>,
    /// The mount, if the change gives more access there.
    pub(crate) widens: Option<Arc<Mount>>,
    removed: Vec<String>,
    written: Option<(String, Rule)>,
}

/// The compiled edits of a plan.
pub(crate) struct NextVersion {
    /// Whether it needs the larger quorum of a draft.
    pub(crate) is_sensitive: bool,
    base: Arc<ActiveRules>,
    edits: BTreeMap<String, Edit>,
}

/// A document to compile. One that only narrows keeps its mounts' schemes, since a new one could name other secrets.
struct Source {
    document: Document,
    kept_schemes: Option<BTreeMap<String, String>>,
}

/// The entries in force, and a note for each document that was edited into another rule. It checks no right.
pub(crate) async fn in_force(worker: &Worker) -> Result<(Vec<StoredEntry>, Vec<String>), Refusal> {
    let tables = worker.tables()?;
    let now = worker.app.barrier.effective_now();
    let mut entries = Vec::new();
    let mut notes = Vec::new();
    for name in tables.rules.documents.keys().filter(|name| rule::is_entry_name(name)) {
        consume_budget().await;
        let stored = Rule::stored(worker, &tables, name)?.and_then(|rule| Some((rule.parts()?, rule)));
        let Some(((holder, level, path), rule)) = stored else {
            notes.push(rule::edited(name));
            continue;
        };

        if rule.end() > now {
            let is_borrowed = rule.is_borrowed(worker, name)?;
            entries.push(StoredEntry {
                holder,
                level,
                path,
                terms: rule.terms(),
                is_borrowed,
                document: name.clone(),
                rule,
            });
        }
    }
    Ok((entries, notes))
}

/// Checks the rights with which the single commands activate a draft.
pub(crate) fn require_right(context: &Context<'_>) -> Result<(), Refusal> {
    require_read(context)?;
    let request = AclRequest { operation: Operation::Update, path: RULES_PATH, parameters: None, wrap_ttl: None };
    let rights = context.rights()?;
    let verdict = rights.decide(&request);
    if verdict.allowed && verdict.sudo { Ok(()) } else { Err(denied(RULES_PATH)) }
}

impl Terms {
    /// The words that follow a path, such as " for charge, until 2027-03-31".
    pub(crate) fn words(&self) -> String {
        let end = self.until.map(|end| format!(", until {}", until::text(end))).unwrap_or_default();
        format!("{}{}{end}", for_purposes(&self.purposes), for_age(self.offline_s.map(age).as_deref()))
    }
}

impl ListedEntry {
    /// Checks what can be told from the texts alone.
    pub(crate) fn parse(
        level: Level,
        path: &str,
        end: Option<&str>,
        purpose: Option<&str>,
        offline_age: Option<&str>,
    ) -> Result<Self, Refusal> {
        let terms = Terms {
            until: end.map(until::parse_fixed).transpose()?,
            purposes: purpose.map(|list| purposes::parse(list, level)).transpose()?.unwrap_or_default(),
            offline_s: offline_age.map(parse_age).transpose().map_err(Refusal::malformed)?.flatten(),
        };
        Ok(Self { level, path: target::normalise(path), terms })
    }

    pub(crate) fn has_ended(&self, now: Timestamp) -> bool {
        self.terms.until.is_some_and(|end| end <= now)
    }

    /// The edit that takes away what `stored` gives beyond this entry; `None` if there is nothing to take.
    pub(crate) fn narrowing(&self, stored: &[&StoredEntry]) -> Option<EntryEdit> {
        let (first, others) = stored.split_first()?;
        let Some(left) = first.rule.clone().on_terms(&self.terms).within(&first.rule) else {
            return EntryEdit::removal(stored);
        };
        if left.terms() == first.terms {
            return None;
        }

        Some(EntryEdit {
            after: Some(left.terms()),
            removed: others.iter().map(|other| other.document.clone()).collect(),
            written: Some((first.document.clone(), left)),
            ..EntryEdit::removal(stored)?
        })
    }

    /// The edit that replaces `stored` with this entry, after the checks of `allow`; `None` if they are the same.
    pub(crate) async fn edit(
        &self,
        steps: &Steps<'_>,
        holder: Id,
        stored: &[&StoredEntry],
        resources: &mut KnownResources,
    ) -> Result<Option<EntryEdit>, Refusal> {
        let context = steps.context;
        let worker = context.worker;
        let before = stored.first().map(|first| first.terms.clone());
        if before.as_ref() == Some(&self.terms) {
            return Ok(None);
        }

        // An entry can be narrowed also after its mount or role has gone.
        let narrowing = self.narrowing(stored).filter(|edit| edit.after.as_ref() == Some(&self.terms));
        let target = match Target::among(worker, &self.path, self.level, resources) {
            Err(_) if narrowing.is_some() => return Ok(narrowing),
            other => other?,
        };
        let rule = Rule::new(holder, &target, None).on_terms(&self.terms);
        let document = rule.document_name(context)?;
        self.check_terms(worker, &target, &rule, &document)?;
        if narrowing.is_some() {
            return Ok(narrowing);
        }

        if stored.is_empty() {
            target.check_listed_name(steps).await?;
        }
        let tables = worker.tables()?;
        if tables.rules.documents.contains_key(&document)
            && Rule::stored(worker, &tables, &document)?.is_none_or(|other| other.parts() != rule.parts())
        {
            return Err(Refusal::malformed(rule::edited(&document)));
        }

        Ok(Some(EntryEdit {
            holder,
            level: self.level,
            path: self.path.clone(),
            before,
            after: Some(self.terms.clone()),
            widens: Some(target.mount),
            removed: stored.iter().map(|other| other.document.clone()).filter(|other| *other != document).collect(),
            written: Some((document, rule)),
        }))
    }

    fn check_terms(&self, worker: &Worker, target: &Target, rule: &Rule, document: &str) -> Result<(), Refusal> {
        target.check_purposes(&self.terms.purposes)?;
        if self.terms.offline_s.is_some()
            && let Some(entry) = rule.entry(worker, None, document)?
        {
            offline::choose(entry.offline.as_deref(), &entry, target, &[], &mut Vec::new())?;
        }
        Ok(())
    }
}

impl EntryEdit {
    /// The removal of entries with the same holder, level and path; `None` if there are none.
    pub(crate) fn removal(stored: &[&StoredEntry]) -> Option<Self> {
        let first = stored.first()?;
        Some(Self {
            holder: first.holder,
            level: first.level,
            path: first.path.clone(),
            before: Some(first.terms.clone()),
            after: None,
            widens: None,
            removed: stored.iter().map(|entry| entry.document.clone()).collect(),
            written: None,
        })
    }
}

impl NextVersion {
    /// Compiles the edits, which were planned against the rules `base`, off the event loop. `None` if there are none.
    pub(crate) async fn compile(
        worker: &Worker,
        base: &Arc<ActiveRules>,
        planned: &[&EntryEdit],
    ) -> Result<Option<Self>, Refusal> {
        if planned.is_empty() {
            return Ok(None);
        }

        let mut edits = BTreeMap::new();
        let mut sources = Vec::new();
        for edit in planned {
            consume_budget().await;
            edits.extend(edit.removed.iter().map(|name| (name.clone(), Edit::Remove)));
            let Some((name, rule)) = &edit.written else { continue };
            let kept_schemes = match base.documents.get(name).filter(|_| edit.widens.is_none()) {
                Some(stored) => Some(rows::text(&mut Applied::of(worker)?, &stored.location)?.mounts),
                None => None,
            };
            let document = Document { name: name.clone(), language: Language::Json, text: rule.text()? };
            sources.push(Source { document, kept_schemes });
        }

        let next = Self { is_sensitive: false, base: Arc::clone(base), edits };
        let mounts = Arc::clone(&worker.tables()?.mounts);
        let permit = worker.app.state::<Compiler>().changes.acquire().await?;
        permit.run(move || next.with_documents(sources, &mounts)).await?.map(Some).map_err(Refusal::malformed)
    }

    fn with_documents(mut self, sources: Vec<Source>, mounts: &MountTable) -> Result<Self, String> {
        let version = self.base.version + 1;
        let mut compiled = BTreeMap::new();
        for Source { document, kept_schemes } in sources {
            let name = document.name.clone();
            let scheme_of = |mount: &str| match &kept_schemes {
                Some(kept) => kept.get(mount).cloned(),
                None => mounts.scheme_in_rules(mount),
            };
            let (text, rules) = Text::of(&self.base.tenant, document, version, &scheme_of)
                .map_err(|faults| faults.first().map(|fault| fault.text.clone()).unwrap_or_default())?;
            self.is_sensitive |= kept_schemes.is_none() && Compiled::is_sensitive_change(None, Some(&rules));

            let location = TextLocation { version, at: 0, sha256: change::hash(&text) };
            let loaded = LoadedDocument { location, language: Language::Json, rules: Some(Arc::new(rules)) };
            self.edits.insert(name.clone(), Edit::Write(text.clone()));
            compiled.insert(name, (text, loaded));
        }

        // Otherwise this node would compile them again, on an event loop.
        self.base.offer(compiled);
        Ok(self)
    }

    /// Writes the edits, and describes them in the audit record. Their holders must be in the draft.
    pub(crate) fn write(
        &self,
        context: &Context<'_>,
        draft: &mut Draft<'_>,
        planned: &[&EntryEdit],
    ) -> Result<(), Refusal> {
        self.check_unchanged(draft, planned)?;
        let name = version::write(context, draft, &self.edits, TEAM_FILE, "a team file was applied".to_owned())?;

        let sentences = sentences(context.worker, draft, planned)?;
        context.audit().borrow_mut().sentences.extend(sentences);

        let notification = Notification::new("policy.activated", "The rules were changed")
            .field("version", name)
            .field("by", &context.session()?.token.display_name)
            .field("summary", format!("a team file changed entries ({})", planned.len()));
        enqueue(draft, &notification)
    }

    /// Borrowing and drafts do not wait for a plan, and a rule must not apply to another mount of the same name.
    fn check_unchanged(&self, draft: &mut Draft<'_>, planned: &[&EntryEdit]) -> Result<(), Refusal> {
        let widened: HashMap<_, _> = planned.iter().filter_map(|it| it.widens.as_ref()).map(|it| (it.id, it)).collect();
        for mount in widened.values() {
            mounts::ensure_unchanged(draft, mount)?;
        }

        if rows::head(draft)?.version == self.base.version {
            return Ok(());
        }
        for name in self.edits.keys() {
            let key = rows::key_of_document(draft.keyring(), name);
            let place = rows::records::<DocumentEntry>().get(draft, &key)?.map(|entry| entry.place);
            if place.as_ref() != self.base.documents.get(name).map(|document| &document.location) {
                let text = "an entry was changed meanwhile, so nothing was applied: try again";
                return Err(Refusal::explained(Problem::POLICY_VERSION_CONFLICT, text));
            }
        }
        Ok(())
    }
}

fn sentences(worker: &Worker, draft: &mut Draft<'_>, planned: &[&EntryEdit]) -> Result<Vec<Sentence>, Refusal> {
    let mut parties = Parties::new(worker, draft);
    let mut holders = HashMap::new();
    let mut sentences = Vec::new();
    for edit in planned {
        let holder = match holders.remove(&edit.holder) {
            Some(known) => known,
            None => parties.holder(edit.holder)?,
        };

        // An entry that is replaced must not read as lost in the end.
        for (verb, terms) in [("take from", &edit.before), ("give", &edit.after)] {
            let Some(terms) = terms else { continue };
            let text = format!("{verb} {holder} access to {}{}: {}", edit.path, terms.words(), edit.level.name());
            sentences.push(Sentence::of_paths(text, vec![edit.path.clone()]));
        }
        holders.insert(edit.holder, holder);
    }
    Ok(sentences)
}
