//! Read handlers of the native API: values, metadata and lists.

use std::borrow::Cow;
use std::sync::Arc;

use keyward_api::reads::SecretValue;
use keyward_api::routes::secrets as routes;
use keyward_api::secrets::{
    self as api, AliasList, AliasTarget, ListedSecret, SecretMetadata, SecretPage, VersionList, VersionMetadata,
};
use keyward_core::authorization::decision;
use keyward_core::authorization::secret::{List, Read, ReadMetadata, VersionSelector};
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_kv::{Attribution, Client, DESCRIPTION, SecretRecord, Status, Version};
use keyward_model::{Id, SecretBytes, Timestamp};
use keyward_secrets::store::{FoundVersion, SecretStore, json_of};
use keyward_wire::json::{Raw, write_string};
use keyward_wire::response::{ApiResponse, ResponseBody};
use serde_json::json;

use crate::secrets::cache::{Bounds, Guidance};
use crate::secrets::call::NativeRequest;
use crate::secrets::read_params::ReadParams;
use crate::secrets::route::View;

/// The value of a version, or of one of its keys.
///
/// # Errors
/// No such secret, version or key; the version is deleted, disabled or destroyed.
pub(super) fn value(context: &Context<'_>, call: &NativeRequest, reading: &ReadParams) -> Result<ApiResponse, Refusal> {
    let found = SecretStore::read_version(&context.authorization::<Read>()?)?;
    let (record, version, stored) = resolve(context, reading, found)?;
    let stored = json_of(&stored)?.text();
    let number = version.number;
    let status = version.status.name();
    let created = version.created.rfc3339_millis();
    let details = format!(",\"version\":{number},\"status\":\"{status}\",\"created\":\"{created}\"");

    let cache = Bounds::of_version(&record, &version).for_caller(
        context,
        &call.location.path,
        &reading.version,
        reading.has_key_or_purpose(),
    )?;
    let source = ValueSource { secret: Some(record.id), version: &details, expires: version.deletion.time(), cache };
    Ok(response(context, call, reading, &source, stored))
}

/// The value of a secret without versions, or of one of its keys.
///
/// # Errors
/// No such secret or key.
pub(super) fn entry(context: &Context<'_>, call: &NativeRequest, reading: &ReadParams) -> Result<ApiResponse, Refusal> {
    let stored = SecretStore::read_entry(&context.authorization::<Read>()?).map_err(|refusal| match refusal {
        Refusal::Absent => Refusal::Problem(Problem::SECRET_NOT_FOUND),
        other => other,
    })?;
    let stored = json_of(&stored)?.text();

    // A cubbyhole has no events.
    let cache = if context.mount()?.is_fixed() {
        Guidance::NEVER
    } else {
        Bounds::DEFAULT.for_caller(context, &call.location.path, &reading.version, reading.has_key_or_purpose())?
    };
    Ok(response(context, call, reading, &ValueSource { secret: None, version: "", expires: None, cache }, stored))
}

/// Bytes to reserve for the members of a read response other than names and values.
const ENVELOPE_BYTES: usize = 576;

/// The version that a value comes from.
pub(super) struct ValueSource<'a> {
    /// `None` in an external store.
    pub(super) secret: Option<Id>,
    /// The members that describe the version, each after a comma.
    pub(super) version: &'a str,
    /// When it stops being readable.
    pub(super) expires: Option<Timestamp>,
    /// The bounds for a client's cache.
    pub(super) cache: Guidance,
}

// For speed, the response is written around the stored bytes. A change of its message stops here, since it needs one
// in `response` too.
const _: fn(SecretValue) = |SecretValue {
                                uri: _,
                                secret_id: _,
                                version: _,
                                status: _,
                                created: _,
                                expires_at: _,
                                alias: _,
                                decision_id: _,
                                path: _,
                                data: _,
                                value: _,
                                grant: _,
                                break_glass: _,
                                cache: _,
                            }| ();

