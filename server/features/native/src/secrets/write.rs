//! Write handlers of the native API: maps an action to a change and builds the response.

use keyward_api::routes::secrets as routes;
use keyward_api::secrets::{
    AddedVersion, ChangedVersion, CreatedSecret, MovedAlias, SecretAttributes, SecretDescription,
};
use keyward_core::authorization::secret::{Change, Lifecycle, ReadMetadata};
use keyward_core::error::{Detail, Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::request::input;
use keyward_core::request::input::invalid;
use keyward_kv::{Attributes, DESCRIPTION, KvError, LifecycleError, SecretRecord, Status, to_stored};
use keyward_model::Timestamp;
use keyward_secrets::store::{ChangeError, ChangeOutcome, SecretStore, Stance};
use keyward_wire::response::ApiResponse;

use super::call::NativeRequest;
use super::read::owner_team;
use super::route::Action;

/// The change for an action; `None` if it changes no record.
pub(super) fn change_of(action: &Action) -> Option<Change> {
    Some(match action {
        Action::Read(_) | Action::Show(_) | Action::List { .. } | Action::Schedule | Action::Egress => return None,
        Action::Create(attributes, labels) => Change::Create { attributes: attributes.clone(), labels: labels.clone() },
        Action::Write { value, status, expected, expires } => {
            let data = to_stored(input::whole_value(crate::raw(value)).expose());
            Change::Write { data, cas: expected.map(input::signed), status: *status, expires: *expires }
        }
        Action::Lifecycle(change) => Change::Lifecycle(change.clone()),
    })
}

/// Applies the change in one command. A no-op writes nothing.
///
/// # Errors
/// The secret or version does not exist, a compare-and-swap fails, the version's status forbids the change, or it
/// does harm that the request does not accept.
pub(super) async fn apply(context: &Context<'_>, call: &NativeRequest) -> Result<ApiResponse, Refusal> {
    let authorization = context.authorization::<Change>()?;
    // The route has read its body, so `force` is well-formed where there is one.
    let force = context.params.body().and_then(|body| serde_json::from_str(body.get("force")?.text()).ok());
    let stance = Stance::of_own_route(context, &authorization, force.unwrap_or_default()).await?;

    let render = |ChangeOutcome { record, versions, .. }| {
        let record = record.ok_or(Refusal::Problem(Problem::SECRET_NOT_FOUND))?;
        // A write that changes nothing has the current version as its result.
        let version = versions.last().copied().unwrap_or(record.current_number());
        response(call, authorization.operation(), &record, version)
            .ok_or_else(|| Refusal::internal("the changed version or alias is missing"))?
    };

    let apply = |draft: &mut keyward_state::Draft<'_>| {
        SecretStore::apply(draft, &authorization, &stance).map_err(|error| match error {
            ChangeError::Missing => Refusal::Problem(Problem::SECRET_NOT_FOUND),
            ChangeError::Exists => Refusal::explained(Problem::CAS_MISMATCH, "a secret already exists at this path"),
            ChangeError::Kv(KvError::CasRequired) => {
                invalid("`expected_version` must be a number: this secret or mount requires check-and-set")
            }
            ChangeError::Kv(KvError::MetadataCasRequired) => {
                invalid("this secret or mount requires `metadata_cas`: patch the label `description` at `metadata/`")
            }
            ChangeError::Kv(KvError::CustomMetadata(_)) => {
                invalid("the secret has 64 labels already: remove one first")
            }
            ChangeError::Kv(KvError::CasMismatch) => Refusal::Problem(Problem::CAS_MISMATCH),
            ChangeError::Lifecycle(error) => lifecycle_error(&error, || authorization.may(&ReadMetadata)),
            other => other.into(),
        })
    };
    context.write_with_response(apply, render).await
}

