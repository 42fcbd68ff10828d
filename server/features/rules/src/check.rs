//! Validates a rule change before it is applied: compiles its documents and computes who gains or loses access.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keyward_api::outcome::{Accepted, Finding, HarmKind};
use keyward_api::policies::{self as api, Diagnostic, PolicyChange, Reading, Validation};
use keyward_api::routes::policies::VALIDATE_POLICIES;
use keyward_approvals::Settings;
use keyward_cedar::{Bindings, Compiled, Document, Expansion, Language, NamedResource, RuleDiagnostic, RuleSet};
use keyward_core::error::{Problem, Refusal};
use keyward_core::formats;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::request::input::invalid;
use keyward_core::rows::Applied;
use keyward_core::tables::mounts::MountTable;
use keyward_core::tables::rules::active::{ActiveRules, LoadedDocument};
use keyward_core::tables::rules::change::Edit;
use keyward_core::tables::rules::compiler::{CompilePermit, Compiler, Queue};
use keyward_core::tables::rules::drafts::ProposedChange;
use keyward_core::tables::rules::rows::{Text, TextLocation};
use keyward_core::tables::rules::schemes::{SchemeMismatch, find_mismatch};
use keyward_core::tables::rules::{CHANGE_BYTES_MAX, CHANGE_RULES_MAX, change, rows};
use keyward_wire::response::ApiResponse;
use serde_json::Value;

use super::effects::{self, Effects};
use super::review::{Content, cases, lints};
use super::{denials, principals, require_read, resources, version_name};

/// The result of checking a change.
pub(super) struct CheckedChange {
    /// The active rules at the time of the check.
    pub(super) base: Arc<ActiveRules>,
    /// The rules after the change; `None` if there are errors.
    pub(super) after: Option<Arc<ActiveRules>>,
    /// The edits to write.
    pub(super) edits: BTreeMap<String, Edit>,
    /// Access gained and lost; empty if there are errors.
    pub(super) effects: Effects,
    /// The documents that are written or restored, compiled.
    documents: BTreeMap<String, (Text, LoadedDocument)>,
    errors: Vec<Diagnostic>,
    warnings: Vec<Diagnostic>,
    readings: Vec<Reading>,
    /// Held as long as the compiled rules take up memory.
    pub(super) permit: Option<CompilePermit>,
}

/// Checks the `changes` of a request.
///
/// # Errors
/// It is not a list of documents.
pub(super) fn changes(given: Vec<PolicyChange>) -> Result<Vec<ProposedChange>, Refusal> {
    const MESSAGE: &str = "`changes` must be a list of objects with a `name`, and a `text` or `remove`: true; `language` is \"cedar\" or \
                       \"json\"";

    let read = |PolicyChange { name, language, text, remove }| match (text, remove) {
        (Some(text), None | Some(false)) => {
            let language = match language.as_deref() {
                Some("json") => Language::Json,
                None if text.trim_start().starts_with(['{', '[']) => Language::Json,
                Some("cedar") | None => Language::Cedar,
                Some(_) => return Err(invalid(MESSAGE)),
            };
            Ok(ProposedChange::Write(Document { name, language, text: keyward_cedar::with_line_feeds(&text) }))
        }
        (None, Some(true)) if language.is_none() => Ok(ProposedChange::Remove(name)),
        _ => Err(invalid(MESSAGE)),
    };

    let changes = given.into_iter().map(read).collect::<Result<Vec<_>, _>>()?;
    change::check(changes.iter().map(ProposedChange::name))?;
    Ok(changes)
}

/// `POST /v1/policies/validate`.
pub(super) async fn validate(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    require_read(context)?;
    let request = context.input(&VALIDATE_POLICIES)?;
    let changes = changes(request.changes)?;
    cases::check(&request.tests)?;

    let checked = CheckedChange::of(context, &context.worker.app.state::<Compiler>().validations, changes).await?;
    respond(&VALIDATE_POLICIES, &checked.report(context, &request.tests).await?)
}

