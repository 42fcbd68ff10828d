//! Stops serving one leaked variable, and leaves the other variables of its secret alone.

use keyward_api::bulk::BulkResponse;
use keyward_api::bulk_operations::BulkRequest;
use keyward_api::outcome::Accepted;
use keyward_api::routes::bulk::RUN_BULK;
use keyward_api::routes::secrets::DISABLE_VERSION;
use keyward_api::secret_changes::DisableRequest;
use keyward_api::variables::{BulkEdit, VariableEdit};
use keyward_core::error::{Problem, Refusal};
use keyward_model::{Id, secret_uri};
use keyward_secrets::store::credentials::Classifier;
use keyward_secrets::store::leaked::Content;

use crate::copies::reported;
use crate::record::Record;
use crate::run::Run;

const ALTERNATIVE: &str = "remove it by hand, or disable the whole secret by naming only its path";

/// Writes a version without the incident's key, and then retires that key in the `leaked` version. Returns the id of
/// the last request.
pub(crate) async fn key(run: &Run<'_>, record: &Record, secret: Id, leaked: u64) -> Result<Id, Refusal> {
    let key = record.summary.key.as_deref().unwrap_or_default();
    let mut classifier = Classifier::default();
    classifier.assume_credential(key);
    let value = |content: &Content| content.variables(&classifier).remove(key);

    // By the time of a retry, the key may have a new value, which must stay.
    let contents = reported::contents(run, &record.summary.target).await?;
    let leaked_value = contents.versions.iter().find(|it| it.number() == Some(leaked)).and_then(value);
    let mut removal = None;
    if let Some(current) = contents.current()
        && leaked_value.is_some()
        && value(current) == leaked_value
    {
        removal = Some(remove(run, record, key, current.number()).await?);
    }

    // Another store no longer shows a deleted version, so that waits until the incident has noted its value.
    if secret == Id::ZERO {
        return Ok(removal.unwrap_or_else(|| run.caller.request().id));
    }

    let request = DisableRequest { emergency: false, keys: vec![key.to_owned()] };
    let call = DISABLE_VERSION.at([&secret.to_uuid(), &leaked.to_string()], &request);
    match run.send(&record.summary.id, &call.request).await {
        // With `max_versions=1`, the removal has erased the version.
        Err(refusal) if refusal.problem() == Problem::SECRET_VERSION_NOT_FOUND => removal.ok_or(refusal),
        sent => sent.map(|(request, _)| request),
    }
}

async fn remove(run: &Run<'_>, record: &Record, key: &str, current: Option<u64>) -> Result<Id, Refusal> {
    let tables = run.worker.tables()?;
    let secret = tables.mounts.resolve(&record.summary.target);
    let uri = secret.and_then(|(mount, path)| secret_uri::of(mount.scheme(), mount.path.trim_end_matches('/'), path));
    let failure = |cause: &str| Refusal::malformed(format!("`{key}` is still served: {cause}; {ALTERNATIVE}"));
    let uri = uri.ok_or_else(|| failure("its secret's name is not valid in a URI"))?;
    let edit = BulkEdit { uri, expected_version: current, ..BulkEdit::of([(key.to_owned(), VariableEdit::remove())]) };

    // Containment is never refused.
    let call = RUN_BULK.with(&BulkRequest { continue_on_error: true, force: Accepted::ALL, ..BulkRequest::of([edit]) });
    let (request, response) = run.send(&record.summary.id, &call.request).await?;
    let result = call.read(&response).and_then(BulkResponse::only).map_err(Refusal::internal)?;
    if result.is_done() {
        return Ok(request);
    }
    Err(failure(&format!("its removal was refused ({})", result.cause().unwrap_or_default())))
}
