//! The driver of the Rust library. It runs in the process of the test, and uses only the library's public API.

use std::collections::BTreeMap;
use std::sync::{Arc, Barrier, Mutex};
use std::time::{Duration, SystemTime};

use keyward_client::{
    Accepted, Canary, Client, Clock, CredentialSource, Credentials, Error, Grant, GrantAction, GrantOptions, Lease,
    Result, Secret, SystemClock, Watch,
};
use serde_json::{Value, json};

pub(crate) struct Driver {
    env: BTreeMap<String, String>,
    clock: Arc<ShiftedClock>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    client: Option<Client>,
    secrets: BTreeMap<String, Secret>,
    watches: BTreeMap<String, (Watch, Callbacks)>,
    sources: BTreeMap<String, CredentialSource>,
    grants: BTreeMap<String, Grant>,
    leases: BTreeMap<String, Lease>,
}

type Callbacks = Arc<Mutex<Vec<Value>>>;

/// The real clock plus offsets in seconds: monotonic and wall.
#[derive(Default)]
struct ShiftedClock(Mutex<(f64, f64)>);

impl Clock for ShiftedClock {
    fn monotonic(&self) -> Duration {
        SystemClock.monotonic() + Duration::from_secs_f64(self.0.lock().unwrap().0)
    }

    fn wall(&self) -> SystemTime {
        let (now, offset) = (SystemClock.wall(), self.0.lock().unwrap().1);
        let shift = Duration::from_secs_f64(offset.abs());
        if offset < 0.0 { now - shift } else { now + shift }
    }
}

impl Driver {
    /// A driver whose client takes its settings from `env`.
    pub(crate) fn new(env: BTreeMap<String, String>) -> Self {
        Self { env, clock: Arc::default(), state: Mutex::default() }
    }

    /// Handles one request of the driver protocol.
    pub(crate) fn call(&self, request: &Value) -> Value {
        let mut state = self.state.lock().unwrap();
        let result = match text(request, "op") {
            "open" => self.open(request).map(|client| json!({ "text": printed(state.client.insert(client)) })),
            "advance" => {
                let mut offsets = self.clock.0.lock().unwrap();
                offsets.0 += request["monotonic"].as_f64().unwrap_or(0.0);
                offsets.1 += request["wall"].as_f64().unwrap_or(0.0);
                Ok(Value::Null)
            }
            operation => state.perform(operation, request),
        };
        result.map_or_else(|error| json!({ "error": describe_error(&error) }), |ok| json!({ "ok": ok }))
    }

    fn open(&self, request: &Value) -> Result<Client> {
        let mut builder = Client::builder().environment(self.env.clone()).clock(self.clock.clone());
        for (name, value) in request.as_object().unwrap().iter().filter(|(_, value)| !value.is_null()) {
            let seconds = || Duration::from_secs_f64(value.as_f64().unwrap());
            builder = match name.as_str() {
                "op" => builder,
                "cache_ttl_seconds" => builder.cache_ttl(seconds()),
                "max_stale_seconds" => builder.max_stale(seconds()),
                "timeout_seconds" => builder.timeout(seconds()),
                "retry_seconds" => builder.retry_for(seconds()),
                "fail_open_on_refresh_error" => builder.fail_open_on_refresh_error(value.as_bool().unwrap()),
                "fail_open_on_explicit_revocation" => {
                    builder.fail_open_on_explicit_revocation(value.as_bool().unwrap())
                }
                "purpose" => builder.purpose(value.as_str().unwrap()),
                other => panic!("unknown setting {other}"),
            };
        }
        builder.build()
    }
}

