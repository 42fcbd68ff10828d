//! The KV secrets engine: mount detection, reads and writes.

use keyward_api::SecretData;
use keyward_api::kv::{SecretVersion, WriteOptions, WriteRequest};
use keyward_api::mounts::{MOUNT_LOOKUP, MountInfo};
use keyward_model::secret_uri::unescape;

use crate::{Client, Error, Method, Response};

/// The two KV engines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Engine {
    /// One value for each path.
    V1,
    /// Numbered versions.
    V2,
}

/// The location of a secret: its mount and its path in the mount.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretPath {
    /// The engine at the mount.
    pub engine: Engine,
    /// Whether a deleted version can be restored. Not so in version 1 and in a YAML file.
    pub keeps_deleted: bool,
    /// Whether the mount has a URI scheme of its own, as an external store behind Keyward has.
    pub has_scheme: bool,
    is_kv: bool,
    is_database: bool,
    is_transit: bool,
    mount: String,
    path: String,
}

impl SecretPath {
    /// Returns whether this is the mount's root rather than a secret.
    pub fn is_mount(&self) -> bool {
        self.path.is_empty()
    }

    /// Returns whether these are the credentials of a static role, which have versions outside a KV mount.
    pub fn is_static_role(&self) -> bool {
        self.is_database && self.path.starts_with("static-creds/")
    }

    /// The path below one of version 2's prefixes: `data`, `metadata`, `delete`, …
    pub fn below(&self, prefix: &str) -> String {
        join(&[&self.mount, prefix, &self.path])
    }

    /// The mount and the path within it, as the wildcards of a route.
    pub fn parts(&self) -> [&str; 2] {
        [self.mount.trim_matches('/'), self.path.trim_matches('/')]
    }

    /// The path where the value is read and written.
    pub fn value(&self) -> String {
        match self.engine {
            Engine::V1 => self.name(),
            Engine::V2 => self.below("data"),
        }
    }

    /// The path where this folder is listed.
    pub fn listing(&self) -> String {
        match self.engine {
            Engine::V1 => self.name(),
            Engine::V2 => self.below("metadata"),
        }
    }

    /// The location of `path` in this folder.
    pub fn child(&self, path: &str) -> Self {
        Self { mount: self.mount.clone(), path: join(&[&self.path, path]), ..*self }
    }

    /// The location of the secret `name`, if that is in this mount too.
    pub fn in_same_mount(&self, name: &str) -> Option<Self> {
        let path = name.strip_prefix(&self.mount)?.strip_prefix('/')?;
        Some(Self { mount: self.mount.clone(), path: trim(path).to_owned(), ..*self })
    }

    /// Requires a KV mount. Elsewhere, a read may issue credentials, and a deletion may remove a role or a policy.
    ///
    /// # Errors
    /// The mount has another engine.
    pub fn in_kv_mount(self) -> Result<Self, Error> {
        if self.is_kv { Ok(self) } else { Err(Error::Invalid(format!("`{}/` is not a KV mount", self.mount))) }
    }

    /// Returns the path as written if it already has a version 2 prefix, and otherwise below `prefix`.
    pub fn as_written_or_below(&self, prefix: &str) -> String {
        let first = self.path.split('/').next().unwrap_or_default();
        let is_written = [prefix, "metadata", "subkeys"].contains(&first);
        if self.engine == Engine::V1 || is_written { self.name() } else { self.below(prefix) }
    }

    /// Returns the user-facing name, `mount/path`.
    pub fn name(&self) -> String {
        join(&[&self.mount, &self.path])
    }

    /// Builds the not-found error for this secret, or for the version named by `which`. Adds a hint for the usual
    /// cause, a redundant `data/`.
    pub fn absent(&self, which: Option<&str>) -> Error {
        let rest = self.path.strip_prefix("data/").or_else(|| self.path.strip_prefix("metadata/"));
        let hint = rest.filter(|_| self.engine == Engine::V2).map(|rest| {
            format!("it was read as `{}`; the name is without `data/`: `{}/{rest}`", self.value(), self.mount)
        });
        let which = which.map(|which| format!(" for {which}")).unwrap_or_default();
        Error::NotFound(format!("no value found at `{}`{which}", self.value()), hint)
    }

    /// Requires a mount that can store a secret. In a transit mount, a write or a deletion would change a key instead.
    ///
    /// # Errors
    /// The engine is `transit`.
    pub fn writable(self) -> Result<Self, Error> {
        if !self.is_transit {
            return Ok(self);
        }
        Err(Error::Invalid(format!(
            "`{0}/` is a transit engine, which holds keys and no secrets; `keyward list {0}/keys` shows them",
            self.mount
        )))
    }

    /// Requires a versioned mount.
    ///
    /// # Errors
    /// The engine is version 1.
    pub fn versioned(self) -> Result<Self, Error> {
        match self.engine {
            _ if self.is_transit => self.writable(),
            Engine::V2 => Ok(self),
            Engine::V1 => Err(Error::Invalid(format!(
                "the mount `{}/` is not versioned; `keyward kv enable-versioning {}` enables versioning",
                self.mount, self.mount
            ))),
        }
    }
}

