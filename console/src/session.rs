//! The session of a browser. It is stored only in the cookie, so it is valid on every node.

use keyward_model::Secret;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use subtle::ConstantTimeEq as _;

use crate::call::Failure;
use crate::context::Context;
use crate::cookies::Cookie;

/// A session ends after this time, or earlier with its token.
const SESSION_S_MAX: i64 = 12 * 3600;

const COOKIE: Cookie = Cookie { name: "keyward-session", same_site: "Strict" };

/// A login.
#[derive(Serialize, Deserialize)]
pub(crate) struct Session {
    #[serde(serialize_with = "serialize_secret", deserialize_with = "deserialize_secret")]
    token: Secret<String>,
    /// The person, as the header shows them.
    pub(crate) name: String,
    /// Every POST must present this, which other sites cannot read.
    pub(crate) csrf_token: String,
}

impl Session {
    pub(crate) fn read(context: &Context) -> Option<Self> {
        COOKIE.read(context)
    }

    pub(crate) fn start(context: &Context, token: &str, name: String) -> Result<(), Failure> {
        let session = Self { token: Secret::new(token.to_owned()), name, csrf_token: context.random_text() };
        COOKIE.set(context, &session, SESSION_S_MAX)
    }

    pub(crate) fn end(context: &Context) {
        COOKIE.clear(context);
    }

    pub(crate) fn token(&self) -> &str {
        self.token.expose()
    }

    pub(crate) fn has_csrf_token(&self, presented: &str) -> bool {
        self.csrf_token.as_bytes().ct_eq(presented.as_bytes()).into()
    }
}

pub(crate) fn serialize_secret<S: Serializer>(secret: &Secret<String>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(secret.expose())
}

pub(crate) fn deserialize_secret<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Secret<String>, D::Error> {
    String::deserialize(deserializer).map(Secret::new)
}
