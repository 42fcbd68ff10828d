//! Client for the KV engines (versions 1 and 2) and the database engine of OpenBao and HashiCorp Vault.
//!
//! This file builds the requests, `transport` sends them at the pace that the store allows, `response` parses the
//! responses, `listing` joins pages, and `session` logs in.

pub mod database;
mod fuzz;
mod listing;
mod path;
mod response;
mod session;
#[cfg(test)]
mod tests;
mod transport;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::Method;
use keyward_model::{Clock, SecretBytes, Timestamp};
use keyward_outbound::{Address, Response, Service};
use serde::Deserialize;
use tokio::time::Instant;

pub use self::fuzz::fuzz_responses;
pub use self::session::{CredentialEnd, Login};
use self::session::{LOGIN_WAIT_MAX, Sessions};
use self::transport::Transport;
use crate::Fault;
use crate::kv::{Change, ChangeResult, Metadata, RequestedVersion, Value};

/// Timeout for one request, so that callers learn within five seconds that a store does not respond.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

/// Number of tokens that one request tries before it concludes that the store accepts none.
const REJECTIONS_MAX: usize = 3;

/// The connection settings of a store.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// One address, or several comma-separated ones that serve the same data.
    pub address: String,
    /// The mount path of the KV engine in the store.
    pub mount: String,
    /// The namespace in the store.
    pub namespace: Option<String>,
    /// CA certificates in PEM, trusted in addition to the system's.
    pub ca_cert: Option<String>,
    /// Whether only `https` is allowed.
    pub strict: bool,
    /// The engine's version, if known. Otherwise it is queried once.
    pub engine: Option<Engine>,
}

/// The version of a KV engine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Engine {
    /// Version 1: one value for each secret.
    V1,
    /// Version 2: versions and metadata.
    V2,
}

/// The type of a mount in the store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MountType {
    /// A KV engine.
    Kv(Engine),
    /// A database engine.
    Database,
}

/// An engine on another server, with Keyward's session there. Clones share all state, across threads.
#[derive(Clone)]
pub struct Vault {
    wire: Arc<Transport>,
    sessions: Arc<Sessions>,
    engine: Arc<OnceLock<Engine>>,
    /// `/v1/<mount>/`
    base: Arc<str>,
    mount: Arc<str>,
}

impl Vault {
    /// Creates a client. Nothing is sent yet.
    ///
    /// # Errors
    /// [`Fault::Invalid`] if the settings are invalid.
    pub fn new(settings: &Settings, login: Login, clock: Arc<dyn Clock>) -> Result<Self, Fault> {
        let invalid = |reason: &str| Fault::Invalid(reason.into());
        let addresses = Address::parse_all(&settings.address, settings.strict).map_err(invalid)?;
        let service = Service::new(addresses, settings.ca_cert.as_deref(), Arc::clone(&clock)).map_err(invalid)?;
        let wire = Arc::new(Transport::new(service, settings.namespace.as_deref(), clock)?);
        let mount = settings.mount.trim_matches('/');
        let mut base = "/v1/".to_owned();
        path::push(&mut base, mount)?;
        base.push('/');
        let engine = settings.engine.map_or_else(OnceLock::new, OnceLock::from);
        let sessions = Arc::new(Sessions::new(login, Arc::clone(&wire)));
        Ok(Self { wire, sessions, engine: Arc::new(engine), base: base.into(), mount: mount.into() })
    }

    /// Whether requests fail at once, because the store did not respond to several in a row.
    pub fn is_circuit_open(&self) -> bool {
        self.wire.is_circuit_open()
    }

    /// Queries the version of the KV engine.
    ///
    /// # Errors
    /// As [`Vault::mount_type`], or the mount has no KV engine.
    pub async fn detect_engine(&self) -> Result<Engine, Fault> {
        match self.mount_type().await? {
            MountType::Kv(engine) => Ok(engine),
            MountType::Database => {
                Err(Fault::Invalid(format!("the mount `{}` has type `database`, not KV", self.mount).into()))
            }
        }
    }

