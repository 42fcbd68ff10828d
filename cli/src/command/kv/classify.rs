//! `kv classify`: corrects which keys count as credentials.

use clap::Args;
use keyward_model::text::printable;
use serde_json::{Value, json};

use crate::command::Session;
use crate::error::CliError;

const PATH: &str = "sys/key-classes";

/// Arguments of `kv classify`.
#[derive(Args)]
#[command(after_help = "Examples:\n  keyward kv classify -setting THEME_VARIANT BUILD_HASH\n  keyward kv classify")]
pub(crate) struct Classify {
    /// Keys with these names never need to be replaced
    #[arg(long, group = "class", requires = "names")]
    setting: bool,
    /// Keys with these names are secret
    #[arg(long, group = "class", requires = "names")]
    credential: bool,
    /// Let Keyward judge these names again
    #[arg(long, group = "class", requires = "names")]
    reset: bool,
    /// Names of keys, in every secret; without any, the corrections are listed
    #[arg(requires = "class")]
    names: Vec<String>,
}

pub(super) fn classify(session: &mut Session, arguments: &Classify) -> Result<(), CliError> {
    let (class, effect) = match arguments {
        Classify { setting: true, .. } => {
            ("setting", "a setting, unless it has a private key or a URL with a password")
        }
        Classify { credential: true, .. } => ("credential", "a credential"),
        Classify { reset: true, .. } => ("automatic", "judged by its name and value"),
        _ => return list(session),
    };

    let client = session.client()?.plain();
    for name in &arguments.names {
        client.put(PATH, &json!({ "name": name, "class": class }))?;
        session.output.print_status(&format!("in every secret, {} is now {effect}", printable(name)))?;
    }
    Ok(())
}

fn list(session: &mut Session) -> Result<(), CliError> {
    let body = session.client()?.plain().get_body(PATH, &[])?;
    let corrections = &body["data"]["corrections"];
    let row = |it: &Value| ["name", "class", "set_by", "set_at"].map(|at| printable(it[at].as_str().unwrap_or("")));
    let rows: Vec<_> = corrections.as_array().into_iter().flatten().map(|it| row(it).to_vec()).collect();
    if rows.is_empty() {
        return Err(CliError::Absent("no name of a key is corrected".into(), None));
    }
    session.output.rows(corrections, &["Name", "Class", "Set by", "Set at"], &rows)
}
