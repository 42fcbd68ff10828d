//! Things go to the server in batches.

use std::cell::Cell;

use keyward_api::import::{Batch, BatchResult, Begin, Done, Hidden, Item, Known, Names, NamesAsked, Outcome, content};
use keyward_model::Id;
use keyward_sdk::{Client, Error as ClientError, Response};
use keyward_snapshot::Snapshot;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::item::{ImportItem, State};
use crate::error::Error;

/// Things of one request. WHY so few: other requests of the server's thread wait while it is parsed.
const BATCH_THINGS_MAX: usize = 32;
/// Bytes of values in one request, unless one value has more.
const BATCH_BYTES_MAX: usize = 256 << 10;

/// See the module.
pub(super) struct Sender<'a> {
    /// `None` while the server is not initialised: everything is new to it.
    client: Option<Client>,
    /// `sys/import/<source>`.
    path: String,
    /// The paths of `-replace`, each with whether it has named anything.
    replace: Vec<(&'a str, Cell<bool>)>,
    /// Whether the server only says what would happen.
    pub(super) dry_run: bool,
}

/// Where things stand.
#[derive(Clone, Default)]
pub(super) struct Scope {
    /// The UUID of their mount there; `None` for fixed places.
    pub(super) uuid: Option<String>,
    /// The path of that mount here, or nothing.
    pub(super) path: String,
    /// Its engine.
    pub(super) engine: Option<String>,
    /// The mount, as long as it is only planned.
    pub(super) planned: Option<content::Mount>,
}

/// Things that wait to be sent together.
#[derive(Default)]
pub(super) struct Queue {
    things: Vec<ImportItem>,
    bytes: usize,
}

impl Scope {
    /// What people know a thing by.
    pub(super) fn shown(&self, thing: &ImportItem) -> String {
        thing.label.clone().unwrap_or_else(|| format!("{}{}", self.path, thing.name))
    }
}

impl Queue {
    /// Adds a thing. Gives those before it if there is no room for it beside them.
    pub(super) fn push(&mut self, thing: ImportItem) -> Vec<ImportItem> {
        let bytes = match &thing.state {
            State::Comes { content, values, .. } => size(values) + content.as_str().map_or(0, str::len),
            _ => 0,
        };
        let is_full = self.things.len() == BATCH_THINGS_MAX || self.bytes + bytes > BATCH_BYTES_MAX;
        let due = if is_full { self.take() } else { Vec::new() };
        self.things.push(thing);
        self.bytes += bytes;
        due
    }

    /// All that wait.
    pub(super) fn take(&mut self) -> Vec<ImportItem> {
        std::mem::take(self).things
    }
}

impl<'a> Sender<'a> {
    /// # Errors
    /// The snapshot does not say of which cluster it is.
    pub(super) fn new(client: Option<Client>, snapshot: &Snapshot, replace: &'a [String]) -> Result<Self, Error> {
        let system = snapshot.mounts().iter().filter(|mount| mount.kind == "system").map(|mount| &mount.uuid);
        let source = [&snapshot.about().cluster_id].into_iter().chain(system).find_map(|id| Id::from_uuid(id));
        let source = source.ok_or(Error::Snapshot("the snapshot has no id of its cluster".into()))?;
        let replace = replace.iter().map(|path| (path.trim_start_matches('/'), Cell::new(false))).collect();
        Ok(Self { client, path: format!("sys/import/{}", source.to_uuid()), replace, dry_run: true })
    }

    /// The server is initialised by now.
    pub(super) fn connect(&mut self, client: Client) {
        self.client = Some(client);
    }

    /// What the server knows of this source.
    ///
    /// # Errors
    /// Refused, or it is no Keyward that can take a snapshot.
    pub(super) fn known(&self) -> Result<Known, Error> {
        let Some(client) = &self.client else { return Ok(Known::default()) };
        let address = &client.target().address.value;
        let unknown =
            || Error::Blocked(format!("{address} cannot take a snapshot of Vault\nis it a Keyward of this release?"));
        match client.get(&self.path, &[]) {
            Ok(Some(response)) => data(&response),
            Ok(None) => Err(unknown()),
            Err(ClientError::Refused(refusal)) if refusal.status == 404 => Err(unknown()),
            Err(ClientError::Refused(refusal)) if refusal.status == 403 => Err(Error::Blocked(format!(
                "{address} refuses: the token is missing, has ended, or may not open snapshots; nothing was changed\n\
                 log in with `keyward login`; the token needs: path \"sys/import/*\" {{ capabilities = [\"read\", \"update\", \"sudo\"] }}\n\
                 if an earlier run initialised this server, its output has the root token"
            ))),
            Err(error) => Err(error.into()),
        }
    }

    /// After the first pass.
    ///
    /// # Errors
    /// A path of `-replace` has named nothing.
    pub(super) fn check_replace(&self) -> Result<(), Error> {
        let Some((path, _)) = self.replace.iter().find(|(_, named)| !named.get()) else { return Ok(()) };
        Err(Error::Invalid(format!(
            "-replace: nothing is called `{path}`; give a path as the list shows it, that of a secret without `data/`"
        )))
    }

    /// From here on things change.
    ///
    /// # Errors
    /// Refused.
    pub(super) fn begin(&mut self, begin: &Begin) -> Result<(), Error> {
        self.dry_run = false;
        self.post("", begin).map(drop)
    }

