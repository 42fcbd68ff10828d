//! The issuer, keys and roles of identity tokens.

use keyward_api::Hidden;
use keyward_api::import::content::{Jwk, SigningKey};

use crate::definitions::IDENTITY_TOKEN_ROLE;
use crate::json::Json;
use crate::{Definition, Error, Items, Snapshot};

impl Snapshot {
    /// The configured issuer of identity tokens.
    ///
    /// # Errors
    /// The entry cannot be read.
    pub fn token_issuer(&self) -> Result<Option<String>, Error> {
        // Vault's path ends with a slash, which the `file` storage drops.
        let mut found = self.store.objects(&self.token_path("config"), |_, stored| stored.text("issuer"));
        Ok(found.next().transpose()?.filter(|issuer| !issuer.is_empty()))
    }

    /// The roles of identity tokens, with paths below `identity/`.
    pub fn identity_token_roles(&self) -> Items<'_, Definition> {
        self.store.objects(&self.token_path("roles/"), |name, stored| IDENTITY_TOKEN_ROLE.definition(name, stored))
    }

    /// The keys of identity tokens, with their names. A JSON Web Key is empty if Vault has not generated it.
    pub fn signing_keys(&self) -> Items<'_, (String, SigningKey)> {
        self.store.objects(&self.token_path("named_keys/"), move |name, mut stored| {
            let mut key = SigningKey {
                algorithm: stored.text("signing_algorithm")?,
                allowed_client_ids: stored.texts("allowed_client_ids")?,
                rotation_period_s: stored.signed_seconds("rotation_period")?,
                verification_ttl_s: stored.signed_seconds("verification_ttl")?,
                next_rotation: stored.time("next_rotation")?.unwrap_or_default(),
                current: jwk(&stored.take_object("signing_key")?.unwrap_or_default())?,
                next: jwk(&stored.take_object("next_signing_key")?.unwrap_or_default())?,
                retired: Vec::new(),
            };
            for member in stored.take_objects("key_ring")? {
                let id = member.text("key_id")?;
                if [&key.current, &key.next].iter().any(|jwk| jwk.get("kid").is_some_and(|kid| kid.expose() == id)) {
                    continue;
                }
                // After a change of algorithm, Vault sets no end for the former keys.
                let until = member.time("expire_at")?.unwrap_or(key.next_rotation.plus_seconds(key.verification_ttl_s));
                let public = self.store.json(&self.token_path(&format!("public_keys/{id}")), |stored| jwk(&stored))?;
                key.retired.extend(public.map(|public| (public, until)));
            }

            Ok((name.to_owned(), key))
        })
    }

    fn token_path(&self, below: &str) -> String {
        format!("{}oidc_tokens/{below}", self.builtin("identity").map_or("", |mount| mount.folder.as_str()))
    }
}

fn jwk(stored: &Json) -> Result<Jwk, Error> {
    let mut members = Jwk::new();
    for name in stored.names() {
        members.extend(stored.secret(&name)?.map(|value| (name, Hidden(value))));
    }
    Ok(members)
}
