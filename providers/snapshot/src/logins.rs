//! What log-in methods keep that their API does not take back: keys, hashes and revoked serial numbers.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use keyward_model::{Secret, Timestamp};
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
    /// What machines log in with.
    pub role_id: Secret<String>,
    /// The key, as text, of the HMAC-SHA-256 of its secret ids.
    pub hmac_key: Secret<String>,
    /// Its secret ids are not replicated, and stand in folders of their own.
    local: bool,
    /// Roles of early releases file their secret ids under the name as it was first written.
    keeps_case: bool,
}

/// A secret id. One whose end has passed may still be stored.
#[derive(Debug)]
pub struct SecretId {
    /// HMAC-SHA-256 of the secret id under [`AppRole::hmac_key`].
    pub hmac: Secret<[u8; 32]>,
    /// Names it without giving its rights.
    pub accessor: String,
    /// Uses that are left; zero for any number.
    pub num_uses: u64,
    /// Seconds that it was made with.
    pub ttl: u64,
    /// When it was made.
    pub created: Option<Timestamp>,
    /// When it was changed last.
    pub updated: Option<Timestamp>,
    /// `None`: never.
    pub end: Option<Timestamp>,
    /// Goes into its tokens.
    pub metadata: BTreeMap<String, String>,
    /// From where it may log in; empty for everywhere.
    pub cidr_list: Vec<String>,
    /// From where its tokens may be used; empty for what the role says.
    pub token_bound_cidrs: Vec<String>,
}

/// A user of userpass.
#[derive(Debug)]
pub struct User {
    /// In lower case.
    pub name: String,
    /// `users/NAME`, without a password.
    pub definition: Definition,
    /// Such as `$2a$10$…`.
    pub bcrypt: Secret<String>,
}

/// A revocation list of the certificate method. Vault keeps its serial numbers and not its text, so it has no API form.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Crl {
    /// In lower case.
    pub name: String,
    /// From where Vault fetched it, unless it was given as text.
    pub url: Option<String>,
    /// In decimal. Vault refuses a chain with any of them, whoever issued it.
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

    /// The secret ids of one of them. Those that Vault has half removed, and refuses, are left out.
    pub fn secret_ids(&self, mount: &Mount, role: &AppRole) -> Items<'_, SecretId> {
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
            Ok(User { name: name.to_owned(), definition: USER.definition(name, stored)?, bcrypt })
        })
    }

    /// The revocation lists of a `cert` mount. Whoever takes over its certificates without them lets revoked ones in.
    pub fn crls(&self, mount: &Mount) -> Items<'_, Crl> {
        self.store.objects(&format!("{}crls/", mount.folder), |name, mut stored| {
            let url = stored.take_object("cdp")?.map(|source| source.text("url")).transpose()?;
            Ok(Crl { name: name.to_owned(), url, serials: stored.take_object("serials")?.unwrap_or_default().names() })
        })
    }

    fn secret_ids_of(&self, folder: &str, role: &AppRole) -> Result<Items<'_, SecretId>, Error> {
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
        Ok(present(self.store.objects(&prefix, move |hmac, stored| {
            let id = secret_id(hmac, &stored)?;
            Ok(self.store.spool.get(&format!("{accessors}{}", salted(&id.accessor)))?.map(|_| id))
        })))
    }
}

fn secret_id(name: &str, stored: &Json) -> Result<SecretId, Error> {
    let mut hmac = Secret::new([0; 32]);
    hex::decode_to_slice(name, hmac.expose_mut()).map_err(|_| Error::entry("is not named by an HMAC"))?;
    let uses = [stored.count("secret_id_num_uses")?, stored.count("SecretIDNumUses")?];
    Ok(SecretId {
        hmac,
        accessor: stored.text("secret_id_accessor")?,
        num_uses: uses.into_iter().filter(|uses| *uses != 0).min().unwrap_or(0),
        ttl: stored.seconds("secret_id_ttl")?,
        created: stored.time("creation_time")?,
        updated: stored.time("last_updated_time")?,
        end: stored.time("expiration_time")?,
        metadata: stored.pairs("metadata")?,
        cidr_list: stored.texts("cidr_list")?,
        token_bound_cidrs: stored.texts("token_cidr_list")?,
    })
}