    /// Queries the type of the mount. This also checks that the store is reachable and accepts Keyward's credentials.
    ///
    /// # Errors
    /// The store is unavailable, the mount does not exist, or Keyward has no access to it.
    pub async fn mount_type(&self) -> Result<MountType, Fault> {
        #[derive(Deserialize)]
        struct Mount {
            path: String,
            r#type: String,
            options: Option<Options>,
        }

        #[derive(Deserialize)]
        struct Options {
            #[serde(default)]
            version: serde_json::Value,
        }

        let mut url = "/v1/sys/internal/ui/mounts/".to_owned();
        path::push(&mut url, &self.mount)?;

        let response = self.call(Method::GET, url, None).await?;
        if response.status == http::StatusCode::FORBIDDEN {
            return Err(Fault::Forbidden("it has no access to that mount, or there is none"));
        }

        let mount = response::parse::<response::Envelope<Mount>>(response::succeeded(&response)?)?.data;
        let mount = mount.ok_or_else(|| Fault::Protocol("the response has no mount".into()))?;

        // For a path inside a mount, the store describes the enclosing mount.
        if mount.path.trim_matches('/') != &*self.mount {
            return Err(Fault::Invalid(format!("the store has no mount `{}`", self.mount).into()));
        }

        let version = mount.options.map_or(serde_json::Value::Null, |options| options.version);
        match (&*mount.r#type, version.as_str().unwrap_or_default()) {
            ("kv", "2") => Ok(MountType::Kv(Engine::V2)),
            ("kv", "" | "1") | ("generic", _) => Ok(MountType::Kv(Engine::V1)),
            ("database", _) => Ok(MountType::Database),
            (other, _) => {
                Err(Fault::Invalid(format!("the mount `{}` has type `{other}`, not KV or database", self.mount).into()))
            }
        }
    }

    /// Reads the value of a version.
    ///
    /// # Errors
    /// The version does not exist, or the request fails.
    pub async fn read(&self, path: &str, selector: RequestedVersion) -> Result<Value, Fault> {
        match (self.engine().await?, selector) {
            (Engine::V1, RequestedVersion::Current) => {
                response::plain_value(&self.call(Method::GET, self.url("", path)?, None).await?)
            }
            (Engine::V1, RequestedVersion::Version(_)) => Err(Fault::Unsupported("KV version 1 keeps no versions")),
            (Engine::V2, _) => {
                let mut url = self.url("data/", path)?;
                match selector {
                    RequestedVersion::Current => {}
                    // The store would return the current version.
                    RequestedVersion::Version(0) => return Err(Fault::Absent),
                    RequestedVersion::Version(number) => url.push_str(&format!("?version={number}")),
                }
                response::value(&self.call(Method::GET, url, None).await?, selector)
            }
        }
    }

    /// Reads a secret's metadata.
    ///
    /// # Errors
    /// The secret does not exist, the engine is KV version 1, or the request fails.
    pub async fn metadata(&self, path: &str) -> Result<Metadata, Fault> {
        match self.engine().await? {
            Engine::V1 => Err(Fault::Unsupported("KV version 1 keeps no metadata")),
            Engine::V2 => response::metadata(&self.call(Method::GET, self.url("metadata/", path)?, None).await?),
        }
    }

    /// Changes a secret.
    ///
    /// # Errors
    /// The store rejects or does not support the change. If it does not respond, the outcome is unknown.
    pub async fn change(&self, path: &str, change: Change<'_>) -> Result<ChangeResult, Fault> {
        let (method, url, body) = match (self.engine().await?, change) {
            (Engine::V1, Change::Write { data, cas: None }) => {
                (Method::POST, self.url("", path)?, Some(concat_secret(&[data.expose()])))
            }
            (Engine::V1, Change::Write { .. }) => return Err(Fault::Unsupported("KV version 1 has no check-and-set")),
            (Engine::V1, Change::Delete(None) | Change::Remove) => (Method::DELETE, self.url("", path)?, None),
            (Engine::V1, _) => {
                return Err(Fault::Unsupported("KV version 1 has no versions, no metadata and no patch"));
            }
            (Engine::V2, Change::Write { data, cas }) => {
                (Method::POST, self.url("data/", path)?, Some(version(data, cas)))
            }
            (Engine::V2, Change::Patch { data, cas }) => {
                (Method::PATCH, self.url("data/", path)?, Some(version(data, cas)))
            }
            (Engine::V2, Change::Delete(None)) => (Method::DELETE, self.url("data/", path)?, None),
            (Engine::V2, Change::Delete(Some(numbers))) => {
                (Method::POST, self.url("delete/", path)?, Some(versions(numbers)))
            }
            (Engine::V2, Change::Undelete(numbers)) => {
                (Method::POST, self.url("undelete/", path)?, Some(versions(numbers)))
            }
            (Engine::V2, Change::Destroy(numbers)) => {
                (Method::PUT, self.url("destroy/", path)?, Some(versions(numbers)))
            }
            (Engine::V2, Change::Remove) => (Method::DELETE, self.url("metadata/", path)?, None),
            (Engine::V2, Change::UpdateMetadata { settings, patch }) => {
                let method = if patch { Method::PATCH } else { Method::POST };
                (method, self.url("metadata/", path)?, Some(concat_secret(&[settings.as_bytes()])))
            }
        };
        self.send_change(method, url, body, response::changed).await
    }