impl State {
    fn perform(&mut self, operation: &str, request: &Value) -> Result<Value> {
        let client = self.client.clone().expect("the client is open");
        let (reference, name) = (|| text(request, "ref"), || text(request, "name"));
        let callers = request["callers"].as_u64().map_or(1, |callers| usize::try_from(callers).unwrap());
        Ok(match operation {
            "get" => {
                let secret = client.get(reference())?;
                self.secrets.insert(reference().to_owned(), secret.clone());
                describe(&secret)
            }
            "get_many" => concurrently(callers, || client.get(reference())),
            "invalidate" => {
                let rejected = &self.secrets[reference()];
                concurrently(callers, || client.invalidate(rejected))
            }
            "watch" => {
                let callbacks = Callbacks::default();
                let seen = Arc::clone(&callbacks);
                let watch = client.watch(reference(), move |result| {
                    seen.lock().unwrap().push(match result {
                        Ok(secret) => json!({ "value": secret.reveal().ok() }),
                        Err(error) => json!({ "error": error.kind().to_string() }),
                    });
                })?;
                self.watches.insert(reference().to_owned(), (watch, callbacks));
                Value::Null
            }
            "watched" => Value::Array(self.watches[reference()].1.lock().unwrap().clone()),
            "credentials" => {
                let source = self.sources.entry(reference().to_owned()).or_insert(client.credentials(reference())?);
                describe_credentials(&source.get()?)
            }
            "put" => {
                json!(client.force_put(reference(), &request["data"], request["cas"].as_u64(), &force(request))?)
            }
            "set_alias" => {
                let (version, expected) = (request["version"].as_u64().unwrap(), request["expected"].as_u64());
                client.force_set_alias(reference(), text(request, "alias"), version, expected, &force(request))?;
                Value::Null
            }
            "aliases" => json!(client.aliases(reference())?),
            "grant" => {
                let grant = client.grant(reference(), &grant_options(request))?;
                self.grants.insert(name().to_owned(), grant.clone());
                json!({ "id": grant.id(), "bound": grant.key_thumbprint().is_some(), "text": printed(&grant) })
            }
            "grant_read" => describe(&self.grants[name()].read()?),
            "grant_revoke" => self.grants[name()].revoke().map(|()| Value::Null)?,
            "execute" => {
                let names = request["grants"].as_object().into_iter().flatten();
                let grants: Vec<_> =
                    names.map(|(slot, name)| (slot.as_str(), &self.grants[name.as_str().unwrap()])).collect();
                let answer = client.execute(serde_json::from_str(&request["request"].to_string()).unwrap(), &grants)?;
                json!({ "status": answer.status, "body": answer.body })
            }
            "lease" => {
                let lease = client.lease(text(request, "role"))?;
                self.leases.insert(name().to_owned(), lease.clone());
                json!({ "text": printed(&lease) })
            }
            "lease_credentials" => describe_credentials(&self.leases[name()].credentials()?),
            "lease_close" => self.leases[name()].close().map(|()| Value::Null)?,
            "canary" => {
                let mut seen = None;
                let outcome = client.canary(reference(), |secret| {
                    seen = secret.reveal().ok().map(str::to_owned);
                    request["pass"] == true
                })?;
                let outcome = match outcome {
                    Canary::Passed => "passed",
                    Canary::Failed => "failed",
                    Canary::None => "none",
                };
                json!({ "outcome": outcome, "value": seen })
            }
            "close" => {
                client.close();
                Value::Null
            }
            other => panic!("unknown operation {other}"),
        })
    }
}

fn text<'a>(request: &'a Value, field: &str) -> &'a str {
    request[field].as_str().unwrap_or_else(|| panic!("the request lacks `{field}`"))
}

fn grant_options(request: &Value) -> GrantOptions {
    GrantOptions {
        action: if request["action"] == "use" { GrantAction::Use } else { GrantAction::Read },
        purpose: request["purpose"].as_str().map(str::to_owned),
        ttl: request["ttl_seconds"].as_u64().map(Duration::from_secs),
        max_uses: request["max_uses"].as_u64().map(|uses| u32::try_from(uses).unwrap()),
    }
}

/// Runs `call` in threads that are released together, and counts the results.
fn concurrently(callers: usize, call: impl Fn() -> Result<Secret> + Sync) -> Value {
    let (barrier, mut values, mut errors) = (Barrier::new(callers), BTreeMap::<String, u64>::new(), 0);
    std::thread::scope(|scope| {
        let caller = || {
            barrier.wait();
            call()
        };
        let threads: Vec<_> = (0..callers).map(|_| scope.spawn(caller)).collect();
        for thread in threads {
            match thread.join().unwrap() {
                Ok(secret) => *values.entry(secret.reveal().unwrap_or("null").to_owned()).or_default() += 1,
                Err(_) => errors += 1,
            }
        }
    });
    json!({ "values": values, "errors": errors })
}

fn printed(item: &impl std::fmt::Debug) -> String {
    format!("{item:?} {item:#?}")
}

fn describe(secret: &Secret) -> Value {
    let value = |key: &str| secret.field(key).unwrap().reveal().unwrap().to_owned();
    let fields: BTreeMap<_, _> = secret.keys().map(|key| (key, value(key))).collect();
    json!({
        "value": secret.reveal().ok(),
        "fields": fields,
        "version": secret.version(),
        "stale": secret.is_stale(),
        "text": printed(secret),
    })
}

fn describe_credentials(credentials: &Credentials) -> Value {
    json!({ "username": credentials.username(), "password": credentials.password() })
}

fn force(request: &Value) -> Accepted {
    request.get("force").map(|list| serde_json::from_value(list.clone()).unwrap()).unwrap_or_default()
}

fn describe_error(error: &Error) -> Value {
    let findings = error.findings().iter().map(|it| json!({ "kind": it.kind, "variable": it.variable, "id": it.id }));
    json!({
        "kind": error.kind().to_string(),
        "code": error.code(),
        "status": error.status(),
        "hint": error.hint(),
        "findings": findings.collect::<Vec<_>>(),
        "outcome_unknown": error.outcome_unknown(),
        "text": format!("{error} {} {:?}", printed(error), std::error::Error::source(error)),
    })
}
