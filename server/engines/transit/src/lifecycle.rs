//! Creates, rotates, configures, trims and deletes keys.

use keyward_api::error::Code;
use keyward_approvals::changes::{self, Change};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::runtime::events::change::Kind;
use keyward_core::runtime::events::mark_resource;
use keyward_model::Id;
use keyward_model::event::EventKind;
use keyward_state::Draft;
use keyward_transit_keys::{KeyError, KeyType, KeyVersion, Parameters};
use keyward_wire::fields::{Field, Params};
use keyward_wire::response::ApiResponse;

use crate::endpoints::OBJECT;
use crate::key::{Key, changed_meanwhile, rotation_period};
use crate::rows::{self, KEYS};
use crate::{cache, describe, offload, refusal, removal};

pub(crate) const NAME: Field = Field::captured("name");
pub(crate) const DEFAULT_TYPE: &str = "aes256-gcm96";

pub(crate) const KEY_FIELDS: &[Field] = &[
    Field::text("type"),
    Field::bool("derived"),
    Field::bool("convergent_encryption"),
    Field::bool("exportable"),
    Field::bool("allow_plaintext_backup"),
    Field::text("context"),
    Field::duration("auto_rotate_period").restricts(),
    Field::int("key_size"),
    Field::group(ROTATE_FIELDS),
    Field::text("parameter_set").harmless(OTHER_TYPE),
    Field::text("hybrid_key_type_ec").harmless(OTHER_TYPE),
    Field::text("hybrid_key_type_pqc").harmless(OTHER_TYPE),
];
pub(crate) const CONFIG_FIELDS: &[Field] = &[
    NAME,
    Field::int("min_decryption_version").restricts(),
    Field::int("min_encryption_version").restricts(),
    // Terraform's provider sends this spelling for a new key, which has no older version to exclude.
    Field::int("min_encryption_versoin").harmless("the name is min_encryption_version"),
    Field::bool("deletion_allowed"),
    Field::bool("exportable"),
    Field::bool("allow_plaintext_backup"),
    Field::duration("auto_rotate_period").restricts(),
];
pub(crate) const OTHER_TYPE: &str = "it applies only to a key type that is refused";
pub(crate) const ROTATE_FIELDS: &[Field] =
    &[NAME, Field::text("managed_key_id").harmless(OTHER_TYPE), Field::text("managed_key_name").harmless(OTHER_TYPE)];
pub(crate) const TRIM_FIELDS: &[Field] = &[NAME, Field::int("min_available_version")];

/// Creates a key. An existing one is returned unchanged; only Vault's clients get one with other settings.
pub(crate) async fn create(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let params = context.params;
    let mount = context.mount()?.id;
    let auto_rotate_period_s = rotation_period(params)?.unwrap_or(0);
    let exportable = params.flag("exportable")?;
    let allow_plaintext_backup = params.flag("allow_plaintext_backup")?;
    let key_type = params.string("type")?.unwrap_or(DEFAULT_TYPE.into());
    let key_type = KeyType::parse(&key_type)
        .ok_or_else(|| Refusal::malformed_as(Code::UNKNOWN_KEY_TYPE, format!("unknown key type {key_type}")))?;
    let size = params.int("key_size")?.unwrap_or(0);
    let size = usize::try_from(size).map_err(|_| Refusal::malformed(format!("invalid key_size {size}")))?;
    let parameters = Parameters::new(key_type, params.flag("derived")?, params.flag("convergent_encryption")?, size);
    let set_kind = |kind| context.update_audit(|audit| audit.kind = kind);

    let key = match (cache::find(context.worker, mount, name)?, parameters) {
        (Some(existing), Ok(_) | Err(KeyError::Failed(_))) => {
            set_kind(EventKind::SysRead);
            Key::clone(&existing)
        }
        (_, parameters) => {
            let version = offload::generate(context.worker, parameters.map_err(refusal)?).await?;
            let decide = |draft: &mut Draft<'_>| {
                // Another request may have created the key while this one was generated.
                let existing = KEYS.get(draft, mount, name)?;
                set_kind(if existing.is_some() { EventKind::SysRead } else { EventKind::KeyChanged });
                if let Some(existing) = existing {
                    return Ok(existing);
                }
                let key = Key::new(Id::random(draft.entropy()), name, &version);
                let mut key = Key { exportable, allow_plaintext_backup, auto_rotate_period_s, ..key };
                rows::add_version(draft, mount, &mut key, &version)?;
                record_version(context, key.latest_version);
                Ok(key)
            };
            context.write(decide).await?
        }
    };

    let differences = [
        ("type", key_type != key.parameters.key_type),
        ("key_size", size != 0 && size != key.parameters.key_size),
        ("derived", params.flag("derived")? != key.parameters.derived()),
        ("convergent_encryption", params.flag("convergent_encryption")? != key.parameters.convergent),
        ("exportable", exportable != key.exportable),
        ("allow_plaintext_backup", allow_plaintext_backup != key.allow_plaintext_backup),
        ("auto_rotate_period", auto_rotate_period_s != key.auto_rotate_period_s),
    ];
    if context.request.is_from_keyward()
        && let Some((field, _)) = differences.iter().find(|(field, differs)| *differs && params.get(field).is_some())
    {
        return Err(Refusal::malformed(format!(
            "the key exists with another `{field}`: choose a new name, or change what can be changed at keys/{name}/config"
        )));
    }
    respond(context, &key, None).await
}

