//! Auth method data that cannot be written back through Vault's API: keys, hashes and revoked serial numbers.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use keyward_api::Hidden;
use keyward_api::import::content::SecretId;
use keyward_model::Secret;
use sha2::{Digest as _, Sha256};

use crate::definitions::{APPROLE, USER};
use crate::json::Json;
use crate::snapshot::{or_error, present};
use crate::{Definition, Error, Items, Mount, Snapshot};

/// A role of AppRole.
#[derive(Debug)]
pub struct AppRole {
    /// In lower case.
    pub name: String,
    /// `role/NAME`, without the role id.
    pub definition: Definition,
    /// The role ID used to log in.
    pub role_id: Secret<String>,
    /// The key, as text, of the HMAC-SHA-256 of its secret ids.
    pub hmac_key: Secret<String>,
    /// Whether its secret IDs are local (not replicated), and so stored under a separate prefix.
    local: bool,
    /// Roles from early releases index their secret IDs by the name in its original case.
    keeps_case: bool,
}

/// A user of userpass.
#[derive(Debug)]
pub struct User {
    /// `users/NAME`, without a password.
    pub definition: Definition,
    /// The password's bcrypt hash, such as `$2a$10$…`.
    pub bcrypt: Secret<String>,
}

/// A CRL of the `cert` auth method. Vault stores only its serial numbers, so it cannot be recreated through the API.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Crl {
    /// In lower case.
    pub name: String,
    /// The URL that Vault fetched it from, unless it was uploaded directly.
    pub url: Option<String>,
    /// Revoked serial numbers in decimal. Vault rejects a chain containing any of them, regardless of issuer.
    pub serials: Vec<String>,
}

impl Snapshot {
    /// The roles of an `approle` mount.
    pub fn approles(&self, mount: &Mount) -> Items<'_, AppRole> {
        self.store.objects(&format!("{}role/", mount.folder), |name, mut stored| {
            let local = stored.text("secret_id_prefix")? == "secret_id_local/";
            stored.set("local_secret_ids", local.into());
            Ok(AppRole {
                name: name.to_owned(),
                role_id: stored.secret("role_id")?.ok_or_else(|| Error::field("role_id"))?,
                hmac_key: stored.secret("hmac_key")?.ok_or_else(|| Error::field("hmac_key"))?,
                local,
                keeps_case: !stored.flag("lower_case_role_name")?,
                definition: APPROLE.definition(name, stored)?,
            })
        })
    }

    /// The secret IDs of `role` with their accessors, also expired ones. Partially deleted ones, which Vault rejects,
    /// are omitted.
    pub fn secret_ids(&self, mount: &Mount, role: &AppRole) -> Items<'_, (String, SecretId)> {
        or_error(self.secret_ids_of(&mount.folder, role))
    }

    /// The users of a `userpass` mount.
    pub fn users(&self, mount: &Mount) -> Items<'_, User> {
        self.store.objects(&format!("{}user/", mount.folder), |name, stored| {
            let encoded = stored
                .secret("PasswordHash")?
                .ok_or_else(|| Error::entry("has no password hash; set the password again"))?;
            let hash = STANDARD.decode(encoded.expose()).ok().and_then(|hash| String::from_utf8(hash).ok());
            let bcrypt = Secret::new(hash.ok_or_else(|| Error::field("PasswordHash"))?);
            Ok(User { definition: USER.definition(name, stored)?, bcrypt })
        })
    }

    /// The CRLs of a `cert` mount. Migrating its certificates without them would accept revoked certificates.
    pub fn crls(&self, mount: &Mount) -> Items<'_, Crl> {
        self.store.objects(&format!("{}crls/", mount.folder), |name, mut stored| {
            let url = stored.take_object("cdp")?.map(|source| source.text("url")).transpose()?;
            Ok(Crl { name: name.to_owned(), url, serials: stored.take_object("serials")?.unwrap_or_default().names() })
        })
    }

    fn secret_ids_of(&self, folder: &str, role: &AppRole) -> Result<Items<'_, (String, SecretId)>, Error> {
        let salt = self.store.text(&format!("{folder}salt"))?.unwrap_or_else(|| Secret::new(String::new()));
        let salted =
            move |text: &str| hex::encode(Sha256::new_with_prefix(salt.expose()).chain_update(text).finalize());
        let mut name = role.name.clone();
        if role.keeps_case {
            let index = format!("{folder}role_id/{}", salted(role.role_id.expose()));
            name = self.store.json(&index, |index| index.text("name"))?.unwrap_or(name);
        }

        let mac =
            Hmac::<Sha256>::new_from_slice(role.hmac_key.expose().as_bytes()).map_err(|_| Error::field("hmac_key"))?;
        let local = if role.local { "_local" } else { "" };
        let prefix =
            format!("{folder}secret_id{local}/{}/", hex::encode(mac.chain_update(name).finalize().into_bytes()));
        let accessors = format!("{folder}accessor{local}/");
        let role_key = Hidden::new(role.hmac_key.expose());

        Ok(present(self.store.objects(&prefix, move |hmac, stored| {
            let id = secret_id(hmac, &stored, role_key.clone())?;
            let accessor = stored.text("secret_id_accessor")?;
            Ok(self.store.spool.get(&format!("{accessors}{}", salted(&accessor)))?.map(|_| (accessor, id)))
        })))
    }
}

fn secret_id(name: &str, stored: &Json, role_key: Hidden) -> Result<SecretId, Error> {
    let mut hmac = Secret::new([0; 32]);
    hex::decode_to_slice(name, hmac.expose_mut()).map_err(|_| Error::entry("is not named by an HMAC"))?;

    let uses = [stored.count("secret_id_num_uses")?, stored.count("SecretIDNumUses")?];
    Ok(SecretId {
        role_key,
        hmac: Hidden::new(hex::encode(hmac.expose())),
        uses: i64::try_from(uses.into_iter().filter(|uses| *uses != 0).min().unwrap_or(0)).unwrap_or(i64::MAX),
        ttl_s: stored.seconds("secret_id_ttl")?.cast_signed(),
        created: stored.time("creation_time")?.unwrap_or_default(),
        updated: stored.time("last_updated_time")?.unwrap_or_default(),
        expires: stored.time("expiration_time")?,
        metadata: stored.pairs("metadata")?,
        cidr_list: stored.texts("cidr_list")?,
        token_bound_cidrs: stored.texts("token_cidr_list")?,
    })
}
