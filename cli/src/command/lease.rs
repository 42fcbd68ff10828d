//! `lease`: how long a secret lasts that a server made for one caller.

use clap::{Args, Subcommand};
use keyward_sdk::{Error, Refusal};
use serde_json::{Value, json};

use super::{Session, trim};
use crate::error::CliError;

/// What to do with leases.
#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Show what is known about a lease
    Lookup(Which),
    /// Make a lease last longer
    Renew(Renew),
    /// End a lease, or all below a prefix, with the tokens or secrets that belong to them
    Revoke(Revoke),
}

/// A lease.
#[derive(Args, Debug)]
pub(crate) struct Which {
    /// Its id, as `keyward list sys/leases/lookup/PREFIX` shows it, with the prefix
    id: String,
}

/// A lease and for how long.
#[derive(Args, Debug)]
pub(crate) struct Renew {
    /// For how long from now
    #[arg(long, short, value_name = "DURATION")]
    increment: Option<String>,
    /// Its id, as `keyward list sys/leases/lookup/PREFIX` shows it, with the prefix
    id: String,
}

/// What to end.
#[derive(Args, Debug)]
pub(crate) struct Revoke {
    /// End all leases whose ids begin with this
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    prefix: Option<bool>,
    /// Forget the leases also where the secrets behind them cannot be ended
    #[arg(long, short, requires = "prefix")]
    force: bool,
    /// Come back when it is done, not when it is taken on
    #[arg(long)]
    sync: bool,
    /// The id, or what the ids begin with
    id: String,
}

/// Runs one of them.
///
/// # Errors
/// Refused, or a server without leases.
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
            let shown = json!({
                "lease_id": body["lease_id"],
                "lease_duration": body["lease_duration"],
                "lease_renewable": body["renewable"],
            });
            session.output.envelope(&body, &shown)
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
            let answer = put(session, &path, &body)?;
            session.output.warnings(&answer);
            session.output.say(&format!("{what} {id} (if there was any)"))
        }
    }
}

/// A server that makes no secrets of its own has no such paths.
fn put(session: &Session, path: &str, body: &Value) -> Result<Value, CliError> {
    match session.client()?.put(path, body) {
        Ok(answer) => Ok(answer.body),
        Err(Error::Refused(Refusal { status: 404, .. })) => Err(CliError::Absent(
            "this server has no leases: what is kept in it lasts until somebody deletes it".into(),
            Some("a token's time: `keyward token lookup`, `renew`, `revoke`".into()),
        )),
        Err(other) => Err(other.into()),
    }
}
