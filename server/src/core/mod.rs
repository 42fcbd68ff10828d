//! Enforcement: the one way from a request to an answer.
//!
//! Reading order: [`pep`] (the life of a request, on one page), [`endpoint`] and [`route`] (what is called), [`request`],
//! [`refusal`] and [`problem`] (why one is not answered), [`token`] (who calls), [`sender`] (what they proved beside it),
//! [`login`], [`subjects`] (whom a token stands for), [`mounts`], [`policies`] and [`rights`] (what they may do), [`rules`]
//! and [`decision`] (about a secret), [`grants`] (decisions that callers carry), [`authorization`] (one operation on one secret),
//! [`context`] (what a handler is given), [`provider`] (who keeps the secrets of a mount), [`listing`], [`wrapping`],
//! [`record`], [`references`] and [`audit_stream`] (the audit), [`events`] (what changed, for those who watch), [`credentials`] (what log-in methods know callers by),
//! [`idempotency`] (writes that come twice), [`detached`] (requests that run to their end), [`copies`] (opened rows), [`formats`]
//! (what older releases cannot read), [`import`] (what comes from a Vault), [`keyring`], [`ceremony`] (shares that are collected), [`registry`] with [`router`], [`job`], [`work`]
//! and [`node_call`] (what plugs in), [`app`] (what all threads share).

pub mod app;

pub mod audit_stream;
pub mod authorization;

pub mod ceremony;

pub mod rekey;

pub mod context;

pub mod copies;

pub mod credentials;

pub mod decision;

pub mod detached;

pub mod endpoint;

pub mod events;

pub mod formats;

pub mod import;

pub mod backup;

pub mod pause;

pub mod upload;

pub mod grants;

pub mod idempotency;

pub mod job;

pub mod keyring;

pub mod backup_status;

pub mod listing;

pub mod quotas;

pub mod login;

pub mod mounts;

pub mod node_call;

pub mod pep;

pub mod policies;

pub mod provider;

pub mod problem;

pub mod record;

pub mod references;

pub mod refusal;

pub mod registry;

pub mod request;

pub mod rights;

pub mod route;

pub mod router;

pub mod rules;

pub mod sender;

mod strict;

pub mod subjects;

pub mod token;

pub mod work;

pub mod wrapping;
