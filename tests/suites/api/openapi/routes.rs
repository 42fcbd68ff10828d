//! The documented operations below `/v1` are exactly the routes of the native API.
//!
//! Routes below `/api` are declared together with their description, which a test of the server checks.

use std::collections::BTreeSet;

use keyward_core::request::{Head, is_native};
use keyward_core::tables::engine::MountPoint;
use keyward_policy::Operation as Verb;
use keyward_server::plugins::REGISTRY;
use keyward_tests::suite;

use super::operations;

/// Each is like `POST /v1/grants/*/renew`.
type Routes = BTreeSet<String>;

#[test]
fn the_document_has_exactly_the_native_routes() {
    assert_eq!(differences(&served(), &documented()), Vec::<String>::new());
}

#[test]
fn differences_are_reported_in_both_directions() {
    let (mut served, mut documented) = (served(), documented());
    assert!(documented.remove("PUT /v1/secrets/*/owner") && served.remove("POST /v1/grants/*/renew"));
    assert_eq!(
        differences(&served, &documented),
        [
            "PUT /v1/secrets/*/owner is missing from server/src/api/rest/openapi/",
            "POST /v1/grants/*/renew has no route"
        ]
    );
}

fn differences(served: &Routes, documented: &Routes) -> Vec<String> {
    let missing =
        served.difference(documented).map(|route| format!("{route} is missing from server/src/api/rest/openapi/"));
    missing.chain(documented.difference(served).map(|route| format!("{route} has no route"))).collect()
}

fn documented() -> Routes {
    let below_v1 = operations().into_iter().filter(|operation| !operation.path.starts_with("/api/"));
    let pattern = |path: &str| {
        path.split('/')
            .map(|segment| if segment.starts_with('{') { "*" } else { segment })
            .collect::<Vec<_>>()
            .join("/")
    };
    below_v1.map(|operation| format!("{} {}", operation.method, pattern(operation.path))).collect()
}

fn served() -> Routes {
    let audit = REGISTRY
        .engines
        .iter()
        .filter(|engine| matches!(engine.mount_point, MountPoint::Fixed(prefix) if prefix.starts_with("audit/")));
    let mut routes = routes_of_secrets();
    // AuthZEN lies outside `/v1`, and its standard describes it.
    for engine in REGISTRY.native.iter().filter(|engine| engine.kind != "authzen").chain(audit) {
        let MountPoint::Fixed(prefix) = engine.mount_point else { panic!("{} has no fixed path", engine.kind) };
        for endpoint in engine.endpoints.iter().copied().flatten() {
            if (prefix, endpoint.pattern) != ("secrets/", "**") {
                let path = format!("{}/{}", prefix.trim_end_matches('/'), endpoint.pattern);
                routes.extend(endpoint.verbs.iter().map(|verb| route(*verb, &path)));
            }
        }
    }
    routes
}

/// The endpoints `secrets/**` leave the routing to two `match` expressions, whose arms are read from their source.
fn routes_of_secrets() -> Routes {
    let source = suite::read(suite::root().join("server/features/native/src/secrets/route.rs"));
    let (by_name, by_id) = source.split_once("\nfn by_id(").unwrap();
    let mut routes = Routes::new();
    for (prefix, code) in [("secrets", by_name), ("secrets/*", by_id)] {
        for (verbs, segments) in code.lines().filter_map(match_arm) {
            let path = format!("{prefix}/{}", segments.join("/"));
            routes.extend(verbs.into_iter().map(|verb| route(verb, &path)));
        }
    }
    routes
}

/// Parses `(Operation::Update, ["versions", number, "enable"]) => …`, unless it only rejects or passes the path on.
fn match_arm(line: &str) -> Option<(Vec<Verb>, Vec<&str>)> {
    let (pattern, body) = line.trim_start().strip_prefix('(')?.split_once("])")?;
    let (names, segments) = pattern.split_once(", [")?;
    if segments.contains("@ ..") || body.starts_with(" => return Err(") {
        return None;
    }
    let verbs = [Verb::Read, Verb::Update, Verb::Delete].into_iter();
    let verbs = verbs.filter(|verb| names == "_" || names.contains(&format!("{verb:?}")));
    let segments = segments.split(", ").filter(|segment| !["", ".."].contains(segment));
    let segments = segments.map(|segment| if segment.starts_with('"') { segment.trim_matches('"') } else { "*" });
    Some((verbs.collect(), segments.collect()))
}

/// Names a route by its HTTP method. The native API takes `PUT` only on some paths, and `POST` means the same there.
fn route(verb: Verb, pattern: &str) -> String {
    let pattern = format!("/v1/{}", pattern.trim_end_matches('/'));
    let path = pattern.replace('*', "1");
    let method = match verb {
        Verb::Update if is_native(&path) && Head::read(&"PUT".parse().unwrap(), &path.parse().unwrap()).is_ok() => {
            "PUT".to_owned()
        }
        Verb::Update => "POST".to_owned(),
        Verb::Read => "GET".to_owned(),
        other => format!("{other:?}").to_uppercase(),
    };
    format!("{method} {pattern}")
}
