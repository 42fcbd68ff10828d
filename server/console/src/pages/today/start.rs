//! The folders and secrets that a person's policies name, and whether the server is empty.

use std::collections::BTreeMap;

use keyward_api::mounts::MountTable;
use serde_json::Value;

use crate::call::Call;
use crate::context::Context;
use crate::view::Link;

/// Folders and secrets that are shown.
const PLACES_MAX: usize = 12;
/// A server with more KV mounts does not count as empty.
const EMPTY_MOUNTS_MAX: usize = 3;

#[derive(Default)]
pub(super) struct Start {
    /// Paths with their mount; those of folders end in a slash.
    pub(super) places: Vec<(String, Link)>,
    /// Whether the person administers a server that has no secret.
    pub(super) is_empty: bool,
    /// The mounts could not be read, so nothing is known about the places.
    pub(super) has_failed: bool,
    pub(super) first_mount: Option<String>,
}

struct Mount {
    path: String,
    is_kv2: bool,
}

/// This is only an aid, so a failed call leaves its part out.
pub(super) async fn find(context: &Context) -> Start {
    let visible = context.send(Call::get("sys/internal/ui/mounts")).await;
    let Ok(table) = visible.and_then(|visible| Ok(keyward_api::parse::<MountTable>(&visible["data"]["secret"])?))
    else {
        return Start { has_failed: true, ..Start::default() };
    };
    let has_store = table.0.iter().any(|(_, entry)| entry.provider.is_some());
    let mut mounts = Vec::new();
    for (path, entry) in table.0 {
        if entry.kind.as_deref() == Some("kv") {
            mounts.push(Mount { path, is_kv2: entry.version() == Some("2") });
        }
    }
    let [may_ask, sees_all] =
        context.permits([("read", "sys/internal/ui/resultant-acl"), ("read", "sys/mounts")]).await;
    let acl = if may_ask { context.data(Call::get("sys/internal/ui/resultant-acl")).await.ok() } else { None };
    Start {
        places: places(&mounts, &acl.unwrap_or_default()),
        is_empty: sees_all && !has_store && are_empty(context, &mounts).await,
        has_failed: false,
        first_mount: mounts.first().map(|mount| mount.path.clone()),
    }
}

async fn are_empty(context: &Context, mounts: &[Mount]) -> bool {
    if mounts.len() > EMPTY_MOUNTS_MAX {
        return false;
    }
    for mount in mounts {
        let root = format!("{}{}", mount.path, if mount.is_kv2 { "metadata/" } else { "" });
        let [may_list] = context.permits([("list", &root)]).await;
        if !may_list || !context.send(Call::list(&root).query("limit", 1)).await.is_err_and(|error| error.is_absent()) {
            return false;
        }
    }
    true
}

/// The outermost places that the policies let the person read or list; a mount itself if they name nothing in it.
fn places(mounts: &[Mount], acl: &Value) -> Vec<(String, Link)> {
    let mut places = BTreeMap::new();
    for mount in mounts {
        let before = places.len();
        for (kind, is_glob) in [("exact_paths", false), ("glob_paths", true)] {
            for (pattern, rule) in acl[kind].as_object().into_iter().flatten() {
                let mut held = rule["capabilities"].as_array().into_iter().flatten();
                let Some(name) = name_in(mount, pattern).filter(|_| held.any(|one| one == "read" || one == "list"))
                else {
                    continue;
                };
                // A pattern with a wildcard stands for the folder above the wildcard.
                let fixed = name.split('+').next().unwrap_or_default();
                let is_folder = is_glob || fixed != name || name.is_empty() || name.ends_with('/');
                let name = if is_folder { fixed.trim_end_matches(|character| character != '/') } else { name };
                places.insert(format!("{}{name}", mount.path), is_folder);
            }
        }
        if places.len() == before {
            places.insert(mount.path.clone(), true);
        }
    }
    let mut shown: Vec<(String, Link)> = Vec::new();
    for (path, is_folder) in places {
        if !shown.last().is_some_and(|(outer, _)| outer.ends_with('/') && path.starts_with(outer.as_str())) {
            let link = if is_folder { Link::to("secrets").with("path", &path) } else { Link::secret(&path) };
            shown.push((path, link));
        }
    }
    shown.truncate(PLACES_MAX);
    shown
}

fn name_in<'a>(mount: &Mount, pattern: &'a str) -> Option<&'a str> {
    let rest = pattern.strip_prefix(&mount.path)?;
    if mount.is_kv2 && !rest.is_empty() {
        rest.strip_prefix("data/").or(rest.strip_prefix("metadata/"))
    } else {
        Some(rest)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn places_are_the_outermost_paths_of_the_policies() {
        let mounts = [Mount { path: "kv/".into(), is_kv2: true }, Mount { path: "old/".into(), is_kv2: false }];
        let (read, deny) = (json!({"capabilities": ["read"]}), json!({"capabilities": ["deny"]}));
        let acl = json!({
            "exact_paths": {"kv/data/a/inner": read, "kv/data/one": read, "kv/data/b/+/db": read, "kv/config": read},
            "glob_paths": {"kv/data/a/": read, "kv/metadata/a/": read, "kv/data/c/app-": read, "kv/data/no/": deny},
        });
        let links: Vec<_> = places(&mounts, &acl).iter().map(|(_, link)| link.to_string()).collect();
        let folder = |path: &str| format!("secrets?path={path}");
        assert_eq!(
            links,
            [folder("kv/a/"), folder("kv/b/"), folder("kv/c/"), "secret?path=kv/one".into(), folder("old/")]
        );
    }
}
