//! `operator restore -path`: one secret or folder from a backup.

use std::path::Path;

use keyward_api::Envelope;
use keyward_api::backup::{RestoredSecret, RestoredSecrets};
use keyward_backup::format::Manifest;
use keyward_model::text::printable;

use super::{Restore, keys};
use crate::command::Session;
use crate::command::operator::cells::cell_of;
use crate::command::operator::split_data;
use crate::error::CliError;

/// Uploads the backup and shows the result for each secret.
pub(super) fn run(
    session: &mut Session,
    arguments: &Restore,
    file: &Path,
    manifest: &Manifest,
    path: &str,
) -> Result<(), CliError> {
    let keys = arguments.key_file.as_deref().map(|key_file| keys::read_keys(manifest, Some(key_file))).transpose()?;
    let query = [("path", path), ("dry_run", if arguments.dry_run { "true" } else { "false" })];
    let response = session.client()?.plain().upload("sys/restore/secrets", &query, file, &keys.unwrap_or_default())?;
    let warnings = response.decode::<Envelope<()>>().warnings;
    let (restored, data) = split_data::<RestoredSecrets>(response);
    let word = |result: &str| if arguments.dry_run && result == "restored" { "to restore" } else { result }.to_owned();
    let row = |secret: &RestoredSecret| {
        let version = secret.version.map(|version| format!(" as version {version}")).unwrap_or_default();
        let reason = secret.reason.as_deref().map(|reason| format!(": {}", printable(reason))).unwrap_or_default();
        vec![cell_of(&secret.path), word(&cell_of(&secret.result)) + &version + &reason]
    };
    let rows: Vec<_> = restored.secrets.iter().map(row).collect();
    session.output.rows(&data, &["Secret", "Result"], &rows)?;
    let count = |result: &str| Some(format!("{} {}", restored.counts.get(result)?, word(result)));
    let counts: Vec<_> =
        ["restored", "unchanged", "skipped", "denied", "failed"].into_iter().filter_map(count).collect();
    let ending = if arguments.dry_run { "; nothing was changed" } else { "" };
    session.output.hint(&format!("\n{}{ending}", counts.join(", ")));
    for warning in warnings.iter().flatten() {
        session.output.hint(&cell_of(warning));
    }
    if count("denied").is_some() {
        session.output.hint("the token needs `read` on each secret, and `create` or `update`");
    }
    let has = |result: &str| restored.counts.contains_key(result);
    let succeeded = (has("restored") || has("unchanged")) && !has("denied") && !has("failed");
    if succeeded { Ok(()) } else { Err(CliError::Quiet(2)) }
}
