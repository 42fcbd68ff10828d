//! The changes that would keep `keyward run` from starting a project, found by the steps that it takes itself.
//!
//! The steps get only what the caller may know, and a placeholder for every other value. Only a fault that the project
//! did not have before is a finding, so a project that cannot start can be repaired.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use keyward_api::outcome::{Finding, HarmKind};
use keyward_api::projects::ProjectLines;
use keyward_core::authorization::secret::{Authorization, Authorizer, Read, Reason, VersionSelector};
use keyward_core::error::{Problem, Refusal};
use keyward_dotenv::project::{ByName, Composition, FAULTS_MAX, Fault, Selection, Text, Variables};
use keyward_kv::keys::members;
use keyward_model::text::printable;
use keyward_wire::json::Raw;

use super::values::one;
use super::{Comparison, Members, State};
use crate::store::{ReadNames, SecretStore, canonical, rows};

/// The values that are examined for one start. Linux allows a program half of this.
const PROJECT_BYTES_MAX: usize = 4 << 20;

/// The projects of one request, with the secrets that they map.
pub struct Projects {
    all: Vec<Project>,
    /// The keys of each secret before the request.
    before: BTreeMap<String, ByName>,
    /// The keys that the request's changes lead to.
    after: RefCell<BTreeMap<String, ByName>>,
    /// The secrets that the caller may know, but that were not opened.
    unopened: BTreeMap<String, Obstacle>,
    warnings: RefCell<BTreeSet<String>>,
}

/// The reason why a secret was not opened.
#[derive(Clone, Copy)]
enum Obstacle {
    /// The earlier ones were too large.
    Size,
    /// Its store has not answered.
    Outage,
}

struct Project {
    lines: ProjectLines,
    composition: Composition,
}

/// One attempt to start a project.
struct Start {
    variables: Variables,
    faults: Vec<Fault>,
}

impl Projects {
    /// Opens the secrets as far as the caller may know them. It counts no read and issues no lease. `None` without
    /// projects.
    ///
    /// # Errors
    /// The caller's rights cannot be read.
    pub async fn load(caller: Authorizer<'_>, lines: &[ProjectLines]) -> Result<Option<Rc<Self>>, Refusal> {
        if lines.is_empty() {
            return Ok(None);
        }

        let all = lines.iter().map(Project::new).collect();
        let mut projects = Self {
            all,
            before: BTreeMap::new(),
            after: RefCell::default(),
            unopened: BTreeMap::new(),
            warnings: RefCell::default(),
        };
        let mut bytes = 0;
        for secret in lines.iter().flat_map(ProjectLines::secrets).collect::<BTreeSet<_>>() {
            let known = if bytes < PROJECT_BYTES_MAX {
                match Box::pin(known_keys(caller, secret)).await {
                    Err(refusal) if refusal.problem() == Problem::PROVIDER_UNAVAILABLE => {
                        projects.unopened.insert(secret.to_owned(), Obstacle::Outage);
                        None
                    }
                    known => known?,
                }
            } else {
                projects.unopened.insert(secret.to_owned(), Obstacle::Size);
                None
            };
            let keys = known.unwrap_or_else(|| projects.assumed_keys(secret));
            bytes += keys.iter().map(|(key, text)| key.len() + text.len()).sum::<usize>();
            projects.before.insert(secret.to_owned(), keys);
        }
        Ok(Some(Rc::new(projects)))
    }

    /// One sentence for each project that the changes so far concern, and that was too far from starting to be checked.
    pub fn warnings(&self) -> Vec<String> {
        self.warnings.borrow().iter().cloned().collect()
    }

    fn note_unchecked(&self, project: &Project, why: &str) {
        self.warnings.borrow_mut().insert(project.unchecked(why));
    }

    /// The keys of a secret that cannot be seen: those that are mapped by name, and those of a role's account.
    fn assumed_keys(&self, secret: &str) -> ByName {
        let mappings = self.all.iter().flat_map(|project| &project.lines.mappings);
        let named = mappings.filter(|it| it.secret.as_deref() == Some(secret)).filter_map(|it| it.key.as_deref());

        let is_role = secret.contains("/creds/") || secret.contains("/static-creds/");
        let of_role = ["username", "password"].into_iter().filter(|_| is_role);
        named.chain(of_role).map(|key| (key.to_owned(), placeholder())).collect()
    }
}

impl Project {
    fn new(lines: &ProjectLines) -> Self {
        let values = lines.values.iter().map(|(name, text)| (name.clone(), Text::new(text.expose().to_owned())));
        let composition =
            Composition { values: values.collect(), expands_secrets: lines.expand, literal: lines.literal.clone() };
        Self { lines: lines.clone(), composition }
    }

