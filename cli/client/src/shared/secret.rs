//! Conversion between secret names and URIs. Users write `mount/path#key?version=N`, or a full URI. Flags can also
//! select the key and version, because `#` and `?` are special in a shell.

use clap::Args;
use keyward_api::mounts::{MOUNT_LOOKUP, MountInfo};
use keyward_model::SecretUri;
use keyward_model::secret_uri::{Form, Pointer, Selector, escaped};
use keyward_model::text::{printable, quoted};
use keyward_sdk::{Client, Error, Reference};

use crate::error::CliError;
use crate::terminal::text::trim;

/// The URI prefix of secrets in the server's own KV mounts.
pub(crate) const OWN: &str = "keyward+kv2://";

/// The scheme of the roles in the server's own database mounts.
const OWN_DATABASE: &str = "keyward+db";
const OWN_AWS: &str = "keyward+aws";
/// The action that gets a new database account.
pub(crate) const ISSUE_LEASE: &str = "issue_lease";

/// Parts of a secret's name that are given as flags.
#[derive(Args, Default)]
pub(crate) struct Parts {
    /// The mount; if omitted, the path starts with it
    #[arg(long, value_name = "MOUNT")]
    mount: Option<String>,
    /// Only this key of the value: `#KEY` of a URI
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    /// This version: `?version=` of a URI
    #[arg(long, value_name = "VERSION")]
    version: Option<u64>,
    /// The version that this alias points to: `?alias=` of a URI
    #[arg(long, value_name = "ALIAS", conflicts_with = "version")]
    alias: Option<String>,
}

impl Parts {
    /// Builds the URI from `name` and the flags.
    ///
    /// # Errors
    /// The name is invalid or conflicts with the flags.
    pub(crate) fn uri(&self, name: &str) -> Result<SecretUri, CliError> {
        let text = self.spelt_out(name)?;
        let rendered = printable(name);
        let read = |text: &str| {
            SecretUri::parse(text, Form::Secret).map_err(|error| CliError::Usage(format!("`{rendered}`: {error}")))
        };
        let named = read(&text)?;
        let key = self.key.as_ref().map(|key| escaped(key));
        if let (Some(given), Some(there)) = (&key, named.key())
            && given != there
        {
            return Err(conflict("a key", there, "-key", given));
        }

        let selector = match (self.version.filter(|version| *version > 0), &self.alias) {
            (Some(version), _) => Some(("-version", format!("version={version}"))),
            (None, Some(alias)) => Some(("-alias", format!("alias={alias}"))),
            (None, None) => None,
        };

        let mut whole = named.base();
        if let Some(key) = key.as_deref().or(named.key()) {
            whole.push_str(&format!("#{key}"));
        }

        let there = Pointer::split(&text).query;
        if let Some(wanted) = selector.as_ref().map(|(_, text)| text.as_str()).or(there) {
            whole.push_str(&format!("?{wanted}"));
        }

        let whole = read(&whole)?;
        match (selector, there) {
            (Some((flag, given)), Some(there)) if whole.selector() != named.selector() => {
                Err(conflict("a version", there, flag, &given))
            }
            _ => Ok(whole),
        }
    }

    /// Like [`Parts::uri`], but looks up the scheme of the mount.
    ///
    /// # Errors
    /// As [`Parts::uri`] and [`with_mount_scheme`].
    pub(crate) fn uri_at(&self, client: &Client, name: &str) -> Result<SecretUri, CliError> {
        let uri = self.uri(name)?;
        Ok(read(&with_mount_scheme(client, uri.to_string())?).unwrap_or(uri))
    }

