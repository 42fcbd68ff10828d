//! Random verbs on variables, through the API, the command line, the console's routes and Vault's paths.
//!
//! The model knows no versions. After each step, values, history, undo and exposure must agree with it, and each
//! version that the metadata shows as live must be readable. A run reports the first example of each disagreement.

mod checks;
mod clients;
mod console;
mod model;

use std::collections::BTreeMap;

use keyward_tests::client::Client;
use keyward_tests::server::Server;
use keyward_tests::suite::{self, SeededRng};
use serde_json::{Value, json};

use self::clients::{Person, Way};
use self::model::{Model, Permission, Verb};

const CREDENTIALS: [&str; 4] = ["API_KEY", "DB_PASSWORD", "MAIL_TOKEN", "SIGNING_SECRET"];
/// No step removes this variable, so no secret becomes empty.
const SETTING: &str = "LOG_LEVEL";
const STEPS: usize = 40;
/// The `max_versions` of each history's second secret.
const FEW_VERSIONS: usize = 6;
/// The index of the person whose exposure is checked.
const SUSPECT: usize = 0;

#[test]
fn every_way_agrees_with_a_model_of_variables() {
    let server = Server::dev();
    let mut seeds = SeededRng::from_env("variables");
    let mut findings = BTreeMap::new();

    for number in 0..if suite::long() { 200 } else { 6 } {
        let mut history = History::start(&server, number, seeds.next_u64(), &mut findings);
        for _ in 0..STEPS {
            let path = history.paths[history.below(2)].clone();
            history.step(&path);
            if !history.check(&path) {
                break;
            }
        }
        history.end();
    }

    let report: Vec<_> = findings.iter().map(|(kind, example)| format!("{kind}: {example}")).collect();
    assert!(report.is_empty(), "{}", report.join("\n\n"));
}

/// Two people and two secrets.
struct History<'a> {
    root: Client,
    /// Checks the values. It is a person, because the reads of a program would stop a rename.
    reader: Client,
    people: [Person; 2],
    paths: [String; 2],
    model: Model,
    rng: SeededRng,
    steps: Vec<String>,
    last_verb: &'static str,
    findings: &'a mut BTreeMap<String, String>,
}

impl<'a> History<'a> {
    fn start(server: &Server, number: u32, seed: u64, findings: &'a mut BTreeMap<String, String>) -> Self {
        let people = ["ann", "bob"].map(|name| Person::add(server, format!("{name}{number}")));
        let paths = ["dev", "prod"].map(|environment| format!("secret/{environment}/app{number}"));
        let mut history = Self {
            root: server.client(),
            reader: Person::add(server, format!("cleo{number}")).client,
            people,
            paths: paths.clone(),
            model: Model::default(),
            rng: SeededRng::seeded(seed),
            steps: Vec::new(),
            last_verb: "",
            findings,
        };

        for path in &paths {
            history.apply(path, 1, Way::Command, &Verb::Set(SETTING, "0".into()));
            for name in &CREDENTIALS[..3] {
                let verb = Verb::Set(name, history.fresh_value());
                history.apply(path, 1, Way::Command, &verb);
            }
        }

        history.root.post(&route(&paths[1], "metadata"), &json!({ "max_versions": FEW_VERSIONS })).expect(204);
        history.model.limit_versions(&paths[1]);
        history
    }

    /// Later plans of incidents search all secrets that are left.
    fn end(mut self) {
        for path in &self.paths {
            self.root.delete(&route(path, "metadata")).expect(204);
        }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.rng.below(bound as u64) as usize
    }

    fn fresh_value(&mut self) -> String {
        format!("v-{:016x}", self.rng.next_u64())
    }

    fn find(&mut self, kind: &str, example: &str) {
        let example = format!("{example}, after\n  {}", self.steps.join("\n  "));
        self.findings.entry(kind.to_owned()).or_insert(example);
    }

