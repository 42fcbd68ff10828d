//! The server's operations on the variables of one secret.

use keyward_api::bulk::{BulkResponse, OperationResult, SearchPage, SearchRequest};
use keyward_api::bulk_operations::{BulkOperation, BulkPreview, BulkRequest};
use keyward_api::error::Code;
use keyward_api::outcome::{Accepted, Finding, HarmKind};
use keyward_api::projects::ProjectLines;
use keyward_api::routes::bulk::RUN_BULK;
use keyward_api::routes::secrets::SEARCH_SECRETS;
use keyward_api::variables::{BulkNames, VariableEdit};
use keyward_api::{Hidden, SecretJson};
use keyward_model::text::printable;
use keyward_sdk::kv::SecretPath;
use keyward_sdk::{Client, Error, Reference, Refusal};
use serde_json::{Map, Value};

use super::previous;
use crate::error::CliError;
use crate::session::Session;
use crate::shared::confirm::Force;
use crate::shared::project::lines;
use crate::shared::secret;
use crate::terminal::input;
use crate::terminal::output::Output;

/// The operations of one request.
pub(crate) const BATCH: usize = 100;
/// The code of a secret that does not exist.
pub(crate) const NOT_FOUND: &str = Code::SECRET_NOT_FOUND.as_str();
/// The largest number that the server's own API takes: 2^53 - 1.
const NUMBER_MAX: f64 = 9_007_199_254_740_991.0;

/// The obstacles of a dry run that the write meets too, and reports with its advice: a denial, a failed check-and-set,
/// invalid input, and a secret whose state allows no such write.
const MET_AGAIN: &[Code] = &[
    Code::ACCESS_DENIED,
    Code::INSUFFICIENT_SCOPE,
    Code::STEP_UP_REQUIRED,
    Code::BINDING_REQUIRED,
    Code::APPROVAL_REQUIRED,
    Code::CAS_MISMATCH,
    Code::INVALID_FIELD,
    Code::SECRET_NOT_FOUND,
    Code::SECRET_VERSION_DELETED,
    Code::SECRET_VERSION_DISABLED,
    Code::SECRET_VERSION_DESTROYED,
    Code::ROTATION_ACTIVE,
];
/// The failures that a later attempt may not meet.
const OUTAGES: &[Code] = &[
    Code::PROVIDER_UNAVAILABLE,
    Code::PDP_UNAVAILABLE,
    Code::AUDIT_UNAVAILABLE,
    Code::UNAVAILABLE,
    Code::NO_QUORUM,
    Code::SEALED,
    Code::RATE_LIMITED,
];

/// Sets a variable to this value. A large number, such as an id, becomes text, which keeps every digit.
pub(crate) fn set(value: &Value) -> VariableEdit {
    let is_large = value.as_f64().is_some_and(|number| number.abs() > NUMBER_MAX);
    VariableEdit::set(if is_large { SecretJson::of(&value.to_string().into()) } else { SecretJson::of(value) })
}

/// The dry run of a write of the whole value on Vault's path, with the check-and-set `cas`.
pub(crate) fn preview_of_put(
    client: &Client,
    secret: &SecretPath,
    data: &Map<String, Value>,
    cas: Option<u64>,
) -> Result<BulkPreview, CliError> {
    let put = Some(Hidden::new(Value::Object(data.clone()).to_string()));
    Ok(BulkPreview { uri: name(client, secret)?, put, expected_version: cas, ..BulkPreview::default() })
}

/// Has the server apply one operation that does no harm.
pub(crate) fn send(client: &Client, operation: impl Into<BulkOperation>) -> Result<OperationResult, CliError> {
    send_accepting(client, operation, &[], &Accepted::NONE)
}

/// Has the server apply one operation, in spite of the `accepted` harm, which may be to the `projects`.
pub(crate) fn send_accepting(
    client: &Client,
    operation: impl Into<BulkOperation>,
    projects: &[ProjectLines],
    accepted: &Accepted,
) -> Result<OperationResult, CliError> {
    require_keyward(client)?;
    let request = BulkRequest { force: accepted.clone(), projects: projects.to_vec(), ..BulkRequest::of([operation]) };
    Ok(post(client, request)?.only()?)
}

