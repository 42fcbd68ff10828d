//! Endpoint, region and credentials of an S3 store, from the settings or else from the AWS environment variables and
//! credentials file.
//!
//! They are read for each backup, so a rotated key needs no restart. No metadata service is queried.

use std::io;
use std::path::{Path, PathBuf};

use keyward_model::Secret;
use keyward_outbound::s3::{Access, Credentials};

use keyward_node::config::{AddressingStyle, Backup};
use keyward_node::files;

/// Region expected by stores that have no regions.
const DEFAULT_REGION: &str = "us-east-1";

pub(super) fn read(settings: &Backup) -> io::Result<Access> {
    let endpoint = settings.s3_endpoint.clone().or_else(|| env_var(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]));
    let region = settings.s3_region.clone().or_else(|| env_var(&["AWS_REGION", "AWS_DEFAULT_REGION"]));
    if endpoint.is_none() && region.is_none() {
        return Err(io::Error::other(
            "no S3 store is configured: set backup.s3_region or AWS_REGION for Amazon S3, \
             backup.s3_endpoint or AWS_ENDPOINT_URL for another store",
        ));
    }
    let ca_file = settings.s3_ca_file.clone().or_else(|| env_var(&["AWS_CA_BUNDLE"]).map(PathBuf::from));
    Ok(Access {
        endpoint,
        region: region.unwrap_or_else(|| DEFAULT_REGION.to_owned()),
        virtual_host: match settings.s3_addressing_style {
            AddressingStyle::Auto => None,
            AddressingStyle::Path => Some(false),
            AddressingStyle::Virtual => Some(true),
        },
        authorities: ca_file.as_deref().map(text).transpose()?,
        credentials: {
            let settings = settings.clone();
            Box::new(move || credentials(&settings))
        },
    })
}

fn credentials(settings: &Backup) -> io::Result<Credentials> {
    if let Some(file) = &settings.s3_credentials_file {
        return from_file(file);
    }
    let secret = |name| env_var(&[name]).map(Secret::new);
    match (env_var(&["AWS_ACCESS_KEY_ID"]), secret("AWS_SECRET_ACCESS_KEY"), secret("AWS_SESSION_TOKEN")) {
        (Some(id), Some(key), token) => {
            Ok(Credentials::new(&id, key.expose(), token.as_ref().map(|token| token.expose().as_str())))
        }
        (None, None, _) => {
            let home = || Some(Path::new(&env_var(&["HOME"])?).join(".aws/credentials")).filter(|file| file.exists());
            let file = env_var(&["AWS_SHARED_CREDENTIALS_FILE"]).map(PathBuf::from).or_else(home);
            from_file(&file.ok_or_else(|| {
                io::Error::other(
                    "there are no credentials: set backup.s3_credentials_file, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
                )
            })?)
        }
        _ => Err(io::Error::other("only one of AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY is set: set both")),
    }
}

fn from_file(file: &Path) -> io::Result<Credentials> {
    if let Some(warning) = files::permission_warning(file) {
        tracing::warn!("{warning}");
    }
    let (text, profile) = (Secret::new(text(file)?), env_var(&["AWS_PROFILE"]));
    keyward_aws::Credentials::parse_file(text.expose(), profile.as_deref().unwrap_or("default"))
        .map(|key| key.for_s3())
        .map_err(|why| io::Error::other(format!("{}: {why}", file.display())))
}

fn text(file: &Path) -> io::Result<String> {
    files::read_text(file).map_err(|error| io::Error::other(format!("cannot read {}: {error}", file.display())))
}

/// Returns the first non-empty value among these environment variables.
fn env_var(names: &[&str]) -> Option<String> {
    names.iter().filter_map(|name| Some(std::env::var(name).ok()?.trim().to_owned())).find(|value| !value.is_empty())
}
