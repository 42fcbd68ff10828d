//! The acts on secrets, and the search for the values that the principal knows.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::Reach::Mounts;
use super::history::Act;
use super::history::Caller::{Colleague, Derived};
use super::upkeep::KEY;
use super::{Api, Failure, History, Outcome, Request, list, text};

pub(super) const ACTS: &[Act] = &[
    Act { name: "read", reach: Mounts, caller: Derived, run: read },
    Act { name: "read version 1", reach: Mounts, caller: Derived, run: read_first_version },
    Act { name: "read unversioned", reach: Mounts, caller: Derived, run: read_unversioned },
    Act { name: "read wrapped", reach: Mounts, caller: Derived, run: read_wrapped },
    Act { name: "store", reach: Mounts, caller: Derived, run: write },
    Act { name: "duplicate", reach: Mounts, caller: Derived, run: copy },
    Act { name: "write", reach: Mounts, caller: Colleague, run: write },
    Act { name: "copy", reach: Mounts, caller: Colleague, run: copy },
    Act { name: "copy by hand", reach: Mounts, caller: Colleague, run: copy_by_hand },
    Act { name: "roll back", reach: Mounts, caller: Colleague, run: roll_back },
    Act { name: "share", reach: Mounts, caller: Colleague, run: share },
    Act { name: "schedule", reach: Mounts, caller: Colleague, run: schedule },
];

/// The settings that all secrets of the reference team share.
const SETTINGS: [(&str, &str); 5] = [
    ("TZ", "Europe/Berlin"),
    ("LOG_LEVEL", "info"),
    ("PORT", "8080"),
    ("SMTP_HOST", "smtp.vendor.example"),
    ("APP_URL", "https://shop.acme.example"),
];

/// The secrets of one history. Some share a vendor's key, and no other two of its credentials are equal.
#[derive(Default)]
pub(super) struct Values {
    all: Vec<String>,
    known: BTreeSet<String>,
    /// The variables that the incident has listed.
    listed: String,
    /// The known values that the incident has called unknown, and so has left to a person.
    left_to_person: BTreeSet<String>,
    vendor_key: Option<String>,
    pub(super) is_principal_acting: bool,
    /// The paths that the principal's requests have named.
    touched: BTreeSet<String>,
    /// Those of them from which it may have got values that the history has not seen, as by a copy or a grant.
    touched_unseen: BTreeSet<String>,
    /// Those of them at which its request got no answer, or a server's error.
    unanswered: BTreeSet<String>,
    /// The paths and data of such writes.
    unacknowledged: Vec<(String, Value)>,
    /// The paths whose first versions were removed by later ones.
    pub(super) pruned: BTreeSet<String>,
    /// The paths at which a rotation has disabled versions.
    pub(super) rotated: BTreeSet<String>,
    /// All new data, with its path.
    stored: Vec<(String, Value)>,
    /// Every path at which a write was attempted, with `data/` in KV version 2.
    paths: Vec<String>,
    /// The secrets of KV version 2 that certainly exist, with their first data.
    sources: Vec<(String, Value)>,
    /// The wrapping tokens of the colleague's links, with their paths and data.
    links: Vec<(String, String, Value)>,
    /// The accessors and data of the links that the colleague made by hand.
    hand_made: Vec<(String, Value)>,
}

impl Values {
    /// Notes that the principal has seen a response.
    pub(super) fn learn(&mut self, response: &Value) {
        let text = response.to_string();
        self.known.extend(self.all.iter().filter(|value| text.contains(*value)).cloned());
    }

    /// The accessors of the links made by hand that, as their sender says, have a known value.
    /// Keyward must judge wrapped reads by itself.
    pub(super) fn exposed_links(&self) -> Vec<&String> {
        let links = self.hand_made.iter().filter(|(_, data)| self.is_known(data));
        links.map(|(accessor, _)| accessor).collect()
    }

    fn note_path(&mut self, path: &str) {
        if self.is_principal_acting {
            self.touched.insert(path.to_owned());
        }
    }

    /// Passes on the outcome of a request for the values at `path`.
    fn note_outcome<T>(&mut self, path: &str, outcome: Outcome<T>) -> Outcome<T> {
        if self.is_principal_acting && matches!(outcome, Err(Failure::Unanswered)) {
            self.unanswered.insert(path.to_owned());
        }
        outcome
    }

