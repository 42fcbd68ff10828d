//! Database accounts that the client renews and replaces.

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use keyward_api::leases::{self as api, IssueRequest, IssuedLease, RenewRequest, RevokedLease};
use keyward_api::routes::leases::{ISSUE_LEASE, RENEW_LEASE, REVOKE_LEASE};
use keyward_model::{OsEntropy, Timestamp};
use serde::Deserialize as _;
use tokio::task::JoinSet;

use crate::cache::REFRESH_WAIT_MAX;
use crate::calls::BACKGROUND_BACKOFF;
use crate::clock::{Deadline, Moment};
use crate::reference::Reference;
use crate::runtime::{block_on, lock};
use crate::session::Token;
use crate::shared::{OneAtATime, Shared, TICK};
use crate::transport::{Reply, Request};
use crate::{Client, Credentials, Error, ErrorKind, Result};

/// The most revocations that a lease remembers.
const REVOKED_IDS_MAX: usize = 64;
/// The most accounts that one call requests while each is revoked before it arrives.
const ISSUES_MAX: usize = 3;

/// An account of a database role, which is renewed, and replaced before it ends.
///
/// Keep it for as long as the pool exists: dropping the last clone revokes the account in the background.
#[derive(Clone)]
#[must_use = "dropping a `Lease` revokes its account"]
pub struct Lease(Arc<Owner>);

struct Owner {
    client: Client,
    managed: Arc<Managed>,
}

/// The managed leases of a client.
#[derive(Default)]
pub(crate) struct Leases(Mutex<Vec<Arc<Managed>>>);

struct Managed {
    uri: String,
    state: Mutex<State>,
    /// Held while an account is issued or revoked.
    turn: OneAtATime,
}

struct State {
    account: Option<Account>,
    /// The time of the next renewal or replacement.
    due: Deadline,
    is_closed: bool,
    /// The latest revocations, since an event can arrive before the response that has its lease.
    revoked: VecDeque<String>,
}

#[derive(Clone)]
struct Account {
    id: String,
    credentials: Credentials,
    /// The lease ends with the token that it was issued to.
    holder: Arc<Token>,
    end: Deadline,
    can_be_extended: bool,
    /// The TTL with which it was issued.
    ttl: Duration,
    /// When a caller first saw that its token has expired.
    doubted: Arc<OnceLock<Instant>>,
}

impl Account {
    /// Whether callers wait for a replacement. Only a running server drops the account of an expired token, so
    /// without an answer it is served again.
    fn is_in_doubt(&self, now: Moment) -> bool {
        self.holder.has_expired(now) && self.doubted.get_or_init(Instant::now).elapsed() < REFRESH_WAIT_MAX
    }
}

/// The terms of a lease after its issue or renewal.
struct Terms(api::Lease);

impl Terms {
    fn ttl(&self) -> Duration {
        Duration::from_secs(self.0.ttl_seconds)
    }

    fn due(&self, sent: Moment) -> Deadline {
        sent.after(self.ttl().max(Duration::from_secs(1)) / 3 * 2)
    }

    fn can_be_extended(&self) -> bool {
        let ends = Timestamp::parse_expiry(&self.0.expires_at).zip(Timestamp::parse_expiry(&self.0.max_expires_at));
        self.0.renewable && ends.is_none_or(|(end, latest)| end.plus_seconds(1) < latest)
    }
}

impl Client {
    /// Gets an account of the database role `mount/role`, and keeps one available.
    ///
    /// # Errors
    /// The server refuses the request or is unavailable.
    pub fn lease(&self, role: &str) -> Result<Lease> {
        block_on(self.lease_async(role))
    }

    /// Like [`Client::lease`].
    ///
    /// # Errors
    /// As [`Client::lease`].
    pub async fn lease_async(&self, role: &str) -> Result<Lease> {
        let uri = Reference::parse_role(role)?.uri;
        let shared = Arc::clone(self.shared());
        shared.runtime.check_process()?;

        let state = Mutex::new(State {
            account: None,
            due: shared.now().at_once(),
            is_closed: false,
            revoked: VecDeque::new(),
        });
        let managed = Arc::new(Managed { uri, state, turn: OneAtATime::default() });
        lock(&shared.leases.0).push(Arc::clone(&managed));

        // If this future is dropped, so is `lease`, which revokes an account that arrives later.
        let lease = Lease(Arc::new(Owner { client: self.clone(), managed: Arc::clone(&managed) }));
        let first = async move {
            shared.subscribe().await;
            shared.issue_account(&managed, None).await?;
            shared.runtime.spawn(Arc::clone(&shared).keep_lease(managed));
            Ok(())
        };
        self.shared().runtime.change(first).await?;
        Ok(lease)
    }
}

