//! The KV mounts that a person can see.

use keyward_model::OrderBy as _;
use keyward_model::secret_uri::{self, Form, SecretUri};
use serde_json::Value;

use crate::call::{Call, Failure};
use crate::context::Context;
use crate::pages::access::listing::text;
use crate::view::Command;

/// A server with more KV mounts does not count as empty.
const EMPTY_MOUNTS_MAX: usize = 3;

/// A KV mount.
#[derive(Clone, Debug, Default)]
pub(crate) struct Mount {
    /// With a slash at its end.
    pub(super) path: String,
    pub(super) is_versioned: bool,
    /// The type of its external store; empty if this server stores the secrets.
    pub(super) provider: String,
    pub(super) description: String,
    scheme: String,
}

impl Mount {
    fn from_json(path: &str, info: &Value) -> Option<Self> {
        matches!(info["type"].as_str(), Some("kv" | "generic")).then(|| Self {
            path: path.to_owned(),
            is_versioned: info["options"]["version"] == "2",
            provider: text(&info["provider"]),
            description: text(&info["description"]),
            scheme: info["scheme"].as_str().unwrap_or("keyward+kv2").to_owned(),
        })
    }

    /// The API path of `path` below the mount. Only version 2 has a `route`, such as `metadata`.
    pub(super) fn route(&self, route: &str, path: &str) -> String {
        if self.is_versioned { format!("{}{route}/{path}", self.path) } else { format!("{}{path}", self.path) }
    }

    /// The part of `path` below the mount.
    pub(super) fn relative<'a>(&self, path: &'a str) -> &'a str {
        path.strip_prefix(&self.path).unwrap_or_default()
    }

    /// Its URI, by which a search names it. A mount such as `team/kv` has none.
    pub(super) fn uri(&self) -> Option<String> {
        let uri = format!("{}://{}", self.scheme, self.path);
        SecretUri::parse(&format!("{uri}a/b"), Form::Secret)
            .is_ok_and(|parsed| self.path.strip_suffix('/') == Some(parsed.mount()))
            .then_some(uri)
    }

    /// The URI of one of its folders, if a URI can name that.
    pub(super) fn folder_uri(&self, folder: &str) -> Option<String> {
        let mut uri = self.uri()?;
        secret_uri::escape(self.relative(folder), &mut uri);
        SecretUri::parse(&uri, Form::Prefix).is_ok().then_some(uri)
    }

    /// Whether this server has the metadata of its secrets, so that reading it for a whole page is cheap.
    pub(super) fn has_local_metadata(&self) -> bool {
        self.is_versioned && self.provider.is_empty()
    }
}

/// The command that lists the mounts for this person.
pub(super) async fn command(context: &Context) -> Command {
    let may_list_all = context.may("read", "sys/mounts").await;
    Command::new(if may_list_all { "secrets list" } else { "read -format=json sys/internal/ui/mounts" })
}

/// The mounts in which the person has any right, by path.
pub(crate) struct Mounts(pub(super) Vec<Mount>);

impl Mounts {
    pub(crate) async fn read(context: &Context) -> Result<Self, Failure> {
        let table = context.visible_mounts("secret").await?;
        let all = table.as_object().into_iter().flatten();
        let mut mounts: Vec<_> = all.filter_map(|(path, info)| Mount::from_json(path, info)).collect();
        mounts.order_by(|a, b| a.path.cmp(&b.path));
        Ok(Self(mounts))
    }

    pub(crate) fn first_path(&self) -> Option<&str> {
        self.0.first().map(|mount| mount.path.as_str())
    }

    /// Whether they are known to have no secret.
    pub(crate) async fn are_empty(&self, context: &Context) -> bool {
        for mount in self.0.iter().take(EMPTY_MOUNTS_MAX) {
            let root = mount.route("metadata", "");
            let may_list = mount.provider.is_empty() && context.may("list", &root).await;
            if !may_list
                || !context.send(Call::list(&root).query("limit", 1)).await.is_err_and(|error| error.is_absent())
            {
                return false;
            }
        }
        self.0.len() <= EMPTY_MOUNTS_MAX
    }

    /// Adds the mount of a folder. The list lacks the mounts in which only rules permit something.
    pub(super) async fn add(&mut self, context: &Context, folder: &str) {
        // The API answers for a secret that could be read, whether it exists or not.
        if self.find(folder).is_none()
            && let Ok(body) = context.send(Call::get("sys/internal/ui/mounts").path(folder).path("any")).await
        {
            self.0.extend(body["data"]["path"].as_str().and_then(|path| Mount::from_json(path, &body["data"])));
        }
    }

    /// The mount of a path, or the mount that the path names without its slash.
    pub(crate) fn find(&self, path: &str) -> Option<&Mount> {
        self.0.iter().find(|mount| path.starts_with(&mount.path) || mount.path.strip_suffix('/') == Some(path))
    }

    pub(super) fn require(&self, path: &str) -> Result<&Mount, Failure> {
        self.find(path).ok_or_else(|| {
            Failure::absent(format!("No KV mount in which you have a right contains {path}."))
                .with_hint("A path begins with its mount, as in secret/prod/db.")
        })
    }
}
