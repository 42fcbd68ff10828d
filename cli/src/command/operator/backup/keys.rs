//! Reads the keys that decrypt a backup: a key file, a passphrase or shares.

use std::io::{self, IsTerminal as _};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyward_backup::format::Manifest;
use keyward_model::SecretBytes;

use crate::error::CliError;
use crate::input;

/// Reads the keys from `key_file`, the terminal or standard input, in that order. A file or standard input has one key,
/// passphrase or share per line.
///
/// # Errors
/// No key was given, or the keys match no seal of the backup.
pub(crate) fn read_keys(manifest: &Manifest, key_file: Option<&Path>) -> Result<Vec<SecretBytes>, CliError> {
    let missing = || {
        CliError::Usage(format!(
            "no key is available: this backup needs {}\n\
             name a file with -key-file=FILE; shares or a passphrase can also be read from standard input, one per line",
            manifest.required_keys()
        ))
    };
    let needed = manifest.seals.iter().filter(|seal| seal.kind != "keyfile").map(|seal| seal.threshold).max();
    let mut shares = Vec::new();
    if key_file.is_none() && io::stdin().is_terminal() {
        for number in 1..=needed.ok_or_else(missing)? {
            let prompt = if number == 1 { "share or passphrase".to_owned() } else { format!("share {number}") };
            if let Some(keys) = add(manifest, &mut shares, &input::secret(&prompt)?) {
                return Ok(keys);
            }
            if shares.is_empty() {
                break;
            }
        }
    } else {
        if key_file.is_none() && needed.is_none() {
            return Err(missing());
        }
        let text = input::document(&key_file.map_or("-".into(), Path::to_string_lossy))?;
        let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty()).peekable();
        lines.peek().ok_or_else(missing)?;
        if let Some(keys) = lines.find_map(|line| add(manifest, &mut shares, line)) {
            return Ok(keys);
        }
    }
    Err(CliError::Local(manifest.wrong_key().to_string()))
}

/// Tries `line` as one more share or a key, then as a passphrase. Returns the keys once they open the backup.
fn add(manifest: &Manifest, shares: &mut Vec<SecretBytes>, line: &str) -> Option<Vec<SecretBytes>> {
    let is_first = shares.is_empty();
    let text = input::unlabelled(line);
    let decoded = hex::decode(text).ok().or_else(|| STANDARD.decode(text).ok()).map(SecretBytes::new);
    if let Some(share) = decoded.filter(|new| shares.iter().all(|share| share.expose() != new.expose())) {
        shares.push(share);
        if manifest.root_key(shares).is_ok() {
            return Some(std::mem::take(shares));
        }
    }
    let passphrase = vec![SecretBytes::new(line.as_bytes().to_vec())];
    (is_first && manifest.root_key(&passphrase).is_ok()).then_some(passphrase)
}
