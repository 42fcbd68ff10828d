//! `config`: the cluster that a mount trusts. A write replaces the whole configuration, so the old reviewer token is
//! never sent to a new host.

use std::sync::OnceLock;

use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::import::{ImportInput, ImportTarget, Prepared};
use keyward_model::Secret;
use keyward_peers::secret_text;
use keyward_wire::fields::{Field, Params};
use keyward_wire::response::ApiResponse;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::api::Cluster;
use super::pod;
use crate::entries;
use crate::import::prepared;
use crate::jose::KeySet;
use crate::remote::Trust;
use crate::text::{credential, string_or_empty, unsupported};

const FIELDS: [Field; 9] = [
    Field::bool("disable_iss_validation"),
    Field::bool("disable_local_ca_jwt"),
    Field::text("issuer"),
    Field::text("kubernetes_ca_cert"),
    Field::text("kubernetes_host"),
    Field::bool("local_validation"),
    Field::texts("pem_keys"),
    Field::text("token_reviewer_jwt"),
    Field::bool("use_annotations_as_alias_metadata"),
];

/// The configuration of a mount.
#[derive(Serialize, Deserialize)]
pub(super) struct Config {
    pub(super) public: PublicConfig,
    #[serde(with = "secret_text")]
    pub(super) reviewer: Secret<String>,
    #[serde(skip)]
    cluster: OnceLock<Cluster>,
}

/// The settings that a read returns. Fields are named after the API parameters.
#[derive(Serialize, Deserialize)]
pub(super) struct PublicConfig {
    kubernetes_host: String,
    kubernetes_ca_cert: String,
    pub(super) pem_keys: Vec<String>,
    pub(super) issuer: String,
    pub(super) disable_iss_validation: bool,
    pub(super) disable_local_ca_jwt: bool,
    /// Tokens are verified with the cluster's keys instead of a TokenReview.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) local_validation: bool,
}

impl Config {
    /// Returns the cluster client, initialised on the first successful use.
    pub(super) fn cluster(&self, context: &Context<'_>) -> Result<&Cluster, String> {
        if let Some(cluster) = self.cluster.get() {
            return Ok(cluster);
        }
        let cluster = Cluster::of(&context.worker.app, self)?;
        Ok(self.cluster.get_or_init(|| cluster))
    }

    fn from_params(params: &Params<'_>) -> Result<Self, Refusal> {
        let flag = |name| params.bool(name).map(Option::unwrap_or_default);
        if flag("use_annotations_as_alias_metadata")? {
            return Err(unsupported("use_annotations_as_alias_metadata", "use the custom metadata of the alias"));
        }
        let public = PublicConfig {
            kubernetes_host: string_or_empty(params, "kubernetes_host")?,
            kubernetes_ca_cert: string_or_empty(params, "kubernetes_ca_cert")?,
            pem_keys: params.strings("pem_keys")?.unwrap_or_default(),
            issuer: string_or_empty(params, "issuer")?,
            disable_iss_validation: params.bool("disable_iss_validation")?.unwrap_or(true),
            disable_local_ca_jwt: flag("disable_local_ca_jwt")?,
            local_validation: flag("local_validation")?,
        };
        Ok(Self { public, reviewer: credential(params, "token_reviewer_jwt")?, cluster: OnceLock::new() })
    }

    /// Validates the configuration. Contacts the API server only if its keys are needed, since tools configure a mount
    /// before the cluster is up.
    async fn check(&self, context: &Context<'_>) -> Result<(), String> {
        let public = &self.public;
        if public.kubernetes_host.is_empty() {
            return Err("no host provided".into());
        }
        let trust = Trust::new(&context.worker.app, &public.authority()?);
        trust.check(&public.url()).map_err(|why| format!("invalid kubernetes_host: {why}"))?;
        KeySet::from_pem(&public.pem_keys)?;
        if public.local_validation && public.pem_keys.is_empty() {
            self.cluster(context)?.published.current().await?;
        } else if public.local_validation && public.issuer.is_empty() {
            return Err("issuer must be given when local_validation uses pem_keys".into());
        }
        Ok(())
    }
}

impl PublicConfig {
    /// The API server's URL, without a trailing slash.
    pub(super) fn url(&self) -> String {
        let host = self.kubernetes_host.trim().trim_end_matches('/');
        if host.contains("://") { host.to_owned() } else { format!("https://{host}") }
    }

    /// The API server's certificate authority, as PEM.
    pub(super) fn authority(&self) -> Result<String, String> {
        match self.kubernetes_ca_cert.trim() {
            "" if self.disable_local_ca_jwt => {
                Err("kubernetes_ca_cert must be given when disable_local_ca_jwt is true".into())
            }
            "" => pod::authority().map_err(|why| format!("{why}; outside a pod, give kubernetes_ca_cert")),
            given => Ok(given.to_owned()),
        }
    }
}

pub(super) fn read(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let config = entries::config::<Config>(context)?.ok_or(Refusal::Absent)?;
    let mut data = json!(config.public);
    data["token_reviewer_jwt_set"] = json!(!config.reviewer.expose().is_empty());
    Ok(ApiResponse::data(&data))
}

pub(super) async fn write(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    context.params.check(&FIELDS)?;
    let (config, mount) = (Config::from_params(context.params)?, context.mount()?.id);
    config.check(context).await.map_err(Refusal::malformed)?;
    context
        .write_with_response(
            |draft| entries::put(draft, mount, entries::CONFIG, &config),
            |()| Ok(ApiResponse::no_content()),
        )
        .await
}

pub(super) fn import<'a>(at: ImportTarget<'a>, given: ImportInput<'a>) -> Result<Prepared<'a>, Refusal> {
    let (params, note) = given.params(&FIELDS)?;
    let config = Config::from_params(&params)?;
    let missing_ca =
        config.public.authority().err().map(|why| format!("logins fail until the configuration is rewritten: {why}"));
    prepared(at, config, missing_ca.or(note))
}
