//! The KV engines of OpenBao and HashiCorp Vault, versions 1 and 2. Reading order: this file (what is asked), `answer` (what it
//! means), `session` (who asks), `wire` and `path` (how).

mod answer;
mod path;
mod session;
#[cfg(test)]
mod tests;
mod wire;

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::Method;
use keyward_model::{Clock, SecretBytes, Timestamp};
use serde::Deserialize;

pub use self::session::Login;
use self::session::Sessions;
use self::wire::Wire;
use crate::Fault;
use crate::kv::{Change, Changed, Metadata, Value, Which};
use keyward_outbound::{Address, Response, Service};

/// How long the store may take for one request, a log-in on the way included. Callers get an answer within five seconds.
const ANSWER_WITHIN: Duration = Duration::from_secs(4);

/// Where a store is.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// Its address, or several that lead to the same data, divided by commas.
    pub address: String,
    /// The path of the KV engine there.
    pub mount: String,
    /// Its namespace there.
    pub namespace: Option<String>,
    /// The certificates of its authority in PEM form, beside those that this machine trusts.
    pub ca_cert: Option<String>,
    /// Whether only `https` will do.
    pub strict: bool,
    /// The version of the engine, if it is known. Else the store is asked once.
    pub engine: Option<Engine>,
}

/// Which KV engine it is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Engine {
    /// Version 1: one value for each secret.
    V1,
    /// Version 2: versions and metadata.
    V2,
}

/// A KV engine of another server, with Keyward's own session there. Clones are the same store; all threads share it.
#[derive(Clone)]
pub struct Vault {
    wire: Arc<Wire>,
    sessions: Arc<Sessions>,
    engine: Arc<OnceLock<Engine>>,
    /// `/v1/<mount>/`
    base: Arc<str>,
    mount: Arc<str>,
}

impl Vault {
    /// Prepares everything; nothing is sent yet.
    ///
    /// # Errors
    /// [`Fault::Invalid`]: what is wrong with the settings.
    pub fn new(settings: &Settings, login: Login, clock: Arc<dyn Clock>) -> Result<Self, Fault> {
        let invalid = |why: &str| Fault::Invalid(why.into());
        let addresses = Address::parse_all(&settings.address, settings.strict).map_err(invalid)?;
        let service = Service::new(addresses, settings.ca_cert.as_deref(), Arc::clone(&clock)).map_err(invalid)?;
        let wire = Arc::new(Wire::new(service, settings.namespace.as_deref(), clock)?);
        let mount = settings.mount.trim_matches('/');
        let mut base = "/v1/".to_owned();
        path::push(&mut base, mount)?;
        base.push('/');
        let engine = settings.engine.map_or_else(OnceLock::new, OnceLock::from);
        let sessions = Arc::new(Sessions::new(login, Arc::clone(&wire)));
        Ok(Self { wire, sessions, engine: Arc::new(engine), base: base.into(), mount: mount.into() })
    }

    /// Asks the store which engine is mounted there. That also shows whether the store answers and takes Keyward's credentials.
    ///
    /// # Errors
    /// It is not available; there is no such mount, or Keyward has no access to it.
    pub async fn ask_engine(&self) -> Result<Engine, Fault> {
        #[derive(Deserialize)]
        struct Mount {
            path: String,
            r#type: String,
            #[serde(default)]
            options: Option<Options>,
        }
        #[derive(Deserialize)]
        struct Options {
            #[serde(default)]
            version: serde_json::Value,
        }
        let mut url = "/v1/sys/internal/ui/mounts/".to_owned();
        path::push(&mut url, &self.mount)?;
        let answer = self.call(Method::GET, url, None).await?;
        if answer.status == http::StatusCode::FORBIDDEN {
            return Err(Fault::Forbidden("it has no access to that mount, or there is none"));
        }
        let mount = answer::parse::<answer::Envelope<Mount>>(answer::succeeded(&answer)?)?.data;
        let mount = mount.ok_or_else(|| Fault::Protocol("there is no mount in it".into()))?;
        if mount.path.trim_matches('/') != &*self.mount {
            return Err(Fault::Invalid(format!("the store has no mount `{}`", self.mount).into()));
        }
        let version = mount.options.map_or(serde_json::Value::Null, |options| options.version);
        match (&*mount.r#type, version.as_str().unwrap_or_default()) {
            ("kv", "2") => Ok(Engine::V2),
            ("kv", "" | "1") | ("generic", _) => Ok(Engine::V1),
            (other, _) => {
                Err(Fault::Invalid(format!("the mount `{}` is no KV engine but `{other}`", self.mount).into()))
            }
        }
    }

