//! Tokens: who is calling. Kept by the keyed hash of the token, never by the token.

pub mod ttl;

pub mod issue;

pub mod batch;
pub mod cache;

pub mod imported;

pub mod reaper;

mod revoke;

mod shown;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwapOption;
use keyward_cedar::Principal;
use keyward_crypto::Keyring;
use keyward_model::{Entropy, Id, Secret, Table, Timestamp};
use keyward_policy::Acl;
use keyward_state::{Columns, Draft, Opened};
use keyward_wire::cidr;
pub use revoke::{adopt, revoke_of_method, revoke_one, revoke_some, revoke_tree};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::audit::token_name::SessionName;
use crate::error::Refusal;
use crate::identity::subjects::identity::Identity;
use crate::runtime::copies::Copies;
use crate::runtime::worker::Worker;
use crate::tables::policies;

/// Length of the random part of a token, an accessor and a lease id.
pub const RANDOM_CHARS: usize = 24;

/// What a token is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TokenKind {
    /// Stored, renewable, revocable.
    Service,
    /// A response-wrapping token: one use, one purpose.
    Wrapping,
    /// Not stored: it carries what is known of it ([`batch`]).
    Batch,
}

impl TokenKind {
    /// As `token_type` and look-ups have it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Service | Self::Wrapping => "service",
            Self::Batch => "batch",
        }
    }
}

/// What is known of a token, as kept sealed in its row; of a batch token, in its text. The token itself is not in it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Token {
    /// What it may be called by without being given away; empty for a batch token.
    pub accessor: String,
    /// Kind.
    pub kind: TokenKind,
    /// Policies, sorted.
    pub policies: Vec<String>,
    /// Path that made it.
    pub path: String,
    /// Shown in logs and look-ups.
    pub display_name: String,
    /// Free text for people.
    pub meta: Option<BTreeMap<String, String>>,
    /// Whether it has no parent.
    pub orphan: bool,
    /// When it was made.
    pub created: Timestamp,
    /// When its lease began; `None` for the root token of init, which has no lease.
    pub issued: Option<Timestamp>,
    /// Last renewal.
    pub renewed: Option<Timestamp>,
    /// Seconds it was made for.
    pub creation_ttl_s: i64,
    /// Seconds it was last set to.
    pub ttl_s: i64,
    /// When it ends; `None` = never.
    pub expires: Option<Timestamp>,
    /// Seconds from `issued` that it can never outlive; 0 = none.
    pub explicit_max_ttl_s: i64,
    /// Seconds of each renewal of a periodic token; 0 = not periodic.
    pub period_s: i64,
    /// Uses left; 0 = unlimited.
    pub uses: i64,
    /// Uses that it was made with; 0 also in rows from before this was kept.
    #[serde(default)]
    pub uses_made: i64,
    /// Addresses and networks from which it works; none for any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bound_cidrs: Vec<String>,
    /// The log-in that made it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<Origin>,
    /// The token role that it was made through; renewals look at it again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// Whom it stands for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entity: Option<Id>,
    /// Whether it can be renewed.
    pub renewable: bool,
    /// Id of the entries that only this token sees.
    pub cubbyhole: Id,
    /// The Vault that made it, if it came from a snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub imported: Option<Id>,
}

/// A log-in that made a token.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Origin {
    /// The mount of the method.
    pub mount: Id,
    /// The name that stands for the caller within it.
    pub alias: String,
}

impl Token {
    /// A token made at `now` that lives for ever, has no parent and no bounds, and cannot be renewed; what is otherwise is
    /// set on it. Accessor and cubbyhole are drawn.
    pub fn new(kind: TokenKind, path: &str, policies: Vec<String>, now: Timestamp, entropy: &dyn Entropy) -> Self {
        Self {
            accessor: fresh_accessor(entropy),
            kind,
            policies,
            path: path.to_owned(),
            display_name: "token".to_owned(),
            meta: None,
            orphan: true,
            created: now,
            issued: None,
            renewed: None,
            creation_ttl_s: 0,
            ttl_s: 0,
            expires: None,
            explicit_max_ttl_s: 0,
            period_s: 0,
            uses: 0,
            uses_made: 0,
            bound_cidrs: Vec::new(),
            login: None,
            role: None,
            entity: None,
            renewable: false,
            cubbyhole: Id::random(entropy),
            imported: None,
        }
    }

    /// When a token ended that was revoked and still has its row: before every moment, since the stamp of the revocation may
    /// lie ahead of the clock that the token is judged by.
    pub const REVOKED: Timestamp = Timestamp(0);

    /// Whether it carries the root policy.
    pub fn is_root(&self) -> bool {
        self.policies.iter().any(|policy| policy == "root")
    }

