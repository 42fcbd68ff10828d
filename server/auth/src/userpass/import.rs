//! Imports users from Vault, with their bcrypt password hashes.

use keyward_core::error::Refusal;
use keyward_core::pipeline::import::{ImportInput, ImportTarget, Importer, Prepared, state_of};
use keyward_crypto::PasswordHash;
use keyward_model::Table;

use super::user::{self, User};
use super::users;
use crate::mfa;
use crate::text::check_name;

/// Imports a user by name. The rehash at the first login does not count as a local change.
pub(super) const USER: Importer = Importer {
    prefix: "users/",
    object: "imported users",
    read_state: |draft, at| {
        let found = user::get(draft, at.mount.id, at.name)?;
        found.map(|user| state_of(&(user.password_fingerprint(), &user.token))).transpose()
    },
    prepare,
    remove: |draft, at| {
        let key = keyward_core::rows::folder::tree(at.mount.id).key(draft.keyring(), at.name);
        Ok(draft.remove(Table::Entries, &key)?)
    },
    keeps_removals: false,
    audit: None,
};

fn prepare<'a>(at: ImportTarget<'a>, given: ImportInput<'a>) -> Result<Prepared<'a>, Refusal> {
    check_name(at.name)?;
    let (params, note) = given.params(users::FIELDS)?;
    let hash = PasswordHash::from_bcrypt(&params.text("password_hash")?);
    let mut user = User::imported(&hash.map_err(|error| Refusal::malformed(error.to_string()))?);
    user.token.update(&params, &[])?;
    let prepared = Prepared::new(move |draft| {
        mfa::end_logins(draft, at.mount.id, at.name)?;
        user::put(draft, at.mount.id, at.name, &user)
    });
    Ok(Prepared { note, ..prepared })
}