    /// The value of a version.
    ///
    /// # Errors
    /// There is none, or the store does not give it.
    pub async fn read(&self, path: &str, which: Which) -> Result<Value, Fault> {
        match (self.engine().await?, which) {
            (Engine::V1, Which::Current) => {
                answer::plain_value(&self.call(Method::GET, self.url("", path)?, None).await?)
            }
            (Engine::V1, Which::Version(_)) => Err(Fault::Unsupported("KV version 1 keeps no versions")),
            (Engine::V2, _) => {
                let mut url = self.url("data/", path)?;
                match which {
                    Which::Current => {}
                    // The store would give the current one.
                    Which::Version(0) => return Err(Fault::Absent),
                    Which::Version(number) => url.push_str(&format!("?version={number}")),
                }
                answer::value(&self.call(Method::GET, url, None).await?, which)
            }
        }
    }

    /// What is known of a secret but its values.
    ///
    /// # Errors
    /// There is no such secret; KV version 1 keeps no metadata; the store does not answer.
    pub async fn metadata(&self, path: &str) -> Result<Metadata, Fault> {
        match self.engine().await? {
            Engine::V1 => Err(Fault::Unsupported("KV version 1 keeps no metadata")),
            Engine::V2 => answer::metadata(&self.call(Method::GET, self.url("metadata/", path)?, None).await?),
        }
    }

    /// The names in a folder, sorted; those of folders end with a slash. The mount itself is the empty folder.
    ///
    /// # Errors
    /// [`Fault::Absent`]: nothing is there; the store does not answer.
    pub async fn list(&self, folder: &str) -> Result<Vec<String>, Fault> {
        let below = if self.engine().await? == Engine::V1 { "" } else { "metadata/" };
        let folder = folder.strip_suffix('/').unwrap_or(folder);
        let url = match folder {
            "" => format!("{}{below}?list=true", self.base),
            folder => self.url(below, folder)? + "/?list=true",
        };
        answer::names(&self.call(Method::GET, url, None).await?)
    }

