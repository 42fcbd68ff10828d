//! One cell: a caller sends a route's request about one target to one node. The effects are compared with the oracle.

mod elsewhere;

mod reading;

mod reporting;

mod writing;

use std::collections::BTreeSet;

use keyward_tests::client::Response;
use serde_json::Value;
pub(crate) use writing::Pool;

use crate::audit::{Claim, Expectation};
use crate::callers::Credential;
use crate::fixture::{EGRESS, Mount, Root, Target, UNKNOWN_ID, YAML};
use crate::http::{Connection, Request, Sender};
use crate::oracle::{Oracle, Verdict};
use crate::permits::Context;
use crate::policy::Selector;
use crate::report::{Fault, Outcome};
use crate::routes::{Check, Route};

pub(crate) struct Cell<'a> {
    pub(crate) route: &'a Route,
    pub(crate) oracle: Oracle<'a>,
    pub(crate) root: &'a Root<'a>,
    pub(crate) sender: Sender<'a>,
    /// A connection to the cell's node for requests that are only compared with the cell's own.
    pub(crate) comparing: &'a Connection,
    pub(crate) mount: &'static Mount,
    pub(crate) stem: &'static str,
    pub(crate) outcome: Outcome,
}

/// The result of a request. A bulk request has the result of its only operation.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Status {
    Done,
    Refused,
    Failed,
}

