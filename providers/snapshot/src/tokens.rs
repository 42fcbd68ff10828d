//! Service tokens, and leases of dynamic secrets. Batch tokens are not stored.

use std::collections::BTreeMap;

use keyward_model::{Secret, Timestamp};

use crate::json::Json;
use crate::snapshot::present;
use crate::{Error, Items, Snapshot};

/// A service token. One whose end has passed may still be stored.
#[derive(Debug)]
pub struct Token {
    /// The stored, short form. Clients may hold the long one, which contains it.
    pub id: Secret<String>,
    /// Names it without giving its rights.
    pub accessor: String,
    /// The parent's stored form; `None` for an orphan. Parents do not come before their children.
    pub parent: Option<Secret<String>>,
    /// Its own policies, without those of its entity.
    pub policies: Vec<String>,
    /// Where it was made, such as `auth/approle/login`.
    pub path: String,
    /// As `lookup` shows it.
    pub display_name: String,
    /// As `lookup` shows it.
    pub meta: BTreeMap<String, String>,
    /// Uses that are left; zero for any number.
    pub num_uses: u64,
    /// When it was made, to the second.
    pub created: Timestamp,
    /// Seconds that it was made with.
    pub ttl: u64,
    /// Seconds from its creation beyond which nothing renews it. That of its token role is not in here.
    pub explicit_max_ttl: u64,
    /// Seconds. That of its token role is not in here, but in [`TokenLease::period`].
    pub period: u64,
    /// Its token role, or empty.
    pub role: String,
    /// Its entity, or empty.
    pub entity_id: String,
    /// The policies of its entity do not count for it.
    pub no_identity_policies: bool,
    /// Addresses and networks from which it may be used; empty for all.
    pub bound_cidrs: Vec<String>,
    /// A policy text that belongs to this token alone.
    pub inline_policy: Option<String>,
    /// It stands for a wrapped answer.
    pub wrapping: bool,
    /// Vault would refuse it at any time: it is used up, is being revoked, or has lost its lease.
    pub revoked: bool,
    /// Entries in its cubbyhole. Not counted for a token whose id its maker chose.
    pub cubbyhole_entries: u64,
    /// `None` only for a root token without an end, or a revoked one.
    pub lease: Option<TokenLease>,
}

/// How long a token lives, and the log-in that it came from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TokenLease {
    /// `None`: never.
    pub end: Option<Timestamp>,
    /// When the token was made.
    pub issued: Option<Timestamp>,
    /// When it was renewed last.
    pub last_renewal: Option<Timestamp>,
    /// Whether it may be renewed.
    pub renewable: bool,
    /// Seconds, as of the last renewal, wherever they were set.
    pub period: u64,
    /// Seconds, as of the last renewal, wherever they were set.
    pub explicit_max_ttl: u64,
    /// Seconds that the log-in's role allowed.
    pub max_ttl: u64,
    /// The name by which the log-in method knows the holder, or empty.
    pub alias_name: String,
    /// The accessor of that method, or empty.
    pub alias_mount_accessor: String,
    /// The role, certificate or user of the log-in, or empty.
    pub login_role: String,
    /// The groups that the log-in named.
    pub group_aliases: Vec<String>,
}

/// The lease of a dynamic secret. What it stands for outlives the old server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Lease {
    /// Begins with the path that was read, such as `database/creds/app/`.
    pub id: String,
    /// When Vault would have revoked it.
    pub end: Option<Timestamp>,
    /// The account that was made for it, where the lease names one.
    pub account: Option<String>,
}

