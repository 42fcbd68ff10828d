//! References: URIs of secrets and their short form.

use std::sync::Arc;

use keyward_model::SecretUri;
use keyward_model::secret_uri::{self, Form, NEXT_OR_CURRENT, PREVIOUS_OR_CURRENT, Pointer, URI_BYTES_MAX};

use crate::{Error, Result};

/// The characters that a URI has as percent escapes.
const ESCAPED: &str = " !$&'();[]{}";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Selector {
    Version,
    Alias(String),
}

/// A secret, optionally with a key and a version or alias.
#[derive(Debug)]
pub(crate) struct Reference {
    pub(crate) uri: String,
    /// The URI without key and selector, as events and reports have it.
    pub(crate) secret: Arc<str>,
    pub(crate) selector: Selector,
}

impl Reference {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        Self::with_scheme("keyward+kv2", text)
    }

    /// Parses `mount/role`, or the URI of a database role.
    pub(crate) fn parse_role(text: &str) -> Result<Self> {
        Self::with_scheme("keyward+db", text)
    }

    fn with_scheme(scheme: &str, text: &str) -> Result<Self> {
        if text.len() > URI_BYTES_MAX {
            return Err(Error::configuration(format!("a reference has at most {URI_BYTES_MAX} bytes")));
        }
        let uri = if text.contains("://") { text.to_owned() } else { expand(scheme, text)? };

        // Events have the canonical spelling. The server judges a URI that this version cannot parse.
        let uri = SecretUri::parse(&uri, Form::Secret).map_or(uri, |parsed| parsed.to_string());
        let secret = Pointer::split(&uri).name.into();
        let selector = match uri.split_once('?').map(|(_, query)| query.strip_prefix("alias=")) {
            None => Selector::Alias("current".to_owned()),
            Some(Some(alias)) => Selector::Alias(alias.to_owned()),
            Some(None) => Selector::Version,
        };
        Ok(Self { uri, secret, selector })
    }

    /// Whether this is the secret or role that has `uri` in events. The short form does not know its scheme.
    pub(crate) fn names(&self, uri: &str) -> bool {
        let Some(((_, own), (scheme, other))) = self.secret.split_once("://").zip(uri.split_once("://")) else {
            return false;
        };
        let role = if scheme.ends_with("+db") { own.rsplit_once("/static-creds/") } else { None };
        let is_data_path = own.match_indices("/data/").any(|(at, _)| {
            let (mount, rest) = own.split_at(at);
            other.strip_prefix(mount) == rest.strip_prefix("/data")
        });
        own == other || is_data_path || (role.is_some() && role == other.rsplit_once('/'))
    }

    /// Whether a move of `alias`, or of an unknown one, can change the version that this names.
    pub(crate) fn follows(&self, alias: Option<&str>) -> bool {
        match &self.selector {
            Selector::Version => false,
            Selector::Alias(own) => alias.is_none_or(|moved| {
                moved == own
                    || matches!(
                        (own.as_str(), moved),
                        ("previous", "current")
                            | (NEXT_OR_CURRENT, "next" | "current")
                            | (PREVIOUS_OR_CURRENT, "previous" | "current")
                    )
            }),
        }
    }

    /// Whether a rotation waits for its holder. A verifier accepts the old version, but does not need it.
    pub(crate) fn counts_as_use(&self) -> bool {
        !matches!(&self.selector, Selector::Alias(alias) if alias == PREVIOUS_OR_CURRENT)
    }

    /// The same secret and key at the alias `next`.
    pub(crate) fn at_next(&self) -> Result<Self> {
        if self.uri.contains('?') {
            return Err(Error::configuration("the reference of a canary names no version or alias"));
        }
        Self::parse(&format!("{}?alias=next", self.uri))
    }

    /// The path of the whole secret on Vault's API. `section` is `data` or `aliases`.
    pub(crate) fn vault_path(&self, section: &str) -> Result<String> {
        let [mount, path] = self.mount_and_path()?;
        Ok(format!("{mount}/{section}/{path}"))
    }

    /// The place of a whole secret in a KV version 2 mount.
    pub(crate) fn mount_and_path(&self) -> Result<[String; 2]> {
        if *self.uri != *self.secret {
            return Err(Error::configuration("this operation takes a reference without key, version and alias"));
        }
        let uri = SecretUri::parse(&self.uri, Form::Secret).map_err(Error::configuration)?;
        if uri.engine() != Some("kv2") {
            return Err(Error::configuration("this operation takes a secret of a KV version 2 mount"));
        }
        Ok([uri.mount().to_owned(), uri.stored_path()])
    }
}

fn expand(scheme: &str, text: &str) -> Result<String> {
    // The text is not quoted, in case a value was passed by mistake.
    let invalid = || Error::configuration("a reference is a URI, or `mount/path[#key][?version=N|?alias=NAME]`");
    let pointer = Pointer::split(text);
    let name = pointer.name.trim_matches('/');
    let is_valid = name.split_once('/').is_some_and(|(mount, path)| !mount.is_empty() && !path.is_empty())
        && ['#', '?'].iter().all(|mark| text.matches(*mark).count() <= 1)
        && pointer.key != Some("")
        && (pointer.query.is_none() || pointer.selector().is_some());
    if !is_valid {
        return Err(invalid());
    }

    let key = pointer.key.map(|key| format!("#{}", escape(key))).unwrap_or_default();
    let selector = pointer.query.map(|selector| format!("?{selector}")).unwrap_or_default();
    Ok(format!("{scheme}://{}{key}{selector}", escape(name)))
}

/// Escapes as events do, but keeps the escapes that a URI can have.
fn escape(mut text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    while let Some((before, after)) = text.split_once('%') {
        secret_uri::escape(before, &mut escaped);
        let is_kept =
            |digits: &str| u8::from_str_radix(digits, 16).is_ok_and(|byte| ESCAPED.contains(char::from(byte)));
        let (digits, rest) = after.split_at_checked(2).filter(|(digits, _)| is_kept(digits)).unwrap_or(("25", after));
        escaped.push('%');
        escaped.push_str(&digits.to_ascii_uppercase());
        text = rest;
    }

    secret_uri::escape(text, &mut escaped);
    escaped
}