impl CheckedChange {
    /// Checks a change to the active rules, after the requests already in `queue`.
    ///
    /// # Errors
    /// The queue is full, or a row cannot be read. Errors in the documents are reported in the result instead.
    pub(super) async fn of(
        context: &Context<'_>,
        queue: &Queue,
        changes: Vec<ProposedChange>,
    ) -> Result<Self, Refusal> {
        // Measured first, because the time and memory for compiling grow with the expansion.
        if let Some(error) = over_limit(&changes) {
            return Ok(Self { errors: vec![error], ..Self::new(&context.worker.tables()?.rules) });
        }

        // The active rules are read after the wait, in which another change may have been activated.
        let permit = queue.acquire().await?;
        let tables = context.worker.tables()?;
        let mut checked = Self::new(&tables.rules);
        let mounts = Arc::clone(&tables.mounts);

        let mut bound = Vec::new();
        for wanted in changes {
            bound.push((checked.bind(context, &wanted).await?, wanted));
        }

        let compile = move || {
            bound.into_iter().for_each(|(bindings, wanted)| checked.add(wanted, &mounts, bindings));
            let mut named = Vec::new();
            for (name, (_, document)) in &checked.documents {
                named.extend(document.rules.as_ref().map(|rules| (name.clone(), rules.named_resources())));
            }
            (checked, named)
        };
        let (mut checked, named) = permit.run(compile).await?;

        for (name, of_document) in &named {
            let found = resources::open_leases(context.worker, of_document)?;
            checked.warnings.extend(found.iter().map(|it| diagnostic(name, &it.diagnostic)));
        }
        for (name, (_, document)) in &checked.documents {
            let Some(rules) = &document.rules else { continue };
            let found = principals::unmatched(context.worker, rules).await?;
            checked.warnings.extend(found.iter().map(|it| diagnostic(name, it)));
        }
        for (name, of_document) in &named {
            checked.check_denials(context, name, of_document).await?;
        }

        // A node of the previous release cannot read such a rule, and would then deny every request.
        let permits_offline = |loaded: &LoadedDocument| loaded.rules.as_ref().is_some_and(|it| it.permits_offline());
        if tables.is_previous_format() && checked.documents.values().any(|(_, loaded)| permits_offline(loaded)) {
            return Err(formats::not_in_use());
        }

        checked.compare(context, permit).await
    }

    /// Refuses the mistakes by which a denial denies nothing. One that the active document has, too, is only a warning,
    /// so that a deleted group holds up no other edit.
    async fn check_denials(
        &mut self,
        context: &Context<'_>,
        name: &str,
        named: &BTreeSet<NamedResource>,
    ) -> Result<(), Refusal> {
        let Some(rules) = self.documents.get(name).and_then(|(_, loaded)| loaded.rules.clone()) else { return Ok(()) };
        let mistakes = denials::mistakes(context, &rules, named).await?;
        let active = self.base.documents.get(name).and_then(|loaded| loaded.rules.clone());
        let known = match active.filter(|_| !mistakes.is_empty()) {
            Some(active) => denials::mistakes(context, &active, &active.named_resources()).await?,
            None => Vec::new(),
        };

        for mistake in &mistakes {
            self.warnings.retain(|it| it.name.as_deref() != Some(name) || it.text != mistake.text);
            let is_known = known.iter().any(|known| known.text == mistake.text);
            let list = if is_known { &mut self.warnings } else { &mut self.errors };
            list.push(diagnostic(name, mistake));
        }
        Ok(())
    }

    /// Resolves the names in one document, and reports how they were read.
    async fn bind(&mut self, context: &Context<'_>, wanted: &ProposedChange) -> Result<Bindings, Refusal> {
        let ProposedChange::Write(document) = wanted else { return Ok(Bindings::new()) };
        let found = principals::bind(context.worker, document).await?;
        self.readings
            .extend(found.shown.iter().map(|(given, party)| Reading { given: given.clone(), read_as: party.clone() }));
        self.errors.extend(found.errors.iter().map(|text| about(&document.name, text)));
        Ok(found.bindings)
    }

    /// Checks a rollback from `base`. The limits on a change do not apply, so previously active rules can always be
    /// restored.
    ///
    /// # Errors
    /// A row cannot be read.
    pub(super) async fn rollback(
        context: &Context<'_>,
        permit: CompilePermit,
        base: &Arc<ActiveRules>,
        edits: BTreeMap<String, Edit>,
    ) -> Result<Self, Refusal> {
        let mut checked = Self::new(base);
        for (name, edit) in &edits {
            let Edit::Restore(text_location) = edit else { continue };
            let text = rows::text(&mut Applied::of(context.worker)?, text_location)?;
            let text_location = text_location.clone();
            let tenant = base.tenant;
            let compile = move || {
                let loaded = LoadedDocument::compile(&tenant, &text, text_location);
                (text, loaded)
            };
            checked.documents.insert(name.clone(), permit.run(compile).await?);
        }

        Self { edits, ..checked }.compare(context, permit).await
    }

    fn new(base: &Arc<ActiveRules>) -> Self {
        Self {
            base: Arc::clone(base),
            after: None,
            edits: BTreeMap::new(),
            effects: Effects::default(),
            documents: BTreeMap::new(),
            errors: Vec::new(),
            warnings: Vec::new(),
            readings: Vec::new(),
            permit: None,
        }
    }

