//! Writes of versions and aliases.

use std::collections::BTreeMap;
use std::sync::Arc;

use keyward_api::error::GUARD_HEADER;
use keyward_api::kv::{AliasMove, Aliases, STATED_VERSION_HEADER, WriteOptions};
use keyward_api::outcome::{Accepted, FORCE_HEADER};
use keyward_api::routes::secrets::{LIST_KV_ALIASES, MOVE_KV_ALIAS};
use reqwest::header::HeaderValue;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::cache::Change;
use crate::calls::Data;
use crate::reference::Reference;
use crate::runtime::{block_on, lock};
use crate::shared::Shared;
use crate::transport::Request;
use crate::{Client, Error, ErrorKind, Result};

#[derive(Serialize)]
struct Write<'a, T: ?Sized> {
    data: &'a T,
    #[serde(skip_serializing_if = "Option::is_none")]
    options: Option<WriteOptions>,
}

#[derive(Deserialize)]
struct Written {
    version: u64,
}

impl Client {
    /// Writes `data`, a map or a struct, as the current version, and returns its number.
    ///
    /// With `cas`, the write succeeds only if that version is current; 0 means that there is none. If nothing differs, no
    /// version is added.
    ///
    /// # Errors
    /// [`Conflict`](ErrorKind::Conflict) with `CAS_MISMATCH` if another version is current, and with
    /// [`Error::findings`] if the write would do harm. See [`Error::outcome_unknown`] before you repeat a failed write.
    pub fn put(&self, reference: &str, data: &(impl Serialize + ?Sized), cas: Option<u64>) -> Result<u64> {
        block_on(self.put_async(reference, data, cas))
    }

    /// Like [`Client::put`].
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn put_async(&self, reference: &str, data: &(impl Serialize + ?Sized), cas: Option<u64>) -> Result<u64> {
        self.force_put_async(reference, data, cas, &Accepted::NONE).await
    }

