//! Converts a snapshot to import items with their target paths and names.

mod secrets;

mod logins;

mod tokens;

mod identity;
mod identity_tokens;

mod mfa;

mod aws;

mod ssh;

mod database;

mod pki;

mod transit;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use keyward_api::import::content::{self, Lifetimes};
use keyward_model::Timestamp;
use keyward_snapshot::{Error as SnapshotError, Mount, PolicyKind, Snapshot};

use super::item::{ImportItem, State};
use super::names::Names;
use super::{Options, rules};
use crate::error::Error;

/// Receives each item as it is read.
pub(super) type Sink<'a> = &'a mut dyn FnMut(ImportItem) -> Result<(), Error>;

/// Maximum number of policy combinations recorded for comparing their effect.
const COMBINATIONS_MAX: usize = 4096;
/// The auth methods that Keyward supports.
const METHODS: [&str; 8] = ["approle", "aws", "ldap", "userpass", "jwt", "oidc", "kubernetes", "cert"];
/// Vault's built-in policies, other than `default`.
const BUILT_IN: [&str; 4] = ["response-wrapping", "control-group", "default-ceiling", "root"];

/// Reads import items from a snapshot.
pub(super) struct Reader<'a> {
    pub(super) snapshot: &'a Snapshot,
    pub(super) names: &'a Names,
    pub(super) options: &'a Options,
    /// Items that have expired by this time are not imported.
    pub(super) now: Timestamp,
    /// Information collected while reading.
    pub(super) summary: RefCell<ReadSummary>,
}

/// Information that is available only after reading the items.
#[derive(Default)]
pub(super) struct ReadSummary {
    /// Source names of the policies that are assigned to something.
    pub(super) policies: BTreeSet<String>,
    /// Sets of policies that are assigned together.
    pub(super) combinations: BTreeSet<Vec<String>>,
    /// Token roles that can grant policies which they do not list.
    pub(super) open_roles: BTreeSet<String>,
    /// Number of entries in the cubbyholes of imported tokens.
    pub(super) cubbyholes: u64,
}

/// A mount to import.
pub(super) struct ImportedMount<'a> {
    pub(super) source: &'a Mount,
    /// Its source path, prefixed with `auth/` for an auth method.
    pub(super) path: String,
    pub(super) content: content::Mount,
}

impl<'a> Reader<'a> {
    pub(super) fn new(snapshot: &'a Snapshot, names: &'a Names, options: &'a Options, now: Timestamp) -> Self {
        Self { snapshot, names, options, now, summary: RefCell::default() }
    }

