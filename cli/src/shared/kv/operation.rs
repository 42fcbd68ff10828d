//! The server's operations on the variables of one secret.

use std::collections::BTreeMap;

use keyward_api::bulk::{OperationResult, SearchPage, SearchRequest};
use keyward_api::error::Code;
use keyward_api::parse;
use keyward_api::variables::Existing;
use keyward_model::text::printable;
use keyward_sdk::kv::SecretPath;
use keyward_sdk::{Client, Error};
use serde::Serialize;
use serde_json::Value;

use crate::error::CliError;
use crate::terminal::output::Output;

/// The code of a secret that does not exist.
pub(crate) const NOT_FOUND: &str = Code::SECRET_NOT_FOUND.as_str();
/// The largest number that the server's own API takes: 2^53 - 1.
const NUMBER_MAX: f64 = 9_007_199_254_740_991.0;

/// An operation of `POST bulk`, without its secret.
#[derive(Clone, Copy, Serialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub(crate) enum Operation<'a> {
    Names,
    History {
        #[serde(skip_serializing_if = "Option::is_none")]
        key: Option<&'a str>,
    },
    Diff {
        other: &'a str,
    },
    Edit(&'a Edit),
    Erase {
        key: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        version: Option<u64>,
        dry_run: bool,
    },
    Delete,
    Undelete {
        versions: [u64; 1],
    },
}

/// One change of a secret: by `variables`, `from` or `undo`.
#[derive(Clone, Default, Serialize)]
pub(crate) struct Edit {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) variables: BTreeMap<String, Change>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) from: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) undo: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) existing: Option<Existing>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) recreate: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) expected_version: Option<u64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) dry_run: bool,
}

/// The change of one variable.
#[derive(Clone, Serialize)]
pub(crate) struct Change {
    #[serde(flatten)]
    pub(crate) verb: Verb,
    /// Whether a different value may be replaced, whatever the edit says.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) overwrite: Option<bool>,
}

/// What happens to one variable.
#[derive(Clone, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Verb {
    Value(Value),
    Generate { alphabet: &'static str, length: usize },
    Remove(bool),
    Undo(bool),
    Copy(Source),
    Move(Source),
}

/// The variable that is copied or moved.
#[derive(Clone, Serialize)]
pub(crate) struct Source {
    pub(crate) uri: String,
    pub(crate) key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) version: Option<u64>,
}

/// An operation with its secret.
#[derive(Serialize)]
pub(crate) struct Item<'a> {
    pub(crate) uri: String,
    #[serde(flatten)]
    pub(crate) operation: Operation<'a>,
}

/// The body of `POST bulk`.
#[derive(Serialize)]
pub(crate) struct Batch<'a> {
    pub(crate) operations: Vec<Item<'a>>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) force: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) continue_on_error: bool,
}

impl Edit {
    /// An edit of these variables.
    pub(crate) fn of(variables: impl IntoIterator<Item = (String, Verb)>) -> Self {
        let changes = variables.into_iter().map(|(key, verb)| (key, Change { verb, overwrite: None }));
        Self { variables: changes.collect(), ..Self::default() }
    }
}

impl Verb {
    /// Sets this value. A large number, such as an id, becomes text, which keeps every digit.
    pub(crate) fn set(value: &Value) -> Self {
        let is_large = value.as_f64().is_some_and(|number| number.abs() > NUMBER_MAX);
        Self::Value(if is_large { value.to_string().into() } else { value.clone() })
    }
}

impl Batch<'_> {
    /// Returns one result for each operation.
    pub(crate) fn send(&self, client: &Client) -> Result<Vec<OperationResult>, CliError> {
        require_keyward(client)?;
        let body = client.post("bulk", self)?.body;
        let results = body["results"].as_array().filter(|results| results.len() == self.operations.len());
        let results = results.ok_or_else(|| CliError::missing_field("results"))?;
        results.iter().map(|result| parse(result).map_err(CliError::from)).collect()
    }
}

impl Operation<'_> {
    /// Has the server apply it to this secret.
    pub(crate) fn send(self, client: &Client, secret: &SecretPath, force: bool) -> Result<OperationResult, CliError> {
        self.send_to(client, name(client, secret)?, force)
    }

    /// Like [`Operation::send`], for a URI.
    pub(crate) fn send_to(self, client: &Client, uri: String, force: bool) -> Result<OperationResult, CliError> {
        let batch = Batch { operations: vec![Item { uri, operation: self }], force, continue_on_error: false };
        batch.send(client)?.pop().ok_or_else(|| CliError::missing_field("results"))
    }
}

/// The pages of a search, each requested when it is needed.
pub(crate) fn search(client: &Client, first: SearchRequest) -> impl Iterator<Item = Result<SearchPage, Error>> {
    let mut next = Some(first);
    std::iter::from_fn(move || {
        let request = next.take()?;
        let page = client.post("secrets/search", &request).and_then(|response| response.parse::<SearchPage>());
        if let Ok(SearchPage { next: after @ Some(_), .. }) = &page {
            next = Some(SearchRequest { after: after.clone(), ..request });
        }
        Some(page)
    })
}

/// All pages of a search as one.
pub(crate) fn search_all(output: &mut Output, client: &Client, request: SearchRequest) -> Result<SearchPage, Error> {
    let mut all = SearchPage::default();
    for page in search(client, request) {
        let page = page?;
        all.secrets.extend(page.secrets);
        all.unavailable.extend(page.unavailable);
        output.progress(&format!("{} found", all.secrets.len()));
    }
    output.progress("");
    Ok(all)
}

/// A script must not take a part of the secrets for all of them.
pub(crate) fn ensure_complete(found: &SearchPage) -> Result<(), CliError> {
    if found.unavailable.is_empty() {
        return Ok(());
    }
    let message = format!("{} could not be searched", printable(&found.unavailable.join(", ")));
    let hint =
        "it is limited to other regions, or its store is paused, down or allows no listing; a search in it says which";
    Err(CliError::Absent(message, Some(hint.into())))
}

/// Another server could store the request as a secret, in a mount called `bulk`.
pub(crate) fn require_keyward(client: &Client) -> Result<(), CliError> {
    if client.is_keyward()? {
        return Ok(());
    }
    let hint = "`keyward kv` has the commands of Vault and OpenBao";
    Err(CliError::Absent("this command needs a Keyward server".into(), Some(hint.into())))
}

/// The secret as an operation names it. Only on Vault's API may a name begin with its tenant.
pub(crate) fn name(client: &Client, secret: &SecretPath) -> Result<String, CliError> {
    let whole = secret.name();
    let prefix = client.own_tenant().map(|tenant| format!("{tenant}/"));
    let prefix = prefix.filter(|prefix| secret.in_same_mount(prefix).is_none());
    let name = prefix.and_then(|prefix| whole.strip_prefix(&prefix)).unwrap_or(&whole);

    if name.starts_with("cubbyhole/") {
        return Err(CliError::Usage("a cubbyhole holds whole secrets: use `keyward kv put` and `kv get`".into()));
    }
    Ok(name.to_owned())
}
