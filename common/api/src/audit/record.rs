//! An audit record, as its readers see it.

use keyward_model::Timestamp;
use keyward_model::event::{EventKind, EventOutcome};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value;

use crate::error::Code;

/// The events that hand out a value or a credential.
const DISCLOSURES: [EventKind; 6] = [
    EventKind::SecretPermit,
    EventKind::GrantUsed,
    EventKind::BreakGlassRead,
    EventKind::LeaseIssued,
    EventKind::KeyExported,
    EventKind::WrapIssued,
];

/// A record of any release. A member that is missing or has another form is empty here.
///
/// It is serialized as it was stored, so that unknown members survive and its hash stays valid.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "Value")]
pub struct Record {
    /// The whole record.
    pub stored: Value,
    /// `ae_` and a ULID.
    pub id: Option<String>,
    /// The time, as it was written.
    pub ts: String,
    /// The id of the node that recorded it.
    pub node: String,
    /// The node's stream that holds it.
    pub stream: Option<String>,
    /// Its number in the node's stream.
    pub seq: Option<u64>,
    /// The position of a write in the replicated log.
    pub index: Option<u64>,
    /// The event; `None` for one that this release does not know.
    pub event: Option<EventKind>,
    /// The name of the event, also of an unknown one.
    pub event_name: String,
    /// The outcome; `None` for one that this release does not know.
    pub outcome: Option<EventOutcome>,
    /// The action, such as `read`.
    pub action: String,
    /// The code of an error.
    pub code: String,
    /// The caller.
    pub subject: Subject,
    /// The caller's credential.
    pub auth: Auth,
    /// The place from which the request came.
    pub source: Source,
    /// The API, or `system` for the server itself.
    pub channel: String,
    /// The tenant's name; `None` for the default one.
    pub tenant_id: Option<String>,
    /// The id of the request.
    pub request_id: Option<String>,
    /// The request of which this is a step, a request for approval, or a ticket.
    pub correlation_id: Option<String>,
    /// The duration of the request.
    pub latency_us: Latency,
    /// The engine, auth method or feature.
    pub engine: Option<String>,
    /// The reference of the secret, folder or policy.
    pub resource_ref: Option<String>,
    /// The references of the only variables that it concerns; `None` if it may concern any.
    pub variable_refs: Option<Vec<String>>,
    /// The variables whose values the writer knows, encrypted.
    pub given_variables: Option<String>,
    /// The version of the secret.
    pub kv_version: Option<u64>,
    /// The alias that named the version.
    pub alias: String,
    /// True for a read that returned names, and no value.
    pub names_only: bool,
    /// The purpose that the caller stated.
    pub purpose_of_use: Option<String>,
    /// The administered object.
    pub change: Change,
    /// The change in words, encrypted.
    pub summary: Option<String>,
    /// The id of the decision.
    pub decision_id: String,
    /// The rules that decided.
    pub determining: Vec<String>,
    /// The credential that was issued for a time.
    pub lease: Lease,
    /// The outgoing call.
    pub egress: Egress,
    /// The records that sampling has left out, for which this one stands.
    pub rollup: Option<Rollup>,
}

/// The caller in a record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Subject {
    /// Its id.
    pub id: Option<String>,
    /// Its kind, such as `token` or `entity`.
    #[serde(rename = "type")]
    pub kind: String,
}

/// The credential in a record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Auth {
    /// The hash of the token's accessor.
    pub token_jti_hash: Option<String>,
    /// The references of the identities and credentials from which the token stems.
    pub origins: Vec<String>,
}

/// The place from which a request came.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Source {
    /// The address.
    pub ip: String,
    /// The encrypted name of the pod that logged in.
    pub pod: Option<String>,
}

/// The duration of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Latency {
    /// Microseconds from its arrival until the record.
    pub total: i64,
}

/// The administered object in a record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Change {
    /// Its kind, such as `policy`.
    pub object: Option<String>,
    /// The operation, such as `disable`.
    pub verb: String,
    /// Its reference, a dot, and its encrypted name.
    #[serde(rename = "ref")]
    pub reference: Option<String>,
}

/// The credential that a record has issued for a time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Lease {
    /// Its id, which is empty if the server does not store the credential.
    pub id: Option<String>,
    /// Its life in seconds.
    pub ttl_s: Option<i64>,
}

