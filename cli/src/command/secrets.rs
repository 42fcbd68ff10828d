//! `secrets`: which engine is mounted where.

mod store;

use clap::{Args, Subcommand};
use keyward_api::decode;
use keyward_api::mounts::{MountEntry, MountTable};
use keyward_sdk::{Client, Method};
use serde_json::{Map, Value, json};

use super::{Session, mount, trim};
use crate::error::CliError;
use crate::input;
use crate::output::{cell, quoted, text_cell};

/// Members of a JSON object.
type Members = Map<String, Value>;

/// What to do with mounts.
#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Show all mounts
    List(List),
    /// Mount an engine
    Enable(Enable),
    /// Take a mount away, with everything in it
    Disable(Disable),
    /// Mount the same data under another path
    Move(Move),
    /// Change a mount's settings
    Tune(Tune),
    /// Show in which other store the secrets of a mount stand, or how the server gets there
    Store(store::Store),
}

/// How much to show.
#[derive(Args, Debug)]
pub(crate) struct List {
    /// Show settings, too
    #[arg(long)]
    detailed: bool,
}

/// A mount to take away.
#[derive(Args, Debug)]
pub(crate) struct Disable {
    /// The mount
    path: String,
    /// Do not ask first; without a terminal nobody is asked
    #[arg(long)]
    yes: bool,
}

/// From where to where.
#[derive(Args, Debug)]
pub(crate) struct Move {
    /// The mount as it is
    from: String,
    /// The mount as it shall be
    to: String,
}

/// Settings that a mount is given or that change.
#[derive(Args, Debug)]
pub(crate) struct Settings {
    /// What it is for
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// How long leases last if nobody says otherwise
    #[arg(long, value_name = "DURATION")]
    default_lease_ttl: Option<String>,
    /// How long leases last at most
    #[arg(long, value_name = "DURATION")]
    max_lease_ttl: Option<String>,
    /// `unauth` shows the mount to everyone, `hidden` to those who may use it
    #[arg(long, value_name = "WHO")]
    listing_visibility: Option<String>,
    /// An option of the engine, `name=value`; may be given more than once
    #[arg(long, value_name = "NAME=VALUE")]
    options: Vec<String>,
    /// The version of the kv engine: 1 or 2
    #[arg(long, value_name = "NUMBER")]
    version: Option<u64>,
}

/// An engine and where to mount it.
#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  keyward secrets enable -path=team -version=2 kv\n  keyward secrets enable -path=legacy openbao -store=https://bao.example:8200 -store-mount=secret -role-id=ID -secret-id=-"
)]
pub(crate) struct Enable {
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    elsewhere: store::Elsewhere,
    /// Where; without it, at the engine's own name
    #[arg(long, value_name = "PATH")]
    path: Option<String>,
    /// Keep it out of replication between clusters
    #[arg(long)]
    local: bool,
    /// The engine: `kv`, `kv-v2`, …; `openbao`, `hashicorp`, `yaml` and `file` for secrets that stand elsewhere
    engine: String,
}

/// A mount and its new settings.
#[derive(Args, Debug)]
pub(crate) struct Tune {
    #[command(flatten)]
    settings: Settings,
    /// The mount
    path: String,
}