/// `None` if the record lacks what the change has made.
fn response(
    call: &NativeRequest,
    change: &Change,
    record: &SecretRecord,
    written: u64,
) -> Option<Result<ApiResponse, Refusal>> {
    let secret_id = record.id.to_uuid();
    Some(match change {
        Change::Create { .. } => {
            let uri = call.location.uri(&call.location.path);
            respond(&routes::CREATE_SECRET, &CreatedSecret { secret_id, uri, created: record.created.rfc3339_millis() })
        }
        Change::Write { status, .. } => {
            let version = record.version(written)?;
            let added = AddedVersion {
                secret_id,
                version: version.number,
                status: status.name().into(),
                created: version.created.rfc3339_millis(),
                expires_at: version.deletion.time().map(Timestamp::rfc3339_millis),
            };
            respond(&routes::ADD_VERSION, &added)
        }
        Change::Lifecycle(Lifecycle::SetAlias { name, version, .. }) => {
            let revision = record.aliases.get(name)?.revision;
            respond(&routes::SET_ALIAS, &MovedAlias { secret_id, alias: name.clone(), version: *version, revision })
        }
        Change::Lifecycle(Lifecycle::Disable(number, ..)) => {
            respond(&routes::DISABLE_VERSION, &changed(record, *number)?)
        }
        Change::Lifecycle(Lifecycle::Enable(number)) => respond(&routes::ENABLE_VERSION, &changed(record, *number)?),
        Change::Lifecycle(Lifecycle::Destroy(number)) => respond(&routes::DESTROY_VERSION, &changed(record, *number)?),
        Change::Lifecycle(Lifecycle::SetOwner(_)) => respond(&routes::SET_OWNER, &attributes(record)),
        Change::Lifecycle(Lifecycle::Classify { .. }) => respond(&routes::SET_CLASSIFICATION, &attributes(record)),
        Change::Lifecycle(Lifecycle::Describe(_)) => {
            let description = record.custom_metadata.get(DESCRIPTION).cloned();
            respond(&routes::SET_DESCRIPTION, &SecretDescription { secret_id, description })
        }
        _ => Ok(ApiResponse::no_content()),
    })
}

fn changed(record: &SecretRecord, version: u64) -> Option<ChangedVersion> {
    let status = record.version(version)?.status.name().into();
    Some(ChangedVersion { secret_id: record.id.to_uuid(), version, status })
}

fn attributes(record: &SecretRecord) -> SecretAttributes {
    let Attributes { classification, egress_only, .. } = record.attributes;
    let owner_team = owner_team(record).cloned();
    SecretAttributes { secret_id: record.id.to_uuid(), owner_team, classification, egress_only }
}

/// Converts a lifecycle error. Only callers who may read the metadata learn where an alias points.
fn lifecycle_error(error: &LifecycleError, may_read_metadata: impl FnOnce() -> bool) -> Refusal {
    let conflict = |text| Refusal::explained(Problem::VERSION_STATE_CONFLICT, text);
    match error {
        LifecycleError::VersionNotFound(_) => Refusal::Problem(Problem::SECRET_VERSION_NOT_FOUND),
        LifecycleError::StateConflict(Status::Disabled) | LifecycleError::Disabled(_) => {
            conflict("the version is disabled: enable it first")
        }
        LifecycleError::StateConflict(Status::Destroyed) => conflict("the version is destroyed"),
        LifecycleError::StateConflict(Status::Current) => {
            conflict("`current` points to the version: promote another first")
        }
        LifecycleError::StateConflict(Status::Previous) => conflict("the version is still readable: disable it first"),
        LifecycleError::StateConflict(Status::Pending) => conflict("the version is pending: promote it first"),
        LifecycleError::Deleted => conflict("the version is deleted: undelete it first"),
        LifecycleError::Expired(_) => conflict("the version has expired: write a new one"),
        LifecycleError::Referenced => conflict("an alias points to the version: move it first"),
        LifecycleError::Retained { .. } => {
            conflict("the version is still in its retention period: see `lifecycle.retention_min_s`")
        }
        LifecycleError::AliasMismatch { actual } if may_read_metadata() => {
            Refusal::Explained(Problem::ALIAS_CAS_MISMATCH, Detail::Actual(*actual))
        }
        LifecycleError::AliasMismatch { .. } | LifecycleError::AliasNotFound => {
            Refusal::Problem(Problem::ALIAS_CAS_MISMATCH)
        }
        LifecycleError::AliasReserved => Refusal::Problem(Problem::ALIAS_RESERVED),
        LifecycleError::AliasInvalid => Refusal::Problem(Problem::INVALID_ALIAS),
        LifecycleError::TooManyAliases => invalid("a secret has at most 8 custom aliases: remove one first"),
    }
}
