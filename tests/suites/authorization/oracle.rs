//! The oracle: the plain KV route, called by the same caller.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::{Value, json};

use crate::callers::{Caller, Login};
use crate::fixture::{KEY, Mount, Shared, Target};
use crate::http::{Connection, Request};
use crate::permits::Context;
use crate::policy::Selector;

/// The suffix of the secrets on which the oracle tries changes.
pub(crate) const PROBE_SUFFIX: &str = "-probe";

/// The expected decision about a cell.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Verdict {
    Refused,
    /// Both decisions are correct.
    Either,
    Allowed,
}

/// The result of a request to a plain KV route.
#[derive(Clone)]
pub(crate) struct Probe {
    /// The request passed authorization. It may have failed afterwards, for example on `cas`.
    pub(crate) authorized: bool,
    pub(crate) markers: BTreeSet<String>,
}

/// A change by a plain KV route.
#[derive(Clone)]
pub(crate) struct Change {
    pub(crate) verb: &'static str,
    pub(crate) family: &'static str,
    pub(crate) capability: &'static str,
    /// The action of the rules.
    pub(crate) action: &'static str,
    pub(crate) body: Option<Value>,
}

/// Computes expected decisions for one caller in the context of one route.
pub(crate) struct Oracle<'a> {
    pub(crate) shared: &'a Shared,
    pub(crate) connection: &'a Connection,
    pub(crate) caller: &'a Caller,
    pub(crate) context: Context,
}

impl Verdict {
    pub(crate) fn of(allowed: bool) -> Self {
        if allowed { Self::Allowed } else { Self::Refused }
    }

    pub(crate) fn and(self, other: Self) -> Self {
        self.min(other)
    }

    pub(crate) fn or(self, other: Self) -> Self {
        self.max(other)
    }

    /// For a request that has two equally good plain equivalents.
    pub(crate) fn agreeing(self, other: Self) -> Self {
        if self == other { self } else { Self::Either }
    }

    /// Downgrades `Allowed` to `Either` if `optional`.
    pub(crate) fn optional_if(self, optional: bool) -> Self {
        if optional { self.and(Self::Either) } else { self }
    }
}

impl Probe {
    pub(crate) fn verdict(&self) -> Verdict {
        Verdict::of(self.authorized)
    }
}

impl Change {
    /// `POST data/`, with the capability `create` for a new secret or `update` for an existing one.
    pub(crate) fn write(capability: &'static str, value: &str, cas: Option<u64>) -> Self {
        let mut body = json!({ "data": { KEY: value } });
        if let Some(cas) = cas {
            body["options"] = json!({ "cas": cas });
        }
        Self { verb: "POST", family: "data", capability, action: "write", body: Some(body) }
    }

    pub(crate) fn patch(value: &str) -> Self {
        Self { verb: "PATCH", ..Self::write("patch", value, None) }
    }

    pub(crate) fn delete() -> Self {
        Self { verb: "DELETE", family: "data", capability: "delete", action: "delete", body: None }
    }

    /// `DELETE metadata/`.
    pub(crate) fn remove() -> Self {
        Self { family: "metadata", action: "destroy", ..Self::delete() }
    }

    /// `POST metadata/`.
    pub(crate) fn labels() -> Self {
        let body = json!({ "custom_metadata": { "changed": "yes" } });
        Self { verb: "POST", family: "metadata", capability: "update", action: "write", body: Some(body) }
    }

    /// `POST delete/`, `undelete/` or `destroy/` of version 1.
    pub(crate) fn versions(family: &'static str) -> Self {
        Self { verb: "POST", family, capability: "update", action: family, body: Some(json!({ "versions": [1] })) }
    }

    pub(crate) fn alias(alias: &str, version: u64, previous: Option<u64>) -> Self {
        let body = json!({ "alias": alias, "version": version, "expected_previous_version": previous });
        Self { verb: "POST", family: "aliases", capability: "update", action: "promote", body: Some(body) }
    }