/// The outgoing call in a record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Egress {
    /// Its target.
    pub destination: String,
}

/// The records that sampling has left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Rollup {
    /// Their number.
    pub count: u64,
}

impl Record {
    /// Returns true if it records this event.
    pub fn is(&self, event: EventKind) -> bool {
        self.event == Some(event)
    }

    /// Returns true if its event is one that hands out a value or a credential.
    pub fn is_disclosure(&self) -> bool {
        self.event.is_some_and(|event| DISCLOSURES.contains(&event))
    }

    /// Returns true if the operation succeeded.
    pub fn is_success(&self) -> bool {
        self.outcome == Some(EventOutcome::Success)
    }

    /// Returns true if the operation was denied.
    pub fn is_denial(&self) -> bool {
        self.outcome == Some(EventOutcome::Deny)
    }

    /// Returns true if the operation ended with this error.
    pub fn has_code(&self, code: Code) -> bool {
        self.code == code.as_str()
    }

    /// The time at which it was recorded.
    pub fn time(&self) -> Option<Timestamp> {
        Timestamp::parse_rfc3339(&self.ts)
    }

    /// The id of the caller's entity.
    pub fn entity_id(&self) -> Option<&str> {
        self.subject.id.as_deref().filter(|_| self.subject.kind == "entity")
    }

    /// The reference of the secret, or that of the object without its encrypted name.
    pub fn reference(&self) -> Option<&str> {
        self.resource_ref.as_deref().or_else(|| Some(self.change.reference.as_deref()?.rsplit_once('.')?.0))
    }
}

/// Each member is read alone, so that an unexpected one does not hide the whole record from an auditor.
fn member<T: DeserializeOwned + Default>(stored: &Value, name: &str) -> T {
    stored.get(name).and_then(|value| T::deserialize(value).ok()).unwrap_or_default()
}

impl From<Value> for Record {
    fn from(stored: Value) -> Self {
        let event_name: String = member(&stored, "event");
        let outcome: String = member(&stored, "outcome");
        Self {
            id: member(&stored, "id"),
            ts: member(&stored, "ts"),
            node: member(&stored, "node"),
            stream: member(&stored, "stream"),
            seq: member(&stored, "seq"),
            index: member(&stored, "index"),
            event: EventKind::parse(&event_name),
            event_name,
            outcome: EventOutcome::parse(&outcome),
            action: member(&stored, "action"),
            code: member(&stored, "code"),
            subject: member(&stored, "subject"),
            auth: member(&stored, "auth"),
            source: member(&stored, "source"),
            channel: member(&stored, "channel"),
            tenant_id: member(&stored, "tenant_id"),
            request_id: member(&stored, "request_id"),
            correlation_id: member(&stored, "correlation_id"),
            latency_us: member(&stored, "latency_us"),
            engine: member(&stored, "engine"),
            resource_ref: member(&stored, "resource_ref"),
            variable_refs: member(&stored, "variable_refs"),
            given_variables: member(&stored, "given_variables"),
            kv_version: member(&stored, "kv_version"),
            alias: member(&stored, "alias"),
            names_only: member(&stored, "names_only"),
            purpose_of_use: member(&stored, "purpose_of_use"),
            change: member(&stored, "change"),
            summary: member(&stored, "summary"),
            decision_id: member(&stored, "decision_id"),
            determining: member(&stored, "determining"),
            lease: member(&stored, "lease"),
            egress: member(&stored, "egress"),
            rollup: member(&stored, "rollup"),
            stored,
        }
    }
}

impl Serialize for Record {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.stored.serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_of_another_release_is_read_and_written_whole() {
        let text = r#"{"action":"read","event":"NEW_EVENT","kv_version":"v3","later":{"a":[1]},"outcome":"maybe","seq":7,"subject":{"id":"ann","later":1,"type":"entity"}}"#;
        let record: Record = serde_json::from_str(text).unwrap();

        assert_eq!(serde_json::to_string(&record).unwrap(), text);
        assert_eq!((record.event, record.event_name.as_str()), (None, "NEW_EVENT"));
        assert_eq!((record.seq, record.kv_version, record.entity_id()), (Some(7), None, Some("ann")));
        assert!(!record.is_success());
    }
}