/// Builds a read response. `value_json` is the JSON of the value or of one key.
pub(super) fn response(
    context: &Context<'_>,
    call: &NativeRequest,
    reading: &ReadParams,
    source: &ValueSource<'_>,
    value_json: &str,
) -> ApiResponse {
    let single = (reading.key.is_none() && reading.uri.is_none()).then(|| single_value(value_json)).flatten();
    let named = || Cow::Owned(call.location.uri(&call.location.path).unwrap_or_default());
    let uri = reading.uri.as_deref().map_or_else(named, Cow::Borrowed);
    let mut out = Vec::with_capacity(ENVELOPE_BYTES + 2 * uri.len() + value_json.len() + single.map_or(0, str::len));
    out.push(b'{');

    if let Some(id) = source.secret {
        out.extend_from_slice(b"\"secretId\":\"");
        id.write_uuid(&mut out);
        out.extend_from_slice(b"\",");
    }

    out.extend_from_slice(b"\"uri\":");
    write_string(&mut out, &uri);
    out.extend_from_slice(source.version.as_bytes());

    out.extend_from_slice(b",\"expiresAt\":");
    match source.expires {
        Some(at) => write_string(&mut out, &at.rfc3339_millis()),
        None => out.extend_from_slice(b"null"),
    }

    out.extend_from_slice(b",\"cache\":");
    source.cache.write(&mut out);
    if reading.uri.is_some() {
        write_decision(&mut out, context, reading.to_read_target(&call.location).alias);
    } else {
        // The path after `scheme://mount/environment/`, or the only segment.
        out.extend_from_slice(b",\"path\":");
        write_string(&mut out, uri.splitn(5, '/').last().unwrap_or_default());
    }

    if let Some(value) = single {
        member(&mut out, "value", value);
    }

    match (&reading.key, &reading.uri) {
        (None, _) => member(&mut out, "data", value_json),
        (Some(_), None) => member(&mut out, "value", value_json),
        (Some(key), Some(_)) => {
            out.extend_from_slice(b",\"data\":{");
            write_string(&mut out, key);
            out.push(b':');
            out.extend_from_slice(value_json.as_bytes());
            out.push(b'}');
        }
    }

    if let Some(grant) = context.grant() {
        member(&mut out, "grant", &json!(keyward_grants::output::after_use(grant)).to_string());
    }
    out.extend_from_slice(b"}\n");
    ApiResponse::new(200, ResponseBody::Bare(out))
}

/// The JSON of `value` in an object that has no other key, which is how a string is stored.
fn single_value(object: &str) -> Option<&str> {
    // Saves scanning the first value of other secrets.
    object.strip_prefix('{')?.trim_start().strip_prefix("\"value\"")?;
    let mut members = Raw::trusted(object).members();
    let (_, value) = members.next()?;
    members.next().is_none().then_some(value.text())
}

/// Appends the `alias` and `decision_id` members, for reads by URI.
fn write_decision(out: &mut Vec<u8>, context: &Context<'_>, alias: Option<&str>) {
    out.extend_from_slice(b",\"alias\":");
    match alias {
        Some(alias) => write_string(out, alias),
        None => out.extend_from_slice(b"null"),
    }
    out.extend_from_slice(b",\"decision_id\":");
    write_string(out, &decision::id(context.request.id, context.request.received));
}

/// Appends a member to a non-empty, unclosed JSON object.
fn member(out: &mut Vec<u8>, name: &str, json: &str) {
    for part in [",\"", name, "\":", json] {
        out.extend_from_slice(part.as_bytes());
    }
}

/// Checks that the value is readable, before a grant use is consumed.
///
/// # Errors
/// See [`value`].
pub(super) fn check_readable(context: &Context<'_>, reading: &ReadParams) -> Result<(), Refusal> {
    resolve(context, reading, SecretStore::inspect_version(&context.authorization::<Read>()?)?).map(drop)
}

/// A secret, its versions or its aliases, without any value.
///
/// # Errors
/// No such secret.
pub(super) fn show(context: &Context<'_>, call: &NativeRequest, view: View) -> Result<ApiResponse, Refusal> {
    let readable = context.authorization::<ReadMetadata>()?;
    let record = SecretStore::record(&readable)?.ok_or(Refusal::Problem(Problem::SECRET_NOT_FOUND))?;
    let now = context.worker.app.barrier.effective_now();
    let secret_id = record.id.to_uuid();
    match view {
        View::Secret => {
            let path = &call.location.path;
            let (rotation_status, rotation_scheduled) = keyward_rotation::schedules::status(
                context.worker,
                readable.authorizer(),
                context.mount()?,
                path,
                &record,
            )?;

            let metadata = SecretMetadata {
                secret_id,
                uri: call.location.uri(path),
                arn: call.location.arn(context.worker),
                description: record.custom_metadata.get(DESCRIPTION).cloned(),
                owner_team: owner_team(&record).cloned(),
                rotation_strategy: record.custom_metadata.get("rotation_strategy").cloned(),
                classification: record.attributes.classification,
                egress_only: record.attributes.egress_only,
                custom_metadata: record.custom_metadata.clone(),
                created: record.created.rfc3339_millis(),
                updated: record.updated.rfc3339_millis(),
                updated_by: record.last_updated_by.as_deref().map(attribution),
                current_version: record.aliases.current.map(|pointer| pointer.version),
                newest_version: record.newest,
                rotation_status,
                rotation_scheduled,
            };
            respond(&routes::GET_SECRET, &metadata)
        }
        View::Versions => {
            let versions = record.versions.iter().map(|version| version_metadata(version, now)).collect();
            respond(&routes::LIST_VERSIONS, &VersionList { secret_id, versions })
        }
        View::Aliases => {
            let aliases = record
                .aliases
                .iter()
                .map(|(name, at)| (name.to_owned(), AliasTarget { version: at.version, revision: at.revision }))
                .collect();
            respond(&routes::LIST_ALIASES, &AliasList { secret_id, aliases })
        }
    }
}

