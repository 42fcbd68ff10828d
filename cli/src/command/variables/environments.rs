//! `environments`: lists, deletes and restores the environments of an application.

use std::collections::{BTreeMap, BTreeSet};

use clap::{Args, Subcommand};
use keyward_agent::run::{ENVIRONMENT_MARK, Project};
use keyward_api::applications::{folders, split, stage};
use keyward_api::bulk::{SearchRequest, Status};
use keyward_api::bulk_operations::{BulkDelete, BulkOperation, BulkUndelete};
use keyward_api::outcome::{Finding, HarmKind};
use keyward_api::variables::{BulkDiff, BulkNames};
use keyward_model::text::{printable, quoted};
use keyward_sdk::Client;
use serde::Serialize;
use serde_json::json;

use super::Writing;
use crate::command::Session;
use crate::error::CliError;
use crate::shared::kv::operation::{self, BATCH, NOT_FOUND};
use crate::shared::kv::update;
use crate::shared::variables::Target;
use crate::shared::variables::places::candidates;
use crate::shared::{project, secret};
use crate::terminal::text::escaped;

/// Arguments of `environments`.
#[derive(Args)]
#[command(after_help = "Examples:\n  keyward environments\n  keyward environments -secret='secret/{env}/shop'\n  \
                  keyward environments delete preview")]
pub(crate) struct Arguments {
    #[command(flatten)]
    target: Target,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Subcommand)]
enum Action {
    /// Delete an environment; its history stays
    #[command(after_help = "Example:\n  keyward environments delete preview")]
    Delete(One),
    /// Bring a deleted environment back
    #[command(after_help = "Example:\n  keyward environments restore preview")]
    Restore(One),
}

/// One environment.
#[derive(Args)]
struct One {
    #[command(flatten)]
    target: Target,
    /// An environment, or a secret as `mount/path`
    #[arg(required_unless_present_any = ["environment", "secret"], conflicts_with = "environment")]
    name: Option<String>,
    #[command(flatten)]
    writing: Writing,
}

/// A row of the list.
#[derive(Serialize)]
struct Environment {
    name: String,
    secret: String,
    state: &'static str,
    variables: Option<usize>,
}

/// Runs `environments` or one of its subcommands.
///
/// # Errors
/// The server refuses, or the environment does not exist.
pub(crate) fn run(session: &mut Session, arguments: &Arguments) -> Result<(), CliError> {
    if arguments.action.is_some() && (arguments.target.environment.is_some() || arguments.target.secret.is_some()) {
        return Err(CliError::Usage("give -environment and -secret after `delete` or `restore`".into()));
    }
    match &arguments.action {
        Some(Action::Delete(one)) => change(session, one, true).map_err(super::advise_writing),
        Some(Action::Restore(one)) => change(session, one, false).map_err(super::advise_writing),
        None if arguments.target.secret.is_none() && project::find()?.is_empty() => list_applications(session),
        None => list(session, &arguments.target),
    }
}

fn change(session: &mut Session, One { target, name, writing }: &One, deletes: bool) -> Result<(), CliError> {
    let force = writing.begin(session);
    let target = name.as_ref().map_or_else(|| Ok(target.clone()), |name| target.at(name))?;
    if !target.is_one_place() {
        return Err(CliError::Usage("name the environment".into()));
    }

    let mut project = target.open(session)?;
    let secret = project.own_secret(None)?.versioned()?;
    let mut own = project.review(session);
    let client = &project.client;
    let name = printable(&secret.name());

    let current = operation::names(client, &secret)?;
    update::require_done(session, &name, &current)?;
    if current.deleted == deletes {
        return session.output.print_status(&format!("{name} is {}", if deletes { "deleted" } else { "not deleted" }));
    }

    let version = current.version.get().copied().ok_or_else(|| CliError::missing_field("version"))?;
    let uri = secret::pointer(client, &operation::name(client, &secret)?)?.to_string();
    let request = || -> BulkOperation {
        if deletes {
            BulkDelete { uri: uri.clone(), versions: None }.into()
        } else {
            BulkUndelete { uri: uri.clone(), versions: vec![version] }.into()
        }
    };
    // A node of the previous release has no dry run, and does not find this harm.
    if deletes && !secret.keeps_deleted && operation::preview(client, [request()])?.contains(&None) {
        let finding = Finding::new(HarmKind::Erases, format!("the store of {name} cannot restore it"));
        own.push(finding.secret(secret.name()));
    }

    let preview = || operation::findings(client, [request()]);
    if writing.dry_run {
        own.extend(preview()?);
        force.confirm(own)?;
        return session.output.print_status(&format!("would {} {name}", if deletes { "delete" } else { "restore" }));
    }

    let result = force.send_with(own, preview, |accepted| operation::send_accepting(client, request(), accepted))?;
    update::require_done(session, &name, &result)?;

    if deletes {
        let command = format!("keyward environments restore {}", quoted(&name));
        return session.output.print_status(&format!("deleted {name}; `{command}` brings it back"));
    }
    // The server also confirms a request that has no effect.
    if operation::names(client, &secret)?.deleted {
        let hint = "`keyward copy` creates it anew";
        return Err(CliError::Absent(format!("{name} was destroyed or has expired"), Some(hint.into())));
    }
    session.output.print_status(&format!("restored {name}"))
}

