//! The addresses of the decision point: its default paths, or those in its metadata, and the TLS files for them.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use http::{HeaderMap, Method, StatusCode, Uri, header};
use keyward_model::{Secret, Timestamp};
use keyward_node::files;
use keyward_outbound::{Address, Request, Service};
use parking_lot::Mutex;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tokio::time::Instant;

use super::answer;
use super::breaker::Breakers;
use super::call::{ANSWER_BYTES_MAX, is_json};
use super::credentials::Credentials;
use crate::metrics::RemoteError;
use crate::runtime::app::App;
use crate::runtime::worker::Worker;

/// The shortest time between fetches of the metadata, and the time between reads of the TLS files, in seconds.
const METADATA_AGE_S_MIN: i64 = 60;
/// The longest time between fetches of the metadata, in seconds.
const METADATA_AGE_S_MAX: i64 = 86_400;
/// Time for a fetch of the metadata.
const METADATA_TIMEOUT: Duration = Duration::from_secs(2);

/// The endpoints in use.
#[derive(Default)]
pub(super) struct Endpoints {
    routes: ArcSwapOption<Routes>,
    refreshes: Mutex<Refreshes>,
}

#[derive(Default)]
struct Refreshes {
    /// The time of the last read of the files.
    files: Option<Timestamp>,
    /// The time of the last fetch, and the seconds for which it holds.
    metadata: Option<(Timestamp, i64)>,
    /// The last fault that was logged.
    fault: Option<String>,
}

pub(super) struct Routes {
    pub(super) evaluation: Target,
    /// `None` if the metadata names no endpoint for batches.
    pub(super) evaluations: Option<Target>,
    /// Whether that endpoint has turned out not to exist. The next refresh forgets this.
    pub(super) lacks_batches: AtomicBool,
    metadata: Target,
    urls: Urls,
    /// The hash of the TLS files.
    files: [u8; 32],
}

pub(super) struct Target {
    pub(super) origin: Arc<Origin>,
    pub(super) path: String,
}

pub(super) struct Origin {
    address: Address,
    pub(super) service: Service,
    pub(super) breakers: Breakers,
}

#[derive(Clone, PartialEq, Eq)]
struct Urls {
    evaluation: String,
    evaluations: Option<String>,
}

impl Endpoints {
    /// # Errors
    /// A TLS file cannot be used.
    pub(super) fn routes(&self, app: &App) -> Result<Arc<Routes>, String> {
        if let Some(routes) = self.routes.load_full() {
            return Ok(routes);
        }
        let base = identifier(app);
        let evaluations = Some(format!("{base}/access/v1/evaluations"));
        self.install(app, Urls { evaluation: format!("{base}/access/v1/evaluation"), evaluations })
    }

    /// Reads the files and the metadata again if that is due. After a fault the endpoints stay as they are.
    pub(super) async fn refresh(&self, worker: &Worker, credentials: &Credentials) {
        let app = &worker.app;
        let now = worker.app.barrier.now();
        let holds = |since: Timestamp, seconds: i64| (since..since.plus_seconds(seconds)).contains(&now);
        let has_metadata = {
            let mut refreshes = self.refreshes.lock();
            if refreshes.files.is_some_and(|since| holds(since, METADATA_AGE_S_MIN)) {
                return;
            }
            refreshes.files = Some(now);
            refreshes.metadata.is_some_and(|(since, seconds)| holds(since, seconds))
        };

        let refreshed = async {
            let routes = self.install(app, self.routes(app)?.urls.clone())?;
            if !has_metadata {
                let (urls, age_s) = fetch(app, &routes.metadata, credentials).await?;
                self.install(app, urls.unwrap_or_else(|| routes.urls.clone()))?;
                self.refreshes.lock().metadata = Some((now, age_s));
            }
            Ok::<_, String>(())
        };
        let fault = refreshed.await.err();

        let mut refreshes = self.refreshes.lock();
        if let Some(cause) = &fault {
            worker.metrics.decisions.remote_errors[RemoteError::Metadata].increment();
            if refreshes.fault != fault {
                tracing::warn!(%cause, "the endpoints of the remote decision point stay as they are");
            }
        }
        refreshes.fault = fault;
    }

