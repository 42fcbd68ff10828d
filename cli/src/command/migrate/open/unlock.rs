//! Opens a snapshot with its unseal keys or a transit seal.

use std::io::{self, IsTerminal as _};
use std::path::Path;
use std::time::Duration;

use clap::Args;
use keyward_api::transit::{DecryptRequest, Decrypted};
use keyward_model::Secret;
use keyward_model::text::{pasted, printable};
use keyward_sdk::{Client, Setting, Target, Trust};
use keyward_snapshot::{Seal, Sealed, Snapshot, check_key};
use serde_json::Value;

use super::Open;
use crate::command::{Session, trim};
use crate::error::CliError;
use crate::input;

const TRANSIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The server of a transit seal, as in the `seal "transit"` of Vault's configuration.
#[derive(Args, Debug)]
#[command(next_help_heading = "For a transit seal")]
pub(super) struct Transit {
    /// The address of the transit server
    #[arg(long, value_name = "URL", requires = "transit_key")]
    transit_address: Option<String>,
    /// The name of the key
    #[arg(long, value_name = "NAME", requires = "transit_address")]
    transit_key: Option<String>,
    /// The path of the transit engine
    #[arg(long, value_name = "PATH", default_value = "transit")]
    transit_mount: String,
    /// The CA certificate of the transit server [default: the system's trust store]
    #[arg(long, value_name = "FILE")]
    transit_ca_cert: Option<String>,
    /// A file with a token that may decrypt with the key; `-` is standard input [default: prompt]
    #[arg(long, value_name = "FILE")]
    transit_token_file: Option<String>,
}

/// Checks the file, unseals it, and prints its product, version and cluster.
///
/// # Errors
/// The file is not a complete snapshot, or the keys do not decrypt it.
pub(super) fn open(session: &mut Session, open: &Open) -> Result<Snapshot, CliError> {
    session.output.progress("reading the snapshot");
    let sealed = Sealed::open(&open.file);
    session.output.progress("");
    let sealed = sealed?;
    let snapshot = match sealed.seal() {
        Seal::Transit { ciphertext } => sealed.unseal_unwrapped(&open.transit.decrypt(ciphertext)?)?,
        Seal::Shamir { shares, threshold } if open.unseal_keys.is_none() && io::stdin().is_terminal() => {
            session.output.hint(&match (shares, threshold) {
                (1, _) => "sealed by one key".to_owned(),
                _ => format!("sealed by {shares} shares, {threshold} are needed"),
            });
            sealed.unseal(&prompt_keys(session, *threshold)?)?
        }
        Seal::Shamir { .. } => sealed.unseal(&read_keys(open.unseal_keys.as_deref().unwrap_or("-"))?)?,
    };
    let about = snapshot.info();
    let version = about.version.as_ref().map(|version| format!(" {version}")).unwrap_or_default();
    let taken = about.taken.map(|taken| format!(", {}", taken.rounded_to_second().rfc3339())).unwrap_or_default();
    session.output.print_status(&printable(&format!("{}{version}, {}{taken}", about.product, about.cluster_name)))?;
    Ok(snapshot)
}

fn prompt_keys(session: &mut Session, needed: u8) -> Result<Vec<Secret<String>>, CliError> {
    let mut keys: Vec<Secret<String>> = Vec::new();
    while keys.len() < needed.into() {
        let key = input::secret(&format!("unseal key {}", keys.len() + 1))?;
        if !check_key(&key) {
            session.output.hint("not an unseal key: expected 44 characters of base64, or 64 or 66 of hex");
        } else if keys.iter().any(|known| known.expose() == &*key) {
            session.output.hint("that key was given already");
        } else {
            keys.push(Secret::new(key.to_string()));
        }
    }
    Ok(keys)
}

fn read_keys(file: &str) -> Result<Vec<Secret<String>>, CliError> {
    if check_key(file) && !Path::new(file).exists() {
        return Err(CliError::Usage(
            "-unseal-keys takes a file, not a key, which `ps` and the shell's history would show".into(),
        ));
    }
    let keys = keys_in(&input::document(file)?);
    if keys.is_empty() {
        return Err(CliError::Usage(
            "no unseal key was given; name a file that has them with -unseal-keys=FILE".into(),
        ));
    }
    Ok(keys)
}

