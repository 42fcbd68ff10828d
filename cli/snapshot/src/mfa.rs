//! The TOTP methods of login MFA, and people's keys. They serialize to the content of their import items.

use keyward_api::Hidden;
use serde::Serialize;

use crate::proto::Message;
use crate::snapshot::{flattened, present};
use crate::{Error, Items, Snapshot};

/// Hash functions, in the order of their stored numbers.
const ALGORITHMS: [&str; 3] = ["SHA1", "SHA256", "SHA512"];

/// The inputs of a code besides key and time.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct TotpParameters {
    /// The hash function, as the API names it.
    pub algorithm: &'static str,
    /// The length of a code.
    pub digits: u64,
    /// Seconds of a time step.
    pub period: u64,
    /// Steps before and after the present one whose codes are accepted.
    pub skew: u64,
}

/// A TOTP method.
#[derive(Debug, Serialize)]
pub struct TotpMethod {
    /// The id that enforcements, keys and clients refer to.
    #[serde(skip)]
    pub id: String,
    /// Its name, or empty.
    pub method_name: String,
    /// The name in authenticator apps.
    pub issuer: String,
    /// Bytes of a new key.
    pub key_size: u64,
    /// Pixels of the side of a QR code.
    pub qr_size: u64,
    /// Wrong codes before a lock.
    pub max_validation_attempts: u64,
    /// Those of new keys.
    #[serde(flatten)]
    pub parameters: TotpParameters,
}

/// The key of one entity for one method.
#[derive(Debug, Serialize)]
pub struct TotpKey {
    /// The id of the entity.
    #[serde(skip)]
    pub entity_id: String,
    /// The id of the method, which may have been deleted.
    #[serde(skip)]
    pub method_id: String,
    /// In base 32.
    pub key: Hidden,
    /// Those that the method had when the key was made.
    #[serde(flatten)]
    pub parameters: TotpParameters,
}

impl Snapshot {
    /// The login MFA methods of the type `totp`.
    pub fn totp_methods(&self) -> Items<'_, TotpMethod> {
        let all = self.store.items("sys/login-mfa/method/", |_, value| {
            let stored = Message::parse(value.expose())?;
            let Some(totp) = stored.message(6)? else { return Ok(None) };
            Ok(Some(TotpMethod {
                id: stored.text(3)?,
                method_name: stored.text(2)?,
                issuer: totp.text(1)?,
                parameters: parameters(&totp)?,
                key_size: totp.number(6)?,
                qr_size: totp.number(7)?,
                max_validation_attempts: totp.number(8)?,
            }))
        });
        present(all)
    }

    /// The TOTP keys of all entities.
    pub fn totp_keys(&self) -> Items<'_, TotpKey> {
        flattened(self.packed("packer/buckets/", |_, entity| self.keys_of(entity)))
    }

    /// The entity has the parameters, and an entry of its own has the secret.
    fn keys_of(&self, entity: &Message<'_>) -> Result<Vec<TotpKey>, Error> {
        let mut keys = Vec::new();
        for pair in entity.messages(10)? {
            let Some(totp) = pair.message(2)?.unwrap_or_default().message(2)? else { continue };
            let entity_id = entity.text(2)?;
            let method_id = pair.text(1)?;
            let stored =
                self.store.json(&format!("sys/mfa/totpkeys/{method_id}/{entity_id}"), |stored| stored.secret("key"))?;
            let key = stored.flatten().map_or(Hidden::new(totp.text(9)?), Hidden);
            keys.push(TotpKey { entity_id, method_id, parameters: parameters(&totp)?, key });
        }
        Ok(keys)
    }
}

/// A method and a key store them under the same numbers.
fn parameters(totp: &Message<'_>) -> Result<TotpParameters, Error> {
    let algorithm = usize::try_from(totp.number(3)?).ok().and_then(|number| ALGORITHMS.get(number).copied());
    Ok(TotpParameters {
        algorithm: algorithm.ok_or_else(|| Error::field("algorithm"))?,
        digits: totp.number(4)?,
        period: totp.number(2)?,
        skew: totp.number(5)?,
    })
}