/// Looks up the mount of `path` (or `mount`). Any capability on any path in the mount is enough.
///
/// # Errors
/// The server rejects the request, or its response names no mount.
pub fn locate(client: &Client, mount: Option<&str>, path: &str) -> Result<SecretPath, Error> {
    if let Some(name) = path.strip_prefix("keyward+kv2://") {
        let is_whole = mount.is_none() && !name.contains(['#', '?', '*']) && !name.contains("://");
        let invalid = || Error::Invalid("give the URI of a whole secret or folder, without -mount".into());
        return locate(client, None, &unescape(name).filter(|_| is_whole).ok_or_else(invalid)?);
    }

    let path = trim(path);
    let lookup_path = mount.map_or(path, trim);
    if lookup_path.is_empty() {
        return Err(Error::Invalid("name the secret as `mount/path`".into()));
    }
    let Some(response) = client.plain().get(&format!("{MOUNT_LOOKUP}{lookup_path}"), &[])? else {
        // Servers that predate this endpoint have only version 1.
        let (mount, rest) = lookup_path.split_once('/').unwrap_or((lookup_path, ""));
        return Ok(secret_path(Engine::V1, mount, if lookup_path == path { rest } else { path }));
    };

    let info: MountInfo = response.parse_data()?;
    let found = trim(&info.path);
    if found.is_empty() {
        return Err(Error::Unexpected(format!("the server names no mount for `{lookup_path}`")));
    }

    let engine = if info.options.is_kv2() { Engine::V2 } else { Engine::V1 };
    let keeps_deleted = engine == Engine::V2 && info.scheme.as_deref() != Some("yaml");
    let located = |path: &str| SecretPath {
        keeps_deleted,
        has_scheme: info.scheme.is_some(),
        is_kv: engine == Engine::V2
            || matches!(info.kind.as_str(), "kv" | "generic" | "cubbyhole")
            || info.scheme.as_deref().is_some_and(|scheme| scheme.contains("+kv")),
        is_database: info.kind == "database",
        is_transit: info.kind == "transit",
        ..secret_path(engine, found, path)
    };
    if mount.is_some() {
        return Ok(located(path));
    }

    let rest = path.strip_prefix(found).filter(|rest| rest.is_empty() || rest.starts_with('/'));
    rest.map(|rest| located(trim(rest)))
        .ok_or_else(|| Error::Unexpected(format!("the server says `{lookup_path}` is on `{found}`")))
}

/// Reads a secret; `None` if it or the selected version does not exist or is deleted. `query` may have `version` or `alias`.
///
/// # Errors
/// As [`Client::get`].
pub fn read(client: &Client, path: &SecretPath, query: &[(&str, &str)]) -> Result<Option<SecretData>, Error> {
    let Some(response) = client.get(&path.value(), query)? else { return Ok(None) };
    match path.engine {
        Engine::V1 => response.parse_data(),
        Engine::V2 => Ok(response.parse_data::<SecretVersion>()?.data),
    }
}

/// Lists the names at an API path, such as [`SecretPath::listing`]. Those of folders end with a slash.
///
/// # Errors
/// As [`Client::send`].
pub fn list(client: &Client, path: &str) -> Result<Vec<String>, Error> {
    let Some(response) = client.send(Method::List, path, &[], None)? else { return Ok(Vec::new()) };
    Ok(response.parse_data::<keyward_api::envelope::KeyList>()?.keys)
}

/// Writes a secret at an API path, such as [`SecretPath::value`].
///
/// # Errors
/// As [`Client::put`]; check-and-set on version 1, which would write unconditionally.
pub fn write(
    client: &Client,
    engine: Engine,
    path: &str,
    data: &SecretData,
    options: Option<WriteOptions>,
) -> Result<Response, Error> {
    match engine {
        Engine::V1 if options.is_some_and(|options| options.cas.is_some()) => {
            Err(Error::Invalid("check-and-set needs version 2 of the KV engine".into()))
        }
        Engine::V1 => client.put(path, data),
        Engine::V2 => client.put(path, &WriteRequest { data, options }),
    }
}

fn trim(path: &str) -> &str {
    path.trim_matches('/')
}

fn secret_path(engine: Engine, mount: &str, path: &str) -> SecretPath {
    SecretPath {
        engine,
        keeps_deleted: engine == Engine::V2,
        has_scheme: false,
        is_kv: true,
        is_database: false,
        is_transit: false,
        mount: mount.to_owned(),
        path: path.to_owned(),
    }
}

fn join(parts: &[&str]) -> String {
    parts.iter().filter(|part| !part.is_empty()).copied().collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_of_both_engines() {
        let v2 = secret_path(Engine::V2, "a/b", "c/d");
        assert_eq!((v2.value(), v2.below("metadata")), ("a/b/data/c/d".into(), "a/b/metadata/c/d".into()));
        assert_eq!(secret_path(Engine::V1, "a", "c").value(), "a/c");
        assert_eq!(secret_path(Engine::V2, "a", "").below("metadata"), "a/metadata");
        assert!(secret_path(Engine::V1, "a", "c").versioned().is_err());
    }

    #[test]
    fn not_found_error_hints_at_redundant_data_prefix() {
        let Error::NotFound(message, Some(hint)) = secret_path(Engine::V2, "secret", "data/app").absent(None) else {
            panic!()
        };
        assert!(message.contains("secret/data/data/app") && hint.contains("`secret/app`"), "{message}: {hint}");
    }
}
