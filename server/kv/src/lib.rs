//! KV v2 as pure functions: a secret's metadata record, the operations that change it, and its JSON rendering.
//!
//! There is no I/O, clock or key material here: the barrier reads and decrypts a record, calls this crate to update it,
//! then encrypts and submits it. The Vault-compatible API follows Vault's rules and the native API follows the native
//! lifecycle (statuses, aliases). Both use the same record, so a secret created through one is the same object in the
//! other.

mod record;

mod attributes;

mod attribution;

mod versions;

mod expiry;

mod metadata;

mod lifecycle;

mod rotation;

mod config;

mod import;

pub mod changes;

pub mod external;

pub mod holding;

pub mod keys;

pub mod patch;

pub mod render;

pub mod subkeys;

mod value;

pub use attributes::Attributes;
pub use attribution::{ACTOR_BYTES_MAX, Attribution, Client, Operation};
pub use config::{ConfigChange, EDITED_VERSIONS_DEFAULT, KvConfig, may_retain_fewer};
pub use import::{Imported, ImportedVersion};
pub use lifecycle::{ALIASES_MAX, Demote, Disable, Expected, LifecycleError, Scope, is_alias};
pub use metadata::{CustomMetadata, DESCRIPTION, MetadataChange, Verb, is_label_value};
pub use record::{Aliases, Deletion, Pointer, RecordError, Resolution, SecretRecord, Selector, Status, Version};
pub use rotation::{KeyRotation, RotationChange, RotationLock};
pub use value::{from_members, from_stored, is_same, to_stored};
pub use versions::{NewVersion, Written, cas_parameter};

use keyward_wire::fields::FieldError;

/// An error of the Vault-compatible API. The message is returned to the caller with status 400.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum KvError {
    /// A parameter of the wrong type.
    #[error(transparent)]
    Field(#[from] FieldError),
    /// `options.cas` is not a whole number.
    #[error("error parsing check-and-set parameter")]
    CasUnreadable,
    /// `cas_required` is set and the request has no `cas`.
    #[error("check-and-set parameter required for this call")]
    CasRequired,
    /// `options.cas` is not the current version.
    #[error("check-and-set parameter did not match the current version")]
    CasMismatch,
    /// `metadata_cas_required` is set and the request has no `metadata_cas`.
    #[error("metadata check-and-set parameter required for this call")]
    MetadataCasRequired,
    /// `metadata_cas` is not 0 for a new key.
    #[error("metadata_cas must be 0 when creating new metadata")]
    MetadataCasNotZero,
    /// `metadata_cas` is not the current version of the metadata.
    #[error("metadata check-and-set parameter does not match the current version")]
    MetadataCasMismatch,
    /// `custom_metadata` exceeds its limits. Holds the complete message.
    #[error("{0}")]
    CustomMetadata(String),
    /// `max_versions` is out of range.
    #[error("max_versions must be between 0 and 4294967295, not {0}")]
    MaxVersionsRange(i64),
}

#[cfg(test)]
mod sequences;