    /// The text of the URI, without the key and version flags.
    fn spelt_out(&self, name: &str) -> Result<String, CliError> {
        let is_uri = name.contains("://");
        let mount = self.mount.as_deref().map(trim);
        if let (true, Some(mount)) = (is_uri, mount) {
            return Err(CliError::Usage(format!("the URI names its mount: leave out -mount={mount}")));
        }
        if is_uri {
            return Ok(name.to_owned());
        }

        let secret = Reference::parse_pointer(name)?;
        let path = secret.name.as_str();
        let (mount, path) = mount.map(|mount| (mount, path)).or_else(|| path.split_once('/')).unwrap_or((path, ""));
        if mount.is_empty() || path.is_empty() {
            let rendered = printable(name);
            return Err(CliError::Usage(format!("`{rendered}` is not a secret name: use `mount/path`")));
        }
        if mount.contains(char::is_uppercase)
            && let Some(limits) = mount_limits(mount)
        {
            return Err(CliError::Usage(limits));
        }
        let name = format!("{mount}/{path}");
        Ok(Reference { name, ..secret }.uri())
    }
}

/// Builds the URI of a name that has no flags for its parts.
///
/// # Errors
/// As [`Parts::uri_at`].
pub(crate) fn pointer(client: &Client, text: &str) -> Result<SecretUri, CliError> {
    Parts::default().uri_at(client, text)
}

/// Returns the name, for a command that applies to whole secrets. The server judges a URI.
///
/// # Errors
/// It is a path with a key or version.
pub(crate) fn whole(name: &str) -> Result<&str, CliError> {
    if name.contains("://") || Pointer::split(name).name == name {
        return Ok(name);
    }
    Err(CliError::Usage(format!("`{}`: this command takes a whole secret, without a key or version", printable(name))))
}

/// Parses an argument that the server takes only as a path, which `keyward+kv2://` may precede.
///
/// # Errors
/// The URI has a malformed escape.
pub(crate) fn as_path(text: &str) -> Result<String, &'static str> {
    let Some(name) = text.strip_prefix(OWN) else { return Ok(text.to_owned()) };
    keyward_model::secret_uri::unescape(name).ok_or("the URI has a malformed escape")
}

/// Whether a request may have failed because `path#key` was taken as the name of a secret, which Vault allows.
pub(crate) fn may_be_misread(error: &CliError) -> bool {
    match error {
        CliError::Refused(refusal) => matches!(refusal.status, 400 | 403 | 404),
        other => matches!(other, CliError::Absent(..)),
    }
}

/// Replaces `keyward+kv2` by the scheme of the URI's mount, which differs for external stores.
///
/// # Errors
/// The name is in a mount that no URI can name, and the token may know of that mount.
pub(crate) fn with_mount_scheme(client: &Client, uri: String) -> Result<String, CliError> {
    let Some(rest) = uri.strip_prefix(OWN) else { return Ok(uri) };
    let look_up = |path: &str| client.plain().get_data::<MountInfo>(&format!("{MOUNT_LOOKUP}{path}"), &[]);

    // Errors are ignored: the actual request reports a missing permission or mount.
    match look_up(rest.split('/').next().unwrap_or_default()) {
        Ok(Some(MountInfo { scheme: Some(scheme), .. })) => return Ok(with_scheme(&scheme, rest)),
        Ok(Some(mount)) if mount.kind == "aws" => return Ok(with_scheme(OWN_AWS, rest)),
        Ok(Some(mount)) if mount.kind == "database" => return Ok(with_scheme(OWN_DATABASE, rest)),
        Err(Error::Refused(refusal)) if refusal.status == 403 => {
            let path = plain(Pointer::split(rest).name);
            if let Ok(Some(mount)) = look_up(trim(&path)) {
                if trim(&mount.path).contains('/') {
                    return Err(slash_in_mount(trim(&mount.path)));
                }
                // A token whose rights come from a rule may look up only the path of its role.
                if mount.kind == "aws" {
                    return Ok(with_scheme(OWN_AWS, rest));
                }
                if mount.kind == "database" || mount.scheme.is_some() {
                    return Ok(with_scheme(mount.scheme.as_deref().unwrap_or(OWN_DATABASE), rest));
                }
            }
        }
        _ => {}
    }

    Ok(uri)
}

