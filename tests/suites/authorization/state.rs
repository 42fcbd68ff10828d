//! Scratch secrets for write routes, and their state as read with the root token.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::{Value, json};

use crate::fixture::{KEY, KV2, Mount, Root, Target};
use crate::http::Request;

// All scratch secrets have the same values, so that parameter rules can name them.
pub(crate) const OLD: &str = "marker-scratch-old";
pub(crate) const CURRENT: &str = "marker-scratch-current";
pub(crate) const PENDING: &str = "marker-scratch-pending";
pub(crate) const NEW: &str = "marker-scratch-new";

/// The state that a route needs its secret to be in.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Setup {
    Absent,
    /// Version 1 is previous and version 2 is current.
    Plain,
    /// Version 1 is deleted.
    VersionDeleted,
    /// The whole secret is deleted through the native API.
    SecretDeleted,
    /// With a label and, where the mount has statuses, a pending version 3.
    Labelled,
    /// Labelled and `egressOnly`.
    EgressOnly,
    /// With the alias `stable` on version 2. The state includes aliases, statuses and attributes.
    Native,
    /// As [`Setup::Native`], and version 1 is disabled.
    VersionDisabled,
    /// As [`Setup::Plain`], with egress rules of its own, which the state includes.
    EgressRules,
    /// As [`Setup::Plain`], with a schedule of its own, which the state includes.
    Scheduled,
    /// As [`Setup::Plain`]. Here and below, the state includes that of the newest rotation.
    Rotatable,
    /// Version 3 is the canary of a rotation.
    Canary,
    /// A rotation has promoted version 3.
    Promoted,
}

pub(crate) struct Scratch {
    pub(crate) target: Target,
    pub(crate) setup: Setup,
    state: State,
}

/// The parts of a secret by name: `v1`, `v2`, `current`, `labels` and so on. Unset parts are left out.
type State = BTreeMap<String, Value>;

impl Scratch {
    pub(crate) fn create(root: &Root<'_>, mount: &'static Mount, stem: &'static str, setup: Setup) -> Self {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let mut target = Target::new(mount, stem, &format!("-scratch{}", COUNT.fetch_add(1, Ordering::Relaxed)));
        if setup == Setup::Absent {
            return Self { target, setup, state: State::new() };
        }
        if mount == KV2 {
            let set = |value| json!({ "op": "set", "uri": target.uri(), "value": value, "expected_version": null });
            root.post("bulk", &json!({ "operations": [set(OLD), set(CURRENT)], "atomic": true }));
            target.id = root.id_of(&target);
        } else {
            if mount.is_versioned() {
                root.write(&target, &json!({ KEY: OLD }));
            }
            root.write(&target, &json!({ KEY: CURRENT }));
        }
        prepare(root, &target, setup);
        Self::watch(root, target, setup)
    }

    /// Records the state of an existing secret.
    pub(crate) fn watch(root: &Root<'_>, target: Target, setup: Setup) -> Self {
        Self { state: read_state(root, &target, setup), target, setup }
    }

    /// Returns the names of the parts that differ from the recorded state.
    pub(crate) fn changes(&self, root: &Root<'_>) -> BTreeSet<String> {
        let now = read_state(root, &self.target, self.setup);
        self.state.keys().chain(now.keys()).filter(|part| self.state.get(*part) != now.get(*part)).cloned().collect()
    }
}

fn prepare(root: &Root<'_>, target: &Target, setup: Setup) {
    match setup {
        Setup::Absent | Setup::Plain | Setup::Rotatable => {}
        Setup::Canary => drop(root.post("rotations", &json!({ "uri": target.uri(), "value": PENDING, "canary": {} }))),
        Setup::Promoted => {
            drop(root.post("rotations", &json!({ "uri": target.uri(), "value": PENDING, "auto_promote": true })))
        }
        Setup::VersionDeleted => drop(root.post(&target.kv("delete"), &json!({ "versions": [1] }))),
        Setup::SecretDeleted => drop(root.run(&Request::new("DELETE", format!("secrets/{}", target.id)))),
        Setup::Labelled => {
            if target.mount.has_labels() {
                root.post(&target.kv("metadata"), &json!({ "custom_metadata": { "origin": "source" } }));
            }
            if target.mount == KV2 {
                root.stage(target, &json!({ KEY: PENDING }));
            }
        }
        Setup::EgressOnly => {
            prepare(root, target, Setup::Labelled);
            root.mark_egress_only(target);
        }
        Setup::EgressRules => root.allow_egress(target),
        Setup::Scheduled => drop(root.post("rotations/schedule", &json!({ "uri": target.uri(), "max_age": "7d" }))),
        Setup::Native => root.set_alias(target, "stable", 2),
        Setup::VersionDisabled => drop(root.post(&format!("secrets/{}/versions/1/disable", target.id), &json!({}))),
    }
}

fn read_state(root: &Root<'_>, target: &Target, setup: Setup) -> State {
    let response = root.send(&Request::get(target.kv("metadata")));
    if response.status == 404 {
        return State::new();
    }
    let data = response.expect(200).json()["data"].take();
    if !target.mount.is_versioned() {
        return State::from([("value".to_owned(), data)]);
    }
    let mut state = State::new();
    for (number, version) in data["versions"].as_object().into_iter().flatten() {
        state.insert(format!("v{number}"), json!([version["deletion_time"], version["destroyed"]]));
    }
    state.insert("current".to_owned(), data["current_version"].clone());
    if data["custom_metadata"].as_object().is_some_and(|labels| !labels.is_empty()) {
        state.insert("labels".to_owned(), data["custom_metadata"].clone());
    }
    if data["max_versions"] != 0 || data["cas_required"] != false {
        state.insert("settings".to_owned(), json!([data["max_versions"], data["cas_required"]]));
    }
    if matches!(setup, Setup::Rotatable | Setup::Canary | Setup::Promoted) {
        let rotation = root.send(&Request::get("rotations/latest").query("uri", &target.uri())).json();
        state.insert("rotation".to_owned(), json!([rotation["state"], rotation["canary"]]));
    }
    if setup == Setup::EgressRules {
        let mut found = root.get(&format!("sys/egress/{}/{}", target.mount.name, target.path));
        state.insert("egress".to_owned(), found["data"]["own"]["rules"].take());
    }
    if matches!(setup, Setup::Scheduled | Setup::Native | Setup::VersionDisabled) {
        let mut found = root.run(&Request::get("rotations/schedule").query("uri", &target.uri())).json();
        state.insert("schedule".to_owned(), found["schedule"].take());
    }
    if matches!(setup, Setup::Native | Setup::VersionDisabled) {
        let secret = root.get(&format!("secrets/{}", target.id));
        let attributes = json!([secret["ownerTeam"], secret["classification"], secret["egressOnly"]]);
        state.insert("attributes".to_owned(), attributes);
        state.insert("aliases".to_owned(), root.get(&target.kv("aliases"))["data"]["aliases"].take());
        let versions = root.get(&format!("secrets/{}/versions", target.id));
        let statuses = versions["versions"].as_array().unwrap().iter().map(|version| version["status"].clone());
        state.insert("statuses".to_owned(), statuses.collect());
    }
    state
}
