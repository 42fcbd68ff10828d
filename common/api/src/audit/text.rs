//! An audit record in words, for the console and `audit search`.

use std::collections::{BTreeMap, BTreeSet};

use keyward_model::event::{EventKind, EventOutcome};
use keyward_model::secret_uri::unescape;

use super::record::Record;
use super::summary::Summary;
use super::variable::Selection;
use super::{ResolveRequest, Resolved, ResolvedToken};
use crate::directory::short_name;
use crate::error::Code;
use crate::wording::with_object_name;

/// The scheme of a policy's URI.
pub const POLICIES: &str = "keyward+policy://";

/// The records whose references, up to four each, fit into one request to `audit/resolve`.
pub const RECORDS_PER_LOOKUP: usize = 64;

/// The events that say less than their action.
const NAMED_BY_ACTION: [EventKind; 9] = [
    EventKind::SecretPermit,
    EventKind::SecretDeny,
    EventKind::SecretError,
    EventKind::AuthSuccess,
    EventKind::AuthFailure,
    EventKind::SysRead,
    EventKind::SysConfig,
    EventKind::Listed,
    EventKind::MetadataRead,
];

/// The names behind the references in records. `None` marks a reference that has no name.
#[derive(Debug, Default)]
pub struct Names {
    /// The URIs of secrets and objects, by reference.
    pub uris: BTreeMap<String, Option<String>>,
    /// The tokens, by hash.
    pub tokens: BTreeMap<String, Option<ResolvedToken>>,
    /// The labels of entities, by id.
    pub entities: BTreeMap<String, Option<String>>,
    /// The variables that were looked up as `PATH#KEY`.
    pub variables: Selection,
}

/// The caller or the target of a record.
#[derive(Debug, PartialEq, Eq)]
pub enum Label {
    /// Its name.
    Name(String),
    /// Its reference, hash or id, since the name is not known.
    Id(String),
}

fn known<T>(found: Option<BTreeMap<String, T>>) -> impl Iterator<Item = (String, Option<T>)> {
    found.into_iter().flatten().map(|(key, name)| (key, Some(name)))
}

impl Names {
    /// The request for the references and tokens of these records that were not asked for yet, if there are any.
    pub fn next_request(&mut self, records: &[&Record]) -> Option<ResolveRequest> {
        let refs = records
            .iter()
            .flat_map(|record| [&record.resource_ref, &record.change.reference, &record.summary, &record.source.pod]);
        let refs = mark_new(&mut self.uris, refs.filter_map(Option::as_deref).collect());
        let tokens = mark_new(&mut self.tokens, records.iter().copied().filter_map(token_hash).collect());
        (!refs.is_empty() || !tokens.is_empty()).then(|| ResolveRequest::of_names(refs, tokens))
    }

    /// The ids of the callers' entities that were not asked for yet.
    pub fn next_entities(&mut self, records: &[&Record]) -> Vec<String> {
        mark_new(&mut self.entities, records.iter().copied().filter_map(Record::entity_id).collect())
    }

    /// Adds the response to [`Names::next_request`].
    pub fn add(&mut self, found: Resolved) {
        self.uris.extend(known(found.uris));
        self.tokens.extend(known(found.tokens));
    }

    /// Adds the response to [`ResolveRequest::of_secret`], and returns its references. Those that the server has not
    /// named get the name `uri`.
    pub fn add_secret(&mut self, uri: &str, found: Resolved) -> Vec<String> {
        self.uris.extend(found.refs.iter().map(|one| (one.clone(), Some(uri.to_owned()))));
        self.uris.extend(known(found.uris));
        self.variables.add(&found.refs, found.variable);
        found.refs
    }

    /// The URI of the record's secret, or its path with the mount.
    pub fn resource(&self, record: &Record) -> Option<&str> {
        self.uris.get(record.resource_ref.as_deref()?)?.as_deref()
    }

    /// The path of the administered object, and its name if the path has only an id.
    pub fn object(&self, record: &Record) -> Option<&str> {
        self.text_in(record.change.reference.as_deref()?)
    }

    /// The change in words.
    pub fn summary(&self, record: &Record) -> Option<Summary> {
        serde_json::from_str(self.text_in(record.summary.as_deref()?)?).ok()
    }

    /// The namespace and name of the pod that logged in.
    pub fn pod(&self, record: &Record) -> Option<&str> {
        self.text_in(record.source.pod.as_deref()?)
    }