/// Sends a batch of changes, also to a node of the previous release.
pub(crate) fn post(client: &Client, mut request: BulkRequest) -> Result<BulkResponse, Error> {
    let has_projects = !request.projects.is_empty();
    let mut response = loop {
        let sent = client.call(&RUN_BULK.with(&request));
        if let Err(Error::Refused(refusal)) = &sent
            && previous::reword(&mut request, refusal)?
        {
            continue;
        }
        break sent?;
    };

    if has_projects
        && request.projects.is_empty()
        && request.operations.iter().any(lines::may_stop_a_start)
        && let Some(first) = response.results.first_mut()
    {
        first.warnings.push(lines::NO_CHECK.to_owned());
    }
    Ok(response)
}

/// Makes one change, unless it has harm that `force` does not accept. `request` sends its dry run, or the change itself.
/// The command's `own` findings are listed together with the server's.
pub(crate) fn judged(
    session: &Session,
    mut own: Vec<Finding>,
    force: &Force,
    request: impl Fn(bool, &Accepted) -> Result<OperationResult, CliError>,
) -> Result<OperationResult, CliError> {
    if session.global.is_preview {
        let result = request(true, &Accepted::NONE)?;
        own.extend(findings_in(&result));
        force.confirm(own)?;
        return Ok(result);
    }
    force.send_with(own, || Ok(findings_in(&request(true, &Accepted::NONE)?)), |accepted| request(false, accepted))
}

/// The findings in the outcome of an operation.
pub(crate) fn findings_in(result: &OperationResult) -> Vec<Finding> {
    result.keys.as_ref().map(|outcome| outcome.findings.clone()).unwrap_or_default()
}

/// The findings of any number of operations, from dry runs. They do not cover those that [`preview`] cannot judge.
pub(crate) fn findings(
    client: &Client,
    operations: impl IntoIterator<Item = impl Into<BulkOperation>>,
) -> Result<Vec<Finding>, CliError> {
    findings_with(client, &[], operations, &mut Vec::new())
}

/// The same, with the harm to these `projects`. It adds the server's warnings to `warnings`.
pub(crate) fn findings_with(
    client: &Client,
    projects: &[ProjectLines],
    operations: impl IntoIterator<Item = impl Into<BulkOperation>>,
    warnings: &mut Vec<String>,
) -> Result<Vec<Finding>, CliError> {
    Ok(preview(client, projects, operations, warnings)?.into_iter().flatten().flatten().collect())
}

/// The findings of each operation, from dry runs. `None` where the operation fails or the server has no dry run.
/// With `projects`, a failure that the write may not repeat is a finding. A server without the check gives a
/// warning for a change that may stop a start.
pub(crate) fn preview(
    client: &Client,
    projects: &[ProjectLines],
    operations: impl IntoIterator<Item = impl Into<BulkOperation>>,
    warnings: &mut Vec<String>,
) -> Result<Vec<Option<Vec<Finding>>>, CliError> {
    let mut operations = operations.into_iter().peekable();
    let has_dry_run = operations.peek().is_some() && !input::is_dry_run() && client.is_keyward()?;

    let mut previews = Vec::new();
    while operations.peek().is_some() {
        let batch = BulkRequest::of(operations.by_ref().take(BATCH)).operations;
        if has_dry_run {
            previews.extend(preview_batch(client, projects, batch, warnings)?);
        } else {
            note_no_check(projects, &batch, warnings);
            previews.extend(batch.iter().map(|_| None));
        }
    }
    Ok(previews)
}

