//! Cedar rules for secrets: the second source of authorization decisions, alongside ACL policies.
//!
//! A rule permits or forbids actions by principals on secrets, under conditions. The crate does no I/O and reads no
//! clock: all inputs are in the [`RuleRequest`]. A [`Document`] is compiled once into a [`Compiled`]. A [`RuleSet`]
//! combines any number of these with the built-in guards and makes decisions.

pub mod generic;

mod request;

mod decision;

mod document;

mod set;

mod creators;

mod json_context;

mod explain;

mod describe;

mod dependencies;

mod qualifiers;

mod origins;

mod index;

mod cache;

mod scopes;

mod input;

mod rule;

mod names;

mod engines;

mod builtin;

mod annotations;

mod cedar_text;

mod lint;

mod unsatisfiable;

mod review;

mod json;

mod source;

#[cfg(test)]
mod tests;

pub use creators::Creator;
pub use decision::{Decision, Effect, Obligation, OfflineTerms, Revalidate, Terms};
pub use dependencies::Dependencies;
pub use document::{
    CompileContext, Compiled, DOCUMENT_BYTES_MAX, Document, Expansion, Language, ResolvedResource, RuleDiagnostic,
};
pub use explain::{Explanation, FailedClause, Hint, NearMiss};
pub use json::is_purpose;
pub use lint::NamedResource;
pub use names::{Bindings, Grantee, ID_PREFIX, Mention, Name};
pub use origins::Origins;
pub use qualifiers::{Qualifiers, UNNAMED};
pub use request::{
    Action, Attributes, Destination, Emergency, Principal, PrincipalKind, Resource, RuleContext, RuleRequest,
    SecretLocation, Sender, Ticket,
};
pub use review::NamedPrincipal;
pub use rule::{APPROVALS_MAX, GUARD_PREFIX};
pub use scopes::RuleScope;
pub use set::{RuleSet, TenantState, guard_denying_plain_read};
pub use source::with_line_feeds;
