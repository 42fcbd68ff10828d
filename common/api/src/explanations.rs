//! Explanations of decisions, and the subjects that may take an action.

#![expect(missing_docs, reason = "a field is described only where its name in the API is not enough")]

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Nullable;
use crate::team::Level;

/// A decision. Its reasons are shown to callers who may read the rules or the metadata of the secret.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Explanation {
    #[cfg_attr(test, schema(value_type = crate::schemas::Decision))]
    pub decision: String,
    pub subject: String,
    /// Null if a denial was recorded without one.
    pub action: Option<String>,
    /// The secret or folder.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uri: Option<String>,
    /// It can be null.
    #[serde(default, skip_serializing_if = "Nullable::is_absent")]
    #[cfg_attr(test, schema(value_type = Option<String>))]
    pub purpose: Nullable<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decision_id: Option<String>,
    /// The time of an earlier denial.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(format = DateTime))]
    pub at: Option<String>,
    /// The auth mount of a denied login.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub mount: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy_version: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub determining: Option<Vec<DeterminingRule>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub near_misses: Option<Vec<NearMiss>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acl: Option<AclExplanation>,
    /// The engine that refused, on a server with a remote decision point. One of `local`, `remote`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub engine: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remote: Option<RemoteRefusal>,
    /// Replaces `acl` for a request that it does not describe.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub other_route: Option<String>,
    /// An ACL rule that would allow the request. It can be null.
    #[serde(default, skip_serializing_if = "Nullable::is_absent")]
    #[cfg_attr(test, schema(value_type = Option<String>))]
    pub needs: Nullable<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entry: Option<MissingEntry>,
    /// It can be null.
    #[serde(default, skip_serializing_if = "Nullable::is_absent")]
    #[cfg_attr(test, schema(value_type = Option<String>))]
    pub hint: Nullable<String>,
}

impl Explanation {
    /// Whether a purpose or a key would permit the request. A wider right would remove that restriction.
    pub fn lacks_choice(&self) -> bool {
        let is_choice = |want: &String| want.starts_with("the purpose ") || want.starts_with("the key ");
        self.near_misses.iter().flatten().any(|rule| !rule.wants.is_empty() && rule.wants.iter().all(is_choice))
    }
}

/// The narrowest entry that would allow a denied request of a person, machine or group.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(Default, utoipa::ToSchema))]
pub struct MissingEntry {
    /// The name to show.
    pub who: String,
    /// A name that means nobody else.
    pub principal: String,
    /// One of `read`, `write`, `use`, `rotate`, `names`.
    #[cfg_attr(test, schema(value_type = String))]
    pub level: Level,
    pub path: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub purpose: Option<String>,
}

/// The words of the remote decision point, for callers who may read the rules.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct RemoteRefusal {
    pub reason: Option<String>,
    pub evaluation_id: Option<String>,
}

/// A rule that decided.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct DeterminingRule {
    pub id: String,
    /// One of `permit`, `forbid`.
    pub effect: String,
}

/// A condition that does not hold.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct FailedClause {
    pub index: usize,
    pub text: String,
    /// The request's values of the attributes that it reads.
    pub observed: BTreeMap<String, String>,
}

/// A rule that would permit the request under other conditions.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct NearMiss {
    pub id: String,
    /// Always `permit`.
    pub effect: String,
    pub wants: Vec<String>,
    pub failed: Vec<FailedClause>,
}

/// The verdict of one ACL policy.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = AclVerdict))]
pub struct AclMatch {
    pub name: String,
    /// The path pattern that matches.
    pub rule: Option<String>,
    /// One of `permit`, `deny`, `conditions`, `overruled`, `none`.
    pub effect: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skipped: Option<Vec<SkippedRule>>,
}

/// A rule whose template could not be filled in.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = SkippedAclRule))]
pub struct SkippedRule {
    pub rule: String,
    pub template: String,
    /// One of `no_value`, `slash`, `wildcard`, `invalid_pattern`.
    pub cause: String,
    pub reason: String,
}

/// The verdicts of the ACL policies.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct AclExplanation {
    pub path: String,
    pub capability: String,
    pub policies: Vec<AclMatch>,
}

/// A page of permitted subjects.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct WhoCanPage {
    pub who: Vec<PermittedSubject>,
    /// The `after` of the next page; null on the last. A page before the last can be empty.
    pub next: Option<String>,
}

/// A subject that may take the action.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct PermittedSubject {
    pub subject: String,
    /// The name of its person or machine, if the subject does not show it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The ACL policy or the rule that allows it.
    pub by: String,
    /// The path pattern of that ACL policy.
    pub rule: Option<String>,
    /// The number of its live tokens.
    pub tokens: Option<u64>,
}
