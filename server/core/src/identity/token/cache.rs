//! Looks up tokens, and caches them decrypted.

use std::borrow::Cow;
use std::sync::{Arc, Weak};

use keyward_model::{Table, Timestamp};
use keyward_planted::{Bug, is_active};
use keyward_state::seal;

use super::imported::LongToken;
use super::{Session, Sessions, SharedAcl, batch};
use crate::error::Refusal;
use crate::identity::external::{self, Credential};
use crate::identity::subjects::identity::Identity;
use crate::metrics::Cache;
use crate::runtime::app::App;
use crate::runtime::pause;
use crate::runtime::row_cache::RowCache;
use crate::runtime::state::{FromApp, NodeState};
use crate::runtime::worker::Worker;
use crate::tables::mounts::Closed;

/// The decrypted tokens of this node.
#[derive(Debug)]
pub struct TokenCache {
    /// Tokens that have a row.
    pub sessions: Sessions,
    /// Batch tokens, kept apart so that many of them cannot evict the others.
    batches: Sessions,
    /// The identity that a session of each entity resolved last, which others share if theirs is equal.
    pub(crate) identities: RowCache<Weak<Identity>>,
    /// The same for compiled policies, by a hash of the entity and the names.
    pub(crate) acls: RowCache<Weak<SharedAcl>>,
}

impl FromApp for TokenCache {
    fn from_app(app: &App) -> Self {
        Self {
            sessions: Sessions::new(app, Session::heap_bytes),
            batches: Sessions::new(app, Session::heap_bytes),
            identities: RowCache::new(app, |_| size_of::<Identity>()),
            acls: RowCache::new(app, |_| size_of::<SharedAcl>()),
        }
    }
}

impl NodeState for TokenCache {
    fn on_seal(&self) {
        self.sessions.clear();
        self.batches.clear();
        self.identities.clear();
        self.acls.clear();
    }

    fn on_row_change(&self, table: Table, key: &[u8]) {
        if table == Table::Tokens && !is_active(Bug::TokenCacheStale) {
            self.sessions.invalidate(key);
        } else if table == Table::Config && seal::is_keyring(key) {
            self.batches.clear(); // their key changes with the root key
        }
    }

    fn on_snapshot(&self) {
        self.on_seal();
    }
}

impl Worker {
    /// Looks up a token; `None` if it does not exist or is no longer valid.
    ///
    /// # Errors
    /// Sealed, or the row cannot be read.
    pub fn session(&self, token: &str) -> Result<Option<Arc<Session>>, Refusal> {
        if external::is_jwt(token) {
            return self.external_session(Credential::AccessToken(token));
        }
        let key = super::key_of(&*self.app.barrier.keyring()?, token);
        match self.load_batch(&key, token) {
            Some(session) => Ok(self.is_batch_valid(&session)?.then_some(session)),
            None => match (self.session_by_key(&key)?, LongToken::read(token)) {
                (Some(session), Some(long)) => Ok(long.is_signed_for(self, &session.token)?.then_some(session)),
                (session, _) => Ok(session),
            },
        }
    }

    /// Whether this node's state says anything about a token, even that it has ended. Another token is wrong, was
    /// removed, or is newer than the state.
    pub fn has_seen_token(&self, token: &str) -> bool {
        let Ok(keys) = self.app.barrier.keyring() else { return false };
        if external::is_jwt(token) {
            return true;
        }
        let key = super::key_of(&keys, token);
        self.load_batch(&key, token).is_some() || matches!(self.load_token(&key), Ok((Some(_), _)))
    }

    /// Decrypts a batch token; `None` if `token` is not one.
    fn load_batch(&self, key: &[u8; 32], token: &str) -> Option<Arc<Session>> {
        if !batch::has_prefix(token) {
            return None;
        }

        let (found, generation) = self.app.state::<TokenCache>().batches.get(key);
        self.metrics.count_lookup(Cache::Token, found.is_some());
        found.or_else(|| {
            // Loaded after the generation, so that a token of a replaced key is not cached.
            let text = match self.app.tenant() {
                tenant if tenant.is_default() => token,
                tenant => token.strip_suffix(tenant.name())?.strip_suffix('.')?,
            };
            let (opened, parent) = batch::open(&*self.app.barrier.keyring().ok()?, text)?;
            if pause::is_revoked(self, opened.created).unwrap_or(true) {
                return None;
            }

            let session = Arc::new(Session::for_batch(*key, opened, parent, token));
            self.app.state::<TokenCache>().batches.put(*key, Arc::clone(&session), generation);
            Some(session)
        })
    }

