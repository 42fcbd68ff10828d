//! The mount and name of a secret, and the calls that every page of it needs.

use keyward_api::error::Code;
use keyward_api::kv::Aliases;
use keyward_api::mounts::MountInfo;
use keyward_api::routes::secrets::{LIST_KV_ALIASES, LIST_SECRETS};
use keyward_api::secrets::FolderQuery;
use keyward_model::secret_uri;
use serde_json::Value;

use crate::call::{Call, Failure, NO_BINDING};
use crate::context::Context;
use crate::reply::Page;
use crate::view::Link;

/// The scheme of the URIs in this server's own KV version 2 mounts.
const OWN_SCHEME: &str = "keyward+kv2";
/// Entries of a folder among which the id of a secret is sought.
const NEIGHBOURS_MAX: usize = 20;

/// The location of a secret.
pub(crate) struct SecretAddress {
    /// The mount and the name.
    pub(super) path: String,
    mount: String,
    name: String,
    /// Whether the mount has the paths of KV version 2.
    pub(super) is_versioned: bool,
    scheme: String,
}

impl SecretAddress {
    /// Finds the secret that the parameter `path` names.
    pub(super) async fn of(context: &Context) -> Result<Self, Failure> {
        Self::find(context, context.param("path")).await
    }

    /// Finds the mount of `path`.
    pub(crate) async fn find(context: &Context, path: &str) -> Result<Self, Failure> {
        let path = path.trim_start_matches('/');
        let no_name = || Failure::invalid("Give the mount and the name of a secret, such as secret/prod/app/db.");
        if path.ends_with('/') {
            return Err(no_name());
        }
        let (first, _) = path.split_once('/').ok_or_else(no_name)?;
        if path.split('/').any(|segment| matches!(segment, "" | "." | "..")) {
            return Err(Failure::invalid("A path cannot have an empty part, \".\" or \"..\"."));
        }

        let (mount, is_versioned, scheme) =
            match context.data::<MountInfo>(Call::get("sys/internal/ui/mounts").path(path)).await {
                Ok(info) if !holds_secrets(&info) => {
                    let message = format!("The mount {} has the type {}, and no stored secrets.", info.path, info.kind);
                    return Err(Failure::invalid(message));
                }
                Ok(info) => {
                    let mount = Some(info.path.trim_end_matches('/')).filter(|mount| !mount.is_empty());
                    (mount.unwrap_or(first).to_owned(), info.options.is_kv2(), info.scheme)
                }
                // The page still opens, and offers what is left: a purpose, a ticket or break-glass.
                Err(failure) if failure.is_denied() => (first.to_owned(), true, None),
                Err(failure) => return Err(failure),
            };
        let name = path.strip_prefix(&mount).and_then(|rest| rest.strip_prefix('/')).ok_or_else(no_name)?.to_owned();
        let scheme = scheme.unwrap_or_else(|| OWN_SCHEME.to_owned());
        Ok(Self { path: path.to_owned(), mount, name, is_versioned, scheme })
    }

    /// Whether the secret has aliases, statuses and an owner.
    pub(super) fn is_own(&self) -> bool {
        self.is_versioned && !self.is_in_other_store()
    }

    pub(super) fn is_in_other_store(&self) -> bool {
        self.scheme != OWN_SCHEME
    }

    /// Whether the store keeps older versions. YAML and file mounts have the paths for them, but only version 1.
    pub(super) fn has_history(&self) -> bool {
        self.is_versioned && self.scheme.ends_with("+kv2")
    }

    /// The path below `/v1/` in a family such as `data` or `metadata`. KV version 1 has only one path.
    pub(crate) fn api(&self, family: &str) -> String {
        if self.is_versioned { format!("{}/{family}/{}", self.mount, self.name) } else { self.path.clone() }
    }

    /// Whether the person has each capability on each family of routes of this secret.
    pub(super) async fn permits<const N: usize>(&self, context: &Context, wanted: [(&str, &str); N]) -> [bool; N] {
        let wanted = wanted.map(|(capability, family)| (capability, self.api(family)));
        context.permits(wanted.each_ref().map(|(capability, path)| (*capability, path.as_str()))).await
    }

    /// The URI, if the native API can name the secret.
    pub(crate) fn uri(&self) -> Option<String> {
        if !self.is_versioned {
            return None;
        }
        secret_uri::of(&self.scheme, &self.mount, &self.name)
    }

    /// Whether `/v1/bulk` can edit the secret's variables.
    pub(super) fn has_verbs(&self) -> bool {
        self.mount != "cubbyhole"
    }

    /// The URI for a copy or a move, which also work in KV version 1.
    pub(super) fn bulk_uri(&self) -> Result<String, Failure> {
        secret_uri::of(&self.scheme, &self.mount, &self.name).ok_or_else(|| {
            Failure::invalid(format!(
                "{} cannot be copied or moved, because its mount or name does not fit a URI.",
                self.path
            ))
        })
    }

    /// One of the declared forms of the `kind`, which is `secret` or `egress`.
    pub(super) fn form(&self, kind: &str, form: &str) -> Link {
        Link::form(kind, form).with("name", &self.path)
    }

    pub(super) fn link(&self, page: &str) -> Link {
        Link::to(page).with("path", &self.path)
    }

    pub(super) fn folder(&self) -> Link {
        Link::folder_of(&self.path)
    }