    /// Whether it has ended.
    pub fn is_expired(&self, now: Timestamp) -> bool {
        self.expires.is_some_and(|end| end <= now)
    }

    /// Whether it was revoked or used up, and its row is still there.
    pub fn is_withdrawn(&self) -> bool {
        self.expires == Some(Self::REVOKED) || self.uses < 0
    }

    /// Whether it may be used from there.
    pub fn admits(&self, source: IpAddr) -> bool {
        cidr::permits(&self.bound_cidrs, source)
    }

    /// Seconds left, by the rule of Vault: end minus now rounded to seconds, truncated; 0 for no end.
    pub fn ttl_left_s(&self, now: Timestamp) -> i64 {
        self.expires.map_or(0, |end| {
            let rounded = now.rounded_to_second();
            ((end.0 - rounded.0) / 1_000_000_000).max(0)
        })
    }
}

/// A token in use: its facts, its key, and its compiled policies.
#[derive(Debug)]
pub struct Session {
    /// Row key: keyed hash of the token. A batch token has no row, and still its hash.
    pub key: [u8; 32],
    /// The facts.
    pub token: Token,
    /// Key of the parent's row, empty for none.
    pub parent: Vec<u8>,
    /// Compiled policies, with what they were compiled from.
    pub compiled: ArcSwapOption<Compiled>,
    /// What it has from whom it stands for, with the generation of the subjects that this was found in.
    pub identity: ArcSwapOption<(u64, Arc<Identity>)>,
    /// How records name it.
    pub name: Arc<SessionName>,
    /// Until when its ancestors live (`None`: for ever), with the generation of the tokens that this was found in.
    pub family: ArcSwapOption<(u64, Option<Timestamp>)>,
}

impl Session {
    /// A token in use, just opened. `group` is what it ends with: its parent or the log-in method that made it, if any.
    pub fn new(key: [u8; 32], token: Token, group: Vec<u8>) -> Self {
        let parent = if token.login.is_some() { Vec::new() } else { group };
        let entity = token.entity.map(Id::to_uuid);
        let name = Arc::new(SessionName { entity, ..SessionName::of(&token.accessor) });
        Self {
            key,
            token,
            parent,
            compiled: ArcSwapOption::empty(),
            identity: ArcSwapOption::empty(),
            name,
            family: ArcSwapOption::empty(),
        }
    }

    /// The same of a batch token, with its text.
    pub fn of_batch(key: [u8; 32], token: Token, parent: Vec<u8>, text: &str) -> Self {
        Self { name: Arc::new(SessionName::of(text)), ..Self::new(key, token, parent) }
    }
}

/// Opened tokens by key.
pub type Sessions = Copies<Session>;

/// Reads a token's row.
///
/// # Errors
/// [`Refusal::Internal`] if the body is not a token.
pub fn decode(opened: &Opened) -> Result<Token, Refusal> {
    serde_json::from_slice(opened.body.expose()).map_err(|error| Refusal::damaged("token row", error))
}

/// Writes a token's row, and its accessor's if the token is new.
///
/// # Errors
/// A row cannot be read.
pub fn put(draft: &mut Draft<'_>, key: &[u8; 32], token: &Token, parent: &[u8]) -> Result<(), Refusal> {
    let (columns, body) = encode(token, parent)?;
    draft.put(Table::Tokens, key, columns, &body)?;
    let accessor = draft.keyring().accessor_hash(token.accessor.as_bytes());
    if !draft.exists(Table::Accessors, &accessor)? {
        draft.put(Table::Accessors, &accessor, Columns::default(), key)?;
    }
    Ok(())
}

/// The same for a token whose text and accessor were drawn in this decision: neither is looked up.
///
/// # Errors
/// As [`put`].
pub fn put_new(draft: &mut Draft<'_>, key: &[u8; 32], token: &Token, parent: &[u8]) -> Result<(), Refusal> {
    let (columns, body) = encode(token, parent)?;
    draft.put_new(Table::Tokens, key, columns, &body)?;
    let accessor = draft.keyring().accessor_hash(token.accessor.as_bytes());
    Ok(draft.put_new(Table::Accessors, &accessor, Columns::default(), key)?)
}

fn encode(token: &Token, parent: &[u8]) -> Result<(Columns, Vec<u8>), Refusal> {
    let mut body = Vec::with_capacity(1024);
    serde_json::to_writer(&mut body, token).map_err(|error| Refusal::internal(format!("token: {error}")))?;
    Ok((Columns { group: parent.to_vec(), due: token.expires.map(|end| end.0), head: None }, body))
}

