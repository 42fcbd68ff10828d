//! `kv import`.

use clap::Args;
use keyward_api::SecretData;
use keyward_api::kv::WriteOptions;
use keyward_api::outcome::{Accepted, Finding, HarmKind};
use keyward_api::projects::ProjectLines;
use keyward_model::text::printable;
use keyward_sdk::Client;
use keyward_sdk::kv::{self, Engine, SecretPath};
use keyward_yaml::Numbers;
use serde_json::{Value, json};

use super::Folder;
use crate::command::Session;
use crate::error::CliError;
use crate::shared::confirm::{self, Force};
use crate::shared::kv::folder::{self, Data, Omissions, Version, differing};
use crate::shared::kv::{fallback, operation, outcome, previous};
use crate::shared::project::lines;
use crate::terminal::input;

/// Arguments of `kv import`.
#[derive(Args)]
#[command(after_help = "The file maps paths to secrets: {\"shop/db\": {\"password\": \"…\"}}\n\
                        The preview marks keys as added (+), changed (~) or removed (-).\n\n\
                        Examples:\n  keyward kv import -dry-run secret/staging dev.json\n  \
                        keyward kv import -overwrite secret/staging dev.json")]
pub(crate) struct Import {
    #[command(flatten)]
    folder: Folder,
    /// A file of `kv export`, or `-` for standard input
    file: String,
    /// Only show the preview, and what would be refused
    #[arg(long)]
    dry_run: bool,
    /// Replace secrets that have other values, without asking
    #[arg(long)]
    overwrite: bool,
    /// The same
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    force: Force,
}

/// A secret of the file, and its state on the server.
struct Entry {
    secret: SecretPath,
    current: Version,
    data: Data,
    /// True if the server has judged the write. Otherwise the command line has.
    is_judged: bool,
    /// True if its path in the file has a `#`. A file cannot name a key that way, so that is no slip.
    has_hash_mark: bool,
}

/// `kv import`.
pub(super) fn import(session: &mut Session, arguments: &Import) -> Result<(), CliError> {
    let secrets = read_file(&arguments.file)?;
    let client = super::unwrapped_client(session)?;
    let target = arguments.folder.locate(&client)?;

    let mut entries = Vec::new();
    let mut omissions = Omissions::default();
    for (name, data) in secrets {
        let secret = target.child(&name);
        if let Some(current) = omissions.catch(secret.name(), folder::read(&client, &secret, 0))? {
            entries.push(Entry { secret, current, data, is_judged: false, has_hash_mark: name.contains('#') });
        }
    }

    if !session.global.is_dry_run() {
        preview(session, &entries)?;
    }

    entries.retain(|entry| !entry.is_unchanged());
    let force = arguments.force.clone().in_preview(arguments.dry_run);
    let names: Vec<_> = entries.iter().map(|entry| entry.secret.name()).collect();
    let mut findings = Vec::new();
    let projects = lines::using(session, &names, &mut findings);
    let mut warnings = Vec::new();
    findings.extend(judge(&client, &projects, &mut entries, &mut warnings)?);
    session.output.warn(warnings);
    if !(arguments.overwrite || arguments.yes) && entries.iter().any(|entry| entry.current.data.is_some()) {
        let finding = Finding::new(HarmKind::Drops, "this would replace secrets that have other values");
        findings.push(finding.remedy("-overwrite allows that"));
    }
    force.confirm(findings)?;
    if arguments.dry_run {
        session.output.print_status("nothing was stored: this is a preview")?;
        return omissions.check("preview");
    }

    let mut count = 0;
    for entry in entries {
        let options = Some(WriteOptions { cas: entry.cas() });
        let Entry { secret, data, is_judged, has_hash_mark, .. } = entry;
        let mut accepted = force.accepted();
        accepted.add(&Accepted::kinds(has_hash_mark.then_some(HarmKind::Mistake)));
        let client = confirm::guard(&session.output, &client, &accepted);

        let data = SecretData::new(input::redact_in_dry_run(data));
        let write = |client: &Client| kv::write(client, secret.engine, &secret.value(), &data, options);
        let result = if is_judged { write(&client) } else { previous::replacing_all(&client, write) };
        if omissions.catch(secret.name(), result)?.is_some() {
            outcome::note_reserved(session, data.expose().keys());
            count += 1;
        }
    }

    session.output.print_status(&format!("imported {count} into {}/", target.name()))?;
    omissions.check("import")
}

