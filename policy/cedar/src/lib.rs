//! Cedar rules about secrets: the second source of a decision, beside ACL policies.
//!
//! A rule says who may, or must not, do what with which secret, and under which circumstances. No I/O, no clock: all that
//! decides stands in the [`Ask`]. A [`Document`] is read once into [`Compiled`]; a [`RuleSet`] is made of any number of
//! these and the guards that ship with the program, and decides.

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