    /// Uses these endpoints. An origin keeps its connections and its breakers unless a file has changed.
    fn install(&self, app: &App, urls: Urls) -> Result<Arc<Routes>, String> {
        let settings = &app.config.enforcement;
        let optional = |setting, file: Option<&Path>| file.map(|file| read_pem(setting, file)).transpose();
        let authorities = optional("pdp_ca_file", settings.pdp_ca_file.as_deref())?;
        let chain = optional("pdp_cert_file", settings.pdp_cert_file.as_deref())?;
        let key = optional("pdp_key_file", settings.pdp_key_file.as_deref())?;
        let [authorities, chain, key] =
            [&authorities, &chain, &key].map(|it| it.as_ref().map(|it| it.expose().as_str()));

        let hash = [authorities, chain, key].into_iter().flatten().fold(Sha256::new(), Sha256::chain_update);
        let files: [u8; 32] = hash.finalize().into();
        let before = self.routes.load_full().filter(|before| before.files == files);
        let mut origins: Vec<_> = before.iter().flat_map(|before| before.origins()).cloned().collect();

        let mut target = |url: &str| -> Result<Target, String> {
            let (address, path) = Address::parse_resource(url, true)?;
            if let Some(origin) = origins.iter().find(|origin| origin.address == address) {
                return Ok(Target { origin: Arc::clone(origin), path });
            }

            let service =
                Service::with_identity(address.clone(), authorities, chain.zip(key), Arc::clone(app.barrier.clock()))
                    .map_err(|why| {
                    format!("enforcement.pdp_ca_file, pdp_cert_file or pdp_key_file cannot be used: {why}")
                })?;
            let origin = Arc::new(Origin { address, service, breakers: Breakers::default() });
            origins.push(Arc::clone(&origin));
            Ok(Target { origin, path })
        };

        let mut metadata = target(identifier(app))?;
        metadata.path = format!("/.well-known/authzen-configuration{}", metadata.path.trim_end_matches('/'));
        let evaluation = target(&urls.evaluation)?;
        let evaluations = urls.evaluations.as_deref().map(target).transpose()?;
        let routes =
            Arc::new(Routes { evaluation, evaluations, lacks_batches: AtomicBool::new(false), metadata, urls, files });
        self.routes.store(Some(Arc::clone(&routes)));
        Ok(routes)
    }
}

impl Routes {
    pub(super) fn has_batches(&self) -> bool {
        self.evaluations.is_some() && !self.lacks_batches.load(Ordering::Relaxed)
    }

    /// The origins that are asked for decisions.
    pub(super) fn origins(&self) -> impl Iterator<Item = &Arc<Origin>> {
        std::iter::once(&self.evaluation).chain(&self.evaluations).map(|target| &target.origin)
    }
}

/// Fetches the metadata. Returns its endpoints, unless there is no document, and the seconds for which they hold.
async fn fetch(app: &App, target: &Target, credentials: &Credentials) -> Result<(Option<Urls>, i64), String> {
    let deadline = Instant::now() + METADATA_TIMEOUT;
    let headers = credentials.headers(app, deadline).await?;
    let request = Request::new(Method::GET, target.path.clone(), headers, deadline, ANSWER_BYTES_MAX);
    let response = target.origin.service.send_now(&request).await;
    let response = response.map_err(|outage| format!("its metadata is not available: {}", outage.text()))?;

    if response.status == StatusCode::NOT_FOUND {
        return Ok((None, METADATA_AGE_S_MIN));
    }

    let is_document = response.status == StatusCode::OK && is_json(&response.headers);
    let document = is_document.then(|| answer::object(response.body.expose())).flatten();
    let document =
        document.ok_or_else(|| format!("its metadata is no JSON object; the status is {}", response.status))?;

    // The server sends its credentials to these endpoints, so the document must not lead to another host.
    let text = |name: &str| document.get(name).and_then(Value::as_str);
    if text("policy_decision_point").map(|it| it.trim_end_matches('/')) != Some(identifier(app)) {
        return Err("`policy_decision_point` in its metadata is not enforcement.pdp_url".into());
    }
    let evaluation = text("access_evaluation_endpoint").ok_or("its metadata has no `access_evaluation_endpoint`")?;
    let evaluations = text("access_evaluations_endpoint");
    if !std::iter::once(evaluation).chain(evaluations).all(|url| is_allowed(app, url)) {
        return Err(
            "its metadata names an endpoint without https, or on a host outside enforcement.pdp_allowed_hosts".into()
        );
    }

    let urls = Urls { evaluation: evaluation.to_owned(), evaluations: evaluations.map(str::to_owned) };
    Ok((Some(urls), max_age_s(&response.headers).clamp(METADATA_AGE_S_MIN, METADATA_AGE_S_MAX)))
}

fn is_allowed(app: &App, url: &str) -> bool {
    let host = |url: &str| Some(url.parse::<Uri>().ok()?.host()?.to_ascii_lowercase());
    let further = app.config.enforcement.pdp_allowed_hosts.iter().map(|name| host(&format!("https://{name}")));
    Address::parse_resource(url, true).is_ok()
        && host(url).is_some_and(|named| further.chain([host(identifier(app))]).flatten().any(|it| it == named))
}

fn max_age_s(headers: &HeaderMap) -> i64 {
    let values = headers.get_all(header::CACHE_CONTROL).iter().filter_map(|value| value.to_str().ok());
    let mut directives = values.flat_map(|value| value.split(','));
    directives.find_map(|it| it.trim().to_ascii_lowercase().strip_prefix("max-age=")?.parse().ok()).unwrap_or(0)
}

fn identifier(app: &App) -> &str {
    app.config.enforcement.pdp_url.as_deref().unwrap_or_default().trim_end_matches('/')
}

/// Reads a file without the indentation that pasting adds.
pub(super) fn read_pem(setting: &str, file: &Path) -> Result<Secret<String>, String> {
    let text = files::read_text(file).map_err(|error| format!("enforcement.{setting}: {}: {error}", file.display()))?;
    Ok(keyward_model::text::pem(Secret::new(text).expose()))
}
