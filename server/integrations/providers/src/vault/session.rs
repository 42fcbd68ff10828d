//! Keyward's session at an external store. All threads share it, and concurrent callers share one login.

mod lifetime;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use http::{HeaderValue, Method, StatusCode};
use keyward_api::renewal::{Lease, RenewAfter};
use keyward_model::{Secret, SecretBytes, Timestamp};
use keyward_outbound::{Outage, RESOLVE_MAX};
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::time::{Instant, timeout_at};

pub use self::lifetime::CredentialEnd;
use super::response::{self, Auth, Envelope};
use super::transport::Transport;
use crate::Fault;
use crate::text::to_json;

/// Seconds before rejected credentials are retried. Stores lock a role after several failed logins.
const REJECTED_RETRY_DELAY: i64 = 60;
/// Seconds before a failed renewal is retried, but at most a tenth of the TTL.
const RENEWAL_RETRY_DELAY: i64 = 10;
/// Minimum TTL in seconds that a renewal must yield. Renewals get shorter as the token nears its max TTL.
const RENEWED_TTL_MIN: i64 = 3;
/// Timeout of a login or renewal.
const LOGIN_TIME_MAX: Duration = Duration::from_secs(4);
/// Maximum time that a caller waits for a session. A login at a store that does not respond fails sooner.
pub(super) const LOGIN_WAIT_MAX: Duration = LOGIN_TIME_MAX.saturating_add(RESOLVE_MAX);

/// How Keyward authenticates to a store.
#[derive(Debug)]
pub enum Login {
    /// A token supplied by the operator.
    Token(Secret<String>),
    /// The AppRole auth method.
    AppRole {
        /// Mount path of the method, without `auth/`.
        mount: String,
        /// The role ID.
        role_id: String,
        /// The secret ID.
        secret_id: Secret<String>,
    },
}

/// A token for the store, with its renewal schedule.
pub(super) struct Session {
    pub(super) token: HeaderValue,
    expires_at: Option<Timestamp>,
    renewable: bool,
    /// Earliest renewal time, in seconds. The caller that starts a renewal postpones it.
    renewal: AtomicI64,
    /// Seconds between attempts to renew.
    retry_delay: i64,
    /// The number of requests that the store allows with this token, if it is limited.
    uses_max: Option<u64>,
    /// The number of requests that were given this session.
    uses: AtomicU64,
    /// Whether the store has accepted the token in a request.
    accepted: AtomicBool,
}

/// Manages the single session at a store.
pub(super) struct Sessions {
    login: Login,
    wire: Arc<Transport>,
    current: Mutex<Option<Arc<Session>>>,
    /// Locked during a login. Holds the last failure.
    login_lock: tokio::sync::Mutex<Option<Failure>>,
    /// The end of `login`, after the time at which the store told it.
    known_end: Mutex<Option<(Timestamp, CredentialEnd)>>,
}

struct Failure {
    at: Instant,
    /// No new attempt is made before this time.
    pause: std::ops::Range<Timestamp>,
    fault: Fault,
}

impl Sessions {
    pub(super) fn new(login: Login, wire: Arc<Transport>) -> Self {
        Self {
            login,
            wire,
            current: Mutex::new(None),
            login_lock: tokio::sync::Mutex::new(None),
            known_end: Mutex::new(None),
        }
    }

    /// Returns the session for one request, logging in if there is none or its token has no uses left. A session that
    /// expires soon is renewed in the background.
    ///
    /// # Errors
    /// The login fails.
    pub(super) async fn get(self: &Arc<Self>, until: Instant) -> Result<Arc<Session>, Fault> {
        let now = self.wire.now();
        let Some(session) = self.current() else { return self.establish(None, until).await };
        if session.expires_at.is_some_and(|end| end <= now) || !session.take_use() {
            return self.replace_expired(&session, until).await;
        }
        if session.must_renew(now) {
            let sessions = Arc::clone(self);
            let old = Arc::clone(&session);
            drop(tokio::spawn(async move { sessions.renew(old).await }));
        }
        Ok(session)
    }