    /// Like [`Client::put`], and accepts the harm in `force`.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub fn force_put(
        &self,
        reference: &str,
        data: &(impl Serialize + ?Sized),
        cas: Option<u64>,
        force: &Accepted,
    ) -> Result<u64> {
        block_on(self.force_put_async(reference, data, cas, force))
    }

    /// Like [`Client::force_put`].
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn force_put_async(
        &self,
        reference: &str,
        data: &(impl Serialize + ?Sized),
        cas: Option<u64>,
        force: &Accepted,
    ) -> Result<u64> {
        let reference = Reference::parse(reference)?;
        let write = Write { data, options: cas.is_some().then_some(WriteOptions { cas }) };
        let path = reference.vault_path("data")?;
        let request = guarded(Request::post(&path, &write)?.with_key(), cas.is_some(), force)?;
        if !request.body.as_ref().is_some_and(|body| body.starts_with(br#"{"data":{"#)) {
            return Err(Error::configuration("the data of a secret is a map or a struct"));
        }
        self.check_mount(&path).await?;

        // If the mount could not be checked, a response without a body shows that it is of version 1.
        let written = self.write::<Option<Data<Written>>>(Some(reference), request).await?;
        written.map(|written| written.data.version).ok_or_else(|| {
            let text = format!("the mount is not KV version 2, and may have stored the value at `{path}`: delete that");
            Error::new(ErrorKind::Invalid, text).with_unknown_outcome()
        })
    }

    /// Points `alias` to `version` if it points to `expected` now. `None` expects that the alias does not exist.
    ///
    /// # Errors
    /// [`Conflict`](ErrorKind::Conflict) with `ALIAS_CAS_MISMATCH` if the alias points elsewhere, and with
    /// [`Error::findings`] if a move of `current` would do harm.
    pub fn set_alias(&self, reference: &str, alias: &str, version: u64, expected: Option<u64>) -> Result<()> {
        block_on(self.set_alias_async(reference, alias, version, expected))
    }

    /// Like [`Client::set_alias`].
    ///
    /// # Errors
    /// As [`Client::set_alias`].
    pub async fn set_alias_async(
        &self,
        reference: &str,
        alias: &str,
        version: u64,
        expected: Option<u64>,
    ) -> Result<()> {
        self.force_set_alias_async(reference, alias, version, expected, &Accepted::NONE).await
    }

    /// Like [`Client::set_alias`], and accepts the harm in `force`.
    ///
    /// # Errors
    /// As [`Client::set_alias`].
    pub fn force_set_alias(
        &self,
        reference: &str,
        alias: &str,
        version: u64,
        expected: Option<u64>,
        force: &Accepted,
    ) -> Result<()> {
        block_on(self.force_set_alias_async(reference, alias, version, expected, force))
    }

    /// Like [`Client::force_set_alias`].
    ///
    /// # Errors
    /// As [`Client::set_alias`].
    pub async fn force_set_alias_async(
        &self,
        reference: &str,
        alias: &str,
        version: u64,
        expected: Option<u64>,
        force: &Accepted,
    ) -> Result<()> {
        let reference = Reference::parse(reference)?;
        let [mount, path] = reference.mount_and_path()?;
        let body = AliasMove { force: force.clone(), ..AliasMove::new(alias, version, expected) };
        let call = MOVE_KV_ALIAS.at([&mount, &path], &body);
        let request = Request::to_route(&call)?.with_key();
        self.check_mount(&request.path).await?;
        self.write::<Option<Data<IgnoredAny>>>(Some(reference), request).await.map(drop)
    }

    /// Returns the version that each alias of a secret points to. Never cached.
    ///
    /// # Errors
    /// The server refuses the request or is unavailable.
    pub fn aliases(&self, reference: &str) -> Result<BTreeMap<String, u64>> {
        block_on(self.aliases_async(reference))
    }

    /// Like [`Client::aliases`].
    ///
    /// # Errors
    /// As [`Client::aliases`].
    pub async fn aliases_async(&self, reference: &str) -> Result<BTreeMap<String, u64>> {
        let [mount, path] = Reference::parse(reference)?.mount_and_path()?;
        let request = Request::get(LIST_KV_ALIASES.at([&mount, &path], &()).request.path());
        self.check_mount(&request.path).await?;
        Ok(self.send::<Data<Aliases>>(request).await?.data.aliases)
    }

    /// Refuses a path whose mount is not KV version 2. One of version 1 would store the request as a secret.
    async fn check_mount(&self, path: &str) -> Result<()> {
        let shared = Arc::clone(self.shared());
        let mount = path.split('/').next().unwrap_or_default().to_owned();
        let check = async move {
            if lock(&shared.versioned_mounts).contains(&mount) {
                return Ok(());
            }
            match shared.call::<Value>(&Request::get(format!("sys/internal/ui/mounts/{mount}"))).await {
                Ok(body) if body["data"]["options"]["version"] == "2" => {
                    lock(&shared.versioned_mounts).insert(mount);
                    Ok(())
                }
                Ok(_) => Err(Error::new(ErrorKind::Invalid, format!("`{mount}` is not a KV version 2 mount"))),
                // The request itself gets the more exact refusal.
                Err(error) if matches!(error.kind(), ErrorKind::Denied | ErrorKind::NotFound) => Ok(()),
                Err(error) => Err(error),
            }
        };
        self.shared().runtime.run(check).await
    }

    /// Makes a call that is safe to repeat.
    pub(crate) async fn send<T: DeserializeOwned + Send + 'static>(&self, request: Request) -> Result<T> {
        let shared = Arc::clone(self.shared());
        self.shared().runtime.run(async move { shared.call(&request).await }).await
    }

    /// Makes a call that has an effect, and updates the entries of the secret that it writes, if there is one.
    pub(crate) async fn write<T: DeserializeOwned + Send + 'static>(
        &self,
        written: Option<Reference>,
        request: Request,
    ) -> Result<T> {
        let shared = Arc::clone(self.shared());
        let write = async move {
            let result = shared.call(&request).await;
            if let Some(reference) = &written {
                shared.after_write(reference, result.as_ref().err());
            }
            result
        };
        self.shared().runtime.change(write).await
    }
}

/// Asks the server to refuse all harm but the `accepted`. A caller who `has_stated` the version means to replace it.
fn guarded(mut request: Request, has_stated: bool, accepted: &Accepted) -> Result<Request> {
    request.headers.insert(GUARD_HEADER, HeaderValue::from_static(if accepted.is_all() { "false" } else { "true" }));
    if has_stated {
        request.headers.insert(STATED_VERSION_HEADER, HeaderValue::from_static("true"));
    }
    if !accepted.is_none() {
        request
            .headers
            .insert(FORCE_HEADER, HeaderValue::try_from(accepted.to_string()).map_err(Error::configuration)?);
    }
    Ok(request)
}

impl Shared {
    fn after_write(&self, reference: &Reference, error: Option<&Error>) {
        let change = match error {
            None => Change::Withdrawn(None),
            // The value may be out of date, but it is still needed if this is an outage.
            Some(error) if error.outcome_unknown() || error.kind() == ErrorKind::Conflict => Change::VersionCreated,
            Some(_) => return,
        };
        self.cache().apply(&reference.secret, change, self.now());
        self.refresh.notify_one();
    }
}
