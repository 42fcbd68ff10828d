//! Requests in the form that a node of the previous release understands.
//!
//! Any node may pass a request on to such a leader, so a request is reworded only after it has been refused.

use keyward_api::bulk_operations::{BulkOperation, BulkRequest};
use keyward_api::error::{Code, GUARD_HEADER};
use keyward_api::kv::STATED_VERSION_HEADER;
use keyward_api::outcome::{Accepted, HarmKind};
use keyward_api::variables::Existing;
use keyward_sdk::{Client, Error, Refusal};

use crate::terminal::input;

/// Takes out of a refused request what such a node lacks. The result accepts no more harm than the request did.
/// Returns whether it is worth sending.
///
/// # Errors
/// The request has no such form.
pub(super) fn reword(request: &mut BulkRequest, refusal: &Refusal) -> Result<bool, Error> {
    if !refusal.is_any(&[Code::INVALID_FIELD, Code::UNKNOWN_FIELD]) {
        return Ok(false);
    }

    let mut is_reworded = !request.force.is_all() && !request.force.is_none();
    if is_reworded {
        request.force = Accepted::NONE;
    }
    // A server that knows projects may find them invalid, and must then not get the change without them.
    if refusal.is(Code::UNKNOWN_FIELD) {
        is_reworded |= !std::mem::take(&mut request.projects).is_empty();
    }
    for operation in &mut request.operations {
        let BulkOperation::Edit(edit) = operation else { continue };
        if edit.exact && refusal.is(Code::UNKNOWN_FIELD) {
            return Err(Error::Invalid("-exact needs a server of Keyward 0.23 or newer; nothing was changed".into()));
        }
        if edit.existing == Some(Existing::Confirm) {
            edit.existing = Some(Existing::Refuse);
            is_reworded = true;
        }
    }
    Ok(is_reworded)
}

/// Sends a write to one of Vault's paths whose caller means to replace every value of the version in its `cas`. Such a
/// node cannot be told that, and so gets the write without its check.
pub(crate) fn replacing_all<T>(client: &Client, write: impl Fn(&Client) -> Result<T, Error>) -> Result<T, Error> {
    let client = with_stated_version(client);
    match write(&client) {
        Err(Error::Refused(refusal)) if knows_no_kinds(&refusal) => write(&client.with_header(GUARD_HEADER, "false")),
        result => result,
    }
}

/// A client that says that the user has stated the `cas` of its writes. Such a node ignores it.
pub(crate) fn with_stated_version(client: &Client) -> Client {
    if input::is_dry_run() { client.clone() } else { client.clone().with_header(STATED_VERSION_HEADER, "true") }
}

fn knows_no_kinds(refusal: &Refusal) -> bool {
    matches!(refusal.findings(), [finding] if finding.kind == HarmKind::Other && finding.id.is_none())
}
