//! Warns of the paths of an ACL policy that no request can match, going by the endpoints that engines declare, and of
//! denials that lose to another path.

use std::collections::{BTreeMap, HashMap};

use keyward_api::outcome::{Finding, HarmKind};
use keyward_api::policies::AclWarnings;
use keyward_api::routes::policies::LINT_ACL_POLICY;
use keyward_cedar::Action;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{Endpoint, Engine};
use keyward_core::request::access::AccessRequest;
use keyward_core::tables::engine::MountPoint;
use keyward_core::tables::mounts::MountTable;
use keyward_policy::{Capabilities, Operation, Policy, overlap};
use keyward_wire::response::ApiResponse;

/// Most warnings about one policy.
const WARNINGS_MAX: usize = 20;
/// Most warnings about denials that lose.
const OVERRULED_MAX: usize = 5;
const INNER_STAR: &str = "has a `*` that is no wildcard, because it is not at the end";

/// Returns the warnings that a write of the policy `name` would get, to a caller who may write it.
pub(super) fn preview(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    if !context.rights()?.allows(Operation::Update, &format!("sys/policies/acl/{name}")) {
        return Err(Refusal::Denied);
    }
    let text = context.input(&LINT_ACL_POLICY)?.policy;
    let policy = keyward_policy::parse_strict(&super::text::decoded(&text)?);
    let policy = policy.map_err(|error| Refusal::malformed(error.to_string()))?;
    respond(&LINT_ACL_POLICY, &AclWarnings { warnings: warnings(context, name, &policy)? })
}

/// The warnings about a new text of the policy `name`.
pub(super) fn warnings(context: &Context<'_>, name: &str, policy: &Policy) -> Result<Vec<String>, Refusal> {
    let tables = context.worker.tables()?;
    let rights = context.rights()?;
    let now = context.worker.app.barrier.effective_now();

    let mut found = Vec::new();
    let mut compare = |denying: &Policy, granting: &Policy, whom: &str| {
        for (denied, granted) in overlap::overruled_denials(denying, granting, now) {
            found.push(format!(
                "path \"{denied}\" does not deny what \"{granted}\" allows{whom}, because that path takes precedence: \
                 write the deny once for each name that `+` stands for"
            ));
        }
    };
    compare(policy, policy, "");

    let others = tables.policies.iter().filter(|(_, text)| policy.has_wildcard_denial || text.has_wildcard_denial);
    let others: BTreeMap<_, _> = others.filter(|(other, _)| !other.eq_ignore_ascii_case(name)).collect();
    for (other, text) in others {
        if !text.is_expired(now) && rights.allows(Operation::Read, &format!("sys/policies/acl/{other}")) {
            let whom = format!(" to a token that also has the policy {other}");
            compare(policy, text, &whom);
            compare(text, policy, &whom);
        }
    }

    let templates = policy.rules.iter().filter_map(|rule| keyward_policy::template::warning(&rule.path));
    let at_fault = faults(&tables.mounts, policy, Capabilities::NONE);
    let of_paths = at_fault.iter().map(ToString::to_string).chain(templates).take(WARNINGS_MAX);
    Ok(of_paths.chain(found.into_iter().take(OVERRULED_MAX)).collect())
}

/// The faults of the paths that have the capabilities `having`. A path is not at fault if the policy also has the right
/// spelling: it may be meant for both versions of an engine.
pub(super) fn faults(mounts: &MountTable, policy: &Policy, having: Capabilities) -> Vec<Finding> {
    let mut granted = HashMap::new();
    for rule in &policy.rules {
        let all = granted.entry(rule.path.as_str()).or_insert(Capabilities::NONE);
        *all = all.union(rule.capabilities);
    }

    let found = policy.rules.iter().filter(|rule| rule.capabilities.contains(having)).filter_map(|rule| {
        let path = rule.path.strip_prefix('/').unwrap_or(&rule.path);
        let (cause, spelling) = fault(mounts, path, rule.capabilities)?;
        let finding = Finding::new(HarmKind::Mistake, format!("path \"{path}\" {cause}"));
        match spelling {
            Some(right) if granted.get(right.as_str()).is_some_and(|all| all.contains(rule.capabilities)) => None,
            Some(right) => Some(finding.remedy(format!("write \"{right}\""))),
            None => Some(finding),
        }
    });
    found.collect()
}

