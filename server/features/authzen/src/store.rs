//! A tenant's profile, and the documents of its generic store.
//!
//! The rows are in `Table::Works`, below [`works::AUTHZEN`]: the settings, and each document under a keyed hash of its name.

pub(crate) mod cache;
pub(crate) mod decisions;
pub(crate) mod endpoints;

use keyward_core::error::Refusal;
use keyward_core::rows::{Applied, Records, Rows as _, decode, works};
use keyward_core::runtime::worker::Worker;
use keyward_crypto::Keyring;
use keyward_model::Table;
use serde::{Deserialize, Serialize};

const SETTINGS: Records<Settings> = Records::new(Table::Works);
const DOCUMENTS: Records<Document> = Records::new(Table::Works);

const SETTINGS_KEY: &[u8] = b"~authzen/settings";

/// The most documents of a store.
const STORE_DOCUMENTS_MAX: usize = 64;
/// The largest document.
const STORE_DOCUMENT_BYTES_MAX: usize = 256 << 10;
/// The size of all documents of a store.
const STORE_BYTES_MAX: usize = 8 << 20;

/// The subject of a tenant's answers.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Profile {
    #[default]
    Keyward,
    Generic,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Settings {
    profile: Profile,
    /// Increases with every change of the store.
    version: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Policies,
    Entities,
}

#[derive(Clone, Serialize, Deserialize)]
struct Document {
    kind: Kind,
    name: String,
    text: String,
}

/// All rows of a store, at one moment.
#[derive(Default)]
struct Contents {
    settings: Settings,
    /// Sorted by kind and name.
    documents: Vec<Document>,
}

impl Profile {
    const fn name(self) -> &'static str {
        match self {
            Self::Keyward => "keyward",
            Self::Generic => "generic",
        }
    }
}

impl Kind {
    fn key(self, keyring: &Keyring, name: &str) -> Vec<u8> {
        let kind = if self == Self::Policies { "policies" } else { "entities" };
        [works::AUTHZEN, b"document/", &keyring.accessor_hash(format!("authzen {kind} {name}").as_bytes())].concat()
    }
}

impl Contents {
    fn load(worker: &Worker) -> Result<Self, Refusal> {
        let mut contents = Self::default();
        for (key, body) in Applied::of(worker)?.page(Table::Works, works::AUTHZEN, None, STORE_DOCUMENTS_MAX + 1)? {
            if key == SETTINGS_KEY {
                contents.settings = decode(body.expose())?;
            } else {
                contents.documents.push(decode(body.expose())?);
            }
        }
        contents.documents.sort_unstable_by(|a, b| (a.kind, &a.name).cmp(&(b.kind, &b.name)));
        Ok(contents)
    }
}