    fn step(&mut self, path: &str) {
        let person = self.below(2);
        let name = CREDENTIALS[self.below(CREDENTIALS.len())];
        let other = CREDENTIALS[self.below(CREDENTIALS.len())];
        let source = self.paths[self.below(2)].clone();

        let verb = match self.below(24) {
            0..4 => Verb::Set(name, self.fresh_value()),
            4 => Verb::Add(name, self.fresh_value()),
            5 => Verb::Generate(name),
            6 => Verb::Remove(name),
            7 | 8 => Verb::Rename(name, other),
            9 | 10 => Verb::Copy(source, other, name),
            11..16 => Verb::Undo(name),
            16 => Verb::Read(name),
            17 | 18 => return self.move_current(path, person),
            19 | 20 => return self.rotate(path, name),
            21 => return self.stage(path, name),
            22 => return self.write_whole(path, person, name),
            _ => return self.edit_often(path, person),
        };

        let ways = Way::of(&verb);
        let way = ways[self.below(ways.len())];
        self.apply(path, person, way, &verb);
    }

    fn apply(&mut self, path: &str, person: usize, way: Way, verb: &Verb) {
        let Some((mut changes, permission)) = self.model.expect(path, verb) else { return };
        self.steps.push(format!("{} by {way:?} in {path}: {verb:?}", self.people[person].name));
        self.last_verb = verb.name();
        if person == SUSPECT {
            self.model.handle(path, verb, &changes);
        }

        match (self.people[person].send(way, path, verb), permission) {
            (Err(refusal), Permission::Required) => {
                return self.find(&format!("{way:?} refuses {}", verb.name()), &refusal);
            }
            (Err(_), _) => return,
            (Ok(()), Permission::Refused) => self.find(&format!("{way:?} accepts a wrong {}", verb.name()), path),
            (Ok(()), _) => {}
        }

        if let Verb::Generate(name) = verb {
            let value = self.values(path, "").remove(*name).unwrap_or_default();
            if value.len() < 32 || self.model.has_served(&value) {
                self.find("a generated value is not new", &value);
            }
            changes.insert((*name).to_owned(), Some(value));
        }

        if person == SUSPECT {
            self.model.handle(path, verb, &changes);
            self.model.learn(path, verb);
        }
        let is_change = !changes.is_empty();
        self.model.serve(path, changes, Some(&self.people[person].name));
        self.model.blur(path, verb);
        if let Verb::Undo(name) = verb
            && is_change
        {
            self.model.take_back(path, name);
        }
    }

    /// These edits prune the secret that keeps few versions.
    fn edit_often(&mut self, path: &str, person: usize) {
        for _ in 0..12 {
            let verb = Verb::Set(SETTING, self.steps.len().to_string());
            let way = [Way::Api, Way::Vault][self.below(2)];
            self.apply(path, person, way, &verb);
        }
    }

    /// Changes one variable as Vault's clients do: by reading and writing all.
    fn write_whole(&mut self, path: &str, person: usize, name: &str) {
        self.steps.push(format!("{} reads and writes all of {path}, with a new {name}", self.people[person].name));
        let mut values = self.model.values(path);
        if person == SUSPECT {
            self.model.known.extend(values.values().cloned());
        }

        values.insert(name.to_owned(), self.fresh_value());
        let client = &mut self.people[person].client;
        client.get(&route(path, "data")).expect(200);
        client.post(&route(path, "data"), &json!({ "data": values })).expect(200);

        if person == SUSPECT {
            self.model.known.extend(values.values().cloned());
        }
        self.model.serve_only(path, values, &self.people[person].name);
    }