impl Snapshot {
    /// All stored tokens.
    pub fn tokens(&self) -> Items<'_, Token> {
        self.store.objects("sys/token/id/", |hash, stored| self.token(hash, &stored))
    }

    /// The key, as text, of the HMAC in the long form of tokens. Releases without that form have none.
    ///
    /// # Errors
    /// [`Error::Entry`], [`Error::Spool`].
    pub fn token_hmac_key(&self) -> Result<Option<Secret<String>>, Error> {
        self.store.text("core/index-header-hmac-key")
    }

    /// The leases of dynamic secrets.
    pub fn leases(&self) -> Items<'_, Lease> {
        present(self.store.objects("sys/expire/id/", |id, mut stored| {
            let Some(mut secret) = stored.take_object("secret")? else { return Ok(None) };
            let places = [secret.take_object("internal_data")?, stored.take_object("data")?];
            let account =
                places.iter().flatten().find_map(|place| first_text(place, &["username", "service_account_name"]));
            Ok(Some(Lease { id: id.to_owned(), end: stored.time("expire_time")?, account }))
        }))
    }

    fn token(&self, hash: &str, stored: &Json) -> Result<Token, Error> {
        let (path, policies, ttl) = (stored.text("path")?, stored.texts("policies")?, stored.seconds("ttl")?);
        let lease_id: Vec<_> = path.split('/').filter(|part| !part.is_empty()).chain([hash]).collect();
        let lease = self.store.json(&format!("sys/expire/id/{}", lease_id.join("/")), lease)?;
        let endless = policies == ["root"] && ttl == 0;
        // Early releases stored four fields under other names.
        let either = |new, old| {
            Ok::<_, Error>([stored.number(new)?, stored.number(old)?].into_iter().find(|n| *n != 0).unwrap_or(0))
        };
        let uses = [stored.number("num_uses")?, stored.number("NumUses")?]
            .into_iter()
            .filter(|uses| *uses != 0)
            .min()
            .unwrap_or(0);
        let cubbyhole_entries = match (self.builtin("cubbyhole"), stored.text("cubbyhole_id")?) {
            (Some(mount), id) if !id.is_empty() => self.store.count(&format!("{}{id}/", mount.folder))?,
            _ => 0,
        };
        Ok(Token {
            id: stored.secret("id")?.ok_or_else(|| Error::field("id"))?,
            accessor: stored.text("accessor")?,
            parent: stored.secret("parent")?,
            display_name: first_text(stored, &["display_name", "DisplayName"]).unwrap_or_default(),
            meta: stored.pairs("meta")?,
            num_uses: u64::try_from(uses).unwrap_or(0),
            created: Timestamp(0).plus_seconds(either("creation_time", "CreationTime")?),
            explicit_max_ttl: match stored.seconds("explicit_max_ttl")? {
                0 => stored.seconds("ExplicitMaxTTL")?,
                seconds => seconds,
            },
            period: stored.seconds("period")?,
            role: stored.text("role")?,
            entity_id: stored.text("entity_id")?,
            no_identity_policies: stored.flag("no_identity_policies")?,
            bound_cidrs: stored.texts("bound_cidrs")?,
            inline_policy: Some(stored.text("inline_policy")?).filter(|text| !text.is_empty()),
            wrapping: policies == ["response-wrapping"] || policies == ["control-group"],
            revoked: uses < 0 || !(endless || lease.as_ref().is_some_and(|lease| lease.end.is_some())),
            cubbyhole_entries,
            lease,
            path,
            policies,
            ttl,
        })
    }
}

fn lease(mut stored: Json) -> Result<TokenLease, Error> {
    let mut auth = stored.take_object("auth")?.unwrap_or_default();
    let alias = auth.take_object("alias")?.unwrap_or_default();
    // Some methods keep the password among these; only names are taken.
    let internal = auth.take_object("internal_data")?.unwrap_or_default();
    let metadata = auth.take_object("metadata")?.unwrap_or_default();
    let from_token_store = stored.text("path")?.starts_with("auth/token/");
    let login_role = first_text(&stored, &["login_role"])
        .or_else(|| first_text(&internal, &["role_name", "role"]))
        .or_else(|| first_text(&metadata, &["cert_name", "username"]))
        .filter(|_| !from_token_store);
    Ok(TokenLease {
        end: stored.time("expire_time")?,
        issued: stored.time("issue_time")?,
        last_renewal: stored.time("last_renewal_time")?,
        renewable: auth.flag("renewable")?,
        period: auth.seconds("period")?,
        explicit_max_ttl: auth.seconds("explicit_max_ttl")?,
        max_ttl: auth.seconds("max_ttl")?,
        alias_name: alias.text("name")?,
        alias_mount_accessor: alias.text("mount_accessor")?,
        login_role: login_role.unwrap_or_default(),
        group_aliases: auth
            .take_objects("group_aliases")?
            .iter()
            .map(|group| group.text("name"))
            .collect::<Result<_, _>>()?,
    })
}

/// The first of these fields that is a text, and not empty.
fn first_text(object: &Json, names: &[&str]) -> Option<String> {
    names.iter().filter_map(|name| object.text(name).ok()).find(|text| !text.is_empty())
}