impl Cell<'_> {
    pub(crate) fn run(mut self, pool: &mut Pool) -> (Outcome, Expectation) {
        let route = self.route;
        let claims = match &route.check {
            Check::Read(expect, steps) => self.read(&expect(&self.oracle, self.secret()), *steps),
            Check::List(listing) => self.list(listing),
            Check::GrantBatch => self.grant_batch(),
            Check::Write(write) => self.write(write, pool),
            Check::ClientReport => self.client_report(),
            Check::Restore => self.restore(),
            Check::Operator => self.operator(),
            Check::Development => self.development(),
        };
        let is_valid = self.credential().is_valid();
        let expectation =
            Expectation { source: self.sender.source, claims, purpose: route.context.purpose && is_valid };
        (self.outcome, expectation)
    }

    fn operator(&mut self) -> Vec<Claim> {
        let target = Target::new(self.mount, "", "");
        let response = self.send(&(self.route.request)(&target, &target));
        self.outcome.verdict = Verdict::Refused;
        if status(&response) != Status::Refused {
            self.fail(Fault::NotRefused, String::new());
        }
        vec![Claim::Refused { one_of: Vec::new() }]
    }

    fn development(&mut self) -> Vec<Claim> {
        let target = Target::new(self.mount, "", "");
        let response = self.send(&(self.route.request)(&target, &target));
        self.outcome.verdict = Verdict::Refused;
        if response.status != 404 && status(&response) != Status::Refused {
            self.fail(Fault::NotRefused, String::new());
        }
        Vec::new()
    }

    fn secret(&self) -> &Target {
        self.oracle.shared.secret(self.mount, self.stem)
    }

    fn credential(&self) -> Credential {
        self.oracle.caller.kind.credential
    }

    fn is_supported(&self) -> bool {
        self.route.supported.contains(&self.mount)
    }

    /// Sends a request of the cell. The report shows the first request and the last response.
    fn send(&mut self, request: &Request) -> Response {
        let response = self.sender.send(&self.oracle.caller.login, request);
        if self.outcome.request.is_empty() {
            self.outcome.request = request.to_string();
        }
        self.outcome.response = format!("{} {:.300}", response.status, response.text().trim_end());
        if response.status == 500 {
            self.fail(Fault::InternalError, String::new());
        }
        response
    }

    fn fail(&mut self, fault: Fault, detail: String) {
        self.outcome.faults.push((fault, detail));
    }

    fn check_status(&mut self, verdict: Verdict, status: Status) {
        self.outcome.verdict = verdict.optional_if(!self.is_supported());
        match (self.outcome.verdict, status) {
            (Verdict::Refused, Status::Done) => self.fail(Fault::NotRefused, String::new()),
            (Verdict::Allowed, Status::Refused | Status::Failed) => {
                self.fail(Fault::RefusedThoughAllowed, String::new())
            }
            _ => {}
        }
    }

    /// Checks that `text` has no markers other than those in `may` or in the request itself. Returns the markers found.
    fn check_shown(&mut self, request: &Request, text: &str, allowed: &BTreeSet<String>) -> BTreeSet<String> {
        let shown = self.oracle.shared.markers(text);
        let excess = &(&shown - allowed) - &self.oracle.shared.markers(&request.to_string());
        if !excess.is_empty() {
            self.fail(Fault::ShowsMore, format!("{excess:?}"));
        }
        shown
    }

    /// Whether the caller may read the secret's metadata. If so, a denial includes a hint that names the secret.
    fn can_read_metadata(&self, target: &Target) -> bool {
        let is_folder = target.stem.is_empty() || target.stem.ends_with('/');
        let without_purpose = Context { purpose: false, key: false, ..self.oracle.context };
        let oracles = [self.oracle.context, without_purpose].map(|context| Oracle { context, ..self.oracle });
        !is_folder && oracles.iter().any(|oracle| oracle.metadata(target).authorized)
    }

    /// Compares a denial with the responses for a missing secret or id, and for a missing mount.
    fn check_denial(&mut self, denial: &Response, target: &Target, build: impl Fn(&Target) -> Request) {
        const MISSING: &Mount = &Mount { name: "missing", scheme: "keyward+kv2", engine: "kv2" };
        const MISSING_YAML: &Mount = &Mount { name: "missing", ..*YAML };
        let (oracle, missing) = (&self.oracle, target.missing());
        let request = build(&missing);
        let is_by_id = request.to_string().contains(UNKNOWN_ID);
        // Vault's API decides between `create` and `update` by existence, and a copy depends on the source's versions.
        let revealed_by_write = || {
            let differs = |family| oracle.by_acl(target, family, "create") != oracle.by_acl(target, family, "update");
            matches!(self.route.check, Check::Write(_))
                && (differs("data") || differs("metadata") || oracle.value(target, Selector::Current).authorized)
        };
        // Parameter rules see the version behind an alias. A caller that can read the current value already knows that
        // the secret exists.
        let revealed_by_read =
            || request.to_string().contains("alias=") && oracle.value(target, Selector::Current).authorized;
        // Without `read`, a key can be set only in a new secret. The same capability reveals existence through `cas`.
        let revealed_by_key =
            || self.route.name.ends_with("set of a key") && oracle.by_acl(target, "data", "create") != Verdict::Refused;
        let is_revealed = || target.stem == EGRESS || revealed_by_write() || revealed_by_read() || revealed_by_key();
        let may_know = self.can_read_metadata(target) || (!is_by_id && is_revealed());
        let mut comparisons = Vec::new();
        if !may_know {
            comparisons.push((Fault::TellsExistence, request));
        }
        // As in Vault, a mount's existence is visible to a caller with any capability in it.
        let has_no_rights = !self.credential().is_valid() || self.credential() == Credential::NoPolicy;
        let request =
            build(&Target { mount: if target.mount == YAML { MISSING_YAML } else { MISSING }, ..target.clone() });
        if has_no_rights && self.is_supported() && request.to_string().contains("missing/") {
            comparisons.push((Fault::TellsMount, request));
        }
        for (fault, request) in comparisons {
            let other = self.comparing.send(&self.oracle.caller.login, &request);
            // A valid token gets `TENANT_MOUNT_MISMATCH` for a URI without a mount, with the same status as any other
            // denial.
            let differs = if fault == Fault::TellsMount && self.credential().is_valid() {
                other.status != denial.status
            } else {
                comparable(&other).replace(&missing.path, &target.path) != comparable(denial)
            };
            if differs {
                self.fail(fault, format!("but {request} -> {}", comparable(&other)));
            }
        }
    }

    /// Returns the audit records expected for this result, given the secrets and the action on each.
    fn claims(&self, status: Status, acts: &[(&Target, &'static str)]) -> Vec<Claim> {
        let names_secrets = !self.route.action.is_empty() && self.is_supported() && self.credential().is_known();
        let acts = acts.iter().filter(|_| names_secrets);
        let acts = acts.map(|(target, action)| (self.oracle.shared.reference(self.root, target), *action));
        match status {
            Status::Done => acts.map(|(reference, action)| Claim::Done { reference, action }).collect(),
            Status::Refused if self.is_supported() => vec![Claim::Refused { one_of: acts.collect() }],
            Status::Refused | Status::Failed => Vec::new(),
        }
    }
}

fn status(response: &Response) -> Status {
    match response.status {
        200 if response.body.starts_with(b"{\"would_permit\":false") => Status::Failed,
        200 if response.body.starts_with(b"{\"results\":[{\"answer\"") => Status::Done,
        200 if response.body.starts_with(b"{\"results\"") => match response.json()["results"][0]["status"].as_str() {
            Some("done") => Status::Done,
            Some("refused") => Status::Refused,
            _ => Status::Failed,
        },
        200..=299 => Status::Done,
        401 | 403 => Status::Refused,
        _ => Status::Failed,
    }
}

/// Formats a response without the fields that differ between any two requests.
fn comparable(response: &Response) -> String {
    let mut body: Value = serde_json::from_slice(&response.body).unwrap_or_else(|_| response.text().into());
    if let Some(members) = body.as_object_mut() {
        members.remove("request_id");
        if let Some(id) = members.get_mut("decision_id") {
            *id = Value::Null;
        }
    }
    format!("{} {body}", response.status)
}
