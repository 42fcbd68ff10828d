//! Sources of a mount's keys: its configuration, a JWK set, or OpenID Connect Discovery.

use std::sync::Arc;

use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::probe::Probe;
use keyward_core::runtime::app::App;
use keyward_core::tables::mounts::Mount;
use keyward_core::tables::parsed;
use keyward_outbound::CallError;
use serde_json::Value;
use url::Url;

use super::config::{Config, PublicConfig};
use crate::entries::CONFIG;
use crate::jose::published::{Document, PublishedKeys};
use crate::jose::{Claims, Jwt, KeySet};
use crate::remote::{Remote, Trust};
use crate::text::quoted;

/// Path of an issuer's discovery document.
pub(super) const WELL_KNOWN: &str = "/.well-known/openid-configuration";

pub(super) enum Keys {
    Static(KeySet),
    Published(PublishedKeys<Issuer>),
}

/// Issuer metadata from discovery; empty for a plain JWK set.
#[derive(Default)]
pub(super) struct Issuer {
    /// The `iss` of its tokens.
    name: String,
    /// Present if the mount is an OIDC client.
    pub(super) provider: Option<Provider>,
}

/// The endpoints of the browser flow.
pub(super) struct Provider {
    pub(super) authorization: Url,
    pub(super) token: Remote,
    pub(super) userinfo: Option<Remote>,
}

impl Keys {
    pub(super) fn of(app: &App, config: &PublicConfig) -> Result<Self, String> {
        if !config.jwks_url.is_empty() {
            let trust = Trust::new(app, &config.jwks_ca_pem);
            let url = config.jwks_url.clone();
            return Ok(Self::Published(PublishedKeys::new(trust, move |trust| {
                fetch(trust, url.clone(), Issuer::default())
            })));
        }

        if !config.oidc_discovery_url.is_empty() {
            let trust = Trust::new(app, &config.oidc_discovery_ca_pem);
            let url = config.oidc_discovery_url.clone();
            let is_client = !config.oidc_client_id.is_empty();
            return Ok(Self::Published(PublishedKeys::new(trust, move |trust| {
                discover(trust, url.clone(), is_client)
            })));
        }

        let keys = KeySet::from_pem(&config.jwt_validation_pubkeys);
        keys.map(Self::Static).map_err(|why| format!("error parsing public key: {why}"))
    }
}

/// Verifies that the mount's issuer signed a token, and returns its claims.
pub(super) async fn verify(context: &Context<'_>, config: &Config, token: &str) -> Result<Claims, CallError> {
    let token = Jwt::parse(token)?;
    let PublicConfig { bound_issuer, jwt_supported_algs: algorithms, .. } = &config.public;
    if !algorithms.is_empty() && !algorithms.iter().any(|name| name == token.algorithm()) {
        return Err(format!("the algorithm {} is not in jwt_supported_algs", token.algorithm()).into());
    }

    let claims = match config.keys(context)? {
        Keys::Static(keys) => keys.verify(&token)?,
        Keys::Published(published) => {
            let (claims, document) = published.verify(&token).await?;
            // Providers sign for all their tenants with the same keys.
            if bound_issuer.is_empty() {
                claims.check("iss", &document.issuer.name)?;
            }
            claims
        }
    };

    claims.check("iss", bound_issuer)?;
    Ok(claims)
}

async fn fetch(trust: Arc<Trust>, url: String, issuer: Issuer) -> Result<Document<Issuer>, CallError> {
    Ok(Document { keys: KeySet::from_jwks(&trust.remote(&url)?.get("", None).await?)?, issuer })
}

async fn discover(trust: Arc<Trust>, url: String, is_client: bool) -> Result<Document<Issuer>, CallError> {
    let url = url.trim().trim_end_matches('/');
    let document = trust.remote(&format!("{url}{WELL_KNOWN}"))?.get("", None).await?;

    // A document must not speak for another issuer (OpenID Connect Discovery, 4.3).
    let name = document["issuer"].as_str().unwrap_or_default().to_owned();
    if name.trim_end_matches('/') != url {
        return Err(format!("the discovery document names the issuer {}, not {}", quoted(&name), quoted(url)).into());
    }

    let endpoint = |name| endpoint(&document, name, url);
    let provider = || {
        let userinfo = document["userinfo_endpoint"].as_str().map(|_| trust.remote(endpoint("userinfo_endpoint")?));
        Ok::<_, String>(Provider {
            authorization: trust.check(endpoint("authorization_endpoint")?)?.0,
            token: trust.remote(endpoint("token_endpoint")?)?,
            userinfo: userinfo.transpose()?,
        })
    };
    let issuer = Issuer { name, provider: is_client.then(provider).transpose()? };
    fetch(trust, endpoint("jwks_uri")?.to_owned(), issuer).await
}

/// Returns a URL from the discovery document. Only an issuer on this machine may list one without TLS.
fn endpoint<'a>(document: &'a Value, name: &str, issuer: &str) -> Result<&'a str, String> {
    let url = document[name].as_str().filter(|url| url.starts_with("https://") || issuer.starts_with("http://"));
    url.ok_or_else(|| format!("the discovery document has no https URL in `{name}`"))
}

/// Fetches the issuer's keys, and reports the roles whose logins are refused.
pub(super) fn probes<'a>(context: &'a Context<'a>, mount: &'a Mount) -> Result<Vec<Probe<'a>>, Refusal> {
    let Some(config) = parsed::load::<Config>(context.worker, mount.id, CONFIG)? else { return Ok(Vec::new()) };
    let mut probes = Vec::new();
    for (name, harm) in config.open_roles(context.worker, mount)? {
        probes.push(Probe::new(mount, &format!("role/{name}"), std::future::ready(Err(harm))));
    }

    if !matches!(config.keys(context), Ok(Keys::Static(_))) {
        probes.push(Probe::new(mount, CONFIG, async move {
            let Keys::Published(published) = config.keys(context)? else { return Ok(()) };
            published.probe().await
        }));
    }
    Ok(probes)
}
