//! The endpoints that make a backup and report on backups.

pub mod create;
pub mod status;