impl Lease {
    /// Returns the current account. Ask for each new connection. Waits only if the account has ended.
    ///
    /// # Errors
    /// The account has ended and no other can be had, or the lease is closed.
    pub fn credentials(&self) -> Result<Credentials> {
        block_on(self.credentials_async())
    }

    /// Like [`Lease::credentials`].
    ///
    /// # Errors
    /// As [`Lease::credentials`].
    pub async fn credentials_async(&self) -> Result<Credentials> {
        let Owner { client, managed } = &*self.0;
        if let Some(account) = client.shared().valid_account(managed)?
            && !account.is_in_doubt(client.shared().now())
        {
            return Ok(account.credentials);
        }

        let shared = Arc::clone(client.shared());
        let managed = Arc::clone(managed);
        let wait = async move {
            while let Some(account) = shared.valid_account(&managed)? {
                if !account.is_in_doubt(shared.now()) {
                    return Ok(account.credentials);
                }
                tokio::time::sleep(TICK).await;
            }
            shared.issue_account(&managed, None).await
        };
        client.shared().runtime.run(wait).await
    }

    /// Stops the renewals and revokes the current account. Applies to all clones.
    ///
    /// # Errors
    /// The revocation failed. Call this again, or let the account expire.
    pub fn close(&self) -> Result<()> {
        block_on(self.close_async())
    }

    /// Like [`Lease::close`].
    ///
    /// # Errors
    /// As [`Lease::close`].
    pub async fn close_async(&self) -> Result<()> {
        let runtime = &self.0.client.shared().runtime;
        runtime.check_process()?;
        let revocation = self.0.close();
        if lock(&self.0.managed.state).account.is_none() && runtime.is_closed() {
            return Ok(());
        }
        runtime.run(revocation).await
    }
}

impl Owner {
    /// Ends the use of the lease at once, and returns the task that revokes it.
    fn close(&self) -> impl Future<Output = Result<()>> + Send + use<> {
        lock(&self.managed.state).is_closed = true;
        Arc::clone(self.client.shared()).revoke_account(Arc::clone(&self.managed))
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        // After a fork, the account still belongs to the parent process.
        if self.client.shared().runtime.is_inherited() {
            return;
        }
        let revocation = self.close();
        let shared = Arc::clone(self.client.shared());
        let managed = Arc::clone(&self.managed);
        self.client.shared().runtime.spawn(async move {
            revocation.await.ok();
            lock(&shared.leases.0).retain(|other| !Arc::ptr_eq(other, &managed));
        });
    }
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lease").field("uri", &self.0.managed.uri).finish_non_exhaustive()
    }
}

impl Leases {
    pub(crate) fn is_empty(&self) -> bool {
        lock(&self.0).is_empty()
    }

    pub(crate) fn revoked(&self, id: &str, now: Moment) {
        for managed in lock(&self.0).iter() {
            let mut state = lock(&managed.state);
            state.revoked.truncate(REVOKED_IDS_MAX - 1);
            state.revoked.push_front(id.to_owned());
        }
        self.drop_accounts(|account| account.id == id, now);
    }

    pub(crate) fn token_ended(&self, token: &Arc<Token>, now: Moment) {
        self.drop_accounts(|account| Arc::ptr_eq(&account.holder, token), now);
    }

    /// Renews or replaces all accounts now, because a revocation may have been missed.
    pub(crate) fn check_all(&self, now: Moment) {
        for managed in lock(&self.0).iter() {
            lock(&managed.state).due = now.at_once();
        }
    }

    fn drop_accounts(&self, has_ended: impl Fn(&Account) -> bool, now: Moment) {
        for managed in lock(&self.0).iter() {
            let mut state = lock(&managed.state);
            if state.account.take_if(|account| has_ended(account)).is_some() {
                state.due = now.at_once();
            }
        }
    }
}

impl Shared {
    fn valid_account(&self, managed: &Managed) -> Result<Option<Account>> {
        self.runtime.check_process()?;
        let now = self.now();
        let state = lock(&managed.state);
        if state.is_closed || self.runtime.is_closed() {
            return Err(Error::configuration("the lease is closed"));
        }
        Ok(state.account.clone().filter(|account| !account.end.has_passed(now)))
    }

