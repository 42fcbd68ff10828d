//! `config`: the issuer that a mount trusts. A write replaces the whole configuration, so the old client secret is
//! never sent to a new URL.

use std::sync::OnceLock;

use keyward_approvals::administration::Administrator;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::import::{ImportInput, ImportTarget, Prepared};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_model::Secret;
use keyward_peers::secret_text;
use keyward_state::Draft;
use keyward_wire::fields::{Field, Params};
use keyward_wire::gotext::quote;
use keyward_wire::response::ApiResponse;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::issuer::{Keys, WELL_KNOWN};
use super::role::Role;
use crate::import::prepared;
use crate::jose::{KeySet, is_algorithm};
use crate::text::{credential, unsupported};
use crate::{entries, source_cluster};

/// The issuers at which anybody's job can ask for any audience, and the addresses of their keys.
const OPEN_ISSUERS: &[&str] = &[
    "https://token.actions.githubusercontent.com",
    "https://token.actions.githubusercontent.com/.well-known/jwks",
    "https://gitlab.com",
    "https://gitlab.com/oauth/discovery/keys",
];

pub(super) const FIELDS: &[Field] = &[
    Field::group(PublicConfig::FIELDS),
    Field::text("oidc_client_secret"),
    Field::bool("skip_jwks_validation"),
    Field::objects("jwks_pairs").refused("give one jwks_url, and use a mount for each further one"),
    Field::texts("override_allowed_server_names").refused("use a name from the issuer's certificate"),
    Field::map("provider_config").restricts().refused("have the provider put the groups into the ID token"),
    Field::texts("unsupported_critical_cert_extensions")
        .harmless("a certificate with such an extension is still rejected"),
];

/// The configuration of a mount.
#[derive(Serialize, Deserialize)]
pub(super) struct Config {
    pub(super) public: PublicConfig,
    #[serde(with = "secret_text")]
    pub(super) client_secret: Secret<String>,
    #[serde(skip)]
    keys: OnceLock<Result<Keys, String>>,
}

keyward_wire::settings! {
    /// The settings that a read returns. Fields are named after the API parameters.
    #[derive(Serialize, Deserialize)]
    pub(super) struct PublicConfig {
        pub(super) bound_issuer: String,
        pub(super) default_role: String,
        pub(super) jwks_ca_pem: String,
        pub(super) jwks_url: String,
        pub(super) jwt_supported_algs: Vec<String>,
        pub(super) jwt_validation_pubkeys: Vec<String>,
        pub(super) oidc_client_id: String,
        pub(super) oidc_discovery_ca_pem: String,
        pub(super) oidc_discovery_url: String,
        oidc_response_mode: String,
        oidc_response_types: Vec<String>,
        /// Stored for clients that compare it. Keyward has no namespaces.
        namespace_in_state: bool = true,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub(super) source_cluster: Option<String>,
    }
}

/// The state of an issuer's keys. The lists are warnings that name the ignored keys.
enum KeyStatus {
    Usable(Vec<String>),
    NoneUsable(Vec<String>),
    Unavailable(String),
}

impl Config {
    /// Returns the issuer's keys, initialised on first use.
    pub(super) fn keys(&self, context: &Context<'_>) -> Result<&Keys, String> {
        self.keys.get_or_init(|| Keys::of(&context.worker.app, &self.public)).as_ref().map_err(String::clone)
    }

    /// Whether its issuer gives anybody a token with any audience.
    pub(super) fn is_open(&self) -> bool {
        let sources = [&self.public.bound_issuer, &self.public.oidc_discovery_url, &self.public.jwks_url];
        sources.into_iter().find(|source| !source.is_empty()).is_some_and(|issuer| is_open_issuer(issuer))
    }

    /// The roles of its mount that would admit anybody, each with the message that says so.
    pub(super) fn open_roles(&self, worker: &Worker, mount: &Mount) -> Result<Vec<(String, String)>, Refusal> {
        let roles = if self.is_open() { entries::all::<Role>(worker, mount)? } else { Vec::new() };
        Ok(roles
            .into_iter()
            .filter_map(|(name, role)| role.harm_at_open_issuer(&name).map(|harm| (name, harm)))
            .collect())
    }

    fn from_params(params: &Params<'_>) -> Result<Self, Refusal> {
        let mut public = PublicConfig::default();
        public.apply(params)?;
        public.default_role.make_ascii_lowercase();
        public.source_cluster = source_cluster::from_params(params)?;
        let client_secret = credential(params, "oidc_client_secret")?;
        public.check(!client_secret.expose().is_empty())?;
        Ok(Self { public, client_secret, keys: OnceLock::new() })
    }

    /// Returns the state of the issuer's keys, fetching them if necessary.
    async fn key_status(&self, context: &Context<'_>) -> Result<KeyStatus, Refusal> {
        let published = match self.keys(context).map_err(Refusal::malformed)? {
            Keys::Static(keys) => return Ok(self.status_of(keys)),
            Keys::Published(published) => published,
        };

        let what = if self.public.jwks_url.is_empty() { "oidc discovery" } else { "jwks" };
        Ok(match published.current().await {
            Ok(document) => self.status_of(&document.keys),
            Err(why) => KeyStatus::Unavailable(format!("error checking {what} URL: {why}")),
        })
    }