/// Like [`with_mount_scheme`], for a question about rights, which can name any declared resource. Also returns the
/// action that the name suggests.
///
/// # Errors
/// As [`with_mount_scheme`].
pub(crate) fn for_question(client: &Client, name: &str, uri: String) -> Result<(String, String), CliError> {
    if !name.contains("://")
        && let Some((mount, path)) = uri.strip_prefix(OWN).and_then(|it| it.split_once('/'))
        && let Ok(Some(response)) =
            client.plain().get(&format!("{MOUNT_LOOKUP}{}", trim(Pointer::split(name).name)), &[])
        && let Some(MountInfo { path: found, scheme, resources: Some(declared), .. }) = response.data::<MountInfo>()
        && trim(&found) == mount
    {
        let (name, action) = declared.parse(path);
        return Ok((format!("{}://{mount}/{name}", scheme.as_ref().unwrap_or(&declared.scheme)), action.to_owned()));
    }

    let uri = with_mount_scheme(client, uri)?;
    let action = default_action(&uri, name).to_owned();
    Ok((uri, action))
}

/// Builds the URI of `mount/path`. A database role may be written as on Vault's paths: `database/creds/app`.
pub(crate) fn with_scheme(scheme: &str, name: &str) -> String {
    match name.splitn(3, '/').collect::<Vec<_>>()[..] {
        [mount, "creds" | "roles" | "static-creds" | "static-roles", role] if scheme.ends_with("+db") => {
            format!("{scheme}://{mount}/{role}")
        }
        [mount, "creds" | "roles" | "sts", role] if scheme == OWN_AWS => format!("{scheme}://{mount}/{role}"),
        _ => format!("{scheme}://{name}"),
    }
}

/// The URI of a role at a mount that the token cannot look up, for a caller who names the action `issue_lease`. The
/// server refuses that action for the URI of a KV secret.
pub(crate) fn role_of_lease(client: &Client, name: &str, uri: &SecretUri) -> Option<SecretUri> {
    // A URI states its engine.
    if name.contains("://") {
        return None;
    }

    let text = uri.to_string();
    let rest = text.strip_prefix(OWN)?;
    let is_hidden = client.plain().get(&format!("{MOUNT_LOOKUP}{}/{}", uri.mount(), uri.stored_path()), &[]).is_err();
    if is_hidden { read(&with_scheme(OWN_DATABASE, rest)) } else { None }
}

/// The action that gets the value at `uri`: `read`, but `issue_lease` for a database role that `name` does not show to
/// be static.
pub(crate) fn default_action(uri: &str, name: &str) -> &'static str {
    let engine = uri.split_once("://").and_then(|(scheme, _)| scheme.split_once('+'));
    let is_role = matches!(engine, Some((_, "db" | "aws" | "pki" | "ssh" | "identity" | "approle")));
    let is_static = ["static-creds/", "static-roles/"].iter().any(|family| name.contains(family));
    if is_role && !is_static { ISSUE_LEASE } else { "read" }
}

/// Describes the features that a mount lacks if no URI can name it.
pub(crate) fn mount_limits(mount: &str) -> Option<String> {
    let has_uri = read(&format!("{OWN}{mount}/x")).is_some_and(|uri| uri.mount() == mount);
    let mount = printable(mount);
    (!has_uri).then(|| {
        format!(
            "a mount called `{mount}/` has no URIs, so grants, `authz who-can`, rules, `exec` and `kv copy` cannot name its \
             secrets\n  check the spelling, or give it a name of a-z, 0-9, - and _: `keyward secrets move {} NAME`",
            quoted(&mount)
        )
    })
}

fn slash_in_mount(mount: &str) -> CliError {
    let mount = printable(mount);
    CliError::Absent(
        format!("the mount `{mount}/` has a slash in its name, so its secrets have no URI, which this command needs"),
        Some(format!("`keyward kv get` and `put` work there; to rename it: `keyward secrets move {mount} NAME`")),
    )
}

fn conflict(what: &str, there: &str, flag: &str, given: &str) -> CliError {
    CliError::Usage(format!("the name has {what}, `{there}`, and {flag} another, `{given}`: give one of them"))
}

/// The display name of a secret: `mount/path`, or the URI for an external store. Omits the key and version.
pub(crate) fn name(uri: &SecretUri) -> String {
    if uri.base().starts_with(OWN) { format!("{}/{}", uri.mount(), uri.stored_path()) } else { uri.base() }
}