    /// Replaces a session that the store no longer accepts.
    ///
    /// # Errors
    /// The login fails.
    pub(super) async fn replace_expired(
        self: &Arc<Self>,
        dead: &Arc<Session>,
        until: Instant,
    ) -> Result<Arc<Session>, Fault> {
        self.forget(dead);
        self.establish(None, until).await
    }

    /// Keeps an idle session alive: a supplied token would expire permanently, and an AppRole secret ID may be
    /// single-use.
    ///
    /// # Errors
    /// The login fails.
    pub(super) async fn keep_alive(self: &Arc<Self>) -> Result<(), Fault> {
        let now = self.wire.now();
        match self.current() {
            Some(session) if session.expires_at.is_none_or(|end| now < end) => {
                if session.must_renew(now) {
                    Arc::clone(self).renew(session).await;
                }
                Ok(())
            }
            // A login without a request to serve could use up the secret ID.
            None if matches!(self.login, Login::AppRole { .. }) => Ok(()),
            _ => self.get(Instant::now() + LOGIN_WAIT_MAX).await.map(drop),
        }
    }

    /// Records that the store rejected a newly created session, so another login would not help.
    pub(super) fn mark_rejected(&self, session: &Arc<Session>) -> Fault {
        let fault = Fault::Forbidden("it rejects the token that it issued, perhaps because of the client address");
        self.forget(session);
        // A concurrent login will hit the same rejection.
        if let Ok(mut login_lock) = self.login_lock.try_lock() {
            *login_lock = Some(self.failure(&fault));
        }
        fault
    }

    /// Drops the session, and revokes its token if Keyward obtained it by logging in.
    pub(super) async fn end(&self) {
        let Some(session) = self.current() else { return };
        self.forget(&session);
        if matches!(self.login, Login::AppRole { .. }) && session.take_use() {
            let request = self.wire.request(Method::POST, "/v1/auth/token/revoke-self".to_owned(), LOGIN_TIME_MAX);
            drop(self.wire.send(request, Some(&session.token)).await); // best effort: the token also expires
        }
    }

    /// Returns when the session expires unless it is renewed.
    pub(super) fn expires_at(&self) -> Option<Timestamp> {
        self.current()?.expires_at
    }

    fn current(&self) -> Option<Arc<Session>> {
        self.current.lock().clone()
    }

    fn replace(&self, session: &Arc<Session>) {
        *self.current.lock() = Some(Arc::clone(session));
    }

    fn forget(&self, session: &Arc<Session>) {
        let mut current = self.current.lock();
        if current.as_ref().is_some_and(|current| current.token == session.token) {
            *current = None;
        }
    }

    /// Logs in, unless a session other than `old` already exists. The login completes even if the caller is cancelled,
    /// because it may have consumed a single-use secret ID. One use of the token is reserved for the caller.
    async fn establish(self: &Arc<Self>, old: Option<Arc<Session>>, until: Instant) -> Result<Arc<Session>, Fault> {
        let sessions = Arc::clone(self);
        let requested_at = Instant::now();
        let attempt = tokio::spawn(keyward_trace::inherit(async move {
            let mut login_lock = sessions.login_lock.lock().await;
            if let Some(current) = sessions.current()
                && old.is_none_or(|old| old.token != current.token)
                && current.take_use()
            {
                return Ok(current);
            }

            // A caller that has waited during a failed login shares its failure.
            if let Some(failure) = &*login_lock
                && (requested_at < failure.at || failure.pause.contains(&sessions.wire.now()))
            {
                return Err(failure.fault.clone());
            }

            let attempt = sessions.authenticate().await.map(Arc::new);
            match &attempt {
                Ok(session) => {
                    session.uses.fetch_add(1, Ordering::Relaxed);
                    sessions.replace(session);
                }
                Err(fault) => *login_lock = Some(sessions.failure(fault)),
            }

            attempt
        }));
        match timeout_at(until, attempt).await {
            Ok(attempt) => attempt.unwrap_or(Err(Fault::Unavailable("the login was aborted"))),
            Err(_) => Err(Fault::Unavailable(Outage::Timeout.text())),
        }
    }

