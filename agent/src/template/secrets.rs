//! Fetches and caches the secrets that templates read. All templates share a response until an event or its age
//! invalidates it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use keyward_api::envelope::{IssuedCertificate, KeyList};
use keyward_api::kv::SecretVersion;
use keyward_api::{Envelope, SecretData};
use keyward_model::{Clock as _, OsEntropy, SystemClock};
use keyward_sdk::kv::{self, Engine};
use keyward_sdk::time::{jitter, now};
use keyward_sdk::{Error, Method, Response};
use serde_json::{Map, Value};
use url::Url;

use crate::describe::{self, Explain};
use crate::state::{Change, Token};

/// Maximum distinct requests across all templates.
const CALLS_MAX: usize = 10_000;

/// A request as written in a template.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Call {
    Read(String),
    List(String),
    /// With `name=value` pairs.
    Write(String, Vec<String>),
}

/// A response, with the parts of its `data` that the agent itself needs.
#[derive(Default)]
pub(super) struct Fetched {
    pub(super) envelope: Envelope<SecretData>,
    /// The names in a list.
    pub(super) keys: Vec<String>,
    /// The version of a KV 2 secret.
    version: Option<u64>,
    certificate: IssuedCertificate,
}

struct Held {
    /// The requested path. List paths end in a slash.
    path: String,
    fetched: Arc<Fetched>,
    due: Duration,
    /// Whether repeating the request would issue a new secret.
    is_issued: bool,
    is_used: bool,
}

pub(super) struct Secrets {
    token: Arc<Token>,
    interval: Duration,
    explain: Explain,
    held: BTreeMap<Call, Held>,
    /// Requests that failed in this round. They are not retried until the next one.
    failed: BTreeMap<Call, String>,
    /// Set if the server was unreachable in this round: each further request would wait as long.
    outage: Option<String>,
    was_refused: bool,
    versions: BTreeMap<String, Option<u64>>,
}

impl Secrets {
    pub(super) fn new(token: Arc<Token>, interval: Duration, explain: Explain) -> Self {
        let (held, failed, versions) = Default::default();
        Self { token, interval, explain, held, failed, outage: None, was_refused: false, versions }
    }

    /// Starts a round of rendering all templates.
    pub(super) fn begin(&mut self, token: Arc<Token>, changes: &BTreeSet<Change>, now: Duration) {
        // Leases expire with the token that created them.
        let is_same = self.token.secret.expose() == token.secret.expose();
        self.held.retain(|_, held| {
            held.is_used = false;
            is_same && held.due > now && (held.is_issued || !changes.iter().any(|change| change.concerns(&held.path)))
        });
        self.failed.clear();
        (self.token, self.outage, self.was_refused) = (token, None, false);
    }

    /// Ends the round. Returns the time of the next one, and whether the server rejected the token.
    pub(super) fn end(&mut self, is_complete: bool, now: Duration) -> (Duration, bool) {
        self.held.retain(|_, held| held.is_used || !is_complete);
        (self.held.values().map(|held| held.due).fold(now + self.interval, Duration::min), self.was_refused)
    }

    /// Returns the secrets requested since the last call, with their versions.
    pub(super) fn take_versions(&mut self) -> BTreeMap<String, Option<u64>> {
        std::mem::take(&mut self.versions)
    }