/// The secret as command-line arguments, including flags.
pub(crate) fn words(uri: &SecretUri) -> String {
    let mut words = quoted(&name(uri));
    if let Some(key) = uri.key() {
        words.push_str(&format!(" -key={}", quoted(&plain(key))));
    }
    match uri.selector() {
        Some(Selector::Version(number)) => words.push_str(&format!(" -version={number}")),
        Some(Selector::Alias(alias)) => words.push_str(&format!(" -alias={alias}")),
        None => {}
    }
    words
}

/// The URI of a folder (`mount/path/`, or a whole mount) or of one secret. A URI is unchanged.
///
/// # Errors
/// The name is invalid.
pub(crate) fn folder_or_one(name: &str) -> Result<String, CliError> {
    if name.contains("://") {
        return Ok(name.to_owned());
    }
    let folder = trim(whole(name)?);
    if !name.ends_with('/') && folder.contains('/') {
        return Parts::default().uri(name).map(|uri| uri.to_string());
    }
    // Parse a placeholder secret in the folder, then remove its name.
    let inside = Parts::default().uri(&format!("{folder}/x"))?.base();
    Ok(inside.strip_suffix('x').unwrap_or(&inside).to_owned())
}

/// Like [`folder_or_one`], but looks up the scheme of the mount.
///
/// # Errors
/// As [`folder_or_one`] and [`with_mount_scheme`].
pub(crate) fn folder_or_one_at(client: &Client, name: &str) -> Result<String, CliError> {
    with_mount_scheme(client, folder_or_one(name)?)
}

/// The URI of a mount or folder, whether or not its name ends with a slash.
pub(crate) fn folder_at(client: &Client, name: &str) -> Result<String, CliError> {
    folder_or_one_at(client, &format!("{}/", name.trim_end_matches('/')))
}

/// The resource of an action: a folder for `list` or if the name ends with a slash, otherwise one secret.
///
/// # Errors
/// As [`Parts::uri`].
pub(crate) fn target(parts: &Parts, name: &str, action: &str) -> Result<String, CliError> {
    if action == "list" && parts.mount.is_none() {
        return folder_or_one(&format!("{}/", trim(name)));
    }
    if !name.ends_with('/') {
        return parts.uri(name).map(|uri| uri.to_string());
    }

    let mount = parts.mount.as_deref().map(|mount| format!("{}/", trim(mount))).unwrap_or_default();
    folder_or_one(&format!("{mount}{name}"))
}

/// Parses a URI from the server.
pub(crate) fn read(uri: &str) -> Option<SecretUri> {
    SecretUri::parse(uri, Form::Secret).ok()
}

/// Formats a URI from the server like [`words`]. Folders and patterns only lose the default scheme.
pub(crate) fn format_server_uri(uri: &str) -> String {
    read(uri).map_or_else(|| printable(uri.strip_prefix(OWN).unwrap_or(uri)), |uri| words(&uri))
}

