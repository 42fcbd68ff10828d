//! `kv put`, `kv get` and `kv patch`.

use clap::{Args, ValueEnum};
use keyward_api::SecretData;
use keyward_api::bulk_operations::BulkPreview;
use keyward_api::kv::{SecretVersion, WriteOptions};
use keyward_api::outcome::{Finding, HarmKind};
use keyward_api::projects::ProjectLines;
use keyward_api::variables::BulkEdit;
use keyward_sdk::kv::{self, SecretPath};
use keyward_sdk::{Client, Refusal};
use serde_json::{Map, Value, json};

use crate::command::Session;
use crate::error::CliError;
use crate::shared::confirm::Force;
use crate::shared::kv::get::{Get, print, print_variable};
use crate::shared::kv::given::{failed_pipe, nothing_to_patch, options, patch_on_server, values};
use crate::shared::kv::{Name, absent, fallback, operation, outcome, previous, update};
use crate::shared::project::lines;
use crate::terminal::{input, vault_words};

/// A new version.
#[derive(Args)]
#[command(
    after_help = "Examples:\n  keyward kv put secret/app/db password=-            (typed without echo, or piped)\n  keyward kv put secret/app/tls key=@server.key\n  keyward kv put secret/dev/shop @.env               (or @values.json, @values.yaml)\n  keyward kv put -cas=0 secret/app/db password=-     (only if the secret does not exist)"
)]
pub(crate) struct Put {
    #[command(flatten)]
    name: Name,
    /// Replace exactly this version, with all its keys; 0 if there is none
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

    let is_stated = arguments.cas.is_some_and(|version| version > 0);
    let mut own: Vec<_> = failed_pipe(session, &arguments.data, &given).into_iter().collect();
    if !is_stated {
        own.extend(dropped_in_vault(session, &client.plain(), &location, &given.members));
    }
    confirm(session, &location, &arguments.force, own, |projects, warnings| {
        findings_of_put(&client.plain(), &location, projects, &given.members, arguments.cas, warnings)
    })?;

    let client = if is_stated { previous::with_stated_version(&client) } else { client };
    let data = SecretData::new(given.members);
    let write = |client: &Client| {
        kv::write(client, location.engine, &location.value(), &data, Some(WriteOptions { cas: arguments.cas }))
    };
    let response = arguments.force.send_guarded(&session.output, &client, write)?;
    outcome::note_reserved(session, data.expose().keys());
    written(session, &location, &response.body)
}

/// Settles the command's `own` findings. Vault's paths take no project, so in one that maps the secret, the dry run in
/// `preview` also asks whether it will still start.
fn confirm(
    session: &mut Session,
    secret: &SecretPath,
    force: &Force,
    mut own: Vec<Finding>,
    preview: impl FnOnce(&[ProjectLines], &mut Vec<String>) -> Result<Vec<Finding>, CliError>,
) -> Result<(), CliError> {
    let projects = lines::using(session, &[secret.name()], &mut own);
    if projects.is_empty() {
        return force.confirm_with(own, || preview(&[], &mut Vec::new()));
    }

    let mut warnings = Vec::new();
    let found = preview(&projects, &mut warnings)?;
    session.output.warn(warnings);
    if found.iter().any(|finding| finding.kind == HarmKind::Breaks) {
        own.extend(found);
        return force.confirm(own);
    }
    force.confirm_with(own, || Ok(found))
}

/// The server's findings, from the dry run of the write.
pub(super) fn findings_of_put(
    client: &Client,
    secret: &SecretPath,
    projects: &[ProjectLines],
    data: &Map<String, Value>,
    cas: Option<u64>,
    warnings: &mut Vec<String>,
) -> Result<Vec<Finding>, CliError> {
    let write = operation::preview_of_put(client, secret, data, cas).ok().map(|it| BulkPreview { stated: true, ..it });
    let found = operation::findings_with(client, projects, write, warnings);
    // The write itself is judged for everything but the projects.
    if projects.is_empty() { Ok(found.unwrap_or_default()) } else { found }
}

/// The keys that a write would drop in Vault or OpenBao, which make no check of their own.
fn dropped_in_vault(
    session: &Session,
    client: &Client,
    secret: &SecretPath,
    kept: &Map<String, Value>,
) -> Option<Finding> {
    if session.output.has_vault_words() || session.global.is_dry_run() || client.is_keyward().unwrap_or(true) {
        return None;
    }
    let present = update::names(client, secret).ok()?.data?;
    let remedy = format!("`keyward set -secret={} …` keeps the other keys", secret.name());
    fallback::losses(secret, &present, kept, &remedy)
}

/// `kv get`.
pub(super) fn get(session: &mut Session, arguments: Get) -> Result<(), CliError> {
    if !arguments.name.is_of_project(session) {
        return print(session, &arguments);
    }
    let variable = arguments.name.existing_variable(session)?;
    print_variable(session, &variable, arguments)
}

/// `kv patch`.
pub(super) fn patch(session: &mut Session, arguments: &Patch) -> Result<(), CliError> {
    let given = values(session, &arguments.data)?;
    let client = session.client()?;
    let location = arguments.name.locate_to_write(&client)?.versioned()?;

    // `jq` gives null for a field that is missing, and the server cannot tell that from -remove-data.
    let nulls = given.members.iter().filter(|(_, value)| value.is_null() && !session.output.has_vault_words());
    let own = nulls.map(|(key, _)| {
        let finding = Finding::new(HarmKind::Drops, format!("null would remove `{key}`")).variable(key.clone());
        finding.remedy(format!("if you mean that, give -remove-data={key}"))
    });
    let mut own: Vec<_> = own.chain(failed_pipe(session, &arguments.data, &given)).collect();
    if !session.output.has_vault_words() {
        own.extend(absent::misspelt(&client.plain(), &[(&location, None)], &arguments.remove_data));
    }

    let mut changes = given.members;
    changes.extend(arguments.remove_data.iter().map(|member| (member.clone(), Value::Null)));
    confirm(session, &location, &arguments.force, own, |projects, warnings| {
        findings_of_patch(&client.plain(), &location, projects, &changes, warnings)
    })?;

    let merge = || {
        let write = |client: &Client| read_then_write(client, &location, changes.clone(), arguments.cas);
        arguments.force.send_guarded(&session.output, &client, write)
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
    outcome::note_reserved(session, changes.iter().filter(|(_, value)| !value.is_null()).map(|(key, _)| key));
    written(session, &location, &body)
}

/// The server's findings, from the dry run of an edit with the same effect.
fn findings_of_patch(
    client: &Client,
    secret: &SecretPath,
    projects: &[ProjectLines],
    patch: &Map<String, Value>,
    warnings: &mut Vec<String>,
) -> Result<Vec<Finding>, CliError> {
    let changes = patch.iter().map(|(key, value)| (key.clone(), (!value.is_null()).then(|| value.clone()))).collect();
    let edit = BulkEdit { uri: operation::name(client, secret)?, ..update::to_edit(&changes) };
    operation::findings_with(client, projects, [edit], warnings)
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

    let removes = changes.values().any(Value::is_null);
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
    let write = |client: &Client| client.put(&location.value(), &body);
    // The merged value lacks the removed keys, which the server would take for dropped ones.
    let response = if removes { previous::replacing_all(client, write) } else { write(client) };
    Ok(response?.body)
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
