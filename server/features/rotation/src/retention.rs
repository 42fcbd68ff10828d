//! Destroys the old version of a completed rotation after the chosen retention, and later removes the rotation.

use std::cell::RefCell;

use keyward_approvals::{Settings, changes};
use keyward_core::authorization::secret::Change;
use keyward_core::error::Refusal;
use keyward_core::request::input::invalid;
use keyward_kv::Status;
use keyward_model::event::EventKind;
use keyward_secrets::store::{KV2, SecretStore, Stance};
use keyward_state::Draft;
use keyward_usage::SecretKey;

use crate::rotation::{Rotation, RotationId, State};
use crate::scope::Scope;
use crate::target::kv;
use crate::{rows, schedules};

/// Checks that the caller could destroy version `number` after this time. A number that is not known yet is 0.
pub(crate) fn check(scope: &Scope<'_>, seconds: Option<u32>, number: u64) -> Result<(), Refusal> {
    let Some(seconds) = seconds else { return Ok(()) };
    if scope.mount.kind != KV2 {
        return Err(invalid("`destroy_after_seconds` is only for KV version 2 secrets that this server stores"));
    }

    // The schedule of a folder is checked for each secret, when its rotation starts.
    if let Some(caller) = scope.caller.filter(|_| !schedules::is_folder(&scope.path)) {
        let unused = RefCell::new(scope.audit.borrow().clone());
        caller.with_record(&unused).authorize(
            &scope.mount,
            &scope.path,
            Change::Destroy(vec![number.cast_signed()]),
        )?;
    }

    if seconds < scope.worker.app.config.lifecycle.retention_min_s {
        return Err(invalid("`destroy_after_seconds` is shorter than the server's `lifecycle.retention_min_s`"));
    }
    Ok(())
}

/// Consumes an approval to destroy `versions` later, for a request with these `terms`. False if approvals are off.
pub(crate) fn approve(
    draft: &mut Draft<'_>,
    scope: &Scope<'_>,
    versions: &str,
    terms: String,
) -> Result<bool, Refusal> {
    let Some(caller) = scope.caller else { return Ok(false) };
    let summary = format!("destroy {versions} of {}{} after a rotation", scope.mount.path, scope.path);
    let mut change = changes::Change::new("secret", summary).with_texts("", terms);
    if !schedules::is_folder(&scope.path)
        && let Some(record) = SecretStore::rotated_record(draft, &kv::continuation(scope)?)?
    {
        change = change.bound_to(&record.id.0);
    }
    changes::gate(draft, caller, &change.of_secret(&scope.mount, &scope.path))?;
    Ok(Settings::load(draft)?.is_on())
}

/// Destroys the replaced versions that are still disabled, and adds a warning for the others.
pub(crate) fn destroy(draft: &mut Draft<'_>, scope: &Scope<'_>, id: RotationId) -> Result<(), Refusal> {
    let Some(mut rotation) = rows::load_in(draft, id)?.filter(|it| it.destroy_at().is_some()) else { return Ok(()) };
    let authorization = kv::continuation(scope)?;
    let needs_approval = !rotation.plan.is_destruction_approved && Settings::of(scope.worker)?.is_on();

    // Another secret may have the path by now.
    let record =
        SecretStore::rotated_record(draft, &authorization)?.filter(|it| SecretKey::of_id(it.id) == rotation.usage_key);

    let mut numbers = Vec::new();
    for version in record.iter().flat_map(|record| &record.versions) {
        let number = version.number;

        // The right and the approval were not for earlier versions, which also have the history of the other keys.
        if !rotation.own_old_versions().contains(number) || version.status == Status::Destroyed {
            continue;
        }

        if version.status != Status::Disabled || version.disabled_at > rotation.entered(State::Completed) {
            rotation.warnings.push(format!("version {number} was not destroyed: it has been enabled again"));
        } else if needs_approval {
            rotation.warnings.push(format!("version {number} was not destroyed: that needs an approval now"));
        } else {
            numbers.push(number.cast_signed());
            let mut event = scope.audit.borrow().clone();
            event.set(EventKind::VersionDestroyed, "destroy", "kv2");
            event.version = Some(number);
            scope.audit.borrow_mut().add_record(event);
        }
    }

    if !numbers.is_empty() {
        SecretStore::apply(draft, &authorization.reauthorize(Change::Destroy(numbers))?, &Stance::Unjudged)?;
    }
    rotation.plan.destroy_after_s = None;
    rows::put(draft, &rotation)
}

/// Removes a finished rotation, unless it still tells which hook applies a key.
pub(crate) fn remove(draft: &mut Draft<'_>, scope: &Scope<'_>, rotation: &Rotation) -> Result<(), Refusal> {
    let has_secret = if scope.mount.kind == KV2 {
        let record = SecretStore::rotated_record(draft, &kv::continuation(scope)?)?;
        record.is_some_and(|it| SecretKey::of_id(it.id) == rotation.usage_key)
    } else {
        !scope.target().applies_values()
    };
    if has_secret && rows::is_last_of_a_key(draft, rotation)? {
        return rows::put(draft, &Rotation { kept_at: Some(draft.now()), ..rotation.clone() });
    }
    rows::remove(draft, rotation)
}
