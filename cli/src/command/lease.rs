//! `lease`: look-up, renewal and revocation of leases.

use clap::{Args, Subcommand};
use keyward_sdk::{Error, Refusal};
use serde_json::{Value, json};

use super::{Session, trim};
use crate::error::CliError;

/// The `lease` subcommands.
#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Show the details of a lease
    Lookup(Which),
    /// Renew a lease
    Renew(Renew),
    /// Revoke a lease, or all leases below a prefix, with their tokens or secrets
    Revoke(Revoke),
}

/// A lease.
#[derive(Args, Debug)]
pub(crate) struct Which {
    /// The lease ID: PREFIX followed by a key from `keyward list sys/leases/lookup/PREFIX`
    id: String,
}

/// Arguments of `lease renew`.
#[derive(Args, Debug)]
pub(crate) struct Renew {
    /// Requested TTL, counted from now
    #[arg(long, short, value_name = "DURATION")]
    increment: Option<String>,
    /// The lease ID: PREFIX followed by a key from `keyward list sys/leases/lookup/PREFIX`
    id: String,
}

/// Arguments of `lease revoke`.
#[derive(Args, Debug)]
pub(crate) struct Revoke {
    /// Treat the ID as a prefix and revoke all matching leases
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    prefix: Option<bool>,
    /// Remove the leases even if their secrets cannot be revoked
    #[arg(long, short, requires = "prefix")]
    force: bool,
    /// Wait for the revocation to finish instead of queueing it
    #[arg(long)]
    sync: bool,
    /// The lease ID or prefix
    id: String,
}

/// Runs a `lease` subcommand.
///
/// # Errors
/// The request fails, or the server has no leases.
pub(crate) fn run(session: &mut Session, command: &Command) -> Result<(), CliError> {
    match command {
        Command::Lookup(Which { id }) => {
            let body = put(session, "sys/leases/lookup", &json!({"lease_id": id.trim()}))?;
            session.output.envelope(&body, &body["data"])
        }
        Command::Renew(Renew { increment, id }) => {
            let mut request = json!({"lease_id": id.trim()});
            if let Some(increment) = increment {
                request["increment"] = increment.as_str().into();
            }
            let body = put(session, "sys/leases/renew", &request)?;
            let rendered = json!({
                "lease_id": body["lease_id"],
                "lease_duration": body["lease_duration"],
                "lease_renewable": body["renewable"],
            });
            session.output.envelope(&body, &rendered)
        }
        Command::Revoke(Revoke { prefix, force, sync, id }) => {
            let id = trim(id);
            let (path, body, what) = match (prefix.unwrap_or_default(), force) {
                (true, true) => (format!("sys/leases/revoke-force/{id}"), json!({}), "forgot all leases below"),
                (true, false) => {
                    (format!("sys/leases/revoke-prefix/{id}"), json!({"sync": sync}), "revoked all leases below")
                }
                (false, _) => {
                    ("sys/leases/revoke".to_owned(), json!({"lease_id": id, "sync": sync}), "revoked the lease")
                }
            };
            let response = put(session, &path, &body)?;
            session.output.warnings(&response);
            session.output.print_status(&format!("{what} {id} (if there was any)"))
        }
    }
}

/// Sends a lease request. A 404 means that the server does not support leases.
fn put(session: &Session, path: &str, body: &Value) -> Result<Value, CliError> {
    match session.client()?.put(path, body) {
        Ok(response) => Ok(response.body),
        Err(Error::Refused(Refusal { status: 404, .. })) => Err(CliError::Absent(
            "this server has no leases: its secrets remain until they are deleted".into(),
            Some("for token TTLs: `keyward token lookup`, `renew`, `revoke`".into()),
        )),
        Err(other) => Err(other.into()),
    }
}