fn list(session: &mut Session, target: &Target) -> Result<(), CliError> {
    let client = target.open(session)?.client;
    let mut environments = Vec::new();
    let mut is_listed = Vec::new();
    let mut is_complete = true;
    let files = project::nearest();
    let settings = files.as_ref().map(|files| files.settings(session, target.environment.as_deref()));
    let mut settings = settings.transpose()?.unwrap_or_default();
    let server = settings.server().map(str::to_owned);

    for pattern in patterns(target)? {
        let mut listed: BTreeSet<_> = settings.environments.iter().cloned().collect();
        listed.extend(settings.mounts.keys().map(|(name, _)| name.clone()));
        let found = candidates(&client, &pattern).unwrap_or_else(|| {
            let warning = format!("warning: cannot look for {pattern}; `@environments` can name them");
            session.output.hint(&printable(&warning));
            is_complete &= !listed.is_empty();
            BTreeSet::new()
        });
        let mut names: Vec<_> = listed.union(&found).cloned().collect();
        names.sort_by_cached_key(|name| stage(name).unwrap_or(usize::MAX));

        for name in names.into_iter().filter(|name| target.environment.as_ref().is_none_or(|only| only == name)) {
            if settings.choose(Some(&name)).is_ok() {
                let state = if settings.server() == server.as_deref() { "" } else { "on another server" };
                is_listed.push(listed.contains(&name));
                let secret = settings.secret_in_environment(&pattern);
                environments.push(Environment { name, secret, state, variables: None });
            }
        }
    }

    let mut asked: Vec<_> = environments.iter_mut().filter(|environment| environment.state.is_empty()).collect();
    for chunk in asked.chunks_mut(BATCH) {
        let results = operation::send_each(&client, chunk.iter().map(|it| BulkNames { uri: it.secret.clone() }))?;
        for (environment, result) in chunk.iter_mut().zip(results) {
            environment.state = match result.code.as_deref() {
                _ if result.deleted => "deleted",
                _ if result.is_done() => "present",
                Some(NOT_FOUND) => "missing",
                _ if result.status == Status::Refused => "no access",
                _ => "unavailable",
            };
            environment.variables = result.names.filter(|_| !result.deleted).map(|names| names.len());
        }
    }

    // A neighbour in the folder may belong to another application.
    let shown = environments.into_iter().zip(is_listed).filter(|(it, is_listed)| *is_listed || it.state != "missing");
    let environments: Vec<_> = shown.map(|(environment, _)| environment).collect();
    let row = |it: &Environment| {
        let count = it.variables.map_or_else(|| "-".to_owned(), |count| count.to_string());
        vec![it.name.clone(), escaped(&it.secret).into_owned(), it.state.to_owned(), count]
    };
    let rows = environments.iter().map(row);
    session.output.rows(&json!(environments), &["Environment", "Secret", "State", "Variables"], rows)?;
    if is_complete && environments.iter().all(|it| it.state != "unavailable") {
        Ok(())
    } else {
        Err(CliError::Quiet(2))
    }
}

