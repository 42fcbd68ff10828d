//! `audit search`: searches audit files locally. The server translates between secret paths and the references in
//! records.

mod names;

mod row;

use std::path::{Path, PathBuf};

use clap::Args;
use keyward_audit::search::{Filter, Note, StreamStart};
use keyward_core::audit::origins::OriginRef;
use keyward_core::audit::references::OBJECTS;
use keyward_core::audit::token_name::TokenAuditId;
use keyward_model::secret_uri::Pointer;
use keyward_model::{Clock as _, SystemClock, Timestamp};
use keyward_wire::duration;
use names::Names;
use serde_json::Value;

use super::archive::ArchiveAccess;
use super::{Session, TAMPERED, location};
use crate::error::CliError;
use crate::output::Format;

/// Records per batch; their references, up to three each, are resolved in one request.
const ROWS: usize = 85;
/// Damaged lines reported individually; the rest are only counted.
const DAMAGED_MAX: u64 = 20;

/// Arguments of `audit search`.
#[derive(Args, Debug)]
#[command(
    after_help = "Times are RFC 3339 (2026-01-31, 2026-01-31T08:00:00Z) or a duration before now (30m, 12h, 7d).\nEach node stores its own files, readable only by the server's user. To search several nodes, copy their directories to one machine and pass them all to -from.\nResolving references to names requires `update` on `audit/resolve`; otherwise the references are shown. Each lookup is audited.\nExit codes: 0 success, 1 damaged lines were skipped, otherwise as for other commands.\n\nExamples:\n  keyward audit search -secret=secret/app -action=read -since=24h\n  keyward audit search -token-accessor=8609694a… -format=json\n  keyward audit search -denied -since=2026-01-31 -from node1/audit node2/audit"
)]
pub(crate) struct Search {
    /// Only records about this secret: its mount and path as for `keyward kv get`, or a reference (`rr1.…`)
    #[arg(long, value_name = "PATH")]
    secret: Vec<String>,
    /// Only records about this user, entity, mount or other object, by its path in the API: `identity/entity/name/bob`
    #[arg(long, value_name = "PATH")]
    object: Vec<String>,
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
    /// Directories, archives and files of one or more nodes [default: the server's audit directory]
    #[arg(long, value_name = "PATH", num_args = 1..)]
    from: Vec<PathBuf>,
    #[command(flatten)]
    archive: ArchiveAccess,
}

fn origin(text: &str) -> Result<String, &'static str> {
    OriginRef::parse(text).map(|origin| origin.to_string()).ok_or("an origin has 16 hexadecimal digits")
}

/// Parses an absolute time, or a duration before now.
pub(crate) fn time(text: &str) -> Result<Timestamp, String> {
    let moment = Timestamp::parse_rfc3339(text).or_else(|| Timestamp::parse_rfc3339(&format!("{text}T00:00:00Z")));
    let ago = || duration::parse(text).ok().filter(|nanos| *nanos > 0);
    moment
        .or_else(|| ago().map(|nanos| Timestamp(SystemClock.now().0.saturating_sub(nanos))))
        .ok_or_else(|| "neither a time like 2026-01-31T08:00:00Z nor how long ago, like 12h".to_owned())
}

/// Searches and prints the records.
///
/// # Errors
/// The secret cannot be resolved, the files cannot be read, or the output cannot be written.
pub(super) fn run(session: &mut Session, arguments: &Search) -> Result<(), CliError> {
    if session.output.format() == Format::Yaml {
        return Err(CliError::Usage("records are written as a table or as json, one a line".into()));
    }
    let mut names = Names::default();
    let mut resources = Vec::new();
    for secret in &arguments.secret {
        resources.extend(names.references(session, secret)?);

        let whole = Pointer::split(secret).name;
        if whole != secret.as_str() && !secret.contains("://") {
            session.output.hint(&format!("note: this includes all keys and versions of `{whole}`"));
            resources.extend(names.references(session, whole)?);
        }
    }
    for object in &arguments.object {
        let prefix = if object.starts_with("rr1.") { "" } else { OBJECTS };
        resources.extend(names.references(session, &format!("{prefix}{object}"))?);
    }
    let mut folders = location::folders(session, &arguments.from)?;
    let downloads = arguments.archive.fetch(session, &mut folders, arguments.since, arguments.until)?;
    location::check(&folders)?;
    let filter = Filter {
        resources,
        tokens: arguments
            .token_accessor
            .iter()
            .map(|name| TokenAuditId::of(keyward_core::pipeline::names::accessor(name)).hex)
            .collect(),
        origins: arguments.origin.clone(),
        since: arguments.since,
        until: arguments.until,
        actions: arguments.action.clone(),
        events: arguments.event.iter().map(|event| event.to_uppercase()).collect(),
        denied: arguments.denied,
    };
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
    let (mut records, mut found, mut damaged) = (Vec::new(), 0_u64, 0_u64);
    let mut table = row::Table::default();
    loop {
        let output = &mut session.output;
        let line = search.next(&mut |note| match note {
            Note::Read(read, total) => output.progress(&format!("searched {} of {} MiB", read >> 20, total >> 20)),
            Note::Removed(path) => {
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
        if let Some(record) = line.and_then(|line| serde_json::from_slice::<Value>(&line).ok()) {
            records.push(record);
            found += 1;
        }
        if records.len() == ROWS || ended {
            session.output.progress("");
            names.resolve(session, &records);
            let text = match session.output.format() {
                Format::Table => table.lines(&records, &names),
                Format::Json | Format::Yaml => records.iter().map(|record| row::json(record, &names)).collect(),
            };
            session.output.text(&text)?;
            records.clear();
        }
        if ended {
            break;
        }
    }
    conclude(session, arguments, found, damaged + downloads.lost)
}

fn damage(path: &Path, at: u64) -> String {
    format!("{} at byte {at}: not a valid record; run `keyward audit verify` for details", path.display())
}

/// Prints hints about an empty or incomplete result.
fn conclude(session: &mut Session, arguments: &Search, found: u64, damaged: u64) -> Result<(), CliError> {
    if found == 0 {
        session.output.hint("no matching records");
        if let Some(secret) = arguments.secret.iter().find(|secret| secret.contains("/data/")) {
            let plain = secret.replacen("/data/", "/", 1);
            session.output.hint(&format!("a secret of a KV v2 mount is named without `data/`: -secret={plain}"));
        }
    }
    if damaged == 0 {
        return Ok(());
    }
    session.output.hint(&format!("{damaged} damaged places were skipped: records may be missing from this result"));
    Err(CliError::Quiet(TAMPERED))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_absolute_and_relative_times() {
        assert_eq!(time("2026-01-31").unwrap(), Timestamp::parse_rfc3339("2026-01-31T00:00:00Z").unwrap());
        assert_eq!(time("2026-01-31T01:00:00+01:00").unwrap(), time("2026-01-31").unwrap());
        let then = time("7d").unwrap().seconds();
        let ago = SystemClock.now().seconds() - then;
        assert!((604_800..604_900).contains(&ago));
        for bad in ["", "x", "-1h", "0", "2026-13-01"] {
            assert!(time(bad).is_err(), "{bad}");
        }
    }
}
