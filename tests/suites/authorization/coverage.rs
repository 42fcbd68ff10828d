//! Every endpoint is reached by a route of the matrix, or is listed in `no-secret.txt`.

use std::collections::BTreeSet;

use keyward_policy::Operation;
use keyward_server::plugins::REGISTRY;
use keyward_tests::suite;
use serde_json::{Value, json};

use crate::fixture::{DEV, Target};
use crate::http::Request;
use crate::routes::{self, Check, Steps};
use crate::{database, transit};

type Names = BTreeSet<String>;

#[test]
fn every_endpoint_is_in_the_matrix_or_touches_no_secret() {
    assert_eq!(problems(&endpoints(), &exercised(), &without_secrets()), Vec::<String>::new());
}

#[test]
fn a_new_endpoint_is_reported() {
    let mut endpoints = endpoints();
    endpoints.insert("kv2.export".to_owned());
    let problems = problems(&endpoints, &exercised(), &without_secrets());
    assert_eq!(problems, ["kv2.export needs a route in routes/, or a line in no-secret.txt"]);
}

#[test]
fn stale_names_are_reported() {
    let mut endpoints = endpoints();
    assert!(endpoints.remove("sys.health") && endpoints.remove("GET /api/secrets/keys"));
    let problems = problems(&endpoints, &exercised(), &without_secrets());
    assert_eq!(problems, ["GET /api/secrets/keys is not an endpoint", "sys.health is not an endpoint"]);
}

fn problems(endpoints: &Names, exercised: &Names, listed: &Names) -> Vec<String> {
    let known = exercised | listed;
    let new =
        endpoints.difference(&known).map(|name| format!("{name} needs a route in routes/, or a line in no-secret.txt"));
    let stale = known.difference(endpoints).map(|name| format!("{name} is not an endpoint"));
    let both =
        exercised.intersection(listed).map(|name| format!("{name} has a route, so remove it from no-secret.txt"));
    new.chain(stale).chain(both).collect()
}

/// The endpoint table, and the operations of the `/api` router. A test of the server keeps `openapi.json` current.
fn endpoints() -> Names {
    assert_eq!(REGISTRY.routers.len(), 1, "add the operations of the new router here");
    let engines = REGISTRY.engines.iter().chain(REGISTRY.native);
    let table = engines.flat_map(|engine| engine.endpoints.iter().copied().flatten());
    let mut names: Names = table.map(|endpoint| endpoint.name.to_owned()).collect();
    let openapi: Value = serde_json::from_str(&suite::read(suite::root().join("docs/reference/openapi.json"))).unwrap();
    for (path, operations) in openapi["paths"].as_object().unwrap().iter().filter(|(path, _)| path.starts_with("/api/"))
    {
        names.extend(operations.as_object().unwrap().keys().map(|verb| format!("{} {path}", verb.to_uppercase())));
    }
    names
}

fn without_secrets() -> Names {
    let lines = include_str!("no-secret.txt").lines().filter(|line| !line.starts_with('#'));
    lines.flat_map(str::split_whitespace).map(str::to_owned).collect()
}

/// The endpoints that the routes' requests resolve to. Routes do not declare them, so they cannot claim a wrong one.
fn exercised() -> Names {
    let mut names = Names::new();
    names.extend(crate::ssh::requests().iter().filter_map(|request| endpoint_of(request, ("ssh", "ssh"))));
    names.extend(crate::incidents::requests("id").iter().filter_map(|request| endpoint_of(request, ("", ""))));
    names.extend(crate::team::requests().iter().filter_map(|request| endpoint_of(request, ("", ""))));
    for route in routes::all() {
        let following = match route.check {
            Check::Read(_, Steps::Unwrap) => Some("sys/wrapping/unwrap"),
            Check::Read(_, Steps::RenewAndUseGrant) => Some("grants/id/renew"),
            Check::Read(_, Steps::CollectUnapproved) => Some("sys/access-requests/id/collect"),
            _ => None,
        };
        for mount in route.mounts() {
            let target = Target::new(mount, DEV, "");
            let mounted = (mount.name, mount.engine);
            let name = endpoint_of(&(route.request)(&target, &target), mounted);
            assert!(name.is_some() || !route.supported.contains(&mount), "{} reaches no endpoint", route.name);
            names.extend(name);
            names.extend(following.and_then(|path| endpoint_of(&Request::post(path, &json!({})), mounted)));
        }
    }
    names.extend(crate::aws::routes().iter().filter_map(|(_, request)| endpoint_of(request, ("aws", "aws-sts"))));
    names.extend(crate::pki::requests().iter().filter_map(|request| endpoint_of(request, ("pki", "pki"))));
    for mount in &database::MOUNTS {
        names.extend(mount.requests().iter().filter_map(|request| endpoint_of(request, (mount.name, mount.engine))));
    }
    names.extend(transit::requests().iter().filter_map(|request| endpoint_of(request, (transit::MOUNT, "transit"))));
    names
}

fn endpoint_of(request: &Request, (mount, engine): (&str, &str)) -> Option<String> {
    let authzen = request.path().strip_prefix('/').filter(|path| path.starts_with("access/v1/"));
    let Some(path) = request.path().strip_prefix("/v1/").or(authzen) else {
        return Some(format!("{} {}", request.verb, request.path()));
    };
    let operation = match request.verb {
        "GET" => Operation::Read,
        "LIST" => Operation::List,
        "SCAN" => Operation::Scan,
        "PATCH" => Operation::Patch,
        "DELETE" => Operation::Delete,
        _ => Operation::Update,
    };
    let mounted = || Some((REGISTRY.engine(engine)?, path.strip_prefix(mount)?.strip_prefix('/')?));
    let (engine, below) = REGISTRY.native(path).or_else(|| REGISTRY.fixed(path)).or_else(mounted)?;
    let mut endpoints = engine.endpoints.iter().copied().flatten();
    let endpoint =
        endpoints.find(|endpoint| endpoint.verbs.contains(&operation) && endpoint.captures(below).is_some())?;
    Some(endpoint.name.to_owned())
}
