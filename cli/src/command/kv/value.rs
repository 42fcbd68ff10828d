//! `kv put`, `kv get` and `kv patch`.

use clap::{Args, ValueEnum};
use keyward_api::SecretData;
use keyward_api::kv::{SecretVersion, WriteOptions};
use keyward_sdk::kv::{self, SecretPath};
use keyward_sdk::{Client, Refusal};
use serde_json::{Map, Value, json};

use crate::command::Session;
use crate::error::CliError;
use crate::shared::confirm::Force;
use crate::shared::kv::Name;
use crate::shared::kv::folder::Version;
use crate::shared::kv::get::{Get, print, print_variable};
use crate::shared::kv::given::{failed_pipe, nothing_to_patch, options, patch_on_server, values};
use crate::shared::kv::update;
use crate::terminal::text::suggestion;
use crate::terminal::{input, vault_words};

/// A new version.
#[derive(Args)]
#[command(
    after_help = "Examples:\n  keyward kv put secret/app/db password=-            (typed without echo, or piped)\n  keyward kv put secret/app/tls key=@server.key\n  keyward kv put secret/dev/shop @.env               (or @values.json, @values.yaml)\n  keyward kv put -cas=0 secret/app/db password=-     (only if the secret does not exist)"
)]
pub(crate) struct Put {
    #[command(flatten)]
    name: Name,
    /// Write only if this is the current version; 0 if there is none
    #[arg(long, value_name = "VERSION")]
    cas: Option<u64>,
    /// `name=-` (standard input), `name=@file`, `name=value`, or all keys as .env, JSON or YAML: `@file`, `-`
    #[arg(required = true)]
    data: Vec<String>,
    #[command(flatten)]
    force: Force,
}

