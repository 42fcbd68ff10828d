//! What `secrets` and `auth` do alike: before a mount is removed somebody is asked, and a move is followed to its end.

use std::time::Duration;

use keyward_api::mounts::{MountEntry, MountTable, Remount};
use keyward_sdk::time::pause;
use keyward_sdk::{Client, Error};
use serde_json::json;

use super::Session;
use crate::error::CliError;
use crate::input;
use crate::output::{duration, text_cell};

/// How often to ask whether a move is done, and the pause in between: half a minute in all.
const LOOKS_MAX: usize = 120;
const LOOK_AGAIN_AFTER: Duration = Duration::from_millis(250);

/// Has somebody at the terminal agree that the mount `path` is removed; `table` is the path of the API that lists it, and
/// `loss` says what goes with it. Where nobody is, nothing is looked up either: the token may be good for one request.
///
/// # Errors
/// Nobody agreed, or no answer.
pub(super) fn agree(session: &Session, client: &Client, table: &str, path: &str, loss: &str) -> Result<(), CliError> {
    if session.global.only_shows() || !input::is_attended() {
        return Ok(());
    }
    let Some(mount) = found(client, table, path)? else { return Ok(()) };
    if input::agreed(&format!("{mount} {loss}. To go on, type `{path}`"), path)? {
        return Ok(());
    }
    Err(CliError::Usage(format!("nothing was removed: `{path}` was not typed; --yes removes without asking")))
}

/// What is mounted at `path`, in words; `None` if it is certain that nothing is. Whoever may disable a mount need not be
/// allowed to see it.
fn found(client: &Client, table: &str, path: &str) -> Result<Option<String>, CliError> {
    let name = format!("{path}/");
    let mounts: MountTable = match client.get(table, &[]) {
        Ok(Some(response)) => response.data().unwrap_or_default(),
        Ok(None) | Err(Error::Refused(_)) => return Ok(Some(name)),
        Err(error) => return Err(error.into()),
    };
    let words = |mount: &MountEntry| {
        let version = mount.version().map_or_else(String::new, |version| format!(", version {version}"));
        format!("{name} ({}{version})", text_cell(mount.kind.as_deref()))
    };
    Ok(mounts.get(&name).map(words))
}

/// Moves a mount. OpenBao and Vault answer before they have done it, so the end is waited for.
///
/// # Errors
/// Refused, or the server could not do it.
pub(super) fn relocate(session: &mut Session, client: &Client, from: &str, to: &str) -> Result<(), CliError> {
    let answer = client.post("sys/remount", &json!({"from": from, "to": to}))?;
    let id = answer.data::<Remount>().unwrap_or_default().migration_id;
    let status = format!("sys/remount/status/{id}");
    for _ in 0..LOOKS_MAX {
        let remount: Remount = match client.get(&status, &[]) {
            Ok(Some(response)) => response.data().unwrap_or_default(),
            // Whoever may move a mount need not be allowed to see how that goes.
            Ok(None) | Err(Error::Refused(_)) => break,
            Err(error) => return Err(error.into()),
        };
        match remount.migration_info.status.as_str() {
            "success" => return session.output.say(&format!("moved {from}/ to {to}/")),
            "failure" => {
                let hint = "the server's log has the reason".to_owned();
                return Err(CliError::Absent(format!("the server could not move {from}/ to {to}/"), Some(hint)));
            }
            _ => pause(LOOK_AGAIN_AFTER),
        }
    }
    session.output.say(&format!("the server moves {from}/ to {to}/; whether it is done: keyward read {status}"))
}

/// Formats a TTL of a mount; 0 is the system default.
pub(super) fn ttl_cell(seconds: u64) -> String {
    if seconds == 0 { "system".to_owned() } else { duration(seconds) }
}
