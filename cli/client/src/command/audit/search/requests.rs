//! The records of one request, and the lines that they need.

use std::collections::HashSet;

use keyward_api::audit::record::Record;
use keyward_api::error::Code;
use keyward_model::Timestamp;
use keyward_model::event::EventKind;

/// The most seconds between two requests of one command.
const COMMAND_S: i64 = 1;
/// The most records in one line. A larger batch has a line for each secret.
const JOINED_MAX: usize = 8;
/// The actions that change a secret. A refused one has no other mark of a change.
const CHANGING_ACTIONS: [&str; 7] = ["write", "delete", "undelete", "destroy", "rotate", "promote", "write_metadata"];

/// The records that one line shows. The first gives it the time and the outcome.
pub(super) type Line<'a> = Vec<&'a Record>;

/// The records of one request, with those of the steps that the server took for it.
pub(super) struct Request<'a>(Vec<&'a Record>);

impl<'a> Request<'a> {
    /// Divides the records of one caller.
    pub(super) fn all_in(records: &[&'a Record]) -> Vec<Self> {
        let ids: HashSet<&str> = records.iter().filter_map(|record| record.request_id.as_deref()).collect();
        let id = |record: &'a Record| {
            record.correlation_id.as_deref().filter(|id| ids.contains(id)).or(record.request_id.as_deref())
        };
        let requests = records.chunk_by(|&one, &other| id(one).is_some() && id(one) == id(other));
        requests.map(|own| Self(own.to_vec())).collect()
    }

    pub(super) fn has(&self, test: impl Fn(&Record) -> bool) -> bool {
        self.0.iter().copied().any(test)
    }

    pub(super) fn has_only(&self, test: impl Fn(&Record) -> bool) -> bool {
        self.0.iter().copied().all(test)
    }

    /// Returns true if `later` follows so soon that one command may have made both.
    pub(super) fn leads_to(&self, later: &Self) -> bool {
        self.0.last().zip(later.0.first()).is_some_and(|(last, first)| leads_to(last, first))
    }

    /// Returns true unless this view is only of secrets that `other` has nothing to do with.
    pub(super) fn concerns(&self, other: &Self) -> bool {
        self.has(|view| !reads_no_value(view) || other.has(|record| record.resource_ref == view.resource_ref))
    }

    /// One line, unless the records differ in outcome or kind, or are too many.
    pub(super) fn lines(&self) -> Vec<Line<'a>> {
        let mut records = self.0.clone();
        if records.iter().any(|record| !is_view(record) && !is_frame(record)) {
            records.retain(|record| !is_view(record));
        }
        // The frame around a batch only repeats the refusal of its item.
        if records.iter().any(|record| !record.is_success() && !is_frame(record)) {
            let has_denied_item = records.iter().any(|record| record.is_denial() && !is_frame(record));
            records.retain(|record| !is_frame(record) || (record.is_denial() && !has_denied_item));
        }
        // A batch that was refused as a whole names its secrets only in its views.
        if records.iter().any(|record| is_frame(record)) && records.iter().all(|it| is_frame(it) || is_view(it)) {
            records.sort_by_key(|record| !is_frame(record));
            records.truncate(JOINED_MAX);
            return vec![records];
        }
        // An approval that says the change in words also stands for the rules that it activates.
        if records.iter().any(|record| record.summary.is_some()) {
            records.retain(|it| !it.is(EventKind::PolicyActivated) || it.summary.is_some() || !it.is_success());
        }
        // The step of a rotation says more than the moves of versions and aliases that it consists of.
        if records.iter().any(|record| is_rotation(record)) {
            records.retain(|it| is_rotation(it) || !it.is_success() || gives_value(it));
        }
        let had_steps = drop_steps(&mut records);