/// The reason why a path has no effect, and the path that was probably meant.
fn fault(mounts: &MountTable, path: &str, capabilities: Capabilities) -> Option<(String, Option<String>)> {
    if path.contains("/*/") {
        let inner = path.replace("/*/", "/+/").replace("/*/", "/+/");
        let right = fault(mounts, &inner, capabilities).and_then(|(_, right)| right).unwrap_or(inner);
        return Some((INNER_STAR.to_owned(), Some(right)));
    }
    if path.strip_suffix('*').unwrap_or(path).contains('*') {
        return Some((INNER_STAR.to_owned(), None));
    }
    if capabilities.contains(Capabilities::DENY)
        && let Some(right) = in_lower_case(mounts, path)
    {
        return Some(("denies only this spelling of a name that ignores case".to_owned(), Some(right)));
    }

    // A policy may be written before its mount exists.
    let (mount, rest) = mounts.resolve(path).filter(|(_, rest)| !rest.is_empty())?;
    let engine = Engine::of(mount).filter(|engine| engine.mount_point == MountPoint::Secrets)?;
    let endpoints = || engine.endpoints.iter().copied().flatten();

    // The native API also checks paths for which the mount of an external store has no endpoint.
    let is_native = |action: &Action| {
        let path = AccessRequest::for_secret(mount, "**", *action).acl.1;
        path.strip_prefix(mount.path.as_str()).is_some_and(|pattern| overlaps(rest, pattern))
    };
    if endpoints().any(|endpoint| overlaps(rest, endpoint.pattern))
        || (mount.has_uris() && Action::ALL.iter().any(is_native))
    {
        return None;
    }

    let cause = format!("matches no request to {}", mount.path);
    let is_meant = |verb: &Operation| match verb {
        Operation::Read if capabilities.contains(Capabilities::DENY) => true,
        Operation::Update if capabilities.contains(Capabilities::CREATE) => true,
        _ => capabilities.allows(*verb),
    };

    let spell = |endpoint: &Endpoint| {
        let family = endpoint.pattern.strip_suffix('*')?.trim_end_matches('*');
        let right = format!("{family}{rest}");
        overlaps(&right, endpoint.pattern).then(|| format!("{}{right}", mount.path))
    };
    Some((cause, endpoints().filter(|endpoint| endpoint.verbs.iter().any(is_meant)).find_map(spell)))
}

/// The path with the name of its role, user or policy in lower case, if that differs. Templates stay as they are.
fn in_lower_case(mounts: &MountTable, path: &str) -> Option<String> {
    let name = match mounts.resolve(path) {
        Some((mount, rest)) if Engine::of(mount).is_some_and(|engine| engine.accounts.is_some()) => rest,
        // The method is not enabled yet, or is a wildcard.
        None if path.starts_with("auth/") => {
            ["/role/", "/users/", "/certs/"].into_iter().find_map(|folder| path.split_once(folder))?.1
        }
        _ => path.strip_prefix("sys/policies/acl/").or_else(|| path.strip_prefix("sys/policy/"))?,
    };

    let mut right = path.strip_suffix(name)?.to_owned();
    for part in name.split_inclusive("}}") {
        let (literal, template) = part.split_at(part.find("{{").unwrap_or(part.len()));
        right.push_str(&literal.to_ascii_lowercase());
        right.push_str(template);
    }

    (right != path).then_some(right)
}