    fn failure(&self, fault: &Fault) -> Failure {
        let pause = if matches!(fault, Fault::Forbidden(_)) { REJECTED_RETRY_DELAY } else { 0 };
        let now = self.wire.now();
        Failure { at: Instant::now(), pause: now..now.plus_seconds(pause), fault: fault.clone() }
    }

    async fn authenticate(&self) -> Result<Session, Fault> {
        match &self.login {
            Login::Token(token) => self.look_up(token).await,
            Login::AppRole { mount, role_id, secret_id } => {
                let mut url = "/v1/auth/".to_owned();
                super::path::push(&mut url, mount)?;
                url.push_str("/login");

                let body = login_body(role_id, secret_id);
                let request = self.wire.request(Method::POST, url, LOGIN_TIME_MAX).with_body(body);
                let response = self.wire.send(request, None).await?;
                match response.status {
                    StatusCode::OK => self.session(&response.body),
                    StatusCode::BAD_REQUEST if response.body.expose().starts_with(b"Client sent an HTTP request") => {
                        Err(Fault::Unavailable("it speaks TLS: its address begins with https://"))
                    }
                    StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED => {
                        Err(Fault::Forbidden(
                            "the role_id or the secret_id is wrong, has expired or is used up, or AppRole is mounted elsewhere",
                        ))
                    }
                    _ => Err(response::to_fault(&response)),
                }
            }
        }
    }

    /// Uses a supplied token as is, and looks up its TTL if its policies allow that.
    async fn look_up(&self, token: &Secret<String>) -> Result<Session, Fault> {
        #[derive(Deserialize)]
        struct TokenTtl {
            ttl: i64,
            renewable: Option<bool>,
            /// The uses left after this request: 0 means no limit, and -1 none.
            #[serde(default)]
            num_uses: i64,
        }

        let header = header(token)?;
        let request = self.wire.request(Method::GET, "/v1/auth/token/lookup-self".to_owned(), LOGIN_TIME_MAX);
        let response = self.wire.send(request, Some(&header)).await?;
        if response::is_invalid_token(&response) {
            return Err(Fault::Forbidden("the token has expired or is unknown to the store, or it is used up"));
        }

        let info = match response.status {
            StatusCode::OK => response::parse::<Envelope<TokenTtl>>(&response.body)?.data,
            StatusCode::FORBIDDEN => None,
            _ => return Err(response::to_fault(&response)),
        };
        let Some(TokenTtl { ttl, renewable, num_uses }) = info else {
            // Its policies may allow a renewal, which also tells the TTL.
            let unknown = self.with_ttl(header, 0, false);
            return Ok(self.renewed(&unknown).await.unwrap_or(unknown));
        };

        Ok(Session { uses_max: use_limit(num_uses), ..self.with_ttl(header, ttl, renewable.unwrap_or(false)) })
    }

    /// Renews the session, or logs in again.
    async fn renew(self: Arc<Self>, old: Arc<Session>) {
        let renewed = if old.renewable && old.take_use() { self.renewed(&old).await } else { None };
        match renewed {
            Some(renewed) => {
                // Take the login lock, so that a session created in the meantime is not overwritten.
                let _login_lock = self.login_lock.lock().await;
                if self.current().is_some_and(|current| current.token == old.token) {
                    self.replace(&Arc::new(renewed));
                }
            }
            // The old session stays in use until it expires.
            None if matches!(self.login, Login::AppRole { .. }) => {
                drop(self.establish(Some(old), Instant::now() + LOGIN_WAIT_MAX).await)
            }
            None => {}
        }
    }

    async fn renewed(&self, old: &Session) -> Option<Session> {
        let request = self.wire.request(Method::POST, "/v1/auth/token/renew-self".to_owned(), LOGIN_TIME_MAX);
        let response = self.wire.send(request, Some(&old.token)).await.ok()?;
        let auth =
            response::parse::<Envelope<serde::de::IgnoredAny>>(response::succeeded(&response).ok()?).ok()?.auth?;
        let renewed = self.with_ttl(old.token.clone(), auth.lease_duration, auth.renewable);
        let left = old.uses_max.map(|max| max.saturating_sub(old.uses.load(Ordering::Relaxed)));
        // A supplied token cannot be replaced, so any extension helps.
        let ttl_min = if matches!(self.login, Login::Token(_)) { 0 } else { RENEWED_TTL_MIN };
        (renewed.expires_at? > self.wire.now().plus_seconds(ttl_min)).then_some(Session { uses_max: left, ..renewed })
    }