/// The owning team: the attribute that rules use or, failing that, the custom metadata label, as in older records.
pub(super) fn owner_team(record: &SecretRecord) -> Option<&String> {
    record.attributes.owner_team.as_ref().or_else(|| record.custom_metadata.get("owner_team"))
}

/// Lists a folder's secrets and subfolders by name. Entries without a URI are omitted; ids are included only if the
/// caller may read the metadata.
///
/// # Errors
/// A row cannot be read.
pub(super) async fn list(
    context: &Context<'_>,
    call: &NativeRequest,
    after: &str,
    limit: usize,
) -> Result<ApiResponse, Refusal> {
    let listing = context.authorization::<List>()?;
    let mut names = SecretStore::list(&listing).await?;
    names.retain(|name| name.as_str() > after);

    let limit = listing.pagination_limit().map_or(limit, |cap| cap.min(limit));
    let next = if names.len() > limit { names.get(limit.saturating_sub(1)).cloned() } else { None };
    names.truncate(limit);

    let mut secrets = Vec::new();
    let mut prefixes = Vec::new();
    for name in names {
        let path = format!("{}{name}", listing.path());
        let Some(uri) = call.location.uri(&path) else { continue };
        if path.ends_with('/') {
            prefixes.push(uri);
            continue;
        }
        let record = if call.is_external() { None } else { SecretStore::listed_record(&listing, &name).await? };
        secrets.push(ListedSecret { uri, secret_id: record.map(|record| record.id.to_uuid()) });
    }

    respond(&routes::LIST_SECRETS, &SecretPage { secrets, prefixes, next })
}

/// Resolves the requested version and its value. A pinned read never falls back to another version.
fn resolve(
    context: &Context<'_>,
    reading: &ReadParams,
    found: FoundVersion,
) -> Result<(Arc<SecretRecord>, Version, SecretBytes), Refusal> {
    let FoundVersion { record, version, value } = found;
    let now = context.worker.app.barrier.effective_now();
    context.update_audit(|audit_context| audit_context.version_status = Some(version.status_at(now).name()));

    let may_be_pending = match &reading.version {
        VersionSelector::Current => false,
        VersionSelector::Number(_) => true,
        VersionSelector::Alias(name) => !matches!(name.as_str(), "current" | "previous"),
    };

    let value = value.live(!may_be_pending && version.status == Status::Pending)?;
    Ok((record, version, value))
}

fn version_metadata(version: &Version, now: Timestamp) -> VersionMetadata {
    let deletion = version.deletion.time();
    let is_deleted = version.is_deleted(now);
    VersionMetadata {
        version: version.number,
        status: version.status_at(now).name().into(),
        created: version.created.rfc3339_millis(),
        expires_at: version.expires.map(Timestamp::rfc3339_millis),
        delete_after: if is_deleted { None } else { deletion.map(Timestamp::rfc3339_millis) },
        deleted_at: if is_deleted { deletion.map(Timestamp::rfc3339_millis) } else { None },
        disable_after: version.disable_after.map(Timestamp::rfc3339_millis),
        disabled_at: version.disabled_at.map(Timestamp::rfc3339_millis),
        created_by: version.created_by.as_deref().map(attribution),
        deleted_by: version.deleted_by.as_deref().map(attribution),
        destroyed_by: version.destroyed_by.as_deref().map(attribution),
    }
}

fn attribution(by: &Attribution) -> api::Attribution {
    api::Attribution {
        actor: by.actor.to_string(),
        client_id: by.client.id(),
        entity_id: if let Client::Entity(id) = by.client { Some(id.to_uuid()) } else { None },
        operation: by.operation.name().into(),
    }
}
