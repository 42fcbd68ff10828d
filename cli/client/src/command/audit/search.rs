//! `audit search`: searches local audit files, or has the cluster search. The server translates between secret paths
//! and the references in records.

mod callers;
mod cluster;
mod commands;
mod names;
mod requests;
mod results;
mod row;
mod variable;

use std::path::{Path, PathBuf};

use clap::Args;
use keyward_api::audit::record::Record;
use keyward_api::audit::text::{RECORDS_PER_LOOKUP, path_of};
use keyward_api::audit::uris::OBJECTS;
use keyward_audit::search::{Filter, Note, StreamStart};
use keyward_model::Timestamp;
use keyward_model::event::OriginRef;
use keyward_model::secret_uri::Pointer;
use results::Results;
use variable::ChangeFilter;

use super::{ArchiveAccess, Session, TAMPERED, location};
use crate::edition::Edition;
use crate::error::CliError;
use crate::shared::flags::time;
use crate::terminal::output::Format;

/// Damaged lines reported individually; the rest are only counted.
const DAMAGED_MAX: u64 = 20;

/// Arguments of `audit search`.
#[derive(Args)]
#[command(
    after_help = "Times are RFC 3339 (2026-01-31, 2026-01-31T08:00:00Z) or a duration before now (30m, 12h, 7d).\nWithout -from, the server searches all nodes, which requires `update` on `sys/audit-search`.\nResolving references to names requires `update` on `audit/resolve`; otherwise the references are shown. Each lookup is audited.\nExit codes: 0 success, 1 damaged lines or a node were skipped, otherwise as for other commands.\n\nExamples:\n  keyward audit search -secret=secret/app -action=read -since=24h\n  keyward audit search -variable=secret/prod/shop#STRIPE_KEY\n  keyward audit search -who=billing -since=7d\n  keyward audit search -rights -secret=secret/prod/\n  keyward audit search -token-accessor=8609694a… -format=json\n  keyward audit search -denied -since=2026-01-31 -from node1/audit node2/audit"
)]
pub(crate) struct Search {
    /// Only records about this secret, as for `keyward kv get`, or one key of it as `PATH#KEY`; a folder with a slash at its end; or a reference (`rr1.…`)
    #[arg(long, value_name = "PATH")]
    secret: Vec<String>,
    /// Only changes of this variable: `mount/path#KEY`, or its name in the project
    #[arg(long, value_name = "NAME", conflicts_with_all = ["secret", "object", "denied", "rights"])]
    variable: Option<String>,
    /// Only records about this user, entity, mount or other object, by its path in the API: `identity/entity/name/bob`
    #[arg(long, value_name = "PATH")]
    object: Vec<String>,
    /// Only logins and requests of this person or machine, even if they were removed
    #[arg(long, value_name = "NAME")]
    who: Vec<String>,
    /// Only requests by the token with this accessor, even if it has expired or was revoked
    #[arg(long, value_name = "ACCESSOR")]
    token_accessor: Vec<String>,
    /// Only requests that stem from this entry of a record's `auth.origins` or an incident's `origins`
    #[arg(long, value_name = "REFERENCE", value_parser = origin)]
    origin: Vec<String>,
    /// Not before this time
    #[arg(long, value_name = "TIME", value_parser = time)]
    since: Option<Timestamp>,
    /// Before this time
    #[arg(long, value_name = "TIME", value_parser = time)]
    until: Option<Timestamp>,
    /// Only this action: read, write, list, delete, …; audit_resolve finds audit searches
    #[arg(long, value_name = "ACTION")]
    action: Vec<String>,
    /// Only this event: SECRET_PERMIT, TOKEN_ISSUED, …
    #[arg(long, value_name = "EVENT")]
    event: Vec<String>,
    /// Only requests denied for lack of a token or permission
    #[arg(long)]
    denied: bool,
    /// Only gains and losses of rights, with their approvers; with -secret, those that may reach that path
    #[arg(long, conflicts_with = "denied")]
    rights: bool,
    /// Show every record, also the lookups and steps of each command; -action, -event and -format=json do that too
    #[arg(long)]
    all: bool,
    /// Search these directories, archives and files of one or more nodes, instead of the cluster
    #[arg(long, value_name = "PATH", num_args = 1..)]
    from: Vec<PathBuf>,
    #[command(flatten)]
    archive: ArchiveAccess,
}

fn origin(text: &str) -> Result<String, &'static str> {
    OriginRef::parse(text).map(|origin| origin.to_string()).ok_or("an origin has 16 hexadecimal digits")
}

/// Searches and prints the records.
///
/// # Errors
/// The secret cannot be resolved, the files cannot be read, or the output cannot be written.
pub(super) fn run<E: Edition>(session: &mut Session, arguments: &Search) -> Result<(), CliError> {
    if session.output.format() == Format::Yaml {
        return Err(CliError::Usage("records are written as a table or as json, one a line".into()));
    }

    // No single reference stands for a folder, or for the rights that reach a path, so these are matched by name.
    let is_by_name = |path: &&String| !path.starts_with("rr1.") && (arguments.rights || path.ends_with('/'));
    let paths = arguments.secret.iter().filter(is_by_name);
    let paths = paths.map(|path| path_of(Pointer::split(path).name.trim_start_matches('/')));
    let shows_all = arguments.all || !arguments.action.is_empty() || !arguments.event.is_empty();
    let mut results = Results::new(paths.collect(), arguments.rights, shows_all);
    let mut resources = references(session, arguments, &mut results)?;
    if results.has_folders() {
        results.references = std::mem::take(&mut resources);
    }

    let mut actions = arguments.action.clone();
    if arguments.variable.is_some() && actions.is_empty() {
        actions.extend(variable::ACTIONS.map(str::to_owned));
    }

    let filter = Filter {
        resources,
        tokens: arguments
            .token_accessor
            .iter()
            .map(|name| hex::encode(keyward_audit::token_hash(keyward_api::token::accessor(name))))
            .collect(),
        subjects: callers::entities(session, &arguments.who)?,
        origins: arguments.origin.clone(),
        since: arguments.since,
        until: arguments.until,
        actions,
        events: arguments.event.iter().map(|event| event.to_uppercase()).collect(),
        denied: arguments.denied,
        rights: arguments.rights,
    };

    let is_complete = if arguments.from.is_empty() {
        cluster::search(session, &filter, &mut results)?
    } else {
        search_files::<E>(session, arguments, filter, &mut results)?
    };

    if is_complete && results.may_lack_records() {
        let message = format!("records without a name may concern this folder, and are left out ({})", results.unnamed);
        return Err(CliError::Absent(message, Some("give a secret's whole path, or try again later".into())));
    }
    conclude(session, arguments, &results);
    if is_complete { Ok(()) } else { Err(CliError::Quiet(TAMPERED)) }
}

