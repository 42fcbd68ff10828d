//! Secrets engines: a folder or file each.

pub mod cubbyhole;

pub mod folder;

pub mod identity;

mod imported;

pub mod kv1;

pub mod kv2;

pub mod store;
