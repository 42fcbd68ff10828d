//! Cargo builds unit tests and doc tests for exactly the targets that have some.

use keyward_tests::suite;

use crate::crates::{manifest, members};
use crate::sources::rust_files;

/// An empty test binary costs a compilation and a link, and a test in a target with `test = false` never runs.
#[test]
fn tests_are_switched_off_exactly_where_there_are_none() {
    let mut wrong = Vec::new();
    for member in members() {
        let (manifest, directory) = (manifest(&member), suite::root().join(&member).join("src"));
        let mut check = |section: &str, target: Option<&toml::Value>, key: &str, has_some: bool| {
            if target.and_then(|target| target.get(key)?.as_bool()).unwrap_or(true) != has_some {
                let action = if has_some { "remove" } else { "add" };
                wrong.push(format!("{member}/Cargo.toml, {section}: {action} `{key} = false`"));
            }
        };
        let (main, has_library) = (directory.join("main.rs"), directory.join("lib.rs").exists());
        // Beside a library, a binary is only its main.rs.
        let (library, binary): (Vec<_>, Vec<_>) =
            rust_files(&directory).into_iter().partition(|file| has_library && *file != main);
        let [library, binary] = [library, binary].map(|files| files.iter().map(suite::read).collect::<String>());
        if has_library {
            check("[lib]", manifest.get("lib"), "test", has_unit_test(&library));
            check("[lib]", manifest.get("lib"), "doctest", has_doc_test(&library));
        }
        if main.exists() {
            check("[[bin]]", manifest.get("bin").and_then(|all| all.get(0)), "test", has_unit_test(&binary));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn bare_cargo_test_has_every_crate_of_the_product() {
    let workspace = manifest(".");
    let defaults = workspace["workspace"]["default-members"].as_array().unwrap();
    for member in members().iter().filter(|member| !member.starts_with("tests")) {
        let pattern = member.rsplit_once('/').map(|(folder, _)| format!("{folder}/*"));
        let is_default = pattern.iter().chain([member]).any(|name| defaults.contains(&name.as_str().into()));
        assert!(is_default, "add {member} to default-members in Cargo.toml");
    }
}

fn has_unit_test(code: &str) -> bool {
    code.lines().map(str::trim_start).any(|line| line.starts_with("#[test]") || line.starts_with("#[tokio::test"))
}

fn has_doc_test(code: &str) -> bool {
    let docs =
        code.lines().map(str::trim_start).filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
    let mut openings = docs.filter_map(|line| line.trim().strip_prefix("```")).step_by(2);
    let is_rust = |tag: &str| ["", "rust", "no_run", "compile_fail", "should_panic"].contains(&tag);
    openings.any(|tags| tags.split(',').any(is_rust))
}
