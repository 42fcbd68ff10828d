//! Imports roles and secret IDs from Vault. Vault stores only an HMAC of each secret ID, so the role is imported with
//! its HMAC key.

use keyward_api::import::content::ROLE_KEY;
use keyward_api::import::{Hidden, content};
use keyward_core::error::Refusal;
use keyward_core::pipeline::import::{
    ImportInput, ImportTarget, Importer, Prepared, missing_dependency, state_of, unknown_format,
};
use keyward_model::{Id, SecretBytes};
use keyward_state::Draft;
use keyward_wire::fields::Field;

use super::role::{self, Role};
use super::rows::{self, Key};
use super::secret_id::{Digest, SecretId};
use crate::text::check_name;

pub(super) const IMPORTERS: &[Importer] = &[
    Importer {
        prefix: "role/",
        object: "imported roles",
        read_state: |draft, at| {
            rows::role(draft, at.mount.id, at.name)?.map(|role| state_of(&Role { newest: None, ..role })).transpose()
        },
        prepare: role,
        remove: |draft, at| match rows::role(draft, at.mount.id, at.name)? {
            Some(role) => rows::remove_role(draft, at.mount.id, &role),
            None => Ok(()),
        },
        keeps_removals: false,
        audit: None,
    },
    Importer {
        prefix: "secret-id/",
        object: "imported secret ids",
        read_state: secret_id_state,
        prepare: secret_id,
        remove: |draft, at| match find(draft, at)? {
            Some((key, secret)) => rows::remove_secret_id(draft, at.mount.id, &key, &secret),
            None => Ok(()),
        },
        keeps_removals: false,
        audit: None,
    },
];

/// Imports a role. A different HMAC key makes it a new role, which invalidates the old role's secret IDs.
fn role<'a>(at: ImportTarget<'a>, given: ImportInput<'a>) -> Result<Prepared<'a>, Refusal> {
    check_name(at.name)?;
    let (params, note) = given.params(&[Field::group(role::FIELDS), Field::text(ROLE_KEY)])?;
    let mut role = Role::new(at.name, Id::random(at.worker.app.barrier.entropy()), String::new());
    role.update(&params, true)?;
    role.hmac_key = params.verbatim(ROLE_KEY)?.map(Hidden::new);
    if role.role_id.is_empty() || role.hmac_key.is_none() {
        return Err(unknown_format());
    }

    let put = move |draft: &mut Draft<'_>| match rows::role(draft, at.mount.id, at.name)? {
        Some(before) if before.hmac_key == role.hmac_key => {
            rows::put_role(draft, at.mount.id, &Role { id: before.id, ..role.clone() }, Some(&before))
        }
        before => {
            before.map_or(Ok(()), |before| rows::remove_role(draft, at.mount.id, &before))?;
            rows::put_role(draft, at.mount.id, &role, None)
        }
    };
    Ok(Prepared { note, ..Prepared::new(put) })
}

/// Splits an item name into role name and accessor.
fn parts(at: ImportTarget<'_>) -> Result<(&str, &str), Refusal> {
    at.name.split_once('/').ok_or_else(unknown_format)
}

/// Finds an imported secret ID. Rows of a deleted role remain until they are reaped and are treated as absent.
fn find(draft: &mut Draft<'_>, at: ImportTarget<'_>) -> Result<Option<(Key, SecretId)>, Refusal> {
    let (role, accessor) = parts(at)?;
    let Some((key, owner)) = rows::by_accessor(draft, at.mount.id, accessor)? else { return Ok(None) };
    if rows::role(draft, at.mount.id, role)?.is_none_or(|role| role.id != owner) {
        return Ok(None);
    }
    Ok(rows::secret_id(draft, &key)?.map(|secret| (key, secret)))
}

fn secret_id_state(draft: &mut Draft<'_>, at: ImportTarget<'_>) -> Result<Option<SecretBytes>, Refusal> {
    find(draft, at)?.map(|(_, secret)| state_of(&secret)).transpose()
}

/// Imports a secret ID. If it is in use on both servers, the lower number of remaining uses wins.
fn secret_id<'a>(at: ImportTarget<'a>, given: ImportInput<'a>) -> Result<Prepared<'a>, Refusal> {
    let given: content::SecretId = given.parse()?;
    let (role, accessor) = parts(at)?;
    let content::SecretId { role_key, hmac, created, updated, expires, ttl_s, uses, .. } = given;
    if uses < 0 {
        return Err(unknown_format());
    }

    let secret = SecretId {
        digest: Digest::RoleKey,
        lineage: Vec::new(),
        logins: None,
        rotation: None,
        predecessor_end: None,
        accessor: accessor.to_owned(),
        created,
        updated,
        expires,
        ttl_s,
        uses,
        metadata: given.metadata,
        cidr_list: given.cidr_list,
        token_bound_cidrs: given.token_bound_cidrs,
    };

    let put = move |draft: &mut Draft<'_>| {
        let role = rows::role(draft, at.mount.id, role)?.filter(|role| role.hmac_key.as_ref() == Some(&role_key));
        let role = role.ok_or(missing_dependency("its role has not been imported"))?;

        let key = rows::digest_key(draft.keyring(), role.id, hmac.expose());
        let mut secret = secret.clone();
        if let Some(existing) = rows::secret_id(draft, &key)? {
            if existing.uses > 0 && secret.uses > 0 {
                secret.uses = secret.uses.min(existing.uses);
            }
            rows::remove_secret_id(draft, at.mount.id, &key, &existing)?;
        }
        rows::put_secret_id(draft, at.mount.id, role.id, &key, &secret)
    };
    Ok(Prepared { merges: true, ..Prepared::new(put) })
}
