//! Tells the program in a response, and the user in one line, why a request failed.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Response, StatusCode};
use keyward_api::error::{CODE_HEADER, Code};
use keyward_model::text::printable;
use keyward_sdk::Error;
use parking_lot::Mutex;

use super::{Body, Failure};
use crate::run::supervisor::Event;
use crate::state::State;

/// A line is not repeated within this time: programs retry.
const QUIET: Duration = Duration::from_secs(10);
/// Different lines within that time.
const LINES_MAX: usize = 100;

/// The reason why a request gets no response from its host.
pub(super) struct Refusal {
    status: StatusCode,
    code: Option<String>,
    cause: String,
    /// Differs for each request.
    decision: Option<String>,
    has_token_ended: bool,
}

impl Refusal {
    pub(super) fn new(status: StatusCode, cause: &str) -> Self {
        Self { status, code: None, cause: cause.to_owned(), decision: None, has_token_ended: false }
    }

    /// For `-only`.
    pub(super) fn outside_rules() -> Self {
        let refusal = Self::new(StatusCode::FORBIDDEN, "refused by -only: no egress rule of the secrets covers it");
        Self { code: Some(Code::EGRESS_NOT_ALLOWED.to_string()), ..refusal }
    }

    /// A host that the proxy itself could not reach.
    pub(super) fn unreachable(failure: &Failure) -> Self {
        let mut cause: &dyn std::error::Error = &**failure;
        while let Some(source) = cause.source() {
            cause = source;
        }
        Self::new(StatusCode::BAD_GATEWAY, &format!("cannot reach the host: {cause}"))
    }

    /// A request that the server refused or could not complete.
    pub(super) fn of(error: &Error) -> Self {
        let Error::Refused(refusal) = error else { return Self::new(StatusCode::BAD_GATEWAY, &error.to_string()) };
        let details = &refusal.details;

        // A client would take 401 or 404 for the host's word on its credentials or on an object.
        let status = Some(refusal.status).filter(|status| matches!(status, 400 | 408 | 413 | 429 | 500..));
        let status = status.and_then(|status| StatusCode::from_u16(status).ok()).unwrap_or(StatusCode::FORBIDDEN);
        let has_ended =
            error.is_invalid_token() || refusal.is(Code::INVALID_TOKEN) || refusal.is(Code::UNAUTHENTICATED);
        let mut cause = if has_ended {
            "the token of `keyward run` has ended; start it again with a valid one".to_owned()
        } else {
            details.detail.clone().unwrap_or_else(|| refusal.errors.join("; "))
        };
        cause.extend(details.hint.iter().map(|hint| format!("; {hint}")));
        cause.extend(details.codes.code.iter().map(|code| format!(" ({code})")));

        let decision = details.decision.clone().filter(|_| refusal.status == 403 && !has_ended);
        Self { status, code: details.codes.code.clone(), cause, decision, has_token_ended: has_ended }
    }
}

pub(super) struct Refusals {
    state: Arc<State>,
    supervisor: SyncSender<Event>,
    recent: Mutex<HashMap<String, Instant>>,
}

impl Refusals {
    pub(super) fn new(state: Arc<State>, supervisor: SyncSender<Event>) -> Self {
        Self { state, supervisor, recent: Mutex::default() }
    }

    /// Tells the user, and returns the line. `subject` has no path or query, which may hold the program's own secrets.
    pub(super) fn report(&self, subject: &str, refusal: &Refusal) -> String {
        let logs_in_again = refusal.has_token_ended && self.state.request_token_check();
        let cause =
            if logs_in_again { "the token of `keyward run` has ended; it logs in again" } else { &refusal.cause };

        let one_line = |text: &str| printable(&text.split_whitespace().collect::<Vec<_>>().join(" "));
        let line = one_line(&format!("{subject}: {cause}"));
        let why = refusal.decision.as_ref().map(|id| format!("; why: `keyward authz explain {}`", one_line(id)));
        let whole = format!("{line}{}", why.unwrap_or_default());
        let mut recent = self.recent.lock();
        recent.retain(|_, at| at.elapsed() < QUIET);
        // Does not wait: a blocked standard error must not stop the streams.
        if recent.len() < LINES_MAX
            && !recent.contains_key(&line)
            && self.supervisor.try_send(Event::Warning(whole.clone())).is_ok()
        {
            recent.insert(line, Instant::now());
        }
        whole
    }

    /// Tells the user, and builds the response. It is plain text, which Git shows.
    pub(super) fn respond(&self, subject: &str, refusal: &Refusal) -> Response<Body> {
        let mut response = text(refusal.status, &self.report(subject, refusal));
        if let Some(code) = refusal.code.as_deref().and_then(|code| HeaderValue::from_str(code).ok()) {
            response.headers_mut().insert(CODE_HEADER, code);
        }
        response
    }
}

/// A response of the proxy itself.
pub(super) fn text(status: StatusCode, line: &str) -> Response<Body> {
    let body = Full::new(Bytes::from(format!("keyward: {line}\n")));
    let mut response = Response::new(body.map_err(Failure::from).boxed_unsync());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}