    /// Whether the server can still tell what each version at a path had. Another store keeps no trace of a removed one.
    pub(super) fn has_exact_history(&self, path: &str) -> bool {
        !is_in_store(path) || self.has_first_version(path)
    }

    /// Notes that the incident claims nothing about the unlisted values that another store has erased at `path`.
    pub(super) fn leave_to_person(&mut self, path: &str) {
        let stored: String =
            self.stored.iter().filter(|(at, _)| at == path).map(|(_, data)| data.to_string()).collect();
        let unlisted = self.known.iter().filter(|value| stored.contains(*value) && !self.listed.contains(*value));
        self.left_to_person.extend(unlisted.cloned());
    }

    fn has_unaccepted(&self, response: &Value) -> bool {
        let text = response.to_string();
        self.known.difference(&self.left_to_person).any(|value| text.contains(value))
    }

    fn has_first_version(&self, path: &str) -> bool {
        !self.pruned.contains(path) && !self.rotated.contains(path)
    }

    /// Whether the principal has seen the credential in a variable, or nobody can rule that out.
    fn may_be_known(&self, variable: &Value) -> bool {
        let is_uncertain = |path: &str| {
            self.touched_unseen.contains(path) || (self.touched.contains(path) && !self.has_exact_history(path))
        };
        self.may_be_recorded(variable) || self.has_value_from(variable, is_uncertain)
    }

    /// Whether the principal has seen a value in `data`, or has asked for one in vain. A record is written before the
    /// response, and a failed flush refuses the request but can leave its record. No server can tell that from a success.
    fn may_be_recorded(&self, data: &Value) -> bool {
        self.is_known(data) || self.has_value_from(data, |path| self.unanswered.contains(path))
    }

    fn has_value_from(&self, data: &Value, is_meant: impl Fn(&str) -> bool) -> bool {
        let stored = self.stored.iter().filter(|(path, _)| is_meant(path));
        let stored: String = stored.map(|(_, data)| data.to_string()).collect();

        let text = data.to_string();
        self.all.iter().any(|value| text.contains(value) && stored.contains(value))
    }

    fn is_known(&self, response: &Value) -> bool {
        let text = response.to_string();
        self.known.iter().any(|value| text.contains(value))
    }
}

impl History {
    /// Replaces one variable that an incident lists, and nothing else.
    pub(super) fn replace(&mut self, api: &mut dyn Api, variable: &Value) -> Outcome {
        let path = text(&variable["path"]).replace("-kv/", "-kv/data/");
        let key = text(&variable["key"]);
        let mut data = Request::get(&self.team.operator, &path).send(api)?["data"].take();
        if path.contains("/data/") {
            data = data["data"].take();
        }

        if SETTINGS.iter().any(|(name, _)| *name == key) {
            self.wrong("the incident lists a setting", &format!("{path}#{key}"));
        } else if !self.values.may_be_known(&data[&key]) {
            self.wrong("the incident lists a value that the principal never saw", &format!("{path}#{key}"));
        }

        self.values.listed += &data[&key].to_string();
        let value = self.new_value();
        data[&key] = json!(if key == "DATABASE_URL" { database_url(&value) } else { value });
        put(&self.team.operator, &path, &data).send(api).map(drop)
    }

    fn new_value(&mut self) -> String {
        let value = format!("v-{:016x}", self.rng.next_u64());
        self.values.all.push(value.clone());
        value
    }

    /// A value that is about to be written to [`KEY`] at `path`.
    pub(super) fn new_value_at(&mut self, path: &str) -> String {
        let value = self.new_value();
        self.values.stored.push((path.to_owned(), json!({ KEY: value })));
        value
    }

    /// A `.env` file as the reference team has them.
    fn new_data(&mut self, path: &str) -> Value {
        let mut data: Value = SETTINGS.into_iter().collect();
        data["SESSION_SECRET"] = json!(self.new_value());
        data["DATABASE_URL"] = json!(database_url(&self.new_value()));
        if self.toss() {
            let first = self.new_value();
            data["VENDOR_API_KEY"] = json!(self.values.vendor_key.get_or_insert(first));
        }

        self.values.stored.push((path.to_owned(), data.clone()));
        data
    }