    /// The names of what came earlier, with the path and engine of their mount.
    ///
    /// # Errors
    /// Refused.
    pub(super) fn names(&self, uuid: Option<&str>) -> Result<Names, Error> {
        let mut all = Names::default();
        while self.client.is_some() {
            let asked = NamesAsked { mount: uuid.map(str::to_owned), after: all.next.take() };
            let mut page: Names = data(&self.post("/names", &asked)?)?;
            all.names.append(&mut page.names);
            all = Names { names: all.names, ..page };
            if all.next.is_none() {
                break;
            }
        }
        Ok(all)
    }

    /// Whether the server has a policy of this name that did not come from this source. Its `default` counts once it is changed.
    ///
    /// # Errors
    /// Refused.
    pub(super) fn has_own_policy(&self, name: &str) -> Result<bool, Error> {
        let content = json!(content::Policy::default());
        let name = format!("sys/policies/acl/{name}");
        let probe = Item { name, content: Some(&content), values: Vec::new(), more: false, overwrite: false };
        debug_assert!(self.dry_run);
        Ok(self.batch(&Scope::default(), vec![probe])?.iter().any(|done| done.outcome == Outcome::Taken))
    }

    /// What became of each of the things, which come or are gone. A secret that is too large for one request is the only one.
    ///
    /// # Errors
    /// Refused as a whole.
    pub(super) fn send(&self, scope: &Scope, things: &[ImportItem]) -> Result<Vec<Done>, Error> {
        if let [thing @ ImportItem { state: State::Comes { values, .. }, .. }] = things
            && !self.dry_run
            && size(values) > BATCH_BYTES_MAX
        {
            return self.send_in_pieces(scope, thing, values).map(|done| vec![done]);
        }
        let item = |thing| match thing {
            &ImportItem { state: State::Comes { ref values, .. }, .. } if !self.dry_run => {
                self.item(scope, thing, values)
            }
            _ => self.item(scope, thing, &[]),
        };
        self.batch(scope, things.iter().map(item).collect())
    }

    fn send_in_pieces(&self, scope: &Scope, thing: &ImportItem, mut values: &[(u64, Hidden)]) -> Result<Done, Error> {
        let mut first: Option<Done> = None;
        loop {
            let count = 1 + (2..=values.len()).take_while(|count| size(&values[..*count]) <= BATCH_BYTES_MAX).count();
            let (piece, rest) = values.split_at(count);
            let done =
                self.batch(scope, vec![Item { more: !rest.is_empty(), ..self.item(scope, thing, piece) }])?.remove(0);
            if !matches!(done.outcome, Outcome::New | Outcome::Updated) {
                return Ok(done);
            }
            if rest.is_empty() {
                return Ok(first.unwrap_or(done));
            }
            (first, values) = (first.or(Some(done)), rest);
        }
    }

    fn item<'t>(&self, scope: &Scope, thing: &'t ImportItem, values: &[(u64, Hidden)]) -> Item<&'t Value> {
        let shown = scope.shown(thing);
        let is_meant = |path: &str| shown == path || (path.ends_with('/') && shown.starts_with(path));
        let content = if let State::Comes { content, .. } = &thing.state { Some(content) } else { None };
        let mut overwrite = false;
        for (_, named) in self.replace.iter().filter(|(path, _)| is_meant(path)) {
            named.set(true);
            overwrite = true;
        }
        Item { name: thing.name.clone(), content, values: values.to_vec(), more: false, overwrite }
    }

    /// A batch that is too much for the server's limits is sent in halves.
    fn batch(&self, scope: &Scope, items: Vec<Item<&Value>>) -> Result<Vec<Done>, Error> {
        let count = items.len();
        let all = |outcome, note: Option<String>| Ok(vec![Done::new(outcome, note); count]);
        if self.client.is_none() || count == 0 {
            return all(Outcome::New, None);
        }
        let planned = scope.planned.clone().filter(|_| self.dry_run);
        let mut batch = Batch { mount: scope.uuid.clone(), planned, dry_run: self.dry_run, items };
        match self.post("/items", &batch) {
            Ok(response) => response
                .data::<BatchResult>()
                .map(|result| result.items)
                .filter(|done| done.len() == count)
                .ok_or(ClientError::Unexpected("the results do not match the items".into()).into()),
            Err(Error::Client(ClientError::Refused(refusal))) if refusal.status == 404 && scope.uuid.is_some() => {
                all(Outcome::Refused, Some(format!("{} is not here", scope.path)))
            }
            Err(Error::Client(ClientError::Refused(refusal)))
                if refusal.status == 413 || refusal.errors.iter().any(|error| error.contains("high complexity")) =>
            {
                if count == 1 {
                    return all(Outcome::Refused, Some("it is larger than the server's limits allow".into()));
                }
                let second = batch.items.split_off(count / 2);
                Ok([self.batch(scope, batch.items)?, self.batch(scope, second)?].concat())
            }
            Err(error) => Err(error),
        }
    }

    fn post(&self, below: &str, body: &impl Serialize) -> Result<Response, Error> {
        let client = self.client.as_ref().ok_or(Error::Blocked("the server is not initialised".into()))?;
        Ok(client.post(&format!("{}{below}", self.path), body)?)
    }
}

fn size(values: &[(u64, Hidden)]) -> usize {
    values.iter().map(|(_, value)| value.expose().len()).sum()
}

fn data<T: DeserializeOwned>(response: &Response) -> Result<T, Error> {
    Ok(response.data().ok_or_else(|| ClientError::Unexpected("it is not that of an import".into()))?)
}
