//! Turns a batch of changes into the events that one watcher gets.
//!
//! A watcher is the client of one event stream. It gets a secret's URI only if its rights let it know that secret. A
//! change of its own rights becomes `rights_changed`, for one secret or for all, so that it stops trusting what it has
//! cached. Messages carry positions in the log, from which the client resumes after a reconnection.

use keyward_core::authorization::secret::Authorizer;
use keyward_core::error::Refusal;
use keyward_core::pipeline::grants::rows::{holder, is_holder};
use keyward_core::runtime::events::LogPosition;
use keyward_core::runtime::events::change::{BufferedChange, ChangeEvent, Kind, Pruned};
use keyward_core::runtime::events::rights::RightsChange;
use keyward_model::Timestamp;
use keyward_policy::Operation;
use keyward_secrets::store::{ChangeFilter, Disclosure, KnownSecret};

use super::rights::Snapshot;

/// The ACL path for events. `read` allows events for all secrets, including those the caller may not see; `deny`
/// forbids watching.
pub(super) const PATH: &str = "events";

/// Parameters of a watch request.
#[derive(Debug)]
pub(super) struct WatchParams {
    /// Matches this exact URI, or this prefix if it ends with a slash.
    pub(super) uri: Option<String>,
    /// The event kinds to report; empty means all.
    pub(super) kinds: Vec<Kind>,
}

/// A message to the client.
#[derive(Debug)]
pub(super) enum Message<'a> {
    /// The current position, with no change to report.
    At(LogPosition),
    /// A change, with the secret's URI if the caller may see it.
    Change(LogPosition, &'a ChangeEvent, Option<&'a str>),
    /// A change of the rules that takes nothing from the caller.
    Revalidate(LogPosition, &'a ChangeEvent),
    /// Changes may have been missed, so the client's cache may be stale.
    Resync(LogPosition),
}

/// The next chunk of a stream.
///
/// A client may lose the connection within a chunk. So if a change has several events, only the last has its position,
/// and the others have the one before.
#[derive(Clone)]
pub(super) struct Chunk<'a> {
    params: &'a WatchParams,
    /// The encoded messages.
    pub(super) text: Vec<u8>,
    /// A client reacts to these two by reading a state that includes the whole batch, so each is sent once.
    has_resync: bool,
    has_rights_changed: bool,
    /// The latest rules in this chunk take nothing from the caller.
    keeps_rights: bool,
}

impl WatchParams {
    fn wants(&self, kind: Kind) -> bool {
        self.kinds.is_empty() || self.kinds.contains(&kind)
    }

    fn covers(&self, uri: &str) -> bool {
        match &self.uri {
            None => true,
            Some(wanted) if wanted.ends_with('/') => uri.starts_with(wanted.as_str()),
            Some(wanted) => uri.split(['#', '?']).next() == Some(wanted.as_str()),
        }
    }
}

impl<'a> Chunk<'a> {
    pub(super) fn new(params: &'a WatchParams) -> Self {
        Self { params, text: Vec::new(), has_resync: false, has_rights_changed: false, keeps_rights: false }
    }

    /// Adds the current position.
    pub(super) fn heartbeat(&mut self, position: LogPosition) {
        super::write(&Message::At(position), &mut self.text);
    }

    pub(super) fn resync(&mut self, position: LogPosition) {
        if !std::mem::replace(&mut self.has_resync, true) {
            super::write(&Message::Resync(position), &mut self.text);
        }
    }

    /// Adds `rights_changed` for all secrets.
    pub(super) fn rights_changed(&mut self, position: LogPosition, time: Timestamp) {
        if !std::mem::replace(&mut self.has_rights_changed, true) {
            self.add(position, &ChangeEvent::new(Kind::RightsChanged, time.rfc3339_millis()), None);
        }
    }

    pub(super) fn token_revoked(&mut self, position: LogPosition, time: Timestamp) {
        self.add(position, &ChangeEvent::new(Kind::TokenRevoked, time.rfc3339_millis()), None);
    }

    fn add(&mut self, position: LogPosition, event: &ChangeEvent, uri: Option<&str>) {
        if self.params.wants(event.kind) && uri.is_none_or(|uri| self.params.covers(uri)) {
            super::write(&Message::Change(position, event, uri), &mut self.text);
        }
    }

