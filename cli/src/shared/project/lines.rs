//! The lines that go to the server with a change, so that it can tell whether the project will still start.

use keyward_agent::run::{Mapping, Project, without_overridden};
use keyward_api::Hidden;
use keyward_api::applications::Pattern;
use keyward_api::projects::{PROJECT_CHECKS_MAX, PROJECTS_MAX, ProjectLines, ProjectMapping};
use keyward_model::text::printable;

use super::{Files, nearest};
use crate::session::Session;

/// The project of this folder in the environments that map one of these secrets, without the personal file. Files that
/// cannot be read give none: no program starts from them, whatever the secrets hold.
pub(crate) fn using(session: &mut Session, secrets: &[String]) -> Vec<ProjectLines> {
    if session.output.has_vault_words() || session.global.is_dry_run() {
        return Vec::new();
    }
    let all = nearest().and_then(|files| in_files(session, files, secrets)).unwrap_or_default();

    let room = PROJECTS_MAX.min(PROJECT_CHECKS_MAX / secrets.len().max(1));
    let mut sent = Vec::new();
    let mut unchecked = Vec::new();
    for lines in all {
        if sent.len() < room && lines.is_within_limits() {
            sent.push(lines);
        } else {
            unchecked.push(lines.environment.unwrap_or_else(|| "this project".to_owned()));
        }
    }

    if !unchecked.is_empty() {
        let names = printable(&unchecked.join(", "));
        session.output.hint(&format!("warning: too much is mapped to check that `run` still starts in {names}"));
    }
    sent
}

fn in_files(session: &Session, mut files: Files, secrets: &[String]) -> Option<Vec<ProjectLines>> {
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
    for name in by_path.map(str::to_owned).chain(declared).map(Some) {
        if !names.contains(&name) {
            names.push(name);
        }
    }

    let projects = names.iter().filter_map(|name| {
        let mut project = files.settings(session, name.as_deref()).ok()?;
        files.read_variables(&mut project).ok()?;
        (project.server() == settings.server()).then(|| lines_of(project))
    });
    let is_affected = |lines: &ProjectLines| {
        let mapped = lines.secrets();
        secrets.iter().any(|secret| mapped.contains(secret.as_str()))
    };
    Some(projects.filter(is_affected).collect())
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
