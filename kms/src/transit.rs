//! A key in the transit engine of Vault, OpenBao or another Keyward.

use std::path::PathBuf;
use std::sync::Arc;

use keyward_model::Clock;
use serde::{Deserialize, Serialize};

use crate::{Cause, Environment, KeyService, KmsError};

/// The section `[seal.transit]`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Settings {
    /// The URL of the server, or those of its nodes with commas between them. Required.
    pub address: String,
    /// The path of the transit engine.
    pub mount: String,
    /// The name of the key. Required.
    pub key_name: String,
    /// The namespace of the engine.
    pub namespace: Option<String>,
    /// PEM file with the certificate authority of the server.
    pub ca_file: Option<PathBuf>,
    /// A file with the token. Without one, the token is in `KEYWARD_SEAL_TRANSIT_TOKEN`.
    pub token_file: Option<PathBuf>,
    /// Whether a renewable token is renewed.
    pub renew_token: bool,
    /// The variables. The token of Vault's `seal` block is an override of [`TOKEN_VARIABLE`] here.
    #[serde(skip)]
    pub environment: Environment,
}

/// The variable that holds the token if there is no token file.
pub const TOKEN_VARIABLE: &str = "KEYWARD_SEAL_TRANSIT_TOKEN";

impl Default for Settings {
    fn default() -> Self {
        Self {
            address: String::new(),
            mount: "transit".to_owned(),
            key_name: String::new(),
            namespace: None,
            ca_file: None,
            token_file: None,
            renew_token: true,
            environment: Environment::default(),
        }
    }
}

impl Settings {
    /// Creates the service, without I/O.
    ///
    /// # Errors
    /// A setting is missing or malformed. The message begins with its name.
    pub fn service(&self, _clock: Arc<dyn Clock>) -> Result<Arc<dyn KeyService>, KmsError> {
        Err(KmsError::new(Cause::Configuration, "this build has no transit client yet"))
    }
}
