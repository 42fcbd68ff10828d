//! ACL policies, authorisation documents, and explanations of decisions.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{ParseError, parse};

/// The `data` of `GET sys/policies/acl/<name>`.
#[derive(Debug, Default, Deserialize)]
pub struct AclPolicy {
    /// The policy text.
    pub policy: Option<String>,
}

/// The `data` of `POST sys/policies/lint/<name>`.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct AclWarnings {
    /// One text for each path that has no effect.
    pub warnings: Vec<String>,
}

/// The response to `GET policies/documents/<name>`.
#[derive(Debug, Default, Deserialize)]
pub struct Document {
    /// The source text.
    pub text: String,
}

/// A set of changes that is not yet active.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Draft {
    /// The ID (`pd_…`).
    pub id: Option<String>,
    /// The changes, in the form that `POST policies/validate` accepts.
    pub changes: Value,
    /// The test cases, in the same form.
    pub tests: Vec<Value>,
    /// The version that it was written for.
    pub base_version: Option<String>,
    /// `draft`, `in_review`, `approved`, `active`, `superseded`, `rejected` or `withdrawn`.
    pub state: String,
    /// The hash that an approval is bound to.
    pub content_sha256: Option<String>,
    /// Whether the caller wrote or edited it.
    pub own: bool,
    /// The approvals that count.
    pub approvals: Vec<Value>,
    /// The quorum; 0 if the draft needs no approval.
    pub approvals_needed: u32,
}

/// The response to `GET policies/drafts`.
#[derive(Debug, Default, Deserialize)]
pub struct Drafts {
    /// The drafts that have not ended, the oldest first.
    pub drafts: Vec<Draft>,
}

/// The response to `POST policies/validate`.
#[derive(Debug, Default, Deserialize)]
pub struct Validation {
    /// Whether the changes can be applied.
    pub valid: bool,
    /// The version that the changes were validated against.
    pub base_version: Option<String>,
    /// Whether the caller would lose permissions.
    pub loses_own: bool,
    /// How abbreviated resource names were interpreted.
    pub readings: Vec<Reading>,
    /// Problems that do not prevent the change.
    pub warnings: Vec<Warning>,
    /// Problems that prevent the change.
    pub errors: Vec<Diagnostic>,
    /// The permissions gained and lost.
    pub effects: Effects,
    /// The approvals that the change needs; 0 while approvals are off.
    #[serde(default)]
    pub approvals_needed: u32,
    /// Problems that keep the change from being submitted for approval.
    #[serde(default)]
    pub lints: Vec<Diagnostic>,
    /// One message for each test case that fails.
    #[serde(default)]
    pub failed_tests: Vec<String>,
}

/// The interpretation of a resource name.
#[derive(Debug, Default, Deserialize)]
pub struct Reading {
    /// The name as written.
    pub given: String,
    /// The name as interpreted.
    pub read_as: String,
}

/// An error or warning in a document.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Diagnostic {
    /// The name of the document.
    pub name: String,
    /// The line number.
    pub line: Option<u64>,
    /// The column number.
    pub column: Option<u64>,
    /// The message.
    pub text: String,
}

/// A validation warning.
#[derive(Debug, Deserialize)]
#[serde(try_from = "Value")]
pub enum Warning {
    /// A warning about the change as a whole.
    General(String),
    /// A warning about one document.
    Located(Diagnostic),
}

impl TryFrom<Value> for Warning {
    type Error = ParseError;

    fn try_from(value: Value) -> Result<Self, ParseError> {
        match value {
            Value::Object(_) => parse(&value).map(Self::Located),
            _ => parse(&value).map(Self::General),
        }
    }
}

/// The effects of a change on permissions.
#[derive(Debug, Default, Deserialize)]
pub struct Effects {
    /// The permissions gained.
    pub gains: Vec<Effect>,
    /// The permissions lost.
    pub loses: Vec<Effect>,
}

/// A permission that is gained or lost.
#[derive(Debug, Default, Deserialize)]
pub struct Effect {
    /// The affected subject.
    pub subject: Option<String>,
    /// The action.
    pub action: Option<String>,
    /// The URI of the resource.
    pub resource: Option<String>,
    /// The reason.
    pub why: Option<String>,
}

/// The response to `POST policies/who-can`.
#[derive(Debug, Default, Deserialize)]
pub struct WhoCanPage {
    /// The entries as sent, so that they can be printed in full. Each decodes as a [`PermittedSubject`].
    pub who: Vec<Value>,
    /// The cursor of the next page.
    pub next: Option<String>,
}

/// A subject that is allowed to perform an action.
#[derive(Debug, Default, Deserialize)]
pub struct PermittedSubject {
    /// The subject.
    pub subject: String,
    /// The name of its person or machine, if the subject does not show it.
    pub name: Option<String>,
    /// The policy that allows it.
    pub by: String,
    /// The matching rule of that policy.
    pub rule: Option<String>,
    /// The number of tokens that the subject currently has.
    pub tokens: Option<u64>,
}

/// The response to `POST policies/explain`.
#[derive(Debug, Default, Deserialize)]
pub struct Explanation {
    /// `allow` or `deny`.
    pub decision: String,
    /// The subject of the request.
    pub subject: String,
    /// The requested action; empty if a denial was recorded without one.
    #[serde(default)]
    pub action: String,
    /// The auth mount, if the action is `login`.
    #[serde(default)]
    pub mount: String,
    /// The URI of the secret.
    pub uri: Option<String>,
    /// The resource, where no URI is given.
    pub resource: Option<String>,
    /// The rules that determined the decision.
    #[serde(default)]
    pub determining: Vec<RuleMatch>,
    /// The rules that would apply under other conditions.
    #[serde(default)]
    pub near_misses: Vec<RuleMatch>,
    /// The evaluation of the ACL policies.
    #[serde(default)]
    pub acl: AclExplanation,
    /// Replaces `acl` if the request took a route that it does not describe.
    pub other_route: Option<String>,
    /// An ACL rule that would allow the request.
    pub needs: Option<String>,
    /// Advice for the caller.
    pub hint: Option<String>,
    /// `local` or `remote`: the engine that refused, on a server with a remote decision point.
    pub engine: Option<String>,
    /// The words of the remote decision point.
    #[serde(default)]
    pub remote: RemoteRefusal,
}

/// A refusal by the remote decision point.
#[derive(Debug, Default, Deserialize)]
pub struct RemoteRefusal {
    /// Its reason.
    pub reason: Option<String>,
    /// Its id of the decision.
    pub evaluation_id: Option<String>,
}

/// A rule of an authorisation document that matched, or nearly matched.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct RuleMatch {
    /// The ID of the rule.
    pub id: String,
    /// `permit` or `forbid`.
    pub effect: String,
    /// The conditions that were not met.
    pub wants: Vec<String>,
}

/// The evaluation of the ACL policies for one request.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct AclExplanation {
    /// The API path that was checked.
    pub path: Option<String>,
    /// The required capability.
    pub capability: String,
    /// The policies of the subject.
    pub policies: Vec<AclMatch>,
}

/// The evaluation of one ACL policy.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct AclMatch {
    /// The name of the policy.
    pub name: String,
    /// The path pattern of the matching rule.
    pub rule: Option<String>,
    /// The effect, such as `permit` or `overruled`.
    pub effect: Option<String>,
    /// The templated rules that could not be applied.
    pub skipped: Option<Vec<SkippedRule>>,
}

/// A templated ACL rule that could not be applied.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct SkippedRule {
    /// The path pattern.
    pub rule: String,
    /// Why it was skipped.
    pub reason: String,
}