pub(crate) async fn rotate(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?.id;
    let found = cache::find(context.worker, mount, name)?
        .ok_or(Refusal::malformed_as(Code::TRANSIT_KEY_NOT_FOUND, "key not found"))?;
    found.check_rotatable().map_err(refusal)?;

    let version = offload::generate(context.worker, found.parameters).await?;
    let decide = |draft: &mut Draft<'_>| {
        let mut key = reload(draft, mount, &found)?;
        add_generated(draft, mount, &mut key, &version)?;
        record_version(context, key.latest_version);
        Ok(key)
    };
    let key = context.write(decide).await?;
    respond(context, &key, None).await
}

/// Adds a generated version. The key then no longer counts as imported.
pub(crate) fn add_generated(
    draft: &mut Draft<'_>,
    mount: Id,
    key: &mut Key,
    version: &KeyVersion,
) -> Result<(), Refusal> {
    key.check_rotatable().map_err(refusal)?;
    key.imported = false;
    rows::add_version(draft, mount, key, version)
}

pub(crate) async fn configure(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let params = context.params;
    let mount = context.mount()?.id;
    let decide = |draft: &mut Draft<'_>| {
        let before = KEYS.get(draft, mount, name)?;
        let before =
            before.ok_or_else(|| Refusal::malformed(format!("no existing key named {name} could be found")))?;
        let key = configured(&before, params)?;
        if (key.exportable, key.allow_plaintext_backup) != (before.exportable, before.allow_plaintext_backup) {
            let change = change_of(context, &key, "allow exports of")?;
            changes::gate(draft, context.authorizer()?, &change.with_texts(protection(&before), protection(&key)))?;
        }

        if key.min_decryption_version != before.min_decryption_version {
            let is_raised = key.min_decryption_version > before.min_decryption_version;
            mark_resource(draft, mount, name, if is_raised { Kind::VersionDisabled } else { Kind::VersionEnabled })?;
        }

        if key != before {
            rows::put_key(draft, mount, &key)?;
        }
        Ok(key)
    };

    let key = context.write(decide).await?;
    let warning = (params.int("min_decryption_version")? == Some(0)).then_some(
        "since Vault 0.3 (prior to the OpenBao fork), transit key numbering starts at 1; forcing minimum to 1",
    );
    respond(context, &key, warning).await
}

fn configured(before: &Key, params: &Params<'_>) -> Result<Key, Refusal> {
    let mut key = before.clone();
    let latest = before.latest_version;
    let minimum = |purpose: &str| match params.int(&format!("min_{purpose}_version"))? {
        None => Ok(None),
        Some(..0) => Err(Refusal::malformed(format!("min {purpose} version cannot be negative"))),
        Some(number) => u32::try_from(number).ok().filter(|number| *number <= latest).map(Some).ok_or_else(|| {
            Refusal::malformed(format!("cannot set min {purpose} version of {number}, latest key version is {latest}"))
        }),
    };

    let decryption = minimum("decryption")?.unwrap_or(key.min_decryption_version).max(1);
    let encryption = minimum("encryption")?.unwrap_or(key.min_encryption_version);
    if encryption > 0 && encryption < decryption {
        return Err(Refusal::malformed(format!(
            "cannot set min encryption/decryption values; min encryption version of {encryption} must be greater \
             than or equal to min decryption version of {decryption}"
        )));
    }

    key.min_decryption_version = decryption;
    key.min_encryption_version = encryption;
    key.deletion_allowed = params.bool("deletion_allowed")?.unwrap_or(key.deletion_allowed);

    // These cannot be taken back: the material may have left already.
    key.exportable |= params.flag("exportable")?;
    key.allow_plaintext_backup |= params.flag("allow_plaintext_backup")?;
    key.auto_rotate_period_s = rotation_period(params)?.unwrap_or(key.auto_rotate_period_s);
    if encryption < key.min_available_version && encryption != before.min_encryption_version {
        return Err(Refusal::malformed("min encryption version should not be less than min available version"));
    }
    if decryption < key.min_available_version {
        return Err(Refusal::malformed("min decryption version should not be less then min available version"));
    }
    Ok(key)
}

