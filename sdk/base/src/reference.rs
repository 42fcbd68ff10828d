//! Reads a secret by its URI or for a purpose, which Vault's API cannot express.

use keyward_api::error::Code;
use keyward_api::leases::{IssueRequest, IssuedLease};
use keyward_api::reads::ReadRequest;
use keyward_api::routes::leases::ISSUE_LEASE;
use keyward_api::sdk::RESOLVE_HEADER;
use keyward_model::secret_uri::{Form, Pointer, SecretUri, Selector, escape, unescape};
use serde_json::{Value, json};

use crate::kv::{Engine, SecretPath};
use crate::{Client, Error, Response};

/// The scheme of local KV mounts. With [`RESOLVE_HEADER`], it may precede the path of any secret.
const LOCAL_SCHEME: &str = "keyward+kv2";
/// The server permits caching for this long only if events announce the changes that concern the caller.
const FULL_CACHE_TTL_S: u64 = 60;

/// A secret as a user names it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reference {
    /// The scheme, if it was named by a URI.
    pub scheme: Option<String>,
    /// `mount/path`, not encoded.
    pub name: String,
    /// The only key to read.
    pub key: Option<String>,
    /// `version` or `alias`, with its value.
    pub selector: Option<(&'static str, String)>,
}

/// The result of [`Reference::read`].
pub struct NativeRead {
    /// The response in the shape of Vault's API, without custom metadata.
    pub response: Response,
    /// The shape: version 2 has the value in `data.data`, and all else in `data`.
    pub engine: Engine,
    /// The version that was read.
    pub version: Option<u64>,
    /// Whether an event announces each change of the value to this caller.
    pub has_events: bool,
}

impl Reference {
    /// Reads a URI, or takes other text literally as `mount/path`.
    ///
    /// # Errors
    /// The URI is malformed. The message does not quote it.
    pub fn parse(text: &str) -> Result<Self, Error> {
        if text.split_once("://").is_none_or(|(scheme, _)| scheme.contains('/')) {
            return Ok(Self { name: text.trim_matches('/').to_owned(), ..Self::default() });
        }
        let uri =
            SecretUri::parse(text, Form::Secret).map_err(|error| Error::Invalid(format!("invalid URI: {error}")))?;
        let selector = uri.selector().map(|selector| match selector {
            Selector::Version(number) => ("version", number.to_string()),
            Selector::Alias(name) => ("alias", name.clone()),
        });
        let name = format!("{}/{}", uri.mount(), uri.stored_path());
        Ok(Self { scheme: Some(uri.scheme()), name, key: uri.key().and_then(unescape), selector })
    }

    /// Reads a URI, or `mount/path[#key][?version=N|?alias=NAME]`.
    ///
    /// # Errors
    /// The URI or the version is malformed. The message does not quote the text.
    pub fn parse_pointer(text: &str) -> Result<Self, Error> {
        let parsed = Self::parse(text)?;
        if parsed.scheme.is_some() {
            return Ok(parsed);
        }

        let pointer = Pointer::split(text);
        let selector = match pointer.selector() {
            Some(("version", number)) => number.parse::<u64>().ok().map(|number| ("version", number.to_string())),
            other => other.map(|(name, value)| (name, value.to_owned())),
        };
        if selector.is_none() && pointer.query.is_some_and(|query| !query.is_empty()) {
            return Err(Error::Invalid("expected `?version=NUMBER` or `?alias=NAME` at the end".into()));
        }

        let name = pointer.name.trim_matches('/').to_owned();
        Ok(Self { scheme: None, name, key: pointer.key.map(str::to_owned), selector })
    }

    /// The URI without key and version. That of a path is valid only with [`RESOLVE_HEADER`].
    pub fn base_uri(&self) -> String {
        let mut uri = format!("{}://", self.scheme.as_deref().unwrap_or(LOCAL_SCHEME));
        escape(&self.name, &mut uri);
        uri
    }

    /// The query parameter that selects the version on Vault's API.
    pub fn query(&self) -> Option<(&str, &str)> {
        self.selector.as_ref().map(|(name, value)| (*name, value.as_str()))
    }

