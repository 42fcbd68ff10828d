//! A caller's ACL policy and rules as data. The same description is rendered for every mount.

use serde_json::{Value, json};

use crate::fixture::{DESTINATION, KEY, MOUNTS, Mount};
use crate::state::OLD;

/// The purpose that requests state and that conditions require.
pub(crate) const PURPOSE: &str = "charge";
pub(crate) const CAPABILITIES: &[&str] = &["create", "read", "update", "patch", "delete", "list", "scan"];
pub(crate) const ACTIONS: &[&str] = &[
    "read",
    "write",
    "delete",
    "undelete",
    "destroy",
    "rotate",
    "promote",
    "read-metadata",
    "list",
    "owner-update",
    "administer",
    "use",
];
/// The families whose ACL paths are outside the mount, with the prefix that precedes the mount there.
const OUTSIDE: [(&str, &str); 2] = [("execute/", "execute/"), ("egress/", "sys/egress/")];
/// The entity metadata `project` of callers with a templated policy. It contains a slash on purpose.
pub(crate) const PROJECT: &str = "prod/inner";

#[derive(Clone, Default, PartialEq, Debug)]
pub(crate) struct Policy {
    pub(crate) acl: Vec<AclPath>,
    pub(crate) rules: Vec<Rule>,
}

/// One `path "<mount>/<prefix>*"` block, in the layout of KV version 2, or one of a family in [`OUTSIDE`].
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct AclPath {
    pub(crate) prefix: String,
    pub(crate) capabilities: Vec<&'static str>,
    pub(crate) constraint: Option<Constraint>,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Constraint {
    AllowedParameter(&'static str),
    DeniedParameter(&'static str),
    RequiredParameter(&'static str),
    /// `data` must not be the value of a scratch secret's first version.
    DeniedOldValue,
    /// Lists show only the names whose value the caller may read.
    ListFilter,
    PaginationLimit(usize),
    WrappingRequired,
}

/// One JSON rule about everything below `folder`.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Rule {
    pub(crate) effect: Effect,
    pub(crate) actions: Vec<&'static str>,
    pub(crate) folder: &'static str,
    pub(crate) condition: Option<Condition>,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Effect {
    Permit,
    Forbid,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Condition {
    Purpose(&'static str),
    /// The request reads only [`KEY`].
    Key,
    Channel(&'static str),
    Alias(&'static str),
    /// The call goes to [`DESTINATION`], or to another port.
    Destination(bool),
    VersionPinned,
    SenderBinding,
    SinceLongAgo,
    UntilLongAgo,
    /// Always holds, and the rule has `listParents` and `keepRetention`, like an entry.
    Entry,
}

/// The version that a read names.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Selector {
    Current,
    Version(u64),
    Alias(&'static str),
}

impl Policy {
    pub(crate) fn path(self, prefix: &str, capabilities: &[&'static str]) -> Self {
        self.with(prefix, capabilities, None)
    }

    pub(crate) fn constrained(self, prefix: &str, capabilities: &[&'static str], constraint: Constraint) -> Self {
        self.with(prefix, capabilities, Some(constraint))
    }

    pub(crate) fn deny(self, prefix: &str) -> Self {
        self.with(prefix, &["deny"], None)
    }

    /// Replaces an earlier block with the same prefix, so that no two blocks have to be merged.
    fn with(mut self, prefix: &str, capabilities: &[&'static str], constraint: Option<Constraint>) -> Self {
        self.acl.retain(|path| path.prefix != prefix);
        self.acl.push(AclPath { prefix: prefix.to_owned(), capabilities: capabilities.to_vec(), constraint });
        self
    }

    pub(crate) fn rule(
        mut self,
        effect: Effect,
        actions: &[&'static str],
        folder: &'static str,
        condition: Option<Condition>,
    ) -> Self {
        self.rules.push(Rule { effect, actions: actions.to_vec(), folder, condition });
        self
    }

    /// Whether the policy treats some folders differently from others.
    pub(crate) fn names_folders(&self) -> bool {
        let is_below_family = |block: &AclPath| block.prefix.split_once('/').is_some_and(|(_, rest)| !rest.is_empty());
        self.acl.iter().any(is_below_family) || self.rules.iter().any(|rule| !rule.folder.is_empty())
    }

    /// Whether a single ACL path or rule is the whole policy, and covers all actions.
    pub(crate) fn permits_broadly(&self) -> bool {
        match (&self.acl[..], &self.rules[..]) {
            ([block], []) => block.prefix.is_empty(),
            ([], [rule]) => rule.actions == ACTIONS,
            _ => false,
        }
    }

    pub(crate) fn limits_pages(&self) -> bool {
        self.acl.iter().any(|block| matches!(block.constraint, Some(Constraint::PaginationLimit(_))))
    }

    /// Returns the block that governs a path below the mount: the one with the longest prefix.
    pub(crate) fn deciding(&self, mount: &Mount, path: &str) -> Option<AclPath> {
        let is_outside = OUTSIDE.iter().any(|(family, _)| path.starts_with(family));
        let matches = |block: &AclPath| path.starts_with(&block.prefix) && !(is_outside && block.prefix.is_empty());
        let matching = self.paths(mount).into_iter().filter(matches);
        matching.max_by_key(|block| block.prefix.len())
    }

    /// KV version 1 has one path for values and names, so the blocks for `data/` and `metadata/` are merged there.
    fn paths(&self, mount: &Mount) -> Vec<AclPath> {
        if mount.is_versioned() {
            return self.acl.clone();
        }
        let mut merged: Vec<AclPath> = Vec::new();
        for block in &self.acl {
            let mut capabilities = block.capabilities.clone();
            let prefix = match block.prefix.split_once('/') {
                None => "",
                Some(("data", rest)) => rest,
                Some(("metadata", rest)) => {
                    capabilities.retain(|name| ["list", "scan", "deny"].contains(name));
                    rest
                }
                Some(_) => continue,
            };
            let constraint =
                block.constraint.filter(|kind| matches!(kind, Constraint::ListFilter | Constraint::PaginationLimit(_)));
            match merged.iter_mut().find(|known| known.prefix == prefix) {
                Some(known) => {
                    known.capabilities.extend(capabilities);
                    known.constraint = known.constraint.or(constraint);
                }
                None if capabilities.is_empty() => {}
                None => merged.push(AclPath { prefix: prefix.to_owned(), capabilities, constraint }),
            }
        }
        for block in merged.iter_mut().filter(|block| block.has("deny")) {
            (block.capabilities, block.constraint) = (vec!["deny"], None);
        }
        merged
    }

    /// Renders the ACL policy in Vault's JSON form. Folder restores and erasure reports are always allowed, so that the
    /// rights to each secret decide the result.
    pub(crate) fn acl_text(&self) -> String {
        let mut paths = json!({ "sys/restore/secrets": { "capabilities": ["update"] } });
        paths["sys/erasure/*"] = json!({ "capabilities": ["read"] });
        for mount in MOUNTS {
            for block in self.paths(mount) {
                let outside = OUTSIDE.iter().find_map(|(family, top)| Some((*top, block.prefix.strip_prefix(family)?)));
                let (top, prefix) = outside.unwrap_or(("", &block.prefix));
                paths[format!("{top}{}/{prefix}*", mount.name)] = block.render();
            }
        }
        json!({ "path": paths }).to_string()
    }

    /// The rules, for tokens with the ACL policy `name`.
    pub(crate) fn rule_documents(&self, name: &str) -> Vec<Value> {
        let render = |(index, rule): (usize, &Rule)| {
            let resources: Vec<_> = match rule.folder {
                "" => vec!["*".to_owned()],
                folder => MOUNTS.iter().map(|mount| format!("{}/{folder}*", mount.name)).collect(),
            };
            let mut document = json!({
                "id": format!("{name}-{index}"),
                "effect": if rule.effect == Effect::Permit { "allow" } else { "deny" },
                "principal": format!("policy:{name}"),
                "actions": rule.actions.iter().map(|action| format!("secrets:{action}")).collect::<Vec<_>>(),
                "resources": resources,
            });
            if rule.condition == Some(Condition::Entry) {
                document["listParents"] = json!(true);
                document["keepRetention"] = json!(true);
            }
            if let Some(condition) = rule.condition {
                document["conditions"] = condition.render();
            }
            if rule.effect == Effect::Permit && rule.actions.contains(&"read") {
                document["grant"] = json!({ "renewable": true });
            }
            document
        };
        self.rules.iter().enumerate().map(render).collect()
    }
}

impl AclPath {
    pub(crate) fn has(&self, capability: &str) -> bool {
        self.capabilities.contains(&capability)
    }

    /// Whether the block may refuse a request for which it has the capability.
    pub(crate) fn is_conditional(&self) -> bool {
        !matches!(self.constraint, None | Some(Constraint::ListFilter | Constraint::PaginationLimit(_)))
    }

    fn render(&self) -> Value {
        let mut block = json!({ "capabilities": self.capabilities });
        let Some(constraint) = self.constraint else { return block };
        let (name, value) = match constraint {
            Constraint::AllowedParameter(name) => ("allowed_parameters", json!({ name: [] })),
            Constraint::DeniedParameter(name) => ("denied_parameters", json!({ name: [] })),
            Constraint::RequiredParameter(name) => ("required_parameters", json!([name])),
            Constraint::DeniedOldValue => ("denied_parameters", json!({ "data": [{ KEY: OLD }] })),
            Constraint::ListFilter => {
                ("list_scan_response_keys_filter_path", json!(r#"{{ .path | replace "metadata" "data" }}{{ .key }}"#))
            }
            Constraint::PaginationLimit(limit) => ("pagination_limit", json!(limit)),
            Constraint::WrappingRequired => ("min_wrapping_ttl", json!("10s")),
        };
        block[name] = value;
        block
    }
}

impl Condition {
    fn render(self) -> Value {
        const LONG_AGO: &str = "2001-01-01T00:00:00Z";
        match self {
            Self::Purpose(purpose) => json!({ "purpose": purpose }),
            Self::Key => json!({ "keys": [KEY] }),
            Self::Channel(channel) => json!({ "channel": [channel] }),
            Self::Alias(alias) => json!({ "aliases": [alias] }),
            Self::Destination(is_called) => {
                let port = if is_called { DESTINATION.port() } else { 1 };
                json!({ "destination": { "hosts": ["127.0.0.1"], "ports": [port] } })
            }
            Self::VersionPinned => json!({ "versionPinned": true }),
            Self::SenderBinding => json!({ "senderBinding": "dpop" }),
            Self::SinceLongAgo | Self::Entry => json!({ "notBefore": LONG_AGO }),
            Self::UntilLongAgo => json!({ "notAfter": LONG_AGO }),
        }
    }
}

impl Selector {
    /// The query on Vault's paths, and the end of a URI.
    pub(crate) fn query(self) -> String {
        match self {
            Self::Current => String::new(),
            Self::Version(number) => format!("?version={number}"),
            Self::Alias(name) => format!("?alias={name}"),
        }
    }
}
