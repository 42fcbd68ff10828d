//! `kv delete`, `destroy` and `rollback`.

use clap::Args;
use keyward_api::bulk_operations::{BulkDelete, BulkDestroy, BulkOperation, BulkRequest, BulkRollback};
use keyward_api::kv::SecretVersion;
use keyward_api::outcome::{Accepted, Finding, HarmKind};
use keyward_model::text::{printable, quoted};
use keyward_sdk::kv::SecretPath;
use keyward_sdk::{Client, Reference};
use serde_json::json;

use super::value::{findings_of_put, written};
use crate::command::Session;
use crate::error::CliError;
use crate::shared::confirm::Force;
use crate::shared::kv::variable::Variable;
use crate::shared::kv::{Name, folder, operation, previous};
use crate::shared::project::lines;
use crate::shared::variables::Target;
use crate::shared::{secret, typos};
use crate::terminal::{input, vault_words};

/// Arguments of `kv delete`.
#[derive(Args)]
pub(crate) struct Delete {
    #[command(flatten)]
    name: Name,
    /// Comma-separated versions to delete instead of the current one
    #[arg(long, value_name = "VERSIONS", value_delimiter = ',')]
    versions: Vec<u64>,
    /// Delete the current version of every secret below a folder
    #[arg(long, short, conflicts_with = "versions")]
    recursive: bool,
    /// With -r, do not ask
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    force: Force,
}

/// Versions of one secret.
#[derive(Args)]
pub(crate) struct VersionList {
    #[command(flatten)]
    name: Name,
    /// Comma-separated versions
    #[arg(long, value_name = "VERSIONS", value_delimiter = ',', required = true)]
    versions: Vec<u64>,
    #[command(flatten)]
    force: Force,
}

/// Arguments of `kv rollback`.
#[derive(Args)]
pub(crate) struct Rollback {
    #[command(flatten)]
    name: Name,
    /// The version whose value becomes the newest [default for a variable: the one that readers had before]
    #[arg(long, value_name = "VERSION")]
    version: Option<u64>,
    /// Only this key, also from a version that the rotation of another key has disabled
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    #[command(flatten)]
    force: Force,
}

