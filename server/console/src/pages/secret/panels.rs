//! The parts of a secret's page that are loaded later: readers, access, rotation and egress rules.

use std::collections::BTreeMap;

use askama::Template;
use keyward_api::egress::{Rule, RuleList, RuleStatus};
use keyward_api::explanations::PermittedSubject;
use keyward_api::questions::WhoCanRequest;
use keyward_api::readers::VersionReader;
use keyward_api::rotations::Rotation;
use keyward_api::rotations::{LATEST, StatusQuery};
use keyward_api::routes::execute::GET_EGRESS_RULES_AT_PATH;
use keyward_api::routes::policies::WHO_CAN;
use keyward_api::routes::rotations::{GET_ROTATION, GET_SCHEDULE};
use keyward_api::routes::secrets::LIST_READERS;
use keyward_api::schedules::ScheduleAddress;
use keyward_api::schedules::{Deadline, RotationStatus, Schedule, ScheduleStatus};
use serde_json::json;

use super::place::{SecretAddress, optional};
use crate::call::Failure;
use crate::context::Context;
use crate::pages::access::Denied;
use crate::pages::access::listing::text;
use crate::reply::{Outcome, Reply};
use crate::view::{Count, Link, Time};

/// Subjects in the lists of readers and of those who may read.
const SUBJECTS_SHOWN: usize = 8;
/// Readers named at one version of the timeline.
const VERSION_READERS_SHOWN: usize = 3;
/// A subject that has read a version within this time counts as still reading it.
const STILL_READING_S: u64 = 86_400;

/// The calm note for a person without `read` on `path`, if that is so.
async fn denied(context: &Context, what: &str, path: &str) -> Option<Outcome> {
    (!context.may("read", path).await).then(|| Reply::fragment(&Denied { what, capability: "read", path }))
}

#[derive(Template)]
#[template(path = "secret/readers.html")]
struct Readers<'a> {
    place: &'a SecretAddress,
    /// The latest read of each subject, with its reads of all versions.
    subjects: Vec<VersionReader>,
    more: usize,
    /// The recent readers of each version: some names, and the number of the others.
    recent: BTreeMap<u64, (Vec<&'a str>, usize)>,
    gaps: &'a [String],
}

impl Readers<'_> {
    fn reads(reader: &VersionReader) -> String {
        format!("{} read{}", Count(reader.reads), if reader.reads == 1 { "" } else { "s" })
    }
}

pub(super) async fn readers(context: &Context) -> Outcome {
    let place = SecretAddress::of(context).await?;
    if let Some(note) = denied(context, "who read it", &place.api("metadata")).await {
        return note;
    }

    let all = context.call(LIST_READERS.at([&place.path], &())).await?;
    let mut subjects = Vec::<VersionReader>::new();
    let mut positions = BTreeMap::new();
    let mut recent = BTreeMap::<u64, (Vec<&str>, usize)>::new();
    for reader in &all.readers {
        let position = *positions.entry(reader.subject.as_str()).or_insert(subjects.len());
        match subjects.get_mut(position) {
            Some(subject) => subject.reads += reader.reads,
            None => subjects.push(reader.clone()),
        }
        if reader.seconds_ago < STILL_READING_S {
            let (names, others) = recent.entry(reader.version).or_default();
            if names.len() < VERSION_READERS_SHOWN { names.push(&reader.subject) } else { *others += 1 }
        }
    }

    let more = subjects.len().saturating_sub(SUBJECTS_SHOWN);
    subjects.truncate(SUBJECTS_SHOWN);
    Reply::fragment(&Readers { place: &place, subjects, more, recent, gaps: &all.gaps })
}

#[derive(Template)]
#[template(path = "secret/access.html")]
struct Access<'a> {
    place: &'a SecretAddress,
    subjects: Vec<PermittedSubject>,
    has_more: bool,
}

