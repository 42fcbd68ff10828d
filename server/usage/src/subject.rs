//! Names the caller of a read as operators know it. All tokens of one role or user are one subject.

use std::sync::Arc;

use keyward_core::identity::token::{Session, Token};
use keyward_core::runtime::worker::Worker;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use sha2::{Digest, Sha256};

/// Longest name of a subject, in bytes. A longer one is cut.
const NAME_BYTES_MAX: usize = 128;

/// A caller, such as `approle role web`.
#[derive(Clone, Debug)]
pub struct Subject {
    /// A digest of the name, so that a read neither hashes nor compares text.
    pub(crate) id: u64,
    pub(crate) name: Arc<str>,
}

impl Subject {
    /// The subject with this name, without its control characters and cut to the limit.
    pub fn named(name: &str) -> Self {
        let mut name = name.replace(char::is_control, " ");
        name.truncate(name.floor_char_boundary(NAME_BYTES_MAX));
        let digest = Sha256::digest(name.as_bytes());
        Self { id: u64::from_le_bytes(std::array::from_fn(|index| digest[index])), name: name.into() }
    }

    /// The subject of a token.
    pub fn of(worker: &Worker, session: &Session) -> Self {
        let (id, name) = cached(worker, session);
        Self { id: *id, name: Arc::clone(name) }
    }

    /// The name, as in [`Reader::subject`](crate::Reader::subject).
    pub fn name(&self) -> &str {
        &self.name
    }
}

/// The id and name of a token's subject, computed at its first read.
pub(crate) fn cached<'a>(worker: &Worker, session: &'a Session) -> &'a (u64, Arc<str>) {
    session.reader_name.get_or_init(|| {
        let (token, tables) = (&session.token, worker.tables().ok());
        let mount = token.login.as_ref().zip(tables.as_ref());
        let mount = mount.and_then(|(login, tables)| tables.mounts.iter().find(|mount| mount.id == login.mount));
        let method = mount.map(|mount| (&*mount.kind, mount.path.as_str()));
        let Subject { id, name } = Subject::named(&name_of(token, method));
        (id, name)
    })
}

/// `method` is the type and path of the auth mount that issued the token.
fn name_of(token: &Token, method: Option<(&str, &str)>) -> String {
    let meta = |key: &str| token.meta.as_ref()?.get(key).map(String::as_str);
    let account = method.and_then(|(kind, path)| {
        let (noun, name) = match kind {
            // Never the alias: it is the role id, which is part of the credentials.
            "approle" => ("role", meta("role_name")?),
            "userpass" => ("user", meta("username")?),
            "jwt" | "oidc" if token.path.ends_with("/callback") => ("user", token.login.as_ref()?.alias.as_str()),
            "cert" => ("role", meta("cert_name")?),
            _ => ("role", meta("role")?),
        };
        let mount = path.strip_prefix("auth/").unwrap_or(path).trim_end_matches('/');
        Some(format!("{mount} {noun} {name}"))
    });
    let role = || token.role.as_ref().map(|role| format!("token role {role}"));
    account.or_else(role).unwrap_or_else(|| token.display_name.clone())
}

impl Serialize for Subject {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.name)
    }
}

impl<'de> Deserialize<'de> for Subject {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(|name| Self::named(&name))
    }
}

#[cfg(test)]
mod tests {
    use keyward_core::identity::token::{LoginOrigin, TokenKind};
    use keyward_model::{Id, SeededEntropy, Timestamp};

    use super::*;

    fn token(path: &str, meta: &[(&str, &str)]) -> Token {
        Token {
            meta: Some(meta.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()),
            login: Some(LoginOrigin { mount: Id::ZERO, alias: "the-alias".into() }),
            ..Token::new(TokenKind::Service, path, Vec::new(), Timestamp(0), &SeededEntropy::new(1))
        }
    }

    #[test]
    fn a_login_is_named_by_its_mount_and_account() {
        let meta = [("role_name", "web"), ("username", "alice"), ("role", "ci"), ("cert_name", "edge")];
        for (kind, mount, path, name) in [
            ("approle", "auth/approle/", "login", "approle role web"),
            ("approle", "auth/eu/apps/", "login", "eu/apps role web"),
            ("userpass", "auth/userpass/", "login/alice", "userpass user alice"),
            ("jwt", "auth/gitlab/", "login", "gitlab role ci"),
            ("oidc", "auth/oidc/", "oidc/callback", "oidc user the-alias"),
            ("kubernetes", "auth/kubernetes/", "login", "kubernetes role ci"),
            ("cert", "auth/cert/", "login", "cert role edge"),
        ] {
            assert_eq!(name_of(&token(&format!("{mount}{path}"), &meta), Some((kind, mount))), name);
        }
    }

    #[test]
    fn other_tokens_are_named_by_their_role_or_display_name() {
        let plain = Token { display_name: "token-backup".into(), ..token("auth/token/create", &[("role", "x")]) };
        assert_eq!(name_of(&plain, None), "token-backup");
        assert_eq!(name_of(&Token { role: Some("jobs".into()), ..plain }, None), "token role jobs");
        assert_eq!(name_of(&token("auth/approle/login", &[]), Some(("approle", "auth/approle/"))), "token");
    }

    #[test]
    fn names_are_short_and_printable() {
        assert_eq!(Subject::named("a\u{1b}[2J\nb").name(), "a [2J b");
        assert_eq!(Subject::named(&format!("a{}", "é".repeat(500))).name().len(), NAME_BYTES_MAX - 1);
    }
}