    /// Reads the secret on the native API, or takes a lease of a dynamic role. `None` means that the caller must read
    /// `name` on Vault's API: there is neither a URI nor a purpose, or the server or the engine has no other API.
    ///
    /// # Errors
    /// As [`Client::post`], or the client wraps responses.
    pub fn read(&self, client: &Client, purpose: Option<&str>) -> Result<Option<NativeRead>, Error> {
        let is_path = self.scheme.is_none();
        if is_path && purpose.is_none() {
            return Ok(None);
        }
        if client.wrap_ttl().is_some() {
            return Err(Error::Invalid("a read by URI or for a purpose cannot be wrapped".into()));
        }

        // On another server, the request could store a secret in a mount called `secrets`.
        if !client.is_keyward()? {
            let message =
                "this server is not Keyward, so only a KV version 2 secret has a URI: name this one by its path";
            let has_path = self.scheme.as_deref().is_none_or(|scheme| scheme.ends_with("+kv2"));
            return if has_path { Ok(None) } else { Err(Error::Invalid(message.into())) };
        }

        let refusal = match self.read_value(client, purpose) {
            Err(Error::Refused(refusal)) => refusal,
            result => return result.map(Some),
        };

        // The URI of a role does not tell whether it is static or dynamic.
        let may_be_dynamic = match &self.scheme {
            Some(scheme) => is_role(scheme) && (refusal.is(Code::SECRET_NOT_FOUND) || refusal.is(Code::ACCESS_DENIED)),
            None => refusal.is(Code::ILLEGAL_SEGMENT),
        };
        let result = if may_be_dynamic && self.selector.is_none() {
            self.lease(client, purpose)
        } else {
            Err(Error::Refused(refusal))
        };

        let of_other_engines = [Code::TENANT_MOUNT_MISMATCH, Code::RESERVED_MOUNT, Code::ILLEGAL_SEGMENT];
        match result {
            Err(Error::Refused(refusal)) if is_path && refusal.is_any(&of_other_engines) => Ok(None),
            Err(Error::Refused(refusal)) if refusal.status == 404 => {
                Err(Error::NotFound(format!("no value found at `{}`", self.uri()), refusal.errors.first().cloned()))
            }
            result => result.map(Some),
        }
    }

    /// Reads a value on the native API. The server must be Keyward.
    ///
    /// # Errors
    /// As [`Client::post`].
    pub fn read_value(&self, client: &Client, purpose: Option<&str>) -> Result<NativeRead, Error> {
        let reply = self.client(client).send_read(&ReadRequest::of(self.uri(), purpose))?;
        let Response { status, offline_s, .. } = reply.response;
        let read = reply.message;
        let data = read.data.as_ref().and_then(|data| serde_json::to_value(data).ok());
        let data = data.ok_or_else(|| Error::Unexpected("it holds no value".into()))?;
        let scheme = read.uri.split("://").next().unwrap_or_default();
        let version = read.version;
        let expiry = read.expires_at.as_deref();
        let ttl = read.cache.and_then(|cache| cache.ttl_seconds);
        let has_events = scheme == LOCAL_SCHEME && expiry.is_none() && ttl >= Some(FULL_CACHE_TTL_S);
        let is_flat = is_role(scheme) || (version.is_none() && !matches!(scheme, "yaml" | "file"));
        let engine = if is_flat { Engine::V1 } else { Engine::V2 };

        let body = match engine {
            Engine::V1 => json!({ "data": data }),
            Engine::V2 => json!({ "data": { "data": data, "metadata": {
                "version": version,
                "created_time": read.created,
                "deletion_time": expiry.unwrap_or_default(),
                "destroyed": false,
            } } }),
        };
        Ok(NativeRead { response: Response { status, body, offline_s }, engine, version, has_events })
    }

