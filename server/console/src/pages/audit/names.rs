//! The names behind the references in records, as far as the person may look them up.

use keyward_api::audit::ResolveRequest;
use keyward_api::audit::record::Record;
use keyward_api::audit::text::{Names, RECORDS_PER_LOOKUP};
use keyward_api::routes::audit::RESOLVE_AUDIT_NAMES;

use crate::call::{Call, Failure};
use crate::context::Context;
use crate::pages::team::directory;

/// Returns the references of a path, and the server's warnings about it. Keeps its name, which the server cannot find
/// for a deleted secret.
pub(super) async fn look_up(
    context: &Context,
    names: &mut Names,
    secret: &str,
) -> Result<(Vec<String>, Vec<String>), Failure> {
    let call = RESOLVE_AUDIT_NAMES.with(&ResolveRequest::of_secret(secret));
    let body = context.send(Call::to_route(&call.request)).await?;
    let found = call.read(&body)?;
    let warnings: Option<Vec<String>> = keyward_api::parse(&body["warnings"])?;
    Ok((names.add_secret(secret, found), warnings.unwrap_or_default()))
}

/// Looks up the secrets and tokens of these records, and the entities of their callers.
pub(super) async fn resolve(context: &Context, names: &mut Names, records: &[&Record]) -> Result<(), Failure> {
    for records in records.chunks(RECORDS_PER_LOOKUP) {
        if let Some(request) = names.next_request(records) {
            names.add(context.call(RESOLVE_AUDIT_NAMES.with(&request)).await?);
        }
    }

    let entities = directory::names(context, names.next_entities(records)).await;
    names.entities.extend(entities.into_iter().map(|(id, name)| (id, Some(name))));
    Ok(())
}
