//! The lines that go to the server with a change, so that it can tell whether the project will still start.

use std::path::Path;

use keyward_agent::run::{Mapping, Project, without_overridden};
use keyward_api::Hidden;
use keyward_api::applications::Pattern;
use keyward_api::bulk_operations::BulkOperation;
use keyward_api::outcome::{Finding, HarmKind};
use keyward_api::projects::{ProjectLines, ProjectMapping, fit_one_request};
use keyward_api::variables::VariableEdit;
use keyward_model::text::printable;

use super::{Files, find, nearest};
use crate::session::Session;

/// Stands in a warning for the name of an environment.
const WHOLE: &str = "this project";
/// The warning for a server without the check. A refusal would stop every write to it, and no try could help.
pub(crate) const NO_CHECK: &str =
    "could not check that `run` still starts: that needs a server of Keyward 0.23 or newer";

/// The project of this folder in the environments that map one of these secrets, without the personal file.
///
/// Environments past the server's limits add a finding to `own`. One whose files have an error cannot start now, and
/// gets only a warning.
pub(crate) fn using(session: &mut Session, secrets: &[String], own: &mut Vec<Finding>) -> Vec<ProjectLines> {
    if !has_check(session) {
        return Vec::new();
    }

    let mut faulty = Vec::new();
    let all = nearest().and_then(|files| in_files(session, files, secrets, &mut faulty));
    if all.is_none() && find().is_ok_and(|names| names.iter().any(|name| Path::new(name).is_file())) {
        faulty.push(WHOLE.to_owned());
    }
    if !faulty.is_empty() {
        let names = printable(&faulty.join(", "));
        session.output.hint(&format!(
            "warning: could not check that `run` still starts in {names}, because of an error that `run` shows there"
        ));
    }

    let changed: Vec<_> = secrets.iter().map(|secret| Some(secret.as_str())).collect();
    let mut sent = Vec::new();
    let mut unchecked = Vec::new();
    for lines in all.unwrap_or_default() {
        sent.push(lines);
        if !fit_one_request(&sent, &changed) {
            unchecked.extend(sent.pop().map(|lines| lines.environment.unwrap_or_else(|| WHOLE.to_owned())));
        }
    }

    if !unchecked.is_empty() {
        let names = printable(&unchecked.join(", "));
        let text = format!("could not check that `run` still starts in {names}, because too much is mapped");
        own.push(Finding::new(HarmKind::Breaks, text).remedy("change or map fewer secrets at a time"));
    }
    sent
}

/// Returns true if [`using`] would find an environment that maps this secret.
pub(crate) fn maps(session: &Session, secret: String) -> bool {
    has_check(session)
        && nearest()
            .and_then(|files| in_files(session, files, &[secret], &mut Vec::new()))
            .is_some_and(|projects| !projects.is_empty())
}

/// Returns true if an operation removes a variable or brings a value that may be a reference. Only such a one gets
/// [`NO_CHECK`], because nobody reads a warning that comes with every write.
pub(crate) fn may_stop_a_start(operation: &BulkOperation) -> bool {
    let is_risky = |change: &VariableEdit| {
        change.remove
            || change.move_from.is_some()
            || change.value.as_ref().is_some_and(|value| value.expose().get().contains('$'))
    };
    match operation {
        BulkOperation::Edit(edit) => edit.variables.values().any(is_risky),
        BulkOperation::Preview(write) => write.put.as_ref().is_some_and(|text| text.expose().contains('$')),
        BulkOperation::Erase(erase) => erase.version.is_none(),
        _ => false,
    }
}

fn has_check(session: &Session) -> bool {
    !session.output.has_vault_words() && !session.global.is_dry_run()
}

/// `None` if the common files have an error. The other environments that have one are added to `faulty`.
fn in_files(
    session: &Session,
    mut files: Files,
    secrets: &[String],
    faulty: &mut Vec<String>,
) -> Option<Vec<ProjectLines>> {
    let chosen = files.settings(session, session.global.project_environment.as_deref()).ok()?.environment;
    files.take_overrides();
    let settings = files.settings(session, chosen.as_deref()).ok()?;

    // Without a chosen environment, the mark stays in the names of secrets.
    let mut common = Project::default();
    files.each(|text| common.read_variables(text)).ok()?;
    let patterns = common.mappings.iter().filter_map(|mapping| Pattern::parse(mapping.secret()));
    let by_path = patterns.flat_map(|pattern| secrets.iter().filter_map(move |secret| pattern.name_in(secret)));

    let with_mount = settings.mounts.keys().map(|(name, _)| name);
    let declared = settings.environments.iter().chain(with_mount).cloned().chain(files.environments());
    let mut names = vec![chosen];
    let can_be_chosen = |name: &String| settings.allows(name) && Project::default().choose(Some(name.as_str())).is_ok();
    for name in by_path.map(str::to_owned).chain(declared).filter(can_be_chosen).map(Some) {
        if !names.contains(&name) {
            names.push(name);
        }
    }

    let mut projects = Vec::new();
    for name in names {
        let read = files.settings(session, name.as_deref());
        match read.and_then(|mut project| files.read_variables(&mut project).map(|()| project)) {
            Ok(project) if project.server() == settings.server() => projects.push(lines_of(project)),
            Ok(_) => {}
            Err(_) => faulty.push(name.unwrap_or_else(|| WHOLE.to_owned())),
        }
    }
    let is_affected = |lines: &ProjectLines| {
        let mapped = lines.secrets();
        secrets.iter().any(|secret| mapped.contains(secret.as_str()))
    };
    Some(projects.into_iter().filter(is_affected).collect())
}

fn lines_of(project: Project) -> ProjectLines {
    let Project { environment, mappings, composition, .. } = project;
    ProjectLines {
        environment,
        mappings: without_overridden(mappings).iter().map(line_of).collect(),
        values: composition.values.iter().map(|(name, text)| (name.clone(), Hidden::new(text.as_str()))).collect(),
        expand: composition.expands_secrets,
        literal: composition.literal,
    }
}

fn line_of(mapping: &Mapping) -> ProjectMapping {
    let selection = mapping.selection();
    ProjectMapping {
        name: selection.name.to_owned(),
        secret: (!mapping.is_pinned()).then(|| selection.secret.to_owned()),
        key: selection.key.map(str::to_owned),
        file: selection.in_file,
        exact_names: selection.has_exact_names,
        except: selection.overridden.clone(),
    }
}
