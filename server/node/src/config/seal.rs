//! The `[seal]` section: the seal of a new installation, and the key services that this node can call.

use std::path::PathBuf;
use std::sync::Arc;

use educe::Educe;
use keyward_kms::{Cause, KeyService, KmsError, aws_kms, azure_key_vault, gcp_kms, pkcs11, static_key, transit};
use keyward_model::Clock;
use serde::{Deserialize, Serialize};

/// Maximum interval between two probes of a key service.
const PROBE_INTERVAL_S_MAX: u64 = 86_400;

/// Settings of the seal that protects the root key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Educe)]
#[educe(Default)]
#[serde(deny_unknown_fields, default)]
pub struct Seal {
    /// Seal kind for a new installation.
    #[educe(Default = SealKind::KeyFile)]
    pub kind: SealKind,
    /// The key file; defaults to `seal/key` in the data directory.
    pub key_file: Option<PathBuf>,
    /// The default of `key_file`, unless the data directory has a key. Its folder is never created, so that a key in a
    /// container lands on a mount.
    pub new_key_file: Option<PathBuf>,
    /// Whether this node sends the root key to starting members that would otherwise need a manual unseal, and requests
    /// it from its peers when it starts.
    pub peer_unseal: bool,
    /// Interval at which this node tests that each key service decrypts its record.
    #[educe(Default = 600)]
    pub probe_interval_s: u64,
    /// Access to AWS KMS.
    pub aws_kms: Option<aws_kms::Settings>,
    /// Access to Google Cloud KMS.
    pub gcp_kms: Option<gcp_kms::Settings>,
    /// Access to Azure Key Vault.
    pub azure_key_vault: Option<azure_key_vault::Settings>,
    /// Access to a transit engine.
    pub transit: Option<transit::Settings>,
    /// Access to an HSM.
    pub pkcs11: Option<pkcs11::Settings>,
    /// The keys of a static seal.
    #[serde(rename = "static")]
    pub static_key: Option<static_key::Settings>,
}

/// Kinds of seal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SealKind {
    /// A key in a file, read at start: the server unseals itself.
    KeyFile,
    /// Key shares entered by operators.
    Shamir,
    /// A passphrase entered by an operator.
    Passphrase,
    /// A key in AWS KMS.
    AwsKms,
    /// A key in the transit engine of another server.
    Transit,
    /// A key in an HSM.
    Pkcs11,
    /// A key that all nodes are given.
    Static,
    /// A key in Google Cloud KMS.
    GcpKms,
    /// A key in Azure Key Vault.
    AzureKeyVault,
}

impl SealKind {
    /// The name that `seal-status` shows.
    pub fn name(self) -> &'static str {
        match self {
            Self::KeyFile => "keyfile",
            Self::Shamir => "shamir",
            Self::Passphrase => "passphrase",
            Self::AwsKms => "awskms",
            Self::Transit => "transit",
            Self::Pkcs11 => "pkcs11",
            Self::Static => "static",
            Self::GcpKms => "gcpckms",
            Self::AzureKeyVault => "azurekeyvault",
        }
    }
}

impl Seal {
    /// Creates the client of the key service that [`SealKind::name`] calls `name`, without I/O.
    ///
    /// # Errors
    /// This node has no settings for it, or they are invalid.
    pub fn key_service(&self, name: &str, clock: &Arc<dyn Clock>) -> Result<Arc<dyn KeyService>, KmsError> {
        let section = match name {
            "awskms" => "aws_kms",
            "gcpckms" => "gcp_kms",
            "azurekeyvault" => "azure_key_vault",
            name => name,
        };
        self.client(section, clock).unwrap_or_else(|| {
            let text = format!("the configuration has no section [seal.{section}]: add it, and restart the node");
            Err(KmsError::new(Cause::Configuration, text))
        })
    }

    /// Checks the settings of the key services. They may depend on the variables of the server's process, so
    /// [`Config::check`](super::Config::check), which clients use too, leaves them out.
    ///
    /// # Errors
    /// A setting is missing or malformed.
    pub fn check_key_services(&self, clock: &Arc<dyn Clock>) -> Result<(), String> {
        let mut clients = ["aws_kms", "gcp_kms", "azure_key_vault", "transit", "pkcs11", "static"]
            .into_iter()
            .filter_map(|section| self.client(section, clock));
        clients.try_for_each(|client| client.map(drop).map_err(|error| error.message))
    }

    pub(super) fn check(&self) -> Result<(), String> {
        if !(1..=PROBE_INTERVAL_S_MAX).contains(&self.probe_interval_s) {
            return Err(format!("seal.probe_interval_s must be from 1 to {PROBE_INTERVAL_S_MAX}"));
        }

        let missing = match self.kind {
            SealKind::AwsKms if self.aws_kms.is_none() => "aws_kms",
            SealKind::GcpKms if self.gcp_kms.is_none() => "gcp_kms",
            SealKind::AzureKeyVault if self.azure_key_vault.is_none() => "azure_key_vault",
            SealKind::Transit if self.transit.is_none() => "transit",
            SealKind::Pkcs11 if self.pkcs11.is_none() => "pkcs11",
            SealKind::Static if self.static_key.is_none() => "static",
            _ => return Ok(()),
        };
        Err(format!("seal.kind = \"{missing}\" needs the section [seal.{missing}]"))
    }

    fn client(&self, section: &str, clock: &Arc<dyn Clock>) -> Option<Result<Arc<dyn KeyService>, KmsError>> {
        let client = match section {
            "aws_kms" => self.aws_kms.as_ref()?.service(Arc::clone(clock)),
            "gcp_kms" => self.gcp_kms.as_ref()?.service(Arc::clone(clock)),
            "azure_key_vault" => self.azure_key_vault.as_ref()?.service(Arc::clone(clock)),
            "transit" => self.transit.as_ref()?.service(Arc::clone(clock)),
            "pkcs11" => self.pkcs11.as_ref()?.service(Arc::clone(clock)),
            "static" => self.static_key.as_ref()?.service(),
            _ => return None,
        };
        Some(client.map_err(|error| KmsError::new(error.cause, format!("seal.{section}.{error}"))))
    }
}
