//! The values that readers got from each variable, and those that the suspect knows.

use std::collections::{BTreeMap, BTreeSet};

/// The writes that a previous value outlasts, unless `max_versions` is set.
const WRITES_OUTLASTED: usize = 50;
/// The latest writes, of which a history has every change.
const WRITES_REMEMBERED: usize = 10;

/// New values by name; `None` removes a variable.
pub(super) type Changes = BTreeMap<String, Option<String>>;

#[derive(Debug)]
pub(super) enum Verb {
    Set(&'static str, String),
    /// Sets a variable unless it exists.
    Add(&'static str, String),
    Generate(&'static str),
    Remove(&'static str),
    /// The old name and the new one.
    Rename(&'static str, &'static str),
    /// The source's path and name, and the name that gets its value.
    Copy(String, &'static str, &'static str),
    Undo(&'static str),
    Read(&'static str),
}

impl Verb {
    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::Set(..) => "set",
            Self::Add(..) => "add",
            Self::Generate(_) => "generate",
            Self::Remove(_) => "remove",
            Self::Rename(..) => "rename",
            Self::Copy(..) => "copy",
            Self::Undo(_) => "undo",
            Self::Read(_) => "read",
        }
    }
}

/// Whether the server must carry out a verb.
#[derive(Clone, Copy)]
pub(super) enum Permission {
    Required,
    /// The value may be erased or retired. A refusal is right, and any other value is wrong.
    Optional,
    Refused,
}

/// One change of a variable.
pub(super) struct Change {
    pub(super) value: Option<String>,
    /// `None` for a rotation.
    pub(super) author: Option<String>,
    /// The number of writes to the secret before this one.
    write: usize,
    /// False for an undo, and for the changes that one has taken back.
    is_standing: bool,
}

#[derive(Default)]
struct Secret {
    variables: BTreeMap<String, Vec<Change>>,
    writes: usize,
    has_limit: bool,
    /// The values that wait for a promotion.
    staged: Vec<BTreeMap<String, String>>,
    /// The names and values that a rotation has ended, and that were not served since.
    retired: BTreeSet<(String, String)>,
}

#[derive(Default)]
pub(super) struct Model {
    secrets: BTreeMap<String, Secret>,
    /// The values that the suspect has typed or seen. Each must count as exposed.
    pub(super) known: BTreeSet<String>,
    /// The values of the variables on which the suspect has acted. No others may count as exposed.
    pub(super) handled: BTreeSet<String>,
    /// The secret and the name of each variable that the suspect has named.
    named: BTreeSet<(String, String)>,
    /// The values that a rotation has ended anywhere.
    pub(super) rotated: BTreeSet<String>,
}

impl Model {
    /// The changes of a variable, with the oldest first.
    pub(super) fn changes(&self, path: &str, name: &str) -> &[Change] {
        self.secrets.get(path).and_then(|secret| secret.variables.get(name)).map_or(&[], Vec::as_slice)
    }

    /// The number of changes that a history must have: the recent ones, or else the one that set the present value.
    pub(super) fn remembered_changes(&self, path: &str, name: &str) -> usize {
        let writes = self.secrets[path].writes;
        let recent = self.changes(path, name).iter().filter(|change| writes - change.write <= WRITES_REMEMBERED);
        recent.count().max(usize::from(self.value(path, name).is_some()))
    }

    fn value(&self, path: &str, name: &str) -> Option<String> {
        self.changes(path, name).last()?.value.clone()
    }

    pub(super) fn values(&self, path: &str) -> BTreeMap<String, String> {
        let names = self.secrets[path].variables.keys();
        names.filter_map(|name| Some((name.clone(), self.value(path, name)?))).collect()
    }

    pub(super) fn has_served(&self, value: &str) -> bool {
        let mut changes = self.secrets.values().flat_map(|secret| secret.variables.values().flatten());
        changes.any(|change| change.value.as_deref() == Some(value))
    }

    /// The effect of a verb; `None` if it has nothing to act on.
    pub(super) fn expect(&self, path: &str, verb: &Verb) -> Option<(Changes, Permission)> {
        let refusal = Some((Changes::new(), Permission::Refused));
        let changes = match verb {
            Verb::Add(name, _) if self.value(path, name).is_some() => return refusal,
            Verb::Set(name, value) | Verb::Add(name, value) => vec![(name, Some(value.clone()))],
            // The value is known only afterwards.
            Verb::Generate(name) => vec![(name, None)],
            Verb::Remove(name) => self.value(path, name).map(|_| vec![(name, None)])?,
            Verb::Read(name) => self.value(path, name).map(|_| Vec::new())?,
            Verb::Rename(old, new) => {
                let value = self.value(path, old)?;
                match self.value(path, new) {
                    None => vec![(old, None), (new, Some(value))],
                    Some(taken) if taken == value => return None,
                    Some(_) => return refusal,
                }
            }
            Verb::Copy(source, from, to) => {
                let value = self.value(source, from)?;
                if self.value(path, to).as_ref() == Some(&value) {
                    return None;
                }
                vec![(to, Some(value))]
            }
            Verb::Undo(name) => return self.undo(path, name).or(refusal),
        };

        Some((changes.into_iter().map(|(name, value)| ((*name).to_owned(), value)).collect(), Permission::Required))
    }

    /// An undo gives back the last other value that readers had, and that no undo has taken back.
    fn undo(&self, path: &str, name: &str) -> Option<(Changes, Permission)> {
        let secret = &self.secrets[path];
        let changes = self.changes(path, name);
        let present = self.value(path, name);
        let index = changes.iter().rposition(|it| it.is_standing && it.value.is_some() && it.value != present)?;
        let value = changes[index].value.clone()?;
        if secret.retired.contains(&(name.to_owned(), value.clone())) {
            return None;
        }

        let writes_since = secret.writes - changes[index + 1].write;
        let may_be_gone = secret.has_limit || writes_since > WRITES_OUTLASTED || self.rotated.contains(&value);
        let permission = if may_be_gone { Permission::Optional } else { Permission::Required };
        Some(([(name.to_owned(), Some(value))].into(), permission))
    }

    /// Notes one write. A variable that keeps its value has no change.
    pub(super) fn serve(&mut self, path: &str, mut changes: Changes, author: Option<&str>) {
        changes.retain(|name, value| self.value(path, name) != *value);

        let secret = self.secrets.entry(path.to_owned()).or_default();
        for (name, value) in changes {
            secret.retired.remove(&(name.clone(), value.clone().unwrap_or_default()));
            let change = Change { value, author: author.map(str::to_owned), write: secret.writes, is_standing: true };
            secret.variables.entry(name).or_default().push(change);
        }
        secret.writes += 1;
    }

    /// Notes that the last change of a variable was an undo.
    pub(super) fn take_back(&mut self, path: &str, name: &str) {
        let changes = self.secrets.get_mut(path).and_then(|secret| secret.variables.get_mut(name)).unwrap();
        let (undo, earlier) = changes.split_last().unwrap();
        let restored = earlier.iter().rposition(|change| change.is_standing && change.value == undo.value).unwrap();
        changes[restored + 1..].iter_mut().for_each(|change| change.is_standing = false);
    }

    /// Notes a write that also removes all other variables.
    pub(super) fn serve_only(&mut self, path: &str, values: BTreeMap<String, String>, author: &str) {
        let mut changes: Changes = self.values(path).into_keys().map(|name| (name, None)).collect();
        changes.extend(values.into_iter().map(|(name, value)| (name, Some(value))));
        self.serve(path, changes, Some(author));
    }

    pub(super) fn stage(&mut self, path: &str, values: BTreeMap<String, String>) {
        let secret = self.secrets.get_mut(path).unwrap();
        secret.staged.push(values);
        secret.writes += 1;
    }

    /// A staged value is still in use, so it exposes its variable too.
    pub(super) fn may_be_exposed(&self, path: &str, name: &str) -> bool {
        let staged = self.secrets[path].staged.iter().filter_map(|values| values.get(name).cloned());
        staged.chain(self.value(path, name)).any(|value| self.known.contains(&value) || self.handled.contains(&value))
    }

    /// Whether a rotation may have ended earlier values of a variable.
    pub(super) fn may_be_retired(&self, path: &str, name: &str) -> bool {
        let mut values = self.changes(path, name).iter().filter_map(|change| change.value.as_ref());
        values.any(|value| self.rotated.contains(value))
    }

    pub(super) fn limit_versions(&mut self, path: &str) {
        self.secrets.get_mut(path).unwrap().has_limit = true;
    }

    pub(super) fn retire(&mut self, path: &str, name: &str, value: &str) {
        self.secrets.get_mut(path).unwrap().retired.insert((name.to_owned(), value.to_owned()));
        self.rotated.insert(value.to_owned());
    }

    /// Notes the present and the new values of the variables that the suspect's verb names, even if it is refused.
    pub(super) fn handle(&mut self, path: &str, verb: &Verb, changes: &Changes) {
        let names = match verb {
            Verb::Rename(old, new) => vec![old, new],
            Verb::Set(name, _) | Verb::Copy(_, _, name) | Verb::Undo(name) | Verb::Read(name) => vec![name],
            Verb::Add(..) | Verb::Generate(_) | Verb::Remove(_) => return,
        };

        self.named.extend(names.iter().map(|name| (path.to_owned(), name.to_string())));
        let present: Vec<_> = names.into_iter().filter_map(|name| self.value(path, name)).collect();
        self.handled.extend(present);
        self.handled.extend(changes.values().flatten().cloned());
    }

    /// A pruned version keeps its values without their names. So a value that moves to a name which the suspect has
    /// used may count as seen there.
    pub(super) fn blur(&mut self, path: &str, verb: &Verb) {
        if let Verb::Rename(_, name) | Verb::Copy(_, _, name) = verb
            && self.secrets[path].has_limit
            && self.named.contains(&(path.to_owned(), name.to_string()))
        {
            self.handled.extend(self.value(path, name));
        }
    }

    /// Notes the value that the suspect has typed or read.
    pub(super) fn learn(&mut self, path: &str, verb: &Verb) {
        let value = match verb {
            Verb::Set(_, value) | Verb::Add(_, value) => Some(value.clone()),
            Verb::Read(name) => self.value(path, name),
            _ => None,
        };
        self.known.extend(value);
    }
}