/// Runs one of them.
///
/// # Errors
/// Refused.
pub(crate) fn run(session: &mut Session, command: Command) -> Result<(), CliError> {
    let answering = session.client()?;
    let client = answering.plain();
    match command {
        Command::List(arguments) => list(session, &answering, &arguments),
        Command::Enable(arguments) => {
            let path = trim(arguments.path.as_deref().unwrap_or(&arguments.engine));
            let (config, options) = arguments.settings.parts()?;
            let mut body = json!({"type": arguments.engine, "config": config, "options": options});
            if let Some(description) = &arguments.settings.description {
                body["description"] = description.as_str().into();
            }
            match arguments.elsewhere.body(&arguments.engine)? {
                Some(store) => body["store"] = store,
                None if matches!(&*arguments.engine, "openbao" | "hashicorp") => {
                    let flags = "-store=URL -store-mount=MOUNT -role-id=ID -secret-id=-";
                    let (path, engine) = (quoted(path), &arguments.engine);
                    return Err(CliError::Usage(format!(
                        "say where the secrets stand: `keyward secrets enable -path={path} {engine} {flags}`"
                    )));
                }
                None => {}
            }
            if arguments.local {
                body["local"] = true.into();
            }
            let answer = client.post(&format!("sys/mounts/{path}"), &body)?;
            session.output.warnings(&answer.body);
            session.output.say(&format!("enabled {} at {path}/", arguments.engine))
        }
        Command::Disable(arguments) => disable(session, &client, &arguments),
        Command::Move(Move { from, to }) => mount::relocate(session, &client, trim(&from), trim(&to)),
        Command::Store(arguments) => store::run(session, &arguments),
        Command::Tune(arguments) => {
            let path = trim(&arguments.path);
            let (mut body, options) = arguments.settings.parts()?;
            if let Some(description) = &arguments.settings.description {
                body.insert("description".into(), description.as_str().into());
            }
            if !options.is_empty() {
                body.insert("options".into(), Value::Object(options));
            }
            let answer = client.post(&format!("sys/mounts/{path}/tune"), &Value::Object(body))?;
            session.output.warnings(&answer.body);
            session.output.say(&format!("tuned {path}/"))
        }
    }
}

/// Takes a mount away. Nothing brings its secrets back.
fn disable(session: &mut Session, client: &Client, arguments: &Disable) -> Result<(), CliError> {
    let path = trim(&arguments.path);
    if !arguments.yes {
        mount::agree(session, client, "sys/mounts", path, "goes with everything in it, for good")?;
    }
    client.send(Method::Delete, &format!("sys/mounts/{path}"), &[], None)?;
    session.output.say(&format!("disabled {path}/ (if it was mounted)"))
}

fn list(session: &mut Session, client: &Client, arguments: &List) -> Result<(), CliError> {
    let body = client.get("sys/mounts", &[])?.map_or(Value::Null, |answer| answer.body);
    if session.output.wrapped(&body)? {
        return Ok(());
    }
    let mounts = &body["data"];
    let rows: Vec<_> = decode::<MountTable>(mounts)
        .0
        .into_iter()
        .map(|(path, entry)| {
            let mut row = vec![path, kind(&entry), text_cell(entry.accessor.as_deref())];
            if arguments.detailed {
                row.extend([entry.config.default_lease_ttl, entry.config.max_lease_ttl].map(mount::ttl_cell));
                row.push(cell(&json!(entry.options)));
                row.push(text_cell(entry.uuid.as_deref()));
            }
            row.push(text_cell(entry.description.as_deref()));
            row
        })
        .collect();
    let headers: &[&str] = if arguments.detailed {
        &["Path", "Type", "Accessor", "Default TTL", "Max TTL", "Options", "UUID", "Description"]
    } else {
        &["Path", "Type", "Accessor", "Description"]
    };
    session.output.rows(mounts, headers, &rows)
}

/// The type of a mount, and who keeps its secrets, if that is another store.
fn kind(mount: &MountEntry) -> String {
    let kind = text_cell(mount.kind.as_deref());
    mount.provider.as_deref().map_or_else(|| kind.clone(), |provider| format!("{kind} ({provider})"))
}

impl Settings {
    /// The `config` and the `options` of a mount: only what was given.
    fn parts(&self) -> Result<(Members, Members), CliError> {
        let mut config = Map::new();
        for (name, value) in [
            ("default_lease_ttl", &self.default_lease_ttl),
            ("max_lease_ttl", &self.max_lease_ttl),
            ("listing_visibility", &self.listing_visibility),
        ] {
            if let Some(value) = value {
                config.insert(name.into(), value.as_str().into());
            }
        }
        let mut options = input::labels(&self.options)?;
        if let Some(version) = self.version {
            options.insert("version".into(), version.to_string().into());
        }
        Ok((config, options))
    }
}
