//! Typed requests and responses of Keyward's HTTP API, one module per subject. No I/O.
//!
//! Clients also talk to Vault and OpenBao, so responses are read leniently: unknown fields are ignored, and a field that is
//! missing, null or of another type takes its default. To add a response, derive `Default` and `Deserialize`, put
//! `#[serde(default)]` on the struct and `#[serde(deserialize_with = "lenient")]` on each field. Use `Option` where absence
//! matters, and [`Hidden`] or [`SecretData`] for secrets. The messages of [`import`] are Keyward's own, and strict.

pub mod approvals;
pub mod audit;
pub mod auth;
pub mod backup;
pub mod break_glass;
pub mod bulk;
pub mod cluster;
pub mod conditions;
pub mod egress;
pub mod engines;
pub mod envelope;
pub mod error;
pub mod events;
pub mod execute;
pub mod grants;
pub mod health;
pub mod help;
pub mod import;
pub mod incidents;
pub mod kv;
pub mod leases;
pub mod login_test;
pub mod mfa;
pub mod migration;
pub mod mounts;
pub mod notifications;
pub mod policies;
pub mod readers;
pub mod relay;
pub mod renewal;
pub mod replay;
pub mod reports;
pub mod rotations;
pub mod schedules;
pub mod sdk;
pub mod seals;
pub mod status;
pub mod tenants;
pub mod token;
pub mod transit;
pub mod warnings;
pub mod wrapping;

mod decode;
mod secret;

use self::decode::lenient;
pub use self::decode::{decode, try_decode};
pub use self::envelope::Envelope;
pub use self::secret::{Hidden, SecretData};