    /// Returns whether a batch token is valid: it has not expired, its ancestors are valid, and its auth method is
    /// still enabled.
    fn is_batch_valid(&self, session: &Session) -> Result<bool, Refusal> {
        let now = self.app.barrier.effective_now();
        let generation = self.app.state::<TokenCache>().sessions.generation();
        if session.token.is_expired(now)
            || self.blocks_session(session)?
            || !self.are_ancestors_valid(session, generation, now)?
        {
            return Ok(false);
        }
        let Some(login) = &session.token.login else { return Ok(true) };
        Ok(self.tables()?.mounts.iter().any(|mount| mount.id == login.mount && mount.closed != Some(Closed::Removing)))
    }

    /// The session with this row key. Batch tokens have no row.
    ///
    /// # Errors
    /// Sealed, or the row cannot be read.
    pub fn session_by_key(&self, key: &[u8; 32]) -> Result<Option<Arc<Session>>, Refusal> {
        let now = self.app.barrier.effective_now();
        let (session, generation) = self.load_token(key)?;
        let Some(session) = session else { return Ok(None) };
        let invalid = session.token.uses < 0 || session.token.is_expired(now) || self.blocks_session(&session)?;
        Ok((!invalid && self.are_ancestors_valid(&session, generation, now)?).then_some(session))
    }

    /// Whether the entity of a token is disabled or deleted. A child without an entity follows that of its nearest
    /// ancestor that has one.
    ///
    /// # Errors
    /// Sealed, or a row cannot be read.
    pub fn is_entity_disabled(&self, session: &Arc<Session>) -> Result<bool, Refusal> {
        let mut holder = Cow::Borrowed(session);
        while holder.token.entity.is_none()
            && holder.token.creator.is_some()
            && let Ok(key) = <[u8; 32]>::try_from(holder.parent.as_slice())
            && let Some(parent) = self.load_token(&key)?.0
        {
            holder = Cow::Owned(parent);
        }
        Ok(self.identity(&holder)?.is_some_and(|identity| !identity.enabled))
    }

    /// The session with this row key, even if it is no longer valid. A revocation needs it: the token may count as
    /// expired only because the clock is ahead.
    ///
    /// # Errors
    /// Sealed, or the row cannot be read.
    pub fn session_to_revoke(&self, key: &[u8; 32]) -> Result<Option<Arc<Session>>, Refusal> {
        Ok(self.load_token(key)?.0)
    }

    /// Returns the decrypted token row, and a token generation at which it was current.
    fn load_token(&self, key: &[u8; 32]) -> Result<(Option<Arc<Session>>, u64), Refusal> {
        let sessions = &self.app.state::<TokenCache>().sessions;
        let (found, generation) = sessions.get(key);
        self.metrics.count_lookup(Cache::Token, found.is_some());
        if found.is_some() {
            return Ok((found, generation));
        }
        let Some(opened) = self.app.barrier.read(self.reader(), Table::Tokens, key)? else {
            return Ok((None, generation));
        };

        let session = Arc::new(Session::new(*key, super::decode(&opened)?, opened.group));
        sessions.put(*key, Arc::clone(&session), generation);
        Ok((Some(session), generation))
    }

    /// Returns whether all ancestors of a token are valid. A token expires with the first of them, even before its row
    /// is removed. The result is cached until any token changes.
    fn are_ancestors_valid(&self, session: &Session, generation: u64, now: Timestamp) -> Result<bool, Refusal> {
        if session.parent.is_empty() {
            return Ok(true);
        }

        let cached = |session: &Session| {
            session.ancestor_expiry.load().as_ref().filter(|known| known.0 == generation).map(|known| known.1)
        };
        let until = match cached(session) {
            Some(until) => until,
            None => {
                let mut until: Option<Timestamp> = None;
                let mut parent_key = session.parent.clone();
                while !parent_key.is_empty() {
                    let key = <[u8; 32]>::try_from(parent_key.as_slice())
                        .map_err(|_| Refusal::internal("a token's parent is not a token's key"))?;
                    let Some(ancestor) = self.load_token(&key)?.0 else { return Ok(false) };
                    let known = cached(&ancestor);
                    for end in [ancestor.token.expires, known.flatten()].into_iter().flatten() {
                        until = Some(until.map_or(end, |until| until.min(end)));
                    }
                    parent_key = if known.is_some() { Vec::new() } else { ancestor.parent.clone() };
                }

                session.ancestor_expiry.store(Some(Arc::new((generation, until))));
                until
            }
        };

        Ok(until.is_none_or(|end| now < end))
    }
}
