//! Searches the audit files of all members.
