//! Who calls, whichever way they log in: entities, their aliases at the log-in methods, and groups that give policies to their
//! members.
//!
//! Reading order: [`records`] (what is kept), [`rules`] (what may be kept), [`rows`] (where it lies), [`above`] (groups of
//! groups), [`change`] (several rows at once), [`merge`] (two entities that turn out to be one), [`identity`] (what a token
//! has from whom it stands for), [`admit`] (whom a log-in stands for).

pub mod records;

pub mod rules;

pub mod rows;

pub mod above;

pub mod change;

pub mod merge;

pub mod identity;

pub mod admit;

pub mod asserted;

/// The format of the data from which on there are subjects, and a mount for them.
pub const FORMAT: u32 = 2;
