use std::path::Path;

use serde_json::Value;

use super::*;

fn document() -> Value {
    serde_json::from_str(DOCUMENT).unwrap()
}

#[test]
fn checked_in_openapi_document_is_current() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/openapi.json");
    // A test of `keyward-api` writes to the same file.
    let lock = std::fs::File::open(&path).unwrap();
    lock.lock().unwrap();
    let written = std::fs::read_to_string(&path).unwrap();
    let current = openapi::document(&described(true).split_for_parts().1, &written.parse().unwrap());
    if std::env::var_os("KEYWARD_BLESS").is_some() {
        std::fs::write(&path, current).unwrap();
    } else {
        assert!(written == current, "run this test with KEYWARD_BLESS=1 to regenerate docs/reference/openapi.json");
    }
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