    fn session(&self, body: &SecretBytes) -> Result<Session, Fault> {
        let auth = response::parse::<Envelope<serde::de::IgnoredAny>>(body)?.auth;
        let Auth { client_token, lease_duration, renewable, num_uses } =
            auth.ok_or_else(|| Fault::Protocol("a login response without a token".into()))?;
        let token = header(&Secret::new(client_token))?;
        let uses_max = use_limit(num_uses);
        // A renewal would take one of the uses, so such a token is replaced instead.
        Ok(Session { uses_max, ..self.with_ttl(token, lease_duration, renewable && uses_max.is_none()) })
    }

    /// Builds a session with a TTL of `seconds`; 0 means no expiry.
    fn with_ttl(&self, token: HeaderValue, seconds: i64, renewable: bool) -> Session {
        let now = self.wire.now();
        let ttl_s = u64::try_from(seconds).unwrap_or(0);
        let lease = Lease::new(Duration::ZERO, ttl_s, renewable, RenewAfter::TwoThirds);
        let after = |delay: Duration| i64::try_from(delay.as_secs()).ok().map(|seconds| now.plus_seconds(seconds));
        let expires_at = after(lease.expires_at);
        let renewal = after(lease.renew_at).unwrap_or(Timestamp::MAX);

        Session {
            token,
            expires_at,
            renewable,
            renewal: AtomicI64::new(renewal.seconds()),
            retry_delay: (seconds / 10).clamp(1, RENEWAL_RETRY_DELAY),
            uses_max: None,
            uses: AtomicU64::new(0),
            accepted: AtomicBool::new(false),
        }
    }
}

impl Session {
    /// Records that the store accepted the token.
    pub(super) fn mark_accepted(&self) {
        self.accepted.store(true, Ordering::Relaxed);
    }

    /// Whether the store has accepted the token in any request.
    pub(super) fn was_accepted(&self) -> bool {
        self.accepted.load(Ordering::Relaxed)
    }

    /// Whether only one request was given this session.
    pub(super) fn has_one_user(&self) -> bool {
        self.uses.load(Ordering::Relaxed) == 1
    }

    /// Counts a request before it is sent, so that concurrent ones stay within the limit. Returns whether it may be sent.
    fn take_use(&self) -> bool {
        let before = self.uses.fetch_add(1, Ordering::Relaxed);
        self.uses_max.is_none_or(|max| before < max)
    }

    /// Returns whether a renewal is due. Only one concurrent caller gets `true`.
    fn must_renew(&self, now: Timestamp) -> bool {
        let at = self.renewal.load(Ordering::Relaxed);
        let next = now.plus_seconds(self.retry_delay).seconds();
        at <= now.seconds() && self.renewal.compare_exchange(at, next, Ordering::Relaxed, Ordering::Relaxed).is_ok()
    }
}

/// Converts `num_uses` of a token.
fn use_limit(num_uses: i64) -> Option<u64> {
    (num_uses != 0).then(|| u64::try_from(num_uses).unwrap_or(0))
}

/// Builds a sensitive header value that is zeroed when its last clone is dropped.
pub(super) fn header(token: &Secret<String>) -> Result<HeaderValue, Fault> {
    let token = SecretBytes::new(token.expose().as_bytes().to_vec());
    let mut header = HeaderValue::from_maybe_shared(keyward_outbound::into_shared_bytes(token))
        .map_err(|_| Fault::Forbidden("the token is not a valid header value"))?;
    header.set_sensitive(true);
    Ok(header)
}

fn login_body(role_id: &str, secret_id: &Secret<String>) -> SecretBytes {
    to_json(&BTreeMap::from([("role_id", role_id), ("secret_id", secret_id.expose().as_str())]))
}
