//! One seed's random changes, each compared with the model.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use keyward_api::kv::UNCHANGED_WARNING;
use keyward_api::outcome::{Accepted, HarmKind, Outcome};
use serde_json::json;

use super::doors::{Door, post, uri};
use super::model::{
    Access, Action, CREDENTIALS, GENERATED, Harms, Name, Prediction, REFERENCE, REFERRER, SETTINGS, Secret, Values,
    predict,
};
use super::{MARK, READERS, Team, TestResponse, findings, harms};

const NAMES: [Name; 5] = [CREDENTIALS[0], CREDENTIALS[1], SETTINGS[0], SETTINGS[1], REFERRER];
/// Every whole value has it, so that none is empty.
const CONSTANT: Name = "APP_NAME";
/// The mount and the stage of each secret. `legacy` is in another store.
const PLACES: [(&str, &str); 3] = [("secret", "dev"), ("secret", "prod"), ("legacy", "prod")];
/// The kinds of actions that [`Run::action`] makes.
const ACTIONS: usize = 18;

/// A difference between the server and the model.
type Checked<T = ()> = Result<T, String>;

pub(super) struct Run<'a> {
    team: &'a Team,
    seed: usize,
    random: u64,
    /// The number of secrets that it has created.
    created: usize,
    /// The kinds of harm that the model has predicted.
    pub(super) kinds: BTreeSet<HarmKind>,
}

/// One change by one caller.
struct Step<'a> {
    access: Access,
    action: &'a Action,
    expected: Prediction,
}

impl<'a> Run<'a> {
    pub(super) fn new(team: &'a Team, seed: usize) -> Self {
        Self { team, seed, random: seed as u64, created: 0, kinds: BTreeSet::new() }
    }

    /// Returns the differences. After each it goes on with a new secret.
    pub(super) fn steps(&mut self, count: usize) -> Vec<String> {
        let mut secrets = PLACES.map(|place| self.create(place));
        let mut differences = Vec::new();
        for number in 0..count {
            let at = self.below(secrets.len());
            let source = secrets[(at + 1 + self.below(2)) % secrets.len()].clone();
            let secret = &mut secrets[at];
            self.let_programs_read(secret);

            let (access, action) = self.action((number + 5 * self.seed) % ACTIONS, secret, source);
            let before = secret.clone();
            let stays = self.step(access, secret, &action).unwrap_or_else(|difference| {
                let seed = self.seed;
                differences.push(format!(
                    "seed {seed}, step {number}: {difference}\n  {access:?}: {action:?}\n  on {before:?}"
                ));
                false
            });
            if !stays {
                *secret = self.create(PLACES[at]);
            }
        }
        differences
    }

