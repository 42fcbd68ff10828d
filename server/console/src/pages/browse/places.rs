//! The folders and secrets that a person can reach without listing the folders above them.

use std::collections::BTreeMap;

use keyward_api::bulk::{SearchPage, SearchRequest};
use keyward_api::routes::secrets::SEARCH_SECRETS;
use serde_json::Value;

use super::mounts::{Mount, Mounts};
use super::{link_to, split_name};
use crate::call::Call;
use crate::context::Context;
use crate::view::Link;

/// Places that a page shows.
const PLACES_MAX: usize = 100;

/// A path that a policy names.
pub(super) struct PolicyPath {
    /// With its mount. It ends with a slash for a folder, and with `*` for the beginning of names.
    pub(super) path: String,
    pub(super) may_list: bool,
}

impl PolicyPath {
    pub(super) fn link(&self) -> Link {
        match self.path.strip_suffix('*') {
            Some(start) => Link::to("search").with("q", format!("{start}*")),
            None => link_to(&self.path),
        }
    }

    pub(super) fn kind(&self) -> &'static str {
        match (self.may_list, self.path.ends_with(['/', '*'])) {
            (true, _) => "Folder",
            (false, true) => "Secrets that you can open if you know the name",
            (false, false) => "Secret",
        }
    }
}

/// The outermost places of all mounts, with their pages; a mount itself if none is known in it.
pub(crate) async fn outermost(context: &Context, mounts: &Mounts) -> Vec<(String, Link)> {
    let places = below(context, mounts, "").await;
    let mut shown: Vec<(String, Link)> = Vec::new();
    for place in &places {
        if !shown.last().is_some_and(|(outer, _)| outer.ends_with('/') && place.path.starts_with(outer.as_str())) {
            shown.push((place.path.clone(), place.link()));
        }
    }
    let others = mounts.0.iter().filter(|mount| !places.iter().any(|place| place.path.starts_with(&mount.path)));
    shown.extend(others.map(|mount| (mount.path.clone(), link_to(&mount.path))));
    shown
}

/// The places below a folder, or below all mounts if it is empty. Failures only shorten the list.
pub(super) async fn below(context: &Context, mounts: &Mounts, folder: &str) -> Vec<PolicyPath> {
    let mut acl = Value::Null;
    if context.may("read", "sys/internal/ui/resultant-acl").await {
        acl = context.send(Call::get("sys/internal/ui/resultant-acl")).await.unwrap_or_default();
    }

    let mut places = from_acl(&acl["data"], mounts);
    let is_listed = |places: &BTreeMap<String, bool>, path: &str| {
        let covers = |place: &str| place.len() > folder.len() && path.starts_with(place.trim_end_matches('*'));
        places.iter().any(|(place, may_list)| *may_list && place.ends_with(['/', '*']) && covers(place))
    };

    // The summary of the policies has neither rules nor patterns with `+`. A search finds their folders.
    if mounts.0.is_empty()
        || mounts.0.iter().any(|mount| mount.has_local_metadata() && !is_listed(&places, &mount.path))
    {
        let prefix = mounts.find(folder).and_then(Mount::uri);
        let query = SearchRequest { prefix, limit: Some(PLACES_MAX), ..SearchRequest::default() };
        let found: SearchPage = context.call(SEARCH_SECRETS.with(&query)).await.unwrap_or_default();
        for path in found.secrets.iter().map(|secret| secret.path.as_str()) {
            if !is_listed(&places, path) {
                places.insert(split_name(path).0.to_owned(), true);
            }
        }
    }

    let is_below = |path: &str| path.starts_with(folder) && path != folder && !mounts.0.iter().any(|m| m.path == path);
    let places = places.into_iter().filter(|(path, _)| is_below(path));
    places.take(PLACES_MAX).map(|(path, may_list)| PolicyPath { path, may_list }).collect()
}

/// The paths that the policies let the person list or read, and whether they may be listed.
fn from_acl(acl: &Value, mounts: &Mounts) -> BTreeMap<String, bool> {
    if acl["root"] == true {
        return mounts.0.iter().map(|mount| (mount.path.clone(), true)).collect();
    }

    let mut places = BTreeMap::new();
    for (member, is_glob) in [("exact_paths", false), ("glob_paths", true)] {
        for (pattern, rule) in acl[member].as_object().into_iter().flatten() {
            let has = |wanted: &str| rule["capabilities"].as_array().is_some_and(|all| all.iter().any(|c| c == wanted));
            for (capability, route, may_list) in [("list", "metadata", true), ("read", "data", false)] {
                if !has(capability) || has("deny") {
                    continue;
                }
                for mount in &mounts.0 {
                    if let Some(path) = place(mount, route, pattern, is_glob, may_list) {
                        *places.entry(path).or_default() |= may_list;
                    }
                }
            }
        }
    }

    places
}

fn place(mount: &Mount, route: &str, pattern: &str, is_glob: bool, is_listing: bool) -> Option<String> {
    let start = mount.route(route, "");
    if is_glob && start.starts_with(pattern) {
        return Some(mount.path.clone());
    }

    let path = format!("{}{}", mount.path, pattern.strip_prefix(&start)?);
    match (path.ends_with('/'), is_glob, is_listing) {
        (true, false, false) => None,
        (true, ..) | (false, false, false) => Some(path),
        (false, true, _) => Some(format!("{path}*")),
        // In KV version 1, policies often give `list` together with `read` on a secret.
        (false, false, true) => mount.is_versioned.then(|| format!("{path}/")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn policies_name_folders_and_secrets() {
        let mount = |path: &str, is_versioned| {
            let mut mount = Mount::default();
            (mount.path, mount.is_versioned) = (path.to_owned(), is_versioned);
            mount
        };
        let may = |capability: &str| json!({ "capabilities": [capability] });
        let acl = json!({
            "exact_paths": { "kv/data/mail": may("read"), "kv/data/no": may("deny"), "sys/mounts": may("read") },
            "glob_paths": {
                "kv/metadata/team/": may("list"), "kv/data/team/": may("read"), "kv/data/app-": may("read"),
                "old/": may("list"),
            },
        });
        let places = from_acl(&acl, &Mounts(vec![mount("kv/", true), mount("old/", false)]));
        let places: Vec<_> = places.iter().map(|(path, may_list)| (path.as_str(), *may_list)).collect();
        assert_eq!(places, [("kv/app-*", false), ("kv/mail", false), ("kv/team/", true), ("old/", true)]);
    }
}