    /// Returns a mount's engine in Keyward, or `None` if the mount is not imported.
    pub(super) fn engine<'m>(&self, mount: &'m Mount, is_method: bool) -> Option<&'m str> {
        // The source was removing or moving this mount, and did not serve it.
        if mount.tainted {
            return None;
        }

        match mount.kind.as_str() {
            kind if is_method => METHODS.contains(&kind).then_some(kind),
            _ if mount.kv_version() == Some(2) => Some("kv2"),
            "kv" => Some("kv1"),
            "aws" => Some("aws-sts"),
            kind @ ("generic" | "pki" | "ssh" | "transit" | "database") => Some(kind),
            _ => None,
        }
    }

    /// Returns the mounts to import. Secrets engines are first, so that secrets exist before any client can log in.
    ///
    /// # Errors
    /// A mount's settings cannot be read, or two target paths overlap.
    pub(super) fn mounts(&self) -> Result<Vec<ImportedMount<'a>>, Error> {
        let engines = self.snapshot.mounts().iter().map(|mount| (mount, ""));
        let mut all: Vec<ImportedMount<'a>> = Vec::new();
        for (source, prefix) in engines.chain(self.snapshot.auth_mounts().iter().map(|mount| (mount, "auth/"))) {
            let Some(engine) = self.engine(source, !prefix.is_empty()) else { continue };
            let path = format!("{prefix}{}", source.path);
            let content = self.mount(source, engine, self.names.path(&path))?;
            let nests = |other: &&ImportedMount<'_>| {
                other.content.path.starts_with(&content.path) || content.path.starts_with(&other.content.path)
            };
            if let Some(other) = all.iter().find(nests) {
                return Err(Error::Invalid(format!(
                    "{path} and {} cannot both be mounted at {}",
                    other.path, content.path
                )));
            }

            all.push(ImportedMount { source, path, content });
        }

        Ok(all)
    }

    fn mount(&self, source: &Mount, engine: &str, path: String) -> Result<content::Mount, Error> {
        let config = &source.config;
        let kv = if engine == "kv2" { self.snapshot.kv2_config(source)? } else { Default::default() };
        Ok(content::Mount {
            token_type: if path.starts_with("auth/") && config.token_type != "default" {
                config.token_type
            } else {
                ""
            }
            .into(),
            path,
            kind: engine.to_owned(),
            description: source.description.clone(),
            accessor: source.accessor.clone(),
            options: Some(source.options.clone()).filter(|options| !options.is_empty()),
            lifetimes: config.lifetimes,
            listing_visibility: config.listing_visibility.clone(),
            local: source.local,
            lists: config.lists.clone(),
            lockout: config.user_lockout,
            kv,
        })
    }

    /// Reads the contents of a mount.
    ///
    /// # Errors
    /// `sink` fails, or an entry that restricts access cannot be read.
    pub(super) fn contents(&self, mount: &ImportedMount<'_>, sink: Sink<'_>) -> Result<(), Error> {
        match mount.content.kind.as_str() {
            "aws" => self.aws_login_roles(mount.source, sink),
            "aws-sts" => self.aws_engine(mount.source, sink),
            _ if mount.path.starts_with("auth/") => self.method(mount.source, sink),
            "ssh" => self.ssh(mount.source, sink),
            "pki" => self.pki(mount.source, sink),
            "database" => self.database(mount.source, sink),
            "transit" => self.transit(mount.source, sink),
            _ => self.secrets(mount.source, sink),
        }
    }

    /// Returns the ACL policies to import, by source name, with their text rewritten for the target.
    ///
    /// # Errors
    /// A policy cannot be read, or its mount paths cannot be rewritten.
    pub(super) fn policy_texts(&self) -> Result<BTreeMap<String, content::Policy>, Error> {
        let mut texts = BTreeMap::new();
        for policy in self.snapshot.policies() {
            let policy = policy?;
            let is_own =
                BUILT_IN.contains(&policy.name.as_str()) || (policy.name == "default" && rules::is_stock(&policy.text));
            if policy.kind == PolicyKind::Acl && !is_own && policy.expires.is_none_or(|end| end > self.now) {
                let text = rules::rewrite_paths(&policy.name, &policy.text, self.names)?;
                // Without templates the settings have no effect, and would only make equal policies differ.
                let is_templated = keyward_policy::parse(&text).is_ok_and(|parsed| parsed.is_templated());
                let content = content::Policy {
                    text,
                    expires: policy.expires,
                    cas_required: policy.cas_required,
                    allow_slashes_in_templates: is_templated && policy.allow_slashes_in_templates,
                    allow_wildcards_in_templates: is_templated && policy.allow_wildcards_in_templates,
                };
                texts.insert(policy.name, content);
            }
        }

        Ok(texts)
    }

    /// Reads all policies, including those that are not imported.
    ///
    /// # Errors
    /// As [`Reader::policy_texts`], or two policies would have the same name.
    pub(super) fn policies(&self, sink: Sink<'_>) -> Result<(), Error> {
        let mut texts = self.policy_texts()?;
        let mut taken = BTreeSet::new();
        for policy in self.snapshot.policies() {
            let policy = policy?;
            if policy.kind != PolicyKind::Acl {
                let kind = if policy.kind == PolicyKind::SentinelRole { "rgp" } else { "egp" };
                let why = "Keyward has no Sentinel, so requests that it denied are allowed here; write it as a rule";
                sink(ImportItem::with_state(
                    format!("sys/policies/{kind}/{}", policy.name),
                    State::Refused(why.into()),
                ))?;
                continue;
            }

            let here = self.names.policy(&policy.name);
            let name = format!("sys/policies/acl/{here}");
            if !taken.insert(here.to_owned()) {
                return Err(Error::Invalid(format!("-policy: two policies would be called `{here}`")));
            }

            sink(match texts.remove(&policy.name) {
                Some(_) if self.names.shares_policy(&policy.name) => {
                    ImportItem::with_state(name, State::Skipped("the existing policy is used instead".into()))
                }
                Some(text) => ImportItem::new(name, &text).with_note(rules::lost_access(&text.text)),
                None if policy.expires.is_some() => ImportItem::with_state(name, State::Expired),
                None => ImportItem::with_state(name, State::BuiltIn).with_label(policy.name.clone()),
            })?;
        }

        Ok(())
    }

    /// Reads the password policies and the TTLs of the token store.
    ///
    /// # Errors
    /// `sink` fails, or a policy cannot be read.
    pub(super) fn settings(&self, sink: Sink<'_>) -> Result<(), Error> {
        for policy in self.snapshot.password_policies() {
            let policy = policy?;
            sink(ImportItem::new(format!("sys/policies/password/{}", policy.name), &policy.text))?;
        }
        match self.token_store().map(|store| store.config.lifetimes).filter(|set| *set != Lifetimes::default()) {
            Some(set) => sink(ImportItem::new("sys/auth/token/tune".into(), &set)),
            None => Ok(()),
        }
    }

    fn token_store(&self) -> Option<&'a Mount> {
        self.snapshot.auth_mounts().iter().find(|mount| mount.kind == "token")
    }

    /// Records assigned policies and returns their target names.
    fn assigned_policies(&self, source: &[String]) -> Vec<String> {
        let mut seen = self.summary.borrow_mut();
        seen.policies.extend(source.iter().cloned());
        if seen.combinations.len() < COMBINATIONS_MAX {
            seen.combinations.insert(source.to_vec());
        }
        source.iter().map(|name| self.names.policy(name).to_owned()).collect()
    }
}

impl ImportedMount<'_> {
    /// Returns the item for the mount itself.
    pub(super) fn item(&self) -> ImportItem {
        ImportItem::new(format!("sys/mounts/{}", self.source.uuid), &self.content).with_label(self.content.path.clone())
    }
}

/// Converts an entry with `make`. An unreadable entry becomes a [`State::Unreadable`] item, so that the others are
/// still imported.
fn or_unreadable<T>(
    item: Result<T, SnapshotError>,
    make: impl FnOnce(T) -> Result<ImportItem, Error>,
) -> Result<ImportItem, Error> {
    match item {
        Err(error @ SnapshotError::Entry { .. }) => {
            Ok(ImportItem::with_state(String::new(), State::Unreadable(error.to_string())))
        }
        item => make(item?),
    }
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