pub(super) async fn access(context: &Context) -> Outcome {
    let place = SecretAddress::of(context).await?;
    if let Some(note) = denied(context, "who can read it", "sys/authz/policies").await {
        return note;
    }
    let action = Some("read".into());
    let body =
        WhoCanRequest { uri: Some(uri(&place)?), action, limit: Some(SUBJECTS_SHOWN), ..WhoCanRequest::default() };
    let page = context.call(WHO_CAN.with(&body)).await?;
    Reply::fragment(&Access { place: &place, subjects: page.who, has_more: page.next.is_some() })
}

fn uri(place: &SecretAddress) -> Result<String, Failure> {
    place.uri().ok_or_else(|| Failure::invalid("This needs a secret with a URI."))
}

#[derive(Template)]
#[template(path = "secret/rotation.html")]
struct RotationView {
    latest: Option<Rotation>,
    schedules: Vec<Schedule>,
    deadline: Option<Deadline>,
}

impl RotationView {
    fn status(deadline: &Deadline) -> (&'static str, &'static str) {
        match deadline.rotation_status {
            RotationStatus::Ok => ("ok", "on time"),
            RotationStatus::Due => ("warn", "due"),
            RotationStatus::Overdue => ("bad", "overdue"),
            RotationStatus::InProgress => ("info", "in progress"),
            RotationStatus::Failed => ("bad", "failed"),
        }
    }
}

pub(super) async fn rotation(context: &Context) -> Outcome {
    let place = SecretAddress::of(context).await?;
    if let Some(note) = denied(context, "its rotation", &place.api("metadata")).await {
        return note;
    }

    let query = StatusQuery { path: Some(place.path.clone()), ..StatusQuery::default() };
    let latest = optional(context.call(GET_ROTATION.at([LATEST], &query)).await)?;
    let status: Option<ScheduleStatus> = match place.uri() {
        Some(uri) if place.has_history() => optional(context.call(GET_SCHEDULE.with(&ScheduleAddress { uri })).await)?,
        _ => None,
    };
    let ScheduleStatus { schedule, key_schedules, secret: deadline, .. } = status.unwrap_or_default();
    let schedules = schedule.into_iter().chain(key_schedules).collect();
    Reply::fragment(&RotationView { latest, schedules, deadline })
}

#[derive(Template)]
#[template(path = "secret/egress.html")]
struct Egress {
    place: SecretAddress,
    may_change: bool,
    list: Option<RuleList>,
    is_inherited: bool,
    warnings: Vec<String>,
}

impl Egress {
    fn destination(rule: &Rule) -> String {
        let scheme = json!(rule.scheme).as_str().map_or_else(|| text(&json!(rule.connector)), str::to_owned);
        let port =
            if (scheme.as_str(), rule.port) == ("https", 443) { String::new() } else { format!(":{}", rule.port) };
        let database = rule.database.as_ref().map(|database| format!("/{database}"));
        format!("{scheme}://{}{port}{}", rule.host, rule.path_prefix.clone().or(database).unwrap_or_default())
    }

    fn conditions(rule: &Rule) -> String {
        let statements: Vec<_> = rule.statements.iter().map(|statement| statement.id.clone()).collect();
        let commands: Vec<_> = rule.commands.iter().map(|command| command.id.clone()).collect();
        let lists =
            [("only", &rule.methods), ("in", &rule.placements), ("statements", &statements), ("commands", &commands)];
        let given = lists.iter().filter(|(_, items)| !items.is_empty());
        given.map(|(label, items)| format!("{label} {}", items.join(", "))).collect::<Vec<_>>().join("; ")
    }
}

pub(super) async fn egress(context: &Context) -> Outcome {
    let place = SecretAddress::of(context).await?;
    let call = GET_EGRESS_RULES_AT_PATH.at([&place.path], &());
    let path = call.request.path();
    if let Some(note) = denied(context, "its egress rules", &path).await {
        return note;
    }
    let RuleStatus { own, inherited, warnings, .. } = context.call(call).await?;
    let may_change = context.may("update", &path).await;
    Reply::fragment(&Egress { place, may_change, is_inherited: own.is_none(), list: own.or(inherited), warnings })
}