    fn status_of(&self, keys: &KeySet) -> KeyStatus {
        let mut warnings: Vec<_> = keys.ignored().iter().map(ToString::to_string).collect();
        let algorithms = &self.public.jwt_supported_algs;
        let cause = if keys.is_empty() {
            "the issuer publishes no key that can verify tokens"
        } else if !algorithms.is_empty() && !algorithms.iter().any(|name| keys.supports(name)) {
            "no key is for an algorithm of jwt_supported_algs"
        } else {
            return KeyStatus::Usable(warnings);
        };
        warnings.insert(0, format!("{cause}, so every login fails"));
        KeyStatus::NoneUsable(warnings)
    }
}

impl PublicConfig {
    fn check(&self, has_secret: bool) -> Result<(), Refusal> {
        let unset =
            [self.jwt_validation_pubkeys.is_empty(), self.jwks_url.is_empty(), self.oidc_discovery_url.is_empty()];
        if unset.iter().filter(|unset| !**unset).count() != 1 {
            return Err(Refusal::malformed(
                "exactly one of 'jwt_validation_pubkeys', 'jwks_url' or 'oidc_discovery_url' must be set",
            ));
        }

        if self.oidc_client_id.is_empty() == has_secret {
            return Err(Refusal::malformed("both 'oidc_client_id' and 'oidc_client_secret' must be set for OIDC"));
        }
        if has_secret && self.oidc_discovery_url.is_empty() {
            return Err(Refusal::malformed("'oidc_discovery_url' must be set for OIDC"));
        }
        if self.oidc_discovery_url.contains(WELL_KNOWN) {
            return Err(Refusal::malformed("'oidc_discovery_url' contains '.well-known' component"));
        }

        if let Some(name) = self.jwt_supported_algs.iter().find(|name| !is_algorithm(name)) {
            return Err(Refusal::malformed(format!(
                "invalid jwt_supported_algs: unsupported signing algorithm {}",
                quote(name)
            )));
        }

        if let Some(name) = self.oidc_response_types.iter().find(|name| *name != "code") {
            return Err(unsupported(&format!("the response type {}", quote(name)), "use 'code'"));
        }

        match self.oidc_response_mode.as_str() {
            "" | "query" => Ok(()),
            other => Err(unsupported(&format!("the response mode {}", quote(other)), "use 'query'")),
        }
    }
}

pub(super) fn is_open_issuer(issuer: &str) -> bool {
    OPEN_ISSUERS.contains(&issuer.trim_end_matches('/'))
}

pub(super) async fn read(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let config = entries::config::<Config>(context)?.ok_or(Refusal::Absent)?;
    let (status, warnings) = match config.key_status(context).await? {
        KeyStatus::Usable(warnings) => ("valid", warnings),
        KeyStatus::NoneUsable(warnings) => ("invalid", warnings),
        KeyStatus::Unavailable(why) => ("invalid", vec![why]),
    };

    let mut data = json!(config.public);
    data["override_allowed_server_names"] = json!([]);
    data["provider_config"] = json!({});
    data["status"] = json!(status);

    Ok(ApiResponse::data(&data).and_warn(warnings))
}

pub(super) async fn write(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let params = context.params;
    let mount = context.mount()?.id;
    let mut config = Config::from_params(params)?;
    let status = config.key_status(context).await?;

    // OpenBao responds with 200 if it skips a failed validation.
    let success =
        if matches!(status, KeyStatus::Unavailable(_)) { ApiResponse::ok_empty } else { ApiResponse::no_content };
    let mut warnings = match status {
        // Many issuers also publish an encryption key, which is no reason for a warning.
        KeyStatus::Usable(_) => Vec::new(),
        KeyStatus::NoneUsable(warnings) => warnings,
        KeyStatus::Unavailable(why) if params.flag("skip_jwks_validation")? => vec![why],
        KeyStatus::Unavailable(why) => return Err(Refusal::malformed(why)),
    };

    let harms = config.open_roles(context.worker, context.mount()?)?.into_iter().map(|(_, harm)| harm);
    warnings.extend(entries::refuse_if_guarded(context, harms.collect())?);

    let administrator = Administrator::of(context)?;
    let decide = |draft: &mut Draft<'_>| {
        let before =
            entries::get::<Config>(draft, mount, entries::CONFIG)?.is_none_or(|old| old.public.namespace_in_state);
        config.public.namespace_in_state = params.bool("namespace_in_state")?.unwrap_or(before);
        entries::put_trust(context, &administrator, draft, entries::CONFIG, &config)
    };
    context.write_with_response(decide, |()| Ok(success().and_warn(warnings.clone()))).await
}

pub(super) fn import<'a>(at: ImportTarget<'a>, given: ImportInput<'a>) -> Result<Prepared<'a>, Refusal> {
    let (params, note) = given.params(FIELDS)?;
    let config = Config::from_params(&params)?;
    prepared(at, config, note)
}
