//! The server's operations on the variables of one secret.

use keyward_api::SecretJson;
use keyward_api::bulk::{OperationResult, SearchPage, SearchRequest};
use keyward_api::bulk_operations::{BulkOperation, BulkRequest};
use keyward_api::error::Code;
use keyward_api::routes::bulk::RUN_BULK;
use keyward_api::routes::secrets::SEARCH_SECRETS;
use keyward_api::variables::{BulkNames, VariableEdit};
use keyward_model::text::printable;
use keyward_sdk::kv::SecretPath;
use keyward_sdk::{Client, Error};
use serde_json::Value;

use crate::error::CliError;
use crate::terminal::output::Output;

/// The code of a secret that does not exist.
pub(crate) const NOT_FOUND: &str = Code::SECRET_NOT_FOUND.as_str();
/// The largest number that the server's own API takes: 2^53 - 1.
const NUMBER_MAX: f64 = 9_007_199_254_740_991.0;

/// Sets a variable to this value. A large number, such as an id, becomes text, which keeps every digit.
pub(crate) fn set(value: &Value) -> VariableEdit {
    let is_large = value.as_f64().is_some_and(|number| number.abs() > NUMBER_MAX);
    VariableEdit::set(if is_large { SecretJson::of(&value.to_string().into()) } else { SecretJson::of(value) })
}

/// Has the server apply one operation.
pub(crate) fn send(
    client: &Client,
    operation: impl Into<BulkOperation>,
    force: bool,
) -> Result<OperationResult, CliError> {
    require_keyward(client)?;
    Ok(client.call(&RUN_BULK.with(&BulkRequest { force, ..BulkRequest::of([operation]) }))?.only()?)
}

/// Returns one result for each operation, also for one that is refused.
pub(crate) fn send_each(
    client: &Client,
    operations: impl IntoIterator<Item = impl Into<BulkOperation>>,
) -> Result<Vec<OperationResult>, CliError> {
    require_keyward(client)?;
    let request = BulkRequest { continue_on_error: true, ..BulkRequest::of(operations) };
    let results = client.call(&RUN_BULK.with(&request))?.results;
    if results.len() == request.operations.len() { Ok(results) } else { Err(CliError::missing_field("results")) }
}

/// The result of the operation `names`.
pub(crate) fn names(client: &Client, secret: &SecretPath) -> Result<OperationResult, CliError> {
    send(client, BulkNames { uri: name(client, secret)? }, false)
}

/// The pages of a search, each requested when it is needed.
pub(crate) fn search(client: &Client, first: SearchRequest) -> impl Iterator<Item = Result<SearchPage, Error>> {
    let mut next = Some(first);
    std::iter::from_fn(move || {
        let request = next.take()?;
        let page = client.call(&SEARCH_SECRETS.with(&request));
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
