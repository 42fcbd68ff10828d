//! The upload of a backup for a restore.

/// The media type of a backup.
pub const MEDIA_TYPE: &str = "application/gzip";

/// The header with the keys that decrypt a backup, in hex and separated by commas.
pub const KEY_HEADER: &str = "keyward-backup-key";