/// Arguments of `kv patch`.
#[derive(Args)]
pub(crate) struct Patch {
    #[command(flatten)]
    name: Name,
    /// Write only if this is the current version
    #[arg(long, value_name = "VERSION")]
    cas: Option<u64>,
    /// `patch` merges on the server; `rw` reads, merges locally and writes [default: `patch`, falling back to `rw`]
    #[arg(long, value_enum)]
    method: Option<PatchMethod>,
    /// Key to remove; may be repeated
    #[arg(long, value_name = "KEY")]
    remove_data: Vec<String>,
    /// As for `put`
    #[arg(required_unless_present = "remove_data")]
    data: Vec<String>,
    #[command(flatten)]
    force: Force,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum PatchMethod {
    Patch,
    Rw,
}

/// `kv put`.
pub(super) fn put(session: &mut Session, arguments: &Put) -> Result<(), CliError> {
    let given = values(session, &arguments.data)?;
    let client = session.client()?;
    let mut location = arguments.name.locate_to_write(&client)?.writable()?;
    if arguments.cas.is_some() {
        location = location.versioned()?;
    }

    let mut harm = update::reserved(session, &client.plain(), &location, given.members.keys(), false);
    harm.extend(failed_pipe(session, &arguments.data, &given));
    if !arguments.force.force {
        harm.extend(dropped_in_vault(session, &client.plain(), &location, &given.members));
    }
    arguments.force.confirm_all(&harm)?;

    let data = SecretData::new(given.members);
    let write = |client: &Client| {
        kv::write(client, location.engine, &location.value(), &data, Some(WriteOptions { cas: arguments.cas }))
    };
    let response = arguments.force.send_guarded(&session.output, &client, write)?;
    written(session, &location, &response.body)
}

/// The keys that a write would drop in Vault or OpenBao, which make no check of their own.
fn dropped_in_vault(
    session: &Session,
    client: &Client,
    secret: &SecretPath,
    kept: &Map<String, Value>,
) -> Option<String> {
    if session.output.has_vault_words() || session.global.is_dry_run() || client.is_keyward().unwrap_or(true) {
        return None;
    }
    let present = update::names(client, secret).ok()?.data?;
    let dropped: Vec<_> = present.keys().filter(|key| !kept.contains_key(*key)).map(|key| format!("`{key}`")).collect();
    let name = secret.name();
    let advice = format!("`keyward set -secret={name} …` keeps the other keys");
    (!dropped.is_empty()).then(|| format!("this would drop {} from {name}; {advice}", dropped.join(", ")))
}

/// `kv get`.
pub(super) fn get(session: &mut Session, arguments: Get) -> Result<(), CliError> {
    if !arguments.name.is_of_project(session) {
        return print(session, &arguments);
    }
    let variable = arguments.name.existing_variable(session, Force::GIVEN)?;
    print_variable(session, &variable, arguments)
}

/// `kv patch`.
pub(super) fn patch(session: &mut Session, arguments: &Patch) -> Result<(), CliError> {
    let given = values(session, &arguments.data)?;
    let client = session.client()?;
    let location = arguments.name.locate_to_write(&client)?.versioned()?;

    let mut harm = update::reserved(session, &client.plain(), &location, given.members.keys(), false);
    harm.extend(failed_pipe(session, &arguments.data, &given));
    // `jq` gives null for a field that is missing.
    let nulls = given.members.iter().filter(|(_, value)| value.is_null() && !session.output.has_vault_words());
    harm.extend(nulls.map(|(key, _)| format!("null would remove `{key}`: if you mean that, give -remove-data={key}")));
    harm.extend(missing_keys(session, &client.plain(), &location, &arguments.remove_data));
    arguments.force.confirm_all(&harm)?;

    let mut changes = given.members;
    changes.extend(arguments.remove_data.iter().map(|member| (member.clone(), Value::Null)));
    // A merged value lacks the removed keys, which the server would take for dropped ones.
    let merging = if arguments.remove_data.is_empty() { arguments.force } else { Force::GIVEN };
    let merge = || {
        let write = |client: &Client| read_then_write(client, &location, changes.clone(), arguments.cas);
        merging.send_guarded(&session.output, &client, write)
    };
    let send = |client: &Client| patch_on_server(client, &location, &changes, arguments.cas);

    let body = match arguments.method {
        Some(PatchMethod::Rw) => merge()?,
        method => match arguments.force.send_guarded(&session.output, &client, send) {
            // The token may lack the capability `patch`, or the server the method.
            Err(CliError::Refused(patch)) if method.is_none() && matches!(patch.status, 403 | 405) => match merge() {
                // The right to read would not be enough.
                Err(CliError::Refused(Refusal { status: 403, method: "GET", .. })) if patch.status == 403 => {
                    return Err(CliError::Refused(patch));
                }
                other => other?,
            },
            other => other?,
        },
    };
    written(session, &location, &body)
}

/// The keys to remove that the secret is known to lack, and that may be misspelt.
fn missing_keys(session: &Session, client: &Client, secret: &SecretPath, keys: &[String]) -> Vec<String> {
    if keys.is_empty() || session.output.has_vault_words() {
        return Vec::new();
    }
    let Ok(Some(Version { data: Some(known), .. })) = update::subkeys(client, secret) else { return Vec::new() };
    let missing = keys.iter().filter(|key| !known.contains_key(*key));
    missing.map(|key| format!("{} has no key `{key}`{}", secret.name(), suggestion("", key, known.keys()))).collect()
}

fn read_then_write(
    client: &Client,
    location: &SecretPath,
    changes: Map<String, Value>,
    cas: Option<u64>,
) -> Result<Value, CliError> {
    let current = client.plain().get(&location.value(), &[])?.filter(|reply| reply.status < 300);
    let current: SecretVersion = current.map(|response| response.parse_data()).transpose()?.unwrap_or_default();
    let (Some(data), Some(version)) = (current.data, current.metadata.version) else {
        return Err(nothing_to_patch(location));
    };

    let mut data = input::redact_in_dry_run(data.expose().clone());
    for (name, value) in changes {
        if value.is_null() {
            data.remove(&name);
        } else {
            data.insert(name, value);
        }
    }

    // Check-and-set ensures that only the version just read is replaced.
    let body = json!({"data": data, "options": options(Some(cas.unwrap_or(version)))});
    Ok(client.put(&location.value(), &body)?.body)
}

/// Prints the result of a write.
pub(super) fn written(session: &mut Session, location: &SecretPath, body: &Value) -> Result<(), CliError> {
    if body.is_null() {
        return session
            .output
            .print_outcome(&format!("wrote {}", location.name()), &vault_words::written(&location.value()));
    }
    if body["data"].as_object().is_some_and(|data| !data.contains_key("version")) {
        return Err(CliError::missing_field("version"));
    }
    session.output.envelope(body, &body["data"])
}
