//! `config`: the cluster that a mount trusts. A write replaces the whole configuration, so the old reviewer token is
//! never sent to a new host.

use std::sync::Arc;

use keyward_api::deadlines::SHORT_LIFE_S;
use keyward_approvals::administration::Administrator;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::import::{ImportInput, ImportTarget, Prepared, join_notes};
use keyward_core::runtime::app::App;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_core::tables::parsed;
use keyward_model::Secret;
use keyward_peers::secret_text;
use keyward_wire::fields::{Field, Params};
use keyward_wire::response::ApiResponse;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::api::Cluster;
use super::pod;
use crate::import::prepared;
use crate::jose::{Jwt, KeySet};
use crate::remote::Trust;
use crate::text::credential;
use crate::{entries, source_cluster};

pub(super) const FIELDS: &[Field] = &[
    Field::group(PublicConfig::FIELDS),
    Field::text("token_reviewer_jwt"),
    Field::bool("use_annotations_as_alias_metadata").restricts().refused("use the custom metadata of the alias"),
];

/// The configuration of a mount.
#[derive(Serialize, Deserialize)]
pub(super) struct Config {
    pub(super) public: PublicConfig,
    #[serde(with = "secret_text")]
    pub(super) reviewer: Secret<String>,
    #[serde(skip)]
    cluster: Mutex<Option<Arc<Cluster>>>,
}

keyward_wire::settings! {
    /// The settings that a read returns. Fields are named after the API parameters.
    #[derive(Serialize, Deserialize)]
    pub(super) struct PublicConfig {
        pub(super) kubernetes_host: String,
        pub(super) kubernetes_ca_cert: String,
        #[param(restricts)]
        pub(super) pem_keys: Vec<String>,
        pub(super) issuer: String,
        #[param(restricts)]
        pub(super) disable_iss_validation: bool = true,
        pub(super) disable_local_ca_jwt: bool,
        /// Tokens are verified with the cluster's keys instead of a TokenReview.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub(super) local_validation: bool,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub(super) source_cluster: Option<String>,
    }
}

impl Config {
    /// Returns the cluster client. It is made on first use, and again when the pod's `ca.crt` has changed.
    pub(super) fn cluster(&self, context: &Context<'_>) -> Result<Arc<Cluster>, String> {
        let pod_authority = self.public.pod_authority(&context.worker.app);
        let mut cached = self.cluster.lock();

        // While `ca.crt` is replaced, it may be missing or empty for a moment. The cached client then stays in use.
        let is_current = |cluster: &&Arc<Cluster>| pod_authority.is_none() || cluster.pod_authority == pod_authority;
        if let Some(cluster) = cached.as_ref().filter(is_current) {
            return Ok(Arc::clone(cluster));
        }
        let cluster = Arc::new(Cluster::of(&context.worker.app, self, pod_authority)?);
        *cached = Some(Arc::clone(&cluster));
        Ok(cluster)
    }

    fn from_params(params: &Params<'_>) -> Result<Self, Refusal> {
        let mut public = PublicConfig::default();
        public.apply(params)?;
        public.source_cluster = source_cluster::from_params(params)?;
        Ok(Self { public, reviewer: credential(params, "token_reviewer_jwt")?, cluster: Mutex::default() })
    }

    /// Validates the configuration. Contacts the API server only if its keys are needed, since tools configure a mount
    /// before the cluster is up.
    async fn check(&self, context: &Context<'_>) -> Result<(), String> {
        let public = &self.public;
        if public.kubernetes_host.is_empty() {
            return Err("no host provided".into());
        }

        let trust = Trust::new(&context.worker.app, &public.authority(&context.worker.app, None)?);
        trust.check(&public.url()).map_err(|why| format!("invalid kubernetes_host: {why}"))?;
        KeySet::from_pem(&public.pem_keys)?;

        if public.local_validation && public.pem_keys.is_empty() {
            // Logins will need the cluster's keys, so this proves that they can be fetched.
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

    /// Reads the pod's `ca.crt`, if there is one and the mount may use it.
    fn pod_authority(&self, app: &App) -> Option<String> {
        if self.may_use_pod(app) { pod::authority().ok() } else { None }
    }

    /// The pod's service account belongs to the cluster's operator, so no other tenant uses it.
    fn may_use_pod(&self, app: &App) -> bool {
        !self.disable_local_ca_jwt && app.tenant().is_default()
    }

    /// The API server's certificate authorities, as PEM; empty for those of the system. `of_pod` is the pod's `ca.crt`,
    /// if the caller has read it.
    pub(super) fn authority(&self, app: &App, of_pod: Option<&str>) -> Result<String, String> {
        match self.kubernetes_ca_cert.trim() {
            "" if !self.may_use_pod(app) => Ok(String::new()),
            "" => of_pod.map_or_else(pod::authority, |text| Ok(text.to_owned())).map_err(|why| {
                format!(
                    "{why}; outside a pod, give kubernetes_ca_cert, or disable_local_ca_jwt=true for the system's CAs"
                )
            }),
            given => Ok(given.to_owned()),
        }
    }
}

/// The Unix time at which a mount's `token_reviewer_jwt` expires, if that is a deadline for an operator. Mounts of
/// other types have none.
///
/// # Errors
/// The server is sealed, or a row cannot be read.
pub fn reviewer_end_s(worker: &Worker, mount: &Mount) -> Result<Option<i64>, Refusal> {
    if mount.kind != super::KIND {
        return Ok(None);
    }
    let Some(config) = parsed::load::<Config>(worker, mount.id, entries::CONFIG)? else { return Ok(None) };

    let claims = Jwt::parse(config.reviewer.expose()).and_then(|token| token.unverified_claims()).ok();
    let time = |name: &str| claims.as_ref()?.time(name).ok().flatten();

    // A short-lived token is meant to end, and is no deadline.
    let issued_s = time("iat").unwrap_or(0);
    Ok(time("exp").filter(|end_s| end_s.saturating_sub(issued_s) > SHORT_LIFE_S))
}

pub(super) fn read(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let config = entries::config::<Config>(context)?.ok_or(Refusal::Absent)?;
    let mut data = json!(config.public);
    data["token_reviewer_jwt_set"] = json!(!config.reviewer.expose().is_empty());
    Ok(ApiResponse::data(&data))
}

pub(super) async fn write(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let config = Config::from_params(context.params)?;
    let administrator = Administrator::of(context)?;
    config.check(context).await.map_err(Refusal::malformed)?;
    context.write_no_content(|draft| entries::put_trust(context, &administrator, draft, entries::CONFIG, &config)).await
}

pub(super) fn import<'a>(at: ImportTarget<'a>, given: ImportInput<'a>) -> Result<Prepared<'a>, Refusal> {
    let (params, note) = given.params(FIELDS)?;
    let config = Config::from_params(&params)?;
    let missing_ca = config
        .public
        .authority(&at.worker.app, None)
        .err()
        .map(|why| format!("logins fail until the configuration is rewritten: {why}"));
    prepared(at, config, join_notes(missing_ca, note))
}
