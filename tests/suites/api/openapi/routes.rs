//! The server serves exactly the declared routes. The router below `/api` is built from its declarations.

use keyward_api::route::{Declaration, Method};
use keyward_core::pipeline::endpoint::{Endpoint, Engine};
use keyward_core::tables::engine::MountPoint;
use keyward_policy::Operation as Verb;
use keyward_server::plugins::REGISTRY;

use super::operations;

#[test]
fn the_document_has_exactly_the_declared_routes() {
    let mut declared: Vec<_> =
        keyward_api::routes::all().map(|it| (it.method.http().to_string(), it.template())).collect();
    let mut documented: Vec<_> = operations().into_iter().map(|it| (it.method, it.path.to_owned())).collect();
    declared.sort();
    documented.sort();
    assert_eq!(declared, documented);
}

#[test]
fn a_request_to_each_route_reaches_its_endpoint() {
    let below_v1 = keyward_api::routes::all().filter(|route| !route.path.starts_with('/'));
    let unserved: Vec<_> = below_v1.filter(|route| !is_served(route)).map(|it| (it.method, it.path)).collect();
    assert_eq!(unserved, []);
}

#[test]
fn a_route_without_an_endpoint_is_noticed() {
    let renewal = keyward_api::routes::grants::RENEW_GRANT.declaration;
    assert!(is_served(&renewal));
    assert!(!is_served(&Declaration { method: Method::Delete, ..renewal }));
    assert!(!is_served(&Declaration { path: "grants/renew", ..renewal }));
}

#[test]
fn every_endpoint_of_the_native_api_has_a_declaration() {
    // AuthZEN lies outside `/v1`, and its standard describes it.
    let engines = REGISTRY.native.iter().filter(|engine| engine.kind != "authzen");
    let endpoints = engines.flat_map(|engine| engine.endpoints.iter().copied().flatten().map(move |it| (engine, it)));
    let undeclared = endpoints.filter(|(engine, it)| it.route.is_none() && !routes_by_itself(engine, it));
    assert_eq!(undeclared.map(|(_, it)| it.name).collect::<Vec<_>>(), [""; 0]);
}

fn is_served(route: &Declaration) -> bool {
    let path = route.fill(&mut |_, _| "x".to_owned());
    let (verb, path) = match route.method {
        Method::Get => (Verb::Read, path),
        Method::List => (Verb::List, format!("{}/", path.trim_end_matches('/'))),
        Method::Put | Method::Post => (Verb::Update, path),
        Method::Patch => (Verb::Patch, path),
        Method::Delete => (Verb::Delete, path),
    };

    REGISTRY.engines.iter().chain(REGISTRY.native).any(|engine| {
        let mount = match engine.mount_point {
            MountPoint::Fixed(prefix) => prefix.trim_end_matches('/'),
            MountPoint::Secrets => "x",
            MountPoint::Auth => "auth/x",
        };
        let Some(rest) = path.strip_prefix(mount) else { return false };
        let (endpoint, is_unsupported, _) = engine.find_endpoint(rest.trim_start_matches('/'), verb);
        let is_its_own = endpoint.route.is_some_and(|own| (own.method, own.path) == (route.method, route.path));
        !is_unsupported && (is_its_own || routes_by_itself(engine, endpoint))
    })
}

/// The endpoints `secrets/**` compare a request with the declarations themselves. The test of their tag calls each.
fn routes_by_itself(engine: &Engine, endpoint: &Endpoint) -> bool {
    matches!(engine.mount_point, MountPoint::Fixed("secrets/")) && endpoint.pattern == "**"
}
