//! Resolves the references in audit records through the server.

use std::collections::{HashMap, HashSet};

use keyward_api::audit::record::Record;
use keyward_api::audit::{ResolveRequest, text, uris};
use keyward_api::directory::{Matches, PartyQuery};
use keyward_api::routes::audit::{LIST_AUDIT_HEADS, RESOLVE_AUDIT_NAMES};
use keyward_api::routes::team::SEARCH_DIRECTORY;
use keyward_sdk::Error;

use crate::command::Session;
use crate::error::CliError;
use crate::terminal::output::Format;

/// The cache is cleared above this many entries.
const KNOWN_MAX: usize = 10_000;

/// A cache of resolved names.
#[derive(Default)]
pub(super) struct Names {
    pub(super) known: text::Names,
    /// Set once the directory was refused. Callers are then named by their tokens.
    lacks_directory: bool,
    nodes: Option<HashMap<String, String>>,
    /// Set once resolution has failed and the user was warned.
    pub(super) unavailable: bool,
    /// The causes of missing names that the user was told.
    pub(super) gaps: HashSet<String>,
}

impl Names {
    /// Returns the references that records use for a secret.
    ///
    /// # Errors
    /// The server does not resolve the secret.
    pub(super) fn references(&mut self, session: &mut Session, secret: &str) -> Result<Vec<String>, CliError> {
        if secret.starts_with("rr1.") {
            return Ok(vec![uris::without_name(secret).to_owned()]);
        }

        let call = RESOLVE_AUDIT_NAMES.with(&ResolveRequest::of_secret(secret));
        let reply = session.client()?.plain().call_for_reply(&call).inspect_err(|error| {
            if matches!(error, Error::Refused(refusal) if refusal.status == 403) {
                session.output.hint(
                    "records name a secret by a keyed reference, and resolving it requires a policy with \
                     `update` on `audit/resolve`",
                );
            }
        })?;
        session.output.warnings(&reply.response.body);
        let found = reply.message;
        if found.refs.is_empty() {
            return Err(CliError::Unexpected("the server returned no reference".into()));
        }

        // The server cannot map the references of a deleted secret back to its name.
        let uri = if secret.contains("://") { secret.to_owned() } else { uris::forms_of(secret).0 };
        Ok(self.known.add_secret(&uri, found))
    }

    /// Resolves the references in these records that are not cached yet.
    pub(super) fn resolve(&mut self, session: &mut Session, records: &[&Record]) {
        if self.nodes.is_none() && !records.is_empty() {
            self.nodes = Some(nodes(session).unwrap_or_default());
        }
        if self.unavailable {
            return;
        }
        if self.known.uris.len() + self.known.tokens.len() > KNOWN_MAX {
            let variables = std::mem::take(&mut self.known.variables);
            self.known = text::Names { variables, ..text::Names::default() };
        }

        let ids = self.known.next_entities(records);
        if !ids.is_empty() && !self.lacks_directory && session.output.format() == Format::Table {
            let found = entities(session, &ids);
            self.lacks_directory = found.is_none();
            let parties = found.unwrap_or_default().parties.into_iter();
            self.known
                .entities
                .extend(parties.filter_map(|party| Some((party.id?, Some(party.label.unwrap_or(party.name))))));
        }

        let Some(request) = self.known.next_request(records) else { return };
        match session.client().and_then(|client| Ok(client.plain().call(&RESOLVE_AUDIT_NAMES.with(&request))?)) {
            Ok(found) => {
                for gap in found.gaps.iter().filter(|gap| self.gaps.insert((*gap).clone())) {
                    session.output.hint(&format!("some names may be missing: {}", keyward_model::text::printable(gap)));
                }
                self.known.add(found);
            }
            Err(error) => {
                self.unavailable = true;
                let why = error.first_line();
                session
                    .output
                    .hint(&format!("references are shown as they are, since the server does not resolve them: {why}"));
            }
        }
    }

    /// The name of the record's node.
    pub(super) fn node(&self, record: &Record) -> Option<&str> {
        self.nodes.as_ref()?.get(&record.node).map(String::as_str)
    }
}

fn entities(session: &Session, ids: &[String]) -> Option<Matches> {
    let query = PartyQuery { ids: Some(ids.join(",")), limit: Some(ids.len()), ..PartyQuery::default() };
    session.client().ok()?.find(&SEARCH_DIRECTORY.with(&query)).ok()?
}

/// Node names by ID, if the cluster has any.
fn nodes(session: &Session) -> Option<HashMap<String, String>> {
    let heads = session.client().ok()?.plain().call(&LIST_AUDIT_HEADS.with(&())).ok()?.heads;
    let named = heads.into_iter().filter_map(|head| {
        let (node, _) = head.stream.rsplit_once('-')?;
        Some((node.to_owned(), head.name?))
    });
    Some(named.collect())
}