    /// Any name may be inherited, unless the project has set it in the `earlier` start. `None` if it is too large.
    fn start<'k>(&self, keys_of: &dyn Fn(&str) -> Option<&'k ByName>, earlier: Option<&Start>) -> Option<Start> {
        let mut variables = Variables::default();
        let mut faults = Vec::new();
        let bytes = Cell::new(0);
        for mapping in &self.lines.mappings {
            let keys = mapping.secret.as_deref().and_then(keys_of);
            let text = |key: &str| {
                let Some(keys) = keys else { return Some(placeholder()) };
                let text = keys.get(key)?;
                if mapping.file {
                    return Some(placeholder());
                }
                bytes.set(bytes.get() + text.len());
                Some(text.clone())
            };
            let selection = Selection {
                secret: mapping.secret.as_deref().unwrap_or_default(),
                name: &mapping.name,
                key: mapping.key.as_deref(),
                in_file: mapping.file,
                keeps_case: false,
                has_exact_names: mapping.exact_names,
                overridden: &mapping.except,
            };

            faults.extend(variables.add(selection, keys.into_iter().flat_map(ByName::keys), text).faults);
            if bytes.get() > PROJECT_BYTES_MAX {
                return None;
            }
        }

        let were_set = earlier.into_iter().flat_map(|start| start.variables.plain.keys());
        let gone: BTreeSet<_> = were_set
            .filter(|name| !variables.contains(name) && !self.composition.sets(name))
            .map(String::as_str)
            .collect();
        faults.extend(self.composition.apply(&mut variables, &|name| (!gone.contains(name)).then(placeholder)).faults);
        Some(Start { variables, faults })
    }

    fn place(&self) -> String {
        self.lines.environment.as_deref().map(|name| format!(" in {}", one(name))).unwrap_or_default()
    }

    fn unchecked(&self, why: &str) -> String {
        printable(&format!("could not check that `run` still starts{}, because {why}", self.place()))
    }

    /// The finding for a start that may work now, and whose fate is unknown.
    fn unknown(&self, obstacle: Obstacle) -> Finding {
        let (why, remedy) = match obstacle {
            Obstacle::Size => {
                ("the mapped secrets are over 4 MiB", "keep large values in secrets that it does not map")
            }
            Obstacle::Outage => ("the store of one of its secrets has not answered", "try again"),
        };
        Finding::new(HarmKind::Breaks, self.unchecked(why)).remedy(remedy)
    }

    fn too_large(&self) -> Finding {
        let text = format!("`keyward run` would not start{}, because its values would be over 4 MiB", self.place());
        Finding::new(HarmKind::Breaks, printable(&text)).remedy("map the large ones with `file:`")
    }

    /// The finding names no secret, so that all changes of a batch that share the blame give the same one.
    fn finding(&self, fault: &Fault) -> Finding {
        let place = self.place();
        let text = printable(&format!("`keyward run` would not start{place}, because {}", fault.problem()));
        let finding = Finding::new(HarmKind::Breaks, text).remedy(printable(&fault.remedy()));
        Finding { variable: fault.variable().map(str::to_owned), ..finding }
    }
}