/// Whether some path may match both a policy's pattern and an endpoint's. A template may stand for anything.
fn overlaps(policy: &str, endpoint: &str) -> bool {
    let prefix = policy.split_once("{{").map(|(before, _)| before).or_else(|| policy.strip_suffix('*'));
    let mut given = prefix.unwrap_or(policy).split('/').peekable();
    let mut declared = endpoint.split('/');
    while let Some(segment) = given.next() {
        let is_last = given.peek().is_none();
        match declared.next() {
            None => return is_last && segment.is_empty() && prefix.is_none(),
            Some("**") => return true,
            Some(name) if is_last && prefix.is_some() => {
                return name == "*" || segment == "+" || name.starts_with(segment);
            }
            Some(name) if name == "*" || segment == "+" || name == segment => {}
            Some(_) => return false,
        }
    }

    // A folder is also named without its slash.
    matches!(declared.next(), None | Some("" | "**"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::testing::{on_a_node, send_request};

    #[test]
    fn a_path_without_effect_gets_its_spelling_in_the_write_and_the_preview() {
        on_a_node(async |worker, _| {
            for kind in ["kv", "database", "transit"] {
                let body = json!({ "type": kind }).to_string();
                assert_eq!(send_request(worker, "root", "POST", &format!("sys/mounts/{kind}"), &body).await.0, 204);
            }
            send_request(worker, "root", "POST", "sys/auth/Apps", r#"{"type":"approle"}"#).await;
            for (path, capability, expected) in [
                ("auth/Apps/role/MyApp/*", "deny", "auth/Apps/role/myapp/*"),
                ("auth/later/role/MyApp/*", "deny", "auth/later/role/myapp/*"),
                ("auth/Apps/role/MyApp/*", "read", ""),
                ("auth/Apps/role/{{identity.entity.metadata.App}}", "deny", ""),
                ("auth/token/roles/MyApp", "deny", ""),
                ("secret/data/MyApp", "deny", ""),
                ("secret/prod/*", "read", "\"secret/data/prod/*\""),
                ("/secret/prod/db", "deny", "\"secret/data/prod/db\""),
                ("secret/team/{{identity.entity.name}}", "create", "\"secret/data/team/{{"),
                ("secret/prod/*", "list", "\"secret/metadata/prod/*\""),
                ("secret/data/prod/*", "list", ""),
                ("secret/data/*/db", "deny", "\"secret/data/+/db\""),
                ("auth/approle/role/*/secret-id", "deny", "\"auth/approle/role/+/secret-id\""),
                ("transit/decrypt/*-prod", "deny", "no wildcard"),
                ("secret/data/prod/**", "deny", "no wildcard"),
                ("database/app", "read", "\"database/creds/app\""),
                ("transit/encrpyt/app", "update", "matches no request"),
                ("secret/data/{{identity.entity.nmae}}", "deny", "not a known directive"),
                ("secret/*", "read", ""),
                ("secret/da*", "read", ""),
                ("secret/+/prod/*", "list", ""),
                ("secret/metadata", "list", ""),
                ("database/roles", "list", ""),
                ("transit/keys/+/rotate", "update", ""),
                ("kv/prod/*", "read", ""),
                ("later/prod/*", "read", ""),
            ] {
                let body =
                    json!({ "policy": format!("path {path:?} {{ capabilities = [{capability:?}] }}") }).to_string();
                let (status, written) = send_request(worker, "root", "PUT", "sys/policies/acl/p", &body).await;
                assert_eq!(status, 204, "{path}: {written}");
                assert!(written["warnings"][0].as_str().unwrap_or_default().contains(expected), "{path}: {written}");
                let (status, preview) = send_request(worker, "root", "POST", "sys/policies/lint/p", &body).await;
                assert_eq!((status, &preview["data"]["warnings"][0]), (200, &written["warnings"][0]));
            }
            send_request(worker, "root", "POST", "auth/token/create", r#"{"id":"app","policies":["p"]}"#).await;
            for token in ["app", ""] {
                assert_eq!(send_request(worker, token, "POST", "sys/policies/lint/p", r#"{"policy":""}"#).await.0, 403);
            }
        });
    }
}