/// Tries one batch, and halves it while the server refuses it for its size or for one of its operations.
fn preview_batch(
    client: &Client,
    projects: &[ProjectLines],
    operations: Vec<BulkOperation>,
    warnings: &mut Vec<String>,
) -> Result<Vec<Option<Vec<Finding>>>, CliError> {
    let count = operations.len();
    let batch = BulkRequest::of(operations);
    let mut request = BulkRequest { dry_run: true, continue_on_error: true, projects: projects.to_vec(), ..batch };
    let response = client.call(&RUN_BULK.with(&request));
    let results = match response {
        Err(Error::Refused(Refusal { status: 400 | 413, .. })) if count > 1 => {
            let second = request.operations.split_off(count / 2);
            let mut previews = preview_batch(client, projects, request.operations, warnings)?;
            previews.extend(preview_batch(client, projects, second, warnings)?);
            return Ok(previews);
        }
        // A node of the previous release has no check of projects, like Vault.
        Err(Error::Refused(refusal)) if refusal.is(Code::UNKNOWN_FIELD) => {
            note_no_check(projects, &request.operations, warnings);
            Vec::new()
        }
        Err(error) if !projects.is_empty() => {
            // The write would be refused in the same way.
            if matches!(&error, Error::Refused(refusal) if refusal.is(Code::INVALID_TOKEN)) {
                return Err(error.into());
            }
            let may_pass = error.is_transient();
            let mut previews = vec![Some(vec![unchecked(&CliError::from(error).first_line(), may_pass)])];
            previews.resize(count, None);
            return Ok(previews);
        }
        // The change itself may take another route, on which it is still judged.
        Err(Error::Refused(Refusal { status: 400 | 403 | 413, .. })) => Vec::new(),
        response => response?.results,
    };

    warnings.extend(results.iter().flat_map(|result| &result.warnings).cloned());
    let of_result = |index: usize| {
        let result = results.get(index)?;
        if result.is_done() {
            return Some(findings_in(result));
        }

        if projects.is_empty() {
            return None;
        }
        let code = result.code.as_deref().and_then(Code::parse);
        Some(vec![finding_of_failure(code, result.cause().unwrap_or("the dry run has failed"))?])
    };
    Ok((0..count).map(of_result).collect())
}

/// The finding for an operation whose dry run has failed. `None` if the write itself will be refused.
fn finding_of_failure(code: Option<Code>, cause: &str) -> Option<Finding> {
    let is_in = |codes: &[Code]| code.is_some_and(|code| codes.contains(&code));
    (!is_in(MET_AGAIN)).then(|| unchecked(cause, is_in(OUTAGES)))
}

/// The finding for a dry run that has not checked the project.
fn unchecked(cause: &str, may_pass: bool) -> Finding {
    let finding =
        Finding::new(HarmKind::Breaks, printable(&format!("could not check that `run` still starts: {cause}")));
    if may_pass { finding.remedy("try again") } else { finding }
}

fn note_no_check(projects: &[ProjectLines], operations: &[BulkOperation], warnings: &mut Vec<String>) {
    let is_risky = !projects.is_empty() && operations.iter().any(lines::may_stop_a_start);
    if is_risky && !warnings.iter().any(|warning| warning == lines::NO_CHECK) {
        warnings.push(lines::NO_CHECK.to_owned());
    }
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
    send(client, BulkNames { uri: name(client, secret)? })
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

/// The secret as the operations name it that take only a URI. `None` if it has none.
pub(crate) fn uri(client: &Client, secret: &SecretPath) -> Option<String> {
    let uri = Reference { name: name(client, secret).ok()?, ..Reference::default() }.uri();
    let uri = if secret.has_scheme { secret::with_mount_scheme(client, uri).ok()? } else { uri };
    secret::read(&uri).is_some_and(|parsed| parsed.key().is_none() && parsed.selector().is_none()).then_some(uri)
}

/// The secret as an operation on variables names it. Only on Vault's API may a name begin with its tenant.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_check_refuses_the_write_unless_that_fails_too() {
        let kind = |code| finding_of_failure(code, "the cause").map(|finding| finding.kind);
        for code in [Code::INTERNAL, Code::AUDIT_UNAVAILABLE, Code::NO_QUORUM, Code::SEALED, Code::PROVIDER_FORBIDDEN] {
            assert_eq!(kind(Some(code)), Some(HarmKind::Breaks), "{code}");
        }
        assert_eq!(kind(None), Some(HarmKind::Breaks), "a code of a later release");

        for code in [Code::ACCESS_DENIED, Code::CAS_MISMATCH, Code::INVALID_FIELD] {
            assert_eq!(kind(Some(code)), None, "{code}");
        }
    }
}
