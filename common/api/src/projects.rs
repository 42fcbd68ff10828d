//! The lines of a project's files, by which the server finds the changes that would keep `keyward run` from starting.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Not;

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::Hidden;

/// The projects of one request. Each environment counts as one.
const PROJECTS_MAX: usize = 64;
/// The pairs of a project and a change of one of its secrets, since each pair is one trial start.
const PROJECT_CHECKS_MAX: usize = 64;
/// The secrets of all projects of one request, each of which the server opens.
const MAPPED_SECRETS_MAX: usize = 1024;
/// The mappings of one project with `*`, each of which takes a whole secret.
const PROJECT_STARS_MAX: usize = 16;

/// A project in one environment.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ProjectLines {
    /// The name by which findings call the environment.
    pub environment: Option<String>,
    /// In the order in which they apply. At most 16 have no `key`.
    pub mappings: Vec<ProjectMapping>,
    /// The lines `NAME:=value`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(test, schema(value_type = BTreeMap<String, String>))]
    pub values: BTreeMap<String, Hidden>,
    /// The setting `@expand`.
    pub expand: Option<bool>,
    /// The names of `@literal`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub literal: BTreeSet<String>,
}

/// One variable from a secret, or one for each of its keys.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ProjectMapping {
    /// The name of the variable; without `key`, the prefix of the names.
    pub name: String,
    /// `mount/path`. It is absent for a mapping that names a version or an alias.
    pub secret: Option<String>,
    /// The key; by default all.
    pub key: Option<String>,
    /// Whether the program gets the path of a file.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub file: bool,
    /// Whether the keys keep their names, instead of becoming capitals.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub exact_names: bool,
    /// The variables that it leaves out, because later mappings set them by name.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub except: BTreeSet<String>,
}

impl ProjectLines {
    /// The secrets whose current versions it maps.
    pub fn secrets(&self) -> BTreeSet<&str> {
        self.mappings.iter().filter_map(|mapping| mapping.secret.as_deref()).collect()
    }

    fn is_within_limits(&self) -> bool {
        self.mappings.iter().filter(|mapping| mapping.key.is_none()).count() <= PROJECT_STARS_MAX
    }
}

/// Returns true if a server checks these projects in one request. `changed` has the secret of each change, or `None`
/// for a change that may concern any secret.
pub fn fit_one_request(projects: &[ProjectLines], changed: &[Option<&str>]) -> bool {
    if projects.len() > PROJECTS_MAX || !projects.iter().all(ProjectLines::is_within_limits) {
        return false;
    }

    let mut checks = 0;
    let mut all = BTreeSet::new();
    for mapped in projects.iter().map(ProjectLines::secrets) {
        checks += changed.iter().filter(|secret| secret.is_none_or(|secret| mapped.contains(secret))).count();
        all.extend(mapped);
    }
    checks <= PROJECT_CHECKS_MAX && all.len() <= MAPPED_SECRETS_MAX
}