/// Parses a key file: one key per line, or the text or JSON output of `vault operator init`.
fn keys_in(text: &str) -> Vec<Secret<String>> {
    let owned = |key: &str| Secret::new(key.to_owned());
    if let Ok(document @ (Value::Object(_) | Value::Array(_))) = serde_json::from_str(text) {
        let lists = [&document["unseal_keys_b64"], &document["keys_base64"], &document["keys"], &document];
        let list = lists.into_iter().find_map(Value::as_array);
        return list.into_iter().flatten().filter_map(Value::as_str).map(owned).collect();
    }
    let lines =
        || text.lines().filter_map(|line| line.split('#').next()).map(str::trim).filter(|line| !line.is_empty());
    let is_labelled = |line: &&str| line.to_ascii_lowercase().starts_with("unseal key");
    if lines().any(|line| is_labelled(&line)) {
        return lines().filter(is_labelled).map(owned).collect();
    }
    lines().map(owned).collect()
}

impl Transit {
    /// Uses a separate client, so that the token and certificate for Keyward are never sent to the transit server.
    fn decrypt(&self, ciphertext: &str) -> Result<Secret<String>, CliError> {
        let (Some(address), Some(key)) = (&self.transit_address, &self.transit_key) else {
            return Err(CliError::Server(
                "the snapshot is sealed by a transit server, and recovery keys do not open it\n\
                 name that server as the `seal \"transit\"` of Vault's configuration does: -transit-address=URL -transit-key=NAME"
                    .into(),
            ));
        };
        let token = match &self.transit_token_file {
            Some(file) => input::document(file)?,
            None => input::secret("token of the transit server")?,
        };
        let client = Client::new(Target {
            address: Setting { value: address.clone(), origin: "--transit-address".into() },
            trust: self.transit_ca_cert.clone().map_or(Trust::System, Trust::File),
            identity: None,
            token: Some(Secret::new(pasted(&token).to_owned())),
            namespace: None,
            wrap_ttl: None,
            timeout: TRANSIT_TIMEOUT,
        })?;
        let path = format!("{}/decrypt/{key}", trim(&self.transit_mount));
        let response = client.post(&path, &DecryptRequest { ciphertext }).map_err(|error| match error {
            keyward_sdk::Error::Refused(refusal) => CliError::Server(format!(
                "the transit server refused to decrypt the snapshot's key ({}): {}\n\
                 check -transit-key and -transit-mount, and that the token may update {path}",
                refusal.status,
                printable(&refusal.errors.join("; ").split_whitespace().collect::<Vec<_>>().join(" "))
            )),
            other => other.into(),
        })?;
        let plaintext = response.data::<Decrypted>().and_then(|data| data.plaintext);
        Ok(plaintext.ok_or(CliError::Unexpected("the transit server gave no plaintext".into()))?.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_common_key_file_formats() {
        for (text, expected) in [
            ("a\r\n\r\n  b  \r\n", &["a", "b"][..]),
            ("# production\na # Ann's\n", &["a"]),
            (
                "Unseal Key 1: a\nUnseal Key 2: b\n\nInitial Root Token: x\n\nVault initialized",
                &["Unseal Key 1: a", "Unseal Key 2: b"],
            ),
            (r#"{"unseal_keys_b64": ["a", "b"], "unseal_keys_hex": ["61", "62"], "root_token": "x"}"#, &["a", "b"]),
            (r#"{"keys": ["61"], "keys_base64": ["a"]}"#, &["a"]),
            (r#"["a", "b"]"#, &["a", "b"]),
            ("", &[]),
        ] {
            let keys = keys_in(text);
            assert_eq!(keys.iter().map(|key| key.expose().as_str()).collect::<Vec<_>>(), expected, "{text}");
        }
    }
}
