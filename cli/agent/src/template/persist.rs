//! The block `cache.persist`: a file that passes the token and the templates' leases to the next agent.

use keyward_api::Hidden;
use keyward_model::Secret;
use keyward_sdk::{Client, DpopSigner, Error};
use serde::{Deserialize, Serialize};

use super::secrets::{Call, Secrets};
use crate::config::Block;
use crate::describe;
use crate::file::{Access, Destination};

pub(crate) struct Persist {
    file: Destination,
    /// The key of a bound token. It is apart from the token, so that a copy of one file gives no access.
    key_file: Destination,
    exit_on_err: bool,
    keep_after_import: bool,
    /// The server and the role of this agent.
    login: String,
    pub(super) imported: Option<Handover>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Handover {
    pub(super) login: String,
    pub(super) token: Hidden,
    /// Identifies the key that the token was used with.
    pub(super) thumbprint: Option<String>,
    pub(super) leases: Vec<SavedLease>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct SavedLease {
    pub(super) call: Call,
    pub(super) path: String,
    pub(super) response: serde_json::Value,
    /// When to renew or replace it, in Unix seconds.
    pub(super) due_at: i64,
}

impl Persist {
    pub(crate) fn read(cache: &mut Block) -> Result<Option<Self>, Error> {
        let mut block = cache.block("persist")?;
        // In Vault Agent these two concern the file's encryption, whose key is in the same file.
        block.kind().ok();
        block.text("service_account_token_file")?;

        let Some(folder) = block.path("path")? else { return Ok(None) };
        let access = Access { mode: Some(0o600), ..Access::default() };
        let in_folder = |name: &str| Destination { path: folder.join(name), access, create_dirs: true };
        Ok(Some(Self {
            file: in_folder("keyward-agent-cache.json"),
            key_file: in_folder("keyward-agent-cache.key"),
            exit_on_err: block.flag("exit_on_err")?.unwrap_or(false),
            keep_after_import: block.flag("keep_after_import")?.unwrap_or(true),
            login: String::new(),
            imported: None,
        }))
    }

    /// Returns the key of an earlier agent's token, or else stores a new key for the next agent.
    pub(crate) fn key(&self) -> Result<DpopSigner, Error> {
        if self.file.path.exists()
            && let Some(earlier) = self.read_key()
        {
            return Ok(earlier);
        }

        let signer = DpopSigner::generate()?;
        let text = Secret::new(hex::encode(signer.key().to_bytes().expose()));
        self.key_file.write(text.expose().as_bytes()).map_err(|error| {
            Error::Local(format!("`cache.persist` cannot pass on the key of the token: {}", describe::line(&error)))
        })?;
        Ok(signer)
    }

    /// Reads the file of an earlier agent, and returns its token, which must not reach another server or role.
    pub(crate) fn import(&mut self, login: String, client: &Client) -> Result<Option<Hidden>, Error> {
        self.login = login;
        if !self.file.path.exists() {
            return Ok(None);
        }

        let found = self.file.read().and_then(|text| serde_json::from_str::<Handover>(&text).ok());
        self.imported = found.filter(|found| found.login == self.login);
        let path = self.file.path.display();
        let Some(earlier) = &self.imported else {
            self.fail(&Error::Local(format!("`{path}` is damaged, or is of another user, server or role")))?;
            return Ok(None);
        };

        // Every start with these settings would lose the accounts, so this does not depend on `exit_on_err`.
        let lacks_key = earlier.thumbprint.is_some() && earlier.thumbprint != thumbprint(client);
        if lacks_key && !earlier.leases.is_empty() {
            return Err(Error::Local(format!(
                "the token in `{path}` is bound to a key that this agent does not have, so its leases would end: \
                 give both agents the same `bind_token` and `dpop_key`, or remove that file to get new leases"
            )));
        }

        if !self.keep_after_import {
            self.remove_files()?;
        }
        Ok((!lacks_key).then(|| earlier.token.clone()))
    }

    pub(super) fn save(&self, secrets: &Secrets) -> Result<(), Error> {
        if self.imported.is_some() && !self.keep_after_import {
            return Ok(());
        }

        let text = Secret::new(serde_json::json!(secrets.hand_over(&self.login)).to_string());
        self.file.write(text.expose().as_bytes()).map(drop).or_else(|error| self.fail(&error))
    }

    fn read_key(&self) -> Option<DpopSigner> {
        let text = self.key_file.read()?;
        let bytes = Secret::new(hex::decode(text.as_str()).ok()?);
        DpopSigner::from_bytes(bytes.expose()).ok()
    }

    fn remove_files(&self) -> Result<(), Error> {
        for path in [&self.file.path, &self.key_file.path] {
            if path.exists() {
                std::fs::remove_file(path).or_else(|error| self.fail(&Error::file(path, "cannot remove", &error)))?;
            }
        }
        Ok(())
    }

    fn fail(&self, error: &Error) -> Result<(), Error> {
        let text = format!("`cache.persist` cannot pass on the leases: {}", describe::line(error));
        if self.exit_on_err {
            return Err(Error::Local(text));
        }
        tracing::error!("{text}");
        Ok(())
    }
}

pub(super) fn thumbprint(client: &Client) -> Option<String> {
    client.dpop_signer().map(|signer| signer.key().thumbprint().to_owned())
}