    /// Gets a new account, unless there is a valid one whose id is not `replaced`.
    async fn issue_account(&self, managed: &Managed, replaced: Option<&str>) -> Result<Credentials> {
        let issue = async {
            if let Some(account) = self.valid_account(managed)?.filter(|account| Some(account.id.as_str()) != replaced)
            {
                return Ok(account.credentials);
            }

            for _ in 0..ISSUES_MAX {
                let purpose = self.settings.purpose.clone();
                let body = IssueRequest { uri: managed.uri.clone(), purpose, ttl_seconds: None };
                let request = Request::to_route(&ISSUE_LEASE.with(&body))?;
                let (Reply { body: issued, sent }, holder) = Box::pin(self.issue::<IssuedLease>(request)).await?;
                let terms = Terms(issued.lease);

                // The server's term began after the request was sent, so this end is never too late.
                let end = sent.moment.after(terms.ttl());
                let can_be_extended = terms.can_be_extended();
                let mut state = lock(&managed.state);
                if state.revoked.contains(&terms.0.lease_id) {
                    continue;
                }
                state.due = terms.due(sent.moment);

                let ttl = terms.ttl();
                // The parser's message is dropped, because it can quote a value.
                let mut credentials = Credentials::deserialize(issued.data.expose())
                    .map_err(|_| Error::configuration("the role's accounts have no `username` and `password`"))?;

                // The account ends with its token, so the token's TTL limits it too.
                credentials.term = Some(ttl.min(holder.ttl().unwrap_or(ttl)));
                let doubted = Arc::default();
                let account = Account { id: terms.0.lease_id, credentials, holder, end, can_be_extended, ttl, doubted };
                return Ok(state.account.insert(account).credentials.clone());
            }

            Err(Error::unavailable("each new account was revoked before it arrived"))
        };
        managed.turn.run(issue).await
    }

    async fn keep_lease(self: Arc<Self>, managed: Arc<Managed>) {
        let mut backoff = BACKGROUND_BACKOFF;
        while let Ok(account) = self.valid_account(&managed) {
            // The client logs in again well before the old token ends, and the lease with it.
            let has_old_holder = account.as_ref().is_some_and(|account| !self.session.is_latest(&account.holder));
            let has_expired_holder = |account: &Account| account.holder.has_expired(self.now());
            let has_old_holder = has_old_holder || account.as_ref().is_some_and(has_expired_holder);
            let is_due = lock(&managed.state).due.has_passed(self.now());

            // After a failure only `due` counts, so that an old holder does not cause an attempt at every tick.
            if is_due || (has_old_holder && backoff.failures == 0) {
                let result = match &account {
                    Some(account) if account.can_be_extended && !has_old_holder => {
                        self.renew_account(&managed, &account.id).await
                    }
                    old => self.issue_account(&managed, old.as_ref().map(|old| old.id.as_str())).await.map(drop),
                };
                match result {
                    Ok(()) => backoff.reset(),
                    Err(error) => {
                        if !error.is_transient() {
                            lock(&managed.state).account.take_if(|account| has_expired_holder(account));
                        }
                        let delay = backoff.fail(&OsEntropy).max(error.0.retry_after.unwrap_or_default());
                        lock(&managed.state).due = self.now().after(delay);
                    }
                }
            }

            tokio::time::sleep(TICK).await;
        }
    }

    async fn renew_account(&self, managed: &Managed, id: &str) -> Result<()> {
        let request = Request::to_route(&RENEW_LEASE.at([id], &RenewRequest::default()))?;
        let result = self.call_until::<api::Lease>(&request, Instant::now()).await;
        let mut state = lock(&managed.state);

        // The account may have been revoked or replaced during the request.
        let Some(account) = state.account.as_mut().filter(|account| account.id == id) else { return Ok(()) };
        match result {
            Ok((Reply { body, sent }, _)) => {
                let terms = Terms(body);
                (account.end, account.can_be_extended) = (sent.moment.after(terms.ttl()), terms.can_be_extended());
                // The last term can be short, and connections need time to leave the account.
                let replacement = sent.moment.after(terms.ttl().saturating_sub(account.ttl / 3));
                state.due = if terms.can_be_extended() { terms.due(sent.moment) } else { replacement };
            }
            Err(error) if error.is_transient() => return Err(error),
            // The lease stays due in both cases, so it is replaced next.
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Denied) => state.account = None,
            Err(_) => account.can_be_extended = false,
        }

        Ok(())
    }

    async fn revoke_account(self: Arc<Self>, managed: Arc<Managed>) -> Result<()> {
        let _turn = managed.turn.wait().await;
        let id = lock(&managed.state).account.as_ref().map(|account| account.id.clone());
        let Some(id) = id else { return Ok(()) };
        let request = Request::to_route(&REVOKE_LEASE.at([&id], &()))?;
        match self.call::<RevokedLease>(&request).await {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => lock(&managed.state).account = None,
        }
        Ok(())
    }

    pub(crate) async fn revoke_leases(self: &Arc<Self>) {
        let leases = std::mem::take(&mut *lock(&self.leases.0));
        let revocations: JoinSet<_> =
            leases.into_iter().map(|managed| Arc::clone(self).revoke_account(managed)).collect();
        revocations.join_all().await;
    }
}
