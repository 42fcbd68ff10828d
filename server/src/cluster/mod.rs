//! What nodes do for each other while they serve: agree on who is initialised, invite a new one and let it in, renew certificates, exchange the authority, unseal one
//! that starts, and keep the heads of each other's audit streams.

pub mod founding;

pub mod heads;

pub mod host;

pub mod invitation;

pub mod key_files;

pub mod recovery;

pub mod restore;

pub mod renewal;

pub mod rotation;

pub mod unseal;

#[cfg(test)]
pub(crate) mod tests;
