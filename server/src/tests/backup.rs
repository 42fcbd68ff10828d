//! Tests of `keyward-backup` that need a whole node.

mod restore;