impl Comparison<'_> {
    /// Adds the new faults of the caller's projects to the findings about references within this secret, and takes out
    /// those that the projects disprove.
    pub(super) fn in_projects(&self, mut findings: Vec<Finding>) -> Vec<Finding> {
        let Some(projects) = self.judge.projects.get() else { return findings };
        // To delete a secret is to mean that its programs do not start.
        if !projects.before.contains_key(&self.path) || self.after.served().is_none() {
            return findings;
        }

        let (old, new) = self.known_keys(projects);
        projects.after.borrow_mut().insert(self.path.clone(), new);
        let changed = projects.after.borrow();

        let mut starts = Vec::new();
        let mut of_projects = Vec::new();
        for project in projects.all.iter().filter(|project| project.lines.secrets().contains(self.path.as_str())) {
            let before =
                project.start(&|path| if path == self.path { Some(&old) } else { projects.before.get(path) }, None);
            // These two cannot start now, so a refusal would only hinder their repair.
            let Some(before) = before else {
                projects.note_unchecked(project, "its values are already too large");
                continue;
            };
            if before.faults.len() >= FAULTS_MAX {
                projects.note_unchecked(project, "it already has too many faults");
                continue;
            }

            let after = project.start(&|path| changed.get(path).or_else(|| projects.before.get(path)), Some(&before));
            let mut others = project.lines.secrets().into_iter().filter(|secret| *secret != self.path);
            if after.is_none() {
                of_projects.push(project.too_large());
            } else if let Some(obstacle) = others.find_map(|secret| projects.unopened.get(secret)) {
                of_projects.push(project.unknown(*obstacle));
            }
            starts.extend(after.map(|after| (project, before, after)));
        }

        let is_needless = |name: &str| {
            let does_without = |(project, _, after): &(&Project, Start, Start)| {
                project.lines.expand == Some(false) || after.variables.contains(name)
            };
            !starts.is_empty() && starts.iter().all(does_without)
        };
        findings.retain(|finding| !finding.variable.as_deref().is_some_and(is_needless));

        let named: BTreeSet<_> = findings.iter().filter_map(|finding| finding.variable.clone()).collect();
        for (project, before, after) in &starts {
            let is_told = |fault: &Fault| {
                matches!(fault, Fault::Expansion(_)) && fault.variable().is_some_and(|name| named.contains(name))
            };
            let faults = after.faults.iter().filter(|fault| !before.faults.contains(fault) && !is_told(fault));
            for finding in faults.take(FAULTS_MAX).map(|fault| project.finding(fault)) {
                if !findings.contains(&finding) {
                    findings.push(finding);
                }
            }
        }
        findings.extend(of_projects);
        findings
    }

    /// The keys before and after the change, as far as the caller may know them. She knows the values that she sends.
    fn known_keys(&self, projects: &Projects) -> (ByName, ByName) {
        let sent = self.sent();
        if self.may_list {
            let old = texts(&self.old, |_| self.may_read);
            return (old, texts(&self.new, |key| self.may_read || sent.contains(key)));
        }

        let mut old = projects.assumed_keys(&self.path);
        let mut new = old.clone();
        for key in sent {
            match self.new.get(key.as_str()) {
                Some(value) => new.insert(key.clone(), text_of(*value)),
                None => new.remove(&key),
            };
            // Only a removal suggests that the key was there.
            if !new.contains_key(&key) {
                old.insert(key, placeholder());
            }
        }
        (old, new)
    }
}

/// The keys of a KV secret. `None` if it is none, or if the caller may not list them.
///
/// # Errors
/// The caller's rights cannot be read, or the secret's store does not answer.
async fn known_keys(caller: Authorizer<'_>, secret: &str) -> Result<Option<ByName>, Refusal> {
    // Policies see the path as it is, and an external store might read it as another one.
    let is_plain = |path: &str| canonical(path).is_ok() && !path.split('/').any(|part| matches!(part, "" | "." | ".."));
    let found = caller.worker().tables()?.mounts.resolve(secret).map(|(mount, path)| (Arc::clone(mount), path));
    let Some((mount, path)) = found.filter(|(mount, path)| SecretStore::is_kv(mount) && is_plain(path)) else {
        return Ok(None);
    };

    let read = || caller.try_authorize_detail(&mount, path, Read::new(VersionSelector::Current, Reason::Copy));
    if let Some(read) = caller.consult(read).await? {
        return Box::pin(keys_in(&read, true)).await;
    }
    let list = || caller.try_authorize_detail(&mount, path, ReadNames::of(caller, secret)?);
    match caller.consult(list).await? {
        Some(list) => Box::pin(keys_in(&list, false)).await,
        None => Ok(None),
    }
}

async fn keys_in<O>(secret: &Authorization<'_, O>, may_read: bool) -> Result<Option<ByName>, Refusal> {
    let state = match State::load(secret).await {
        Ok(state) => state,
        Err(refusal) if refusal.problem() == Problem::PROVIDER_UNAVAILABLE => return Err(refusal),
        // `run` cannot read it either.
        Err(_) => return Ok(None),
    };
    let is_shown = state.is_known && rows::is_disclosed(&state.record.attributes);
    Ok(is_shown.then(|| texts(&state.served().map(members).unwrap_or_default(), |_| may_read)))
}

fn texts(keys: &Members<'_>, is_known: impl Fn(&str) -> bool) -> ByName {
    let text = |key: &str, value: Raw<'_>| if is_known(key) { text_of(value) } else { placeholder() };
    keys.iter().map(|(key, value)| (key.to_string(), text(key, *value))).collect()
}

/// A value that is not a string reaches a program as JSON.
fn text_of(value: Raw<'_>) -> Text {
    Text::new(value.string().map_or_else(|| value.text().to_owned(), Cow::into_owned))
}

/// Stands for a value that is set, and has no reference.
fn placeholder() -> Text {
    Text::new("x".to_owned())
}