    /// Reads the engine's configuration, as the store's JSON object.
    ///
    /// # Errors
    /// The engine is KV version 1, or the request fails.
    pub async fn config(&self) -> Result<Box<str>, Fault> {
        match self.engine().await? {
            Engine::V1 => Err(Fault::Unsupported("KV version 1 has no settings")),
            Engine::V2 => response::raw_data(&self.call(Method::GET, format!("{}config", self.base), None).await?),
        }
    }

    /// Updates the engine's configuration from a JSON object.
    ///
    /// # Errors
    /// The store rejects the change. If it does not respond, the outcome is unknown.
    pub async fn configure(&self, settings: &str) -> Result<ChangeResult, Fault> {
        let body = Some(concat_secret(&[settings.as_bytes()]));
        match self.engine().await? {
            Engine::V1 => Err(Fault::Unsupported("KV version 1 has no settings")),
            Engine::V2 => {
                self.send_change(Method::POST, format!("{}config", self.base), body, response::warnings_only).await
            }
        }
    }

    /// Returns when the session expires unless renewed; `None` if it never expires or there is no session.
    pub fn session_ends(&self) -> Option<Timestamp> {
        self.sessions.expires_at()
    }

    /// Revokes the session's token if Keyward obtained it by login. The next request logs in again.
    pub async fn end_session(&self) {
        self.sessions.end().await;
    }

    /// Keeps an idle session alive. Call it every second: a configured token that expires cannot be replaced.
    ///
    /// # Errors
    /// The store rejects Keyward's credentials or does not respond.
    pub async fn maintain_session(&self) -> Result<(), Fault> {
        self.sessions.keep_alive().await
    }

    /// Returns the engine's version, which is queried at most once.
    ///
    /// # Errors
    /// As [`Vault::detect_engine`].
    pub async fn engine(&self) -> Result<Engine, Fault> {
        if let Some(engine) = self.engine.get() {
            return Ok(*engine);
        }
        let engine = self.detect_engine().await?;
        Ok(*self.engine.get_or_init(|| engine))
    }

    fn url(&self, below: &str, path: &str) -> Result<String, Fault> {
        let mut url = String::with_capacity(self.base.len() + below.len() + path.len() + 32);
        url.push_str(&self.base);
        url.push_str(below);
        path::push(&mut url, path)?;
        Ok(url)
    }

    /// Sends a change. It fails with [`Fault::Unconfirmed`] unless the response shows whether it was done.
    async fn send_change(
        &self,
        method: Method,
        url: String,
        body: Option<SecretBytes>,
        parse: fn(&Response) -> Result<ChangeResult, Fault>,
    ) -> Result<ChangeResult, Fault> {
        let response = self.call(method, url, body).await?;
        parse(&response).map_err(|fault| response::unknown_outcome(&response).map_or(fault, Fault::Unconfirmed))
    }

    /// Sends a request with the session's token. If the store rejects the token, starts a new session and retries.
    async fn call(&self, method: Method, url: String, body: Option<SecretBytes>) -> Result<Response, Fault> {
        let mut request = self.wire.request(method, url, REQUEST_TIMEOUT);
        if let Some(body) = body {
            request = request.with_body(body);
        }

        // Each step enforces the deadline itself. An enclosing timer would add a tenth of the store's response time.
        let until = Instant::now() + LOGIN_WAIT_MAX;
        let mut session = self.sessions.get(until).await?;
        let mut rejections = 0;
        loop {
            // A login may have waited long for the resolver.
            let attempt = request.clone().with_deadline(Instant::now() + REQUEST_TIMEOUT);
            let response = self.wire.send(attempt, Some(&session.token)).await?;
            if !response::is_invalid_token(&response) {
                session.mark_accepted();
                return Ok(response);
            }

            // A token that worked, or that other requests share, may have been used up or revoked meanwhile.
            rejections += usize::from(rejections == 0 || !session.was_accepted());
            if rejections >= REJECTIONS_MAX || (rejections > 1 && session.has_one_user()) {
                return Err(self.sessions.mark_rejected(&session));
            }
            session = self.sessions.replace_expired(&session, until).await?;
        }
    }
}

fn version(data: &SecretBytes, cas: Option<u64>) -> SecretBytes {
    let options = cas.map_or_else(|| "{}".to_owned(), |cas| format!(r#"{{"cas":{cas}}}"#));
    concat_secret(&[br#"{"options":"#, options.as_bytes(), br#","data":"#, data.expose(), b"}"])
}

fn versions(numbers: &[u64]) -> SecretBytes {
    let numbers = numbers.iter().map(u64::to_string).collect::<Vec<_>>().join(",");
    concat_secret(&[br#"{"versions":["#, numbers.as_bytes(), b"]}"])
}

/// Concatenates into a buffer of the exact size: one that grows would leave unwiped copies.
fn concat_secret(parts: &[&[u8]]) -> SecretBytes {
    SecretBytes::new(parts.concat())
}