    /// Changes a secret.
    ///
    /// # Errors
    /// The store refuses it, cannot do it, or does not answer: then nobody knows whether it was done.
    pub async fn change(&self, path: &str, change: Change<'_>) -> Result<Changed, Fault> {
        let (method, url, body) = match (self.engine().await?, change) {
            (Engine::V1, Change::Write { data, cas: None }) => {
                (Method::POST, self.url("", path)?, Some(joined(&[data.expose()])))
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
            (Engine::V2, Change::Delete(Some(which))) => {
                (Method::POST, self.url("delete/", path)?, Some(versions(which)))
            }
            (Engine::V2, Change::Undelete(which)) => {
                (Method::POST, self.url("undelete/", path)?, Some(versions(which)))
            }
            (Engine::V2, Change::Destroy(which)) => (Method::PUT, self.url("destroy/", path)?, Some(versions(which))),
            (Engine::V2, Change::Remove) => (Method::DELETE, self.url("metadata/", path)?, None),
            (Engine::V2, Change::Describe { settings, patch }) => {
                let method = if patch { Method::PATCH } else { Method::POST };
                (method, self.url("metadata/", path)?, Some(joined(&[settings.as_bytes()])))
            }
        };
        answer::changed(&self.call(method, url, body).await?)
    }

    /// The settings of the engine, as the store says them: the text of a JSON object.
    ///
    /// # Errors
    /// KV version 1 has none; the store does not answer.
    pub async fn config(&self) -> Result<Box<str>, Fault> {
        match self.engine().await? {
            Engine::V1 => Err(Fault::Unsupported("KV version 1 has no settings")),
            Engine::V2 => answer::shown(&self.call(Method::GET, format!("{}config", self.base), None).await?),
        }
    }

    /// Changes them: the members of a JSON object.
    ///
    /// # Errors
    /// The store refuses it, or does not answer: then nobody knows whether it was done.
    pub async fn configure(&self, settings: &str) -> Result<Changed, Fault> {
        let body = Some(joined(&[settings.as_bytes()]));
        match self.engine().await? {
            Engine::V1 => Err(Fault::Unsupported("KV version 1 has no settings")),
            Engine::V2 => answer::warned(&self.call(Method::POST, format!("{}config", self.base), body).await?),
        }
    }

    /// When the session ends unless it is renewed. `None`: never, or there is none now.
    pub fn session_ends(&self) -> Option<Timestamp> {
        self.sessions.ends()
    }

    /// Gives the session back, if Keyward began it. The next request begins another one.
    pub async fn end_session(&self) {
        self.sessions.end().await;
    }

    /// Keeps the session while nobody needs it. To be called about once a minute: a given token that is not renewed ends for good.
    ///
    /// # Errors
    /// The store does not take Keyward's credentials, or does not answer.
    pub async fn keep_session(&self) -> Result<(), Fault> {
        self.sessions.keep().await
    }

    async fn engine(&self) -> Result<Engine, Fault> {
        if let Some(engine) = self.engine.get() {
            return Ok(*engine);
        }
        let engine = self.ask_engine().await?;
        Ok(*self.engine.get_or_init(|| engine))
    }

    fn url(&self, below: &str, path: &str) -> Result<String, Fault> {
        let mut url = String::with_capacity(self.base.len() + below.len() + path.len() + 32);
        url.push_str(&self.base);
        url.push_str(below);
        path::push(&mut url, path)?;
        Ok(url)
    }

    /// Sends a request in Keyward's session. Where the store does not know that any more, it is begun anew once.
    async fn call(&self, method: Method, url: String, body: Option<SecretBytes>) -> Result<Response, Fault> {
        let mut request = self.wire.request(method, url, ANSWER_WITHIN);
        if let Some(body) = body {
            request = request.with_body(body);
        }
        // Each part ends by then. One timer around all would cost as much as a tenth of the store's time.
        let until = request.until();
        let session = self.sessions.get(until).await?;
        let answer = self.wire.send(request.clone(), Some(&session.token)).await?;
        if !answer::is_dead_token(&answer) {
            return Ok(answer);
        }
        let session = self.sessions.instead_of(&session, until).await?;
        let answer = self.wire.send(request, Some(&session.token)).await?;
        if answer::is_dead_token(&answer) { Err(self.sessions.refuse(&session)) } else { Ok(answer) }
    }
}

impl fmt::Debug for Vault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Vault").field("mount", &self.mount).finish_non_exhaustive()
    }
}

fn version(data: &SecretBytes, cas: Option<u64>) -> SecretBytes {
    let options = cas.map_or_else(|| "{}".to_owned(), |cas| format!(r#"{{"cas":{cas}}}"#));
    joined(&[br#"{"options":"#, options.as_bytes(), br#","data":"#, data.expose(), b"}"])
}

fn versions(which: &[u64]) -> SecretBytes {
    let numbers = which.iter().map(u64::to_string).collect::<Vec<_>>().join(",");
    joined(&[br#"{"versions":["#, numbers.as_bytes(), b"]}"])
}

/// One buffer of the right size: one that grows leaves parts behind.
fn joined(parts: &[&[u8]]) -> SecretBytes {
    SecretBytes::new(parts.concat())
}
