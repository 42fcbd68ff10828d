//! Applies random files between changes by hand, borrowing and offboardings, and compares real access with a model.

use std::collections::{BTreeMap, BTreeSet};

use keyward_model::{Entropy as _, SeededEntropy, Timestamp};
use serde_json::{Value, json};

use super::{APPLY, Caller, changes};
use crate::testing::on_a_node;

const SEEDS: u64 = 5;
/// The whole run is shorter than the hour of a machine's token.
const STEPS: usize = 24;
const STEP_S: i64 = 60;

const PEOPLE: [&str; 3] = ["ann", "ben", "cat"];
const MACHINES: [&str; 3] = ["job", "pod", "web"];
const GROUPS: [&str; 2] = ["red", "tan"];
/// An AppRole from Vault's API, whose policy reads `b/x`.
const UNMANAGED: &str = "terraform";
const SECRETS: [&str; 3] = ["a/x", "a/y", "b/x"];
/// The last is the one that people borrow. Nobody allows it by hand, which would replace the borrowed entry.
const PATHS: [&str; 5] = ["a/", "b/", "a/x", "b/x", "a/y"];
const LEVELS: [&str; 3] = ["read", "write", "names"];
const NO_END: i64 = i64::MAX;

type Name = &'static str;

struct Random(SeededEntropy);

#[derive(Default)]
struct Rights {
    /// The ends in seconds, by holder, level and path.
    entries: BTreeMap<(Name, &'static str, &'static str), i64>,
    /// Groups and their members.
    memberships: BTreeSet<(Name, Name)>,
}

struct Member {
    caller: Caller,
    /// The name on the server.
    name: String,
    is_disabled: bool,
    is_blocked: bool,
    is_removed: bool,
    borrowed_until: i64,
}

struct World {
    root: Caller,
    olga: Caller,
    random: Random,
    rights: Rights,
    /// By their names in the files.
    members: BTreeMap<Name, Member>,
}

impl Random {
    fn below(&self, count: usize) -> usize {
        let mut bytes = [0; 2];
        self.0.fill(&mut bytes);
        usize::from(u16::from_le_bytes(bytes)) % count
    }

    fn pick<T: Copy>(&self, items: &[T]) -> T {
        items[self.below(items.len())]
    }

    fn some(&self, names: &[Name], percent: usize) -> Vec<Name> {
        names.iter().copied().filter(|_| self.below(100) < percent).collect()
    }
}

impl Member {
    fn new(name: &str, caller: Caller) -> Self {
        Self {
            caller,
            name: name.to_owned(),
            is_disabled: false,
            is_blocked: false,
            is_removed: false,
            borrowed_until: 0,
        }
    }

    const fn is_active(&self) -> bool {
        !(self.is_disabled || self.is_blocked || self.is_removed)
    }
}