    /// Adds the events for the changes of rights in one entry. `earlier` is as for [`Snapshot::is_affected_by`].
    pub(super) fn add_rights(
        &mut self,
        filter: &ChangeFilter<'_>,
        change: &BufferedChange,
        now: &Snapshot<'_>,
        earlier: Option<&Snapshot<'_>>,
    ) -> Result<(), Refusal> {
        if self.has_rights_changed || !self.params.wants(Kind::RightsChanged) {
            return Ok(());
        }

        let mut uris = Vec::new();
        let mut concerns_all = false;
        for row in &change.rights {
            let RightsChange::Secret(marker) = row else {
                concerns_all = concerns_all || now.is_affected_by(row, earlier);
                continue;
            };
            match filter.changed_attributes(marker)? {
                Disclosure::Named(secret) | Disclosure::Pinned(secret) => uris.push(uri(&secret)),
                Disclosure::Lost(secret) if earlier.is_some() => uris.push(uri(&secret)),
                // The token may have got its policies only after the change, and so never could read the secret.
                Disclosure::Lost(_) | Disclosure::Unknown => concerns_all = true,
                Disclosure::Hidden => {}
            }
        }

        if concerns_all {
            self.rights_changed(change.position, change.time);
            return Ok(());
        }

        if change.rights.contains(&RightsChange::Rules) {
            self.keeps_rights = true;
            let position = if uris.is_empty() { change.position } else { change.position.previous() };
            let event = ChangeEvent::new(Kind::RightsChanged, change.time.rfc3339_millis());
            super::write(&Message::Revalidate(position, &event), &mut self.text);
        }

        for (count, uri) in (1..).zip(&uris) {
            let position = if count == uris.len() { change.position } else { change.position.previous() };
            self.add(
                position,
                &ChangeEvent::new(Kind::RightsChanged, change.time.rfc3339_millis()),
                Some(uri.as_str()),
            );
        }

        Ok(())
    }

    /// Adds the events for the change of an audit record, as far as the caller may learn of it.
    pub(super) fn add_change(
        &mut self,
        authorizer: Authorizer<'_>,
        filter: &ChangeFilter<'_>,
        change: &BufferedChange,
    ) -> Result<(), Refusal> {
        let Some(event) = change.event() else { return Ok(()) };
        let position = change.position;
        let session = authorizer.session();
        let may_prune = event.kind == Kind::VersionCreated && self.params.wants(Kind::VersionDestroyed);
        match (event.kind, event.grant) {
            (kind, _) if !self.params.wants(kind) && !may_prune => {}
            (Kind::PolicyActivated, _) if self.keeps_rights && !self.has_rights_changed => {
                super::write(&Message::Revalidate(position, event), &mut self.text);
            }
            (Kind::PolicyActivated, _) => self.add(position, event, None),
            (Kind::LeaseRevoked, _) => {
                if self.params.uri.is_none() && change.is_lease_of(holder(session).group()) {
                    self.add(position, event, None);
                }
            }
            (_, Some(id)) => {
                let grant = authorizer.worker().grant_by_id(id)?;
                if let Some(own) = grant.filter(|found| is_holder(session, &found.grant.holder)) {
                    self.add(position, event, Some(own.grant.uri.as_str()));
                }
            }
            _ => self.add_secret(filter, change, event)?,
        }

        Ok(())
    }

    fn add_secret(
        &mut self,
        filter: &ChangeFilter<'_>,
        change: &BufferedChange,
        event: &ChangeEvent,
    ) -> Result<(), Refusal> {
        let position = change.position;
        let disclosure = filter.secret(change, event.reference.as_deref().unwrap_or_default())?;
        if let Disclosure::Pinned(secret) = &disclosure
            && let Some(withdrawn) = withdrawal(event, secret)
            && withdrawn.version.map_or(Ok(true), |number| filter.may_read_version(secret, number))?
        {
            self.add(position, &withdrawn, Some(uri(secret).as_str()));
            return Ok(());
        }

        let Disclosure::Named(secret) = disclosure else {
            let is_sent = self.params.uri.is_none() && filter.rights().allows(Operation::Read, PATH);
            if matches!(disclosure, Disclosure::Unknown) {
                self.resync(if is_sent { position.previous() } else { position });
            }
            if is_sent {
                self.add(position, event, None);
            }
            return Ok(());
        };

        let uri = uri(&secret);

        // A new version can push out the oldest one, which has no event of its own.
        if event.kind == Kind::VersionCreated
            && let Some(destroyed) = withdrawal(event, &secret)
        {
            let is_last = !self.params.wants(event.kind);
            self.add(if is_last { position } else { position.previous() }, &destroyed, Some(uri.as_str()));
        }

        self.add(position, event, Some(uri.as_str()));
        Ok(())
    }
}

/// The part of a change that makes versions unreadable, without its cause.
fn withdrawal(event: &ChangeEvent, secret: &KnownSecret) -> Option<ChangeEvent> {
    let (kind, version) = match event.kind {
        Kind::VersionCreated => match secret.pruned? {
            Pruned::Version(number) => (Kind::VersionDestroyed, Some(number)),
            Pruned::Unknown => (Kind::VersionDestroyed, None),
        },
        Kind::VersionDisabled | Kind::SecretDeleted | Kind::VersionDestroyed | Kind::SecretDestroyed => {
            (event.kind, event.version)
        }
        _ => return None,
    };
    Some(ChangeEvent { reference: event.reference.clone(), version, ..ChangeEvent::new(kind, event.time.clone()) })
}

fn uri(secret: &KnownSecret) -> String {
    secret.mount.reference_uri(&secret.path)
}
