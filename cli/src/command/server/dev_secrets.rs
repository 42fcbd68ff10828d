//! Secrets of a development server that stand in files.

use std::fs;
use std::path::{Path, PathBuf};

use keyward_node::config::Config;
use keyward_server::boot::Running;
use serde_json::json;

use crate::error::CliError;

/// A YAML file, or a folder with a file for each secret.
pub(super) struct DevSecrets {
    kind: &'static str,
    /// The folder that its configuration names.
    folder: PathBuf,
    /// What is mounted, below that.
    name: String,
}

impl DevSecrets {
    /// Finds out what is at a path.
    ///
    /// # Errors
    /// Nothing that can be read.
    pub(super) fn find(path: &Path) -> Result<Self, CliError> {
        let wrong = |why: &dyn std::fmt::Display| CliError::Server(format!("{}: {why}", path.display()));
        // Not what a link leads to: the link may be changed.
        let whole = std::path::absolute(path).map_err(|error| wrong(&error))?;
        if fs::metadata(&whole).map_err(|error| wrong(&error))?.is_dir() {
            return Ok(Self { kind: "file", folder: whole, name: String::new() });
        }
        match (whole.parent(), whole.file_name().and_then(|name| name.to_str())) {
            (Some(folder), Some(name)) => Ok(Self { kind: "yaml", folder: folder.to_owned(), name: name.to_owned() }),
            _ => Err(wrong(&"its name is not UTF-8")),
        }
    }

    /// Names the folder in the configuration.
    pub(super) fn permit(&self, config: &mut Config) {
        let enforcement = &mut config.enforcement;
        let setting =
            if self.kind == "yaml" { &mut enforcement.yaml_vault_path } else { &mut enforcement.file_mount_path };
        *setting = Some(self.folder.clone());
    }

    /// Mounts them as everybody would.
    ///
    /// # Errors
    /// They cannot be read; the message says where they are wrong.
    pub(super) fn mount(&self, running: &Running) -> Result<(), CliError> {
        super::dev_client(running)?
            .post("sys/mounts/dev", &json!({ "type": self.kind, "store": { "path": self.name } }))?;
        Ok(())
    }
}