    /// Compiles one document of the change.
    fn add(&mut self, wanted: ProposedChange, mounts: &MountTable, bindings: Bindings) {
        let document = match wanted {
            ProposedChange::Write(document) => document,
            ProposedChange::Remove(name) if self.base.documents.contains_key(&name) => {
                self.edits.insert(name, Edit::Remove);
                return;
            }
            ProposedChange::Remove(name) => {
                self.errors.push(about(&name, "there is no such document"));
                return;
            }
        };

        let name = document.name.clone();
        let language = document.language;
        let version = self.base.version + 1;

        if document.text.trim().is_empty() {
            let text = "the document is empty; to deactivate its rules, delete it";
            self.errors.push(Diagnostic { line: Some(1), column: Some(1), ..about(&name, text) });
            return;
        }

        match Text::bound(&self.base.tenant, document, version, &|name| mounts.scheme_in_rules(name), bindings) {
            Ok((text, rules)) => {
                if !self.check_satisfiable(&name, &rules) {
                    return;
                }

                self.warnings.extend(rules.warnings().iter().map(|warning| diagnostic(&name, warning)));
                self.warnings.extend(resources::warnings(mounts, &rules).iter().map(|it| diagnostic(&name, it)));
                for text in rules.resolved_resources().iter().filter_map(|it| resources::misreading(mounts, it)) {
                    self.warnings.push(about(&name, &text));
                }
                self.readings.extend(
                    rules
                        .resolved_resources()
                        .iter()
                        .map(|reading| Reading { given: reading.given.clone(), read_as: reading.read_as.clone() }),
                );

                let text_location = TextLocation { version, at: 0, sha256: change::hash(&text) };
                let loaded = LoadedDocument { location: text_location, language, rules: Some(Arc::new(rules)) };
                self.documents.insert(name.clone(), (text.clone(), loaded));
                self.edits.insert(name, Edit::Write(text));
            }
            Err(faults) => self.errors.extend(faults.iter().map(|fault| diagnostic(&name, fault))),
        }
    }

    /// Reports the parts that no request can meet, and returns whether the document is accepted. A fault that the active
    /// document has, too, is only a warning: an earlier release accepted the file, so it can be written again.
    fn check_satisfiable(&mut self, name: &str, rules: &Compiled) -> bool {
        let faults = rules.unsatisfiable();
        if faults.is_empty() {
            return true;
        }

        let active = self.base.documents.get(name).and_then(|document| document.rules.as_ref());
        let mut known = active.map(|rules| rules.unsatisfiable()).unwrap_or_default();
        let errors = self.errors.len();

        for fault in &faults {
            match known.iter().position(|known| known.text == fault.text) {
                Some(at) => {
                    known.swap_remove(at);
                    self.warnings.push(diagnostic(name, fault));
                }
                None => self.errors.push(diagnostic(name, fault)),
            }
        }

        self.errors.len() == errors
    }

    /// The rules after the change. Adds the errors that only show in the whole set.
    fn combine(&mut self, strict: bool) -> ActiveRules {
        let loaded = |name: &String| (name.clone(), self.documents.get(name).map(|(_, loaded)| loaded.clone()));
        let after = self.base.changed(self.edits.keys().map(loaded).collect(), strict);
        // With a document that it cannot read, a node rejects all requests for secrets.
        for name in after.documents.iter().filter(|(_, document)| document.rules.is_none()).map(|(name, _)| name) {
            self.errors.push(about(name, "this release cannot read the document: change or remove it"));
        }

        let rules: Vec<_> = after.documents.values().filter_map(|document| document.rules.clone()).collect();
        self.errors.extend(RuleSet::duplicate_ids(&rules).iter().map(|(name, fault)| diagnostic(name, fault)));
        after
    }

    async fn compare(mut self, context: &Context<'_>, permit: CompilePermit) -> Result<Self, Refusal> {
        let strict = context.worker.app.config.enforcement.strict;
        let (after, mut checked) = permit.run(move || (self.combine(strict), self)).await?;
        checked.permit = Some(permit);
        if !checked.errors.is_empty() {
            return Ok(checked);
        }

        let names: Vec<_> = checked.edits.keys().map(String::as_str).collect();
        let texts: Vec<_> = checked.documents.values().map(|(text, _)| text.document.text.as_str()).collect();
        let budget = context.worker.app.barrier.budget(effects::DURATION_MAX);
        let effects = effects::between(context, (&checked.base, &after), &names, &texts, &budget).await?;

        // Last, because a mount may have changed while this request was waiting.
        let tables = context.worker.tables()?;
        for (name, (text, _)) in &checked.documents {
            let found = find_mismatch(text, &|mount| tables.mounts.scheme_in_rules(mount));
            checked.errors.extend(found.map(|found| scheme_mismatch(name, &text.document.text, &found)));
        }
        if !checked.errors.is_empty() {
            return Ok(checked);
        }

        let name = names.first().map(|name| (*name).to_owned());
        checked.warnings.extend(effects.warning().map(|text| Diagnostic { name, text, ..Diagnostic::default() }));
        checked.effects = effects;
        checked.after = Some(Arc::new(after));
        Ok(checked)
    }