impl World {
    async fn new(root: Caller, seed: u64) -> Self {
        for secret in SECRETS {
            root.post(&format!("secret/data/{secret}"), json!({ "data": { "KEY": "value" } })).await;
        }
        root.apply("[people]\nolga = {}\n[roles]\nadmin = [\"olga\"]\n[end]").await;
        let olga = root.person("olga").await;

        let role = format!("auth/approle/role/{UNMANAGED}");
        root.post("sys/auth/approle", json!({ "type": "approle" })).await;
        root.post("sys/policies/acl/b", json!({ "policy": r#"path "secret/data/b/x" { capabilities = ["read"] }"# }))
            .await;
        root.post(&role, json!({ "token_policies": ["b"] })).await;
        let role_id = root.get(&format!("{role}/role-id")).await["role_id"].take();
        let secret_id = root.post(&format!("{role}/secret-id"), json!({})).await["secret_id"].take();
        let caller = root.log_in("auth/approle/login", json!({ "role_id": role_id, "secret_id": secret_id })).await;

        let members = BTreeMap::from([(UNMANAGED, Member::new(UNMANAGED, caller))]);
        Self { root, olga, random: Random(SeededEntropy::new(seed)), rights: Rights::default(), members }
    }

    fn now(&self) -> i64 {
        self.root.worker.app.barrier.now().seconds()
    }

    /// Whether a file gives this name nothing.
    fn is_ended(&self, name: Name) -> bool {
        self.members.get(name).is_some_and(|member| member.is_blocked || member.is_removed || member.name != name)
    }

    async fn log_in(&mut self, name: Name) {
        let caller = if PEOPLE.contains(&name) { self.root.person(name).await } else { self.root.machine(name).await };
        self.members.insert(name, Member::new(name, caller));
    }

    /// Takes one step, and returns its description, or the difference that it has found.
    async fn step(&mut self) -> Result<String, String> {
        let name = self.random.pick(&[PEOPLE, MACHINES].concat());
        let action = self.random.below(12);
        match self.members.get(name) {
            Some(member) if action >= 5 && member.is_active() => Ok(Box::pin(self.change_by_hand(name, action)).await),
            Some(member) if action >= 8 && member.is_removed && member.name == name => Ok(self.restore(name).await),
            _ => Box::pin(self.apply_a_file()).await,
        }
    }

    async fn apply_a_file(&mut self) -> Result<String, String> {
        let listed = self.random.some(&[PEOPLE, MACHINES].concat(), 80);
        let (file, wanted) = self.random_file(&listed);
        let (status, response) = self.root.send("POST", APPLY, json!({ "file": file, "force": true })).await;
        if status != 200 {
            return Err(format!("this file is refused: {response}\n{file}"));
        }

        let mut rights = Rights::default();
        for (key, end) in wanted.entries {
            let limit = if self.is_ended(key.0) { self.rights.entries.get(&key).copied().unwrap_or(0) } else { NO_END };
            rights.entries.insert(key, end.min(limit));
        }
        let is_kept = |pair: &(Name, Name)| !self.is_ended(pair.1) || self.rights.memberships.contains(pair);
        rights.memberships = wanted.memberships.into_iter().filter(is_kept).collect();
        self.rights = rights;

        for name in [PEOPLE, MACHINES].concat() {
            let is_listed = listed.contains(&name);
            let is_ended = self.is_ended(name);
            if let Some(member) = self.members.get_mut(name) {
                member.is_disabled = !is_listed || (is_ended && member.is_disabled);
            } else if is_listed {
                self.log_in(name).await;
            }
        }

        let again = self.root.plan(&file).await;
        if !changes(&again).is_empty() {
            return Err(format!("a second run would change {:?}\n{file}", changes(&again)));
        }
        Ok(format!("apply\n{file}"))
    }

    fn random_file(&self, listed: &[Name]) -> (String, Rights) {
        let table = |names: [Name; 3]| -> String {
            names.iter().filter(|name| listed.contains(name)).map(|name| format!("{name} = {{}}\n")).collect()
        };
        let mut text = format!("[people]\nolga = {{}}\n{}[machines]\n{}", table(PEOPLE), table(MACHINES));
        text += "[roles]\nadmin = [\"olga\"]\n[groups]\n";

        let mut rights = Rights::default();
        let members = [listed, &[UNMANAGED]].concat();
        let groups = self.random.some(&GROUPS, 80);
        for &group in &groups {
            let chosen = self.random.some(&members, 35);
            rights.memberships.extend(chosen.iter().map(|member| (group, *member)));
            text += &format!("{group} = {chosen:?}\n");
        }

        text += "[access]\n";
        for holder in members.into_iter().chain(groups) {
            let mut entries = Vec::new();
            for path in self.random.some(&PATHS, 20) {
                let level = self.random.pick(&LEVELS);
                let end = self.random.pick(&[NO_END, NO_END, self.now() + 150, self.now() - 30]);
                rights.entries.insert((holder, level, path), end);
                let until = if end == NO_END { String::new() } else { format!(", until = {}", time(end)) };
                entries.push(format!("{{ {level} = \"secret/{path}\"{until} }}"));
            }
            text += &format!("{holder} = [{}]\n", entries.join(", "));
        }
        (text + "[end]\n", rights)
    }

    async fn change_by_hand(&mut self, name: Name, action: usize) -> String {
        let now = self.now();
        let is_person = PEOPLE.contains(&name);
        let member = self.members.get_mut(name).unwrap();
        let route = format!("{}/{}", folder(name), member.name);
        match action {
            5 => {
                let group = self.random.pick(&GROUPS);
                self.root.post(&route, json!({ "join": [group] })).await;
                self.rights.memberships.insert((group, name));
                format!("{name} joins {group}")
            }
            6 => {
                self.root.post("sys/incidents", json!({ "principal": member.name, "offboard": is_person })).await;
                member.is_blocked = true;
                format!("block {name}")
            }
            7 => {
                self.root.call("DELETE", &route, Value::Null).await;
                member.is_removed = true;
                format!("remove {name}")
            }
            8 => {
                member.name.push('2');
                self.root.post(&format!("{route}/rename"), json!({ "name": member.name })).await;
                format!("rename {name}")
            }
            9 | 10 if is_person => {
                let terms = json!({ "level": "read", "path": "secret/a/y", "until": "630s" });
                let request = member.caller.post("sys/access/borrow", terms).await;
                self.olga.approve(&format!("sys/approvals/{}", request["id"].as_str().unwrap())).await;
                member.borrowed_until = now + 630;

                let entries = self.root.get(&format!("sys/access/entries?who={}", member.name)).await;
                assert!(entries["entries"].as_array().unwrap().iter().any(|it| it["borrowed"] == true), "{entries}");
                format!("{name} borrows a/y")
            }
            _ => {
                let level = self.random.pick(&LEVELS);
                let path = self.random.pick(&PATHS[..4]);
                let end = self.random.pick(&[NO_END, now + 270]);
                let until = if end == NO_END { "never".to_owned() } else { time(end) };
                let entry =
                    json!({ "who": member.name, "level": level, "path": format!("secret/{path}"), "until": until });
                self.root.post("sys/access/allow", entry).await;
                self.rights.entries.insert((name, level, path), end);
                format!("allow {name} {level} {path} until {until}")
            }
        }
    }

    /// Adds a removed name again by hand. The newcomer inherits nothing.
    async fn restore(&mut self, name: Name) -> String {
        let mut member = json!({ "name": name });
        if !PEOPLE.contains(&name) {
            member["address"] = "unused".into();
        }
        self.root.post(folder(name), member).await;
        Box::pin(self.log_in(name)).await;

        self.rights.entries.retain(|(holder, ..), _| *holder != name);
        self.rights.memberships.retain(|(_, member)| *member != name);
        format!("add {name} again")
    }

    fn allows(&self, name: Name, secret: &str, levels: &[&str]) -> bool {
        self.rights.entries.iter().any(|(&(holder, level, path), end)| {
            (holder == name || self.rights.memberships.contains(&(holder, name)))
                && levels.contains(&level)
                && secret.starts_with(path)
                && *end > self.now()
        })
    }

    /// The differences between the server and the model, and those between the server and its own export.
    async fn differences(&self) -> Vec<String> {
        let mut found = Vec::new();
        for (&name, member) in &self.members {
            for secret in SECRETS {
                let is_left_alone =
                    (name == UNMANAGED && secret == "b/x") || (secret == "a/y" && member.borrowed_until > self.now());
                let expected = member.is_active() && (is_left_alone || self.allows(name, secret, &["read", "write"]));
                if member.caller.reads(secret).await != expected {
                    found.push(format!("that {name} reads {secret} should be {expected}"));
                }
            }

            let fresh = json!({ "data": { "KEY": format!("{name}-{}", self.now()) } });
            let written = member.caller.send("POST", "secret/data/b/x", fresh).await;
            let expected = member.is_active() && self.allows(name, "b/x", &["write"]);
            if (written.0 == 200) != expected {
                found.push(format!("that {name} writes b/x should be {expected}"));
            }
        }

        let plan = self.root.plan(&self.root.export().await).await;
        found.extend(changes(&plan).iter().map(|change| format!("the export would {change}")));
        found.extend(
            plan["refusals"].as_array().unwrap().iter().map(|reason| format!("the export is refused: {reason}")),
        );
        found
    }
}

fn folder(name: Name) -> &'static str {
    if PEOPLE.contains(&name) { "sys/people" } else { "sys/machines" }
}

fn time(seconds: i64) -> String {
    Timestamp(0).plus_seconds(seconds).rfc3339_seconds()
}

#[test]
fn real_access_is_the_file_and_what_it_leaves_alone() {
    for seed in 0..SEEDS {
        on_a_node(async |worker, clock| {
            let mut world = Box::pin(World::new(Caller::root(worker), seed)).await;
            for step in 0..STEPS {
                clock.advance(STEP_S);
                // A request that fails in a helper panics there, and this line then says where.
                eprintln!("seed {seed}, step {step}");
                let taken = Box::pin(world.step()).await;
                let taken = taken.unwrap_or_else(|difference| panic!("seed {seed}, step {step}: {difference}"));

                let differences = Box::pin(world.differences()).await;
                assert!(differences.is_empty(), "seed {seed}, step {step}, after {taken}\n{differences:#?}");
            }
        });
    }
}