    pub(super) fn below(&mut self, bound: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) as usize % bound
    }

    pub(super) fn pick<T: Copy>(&mut self, among: &[T]) -> T {
        among[self.below(among.len())]
    }

    /// A new secret with most variables, which no program has read.
    pub(super) fn create(&mut self, (mount, stage): (&'static str, &str)) -> Secret {
        self.created += 1;
        let path = format!("{stage}/app{}x{}", self.seed, self.created);
        let mut values = self.values(4);
        values.extend([(SETTINGS[0], "local".to_owned()), (REFERRER, REFERENCE.to_owned())]);

        let written =
            self.team.send(Access::Admin, &post(&format!("/v1/{mount}/data/{path}"), json!({ "data": values })));
        assert_eq!(written.status, 200, "{}", written.body);
        let mut secret = Secret {
            place: (mount, path),
            id: None,
            version: 1,
            values,
            others: Vec::new(),
            read_whole: BTreeSet::new(),
            read_singly: BTreeSet::new(),
        };
        if mount == "secret" {
            secret.id = self.team.read(&secret).body["secretId"].as_str().map(str::to_owned);
        }
        secret
    }

    /// A change that needs no right to read, and leaves the secret in place.
    pub(super) fn write(&mut self, kind: usize) -> Action {
        let name = self.pick(&NAMES);
        match kind {
            0 => Action::Put { values: self.values(3), is_stated: false },
            1 => Action::Set(name, self.value(name)),
            2 => Action::Unset(name),
            _ => Action::Import(self.values(1)),
        }
    }

    /// There are few values, so that many writes change nothing and many guesses are right.
    fn value(&mut self, name: Name) -> String {
        match self.below(4) {
            0 => String::new(),
            number if CREDENTIALS.contains(&name) => format!("{MARK}{number}"),
            _ if name == REFERRER => REFERENCE.to_owned(),
            number => ["local", "debug"][number % 2].to_owned(),
        }
    }

    /// Each variable is among them in `fifths` of five cases.
    fn values(&mut self, fifths: usize) -> Values {
        let mut values = Values::from([(CONSTANT, "production".to_owned())]);
        for name in NAMES {
            if self.below(5) < fifths {
                values.insert(name, self.value(name));
            }
        }
        values
    }

    fn action(&mut self, kind: usize, secret: &Secret, source: Secret) -> (Access, Action) {
        let reader = self.pick(&[Access::Admin, Access::Write]);
        let blind = self.pick(&[Access::WriteAndNames, Access::WriteOnly]);
        let anybody = self.pick(&[reader, reader, reader, blind, blind, blind, Access::ReadOnly]);
        let is_stated = self.below(2) == 0;

        let renames = [CREDENTIALS, SETTINGS].into_iter().flat_map(|[one, other]| [(one, other), (other, one)]);
        let has = |name: &Name| secret.values.contains_key(name);
        let renames: Vec<_> = renames.filter(|(from, to)| has(from) && !has(to)).collect();
        let present = self.pick(&secret.values.keys().copied().collect::<Vec<_>>());
        let offered = self.pick(&source.values.keys().copied().collect::<Vec<_>>());

        match kind {
            0..4 => (anybody, self.write(kind)),
            4 => (reader, Action::CopyVariable(offered, source)),
            5 => (anybody, Action::Delete),
            6 => (anybody, Action::Put { values: self.values(3), is_stated: true }),
            7 => (anybody, Action::Generate(self.pick(&CREDENTIALS))),
            8 => (reader, Action::CopyVariables(source)),
            9 if !renames.is_empty() => {
                let (from, to) = self.pick(&renames);
                (reader, Action::Rename(from, to))
            }
            10 if is_stated => (anybody, Action::DestroyCurrent),
            10 => (anybody, Action::Remove),
            11 => (reader, Action::ImportExactly(self.values(3))),
            12 => (reader, Action::CopySecret { source, is_stated }),
            13 => (reader, self.write(0)),
            14 => (reader, Action::Erase(present)),
            15 => (blind, Action::Set(present, secret.values[present].clone())),
            16 => (reader, Action::Set(present, secret.values[present].clone())),
            _ => (reader, Action::Unset(self.pick(&[SETTINGS[0], CREDENTIALS[0]]))),
        }
    }

    fn let_programs_read(&mut self, secret: &mut Secret) {
        let name = self.pick(&NAMES);
        let (program, target) = match self.below(6) {
            0 => {
                secret.read_whole = secret.values.keys().copied().collect();
                (READERS[0], uri(secret))
            }
            // A read in another store counts for all variables.
            1 if secret.id.is_some() && secret.values.contains_key(name) => {
                secret.read_singly.insert(name);
                (READERS[1], format!("{}#{name}", uri(secret)))
            }
            _ => return,
        };
        let read =
            self.team.server.call(&self.team.readers[program], "POST", "secrets/read", &json!({ "uri": target }));
        assert_eq!(read.status, 200, "{}", read.body);
    }

    /// Returns whether the secret can be used further.
    fn step(&mut self, access: Access, secret: &mut Secret, action: &Action) -> Checked<bool> {
        let step = Step { access, action, expected: predict(access, secret, action) };
        let mut doors = Door::ALL.to_vec();
        doors.retain(|door| door.request(secret, action, &Accepted::NONE).is_some());
        doors.retain(|door| access.reads() || *door != Door::Promotion);

        if access == Access::ReadOnly {
            for door in doors {
                let answer = self.send(&step, door, secret, &Accepted::ALL)?;
                same(door, "the status", &answer.status, &403)?;
            }
            return self.is_as_before(secret).map(|()| true);
        }

        self.kinds.extend(step.expected.harms.iter().map(|(kind, _)| *kind));
        self.dry_run(&step, secret)?;

        // Every door refuses the same harm.
        let mut shown = BTreeMap::new();
        for door in doors.iter().copied().filter(|door| !step.expected.harms.is_empty() && *door != Door::Vault) {
            let answer = self.send(&step, door, secret, &step.accepting([]))?;
            step.check_refusal(door, &answer, &step.expected.harms)?;
            shown.insert(door, findings(&answer.body));
        }

        let door = self.pick(&doors);
        let kinds: BTreeSet<_> = step.expected.harms.iter().map(|(kind, _)| *kind).collect();
        if let Some(first) = kinds.first().filter(|_| kinds.len() > 1 && door != Door::Vault) {
            let answer = self.send(&step, door, secret, &step.accepting([*first]))?;
            let others = step.expected.harms.iter().filter(|(kind, _)| kind != first).cloned().collect();
            step.check_refusal(door, &answer, &others)?;
        }
        if !kinds.is_empty() {
            self.is_as_before(secret)?;
        }

        // The caller accepts the kinds, or just what she was shown.
        let mut force = step.accepting([]);
        match shown.get(&door).filter(|_| self.below(2) == 0) {
            Some(findings) => force.add_shown(findings),
            None => force.add(&Accepted::kinds(kinds)),
        }
        let answer = self.send(&step, door, secret, &force)?;
        same(door, &format!("the success of {}", answer.body), &(answer.status < 300), &true)?;
        if door.is_bulk() {
            step.check_outcome(door, &answer)?;
        }
        self.check_written(&step, door, secret)
    }

    fn send(&self, step: &Step<'_>, door: Door, secret: &mut Secret, force: &Accepted) -> Checked<TestResponse> {
        let mut request = door.request(secret, step.action, force).unwrap();
        let staged = step.action.sent(&secret.values);
        if door == Door::Promotion {
            let path = format!("/v1/secrets/{}/versions", secret.id.as_ref().unwrap());
            let answer = self.team.send(step.access, &post(&path, json!({ "value": staged, "status": "PENDING" })));
            same(door, &format!("the status of the staging, {}", answer.body), &answer.status, &201)?;
            request.body["version"] = answer.body["version"].clone();
        }

        let answer = self.team.send(step.access, &request);
        if door == Door::Promotion && answer.status != 200 {
            secret.others.push(staged);
        }
        step.check_discretion(door, secret, &answer).map(|()| answer)
    }

    /// Also checks that a caller who may not read gets the same answer for a right and a wrong guess.
    fn dry_run(&self, step: &Step<'_>, secret: &Secret) -> Checked {
        let preview = |action: &Action| {
            let mut request = Door::Bulk.request(secret, action, &Accepted::NONE)?;
            request.body["dry_run"] = true.into();
            Some(self.team.send(step.access, &request))
        };
        let Some(answer) = preview(step.action) else { return Ok(()) };
        step.check_outcome("the dry run", &answer)?;
        step.check_discretion("the dry run", secret, &answer)?;

        if let Action::Set(name, value) = step.action
            && !step.access.reads()
            && !value.is_empty()
        {
            let wrong = preview(&Action::Set(name, format!("{MARK}wrong"))).unwrap();
            same("the dry run", "the answer to a wrong guess", &wrong.body, &answer.body)?;
        }
        Ok(())
    }

    fn is_as_before(&self, secret: &Secret) -> Checked {
        let read = self.team.read(secret).body;
        let before = [json!(secret.version), json!(secret.values)];
        same("a refused change", "the state", &[read["version"].clone(), read["data"].clone()], &before)
    }

    fn check_written(&self, step: &Step<'_>, door: Door, secret: &mut Secret) -> Checked<bool> {
        let read = self.team.read(secret);
        let Some(mut values) = step.expected.after.clone() else {
            return same(door, "whether readers miss the secret", &matches!(read.status, 404 | 410), &true)
                .map(|()| false);
        };

        for (name, value) in values.iter_mut().filter(|(_, value)| *value == GENERATED) {
            read.body["data"][*name].as_str().unwrap_or_default().clone_into(value);
            let is_new = !value.is_empty() && secret.values.get(name) != Some(&*value);
            same(door, "whether the generated value is new", &is_new, &true)?;
        }
        same(door, "the values", &read.body["data"], &json!(values))?;

        // Only a caller who may read is spared a version. A dry run has added none.
        let version = read.body["version"].as_u64().unwrap_or_default();
        let is_guess = !step.access.reads() && !matches!(step.action, Action::Unset(_));
        if is_guess || step.access.reads() {
            let adds_one = is_guess || values != secret.values || matches!(door, Door::Vault | Door::Promotion);
            same(door, "whether a version was added", &(version != secret.version), &adds_one)?;
        }

        if version != secret.version {
            secret.others.push(std::mem::replace(&mut secret.values, values));
            secret.version = version;
        }
        Ok(!matches!(step.action, Action::Erase(_)))
    }
}

