//! Cedar rules for secrets: the second source of authorization decisions, alongside ACL policies.
//!
//! A rule permits or forbids actions by principals on secrets, under conditions. The crate does no I/O and reads no
//! clock: all inputs are in the [`RuleRequest`]. A [`Document`] is compiled once into a [`Compiled`]. A [`RuleSet`]
//! combines any number of these with the built-in guards and makes decisions.

mod ask;

mod decision;

mod document;

mod set;

mod question;

mod explain;

mod words;

mod time;

mod index;

mod case;

mod rule;

mod ground;

mod annotations;

mod cedar_text;

mod lint;

mod json;

mod source;

#[cfg(test)]
mod tests;

pub use ask::{
    Action, Ask, Attributes, Circumstances, Destination, Emergency, Place, Principal, PrincipalKind, Resource, Sender,
    Ticket,
};
pub use decision::{Decision, Effect, Obligation, Revalidate, Terms};
pub use document::{Compiled, DOCUMENT_BYTES_MAX, Document, Expansion, Fault, Language, Reading, Site};
pub use explain::{Explanation, Failed, Hint, NearMiss};
pub use question::{Directory, Doing, Named, Question};
pub use set::{Home, RuleSet, guards_met_by_plain_read};