    /// Adds the folders above the secret to the trail of `page`.
    pub(super) fn trail(&self, page: Page) -> Page {
        let folders = self.path.match_indices('/').map(|(end, _)| end).filter(|end| *end >= self.mount.len());
        let (page, _) = folders.fold((page.below("Secrets", Link::to("secrets")), 0), |(page, start), end| {
            (page.below(&self.path[start..end], Link::folder(&self.path[..=end])), end + 1)
        });
        page
    }

    /// The `data` of the metadata, unless the mount has none or the person may not read it.
    pub(super) async fn metadata(&self, context: &Context) -> Result<Option<Value>, Failure> {
        let path = self.api("metadata");
        if !self.is_versioned || !context.may("read", &path).await {
            return Ok(None);
        }
        Ok(optional(context.send(Call::get(&path)).await)?.map(|mut body| body["data"].take()))
    }

    /// The current version, if there is one and the person may read the metadata.
    pub(super) async fn current_version(&self, context: &Context) -> Result<Option<u64>, Failure> {
        Ok(self.metadata(context).await?.and_then(|metadata| metadata["current_version"].as_u64()))
    }

    /// Whether a read needed a bound token only because the secret does not exist, and so counts as of the highest class.
    pub(super) async fn is_refused_as_absent(&self, context: &Context, failure: &Failure) -> bool {
        if failure.hint != NO_BINDING || !self.is_versioned {
            return false;
        }
        context.send(Call::get(&self.api("metadata"))).await.is_err_and(|failure| failure.is_absent())
    }

    /// The mount and the name, as the wildcards of a route.
    pub(super) fn parts(&self) -> [&str; 2] {
        [&self.mount, &self.name]
    }

    /// The aliases, unless the person may not read them.
    pub(super) async fn aliases(&self, context: &Context) -> Result<Option<Aliases>, Failure> {
        let call = LIST_KV_ALIASES.at(self.parts(), &());
        if !context.may("read", &call.request.path()).await {
            return Ok(None);
        }
        optional(context.call(call).await)
    }

    /// The id for the native API, from the aliases or else from the list of the folder.
    pub(super) async fn id(&self, context: &Context, aliases: Option<&Aliases>) -> Result<Option<String>, Failure> {
        if !self.is_own() {
            return Ok(None);
        }
        let Some(uri) = self.uri() else { return Ok(None) };
        if let Some(aliases) = aliases {
            return Ok(Some(aliases.secret_id.clone()));
        }

        let metadata = self.api("metadata");
        let (folder, name) = metadata.rsplit_once('/').unwrap_or_default();
        if !context.may("list", &format!("{folder}/")).await {
            return Ok(None);
        }

        // The list begins after this text, the last one before the name. A name with a URI is ASCII.
        let mut after = name.to_owned();
        let last = after.pop().and_then(|last| char::from_u32(u32::from(last).saturating_sub(1)));
        after.extend(last.filter(char::is_ascii_graphic).into_iter().flat_map(|last| [last, '~', '~']));

        let prefix = uri.rsplit_once('/').map(|(prefix, _)| format!("{prefix}/")).unwrap_or_default();
        let after = Some(after).filter(|after| !after.is_empty());
        let call = LIST_SECRETS.with(&FolderQuery { prefix, after, limit: Some(NEIGHBOURS_MAX) });
        let page = optional(context.call(call).await)?.unwrap_or_default();
        Ok(page.secrets.into_iter().find(|entry| entry.uri == uri).and_then(|entry| entry.secret_id))
    }

    /// The id for a change by the native API.
    pub(super) async fn required_id(&self, context: &Context) -> Result<String, Failure> {
        if !self.is_own() || self.uri().is_none() {
            return Err(Failure::invalid("This needs a secret with a URI, in a KV version 2 mount of this server."));
        }
        self.id(context, self.aliases(context).await?.as_ref()).await?.ok_or_else(|| {
            let hint =
                format!("It needs read on {}, or list on the folder and read on the metadata.", self.api("aliases"));
            Failure::denied("The id of the secret was not found.").with_hint(hint)
        })
    }
}

fn holds_secrets(info: &MountInfo) -> bool {
    match &info.scheme {
        Some(scheme) => !scheme.ends_with("+db"),
        None => matches!(info.kind.as_str(), "kv" | "generic" | "cubbyhole"),
    }
}

/// Turns a denial or an absence into `None`.
pub(crate) fn optional<T>(result: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match result {
        Err(failure) if failure.is_denied() || failure.is_absent() => Ok(None),
        other => other.map(Some),
    }
}

/// Names the right that a denied call needs, unless the server has given a hint.
pub(crate) fn needs(failure: Failure, capability: &str, path: &str) -> Failure {
    if failure.approval_id().is_some() {
        return failure.with_hint("The request waits under Approvals. Once it is approved, repeat this.");
    }
    if failure.is_denied() && failure.hint.is_empty() {
        return failure.with_hint(format!("This needs {capability} on {path}, and no rule against it."));
    }
    failure
}

/// A precondition no longer holds.
pub(super) fn conflict(message: impl Into<String>, hint: &str) -> Failure {
    Failure { code: "CONFLICT".to_owned(), ..Failure::conflict(message).with_hint(hint) }
}

/// Whether a write failed by its compare-and-swap.
pub(super) fn is_cas_mismatch(failure: &Failure) -> bool {
    failure.is(Code::CAS_MISMATCH)
}

/// A parameter that is a version; `None` if it is empty.
pub(super) fn version_param(context: &Context, name: &str) -> Result<Option<u64>, Failure> {
    let given = Some(context.param(name)).filter(|text| !text.is_empty());
    given.map(str::parse).transpose().map_err(|_| Failure::invalid("A version is a whole number."))
}
