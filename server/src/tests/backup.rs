//! Tests of `keyward-backup` that need a running node.

mod restore;