    /// Serves another live version, by its alias or by the console's rollback.
    fn move_current(&mut self, path: &str, person: usize) {
        let (current, mut live) = self.live_versions(path);
        live.retain(|version| *version != current);
        let Some(&version) = live.get(self.below(live.len().max(1))) else { return };
        let values = self.values(path, &format!("?version={version}"));
        if values.is_empty() {
            return;
        }

        let page = ["secret-alias", "secret-alias", "secret-rewrite"][self.below(3)];
        self.steps.push(format!("{} by {page} in {path}: version {version}", self.people[person].name));
        let version = version.to_string();
        let current = current.to_string();
        // The version may be a staged one, which undoes later changes.
        let form =
            [("path", path), ("alias", "current"), ("version", &*version), ("expected", &*current), ("accept", "true")];
        if let Err(refusal) = self.people[person].submit(page, &form) {
            return self.find("a live version cannot be served", &refusal);
        }

        if person == SUSPECT && page == "secret-rewrite" {
            self.model.handled.extend(values.values().cloned());
        }
        let rejected = self.model.values(path);
        let changed = CREDENTIALS.into_iter().find(|name| rejected.get(*name) != values.get(*name));
        self.model.serve_only(path, values, &self.people[person].name);

        // The order of the versions now differs from the order in which readers got them.
        if let Some(name) = changed
            && self.below(2) == 0
        {
            let way = [Way::Api, Way::Command, Way::Console][self.below(3)];
            let mistake = Verb::Set(name, self.fresh_value());
            self.apply(path, person, way, &mistake);
            self.apply(path, person, way, &Verb::Undo(name));
        }
    }

    /// Adds a version that readers do not get.
    fn stage(&mut self, path: &str, name: &str) {
        self.steps.push(format!("a new {name} is staged in {path}"));
        let mut values = self.model.values(path);
        values.insert(name.to_owned(), self.fresh_value());

        let aliases = self.root.get(&route(path, "aliases")).expect(200).json();
        let versions = format!("secrets/{}/versions", text(&aliases["data"]["secret_id"]));
        self.root.post(&versions, &json!({ "status": "PENDING", "value": values })).expect(201);
        self.model.stage(path, values);
    }

    /// Rotates one variable to its end, perhaps with an edit of another one on the way.
    fn rotate(&mut self, path: &str, name: &'static str) {
        let before = self.model.values(path);
        let Some(old) = before.get(name) else { return };
        let (version, _) = self.live_versions(path);
        let new = self.fresh_value();
        let end = ["complete", "complete", "rollback"][self.below(3)];
        self.steps.push(format!("{name} in {path} is rotated to {new}, and ends with {end}"));

        let start = json!({ "uri": uri(path), "keys": [name], "value": new });
        let rotation = format!("rotations/{}", text(&self.root.post("rotations", &start).expect(201).json()["id"]));
        for (step, served) in [("promote", &new), (end, if end == "rollback" { old } else { &new })] {
            if self.below(3) == 0 {
                let person = self.below(2);
                self.apply(path, person, Way::Command, &Verb::Set(SETTING, self.steps.len().to_string()));
            }

            let body = if step == "complete" { json!({ "force": true, "reason": "test" }) } else { json!({}) };
            self.root.post(&format!("{rotation}/{step}"), &body).expect(200);
            self.model.serve(path, [(name.to_owned(), Some(served.clone()))].into(), None);
        }
        self.model.retire(path, name, if end == "rollback" { &new } else { old });

        if end == "complete" {
            self.check_other_variables(path, version, &before);
        }
    }

    /// The variables that are read on Vault's path; none if the read fails.
    fn values(&mut self, path: &str, query: &str) -> BTreeMap<String, String> {
        let mut body = self.reader.get(&format!("{}{query}", route(path, "data"))).json();
        serde_json::from_value(body["data"]["data"].take()).unwrap_or_default()
    }

    /// The current version, and all that the metadata shows as neither deleted nor destroyed.
    fn live_versions(&mut self, path: &str) -> (u64, Vec<u64>) {
        let metadata = self.root.get(&route(path, "metadata")).expect(200).json()["data"].take();
        let versions = metadata["versions"].as_object().unwrap().iter();
        let live = versions.filter(|(_, version)| version["deletion_time"] == "" && version["destroyed"] == false);
        (metadata["current_version"].as_u64().unwrap(), live.map(|(number, _)| number.parse().unwrap()).collect())
    }
}

fn route(path: &str, family: &str) -> String {
    path.replacen('/', &format!("/{family}/"), 1)
}

fn uri(path: &str) -> String {
    format!("keyward+kv2://{path}")
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
