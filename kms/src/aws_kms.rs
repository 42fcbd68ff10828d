//! A symmetric key in AWS Key Management Service.

use std::path::PathBuf;
use std::sync::Arc;

use keyward_model::Clock;
use serde::{Deserialize, Serialize};

use crate::{Cause, Environment, KeyService, KmsError, SourceKind};

/// The section `[seal.aws_kms]`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Settings {
    /// The key's id or ARN, `alias/NAME`, or the ARN of an alias. Required.
    pub key_id: String,
    /// The region; by default that of the ARN, or else `AWS_REGION`.
    pub region: Option<String>,
    /// The URL of the service; by default `AWS_ENDPOINT_URL_KMS`, or else the region's.
    pub endpoint: Option<String>,
    /// PEM file with the certificate authority of the endpoint; by default `AWS_CA_BUNDLE`.
    pub ca_file: Option<PathBuf>,
    /// The source of credentials.
    pub credentials: SourceKind,
    /// An access key, in the format of `~/.aws/credentials`.
    pub credentials_file: Option<PathBuf>,
    /// The `AWS_*` variables. The keys, profile and role of Vault's `seal` block are overrides here.
    #[serde(skip)]
    pub environment: Environment,
}

impl Settings {
    /// Creates the service, without I/O.
    ///
    /// # Errors
    /// A setting is missing or malformed. The message begins with its name.
    pub fn service(&self, _clock: Arc<dyn Clock>) -> Result<Arc<dyn KeyService>, KmsError> {
        Err(KmsError::new(Cause::Configuration, "this build has no AWS KMS client yet"))
    }
}
