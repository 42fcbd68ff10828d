//! Connection settings of an external store: parsing from a request, encrypted storage, and display.

use std::fmt;

use keyward_api::Hidden;
use keyward_api::mounts::{StoreAuth, StoreChange, StoreInfo};
use keyward_core::error::Refusal;
use keyward_model::{Secret, SecretBytes};
use keyward_peers::secret_text;
use keyward_providers::vault::{self, Engine, Login};
use serde::{Deserialize, Serialize};

/// Default mount path of the AppRole auth method.
const AUTH_MOUNT: &str = "approle";

/// The stored settings of an external store. The credentials are wiped on drop.
#[derive(Serialize, Deserialize)]
pub(super) struct Settings {
    /// The store's address, or a comma-separated list of addresses that serve the same data.
    pub(super) address: String,
    /// The path of its engine.
    mount: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    namespace: Option<String>,
    /// Its CA certificates, as PEM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ca_cert: Option<String>,
    /// The version of its KV engine, once it is known; 0 for a database engine.
    pub(super) version: u8,
    /// How Keyward logs in there.
    auth: Auth,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Auth {
    Token(#[serde(with = "secret_text")] Secret<String>),
    AppRole {
        mount: String,
        role_id: String,
        #[serde(with = "secret_text")]
        secret_id: Secret<String>,
    },
}

/// A member without the space around it; `None` if it is empty.
fn text(member: Option<&String>) -> Option<String> {
    member.map(|text| text.trim().to_owned()).filter(|text| !text.is_empty())
}

fn secret(member: Option<&Hidden>) -> Option<Secret<String>> {
    text(member.map(|hidden| hidden.0.expose())).map(Secret::new)
}

impl Settings {
    /// Reads the settings of a request. Omitted members keep their values from `before`.
    ///
    /// # Errors
    /// A member is missing, is one for files, or conflicts with another.
    pub(super) fn read(store: &StoreChange, before: Option<Self>) -> Result<Self, Refusal> {
        if store.path.is_some() || store.writable.is_some() {
            return Err(Refusal::malformed("`store.path` and `store.writable` are only for files"));
        }

        let auth = Auth::read(store, before.as_ref().map(|before| &before.auth))?;
        let address = text(store.address.as_ref());
        let ca_cert = text(store.ca_cert.get());
        let Some(before) = before else {
            let address = address.ok_or_else(|| Refusal::malformed("`store.address` must be the URL of the store"))?;
            let mount = text(store.mount.as_ref());
            let mount = mount
                .ok_or_else(|| Refusal::malformed("`store.mount` must be the path of a KV or database engine there"))?;
            let auth = auth.ok_or_else(|| {
                Refusal::malformed("`store` must have `role_id` and `secret_id` of an AppRole there, or a `token`")
            })?;
            return Ok(Self { address, mount, namespace: text(store.namespace.get()), ca_cert, version: 0, auth });
        };

        let changes_target = address.as_ref().is_some_and(|address| *address != before.address)
            || ca_cert.as_ref().is_some_and(|ca_cert| Some(ca_cert) != before.ca_cert.as_ref());
        // Otherwise anyone allowed to change a mount could redirect the credentials to their own server.
        if changes_target && auth.is_none() {
            return Err(Refusal::malformed(
                "credentials are sent only to the address that they were given for: give them with the new address or \
                 certificate",
            ));
        }

        Ok(Self {
            address: address.unwrap_or(before.address),
            mount: text(store.mount.as_ref()).unwrap_or(before.mount),
            // These two can be cleared, so an empty member differs from a missing one.
            namespace: if store.namespace.is_absent() { before.namespace } else { text(store.namespace.get()) },
            ca_cert: if store.ca_cert.is_absent() { before.ca_cert } else { ca_cert },
            version: before.version,
            auth: auth.unwrap_or(before.auth),
        })
    }

    /// Decodes the output of [`Settings::encode`].
    ///
    /// # Errors
    /// The data is malformed.
    pub(super) fn decode(body: &SecretBytes) -> Result<Self, Refusal> {
        serde_json::from_slice(body.expose()).map_err(|error| Refusal::damaged("settings of a store", error))
    }

    /// Serialises the settings for storage.
    ///
    /// # Errors
    /// None in practice: plain data always serialises.
    pub(super) fn encode(&self) -> Result<SecretBytes, Refusal> {
        // Reserve enough up front, so that reallocation leaves no credentials in freed buffers.
        let texts = self.address.len() + self.mount.len() + self.ca_cert.as_ref().map_or(0, String::len);
        let capacity = 1024 + 6 * (texts + self.namespace.as_ref().map_or(0, String::len) + self.auth.length());
        let mut out = SecretBytes::new(Vec::with_capacity(capacity));
        serde_json::to_writer(out.expose_mut(), self).map_err(Refusal::internal)?;
        Ok(out)
    }

    /// Returns the client settings. `strict` requires `https`.
    pub(super) fn client(&self, strict: bool) -> vault::Settings {
        let engine = match self.version {
            1 => Some(Engine::V1),
            2 => Some(Engine::V2),
            _ => None,
        };
        vault::Settings {
            address: self.address.clone(),
            mount: self.mount.clone(),
            namespace: self.namespace.clone(),
            ca_cert: self.ca_cert.clone(),
            strict,
            engine,
        }
    }

    /// How the client logs in.
    pub(super) fn login(&self) -> Login {
        let copy = |secret: &Secret<String>| Secret::new(secret.expose().clone());
        match &self.auth {
            Auth::Token(token) => Login::Token(copy(token)),
            Auth::AppRole { mount, role_id, secret_id } => {
                Login::AppRole { mount: mount.clone(), role_id: role_id.clone(), secret_id: copy(secret_id) }
            }
        }
    }

    /// Returns the settings for display, without credentials.
    pub(super) fn describe(&self) -> StoreInfo {
        let auth = match &self.auth {
            Auth::Token(_) => StoreAuth { method: "token".into(), mount: None, role_id: None },
            Auth::AppRole { mount, role_id, .. } => {
                StoreAuth { method: "approle".into(), mount: Some(mount.clone()), role_id: Some(role_id.clone()) }
            }
        };
        StoreInfo {
            address: Some(self.address.clone()),
            mount: Some(self.mount.clone()),
            namespace: self.namespace.clone().into(),
            ca_cert: self.ca_cert.clone().into(),
            version: (self.version > 0).then_some(u64::from(self.version)).into(),
            auth: Some(auth),
            ..StoreInfo::default()
        }
    }
}

impl Auth {
    /// Returns `None` if the request has no auth settings.
    fn read(store: &StoreChange, before: Option<&Self>) -> Result<Option<Self>, Refusal> {
        let mount = text(store.auth_mount.as_ref());
        let role_id = text(store.role_id.as_ref());
        let secret_id = secret(store.secret_id.as_ref());
        let token = secret(store.token.as_ref());

        if let Some(token) = token {
            if mount.is_some() || role_id.is_some() || secret_id.is_some() {
                return Err(Refusal::malformed("give `store` either a `token`, or `role_id` and `secret_id`"));
            }
            return Ok(Some(Self::Token(token)));
        }

        if mount.is_none() && role_id.is_none() && secret_id.is_none() {
            return Ok(None);
        }

        // The mount and the role id are kept if they are omitted. The secret id never is, because it would then follow a
        // new address.
        let (known_mount, known_role_id) = match before {
            Some(Self::AppRole { mount, role_id, .. }) => (Some(mount.clone()), Some(role_id.clone())),
            _ => (None, None),
        };
        match (role_id.or(known_role_id), secret_id) {
            (Some(role_id), Some(secret_id)) => {
                let mount = mount.or(known_mount).unwrap_or_else(|| AUTH_MOUNT.to_owned());
                let mount = mount.trim_matches('/');
                let mount = mount.strip_prefix("auth/").unwrap_or(mount).to_owned();
                Ok(Some(Self::AppRole { mount, role_id, secret_id }))
            }
            (None, _) => Err(Refusal::malformed("`store.role_id` is missing: the id of the AppRole there")),
            (_, None) => Err(Refusal::malformed("`store.secret_id` is missing: a secret id of that AppRole")),
        }
    }

    fn length(&self) -> usize {
        match self {
            Self::Token(token) => token.expose().len(),
            Self::AppRole { mount, role_id, secret_id } => mount.len() + role_id.len() + secret_id.expose().len(),
        }
    }
}

/// Omits the credentials.
impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings").field("address", &self.address).finish_non_exhaustive()
    }
}
