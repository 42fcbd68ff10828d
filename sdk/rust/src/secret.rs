//! The value of a secret.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use keyward_api::reads::SecretValue;
use keyward_api::sdk::CacheGuidance;
use keyward_api::{Hidden, SecretJson};
use serde::Deserialize;

use crate::reference::Reference;
use crate::{Error, Result};

/// One version of a secret, or one key of it.
///
/// Clones share their memory, which is zeroed when the last one is dropped. `Debug` shows no value, and there is no
/// `Display` or `Serialize`: the only way to a value is [`Secret::reveal`].
#[derive(Clone)]
pub struct Secret {
    content: Arc<Content>,
    is_stale: bool,
}

struct Content {
    reference: Arc<Reference>,
    version: Option<u64>,
    fields: BTreeMap<String, Hidden>,
}

/// The response to a read, which must have a value.
#[derive(Deserialize)]
#[serde(try_from = "SecretValue")]
pub(crate) struct Read {
    version: Option<u64>,
    fields: BTreeMap<String, Hidden>,
    pub(crate) cache: Option<CacheGuidance>,
}

impl TryFrom<SecretValue> for Read {
    type Error = &'static str;

    fn try_from(response: SecretValue) -> std::result::Result<Self, Self::Error> {
        let fields = response.data.ok_or("no value")?.into_iter().map(|(key, json)| Some((key, text_of(&json)?)));
        let fields = fields.collect::<Option<_>>().ok_or("invalid string")?;
        Ok(Self { version: response.version, fields, cache: response.cache })
    }
}

/// A string, or else the JSON text of the value.
fn text_of(value: &SecretJson) -> Option<Hidden> {
    let json = value.expose().get();
    if json.starts_with('"') { serde_json::from_str(json).ok() } else { Some(Hidden::new(json)) }
}

impl Secret {
    pub(crate) fn new(reference: Arc<Reference>, read: Read) -> Self {
        Self { content: Arc::new(Content { reference, version: read.version, fields: read.fields }), is_stale: false }
    }

    /// The URI that was read, with its key and selector.
    pub fn uri(&self) -> &str {
        &self.content.reference.uri
    }

    /// The number of the version, if the secret's mount has versions.
    pub fn version(&self) -> Option<u64> {
        self.content.version
    }

    /// Whether the value had expired and could not be refreshed in time.
    pub fn is_stale(&self) -> bool {
        self.is_stale
    }

    /// The names of the keys, sorted.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.content.fields.keys().map(String::as_str)
    }

    /// One key of this version.
    ///
    /// # Errors
    /// [`Configuration`](crate::ErrorKind::Configuration) if there is no such key.
    pub fn field(&self, key: &str) -> Result<Self> {
        let Content { reference, version, fields } = &*self.content;
        let missing = || Error::configuration(format!("{} has no key `{key}`; {}", self.uri(), self.describe_keys()));
        let fields = BTreeMap::from([(key.to_owned(), fields.get(key).ok_or_else(missing)?.clone())]);
        let content = Content { reference: Arc::clone(reference), version: *version, fields };
        Ok(Self { content: Arc::new(content), is_stale: self.is_stale })
    }

    /// The value of the only key: a string as it is, anything else as JSON with all its digits.
    ///
    /// # Errors
    /// [`Configuration`](crate::ErrorKind::Configuration) unless there is exactly one key.
    pub fn reveal(&self) -> Result<&str> {
        let mut values = self.content.fields.values();
        match (values.next(), values.next()) {
            (Some(only), None) => Ok(only.expose()),
            _ => Err(Error::configuration(format!(
                "choose a key of {} with `#key` or `field`; {}",
                self.uri(),
                self.describe_keys()
            ))),
        }
    }

    fn describe_keys(&self) -> String {
        format!("its keys are [{}]", self.keys().collect::<Vec<_>>().join(", "))
    }

    pub(crate) fn reference(&self) -> &Arc<Reference> {
        &self.content.reference
    }

    pub(crate) fn marked(&self, is_stale: bool) -> Self {
        Self { content: Arc::clone(&self.content), is_stale }
    }

    /// Whether this is the same version as `other`, which may have fewer keys. Values count too: some mounts have no
    /// versions, and a secret that is created again starts at version 1.
    pub(crate) fn includes(&self, other: &Self) -> bool {
        // The `ttl` of a static database role differs in each read.
        let is_role = self.uri().contains("+db://") || self.uri().contains("/static-creds/");
        let has =
            |(key, value): (&String, &Hidden)| (is_role && key == "ttl") || self.content.fields.get(key) == Some(value);
        self.version() == other.version() && other.content.fields.iter().all(has)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secret")
            .field("uri", &self.uri())
            .field("version", &self.version())
            .field("is_stale", &self.is_stale)
            .finish_non_exhaustive()
    }
}
