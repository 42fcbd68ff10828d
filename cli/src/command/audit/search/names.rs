//! What the references in records stand for, as the server tells it.

use std::collections::HashMap;

use keyward_api::audit::{Heads, Resolved};
use keyward_core::audit::references;
use keyward_sdk::Error;
use serde_json::{Value, json};

use crate::command::Session;
use crate::error::CliError;

/// Where the server resolves references.
const RESOLVE: &str = "audit/resolve";
/// Names that are remembered; then they are asked for anew.
const KNOWN_MAX: usize = 10_000;

/// A token, as far as it lives still.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct Token {
    pub(super) accessor: String,
    pub(super) display_name: String,
}

/// Names that were asked for. `None`: there is none.
#[derive(Default)]
pub(super) struct Names {
    secrets: HashMap<String, Option<String>>,
    tokens: HashMap<String, Option<Token>>,
    nodes: Option<HashMap<String, String>>,
    /// The server does not tell, and that was said.
    silent: bool,
}

impl Names {
    /// The references by which records name a secret.
    ///
    /// # Errors
    /// The server does not tell.
    pub(super) fn references(&mut self, session: &mut Session, secret: &str) -> Result<Vec<String>, CliError> {
        if secret.starts_with("rr1.") {
            return Ok(vec![secret.to_owned()]);
        }
        let told = session.client()?.post(RESOLVE, &json!({ "uri": secret })).inspect_err(|error| {
            if matches!(error, Error::Refused(refusal) if refusal.status == 403) {
                session.output.hint(
                    "records name a secret by a keyed reference, and the server tells it only to those whose policy has \
                     `update` on `audit/resolve`",
                );
            }
        })?;
        let references = told.data::<Resolved>().unwrap_or_default().refs;
        if references.is_empty() {
            return Err(CliError::Unexpected("the server names no reference".into()));
        }
        // Of a secret that is not there nobody else can tell what it was called.
        let uri = if secret.contains("://") { secret.to_owned() } else { references::forms_of(secret).0 };
        self.secrets.extend(references.iter().map(|one| (one.clone(), Some(uri.clone()))));
        Ok(references)
    }

    /// Asks for the names in these records that are not known yet.
    pub(super) fn learn(&mut self, session: &mut Session, records: &[Value]) {
        if self.nodes.is_none() && !records.is_empty() {
            self.nodes = Some(nodes(session).unwrap_or_default());
        }
        if self.silent {
            return;
        }
        if self.secrets.len() + self.tokens.len() > KNOWN_MAX {
            self.secrets.clear();
            self.tokens.clear();
        }
        let texts = |pick: fn(&Value) -> Option<&str>| records.iter().filter_map(pick).map(str::to_owned);
        let mut refs: Vec<String> = texts(reference).filter(|one| !self.secrets.contains_key(one)).collect();
        let mut tokens: Vec<String> = texts(token).filter(|one| !self.tokens.contains_key(one)).collect();
        for list in [&mut refs, &mut tokens] {
            list.sort_unstable();
            list.dedup();
        }
        if refs.is_empty() && tokens.is_empty() {
            return;
        }
        let told =
            session.client().and_then(|client| Ok(client.post(RESOLVE, &json!({ "refs": refs, "tokens": tokens }))?));
        let mut data: Resolved = match told {
            Ok(told) => told.data().unwrap_or_default(),
            Err(error) => {
                self.silent = true;
                let why = error.explain();
                let why = why.lines().next().unwrap_or_default().trim_start_matches("error: ");
                session
                    .output
                    .hint(&format!("references are shown as they are, since the server does not resolve them: {why}"));
                return;
            }
        };
        for one in refs {
            let name = data.uris.remove(&one).flatten();
            self.secrets.insert(one, name);
        }
        for one in tokens {
            let token = data.tokens.remove(&one).flatten();
            let token = token.map(|token| Token { accessor: token.accessor, display_name: token.display_name });
            self.tokens.insert(one, token);
        }
    }

    /// The URI of what the record is about.
    pub(super) fn secret(&self, record: &Value) -> Option<&str> {
        self.secrets.get(reference(record)?)?.as_deref()
    }

    /// The token that called.
    pub(super) fn token(&self, record: &Value) -> Option<&Token> {
        self.tokens.get(token(record)?)?.as_ref()
    }

    /// What people call the node.
    pub(super) fn node(&self, record: &Value) -> Option<&str> {
        self.nodes.as_ref()?.get(record["node"].as_str()?).map(String::as_str)
    }
}

pub(super) fn reference(record: &Value) -> Option<&str> {
    record["resource_ref"].as_str()
}

pub(super) fn token(record: &Value) -> Option<&str> {
    record["auth"]["token_jti_hash"].as_str()
}

/// The names of the nodes by their ids, of a cluster that has some.
fn nodes(session: &Session) -> Option<HashMap<String, String>> {
    let told = session.client().ok()?.get("sys/audit-heads", &[]).ok()??;
    let named = told.data::<Heads>()?.heads.into_iter().filter_map(|head| {
        let (node, _) = head.stream.as_deref()?.rsplit_once('-')?;
        Some((node.to_owned(), head.name?))
    });
    Some(named.collect())
}
