use std::collections::BTreeSet;

use keyward_api::routes::by_uri;
use serde_json::Value;

use super::*;

fn name(route: &Declaration) -> String {
    format!("{} {}", route.method.name(), route.path)
}

fn served(is_development: bool) -> BTreeSet<String> {
    secrets::handlers(is_development).all.iter().map(|(route, _)| name(route)).collect()
}

#[test]
fn every_route_below_api_is_documented() {
    let document: Value = serde_json::from_str(DOCUMENT).unwrap();
    let page = include_str!("../../../../docs/reference/api.md");

    let mut documented = BTreeSet::new();
    for (path, methods) in document["paths"].as_object().unwrap().iter().filter(|(path, _)| path.starts_with("/api/")) {
        assert!(page.contains(&format!("`{path}`")), "{path} is not on the page about the API");
        documented
            .extend(methods.as_object().unwrap().keys().map(|method| format!("{} {path}", method.to_uppercase())));
    }
    assert_eq!(served(true), documented);
}

#[test]
fn only_a_development_server_has_the_route_of_audit_records() {
    assert_eq!(&served(true) - &served(false), BTreeSet::from([name(&by_uri::AUDIT.declaration)]));
}
