//! The secret and the action that `who-can` and `explain` ask about.

use keyward_api::error::Code;
use keyward_api::mounts::MountInfo;
use keyward_api::questions::AccessQuestion;
use keyward_model::secret_uri;

use crate::call::{Call, Failure};
use crate::context::Context;
use crate::view::{Command, Link};

const OWN_SCHEME: &str = "keyward+kv2";
const ACTIONS: [&str; 16] = [
    "read",
    "use",
    "list",
    "read_metadata",
    "write",
    "promote",
    "rotate",
    "delete",
    "undelete",
    "destroy",
    "owner_update",
    "administer",
    "break_glass",
    "issue_lease",
    "renew_lease",
    "revoke_lease",
];

/// The fields of the form.
pub(super) struct Question<'a> {
    pub(super) path: &'a str,
    pub(super) action: &'a str,
    pub(super) purpose: &'a str,
}

impl<'a> Question<'a> {
    pub(super) fn read(context: &'a Context) -> Self {
        let action = match context.typed("action") {
            "" => "read",
            // Audit records and reports tell these apart; rules do not.
            "write_metadata" => "write",
            action => action,
        };
        Self { path: context.typed("path").trim_start_matches('/'), action, purpose: context.typed("purpose") }
    }

    /// The choices of the form. An unknown action of a link is among them, so that the form shows what was asked.
    pub(super) fn actions(&self) -> Vec<&'a str> {
        ACTIONS.into_iter().chain(Some(self.action).filter(|action| !ACTIONS.contains(action))).collect()
    }

    pub(super) fn is(&self, action: &str) -> bool {
        self.action == action
    }

    /// The name `secret/app`, if the path looks like that of a policy: `secret/data/app`.
    pub(super) fn without_route(&self) -> Option<String> {
        let (mount, rest) = self.path.split_once('/')?;
        let name = rest.strip_prefix("data/").or_else(|| rest.strip_prefix("metadata/"))?;
        Some(format!("{mount}/{name}"))
    }

    pub(super) fn link(&self, page: &str) -> Link {
        Link::to(page).with("path", self.path).with("action", self.action).with("purpose", self.purpose)
    }

    pub(super) fn command(&self, command: Command) -> Command {
        let command = command.flag("action", if self.action == "read" { "" } else { self.action });
        command.flag("purpose", self.purpose).arg(if self.path.is_empty() { "MOUNT/PATH" } else { self.path })
    }

    /// The body of the request to the API.
    pub(super) async fn body(&self, context: &Context) -> Result<AccessQuestion, Failure> {
        let mut body = AccessQuestion {
            uri: Some(self.path.into()),
            action: Some(self.action.into()),
            purpose: (!self.purpose.is_empty()).then(|| self.purpose.into()),
            ..Default::default()
        };
        if self.path.contains("://") {
            return Ok(body);
        }
        let (mount, mut path) = self.path.split_once('/').unwrap_or((self.path, ""));

        // The question itself reports a missing mount or right.
        let info: MountInfo =
            context.data(Call::get("sys/internal/ui/mounts").path(self.path)).await.unwrap_or_default();
        if let Some(cause) = unsupported(&info) {
            let message = format!("This cannot be answered for {}, because {cause}.", info.path);
            return Err(Failure::invalid(message).with_hint("Its ACL policies apply. Read them on the page Policies."));
        }

        let declared = info.resources.as_ref();
        let scheme = info.scheme.as_deref().or(declared.map(|it| it.scheme.as_str())).unwrap_or(OWN_SCHEME);
        if let Some(declared) = declared
            && path.contains('/')
        {
            let (name, action) = declared.parse(path);
            path = name;
            if self.action == "read" {
                body.action = Some(action.into());
            }
        }

        let slash = if self.action == "list" && !path.is_empty() && !path.ends_with('/') { "/" } else { "" };
        let mut uri = format!("{scheme}://{mount}/");
        secret_uri::escape(&format!("{path}{slash}"), &mut uri);
        body.uri = Some(uri);
        Ok(body)
    }
}

/// The reason why the secrets of a mount have no URI, which the API's questions need.
fn unsupported(mount: &MountInfo) -> Option<&'static str> {
    if mount.path.trim_end_matches('/').contains('/') {
        return Some("the mount has a slash in its name");
    }
    (mount.kind == "kv" && mount.scheme.is_none() && !mount.options.is_kv2()).then_some("it is KV version 1")
}

/// A URI of the API as `mount/path`.
pub(super) fn path_of(uri: &str) -> String {
    match uri.split_once("://") {
        Some((OWN_SCHEME, path)) => secret_uri::unescape(path).unwrap_or_else(|| path.to_owned()),
        _ => uri.to_owned(),
    }
}

/// Rewords the errors that speak of URIs, which the person did not type.
pub(super) fn reworded(failure: Failure) -> Failure {
    if !failure.is(Code::TENANT_MOUNT_MISMATCH) {
        return failure;
    }
    Failure::invalid("The path does not begin with a mount of secrets.").with_hint("Write it as in secret/prod/app/db.")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_mounts_with_a_uri_are_supported() {
        let is_supported = |path: &str, version: &str| {
            let mount = json!({ "path": path, "type": "kv", "options": { "version": version } });
            unsupported(&keyward_api::parse(&mount).unwrap()).is_none()
        };
        assert_eq!([is_supported("a/", "2"), is_supported("a/", "1"), is_supported("a/b/", "2")], [true, false, false]);
    }

    #[test]
    fn the_path_of_a_policy_is_recognised() {
        let name = |path| Question { path, action: "read", purpose: "" }.without_route();
        assert_eq!(name("secret/data/app").as_deref(), Some("secret/app"));
        assert_eq!(name("secret/app/data/x"), None);
    }
}
