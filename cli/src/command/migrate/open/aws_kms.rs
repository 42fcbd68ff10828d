//! Asks AWS KMS for the key of a snapshot.

use std::sync::Arc;

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use keyward_kms::aws_kms::Settings;
use keyward_kms::{Encrypted, SourceKind};
use keyward_model::text::printable;
use keyward_model::{SecretBytes, SystemClock};
use keyward_node::config::Config;
use tokio::runtime;

use crate::command::Session;
use crate::error::CliError;

const SOURCES: [&str; 6] = ["auto", "environment", "file", "web_identity", "container", "instance_role"];

/// Access to the key of Vault's `seal "awskms"`. The snapshot names the key.
#[derive(Args, Debug)]
#[command(next_help_heading = "For an AWS KMS seal")]
pub(super) struct AwsKms {
    /// The source of AWS credentials; `auto` is never the instance role
    #[arg(
        long,
        value_name = "SOURCE",
        default_value = "auto",
        value_parser = PossibleValuesParser::new(SOURCES).try_map(|name| serde_json::from_value::<SourceKind>(name.into()))
    )]
    kms_credentials: SourceKind,
    /// The URL of AWS KMS [default: AWS_ENDPOINT_URL_KMS, or that of the region]
    #[arg(long, value_name = "URL")]
    kms_endpoint: Option<String>,
    /// The region of a replica, for a multi-Region key [default: that of the key]
    #[arg(long, value_name = "REGION")]
    kms_region: Option<String>,
}

impl AwsKms {
    pub(super) fn decrypt(&self, session: &mut Session, key: &str, ciphertext: &[u8]) -> Result<SecretBytes, CliError> {
        session.output.hint(&printable(&format!("sealed by the AWS KMS key {key}")));
        Config::default().outbound.install_proxy().map_err(|error| CliError::Local(error.to_string()))?;
        let settings = Settings {
            // The ARN would contradict another region.
            key_id: key.rsplit('/').next().filter(|_| self.kms_region.is_some()).unwrap_or(key).to_owned(),
            region: self.kms_region.clone(),
            endpoint: self.kms_endpoint.clone(),
            credentials: self.kms_credentials,
            ..Settings::default()
        };
        let failed = |error| {
            CliError::Server(format!("AWS KMS must decrypt the snapshot's key; recovery keys do not open it\n{error}"))
        };
        let names = ["-kms-credentials", "AWS_SHARED_CREDENTIALS_FILE"];
        let service = settings.service_with_names(Arc::new(SystemClock), names).map_err(failed)?;
        let runtime = runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| CliError::Local(format!("cannot start a runtime: {error}")))?;
        let encrypted = Encrypted { key: key.to_owned(), ciphertext: ciphertext.to_vec() };
        let data_key = runtime.block_on(service.decrypt(&encrypted, ""));
        // A name lookup that has timed out must not delay the command.
        runtime.shutdown_background();
        data_key.map_err(failed)
    }
}