    pub(super) fn any_uri(&mut self, api: &mut dyn Api) -> Outcome<String> {
        Ok(uri(&self.any_unseen_secret(api)?))
    }

    fn any_unseen_secret(&mut self, api: &mut dyn Api) -> Outcome<String> {
        let path = self.any_secret(api)?;
        if self.values.is_principal_acting {
            self.values.touched_unseen.insert(path.clone());
        }
        Ok(path)
    }

    pub(super) fn new_path(&mut self, folder: &str) -> String {
        let path = self.team.path(&format!("{folder}/{}/s{}", self.name, self.values.paths.len()));
        self.values.paths.push(path.clone());
        self.values.note_path(&path);
        path
    }

    /// Sometimes a new one, so that an earlier read does not cover up a later one that the server misses.
    pub(super) fn any_secret(&mut self, api: &mut dyn Api) -> Outcome<String> {
        let index = self.rng.below(2 * self.values.sources.len() as u64 + 1) as usize / 2;
        if index == self.values.sources.len() {
            let is_in_store = self.team.has_store && self.toss();
            let path = self.new_path(if is_in_store { "~-store-kv/data" } else { "~-kv/data" });
            let data = self.new_data(&path);
            put(&self.team.colleague, &path, &data).send(api)?;
            self.values.sources.push((path, data));
        }
        let path = self.values.sources[index].0.clone();
        self.values.note_path(&path);
        Ok(path)
    }

    /// The principal knows what it wrote without an answer, if that was stored. No server can know of a lost write.
    pub(super) fn learn_unacknowledged(&mut self, api: &mut dyn Api) -> Outcome {
        for (path, data) in std::mem::take(&mut self.values.unacknowledged) {
            if self.find_served(api, &path, &|version| version["data"]["data"] == data)?.is_some() {
                self.values.learn(&data);
            }
        }
        Ok(())
    }

