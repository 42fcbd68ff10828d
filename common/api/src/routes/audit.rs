//! The routes of the audit log. Audit devices and `sys/audit-hash` are Vault's.

use crate::Null;
use crate::audit::chain::Chains;
use crate::audit::search::{Page, SearchRequest};
use crate::audit::{
    AuditKey, CheckpointRequest, Heads, ProofRequest, Proofs, Records, RecordsQuery, ResolveRequest, Resolved,
    SinksStatus,
};
use crate::route::Route;

routes! {
    tag = "audit", "Names and records of the audit log. Responses and errors have Vault's format.";
    responses = [Resolved];

    /// Translates between names and the references that audit records have for them.
    pub const RESOLVE_AUDIT_NAMES: Route<ResolveRequest, Resolved> =
        Route::ask("audit/resolve").returns("The names and references");

    /// Shows the newest audit records. Only a development server answers.
    pub const LIST_AUDIT_RECORDS: Route<RecordsQuery, Records> = Route::get("audit/records").returns("The records");

    /// Searches the audit files of all members, the newest records first.
    ///
    /// Requests and records have references and hashes in place of names. A page before the last can be empty.
    pub const SEARCH_AUDIT: Route<SearchRequest, Page> =
        Route::ask("sys/audit-search").with_null(Null::OnlyInOption).optional_body().returns("A page");

    /// Has each member check the newest records of its chain.
    pub const CHECK_AUDIT_CHAINS: Route<(), Chains> = Route::get("sys/audit-chain").returns("The results");

    /// Proves that records are in the log.
    pub const PROVE_AUDIT_RECORDS: Route<ProofRequest, Proofs> = Route::ask("sys/audit-proofs").returns("The proofs");

    /// Signs the checkpoints of the streams, and has the other members cosign them.
    pub const SIGN_AUDIT_CHECKPOINTS: Route<CheckpointRequest, Proofs> =
        Route::ask("sys/audit-checkpoints").optional_body().returns("The checkpoints");

    /// Shows the stream, the public key and the directory of the node that answers.
    pub const GET_AUDIT_KEY: Route<(), AuditKey> = Route::get("sys/audit-key").repeating_data().returns("The key");

    /// Lists the latest signed checkpoint of each stream.
    pub const LIST_AUDIT_HEADS: Route<(), Heads> = Route::get("sys/audit-heads").returns("The heads");

    /// Shows the state of the sinks of the node that answers.
    pub const GET_AUDIT_SINKS: Route<(), SinksStatus> = Route::get("sys/audit-sinks").returns("The sinks");
}
