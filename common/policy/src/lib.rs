//! Vault ACL policies: parsing of policy text, and access decisions.
//!
//! The crate is pure: text, request data and the time are arguments, and the result is a [`Verdict`]. Modules:
//! [`capability`] and [`rule`] (the policy model), [`text`] (the syntax), [`parameters`], [`template`] and [`filter`]
//! (further constraints), [`acl`] (several policies compiled into one table, and the decision), [`sudo`], [`builtin`]
//! and [`names`].

pub mod capability;

pub mod rule;

pub mod text;

pub mod parameters;

pub mod template;

pub mod filter;

mod tree;

pub mod acl;

pub mod overlap;

pub mod sudo;

pub mod builtin;

pub mod names;

pub mod grant;

mod destination;

pub use acl::{Acl, AclRequest, DecidingRule, SkipCause, SkippedRule, Verdict};
pub use builtin::{DEFAULT_POLICY, RESPONSE_WRAPPING_POLICY};
pub use capability::{Capabilities, Operation};
pub use destination::Destination;
pub use filter::KeysFilter;
pub use names::sanitize_policies;
pub use parameters::Parameters;
pub use rule::{ForeignFeatures, Limits, Policy, RequiredParameter, Rule};
pub use sudo::needs_sudo;
pub use template::{Alias, Entity, Group, Subject};
pub use text::{PolicyError, format, parse, parse_strict};