        let Some(&first) = records.first() else { return Vec::new() };
        let ends_alike = records.iter().all(|it| it.outcome == first.outcome && it.code == first.code);
        let is_alike = records.iter().all(|it| it.event_name == first.event_name && it.action == first.action);
        let is_copy = records.iter().all(|it| it.is(EventKind::SecretPermit) || it.is(EventKind::VersionCreated));
        let are_views = records.iter().all(|record| is_view(record));

        if ends_alike && (had_steps || is_alike || is_copy || are_views) && records.len() <= JOINED_MAX {
            vec![records]
        } else {
            records.into_iter().map(|record| vec![record]).collect()
        }
    }
}

/// Puts a successful command first, and keeps those of its steps that say a change in words or read a value. Returns
/// true if the records are such a command.
fn drop_steps(records: &mut Line<'_>) -> bool {
    let Some(id) = records.iter().copied().find_map(|record| record.correlation_id.as_deref()) else { return false };
    let is_own = |record: &Record| record.request_id.as_deref() == Some(id);
    let Some(end) = records.iter().copied().rfind(|record| is_own(record)).map(Record::time) else { return false };
    if !records.iter().all(|record| record.is_success()) {
        return false;
    }

    // A later request is no step: its caller may have stated the command's id as a ticket.
    records.retain(|it| is_own(it) || it.summary.is_some() || gives_value(it) || it.time() > end);
    records.sort_by_key(|record| !is_own(record));
    // The activation of an entry already says all that the command did.
    if matches!(records.as_slice(), [own, step] if own.summary.is_none() && step.is(EventKind::PolicyActivated) && !is_own(step))
    {
        records.remove(0);
    }
    true
}

/// Returns true if the request of `later` began so soon after `record` that one command may have made both.
pub(super) fn leads_to(record: &Record, later: &Record) -> bool {
    let Some((end, time)) = record.time().zip(later.time()) else { return false };
    Timestamp(time.0.saturating_sub(later.latency_us.total.saturating_mul(1000))) <= end.plus_seconds(COMMAND_S)
}

/// A question about a mount, the server's address, the caller's own rights or a name's existence, or the frame around
/// a batch that succeeded.
pub(super) fn is_question(record: &Record) -> bool {
    let is_of_server = record.action == "lookup" || record.change.object.as_deref() == Some("connection");
    let is_answered = (record.is(EventKind::SysRead) && is_of_server) || is_frame(record);
    let is_absent = (reads_no_value(record) || record.is(EventKind::Listed)) && record.has_code(Code::SECRET_NOT_FOUND);
    (is_absent && !record.is_denial()) || (is_answered && record.is_success())
}

/// A successful look at names, metadata or settings.
pub(super) fn is_view(record: &Record) -> bool {
    let is_of_settings =
        record.is(EventKind::SysRead) && matches!(record.action.as_str(), "administer" | "policy_read");
    let is_look = reads_no_value(record) || is_of_settings || record.is(EventKind::Listed);
    record.is_success() && is_look && !gives_value(record)
}

/// A change, also one that was refused or that found nothing to do.
pub(super) fn is_attempt(record: &Record) -> bool {
    let is_change = record.index.is_some() || record.is(EventKind::SysConfig);
    is_change || is_frame(record) || CHANGING_ACTIONS.contains(&record.action.as_str())
}

pub(super) fn is_rotation(record: &Record) -> bool {
    record.event.is_some_and(|event| EventKind::ROTATION_STEPS.contains(&event))
}

/// The record of a batch as a whole.
pub(super) fn is_frame(record: &Record) -> bool {
    record.is(EventKind::Bulk)
}

fn gives_value(record: &Record) -> bool {
    // A backup and an identity token are recorded like a look at settings.
    let is_handed_out = record.is(EventKind::SysRead)
        && (record.change.object.as_deref() == Some("backup") || record.lease.id.is_some());
    (record.is_disclosure() || record.is(EventKind::WrapConsumed) || is_handed_out) && !record.names_only
}

fn reads_no_value(record: &Record) -> bool {
    record.names_only || record.is(EventKind::MetadataRead)
}
