//! Service tokens, parents before their children.

use std::collections::HashMap;

use keyward_api::import::{Hidden, content};
use keyward_model::Timestamp;
use keyward_snapshot::{Mount, Token};

use super::{Reader, Sink, or_unreadable, signed};
use crate::error::Error;
use crate::item::{ImportItem, State};

/// State that a token inherits from its ancestors.
#[derive(Clone, Copy, Default)]
struct Above<'a> {
    /// The nearest imported ancestor.
    parent: Option<&'a str>,
    /// The earliest expiry among skipped ancestors, whose expiry will no longer revoke their children.
    end: Option<Timestamp>,
    ended: bool,
}

impl Reader<'_> {
    /// Reads the service tokens.
    ///
    /// # Errors
    /// `sink` fails.
    pub(in super::super) fn tokens(&self, sink: Sink<'_>) -> Result<(), Error> {
        let mut tokens = Vec::new();
        for token in self.snapshot.tokens() {
            match token {
                Ok(token) => tokens.push(token),
                Err(error) => sink(or_unreadable(Err(error), Ok)?.called("a token"))?,
            }
        }
        let mut children: HashMap<&str, Vec<&Token>> =
            tokens.iter().map(|token| (&**token.id.expose(), Vec::new())).collect();
        let mut next = Vec::new();
        for token in &tokens {
            // Vault accepts a token whose parent entry no longer exists.
            match token.parent.as_ref().and_then(|parent| children.get_mut(&**parent.expose())) {
                Some(family) => family.push(token),
                None => next.push((token, Above::default())),
            }
        }
        self.seen.borrow_mut().cubbyholes = 0;
        while let Some((token, above)) = next.pop() {
            let own_end = token.lease.as_ref().and_then(|lease| lease.end);
            let end = [own_end, above.end].into_iter().flatten().min();
            let name = format!("auth/token/accessors/{}", token.accessor);
            let (thing, below) = match self.why_it_stays(token) {
                _ if above.ended || token.revoked || end.is_some_and(|end| end <= self.now) => {
                    (ImportItem::with(name, State::Ended), Above { ended: true, ..above })
                }
                Some(why) => (ImportItem::with(name, State::Stays(why.into())), Above { end, ..above }),
                None => (
                    self.token(name, token, above.parent, end),
                    Above { parent: Some(&token.accessor), ..Above::default() },
                ),
            };
            sink(thing)?;
            next.extend(children.remove(&**token.id.expose()).into_iter().flatten().map(|child| (child, below)));
        }
        Ok(())
    }

    fn why_it_stays(&self, token: &Token) -> Option<&'static str> {
        if token.wrapping {
            Some("wrapped responses are not imported; unwrap it on the old server, or request it again")
        } else if token.inline_policy.is_some() || token.no_identity_policies || token.accessor.is_empty() {
            Some("Vault created this token for one of its own engines")
        } else if token.policies.iter().any(|name| name == "root") && !self.options.root_tokens {
            Some("root tokens are imported only with -root-tokens")
        } else {
            None
        }
    }

    fn token(&self, name: String, token: &Token, parent: Option<&str>, end: Option<Timestamp>) -> ImportItem {
        let lease = token.lease.as_ref();
        let made_by =
            |mount: &&Mount| match lease.map(|lease| &lease.alias_mount_accessor).filter(|known| !known.is_empty()) {
                Some(accessor) => *accessor == mount.accessor,
                None => token.path.strip_prefix("auth/").is_some_and(|path| path.starts_with(&mount.path)),
            };
        let is_login = !token.path.starts_with("auth/token/");
        let method = self.snapshot.auth_mounts().iter().find(made_by).filter(|_| is_login);
        let login = method.filter(|mount| Self::engine(mount, true).is_some()).map(|mount| {
            let alias = lease.map(|lease| lease.alias_name.clone()).unwrap_or_default();
            (mount.uuid.clone(), if mount.kind == "userpass" { alias.to_lowercase() } else { alias })
        });
        let is_stranded = is_login && login.is_none();
        let of_lease = |pick: fn(&keyward_snapshot::TokenLease) -> u64| lease.filter(|_| is_login).map_or(0, pick);
        self.seen.borrow_mut().cubbyholes += token.cubbyhole_entries;
        let content = content::Token {
            id: Hidden::new(token.id.expose()),
            parent: parent.map(str::to_owned),
            login,
            policies: self.held(&token.policies),
            path: self.names.path(&token.path),
            display_name: token.display_name.clone(),
            meta: Some(token.meta.clone()).filter(|meta| !meta.is_empty()),
            created: token.created,
            issued: lease.and_then(|lease| lease.issued),
            renewed: lease.and_then(|lease| lease.last_renewal),
            expires: end,
            ttl_s: signed(token.ttl),
            explicit_max_ttl_s: signed(token.explicit_max_ttl.max(of_lease(|lease| lease.explicit_max_ttl))),
            period_s: signed(token.period.max(of_lease(|lease| lease.period))),
            uses: signed(token.num_uses),
            bound_cidrs: token.bound_cidrs.clone(),
            role: Some(token.role.clone()).filter(|role| !role.is_empty()),
            entity: Some(token.entity_id.clone()).filter(|id| !id.is_empty()),
            renewable: lease.is_some_and(|lease| lease.renewable) && !is_stranded,
        };
        let note = is_stranded
            .then(|| "it is valid until it expires, but cannot be renewed: its auth method is not imported".into());
        ImportItem::new(name, &content).noting(note)
    }
}