/// The names of the application's secrets, with `{env}`.
fn patterns(target: &Target) -> Result<BTreeSet<String>, CliError> {
    let mut patterns = BTreeSet::new();
    match (&target.secret, project::nearest()) {
        (Some(name), _) if name.contains(ENVIRONMENT_MARK) => patterns.extend([name.clone()]),
        (Some(name), _) => {
            patterns.extend(split(name).map(|(before, _, after)| [before, after].join(ENVIRONMENT_MARK)))
        }
        (None, Some(files)) => {
            // Without a chosen environment, the mark stays in the names.
            let mut project = Project::default();
            files.each(|text| project.read_variables(text))?;
            let has_whole =
                project.mappings.iter().any(|it| it.key().is_none() && it.secret().contains(ENVIRONMENT_MARK));
            let mappings = project.mappings.iter().filter(|mapping| mapping.key().is_none() || !has_whole);
            patterns.extend(mappings.map(|mapping| mapping.secret().to_owned()));
        }
        (None, None) => {}
    }

    patterns.retain(|pattern| pattern.contains(ENVIRONMENT_MARK));
    if patterns.is_empty() {
        return Err(CliError::Usage("no secret has `{env}` in its name, as in `secret/{env}/shop`".into()));
    }
    Ok(patterns)
}

/// The other environments of `secret` in which `key` has the same present value, as far as the caller may compare them.
pub(super) fn with_same_value(client: &Client, secret: &str, key: &str) -> Vec<String> {
    let Some((before, own, after)) = split(secret) else { return Vec::new() };
    let names = candidates(client, &[before, after].join(ENVIRONMENT_MARK)).unwrap_or_default();
    // The name of a folder would make the whole request invalid.
    let others = names.iter().filter(|name| name.as_str() != own && !name.contains('/'));
    let others: Vec<_> = others.map(|name| format!("{before}{name}{after}")).collect();

    let mut found = Vec::new();
    for chunk in others.chunks(BATCH) {
        let diffs = chunk.iter().map(|other| BulkDiff { uri: secret.to_owned(), other: other.clone() });
        for (other, result) in chunk.iter().zip(operation::send_each(client, diffs).unwrap_or_default()) {
            if result.differences.is_some_and(|it| it.equal.iter().any(|name| name == key)) {
                found.push(other.clone());
            }
        }
    }
    found
}

fn list_applications(session: &mut Session) -> Result<(), CliError> {
    let client = session.client()?.plain();
    operation::require_keyward(&client)?;
    let mut search = |deleted| {
        let request = SearchRequest { deleted, ..SearchRequest::default() };
        operation::search_all(&mut session.output, &client, request)
    };
    // No other store can be searched for deleted secrets, so this search is not expected to be complete.
    let deleted = search(true)?;
    let found = search(false)?;
    let mut paths: BTreeSet<_> = found.secrets.iter().map(|secret| &secret.path).collect();
    for secret in &deleted.secrets {
        paths.remove(&secret.path);
    }

    let mut applications = BTreeMap::<String, Vec<String>>::new();
    let mut others = Vec::new();
    for path in paths {
        match split(path) {
            Some((before, name, after)) => {
                applications.entry([before, after].join(ENVIRONMENT_MARK)).or_default().push(name.to_owned());
            }
            None => others.push(path.clone()),
        }
    }
    for path in &others {
        let mut patterns = folders(path).map(|(before, name, after)| ([before, after].join(ENVIRONMENT_MARK), name));
        match patterns.find(|(pattern, _)| applications.contains_key(pattern)) {
            Some((pattern, name)) => applications.entry(pattern).or_default().push(name.to_owned()),
            None => applications.extend([(path.clone(), Vec::new())]),
        }
    }
    for names in applications.values_mut() {
        names.sort_by_cached_key(|name| stage(name).unwrap_or(usize::MAX));
    }

    let row = |(pattern, names): (&String, &Vec<String>)| {
        vec![escaped(pattern).into_owned(), escaped(&names.join(", ")).into_owned()]
    };
    session.output.rows(&json!(applications), &["Application", "Environments"], applications.iter().map(row))?;
    operation::ensure_complete(&found)
}