    /// Whether the record is about `path` or, for a folder, about anything in it; `None` if its secret has no name.
    pub fn is_within(&self, record: &Record, path: &str) -> Option<bool> {
        if record.resource_ref.is_none() {
            return Some(false);
        }

        // A misspelt name, or a question to the rules, is about a path at which nothing was stored.
        let had_no_secret = record.has_code(Code::SECRET_NOT_FOUND) || record.is(EventKind::SysRead);
        let Some(uri) = self.resource(record) else { return had_no_secret.then_some(false) };
        let own = path_of(uri);
        Some(!uri.starts_with(POLICIES) && (own == path || (path.ends_with('/') && own.starts_with(path))))
    }

    /// Whether a change of rights may concern `path`. One that cannot be read may concern any.
    pub fn changes_access_to(&self, record: &Record, path: &str) -> bool {
        self.summary(record).is_none_or(|summary| summary.sentences.iter().any(|sentence| sentence.concerns(path)))
    }

    fn text_in(&self, reference: &str) -> Option<&str> {
        Some(self.uris.get(reference)?.as_deref()?.split_once("://")?.1)
    }

    /// The caller's token, if it still exists.
    pub fn token(&self, record: &Record) -> Option<&ResolvedToken> {
        self.tokens.get(token_hash(record)?)?.as_ref()
    }

    /// The caller.
    pub fn who(&self, record: &Record) -> Label {
        let entity = record.entity_id().and_then(|id| self.entities.get(id)?.as_ref());
        let token = self.token(record).filter(|token| !token.display_name.is_empty());

        match (entity, token, record.subject.id.as_deref()) {
            (Some(name), ..) => Label::Name(name.clone()),
            (_, Some(token), _) => Label::Name(short_name(&token.display_name)),
            (.., Some(id)) => match self.summary(record).and_then(|summary| summary.by) {
                Some(name) => Label::Name(name),
                None => Label::Id(format!("{} {id}", record.subject.kind)),
            },
            _ if record.channel == "system" => Label::Name("the server".into()),
            _ => Label::Name("no valid token".into()),
        }
    }

    /// The change in words, or else the secret or object.
    pub fn what(&self, record: &Record) -> Label {
        if let Some(summary) = self.summary(record) {
            return Label::Name(summary.line());
        }
        if let Some(pod) = self.pod(record) {
            return Label::Name(format!("pod {pod}"));
        }

        let kind = record.change.object.as_deref().or(record.engine.as_deref()).unwrap_or_default();

        match (self.resource(record), self.object(record), record.reference()) {
            (Some(uri), ..) if uri.starts_with(POLICIES) => Label::Name(format!("policy {}", path_of(uri))),
            (Some(uri), ..) => Label::Name(format!("{}{}", path_of(uri), self.variables.suffix(record))),
            (_, Some(name), _) => Label::Name(format!("{kind} {}", with_object_name(name))),
            (.., Some(id)) if record.resource_ref.is_some() => Label::Id(id.to_owned()),
            (.., Some(id)) => Label::Id(format!("{kind} {id}")),
            _ => Label::Name(kind.to_owned()),
        }
    }
}

/// The action, or the event where the action would mislead: a request for access, too, has the action `read`.
/// The stated purpose follows it.
pub fn action(record: &Record) -> String {
    let action = record.action.as_str();
    let word = match (action, record.event) {
        _ if record.names_only => "names only",
        (_, Some(EventKind::SysConfig)) if !record.change.verb.is_empty() => record.change.verb.as_str(),
        ("administer", Some(EventKind::SysRead)) => "view",
        ("" | "administer", Some(EventKind::SysConfig)) => "configure",
        ("write", Some(EventKind::VersionCreated)) => action,
        (_, Some(event)) if !action.is_empty() && NAMED_BY_ACTION.contains(&event) => action,
        _ => record.event_name.as_str(),
    };
    let purpose = record.purpose_of_use.as_ref().map(|purpose| format!(" for {purpose}")).unwrap_or_default();
    format!("{}{purpose}", word.to_lowercase().replace('_', " "))
}

/// The outcome in a word, such as `success` or `denied`.
pub fn outcome(record: &Record) -> &'static str {
    match record.outcome {
        Some(EventOutcome::Deny) => "denied",
        Some(outcome) => outcome.name(),
        None => "unknown",
    }
}

/// The mount and path of a URI; a path stays as it is.
pub fn path_of(uri: &str) -> String {
    uri.split_once("://").map_or_else(|| uri.to_owned(), |(_, path)| unescape(path).unwrap_or_else(|| path.to_owned()))
}

fn token_hash(record: &Record) -> Option<&str> {
    record.auth.token_jti_hash.as_deref()
}

/// Returns the keys that are not known, and enters them without a name.
fn mark_new<T>(known: &mut BTreeMap<String, Option<T>>, keys: BTreeSet<&str>) -> Vec<String> {
    let new: Vec<String> = keys.into_iter().filter(|key| !known.contains_key(*key)).map(str::to_owned).collect();
    known.extend(new.iter().map(|key| (key.clone(), None)));
    new
}