/// The newest state of a token, within a decision.
///
/// # Errors
/// A row cannot be read.
pub fn get(draft: &mut Draft<'_>, key: &[u8]) -> Result<Option<(Token, Vec<u8>)>, Refusal> {
    draft.get(Table::Tokens, key)?.map(|opened| Ok((decode(&opened)?, opened.group))).transpose()
}

impl Worker {
    /// The token behind an accessor; `None` if there is none, or it has ended.
    ///
    /// # Errors
    /// Sealed, or a row cannot be read.
    pub fn session_by_accessor(&self, accessor: &str) -> Result<Option<Arc<Session>>, Refusal> {
        let hash = self.app.barrier.keyring()?.accessor_hash(accessor.as_bytes());
        let Some(row) = self.app.barrier.read(self.reader(), Table::Accessors, &hash)? else { return Ok(None) };
        let key = <[u8; 32]>::try_from(row.body.expose().as_slice())
            .map_err(|_| Refusal::internal("an accessor's row does not name a token"))?;
        self.session_by_key(&key)
    }
}

/// The row key of a token. Both forms of one that a Vault made have the same.
pub fn key_of(keyring: &Keyring, token: &str) -> [u8; 32] {
    let long = imported::Long::read(token);
    keyring.token_hash(long.as_ref().and_then(imported::Long::stored).unwrap_or(token.as_bytes()))
}

/// A fresh service token: `s.` and 24 characters of base 62 (142 bits).
pub fn fresh(entropy: &dyn Entropy) -> Secret<String> {
    fresh_as("s.", entropy)
}

/// The same with another beginning.
pub fn fresh_as(prefix: &str, entropy: &dyn Entropy) -> Secret<String> {
    let mut text = String::with_capacity(prefix.len() + RANDOM_CHARS);
    text.push_str(prefix);
    push_random(&mut text, RANDOM_CHARS, entropy);
    Secret::new(text)
}

/// This many characters of base 62.
pub fn random_text(chars: usize, entropy: &dyn Entropy) -> Secret<String> {
    let mut text = String::with_capacity(chars);
    push_random(&mut text, chars, entropy);
    Secret::new(text)
}

/// A fresh accessor: 24 characters of base 62.
pub fn fresh_accessor(entropy: &dyn Entropy) -> String {
    let mut text = String::new();
    push_random(&mut text, RANDOM_CHARS, entropy);
    text
}

/// Appends this many characters of base 62, each equally likely.
fn push_random(text: &mut String, chars: usize, entropy: &dyn Entropy) {
    const ALPHABET: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let mut left = chars;
    while left > 0 {
        let mut bytes = [0u8; 32];
        entropy.fill(&mut bytes);
        // 248 = 4 × 62: bytes above would favour the first letters.
        for byte in bytes.iter().filter(|byte| **byte < 248) {
            if left == 0 {
                break;
            }
            text.push(char::from(ALPHABET[usize::from(byte % 62)]));
            left -= 1;
        }
    }
}

/// Puts a token with root's rights in place that never ends.
///
/// # Errors
/// A row cannot be read.
pub fn put_root_token(draft: &mut Draft<'_>, text: &Secret<String>, has_lease: bool) -> Result<(), Refusal> {
    let now = draft.now();
    let (path, name) = if has_lease { ("auth/token/create", "token") } else { ("auth/token/root", "root") };
    let root = Token {
        display_name: name.into(),
        issued: has_lease.then_some(now),
        ..Token::new(TokenKind::Service, path, vec!["root".into()], now, draft.entropy())
    };
    let key = key_of(draft.keyring(), text.expose());
    put(draft, &key, &root, b"")
}

/// The compiled policies of a token, with what they were compiled from.
#[derive(Debug)]
pub struct Compiled {
    pub(crate) acl: Acl,
    /// The generation of the policies.
    pub(crate) policies: u64,
    /// What the token had from whom it stands for.
    pub(crate) identity: Option<Arc<Identity>>,
    /// Who has the token, for rules; made when they are asked first.
    pub(crate) principal: OnceLock<Principal>,
}

#[cfg(test)]
mod tests {
    use keyward_model::SeededEntropy;

    use super::*;

    #[test]
    fn tokens_have_vaults_shape() {
        let entropy = SeededEntropy::new(1);
        let token = fresh(&entropy);
        assert_eq!(token.expose().len(), 26);
        assert!(token.expose().starts_with("s."));
        assert!(token.expose()[2..].bytes().all(|b| b.is_ascii_alphanumeric()));
        assert_ne!(fresh(&entropy).expose(), token.expose());
        assert_eq!(fresh_accessor(&entropy).len(), 24);
    }
}