impl Step<'_> {
    /// A destruction can also look like a slip, which is none of the five kinds.
    fn ignored_kind(&self) -> Option<HarmKind> {
        matches!(self.action, Action::Erase(_) | Action::DestroyCurrent).then_some(HarmKind::Mistake)
    }

    fn accepting<const N: usize>(&self, kinds: [HarmKind; N]) -> Accepted {
        Accepted::kinds(kinds.into_iter().chain(self.ignored_kind()))
    }

    fn check_refusal(&self, door: Door, answer: &TestResponse, expected: &Harms) -> Checked {
        let what = format!("the refusal for {:?}, {}", self.access, answer.body);
        same(door, &what, &(answer.status, &harms(&findings(&answer.body))), &(409, expected))
    }

    fn check_outcome(&self, place: impl Debug + Copy, answer: &TestResponse) -> Checked {
        let result = &answer.body["results"][0];
        same(place, &format!("the status in {}", answer.body), &result["status"], &json!("done"))?;

        let outcome: Option<Outcome> = serde_json::from_value(result["keys"].clone()).unwrap();
        let Outcome { added, changed, removed, set, shared, mut findings, .. } = outcome.unwrap_or_default();
        let lists = Outcome { added, changed, removed, set, shared, ..Outcome::default() };
        findings.retain(|finding| Some(finding.kind) != self.ignored_kind());
        same(place, "the outcome", &(&lists, &harms(&findings)), &(&self.expected.lists, &self.expected.harms))
    }

    /// An answer has no credential, and nothing else that its caller may not know.
    fn check_discretion(&self, place: impl Debug, secret: &Secret, answer: &TestResponse) -> Checked {
        let mut hidden = vec![MARK];
        if self.access != Access::Admin {
            hidden.extend(READERS);
        }
        // A caller who sees the names may be told that there was nothing to remove.
        if !self.access.reads() && (self.action.removes().is_none() || !self.access.sees_names()) {
            hidden.extend(["unchanged", UNCHANGED_WARNING]);
        }
        if !self.access.sees_names() {
            let sent = self.action.sent(&secret.values);
            hidden.extend(
                NAMES.into_iter().filter(|name| !sent.contains_key(name) && Some(*name) != self.action.removes()),
            );
        }

        let text = answer.body.to_string();
        hidden.retain(|word| text.contains(word));
        same(place, &format!("the hidden words in {text}"), &hidden, &Vec::new())
    }
}

fn same<T: PartialEq + Debug>(place: impl Debug, what: &str, got: &T, expected: &T) -> Checked {
    if got == expected {
        Ok(())
    } else {
        Err(format!("at {place:?}, {what}:\n  got      {got:?}\n  expected {expected:?}"))
    }
}
