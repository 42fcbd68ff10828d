//! Keyward's session at an external store. All threads share it, and concurrent callers share one login.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use http::{HeaderValue, Method, StatusCode};
use keyward_api::renewal::{Lease, RenewAfter};
use keyward_model::{Secret, SecretBytes, Timestamp};
use keyward_outbound::Outage;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use super::response::{self, Auth, Envelope};
use super::transport::Transport;
use crate::Fault;

/// Seconds before rejected credentials are retried. Stores lock a role after several failed logins.
const REJECTED_RETRY_DELAY: i64 = 60;
/// Seconds before a failed renewal is retried.
const RENEWAL_RETRY_DELAY: i64 = 10;
/// Minimum TTL in seconds that a renewal must yield. Renewals get shorter as the token nears its max TTL.
const RENEWED_TTL_MIN: i64 = 3;
/// Timeout of a login or renewal.
const LOGIN_TIME_MAX: Duration = Duration::from_secs(4);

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
}

/// Manages the single session at a store.
pub(super) struct Sessions {
    login: Login,
    wire: Arc<Transport>,
    current: Mutex<Option<Arc<Session>>>,
    /// Locked during a login. Holds the last failure.
    login_lock: tokio::sync::Mutex<Option<Failure>>,
}

struct Failure {
    at: Instant,
    /// No new attempt is made before this time.
    until: Timestamp,
    fault: Fault,
}

impl Sessions {
    pub(super) fn new(login: Login, wire: Arc<Transport>) -> Self {
        Self { login, wire, current: Mutex::new(None), login_lock: tokio::sync::Mutex::new(None) }
    }

    /// Returns the session, logging in if there is none. A session that expires soon is renewed in the background.
    ///
    /// # Errors
    /// The login fails.
    pub(super) async fn get(self: &Arc<Self>, until: Instant) -> Result<Arc<Session>, Fault> {
        let now = self.wire.now();
        let Some(session) = self.current() else { return self.establish(None, until).await };
        if session.expires_at.is_some_and(|end| end <= now) {
            return self.replace_expired(&session, until).await;
        }
        if session.must_renew(now) {
            let (sessions, old) = (Arc::clone(self), Arc::clone(&session));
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
            None if matches!(self.login, Login::AppRole { .. }) => Ok(()),
            _ => self.get(Instant::now() + LOGIN_TIME_MAX).await.map(drop),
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
        if matches!(self.login, Login::AppRole { .. }) {
            let request = self.wire.request(Method::POST, "/v1/auth/token/revoke-self".to_owned(), LOGIN_TIME_MAX);
            drop(self.wire.send(request, Some(&session.token)).await); // best effort: the token also expires
        }
    }

    /// Returns when the session expires unless it is renewed.
    pub(super) fn expires_at(&self) -> Option<Timestamp> {
        self.current()?.expires_at
    }

    fn current(&self) -> Option<Arc<Session>> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn replace(&self, session: &Arc<Session>) {
        *self.current.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::clone(session));
    }

    fn forget(&self, session: &Arc<Session>) {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if current.as_ref().is_some_and(|current| current.token == session.token) {
            *current = None;
        }
    }

    /// Logs in, unless a session other than `old` already exists. The login completes even if the caller is cancelled,
    /// because it may have consumed a single-use secret ID.
    async fn establish(self: &Arc<Self>, old: Option<Arc<Session>>, until: Instant) -> Result<Arc<Session>, Fault> {
        let (sessions, requested_at) = (Arc::clone(self), Instant::now());
        let attempt = tokio::spawn(async move {
            let mut login_lock = sessions.login_lock.lock().await;
            if let Some(current) = sessions.current()
                && old.is_none_or(|old| old.token != current.token)
            {
                return Ok(current);
            }
            if let Some(failure) = &*login_lock
                && (requested_at < failure.at || sessions.wire.now() < failure.until)
            {
                return Err(failure.fault.clone());
            }
            let attempt = sessions.authenticate().await.map(Arc::new);
            match &attempt {
                Ok(session) => sessions.replace(session),
                Err(fault) => *login_lock = Some(sessions.failure(fault)),
            }
            attempt
        });
        match timeout_at(until, attempt).await {
            Ok(attempt) => attempt.unwrap_or(Err(Fault::Unavailable("the login was aborted"))),
            Err(_) => Err(Fault::Unavailable(Outage::Timeout.text())),
        }
    }

    fn failure(&self, fault: &Fault) -> Failure {
        let pause = if matches!(fault, Fault::Forbidden(_)) { REJECTED_RETRY_DELAY } else { 0 };
        Failure { at: Instant::now(), until: self.wire.now().plus_seconds(pause), fault: fault.clone() }
    }