    /// Reads the secret at its location on Vault's API, and drops the keys that are not wanted.
    /// If a rule permits only single keys, it asks for the wanted one on the native API.
    ///
    /// # Errors
    /// As [`Client::get`], or the version lacks the key.
    pub fn read_at(&self, client: &Client, location: &SecretPath) -> Result<Option<Response>, Error> {
        let read = match client.for_key(self.key.as_deref()).get(&location.value(), self.query().as_slice()) {
            Err(Error::Refused(refusal))
                if self.key.is_some() && refusal.lacks_key() && client.wrap_ttl().is_none() =>
            {
                return self.read_value(client, None).map(|read| Some(read.response));
            }
            read => read?,
        };
        let Some(mut response) = read else { return Ok(None) };
        self.keep_own_key(&mut response, location.engine)?;
        Ok(Some(response))
    }

    /// Drops the other keys from a response in the shape of Vault's API, if this names one.
    ///
    /// # Errors
    /// The version lacks the key.
    pub fn keep_own_key(&self, response: &mut Response, engine: Engine) -> Result<(), Error> {
        let values = if engine == Engine::V2 { "/data/data" } else { "/data" };
        if let Some(key) = &self.key
            && let Some(Value::Object(data)) = response.body.pointer_mut(values)
        {
            data.retain(|name, _| name == key);
            if data.is_empty() {
                let name = if self.scheme.is_some() { self.uri() } else { format!("{}#{key}", self.name) };
                return Err(Error::NotFound(format!("no value found at `{name}`"), None));
            }
        }
        Ok(())
    }

    /// Adds the cause to `absent` if the selected version is disabled, which only the native API tells.
    pub fn explain_absence(&self, client: &Client, absent: Error) -> Error {
        let is_disabled = self.selector.is_some()
            && client.is_keyward().unwrap_or(false)
            && matches!(self.read_value(client, None), Err(Error::Refused(refusal)) if refusal.is(Code::SECRET_VERSION_DISABLED));
        if !is_disabled {
            return absent;
        }

        let is_previous = self.query() == Some(("alias", "previous"));
        let hint = is_previous.then(|| "the alias `previous-or-current` has a value after an overlap, too".to_owned());
        Error::NotFound(format!("{absent}: the version was retired by a rotation, or disabled"), hint)
    }

    /// Takes a lease of a dynamic role. The server must be Keyward.
    ///
    /// # Errors
    /// As [`Client::post`].
    pub fn lease(&self, client: &Client, purpose: Option<&str>) -> Result<NativeRead, Error> {
        let uri = self.base_uri();
        let request = IssueRequest { uri, purpose: purpose.map(str::to_owned), ttl_seconds: None };
        let reply = self.client(client).call_for_reply(&ISSUE_LEASE.with(&request))?;
        let IssuedLease { lease, data, .. } = reply.message;
        let status = reply.response.status;
        let body = json!({
            "data": data,
            "lease_id": lease.vault_lease_id,
            "lease_duration": lease.ttl_seconds,
            "renewable": lease.renewable,
        });
        Ok(NativeRead {
            response: Response { status, body, offline_s: None },
            engine: Engine::V1,
            version: None,
            has_events: false,
        })
    }

    /// The scheme of another store names exactly one secret, so nothing is left for the server to resolve.
    fn client(&self, client: &Client) -> Client {
        let names_store = self.scheme.as_deref().is_some_and(|scheme| scheme != LOCAL_SCHEME);
        if names_store { client.plain() } else { client.plain().with_header(RESOLVE_HEADER, "true") }
    }

    /// Like [`Reference::base_uri`], with key and version.
    pub fn uri(&self) -> String {
        let mut uri = self.base_uri();
        if let Some(key) = &self.key {
            let mut escaped = String::new();
            escape(key, &mut escaped);
            uri = format!("{uri}#{}", escaped.replace('/', "%2F"));
        }
        match self.query() {
            // To Vault's API, version 0 is the current one.
            None | Some(("version", "0")) => uri,
            Some((name, value)) => format!("{uri}?{name}={value}"),
        }
    }
}

fn is_role(scheme: &str) -> bool {
    scheme.ends_with("+db") || scheme.ends_with("+aws")
}