/// The effect of a request on a list of versions.
#[derive(Clone, Copy)]
pub(super) enum Action<'a> {
    Delete(&'a Force),
    Destroy(&'a Force),
    Undelete,
}

/// `kv delete`.
pub(super) fn delete(session: &mut Session, arguments: &Delete) -> Result<(), CliError> {
    if !arguments.recursive && arguments.versions.is_empty() && arguments.name.is_of_project(session) {
        let variable = arguments.name.existing_variable(session)?;
        let client = session.client()?.plain();
        return variable.delete(session, &client, &arguments.force);
    }

    let client = session.client()?;
    if arguments.recursive {
        let folder = keyward_sdk::kv::locate(&client, arguments.name.mount.as_deref(), &arguments.name.path)?;
        return folder::delete(session, &client.plain(), &folder.in_kv_mount()?, arguments.yes, &arguments.force);
    }
    if !arguments.versions.is_empty() {
        // Only for its error, which advises the right to write.
        arguments.name.locate_to_write(&client)?;
        return post(session, &client, &arguments.name, &arguments.versions, Action::Delete(&arguments.force))
            .map(drop);
    }
    if let Some(variable) = Variable::find(session, &client, &arguments.name)? {
        return variable.delete(session, &client.plain(), &arguments.force);
    }

    let location = arguments.name.locate_to_write(&client)?.writable()?;
    arguments.force.confirm(typos::of_deletion(session))?;
    let delete = |client: &Client| client.delete(&location.value(), &[]);
    arguments.force.send_guarded(&session.output, &client, delete)?;
    let undo = if location.keeps_deleted {
        format!(" (`keyward kv undelete {}` brings it back)", quoted(&location.name()))
    } else {
        String::new()
    };
    session.output.print_outcome(
        &format!("deleted {}, if it was there{undo}", location.name()),
        &vault_words::deleted(&location.value()),
    )
}

/// `kv destroy`.
pub(super) fn destroy(session: &mut Session, arguments: &VersionList) -> Result<(), CliError> {
    let client = session.client()?;
    post(session, &client, &arguments.name, &arguments.versions, Action::Destroy(&arguments.force)).map(drop)
}

/// Sends the versions to the route of the action, reports that, and returns the secret.
pub(super) fn post(
    session: &mut Session,
    client: &Client,
    name: &Name,
    versions: &[u64],
    action: Action<'_>,
) -> Result<SecretPath, CliError> {
    let client = client.plain();
    Variable::refuse(session, &client, name)?;

    let location = name.locate(&client)?.versioned()?;
    let (prefix, done) = match action {
        Action::Delete(_) => ("delete", "deleted"),
        Action::Destroy(_) => ("destroy", "permanently destroyed"),
        Action::Undelete => ("undelete", "undeleted"),
    };

    let numbers: Vec<_> = versions.iter().map(u64::to_string).collect();
    let body = json!({"versions": numbers});
    let send = |client: &Client| client.put(&location.below(prefix), &body);
    let reply = match action {
        Action::Delete(force) | Action::Destroy(force) => {
            let request = |uri: String| -> BulkOperation {
                if matches!(action, Action::Destroy(_)) {
                    BulkDestroy { uri, versions: versions.to_vec() }.into()
                } else {
                    BulkDelete { uri, versions: Some(versions.to_vec()) }.into()
                }
            };
            let preview = || operation::findings(&client, operation::uri(&client, &location).map(request));
            // The version that was meant, perhaps with a leaked value, would stay.
            force.confirm_with(typos::mistakes(session), preview)?;
            force.send_guarded(&session.output, &client, send)?
        }
        Action::Undelete => send(&client)?,
    };
    session.output.warnings(&reply.body);
    if session.global.names.is_absent {
        return Ok(location);
    }

    let in_vault = match prefix {
        "delete" => vault_words::deleted(&location.value()),
        _ => vault_words::written(&location.below(prefix)),
    };
    session.output.print_outcome(
        &format!("{done} {} of {}, where there was one", listed(&numbers), location.name()),
        &in_vault,
    )?;
    Ok(location)
}

/// `kv rollback`.
pub(super) fn rollback(session: &mut Session, arguments: &Rollback) -> Result<(), CliError> {
    if arguments.key.is_none() && arguments.name.is_of_project(session) {
        let variable = Target::default().variable(session, &arguments.name.path)?;
        let client = session.client()?.plain();
        let done = rollback_variable(session, &client, &variable, arguments);
        return done.map_err(|error| arguments.name.unless_mount(session, error));
    }

    let client = session.client()?;
    let read = client.plain();
    if arguments.key.is_none()
        && let Some(variable) = Variable::find(session, &read, &arguments.name)?
    {
        return rollback_variable(session, &read, &variable, arguments);
    }

    let Some(version) = arguments.version else {
        return Err(CliError::Usage("give --version=VERSION, or name one variable as `path#KEY`".into()));
    };
    let location = arguments.name.locate_to_write(&client)?.versioned()?;
    if let Some(key) = &arguments.key {
        return rollback_key(session, &read, (&location, key), version, Vec::new(), &arguments.force);
    }

    let current: SecretVersion = read.get_data(&location.value(), &[])?.unwrap_or_default();
    let Some(cas) = current.metadata.version else { return Err(location.absent(None).into()) };
    let wanted = version.to_string();
    let old = read.get_data::<SecretVersion>(&location.value(), &[("version", &wanted)])?;

    let gone = |why: &str, hint: Option<String>| {
        CliError::Absent(
            format!("version {wanted} of `{}` {why}: there is nothing to go back to", location.name()),
            hint,
        )
    };

    let Some(old) = old else {
        return Err(gone(
            "is not there, or is disabled",
            Some(format!(
                "list the versions: `keyward kv metadata get {}`\nafter a rotation, bring back another key with -key=NAME",
                location.name()
            )),
        ));
    };

    if old.metadata.destroyed {
        return Err(gone("was destroyed", None));
    }
    if old.expired {
        return Err(gone("has expired", None));
    }

    // Check the value, not the deletion time, which may be in the future.
    let Some(data) = old.data else {
        let undo = format!("first: `keyward kv undelete -versions={wanted} {}`", location.name());
        return Err(gone("is deleted", Some(undo)));
    };

    // Vault's paths take no project, so a dry run asks whether it will still start. The write finds all other harm.
    let mut findings = Vec::new();
    let projects = lines::using(session, &[location.name()], &mut findings);
    if !projects.is_empty() {
        let mut warnings = Vec::new();
        let found = findings_of_put(&read, &location, &projects, data.expose(), Some(cas), &mut warnings)?;
        session.output.warn(warnings);
        findings.extend(found.into_iter().filter(|finding| finding.kind == HarmKind::Breaks));
    }
    arguments.force.confirm(findings)?;

    // Check-and-set refuses the rollback if somebody has written since the read above.
    let body = json!({"data": input::redact_in_dry_run(data.expose().clone()), "options": {"cas": cas}});
    // The version is named, so a key that it lacks is no mistake.
    let write = |client: &Client| previous::replacing_all(client, |client| client.put(&location.value(), &body));
    let reply = arguments.force.send_guarded(&session.output, &client, write)?;
    written(session, &location, &reply.body)
}

fn rollback_variable(
    session: &mut Session,
    client: &Client,
    variable: &Variable,
    arguments: &Rollback,
) -> Result<(), CliError> {
    let Some(version) = arguments.version else { return variable.undo(session, client, &arguments.force) };
    variable.require_current()?;
    let secret = variable.secret.clone().versioned()?;
    rollback_key(session, client, (&secret, &variable.key), version, variable.findings.clone(), &arguments.force)
}

fn rollback_key(
    session: &mut Session,
    client: &Client,
    (location, key): (&SecretPath, &str),
    version: u64,
    mut own: Vec<Finding>,
    force: &Force,
) -> Result<(), CliError> {
    let name = format!("{}#{key}", location.name());
    let uri = Reference { name: location.name(), key: Some(key.to_owned()), ..Reference::default() }.uri();
    let change = BulkRollback { uri: secret::pointer(client, &uri)?.to_string(), version };
    let projects = lines::using(session, &[location.name()], &mut own);
    let send = |accepted: &Accepted| {
        let request = BulkRequest { projects: projects.clone(), ..BulkRequest::of([change.clone()]) };
        operation::post(client, BulkRequest { continue_on_error: true, force: accepted.clone(), ..request })
    };
    let result = force.send_with(own, || operation::findings(client, [change.clone()]), send)?.only()?;
    session.output.warn(&result.warnings);
    if !result.is_done() {
        return Err(CliError::Absent(printable(&format!("{name} was not rolled back")), result.cause().map(printable)));
    }
    let end = if result.unchanged { "already; nothing changed" } else { "again" };
    session.output.print_status(&printable(&format!("{name} has its value of version {version} {end}")))
}

fn listed(numbers: &[String]) -> String {
    match numbers {
        [one] => format!("version {one}"),
        several => format!("versions {}", several.join(", ")),
    }
}