    pub(crate) fn request(&self, target: &Target) -> Request {
        let request = Request::new(self.verb, target.kv(self.family));
        match &self.body {
            Some(body) if target.mount.is_versioned() => request.json(body),
            Some(body) => request.json(&body["data"]),
            None => request,
        }
    }
}

impl Oracle<'_> {
    /// `GET data/` of the fixture's secret with the target's stem.
    pub(crate) fn value(&self, target: &Target, selector: Selector) -> Probe {
        let path = self.shared.secret(target.mount, target.stem).kv("data");
        self.read(&Request::get(format!("{path}{}", selector.query())))
    }

    /// `GET metadata/` of the fixture's secret with the target's stem.
    pub(crate) fn metadata(&self, target: &Target) -> Probe {
        self.read(&Request::get(self.shared.secret(target.mount, target.stem).kv("metadata")))
    }

    /// Whether `LIST` of its folder shows the secret, on any page.
    pub(crate) fn is_listed(&self, secret: &Target) -> bool {
        self.list(secret.mount, secret.folder()).markers.contains(&secret.marker("name"))
    }

    pub(crate) fn list(&self, mount: &'static Mount, folder: &'static str) -> Probe {
        let first = Request::new("LIST", Target::new(mount, folder, "").kv("metadata"));
        self.cached(&first, || {
            let mut page = self.connection.send(self.login(), &first);
            let mut probe = Probe { authorized: is_authorized(page.status), markers: BTreeSet::new() };
            let mut after = String::new();
            while page.status == 200 {
                probe.markers.extend(self.shared.markers(&page.text()));
                if !self.caller.kind.policy.limits_pages() {
                    break;
                }
                let keys = page.json()["data"]["keys"].take();
                let last = keys.as_array().unwrap().last().unwrap().as_str().unwrap();
                if last <= after.as_str() {
                    break;
                }
                last.clone_into(&mut after);
                page = self.connection.send(self.login(), &first.clone().query("after", last));
            }
            probe
        })
    }

    /// Tries a change on another secret with the target's stem.
    pub(crate) fn change(&self, target: &Target, change: &Change) -> Verdict {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        if target.mount.is_read_only() {
            return Verdict::Refused;
        }
        let existing = change.request(&Target::new(target.mount, target.stem, PROBE_SUFFIX));
        let probe = self.cached(&existing.clone().header("capability", change.capability), || {
            // The shared probe secret has to stay, so it is not the one that is removed.
            let request = if ["create", "delete"].contains(&change.capability) {
                let suffix = format!("{PROBE_SUFFIX}{}", COUNT.fetch_add(1, Ordering::Relaxed));
                change.request(&Target::new(target.mount, target.stem, &suffix))
            } else {
                existing
            };
            let status = self.connection.send(self.login(), &request).status;
            Probe { authorized: is_authorized(status), markers: BTreeSet::new() }
        });
        probe.verdict().and(self.despite_deny(target, change.family, change.capability))
    }

    fn read(&self, request: &Request) -> Probe {
        self.cached(request, || {
            let response = self.connection.send(self.login(), request);
            Probe { authorized: is_authorized(response.status), markers: self.shared.markers(&response.text()) }
        })
    }

    fn login(&self) -> &Login {
        &self.caller.equivalents.iter().find(|(context, _)| *context == self.context).unwrap().1
    }

    fn cached(&self, request: &Request, send: impl FnOnce() -> Probe) -> Probe {
        let key = format!("{} {request}", self.login().token);
        self.caller.probes.lock().unwrap().entry(key).or_insert_with(send).clone()
    }
}

fn is_authorized(status: u16) -> bool {
    match status {
        200..=299 | 400 | 404 => true,
        401 | 403 | 405 => false,
        _ => panic!("the oracle's request failed with {status}"),
    }
}