pub(crate) async fn trim(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?.id;
    let decide = |draft: &mut Draft<'_>| {
        let mut key = KEYS.get(draft, mount, name)?.ok_or(Refusal::malformed("invalid key name"))?;
        let oldest = *key.stored_versions().start();
        let kept = oldest_to_keep(&key, context.params.int("min_available_version")?).map_err(Refusal::malformed)?;
        if kept > oldest {
            let change = change_of(context, &key, &format!("destroy the versions below {kept} of"))?;
            changes::gate(draft, context.authorizer()?, &change)?;
            removal::begin(draft, mount, key.id, oldest..=kept - 1)?;
            mark_resource(draft, mount, name, Kind::VersionDestroyed)?;
        }

        key.min_available_version = kept;
        rows::put_key(draft, mount, &key)?;
        record_version(context, kept);
        Ok(key)
    };
    let key = context.write(decide).await?;
    removal::finish(context.worker, mount).await?;
    respond(context, &key, None).await
}

fn oldest_to_keep(key: &Key, requested: Option<i64>) -> Result<u32, &'static str> {
    let requested = requested.ok_or("missing min_available_version")?;
    if requested < key.min_available_version.into() {
        Err("minimum available version cannot be decremented")
    } else if key.min_encryption_version == 0 {
        Err("minimum available version cannot be set when minimum encryption version is not set")
    } else if requested > key.min_encryption_version.into() {
        // The spelling is Vault's.
        Err("minimum available version cannot be greater than minmum encryption version")
    } else if requested > key.min_decryption_version.into() {
        Err("minimum available version cannot be greater than minimum decryption version")
    } else {
        u32::try_from(requested).ok().filter(|kept| *kept > 0).ok_or("minimum available version should be positive")
    }
}

pub(crate) async fn set_soft_deleted(context: &Context<'_>, name: &str, deleted: bool) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?.id;
    let decide = |draft: &mut Draft<'_>| {
        let mut key =
            KEYS.get(draft, mount, name)?.ok_or(Refusal::malformed_as(Code::TRANSIT_KEY_NOT_FOUND, "key not found"))?;
        if key.soft_deleted == deleted {
            let warning = if deleted { "key was already marked as soft deleted" } else { "key was already restored" };
            return Ok((key, Some(warning)));
        }
        key.soft_deleted = deleted;
        mark_resource(draft, mount, name, if deleted { Kind::SecretDeleted } else { Kind::SecretUndeleted })?;
        rows::put_key(draft, mount, &key)?;
        Ok((key, None))
    };
    let (key, warning) = context.write(decide).await?;
    respond(context, &key, warning).await
}

pub(crate) async fn delete(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?.id;
    let refused = |cause: &str| Refusal::malformed(format!("error deleting policy {name}: {cause}"));
    let decide = |draft: &mut Draft<'_>| {
        let key = KEYS.get(draft, mount, name)?.ok_or_else(|| refused("could not delete key; not found"))?;
        if !key.deletion_allowed {
            return Err(refused("deletion is not allowed for this key"));
        }
        changes::gate(draft, context.authorizer()?, &change_of(context, &key, "destroy")?)?;
        rows::remove_key(draft, mount, &key)
    };
    let response = context.write_no_content(decide).await?;
    removal::finish(context.worker, mount).await?;
    Ok(response)
}

/// Reads a key again in the command that changes it.
pub(crate) fn reload(draft: &mut Draft<'_>, mount: Id, found: &Key) -> Result<Key, Refusal> {
    KEYS.get(draft, mount, &found.name)?.filter(|key| key.id == found.id).ok_or_else(changed_meanwhile)
}

/// Describes a change to its approvers. `verb` precedes the key's name.
pub(crate) fn change_of(context: &Context<'_>, key: &Key, verb: &str) -> Result<Change, Refusal> {
    let summary = format!("{verb} the transit key {}{}", context.mount()?.path, key.name);
    Ok(Change::new(OBJECT, summary).bound_to(&key.id.0))
}

pub(crate) fn record_version(context: &Context<'_>, number: u32) {
    context.update_audit(|audit| audit.version = Some(number.into()));
}

fn protection(key: &Key) -> String {
    format!("exportable: {}\nallow_plaintext_backup: {}\n", key.exportable, key.allow_plaintext_backup)
}

async fn respond(context: &Context<'_>, key: &Key, warning: Option<&str>) -> Result<ApiResponse, Refusal> {
    let response = match describe::to_json(context, key, Vec::new()).await {
        // The change was made, so the error must not suggest otherwise.
        Err(Refusal::Sealed | Refusal::Unavailable(_)) => return Err(Refusal::OutcomeUnknown),
        description => ApiResponse::json(description?),
    };
    Ok(response.and_warn(Vec::from_iter(warning.map(str::to_owned))))
}
