//! People, machines and groups by name, and what each can reach. Times are RFC 3339, in UTC.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

/// The request header of a client that shows callers to a person. It gets their labels in place of their stored names.
pub const LABELS_HEADER: &str = "keyward-labels";

/// The kind of a party.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = PartyKind))]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A person.
    Person,
    /// A program, or a role of an auth method.
    Machine,
    /// A group.
    Group,
}

impl Kind {
    /// The name in the API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Person => "person",
            Self::Machine => "machine",
            Self::Group => "group",
        }
    }
}

/// A person, machine or group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Party {
    /// Its kind.
    pub kind: Kind,
    /// The name to show. Two parties may have the same.
    pub name: String,
    /// The shortest name that means only this party. A search by text has it only where two names are the same.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub label: Option<String>,
    /// A name that means only this party: `id:UUID`, or a login.
    pub reference: String,
    /// The id of its entity or group. A role has none, nor has a user before the first login.
    pub id: Option<String>,
    /// Its logins, such as `userpass user ann`.
    pub logins: Vec<String>,
    /// The groups of which it is a direct member.
    pub groups: Vec<String>,
    /// Whether its tokens and logins are refused.
    pub disabled: bool,
    /// The ids of the entities that were merged into it, which older audit records have.
    #[serde(default)]
    pub merged: Vec<String>,
}

/// The query of a search. `name` takes the place of `ids`, and both that of `q`.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct PartyQuery {
    /// A part of a name, in any case.
    pub q: Option<String>,
    /// A whole name, whose readings are wanted.
    pub name: Option<String>,
    /// With `name`: if nobody has that name, find those who had it.
    pub former: Option<bool>,
    /// Ids of entities and groups, separated by commas.
    pub ids: Option<String>,
    /// Only parties of this kind.
    pub kind: Option<Kind>,
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// The most parties on a page; by default 100.
    #[cfg_attr(test, schema(minimum = 1, maximum = 1000))]
    pub limit: Option<usize>,
}

/// The parties that a search has found.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = PartyMatches))]
pub struct Matches {
    /// One page, in the order of the names.
    pub parties: Vec<Party>,
    /// The number of matches on all pages.
    pub total: usize,
    /// The value of `after` for the next page.
    pub next: Option<String>,
}

/// The query for the rights of one party.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = PartyAccessQuery))]
#[serde(deny_unknown_fields)]
pub struct AccessQuery {
    /// A person, machine or group.
    pub name: String,
}

/// The rights of one party.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = PartyAccess))]
pub struct Access {
    /// The party that the name means.
    pub party: Party,
    /// Its rights and their exceptions, in the order of the paths.
    pub rights: Vec<Right>,
    /// The reasons why the list may be incomplete.
    pub gaps: Vec<String>,
    /// The offline copies that a person or machine may hold, also from rights that have ended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub offline_copies: Vec<crate::offline::HeldCopy>,
    /// The starts from such copies that it has reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub offline_starts: Option<crate::offline::Starts>,
}

/// The decision about some actions on a path. A right on a narrower path overrides it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = PartyRight))]
pub struct Right {
    /// A secret or role, a folder with a trailing slash, or a pattern of an ACL policy with `+` or `*`.
    pub path: String,
    /// Actions of rules, such as `read`, `write` and `issue_lease`.
    pub actions: Vec<String>,
    /// False for an exception from a wider right, and for a permit that does not apply now.
    pub allowed: bool,
    /// The deciding policies and rules, such as `ACL policy dev, through the group developers`.
    pub why: Vec<String>,
    /// The conditions that a request must meet, such as a second factor.
    pub needs: Option<String>,
    /// The time at which it ends.
    pub until: Option<String>,
    /// The time of the last counted read there.
    pub last_used: Option<String>,
    /// How long `keyward run` may keep a copy of what it reads there, such as `7d`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub offline: Option<String>,
}

impl Right {
    /// The actions in words, with their conditions.
    pub fn access(&self) -> String {
        let actions = self.actions.join(", ");
        match &self.needs {
            Some(needs) => format!("{actions}, only with {needs}"),
            None if self.allowed => actions + &crate::offline::for_age(self.offline.as_deref()),
            None => format!("denied: {actions}"),
        }
    }
}

/// The key under which a login's reads and requests are stored, such as `userpass user ann` or `approle role web`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoginKey<'a> {
    /// The path of the auth method below `auth/`.
    pub method: &'a str,
    /// Whether the account is a user, and not a role.
    pub is_user: bool,
    /// The user or role.
    pub account: &'a str,
}

impl<'a> LoginKey<'a> {
    /// Decodes a stored key; `None` for the name of a token.
    pub fn parse(key: &'a str) -> Option<Self> {
        let split = |(noun, is_user): (&str, bool)| {
            key.split_once(noun).map(|(method, account)| Self { method, is_user, account })
        };
        // A provider chooses the account's name, which may contain either word.
        [(" user ", true), (" role ", false)].into_iter().filter_map(split).min_by_key(|key| key.method.len())
    }

    /// The role in a key such as `token role jobs`.
    pub fn token_role(key: &'a str) -> Option<&'a str> {
        Self::parse(key).filter(|key| key.method == "token" && !key.is_user).map(|key| key.account)
    }
}

impl fmt::Display for LoginKey<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.method, if self.is_user { "user" } else { "role" }, self.account)
    }
}

/// The value of a named fact for people: if the fact lists callers, with the [`short_name`] of each.
pub fn with_short_names(fact: &str, value: &str) -> String {
    if lists_callers(fact) {
        value.split(", ").map(short_name).collect::<Vec<_>>().join(", ")
    } else {
        value.to_owned()
    }
}

/// Whether the value of a named fact is a list of callers, with `, ` between them.
pub fn lists_callers(fact: &str) -> bool {
    fact.ends_with("_by") || matches!(fact, "by" | "requester" | "approver" | "approvers")
}

/// A stored name for which the server gives no label: `ann` for the API's `userpass user ann`, `userpass-ann` and `entity:ann`, and
/// `web` for `approle role web`. A user of another auth method is `ann (corp)`, and a shared role keeps its name.
pub fn short_name(name: impl AsRef<str>) -> String {
    let name = name.as_ref();
    let key = LoginKey::parse(name).filter(|key| !key.method.contains(' '));
    let looks_like_token = |own: &str| own.split(' ').next() == Some("root") || own.starts_with("token");

    if let Some(LoginKey { method: mount, is_user: false, account: role }) = key {
        let is_machine = mount == "approle" || matches!(mount.strip_suffix(role), Some("github-" | "gitlab-"));
        return if is_machine && !looks_like_token(role) { role } else { name }.to_owned();
    }
    if let Some(entity) = name.strip_prefix("entity:") {
        let is_id = keyward_model::Id::from_uuid(entity).is_some();
        return if is_id || looks_like_token(entity) { name } else { entity }.to_owned();
    }

    let login = key
        .map(|key| (key.method, key.account))
        .or_else(|| Some(("userpass", name.strip_prefix("user:userpass/")?)))
        .or_else(|| name.split_once('-').filter(|(mount, _)| matches!(*mount, "userpass" | "ldap" | "oidc")));
    match login {
        Some(("userpass", user)) if !looks_like_token(user) => user.to_owned(),
        Some((mount, user)) => format!("{user} ({mount})"),
        None => name.to_owned(),
    }
}