/// The references of the secrets and objects that a record must have.
fn references(session: &mut Session, arguments: &Search, results: &mut Results) -> Result<Vec<String>, CliError> {
    let names = &mut results.names;
    let mut resources = Vec::new();
    for secret in &arguments.secret {
        // Changes of rights are chosen by name, but only the server can say that it does not understand one.
        let found = names.references(session, secret)?;
        if !arguments.rights || secret.starts_with("rr1.") {
            resources.extend(found);
        }
    }

    if let Some(name) = &arguments.variable {
        let (secret, key) = variable::locate(session, name)?;
        resources.extend(names.references(session, &secret)?);
        results.variable = Some(ChangeFilter::new(session, &secret, &key)?);
    }

    for object in &arguments.object {
        let prefix = if object.starts_with("rr1.") { "" } else { OBJECTS };
        resources.extend(names.references(session, &format!("{prefix}{object}"))?);
    }
    Ok(resources)
}

/// Prints the matching records of local files and archives. Returns whether all could be read.
fn search_files<E: Edition>(
    session: &mut Session,
    arguments: &Search,
    filter: Filter,
    results: &mut Results,
) -> Result<bool, CliError> {
    let mut folders = arguments.from.clone();
    let downloads = E::fetch_archives(
        session,
        arguments.archive.config.as_deref(),
        &mut folders,
        arguments.since,
        arguments.until,
    )?;
    location::check(&folders)?;
    let failed = |error| location::unreadable(&folders, &error);
    let mut search = keyward_audit::search::Search::begin(&folders, filter).map_err(failed)?;
    if search.is_empty() {
        return Err(CliError::Local("there is no audit file in these folders".into()));
    }
    for StreamStart { stream, seq, at } in search.beginnings() {
        let at = at.rfc3339();
        session.output.hint(&format!("{stream} begins with record {seq} of {at}: older files were removed or moved"));
    }
    if !search.beginnings().is_empty() {
        session
            .output
            .hint("records of the period may be missing: if they were archived, add DESTINATION/audit to -from");
    }

    let mut records = Vec::new();
    let mut damaged = 0_u64;
    let mut is_file_gone = false;
    loop {
        let output = &mut session.output;
        let line = search.next(&mut |note| match note {
            Note::Read(read, total) => output.progress(&format!("searched {} of {} MiB", read >> 20, total >> 20)),
            Note::Removed(path) => {
                is_file_gone = true;
                output.progress("");
                output.hint(&format!("{} was removed during the search: its records are not shown", path.display()));
            }
            Note::Damaged(path, at) => {
                damaged += 1;
                if damaged <= DAMAGED_MAX {
                    output.progress("");
                    output.hint(&damage(path, at));
                }
            }
        });
        let line = line.map_err(failed)?;
        let ended = line.is_none();
        records.extend(line.and_then(|line| serde_json::from_slice::<Record>(&line).ok()));

        if records.len() == RECORDS_PER_LOOKUP || ended {
            session.output.progress("");
            results.select(session, &mut records)?;
            results.print(session, std::mem::take(&mut records))?;
        }

        if ended {
            break;
        }
    }

    results.finish(session)?;
    damaged += downloads.lost;
    if damaged > 0 {
        session.output.hint(&format!("{damaged} damaged places were skipped: records may be missing from this result"));
    }
    Ok(damaged == 0 && !is_file_gone)
}

pub(super) fn damage(path: &Path, at: u64) -> String {
    format!("{} at byte {at}: not a valid record; run `keyward audit verify` for details", path.display())
}

/// Prints hints about an empty or incomplete result.
fn conclude(session: &mut Session, arguments: &Search, results: &Results) {
    if results.has_only_lookups(session) {
        session.output.hint("only lookups match; -all shows them");
    }
    if results.found == 0 {
        session.output.hint("no matching records");
        if let Some(secret) = arguments.secret.iter().find(|secret| secret.contains("/data/")) {
            let plain = secret.replacen("/data/", "/", 1);
            session.output.hint(&format!("a secret of a KV v2 mount is named without `data/`: -secret={plain}"));
        } else if !arguments.rights && arguments.secret.iter().any(|secret| !secret.ends_with('/')) {
            session.output.hint("for everything in a folder, end its path with a slash");
        }
    }
    if let Some(count) = results.variable.as_ref().map(|filter| filter.uncertain).filter(|count| *count > 0) {
        session.output.hint(&format!("note: some changes name no variables, and may concern only others ({count})"));
    }
    if results.unnamed > 0 {
        session.output.hint(&format!(
            "note: records about secrets that do not exist now are left out ({}); give a removed one's whole path",
            results.unnamed
        ));
    }
}
