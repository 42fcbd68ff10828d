//! `audit search -variable`: chooses the changes of one variable among the records of its secret.

use keyward_api::Hidden;
use keyward_api::audit::ResolveRequest;
use keyward_api::audit::record::Record;
use keyward_api::routes::audit::RESOLVE_AUDIT_NAMES;
use keyward_model::event::EventKind;
use keyward_sdk::Reference;

use crate::command::Session;
use crate::error::CliError;
use crate::shared::variables::Target;

/// The actions that can change a variable. Asking for these spares the server from sending every read.
pub(super) const ACTIONS: [&str; 7] = ["write", "promote", "rotate", "delete", "undelete", "destroy", "administer"];

/// The events that may have changed a variable although their record names none.
const CHANGES: [EventKind; 8] = [
    EventKind::SecretCreated,
    EventKind::VersionCreated,
    EventKind::AliasMoved,
    EventKind::SecretDeleted,
    EventKind::SecretUndeleted,
    EventKind::VersionDestroyed,
    EventKind::RotationPromoted,
    EventKind::RotationRolledBack,
];

/// The references of one variable.
pub(super) struct ChangeFilter {
    references: Vec<String>,
    /// The printed records that name no variables.
    pub(super) uncertain: usize,
}

/// The secret and the key of `path#KEY`, or of a name in the project. The secret of a path need not exist any more.
pub(super) fn locate(session: &mut Session, name: &str) -> Result<(String, String), CliError> {
    if !name.contains('/') {
        // A search writes nothing, so it can do no harm.
        session.global.changes = false;
        let variable = Target::default().variable(session, name)?;
        return Ok((variable.secret.name(), variable.key));
    }

    let pointer = Reference::parse_pointer(name)?;
    let secret = if pointer.scheme.is_some() { pointer.base_uri() } else { pointer.name };
    let key = pointer.key.ok_or_else(|| CliError::Usage("-variable takes NAME or `mount/path#KEY`".into()))?;
    Ok((secret, key))
}

impl ChangeFilter {
    /// Asks the server for the references of the variable.
    pub(super) fn new(session: &Session, secret: &str, key: &str) -> Result<Self, CliError> {
        let request = ResolveRequest { key: Some(Hidden::new(key)), ..ResolveRequest::of_secret(secret) };
        let found = session.client()?.plain().call(&RESOLVE_AUDIT_NAMES.with(&request))?;
        Ok(Self { references: found.refs, uncertain: 0 })
    }

    /// Whether this record of the secret has changed the variable, or may have.
    pub(super) fn matches(&self, record: &Record) -> bool {
        if !record.is_success() || record.action == "read" {
            return false;
        }
        match &record.variable_refs {
            Some(changed) => changed.iter().any(|one| self.references.contains(one)),
            None => record.event.is_some_and(|event| CHANGES.contains(&event)),
        }
    }

    /// Counts the uncertain ones among the printed records.
    pub(super) fn count(&mut self, records: &[Record]) {
        self.uncertain += records.iter().filter(|record| record.variable_refs.is_none()).count();
    }
}
