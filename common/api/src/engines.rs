//! The declarations of secrets engines and auth methods.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The engines of this release, and the places that rules do not reach.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Engines {
    /// The secrets engines that can be mounted, by kind. A KV engine has no resources.
    #[cfg_attr(test, schema(value_type = BTreeMap<String, crate::schemas::OptionalResources>))]
    pub secrets: BTreeMap<String, Option<Resources>>,
    /// The auth methods that can be mounted, by kind, with their logins.
    pub auth: BTreeMap<String, Vec<Login>>,
    /// The mounts to which only the rules that name them apply. The operator sees those of all tenants.
    pub uncovered_mounts: Vec<UncoveredMount>,
    /// The documents of rules with a path that begins like a mount of resources, but was read as a KV secret.
    pub misread_documents: Vec<String>,
    /// The permits that name an entity by the wrong kind. A caller who may not read rules gets one without names.
    pub unmatched_permits: Vec<UnmatchedPermit>,
    /// A sentence for each name in a rule that matches nobody. A caller who may not read rules gets one without names.
    pub unmatched_names: Vec<String>,
    /// Whether approvals are on, but do not guard memberships.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unguarded_memberships: bool,
    /// The accessors of some root tokens that work although approvals are on. A monitor gets one that is empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub root_tokens: Vec<String>,
    /// The address of this node's plain listener for CRLs, OCSP and CA certificates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pki_url: Option<String>,
}

/// The revocation of an SSH certificate.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct SshRevocation {
    /// Its serial number, in hexadecimal or decimal.
    pub serial_number: String,
}

/// An SSH certificate that was revoked.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct RevokedSshCertificate {
    /// Its serial number, in hexadecimal.
    pub serial_number: String,
    /// Always `revoked`.
    pub state: String,
}

/// The results of probing the outside services.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Services {
    /// The paths of the configurations whose outside service passed its probe.
    pub working: Vec<String>,
    /// The paths of those whose probe failed, each with the cause.
    pub failing: BTreeMap<String, String>,
    /// The paths of those whose service has no known address.
    pub unprobed: Vec<String>,
    /// The settings that a probe cannot check, as sentences.
    #[serde(default)]
    pub unchecked: Vec<String>,
}

/// The resources of an engine, such as roles or keys.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EngineResources))]
pub struct Resources {
    /// The scheme of their URIs, unless the mount has its own.
    pub scheme: String,
    /// The name of one, such as `transit key`.
    pub noun: String,
    /// The routes of the actions. The first has the default action.
    pub routes: Vec<Route>,
    /// The folders in which they are listed, each with the action that gets a value.
    pub folders: BTreeMap<String, String>,
}

/// A route that performs an action on a resource.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EngineRoute))]
pub struct Route {
    /// The action, as rules name it.
    pub action: String,
    /// The capability in an ACL policy.
    pub capability: String,
    /// The path below the mount, with `*` for the name.
    pub path: String,
}

/// A login of an auth method.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EngineLogin))]
pub struct Login {
    /// The pattern of its path below the mount.
    pub path: String,
    /// `password`, `browser` or `machine`.
    pub form: String,
}

/// A mount that has not opted in to all rules. The names are empty for a caller who may not list them.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct UncoveredMount {
    /// Its tenant, unless that is the caller's.
    pub tenant: Option<String>,
    /// Its path.
    pub path: String,
}

/// A permit, or an exception from a denial, that names an entity by a kind that none of its logins has.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct UnmatchedPermit {
    /// The name of its document.
    pub document: String,
    /// The id of the rule.
    pub rule: String,
    /// The principal that it names, such as `user:ci`.
    pub principal: String,
    /// The principal that would match, such as `workload:ci`.
    pub logs_in_as: String,
}

impl Resources {
    /// Reads a name or a path of the API, such as `app` or `creds/app`, as a name and the action that it suggests.
    pub fn parse<'a>(&'a self, path: &'a str) -> (&'a str, &'a str) {
        let in_folder =
            |(folder, action): (&'a String, &'a String)| Some((path.strip_prefix(folder.as_str())?, action.as_str()));
        let on_route = |route: &'a Route| {
            let (before, after) = route.path.split_once('*')?;
            Some((path.strip_prefix(before)?.strip_suffix(after)?, route.action.as_str()))
        };
        let mut readings = self.folders.iter().filter_map(in_folder).chain(self.routes.iter().filter_map(on_route));
        let default = self.routes.first().map_or("read", |route| route.action.as_str());
        readings.find(|(name, _)| !name.contains('/')).unwrap_or((path, default))
    }
}
