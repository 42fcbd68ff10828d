use serde_json::Value;

use super::*;

fn document() -> Value {
    serde_json::from_str(DOCUMENT).unwrap()
}

#[test]
fn every_route_below_api_is_documented() {
    let mut openapi = document();
    let paths = openapi["paths"].as_object_mut().unwrap();
    paths.retain(|path, _| path.starts_with("/api/"));
    let operations: usize = paths.values().map(|path| path.as_object().unwrap().len()).sum();
    let code = [
        include_str!("secrets.rs"),
        include_str!("secrets/metadata.rs"),
        include_str!("secrets/bulk.rs"),
        include_str!("secrets/development.rs"),
        include_str!("secrets/rotate.rs"),
    ]
    .concat();
    assert_eq!(operations, code.matches("#[utoipa::path(").count());
    assert!(!code.contains(".route("), "register routes with their OpenAPI description: `.routes(routes!(…))`");
    let page = include_str!("../../../../docs/reference/api.md");
    for path in paths.keys() {
        assert!(page.contains(&format!("`{path}`")), "{path} is not on the page about the API");
    }
}
