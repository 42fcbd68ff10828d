//! Changes that need a second person.
//!
//! A command calls [`gate`] before it makes such a change. Without an approval it is refused, and leaves a request in
//! the inbox. Once that is approved, its author repeats the same request, and the command consumes the approval.
//!
//! ```text
//! let change = Change::new("policy", "delete the ACL policy \"ops\"").with_texts(before, "");
//! changes::gate(draft, context.authorizer()?, &change)?;
//! ```

mod change;
mod inbox;
mod job;
mod quorum;
mod request;
mod rows;

use std::cell::RefCell;

use keyward_core::audit::record::AuditContext;
use keyward_core::authorization::secret::Authorizer;
use keyward_core::error::Refusal;
use keyward_core::error::held::DeferredSubmission;
use keyward_core::pipeline::summary::Sentence;
use keyward_model::event::EventKind;
use keyward_state::Draft;

pub use self::change::Change;
pub use self::inbox::KIND;
pub use self::job::{JOB, sweep};
pub use self::quorum::Quorum;
use self::request::{ChangeRequest, Event, Proposal, Status};
use crate::kind::set_audit_id;
use crate::{Person, Settings};

/// Lets a command make `change` if approvals are off, or if the caller has an approval for it, which is consumed. Call it
/// only if something changes, and before the command changes the settings of approvals.
///
/// # Errors
/// [`Refusal::Held`], which must be passed on unchanged: the write path then stores the request for an approval.
pub fn gate(draft: &mut Draft<'_>, caller: Authorizer<'_>, change: &Change) -> Result<(), Refusal> {
    describe(&mut caller.audit().borrow_mut(), change);

    // The approval ends in the command that makes the change, so it cannot be used twice.
    let Some(mut request) = approved(draft, caller, change)? else { return Ok(()) };
    request.advance(draft, Event::Apply)?;
    rows::put(draft, &request)?;

    let mut audit = caller.audit().borrow_mut();
    audit.object.get_or_insert(change.object);
    audit.approvers = Some(request.counting(draft)?.entity_ids().into());
    set_audit_id(&mut audit, &request.name());
    keyward_notifications::enqueue(draft, &request.notification("applied", "An approved change was made"))
}

/// Like [`gate`], but leaves the approval for a later command. For changes that begin with other effects.
///
/// # Errors
/// As [`gate`].
pub fn check(draft: &mut Draft<'_>, caller: Authorizer<'_>, change: &Change) -> Result<(), Refusal> {
    approved(draft, caller, change).map(drop)
}

/// Passes the [`gate`] in a command of its own, for a change that no command makes. A later failure does not give the
/// approval back.
///
/// # Errors
/// `APPROVAL_REQUIRED`, or the command fails.
pub async fn consume(caller: Authorizer<'_>, change: &Change) -> Result<(), Refusal> {
    let own = RefCell::new(AuditContext { kind: EventKind::SysConfig, ..caller.audit().borrow().clone() });
    let written = caller.worker().write(&own, |draft| gate(draft, caller.with_record(&own), change)).await;

    let own = own.into_inner();
    let mut audit = caller.audit().borrow_mut();
    audit.object = own.object;
    audit.approvers = own.approvers;
    audit.details = own.details;
    written.map(drop)
}

/// Records the summary, also while approvals are off.
fn describe(audit: &mut AuditContext, change: &Change) {
    // Memberships have a sentence for each gain, and the name of a secret must not outlast it.
    if change.object == "membership" || change.secret.is_some() {
        return;
    }

    let text = change.summary.clone();
    let is_right = matches!(change.object, "policy" | "incident" | "deny list");
    audit.sentences.push(if is_right { Sentence::of_right(text) } else { Sentence { text, paths: None } });
}

/// Returns the caller's approved request for `change`; `None` if approvals are off.
fn approved(draft: &mut Draft<'_>, caller: Authorizer<'_>, change: &Change) -> Result<Option<ChangeRequest>, Refusal> {
    if !Settings::load(draft)?.is_on() {
        return Ok(None);
    }

    let author = Person::of_session(caller.worker(), caller.session())?;
    let sha256 = change.sha256(draft.keyring());
    if let Some(open) = rows::find_open(draft, &author, &sha256)? {
        let request = open.current(caller.worker())?;
        if request.status(draft)? == Status::Approved {
            return Ok(Some(request));
        }
    }

    // The refusal discards this command, so the request is stored by another.
    let diff = change.diff()?;
    let proposal = Proposal {
        author,
        object: change.object.to_owned(),
        summary: change.summary.clone(),
        secret: change.secret.clone(),
        quorum: change.quorum,
        sha256,
    };
    Err(Refusal::Held(DeferredSubmission::new(move |draft| rows::submit(draft, &proposal, &diff))))
}