/// The findings of all writes: the server's where it has a dry run for the secret, and otherwise the lost values.
fn judge(
    client: &Client,
    projects: &[ProjectLines],
    entries: &mut [Entry],
    warnings: &mut Vec<String>,
) -> Result<Vec<Finding>, CliError> {
    // A cubbyhole has no dry run.
    let write = |(index, entry): (usize, &Entry)| {
        Some((index, operation::preview_of_put(client, &entry.secret, &entry.data, entry.cas()).ok()?))
    };
    let (indexes, writes): (Vec<_>, Vec<_>) = entries.iter().enumerate().filter_map(write).unzip();
    let previews = operation::preview(client, projects, writes, warnings)?;

    let mut findings = Vec::new();
    for (index, preview) in indexes.into_iter().zip(previews) {
        entries[index].is_judged = preview.is_some();
        let is_meant = |finding: &Finding| entries[index].has_hash_mark && finding.kind == HarmKind::Mistake;
        findings.extend(preview.into_iter().flatten().filter(|finding| !is_meant(finding)));
    }
    let losses = |entry: &Entry| {
        fallback::losses(&entry.secret, entry.current.data.as_ref()?, &entry.data, "first add them to the file")
    };
    findings.extend(entries.iter().filter(|entry| !entry.is_judged).filter_map(losses));
    Ok(findings)
}

impl Entry {
    /// Only the version of the preview is replaced.
    fn cas(&self) -> Option<u64> {
        (self.secret.engine == Engine::V2).then_some(self.current.number)
    }

    fn is_unchanged(&self) -> bool {
        self.current.data.as_ref() == Some(&self.data)
    }
}

fn read_file(name: &str) -> Result<Vec<(String, Data)>, CliError> {
    let name = name.strip_prefix('@').unwrap_or(name);
    let members = input::values::parse(&input::bytes(name)?, name, Numbers::All, &mut Vec::new())?;
    let secret = |(path, value): (String, Value)| match value {
        Value::Object(data) if folder::is_relative(&path) => Ok((path, data)),
        Value::Object(_) => {
            Err(CliError::Usage(format!("`{}` is not a path below the folder; nothing was stored", printable(&path))))
        }
        _ => Err(CliError::Usage(format!(
            "`{name}` does not map paths to secrets; store a single secret with `keyward kv put SECRET @FILE`"
        ))),
    };
    members.into_iter().map(secret).collect()
}

fn preview(session: &mut Session, entries: &[Entry]) -> Result<(), CliError> {
    let mut document = Vec::new();
    let mut rows = Vec::new();
    let empty = Data::new();
    for entry in entries {
        let action = match entry.current.data {
            None => "create",
            Some(_) if entry.is_unchanged() => "keep",
            Some(_) => "replace",
        };

        let keys: Vec<_> = differing(entry.current.data.as_ref().unwrap_or(&empty), &entry.data)
            .map(|(key, values)| match values {
                [None, _] => format!("+{key}"),
                [_, None] => format!("-{key}"),
                _ => format!("~{key}"),
            })
            .collect();
        rows.push(vec![action.to_owned(), printable(&entry.secret.name()), printable(&keys.join(" "))]);
        document.push(json!({"action": action, "secret": entry.secret.name(), "keys": keys}));
    }

    session.output.rows(&Value::Array(document), &["Action", "Secret", "Keys"], &rows)
}