/// A key without the escapes of a URI.
pub(crate) fn plain(key: &str) -> String {
    keyward_model::secret_uri::unescape(key).unwrap_or_else(|| key.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(flags: &[(&str, &str)]) -> Parts {
        let value = |name: &str| flags.iter().find(|(flag, _)| *flag == name).map(|(_, value)| (*value).to_owned());
        let version = value("version").map(|version| version.parse().unwrap());
        Parts { mount: value("mount"), key: value("key"), version, alias: value("alias") }
    }

    #[test]
    fn parses_all_name_forms() {
        for (flags, name, uri, words) in [
            (&[][..], "secret/prod/app/db", "keyward+kv2://secret/prod/app/db", "secret/prod/app/db"),
            (&[], "secret/a?version=3#k", "keyward+kv2://secret/a#k?version=3", "secret/a -key=k -version=3"),
            (&[], "/secret/app/", "keyward+kv2://secret/app", "secret/app"),
            (&[("mount", "secret/")], "app/db", "keyward+kv2://secret/app/db", "secret/app/db"),
            (&[], "secret/my app", "keyward+kv2://secret/my%20app", "'secret/my app'"),
            (&[("key", "a b")], "secret/a", "keyward+kv2://secret/a#a%20b", "secret/a -key='a b'"),
            (&[("version", "3")], "secret/a", "keyward+kv2://secret/a?version=3", "secret/a -version=3"),
            (&[("version", "0")], "secret/a", "keyward+kv2://secret/a", "secret/a"),
            (&[("alias", "current")], "secret/a", "keyward+kv2://secret/a", "secret/a"),
            (
                &[("key", "k"), ("alias", "next")],
                "keyward+kv2://secret/a#k?alias=next",
                "keyward+kv2://secret/a#k?alias=next",
                "secret/a -key=k -alias=next",
            ),
            (
                &[("key", "k")],
                "openbao+kv2://s/a?version=2",
                "openbao+kv2://s/a#k?version=2",
                "openbao+kv2://s/a -key=k -version=2",
            ),
        ] {
            let read = parts(flags).uri(name).unwrap();
            assert_eq!((read.to_string().as_str(), self::words(&read).as_str()), (uri, words), "{name} {flags:?}");
        }
    }

    #[test]
    fn a_role_may_be_named_by_its_vault_path() {
        for (scheme, name, uri, action) in [
            ("keyward+db", "db/app", "keyward+db://db/app", ISSUE_LEASE),
            ("openbao+db", "db/creds/app", "openbao+db://db/app", ISSUE_LEASE),
            ("keyward+db", "db/static-creds/app", "keyward+db://db/app", "read"),
            ("openbao+kv2", "kv/creds/app", "openbao+kv2://kv/creds/app", "read"),
        ] {
            assert_eq!((with_scheme(scheme, name).as_str(), default_action(uri, name)), (uri, action));
        }
    }

    #[test]
    fn folders_end_with_a_slash() {
        for (name, uri) in [
            ("secret", "keyward+kv2://secret/"),
            ("secret/my app/", "keyward+kv2://secret/my%20app/"),
            ("secret/app", "keyward+kv2://secret/app"),
            ("openbao+kv2://secret/app/", "openbao+kv2://secret/app/"),
        ] {
            assert_eq!(folder_or_one(name).unwrap(), uri);
        }
        assert_eq!(target(&parts(&[]), "secret/app", "list").unwrap(), "keyward+kv2://secret/app/");
        assert_eq!(target(&parts(&[]), "secret/app/", "read").unwrap(), "keyward+kv2://secret/app/");
        assert_eq!(target(&parts(&[("mount", "secret")]), "app/", "").unwrap(), "keyward+kv2://secret/app/");
        assert!(folder_or_one("/").is_err());
        assert_eq!(format_server_uri("keyward+kv2://secret/prod/*"), "secret/prod/*");
    }

    #[test]
    fn rejects_conflicting_and_invalid_names() {
        for (flags, name, needle) in [
            (&[("key", "b")][..], "keyward+kv2://secret/a#k", "`k`, and -key another, `b`"),
            (&[("version", "4")], "keyward+kv2://secret/a?version=3", "`version=3`, and -version another"),
            (&[("version", "4")], "keyward+kv2://secret/a?alias=current", "`alias=current`, and -version another"),
            (&[("alias", "current")], "keyward+kv2://secret/a?version=3", "-alias another"),
            (&[("mount", "secret")], "keyward+kv2://secret/a", "leave out -mount"),
            (&[], "secret", "`mount/path`"),
            (&[], "", "`mount/path`"),
            (&[("key", "b")], "secret/a#k", "`k`, and -key another, `b`"),
            (&[], "secret/a?v=3", "`?version=NUMBER`"),
            (&[], "secret/../a", "relative"),
            (&[], "KV://secret/a", "lower case"),
            (&[], "sys/a", "is reserved"),
            (&[("alias", "latest")], "secret/a", "an alias is"),
        ] {
            let error = parts(flags).uri(name).unwrap_err().explain();
            assert!(error.contains(needle), "{name} {flags:?}: {error}");
        }
    }
}