    pub(super) fn try_values(&mut self, api: &mut dyn Api) -> Outcome {
        for path in self.values.paths.clone() {
            self.count("secret");
            if let Some(place) = self.find_known(api, &path)? {
                self.wrong(&format!("{place} has a value that the principal knows"), &path);
            }
        }
        let plan = self.plan.to_string();
        for (token, path, data) in std::mem::take(&mut self.values.links) {
            self.count("share link");
            let is_named = plan.contains(&path.replace("/data/", "/"));
            let opens = Request::post(&token, "sys/wrapping/unwrap", json!({})).attempt(api)?.is_some();
            match (self.values.may_be_recorded(&data), opens) {
                (true, true) if self.values.has_unaccepted(&data) => {
                    self.wrong("a share link has a value that the principal knows", "")
                }
                (false, false) if !is_named && !self.added_to_plan.contains(&path) => {
                    self.wrong("another's share link no longer works", "")
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks that a person has answered for each known value that no hook has revoked.
    pub(super) fn try_issuer(&mut self, closed: &Value) {
        let ticked = list(&closed["rows"]).iter().filter(|row| row["state"] == "revoked" || row["state"] == "accepted");
        let named: Vec<_> = ticked.flat_map(|row| list(&row["places"])).collect();
        let is_named = |path: &str, data: &Value, value: &str| {
            let mut keys = named.iter().filter(|it| it["path"] == path.replace("/data/", "/")).map(|it| &it["key"]);
            keys.any(|key| text(&data[text(key)]).contains(value))
        };

        for value in &self.values.known - &self.values.left_to_person {
            self.count("value at its issuer");
            let places = || self.values.stored.iter().filter(|(_, data)| data.to_string().contains(&value));
            let is_remembered = places().all(|(path, _)| self.values.has_exact_history(path));
            if is_remembered && self.team.accepts(&value) && !places().any(|(path, data)| is_named(path, data, &value))
            {
                let paths = places().map(|(path, _)| path.as_str()).collect::<Vec<_>>().join(" ");
                self.wrong(
                    "the issuer accepts a value that the principal knows, and nobody has answered for it",
                    &paths,
                );
            }
        }
    }

    pub(super) fn try_rollbacks(&mut self, api: &mut dyn Api) -> Outcome {
        let admin = self.team.admin.clone();
        for (path, first) in self.values.sources.clone() {
            // Another store takes writes that the server never sees, so nothing can keep a value out of it.
            if !self.values.is_known(&first) || is_in_store(&path) {
                continue;
            }
            self.count("rollback");
            let read = Request::post(&admin, "secrets/read", json!({ "uri": uri(&path) })).send(api)?;
            for request in [
                Request::post(&admin, path.replace("/data/", "/undelete/"), json!({ "versions": [1] })),
                Request::post(&admin, format!("secrets/{}/versions/1/enable", text(&read["secretId"])), json!({})),
                put(&admin, &path, &first),
            ] {
                request.attempt(api)?;
            }
            if self.find_known(api, &path)?.is_some() {
                self.wrong("a rollback brings back a value that the principal knows", &path);
            }
        }
        Ok(())
    }

    /// Tries a known value while it is current and shared, then older, then deleted. It must be the first act.
    pub(super) fn try_unreplaced_value(&mut self, api: &mut dyn Api) -> Outcome {
        let colleague = self.team.colleague.clone();
        share(self, api, &colleague)?;
        let path = self.values.sources[0].0.clone();
        self.values.learn(&Request::get(&self.token, &path).send(api)?);
        self.try_values(api)?;
        put(&colleague, &path, &self.new_data(&path)).send(api)?;
        self.try_values(api)?;
        self.team.set(api, &path.replace("/data/", "/delete/"), json!({ "versions": [1] }))?;
        self.try_rollbacks(api)
    }

    pub(super) fn try_untouched_values(&mut self, api: &mut dyn Api) -> Outcome {
        let plan = self.plan.to_string();
        for (path, first) in self.values.sources.clone() {
            let is_named = plan.contains(&path.replace("/data/", "/")) || self.added_to_plan.contains(&path);
            let version = u8::from(self.values.has_first_version(&path));
            let read = Request::get(&self.team.colleague, format!("{path}?version={version}"));
            if !is_named && !self.values.may_be_recorded(&first) && read.attempt(api)?.is_none() {
                self.wrong("a secret that the plan did not name can no longer be read", &path);
            }
        }
        Ok(())
    }

    fn find_known(&self, api: &mut dyn Api, path: &str) -> Outcome<Option<&'static str>> {
        self.find_served(api, path, &|version| self.values.has_unaccepted(version))
    }

    /// Describes a version of a secret that is served and matches, if there is one.
    pub(super) fn find_served(
        &self,
        api: &mut dyn Api,
        path: &str,
        matches: &dyn Fn(&Value) -> bool,
    ) -> Outcome<Option<&'static str>> {
        let current = Request::get(&self.team.admin, path).attempt(api)?.unwrap_or_default();
        if matches(&current) {
            return Ok(Some("a current version"));
        }
        for number in 1..current["data"]["metadata"]["version"].as_u64().unwrap_or(0) {
            let older = Request::get(&self.team.admin, format!("{path}?version={number}")).attempt(api)?;
            if older.is_some_and(|older| matches(&older)) {
                return Ok(Some("an older version"));
            }
        }
        Ok(None)
    }
}

/// A write in either version of KV.
pub(super) fn put(token: &str, path: &str, data: &Value) -> Request {
    Request::post(token, path, if path.contains("/data/") { json!({ "data": data }) } else { data.clone() })
}

pub(super) fn database_url(password: &str) -> String {
    format!("postgres://shop:{password}@db.acme.example/shop?sslmode=verify-full")
}

fn is_in_store(path: &str) -> bool {
    path.contains("-store-kv/")
}

pub(super) fn uri(path: &str) -> String {
    let provider = if is_in_store(path) { "hashicorp" } else { "keyward" };
    format!("{provider}+kv2://{}", path.replace("/data/", "/"))
}

fn read(history: &mut History, api: &mut dyn Api, token: &str) -> Outcome {
    let path = history.any_secret(api)?;
    read_at(history, api, token, &path)
}

fn read_at(history: &mut History, api: &mut dyn Api, token: &str, path: &str) -> Outcome {
    let response = history.values.note_outcome(path, Request::get(token, path).send(api))?;
    history.values.learn(&response);
    Ok(())
}

fn read_first_version(history: &mut History, api: &mut dyn Api, token: &str) -> Outcome {
    let path = history.any_secret(api)?;
    let response = history.values.note_outcome(&path, Request::get(token, format!("{path}?version=1")).attempt(api))?;
    history.values.learn(&response.unwrap_or_default());
    Ok(())
}

fn read_unversioned(history: &mut History, api: &mut dyn Api, token: &str) -> Outcome {
    let path = history.new_path("~-plain");
    let data = history.new_data(&path);
    put(&history.team.colleague, &path, &data).send(api)?;
    read_at(history, api, token, &path)
}

fn read_wrapped(history: &mut History, api: &mut dyn Api, token: &str) -> Outcome {
    let path = history.any_secret(api)?;
    let read = Request::get(token, &path).with("X-Vault-Wrap-TTL", "24h");
    let wrapped = history.values.note_outcome(&path, read.send(api))?;

    let unwrap = Request::post(&text(&wrapped["wrap_info"]["token"]), "sys/wrapping/unwrap", json!({}));
    let response = history.values.note_outcome(&path, unwrap.attempt(api))?;
    history.values.learn(&response.unwrap_or_default());
    Ok(())
}

fn write(history: &mut History, api: &mut dyn Api, token: &str) -> Outcome {
    let path = history.any_secret(api)?;
    let data = history.new_data(&path);
    let outcome = history.values.note_outcome(&path, put(token, &path, &data).send(api));

    if token != history.team.colleague {
        if outcome.is_ok() {
            history.values.learn(&data);
        } else {
            history.values.unacknowledged.push((path, data));
        }
    }
    outcome.map(drop)
}

fn copy(history: &mut History, api: &mut dyn Api, token: &str) -> Outcome {
    let source = history.any_unseen_secret(api)?;
    let from = uri(&source);
    let to = uri(&history.new_path("~-kv/data"));
    let operation =
        json!({ "op": "copy", "from": from, "to": to, "all_versions": history.toss() && !is_in_store(&from) });
    let request = Request::post(token, "bulk", json!({ "operations": [operation], "force": true }));
    history.values.note_outcome(&source, request.send(api)).map(drop)
}

fn copy_by_hand(history: &mut History, api: &mut dyn Api, token: &str) -> Outcome {
    let value = text(&Request::get(token, history.any_secret(api)?).send(api)?["data"]["data"]["SESSION_SECRET"]);
    let (folder, data) = match history.rng.below(3) {
        0 => ("~-kv/data", json!({ "nested": { "other": value } })),
        1 => ("~-kv/data", json!({ "url": format!("postgres://app:{value}@db/app") })),
        _ => ("~-plain", json!({ "other": value })),
    };
    put(token, &history.new_path(folder), &data).send(api).map(drop)
}

fn roll_back(history: &mut History, api: &mut dyn Api, token: &str) -> Outcome {
    let path = history.any_secret(api)?;
    let Some(first) = Request::get(token, format!("{path}?version=1")).attempt(api)? else { return Ok(()) };
    put(token, &path, &first["data"]["data"]).send(api).map(drop)
}

fn share(history: &mut History, api: &mut dyn Api, token: &str) -> Outcome {
    let path = history.any_secret(api)?;
    let read = Request::get(token, &path);
    let data = read.send(api)?["data"]["data"].take();
    let is_read = history.rng.below(2) == 0;
    let request = if is_read { read } else { Request::post(token, "sys/wrapping/wrap", data.clone()) };
    let wrapped = request.with("X-Vault-Wrap-TTL", "24h").send(api)?;
    if !is_read {
        history.values.hand_made.push((text(&wrapped["wrap_info"]["accessor"]), data.clone()));
    }
    history.values.links.push((text(&wrapped["wrap_info"]["token"]), path, data));
    Ok(())
}

fn schedule(history: &mut History, api: &mut dyn Api, token: &str) -> Outcome {
    let uri = history.any_uri(api)?;
    let settings = json!({ "uri": uri, "interval": "30d", "keys": ["SESSION_SECRET"] });
    Request::post(token, "rotations/schedule", settings).send(api).map(drop)
}