    /// The response to a call, which is sent only if no current response is cached.
    pub(super) fn get(&mut self, call: &Call) -> Result<Arc<Fetched>, String> {
        if let Some(held) = self.held.get_mut(call) {
            held.is_used = true;
            self.versions.insert(held.path.clone(), held.fetched.version);
            return Ok(Arc::clone(&held.fetched));
        }
        if let Some(why) = self.failed.get(call).or(self.outage.as_ref()) {
            return Err(why.clone());
        }
        if self.held.len() >= CALLS_MAX {
            return Err(format!("the templates read more than {CALLS_MAX} secrets"));
        }
        let asked = now();
        match self.ask(call) {
            Ok((path, fetched)) => {
                let lifetime = fetched.lifetime();
                let due = asked.saturating_add(jitter(lifetime.map_or(self.interval, |time| time / 3 * 2), &OsEntropy));
                let is_issued = lifetime.is_some() || matches!(call, Call::Write(..));
                self.held
                    .insert(call.clone(), Held { path, fetched: Arc::new(fetched), due, is_issued, is_used: true });
                self.get(call)
            }
            Err(error) => {
                let why = describe::cause(self.explain, &error);
                self.was_refused |= error.is_invalid_token();
                self.outage = matches!(error, Error::Unreachable(_)).then(|| why.clone());
                self.failed.insert(call.clone(), why.clone());
                Err(why)
            }
        }
    }

    fn ask(&self, call: &Call) -> Result<(String, Fetched), Error> {
        let client = &self.token.client;
        let (Call::Read(written) | Call::List(written) | Call::Write(written, _)) = call;
        let (name, query) = written.split_once('?').unwrap_or((written, ""));
        let query = Url::parse(&format!("query:?{query}")).map_err(|error| Error::Invalid(error.to_string()))?;
        let query: Vec<_> = query.query_pairs().collect();
        let query: Vec<_> = query.iter().map(|(name, value)| (&**name, &**value)).collect();
        let prefix = if matches!(call, Call::List(_)) { "metadata" } else { "data" };
        let (path, engine) = match kv::locate(client, None, name) {
            Ok(place) => (place.as_written_or_below(prefix), place.engine),
            Err(error) if error.is_transient() => return Err(error),
            // Send the request anyway: its error is more informative.
            Err(_) => (name.trim_matches('/').to_owned(), Engine::V1),
        };
        let answer = match call {
            Call::List(_) => {
                let answer = client.send(Method::List, &path, &query, None)?;
                return Ok((format!("{path}/"), answer.as_ref().map(Fetched::of).unwrap_or_default()));
            }
            Call::Read(_) => client.get(&path, &query)?,
            Call::Write(_, pairs) => {
                let pair =
                    |pair: &String| pair.split_once('=').map(|(name, value)| (name.trim().into(), value.trim().into()));
                let data: Option<Map<String, Value>> = pairs.iter().map(pair).collect();
                let data = data.ok_or_else(|| Error::Invalid("`secret` takes a path, then `name=value`".into()))?;
                Some(kv::write(client, engine, &path, &SecretData::new(data), None)?)
            }
        };
        // A deleted version is a 404 with metadata.
        match answer.filter(|answer| answer.status != 404) {
            Some(answer) => Ok((path, Fetched::of(&answer))),
            None => Err(Error::NotFound(format!("no value found at `{path}`"), None)),
        }
    }
}

impl Fetched {
    fn of(response: &Response) -> Self {
        Self {
            envelope: response.decode(),
            keys: response.data::<KeyList>().unwrap_or_default().keys,
            version: response.data::<SecretVersion>().and_then(|secret| secret.metadata.version),
            certificate: response.data().unwrap_or_default(),
        }
    }

    /// Returns the TTL of a secret issued for this request: a lease, a token or a certificate.
    fn lifetime(&self) -> Option<Duration> {
        let Self { envelope, certificate, .. } = self;
        let leased = envelope.lease_duration.filter(|_| envelope.lease_id.as_ref().is_some_and(|id| !id.is_empty()));
        let expiration = certificate.expiration.filter(|_| certificate.serial_number.is_some());
        let certified = expiration.and_then(|end| u64::try_from(end.saturating_sub(SystemClock.now().seconds())).ok());
        let seconds = leased.or(envelope.auth.as_ref().and_then(|auth| auth.lease_duration)).or(certified);
        seconds.filter(|seconds| *seconds > 0).map(Duration::from_secs)
    }
}
