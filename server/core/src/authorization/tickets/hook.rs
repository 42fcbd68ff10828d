//! The client of the ticket hook, and the cache of its answers.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use keyward_api::conditions::Ticket;
use keyward_model::{SecretBytes, Timestamp};
use keyward_node::files;
use keyward_outbound::{Outage, Request, Service};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use crate::runtime::app::App;
use crate::runtime::state::{FromApp, NodeState};

/// Time for one answer, including the wait for other calls.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Most calls of a node at one time. Beyond it, the hook counts as down.
const CALLS_MAX: usize = 16;
/// Largest answer. Beyond it, the hook counts as down.
const ANSWER_BYTES_MAX: usize = 64 << 10;
/// Most cached answers.
const CACHED_MAX: usize = 1024;
/// Seconds for which a valid ticket is not checked again.
const VALID_CACHE_S: i64 = 60;
/// Seconds for which any other answer is kept.
const OTHER_CACHE_S: i64 = 5;

/// The hook's verdict on a ticket.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Answer {
    Valid,
    Invalid,
    Unavailable,
}

pub(super) struct TicketHook {
    /// The service and the path.
    target: Result<(Service, String), String>,
    calls: Semaphore,
    /// Answers, each with its end.
    cache: Mutex<HashMap<Ticket, (Answer, Timestamp)>>,
}

impl FromApp for TicketHook {
    fn from_app(app: &App) -> Self {
        Self { target: target(app), calls: Semaphore::new(CALLS_MAX), cache: Mutex::default() }
    }
}

impl NodeState for TicketHook {
    fn is_shared() -> bool {
        true
    }
}

impl TicketHook {
    /// Checks that its files can be used.
    pub(super) fn check(&self, app: &App) -> Result<(), String> {
        self.target.as_ref().map_err(String::clone).and(headers(app)).map(drop)
    }

    pub(super) async fn ask(&self, app: &App, ticket: &Ticket) -> Answer {
        let now = app.barrier.effective_now();
        if let Some((answer, _)) = self.cache.lock().get(ticket).filter(|(_, end)| now < *end) {
            return *answer;
        }

        let answer = self.call(app, ticket).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "the ticket hook gave no answer");
            Answer::Unavailable
        });

        let mut cache = self.cache.lock();
        if cache.len() >= CACHED_MAX {
            cache.retain(|_, (_, end)| now < *end);
        }

        if cache.len() < CACHED_MAX {
            let seconds = if answer == Answer::Valid { VALID_CACHE_S } else { OTHER_CACHE_S };
            cache.insert(ticket.clone(), (answer, app.barrier.effective_now().plus_seconds(seconds)));
        }

        answer
    }

    async fn call(&self, app: &App, ticket: &Ticket) -> Result<Answer, String> {
        let (service, path) = self.target.as_ref().map_err(String::clone)?;
        let deadline = Instant::now() + TIMEOUT;
        let _call = timeout_at(deadline, self.calls.acquire()).await.map_err(|_| "too many calls wait for it")?;
        let body = json!({ "ticket": ticket.as_str(), "id": ticket.id(), "url": ticket.url() });
        let request = Request::new(Method::POST, path.clone(), headers(app)?, deadline, ANSWER_BYTES_MAX)
            .with_body(SecretBytes::new(body.to_string().into_bytes()));
        let response = service.send_repeatable(&request).await.map_err(Outage::text)?;
        let valid = serde_json::from_slice::<Value>(response.body.expose()).ok().and_then(|it| it["valid"].as_bool());
        match (response.status, valid) {
            (StatusCode::OK, Some(true)) => Ok(Answer::Valid),
            (StatusCode::OK, Some(false)) => Ok(Answer::Invalid),
            (status, _) => Err(format!("expected status 200 and `valid` in a JSON object; the status is {status}")),
        }
    }
}

fn target(app: &App) -> Result<(Service, String), String> {
    let settings = &app.config.enforcement;
    let (address, path) = settings.ticket_hook_address()?.ok_or("enforcement.ticket_hook is not set")?;
    let clock = Arc::clone(app.barrier.clock());
    let service = match &settings.ticket_hook_ca_file {
        Some(file) => Service::pinned(address, &read("ticket_hook_ca_file", file)?, clock),
        None => Service::new(vec![address], None, clock),
    };
    Ok((service.map_err(|why| format!("enforcement.ticket_hook_ca_file: {why}"))?, path))
}

/// The file is read for each call, so that its credential can be replaced.
fn headers(app: &App) -> Result<HeaderMap, String> {
    const SETTING: &str = "ticket_hook_authorization_file";
    let mut headers = HeaderMap::from_iter([(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
    if let Some(file) = &app.config.enforcement.ticket_hook_authorization_file {
        let text = SecretBytes::new(read(SETTING, file)?.into_bytes());
        let value = HeaderValue::from_bytes(text.expose().trim_ascii()).ok().filter(|value| !value.is_empty());
        let mut value =
            value.ok_or_else(|| format!("enforcement.{SETTING} must have one line, like `Bearer TOKEN`"))?;
        value.set_sensitive(true);
        headers.insert(header::AUTHORIZATION, value);
    }
    Ok(headers)
}

fn read(setting: &str, file: &Path) -> Result<String, String> {
    files::read_text(file).map_err(|error| format!("enforcement.{setting}: {}: {error}", file.display()))
}