    async fn authenticate(&self) -> Result<Session, Fault> {
        match &self.login {
            Login::Token(token) => self.look_up(token).await,
            Login::AppRole { mount, role_id, secret_id } => {
                let mut url = "/v1/auth/".to_owned();
                super::path::push(&mut url, mount)?;
                url.push_str("/login");
                let body = login_body(role_id, secret_id)?;
                let request = self.wire.request(Method::POST, url, LOGIN_TIME_MAX).with_body(body);
                let response = self.wire.send(request, None).await?;
                match response.status {
                    StatusCode::OK => self.session(&response.body),
                    StatusCode::BAD_REQUEST if response.body.expose().starts_with(b"Client sent an HTTP request") => {
                        Err(Fault::Unavailable("it speaks TLS: its address begins with https://"))
                    }
                    StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED => {
                        Err(Fault::Forbidden(
                            "the role_id or the secret_id is wrong or has expired, or AppRole is mounted elsewhere",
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
            #[serde(default)]
            renewable: Option<bool>,
        }
        let header = header(SecretBytes::new(token.expose().as_bytes().to_vec()))?;
        let request = self.wire.request(Method::GET, "/v1/auth/token/lookup-self".to_owned(), LOGIN_TIME_MAX);
        let response = self.wire.send(request, Some(&header)).await?;
        if response::is_invalid_token(&response) {
            return Err(Fault::Forbidden("the token has expired or is unknown to the store"));
        }
        let (ttl, renewable) = match response.status {
            StatusCode::OK => {
                let data = response::parse::<Envelope<TokenTtl>>(&response.body)?.data;
                data.map_or((0, false), |info| (info.ttl, info.renewable.unwrap_or(false)))
            }
            StatusCode::FORBIDDEN => (0, false),
            _ => return Err(response::to_fault(&response)),
        };
        Ok(self.with_ttl(header, ttl, renewable))
    }

    /// Renews the session, or logs in again.
    async fn renew(self: Arc<Self>, old: Arc<Session>) {
        let renewed = if old.renewable { self.renewed(&old).await } else { None };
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
                drop(self.establish(Some(old), Instant::now() + LOGIN_TIME_MAX).await)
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
        (renewed.expires_at? > self.wire.now().plus_seconds(RENEWED_TTL_MIN)).then_some(renewed)
    }

    fn session(&self, body: &SecretBytes) -> Result<Session, Fault> {
        let auth = response::parse::<Envelope<serde::de::IgnoredAny>>(body)?.auth;
        let Auth { client_token, lease_duration, renewable } =
            auth.ok_or_else(|| Fault::Protocol("a login response without a token".into()))?;
        Ok(self.with_ttl(header(SecretBytes::new(client_token.into_bytes()))?, lease_duration, renewable))
    }

    /// Builds a session with a TTL of `seconds`; 0 means no expiry.
    fn with_ttl(&self, token: HeaderValue, seconds: i64, renewable: bool) -> Session {
        let now = self.wire.now();
        let ttl_s = u64::try_from(seconds).unwrap_or(0);
        let lease = Lease::new(Duration::ZERO, ttl_s, renewable, RenewAfter::TwoThirds);
        let after = |delay: Duration| i64::try_from(delay.as_secs()).ok().map(|seconds| now.plus_seconds(seconds));
        let (expires_at, renewal) = (after(lease.expires_at), after(lease.renew_at).unwrap_or(Timestamp::MAX));
        Session { token, expires_at, renewable, renewal: AtomicI64::new(renewal.seconds()) }
    }
}

impl Session {
    /// Returns whether a renewal is due. Only one concurrent caller gets `true`.
    fn must_renew(&self, now: Timestamp) -> bool {
        let at = self.renewal.load(Ordering::Relaxed);
        let next = now.plus_seconds(RENEWAL_RETRY_DELAY).seconds();
        at <= now.seconds() && self.renewal.compare_exchange(at, next, Ordering::Relaxed, Ordering::Relaxed).is_ok()
    }
}

/// Builds a sensitive header value that is zeroed when its last clone is dropped.
fn header(token: SecretBytes) -> Result<HeaderValue, Fault> {
    let mut header = HeaderValue::from_maybe_shared(keyward_outbound::into_shared_bytes(token))
        .map_err(|_| Fault::Forbidden("the token is not a valid header value"))?;
    header.set_sensitive(true);
    Ok(header)
}

fn login_body(role_id: &str, secret_id: &Secret<String>) -> Result<SecretBytes, Fault> {
    #[derive(Serialize)]
    struct Body<'a> {
        role_id: &'a str,
        secret_id: &'a str,
    }
    // Allocate for the worst case, so that reallocation leaves no copies of the secret.
    let mut body = SecretBytes::new(Vec::with_capacity(64 + 6 * (role_id.len() + secret_id.expose().len())));
    serde_json::to_writer(body.expose_mut(), &Body { role_id, secret_id: secret_id.expose() })
        .map_err(|_| Fault::Invalid("the role_id and the secret_id must be strings".into()))?;
    Ok(body)
}