    /// The mounts that the short names in the documents were resolved to, with their schemes, and likewise the
    /// entities. An approval holds only for these.
    pub(super) fn mounts(&self) -> BTreeMap<String, String> {
        let mut all = BTreeMap::new();
        for (name, (text, _)) in &self.documents {
            all.extend(text.mounts.clone());
            all.extend(text.principals.iter().map(|(given, id)| (format!("{name} {given}"), id.to_uuid())));
        }
        all
    }

    /// Passes the compiled documents to the active rules, so that this node does not recompile them on activation.
    pub(super) fn offer_compiled(&self) {
        self.base.offer(self.documents.clone());
    }

    /// Checks that the change has no errors.
    ///
    /// # Errors
    /// The change is invalid.
    pub(super) fn require_valid(&self) -> Result<(), Refusal> {
        if !self.errors.is_empty() {
            let text = "`POST /v1/policies/validate` lists the errors and their positions";
            return Err(Refusal::explained(Problem::POLICY_INVALID, text));
        }
        Ok(())
    }

    /// Checks that the caller keeps her rights.
    ///
    /// # Errors
    /// She would lose one, and has not accepted that.
    pub(super) fn require_no_lockout(&self, accepted: &Accepted) -> Result<(), Refusal> {
        let finding = self.effects.loses_own.then(|| {
            Finding::new(HarmKind::LocksOut, "you would lose rights yourself")
                .remedy("see them in the change's `effects`, and add a rule that keeps them")
        });
        Refusal::unless_accepted_as(Problem::POLICY_NEEDS_FORCE, accepted, Vec::from_iter(finding))
    }

    /// The result of the validation, with the result of `tests` and the demands of a review.
    ///
    /// # Errors
    /// The node is sealed, or a row cannot be read.
    pub(super) async fn report(&self, context: &Context<'_>, tests: &[Value]) -> Result<Validation, Refusal> {
        let settings = Settings::of(context.worker)?;
        let failed_tests = cases::failures(context, self, tests).await?;
        let (needed, found) = if settings.is_on() {
            (Content::examine(context, self).await?.quorum(&settings), lints::of(context, self).await?)
        } else {
            (0, Vec::new())
        };

        Ok(Validation {
            valid: self.errors.is_empty(),
            errors: self.errors.clone(),
            warnings: self.warnings.clone(),
            readings: self.readings.clone(),
            effects: api::Effects { gains: self.effects.gains.clone(), loses: self.effects.loses.clone() },
            base_version: version_name(self.base.version),
            loses_own: self.effects.loses_own,
            approvals_needed: needed,
            lints: found.iter().map(|(name, lint)| diagnostic(name, lint)).collect(),
            failed_tests,
        })
    }
}

/// The error for a change that expands beyond a limit. Names the document at which the limit is exceeded.
fn over_limit(changes: &[ProposedChange]) -> Option<Diagnostic> {
    let mut total = Expansion::default();
    for wanted in changes {
        let ProposedChange::Write(document) = wanted else { continue };
        total = total.plus(Expansion::of(document));

        let limit = if total.rules > CHANGE_RULES_MAX {
            format!("{CHANGE_RULES_MAX} rules, one for each pair of principal and resource")
        } else if total.bytes > CHANGE_BYTES_MAX {
            format!("{CHANGE_BYTES_MAX} bytes, with conditions and obligations counted for each rule")
        } else {
            continue;
        };
        let text = format!("the change expands to more than {limit}: use groups or folders, or make several changes");
        return Some(about(&document.name, &text));
    }

    None
}

/// The error for a URI whose scheme does not match its mount's.
fn scheme_mismatch(name: &str, text: &str, found: &SchemeMismatch) -> Diagnostic {
    let SchemeMismatch { at, mount, named, expected: own } = found;
    let before = text.get(..at.unwrap_or_default()).unwrap_or_default();
    let line = before.matches('\n').count() + 1;
    let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;

    let text = format!("{named}://{mount}/ names no secrets: those of {mount}/ begin with {own}://{mount}/");
    Diagnostic { name: Some(name.into()), line: Some(line as u64), column: Some(column as u64), text }
}

/// An error or warning with its position in the document.
fn diagnostic(name: &str, fault: &RuleDiagnostic) -> Diagnostic {
    Diagnostic { line: Some(fault.line.into()), column: Some(fault.column.into()), ..about(name, &fault.text) }
}

/// An error or warning about a whole document.
fn about(name: &str, text: &str) -> Diagnostic {
    Diagnostic { name: Some(name.into()), text: text.into(), ..Diagnostic::default() }
}
