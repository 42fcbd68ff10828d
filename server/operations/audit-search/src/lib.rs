//! Searches the audit files of all members, newest first, checks the newest part of each chain, and proves records.
//!
//! Requests and responses hold references and hashes, never names: only `audit/resolve` translates them.
//!
//! | module | content |
//! |---|---|
//! | `search`, `input`, `cursor` | `sys/audit-search`, its parameters, and where the next page begins |
//! | `filter`, `scan` | the records that match; one member's files, read backwards within a budget |
//! | `files`, `archive` | a member's local and archived files; the search of both |
//! | `merge` | one page from the answers of all members |
//! | `chain` | `sys/audit-chain` |
//! | `proofs`, `cosign` | `sys/audit-proofs` and `sys/audit-checkpoints`; the signatures of other members |
//! | `health` | refusals and failures, for the metrics |
//! | `members` | calls to the members, and the limit of work on each |

mod archive;
mod chain;
mod cosign;
mod cursor;
mod files;
mod filter;
mod fuzz;
mod health;
mod input;
mod members;
mod merge;
mod proofs;
mod scan;
mod search;

use keyward_api::routes::audit::{CHECK_AUDIT_CHAINS, PROVE_AUDIT_RECORDS, SEARCH_AUDIT, SIGN_AUDIT_CHECKPOINTS};
use keyward_core::identity::scopes::Scope::AuditRead;
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::endpoint::{AuditSpec, Endpoint, Handler, SYS_QUERY, SYS_READ, ScopeRule};
use keyward_model::event::EventKind;

pub use self::chain::CHAIN;
pub use self::cosign::{COSIGN, JOB};
pub use self::fuzz::fuzz_parsers;
pub use self::health::TreeHealth;
pub use self::proofs::PROVE;
pub use self::search::SEARCH;

/// The action in the records of these endpoints.
const READ_ACTION: &str = "audit_read";

/// The endpoints below `sys/`.
pub static ENDPOINTS: &[Endpoint] = &[
    // Like `audit/resolve` it needs `update`, so that a policy that reads all of `sys/` does not show who did what.
    Endpoint {
        name: "audit.search",
        handler: Handler::Async(|context, _| Box::pin(search::respond(context))),
        ..reading("audit search", SYS_QUERY.serving(&SEARCH_AUDIT))
    },
    Endpoint {
        name: "audit.chain",
        handler: Handler::Async(|context, _| Box::pin(chain::respond(context))),
        ..reading("audit chain", SYS_READ.serving(&CHECK_AUDIT_CHAINS))
    },
    Endpoint {
        name: "audit.proofs",
        handler: Handler::Async(|context, _| Box::pin(proofs::prove(context))),
        ..reading("audit proof", SYS_QUERY.serving(&PROVE_AUDIT_RECORDS))
    },
    Endpoint {
        name: "audit.checkpoints",
        handler: Handler::Async(|context, _| Box::pin(proofs::checkpoints(context))),
        ..reading("audit checkpoint", SYS_QUERY.serving(&SIGN_AUDIT_CHECKPOINTS))
    },
];

/// An endpoint that reads the audit log, and records that as a read of `object`.
const fn reading(object: &'static str, base: Endpoint) -> Endpoint {
    let audit = AuditSpec { object: Some(object), ..AuditSpec::new(EventKind::SysRead, READ_ACTION, "system") };
    Endpoint { scopes: ScopeRule::AnyOf(&[AuditRead]), family: Some(RouteFamily::Audit), audit, ..base }
}
