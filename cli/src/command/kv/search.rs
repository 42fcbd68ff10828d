//! `kv search`: secrets by a part of their name, by a key and by labels.

use clap::Args;
use keyward_api::bulk::SearchRequest;
use keyward_model::text::printable;
use keyward_sdk::Client;

use crate::command::Session;
use crate::error::CliError;
use crate::shared::kv::operation;
use crate::shared::secret;
use crate::terminal::input;

/// Arguments of `kv search`.
#[derive(Args)]
#[command(
    after_help = "Examples:\n  keyward kv search db                          (in all mounts)\n  keyward kv search db secret/prod\n  keyward kv search -key=DB_PASSWORD\n  keyward kv search -label=owner=payments"
)]
pub(crate) struct Search {
    /// Only secrets with this label, `name=value`; may be repeated
    #[arg(long, value_name = "NAME=VALUE")]
    label: Vec<String>,
    /// Only secrets with a key whose name contains this, case-insensitive
    #[arg(long, value_name = "NAME")]
    key: Option<String>,
    /// Part of the path below the mount, case-insensitive, or the start of `mount/path`
    word: Option<String>,
    /// The mount or folder to look in
    prefix: Option<String>,
}

/// `kv search`.
pub(super) fn search(session: &mut Session, arguments: &Search) -> Result<(), CliError> {
    let client = session.client()?;
    let name = arguments.word.clone().filter(|word| !word.is_empty());
    let label = keyward_api::parse(&input::labels(&arguments.label)?.into())?;
    let mut query = SearchRequest { name, key: arguments.key.clone(), label, ..SearchRequest::default() };
    query.prefix = arguments.prefix.as_deref().map(|name| secret::folder_at(&client, name)).transpose()?;

    if query.name.is_none() && query.key.is_none() && query.label.is_empty() && query.prefix.is_none() {
        return Err(CliError::Usage(
            "specify a search: a word, a -label, a -key, or a mount after an empty word".into(),
        ));
    }

    let mut paths = find(session, &client, query.clone())?;
    // A word is compared with the path below the mount, so one that begins with a mount finds nothing.
    if paths.is_empty()
        && query.prefix.is_none()
        && let Some(word) = query.name.take()
        && begins_with_mount(&client, &word)
    {
        let (folder, start) = word.rsplit_once('/').unwrap_or((&word, ""));
        query.prefix = Some(secret::folder_at(&client, folder)?);
        query.name = (!start.is_empty()).then(|| start.to_owned());
        paths = find(session, &client, query)?;
        paths.retain(|path| path.starts_with(&word));
    }

    if paths.is_empty() {
        let hint = arguments.key.is_none().then(|| "-key=NAME finds a variable inside secrets".to_owned());
        return Err(CliError::Absent("nothing found that you may list".into(), hint));
    }

    paths.sort_unstable();
    session.output.names("Secrets", &paths)
}

/// Whether the first segment is a KV mount. Unlike the lookup of a name, the list leaves no denial in the audit log.
fn begins_with_mount(client: &Client, word: &str) -> bool {
    let Ok(Some(mounts)) = client.plain().get("sys/internal/ui/mounts", &[]) else { return false };
    let first = word.split('/').next().unwrap_or_default();
    mounts.body["data"]["secret"][format!("{first}/")]["type"] == "kv"
}

/// The paths on all pages of a search.
fn find(session: &mut Session, client: &Client, query: SearchRequest) -> Result<Vec<String>, CliError> {
    let mut paths = Vec::new();
    for page in operation::search(client, query) {
        let page = page?;
        paths.extend(page.secrets.into_iter().map(|found| found.path));
        for mount in &page.unavailable {
            let why = "its store is not responding, or it is limited to other regions";
            session.output.hint(&format!("{} could not be searched: {why}", printable(mount)));
        }
        session.output.progress(&format!("{} found", paths.len()));
    }

    session.output.progress("");
    Ok(paths)
}
