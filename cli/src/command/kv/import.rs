//! `kv import`.

use clap::Args;
use keyward_api::SecretData;
use keyward_api::kv::WriteOptions;
use keyward_model::text::{listed, printable};
use keyward_providers::yaml::Numbers;
use keyward_sdk::Client;
use keyward_sdk::kv::{self, Engine, SecretPath};
use serde_json::{Value, json};

use super::Folder;
use crate::command::Session;
use crate::error::CliError;
use crate::shared::confirm::{Flag, Force, confirm};
use crate::shared::kv::folder::{self, Data, Omissions, Version, differing};
use crate::shared::kv::update;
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
    /// Only show the preview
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
            entries.push(Entry { secret, current, data });
        }
    }

    if !session.global.is_dry_run() {
        preview(session, &entries)?;
    }

    if arguments.dry_run {
        session.output.print_status("nothing was stored: this is a preview")?;
        return omissions.check("preview");
    }

    entries.retain(|entry| !entry.is_unchanged());
    let harm: Vec<_> = entries.iter().flat_map(|entry| entry.harm(session, &client)).collect();
    arguments.force.confirm_all(&harm)?;
    if entries.iter().any(|entry| entry.current.data.is_some()) {
        let text = "this replaces secrets that have other values, which -overwrite allows";
        confirm(text, Flag::Yes(arguments.overwrite || arguments.yes))?;
    }

    let mut count = 0;
    for Entry { secret, current, data } in entries {
        // Only the version of the preview is replaced.
        let options = Some(WriteOptions { cas: (secret.engine == Engine::V2).then_some(current.number) });
        let data = SecretData::new(input::redact_in_dry_run(data));
        let result = kv::write(&client, secret.engine, &secret.value(), &data, options);
        count += usize::from(omissions.catch(secret.name(), result)?.is_some());
    }

    session.output.print_status(&format!("imported {count} into {}/", target.name()))?;
    omissions.check("import")
}

impl Entry {
    fn harm(&self, session: &Session, client: &Client) -> Vec<String> {
        let Some(current) = &self.current.data else { return Vec::new() };
        let mut harm = update::reserved(session, client, &self.secret, self.data.keys(), false);
        let is_lost = |key: &String, old: &Value| self.data.get(key).is_none_or(|new| new == "" && old != "");
        let lost: Vec<_> = current.iter().filter(|(key, old)| is_lost(key, old)).map(|(key, _)| key.clone()).collect();
        if !lost.is_empty() {
            let name = self.secret.name();
            harm.push(format!("this would drop or empty {} in {name}: first add them to the file", listed(lost)));
        }
        harm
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
