//! The shape of the house: who may know whom, how long a file is, and that every crate says what it is.

#![expect(clippy::unwrap_used, clippy::panic, reason = "a test that cannot go on fails")]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use keyward_tests::suite;

/// What a crate may know of the others. A new arrow is a decision: it comes with a record in docs/adr.
const ARROWS: &[(&str, &[&str])] = &[
    ("model", &[]),
    ("crypto", &["model"]),
    ("crypto/dpop", &["model"]),
    ("storage", &["model"]),
    ("raft", &["model", "storage"]),
    ("policy", &["model", "crypto"]),
    ("policy/cedar", &["model"]),
    ("audit", &["model", "crypto"]),
    ("providers", &["model"]),
    ("providers/snapshot", &["model", "crypto"]),
    ("server/wire", &["model", "policy"]),
    ("server/kv", &["model", "wire"]),
    ("server/state", &["model", "crypto", "storage", "raft"]),
    (
        "server",
        &["model", "crypto", "dpop", "storage", "raft", "policy", "cedar", "audit", "providers", "state", "wire", "kv"],
    ),
    ("cli", &["server", "wire", "audit", "policy", "cedar", "model", "crypto", "dpop", "snapshot"]),
    (
        "tests",
        &[
            "model",
            "crypto",
            "dpop",
            "storage",
            "raft",
            "policy",
            "cedar",
            "audit",
            "providers",
            "snapshot",
            "wire",
            "server",
        ],
    ),
];
/// The rooms of the server from the bottom to the top, each a folder of `server/src`; those of one line may not know each other.
/// Below them are the files of that folder, above them all others, which meet in [`TOP`].
const ROOMS: &[&[&str]] = &[&["peers"], &["core"], &["secrets"], &["engines", "auth"], &["cluster"]];
/// Where everything meets.
const TOP: &[&str] = &["faces", "system", "jobs", "http", "boot", "house", "testing", "lib"];
/// Lines at which a file surely holds a second noun.
const LINES_MAX: usize = 900;

#[test]
fn arrows_point_upward_only() {
    let members = members();
    let known: BTreeSet<_> = ARROWS.iter().map(|(room, _)| (*room).to_owned()).collect();
    assert_eq!(members, known, "the members of the workspace and the rows of the table");
    for (room, may_know) in ARROWS {
        let manifest = manifest(&suite::root().join(room));
        for section in ["dependencies", "build-dependencies", "dev-dependencies"] {
            let dependencies = manifest.get(section).and_then(toml::Value::as_table);
            for name in dependencies.into_iter().flat_map(toml::Table::keys) {
                let Some(other) = name.strip_prefix("keyward-") else { continue };
                assert!(may_know.contains(&other), "{room} may not know {other} ({section})");
            }
        }
        assert!(manifest.get("target").is_none(), "{room}: dependencies by target would go past this test");
    }
}

#[test]
fn rooms_of_the_server_know_only_those_below_them() {
    let source = suite::root().join("server/src");
    let floor = |name: &str| match ROOMS.iter().position(|rooms| rooms.contains(&name)) {
        Some(floor) => floor + 1,
        None if TOP.contains(&name) => ROOMS.len() + 1,
        None => 0,
    };
    let mut files = Vec::new();
    collect(&source, &mut files);
    let mut wrong = Vec::new();
    for path in files.iter().filter(|path| !path.to_string_lossy().contains("tests")) {
        let inside = path.strip_prefix(&source).unwrap().to_string_lossy().into_owned();
        let room = inside.split(['/', '.']).next().unwrap();
        let text = suite::read(path);
        // What stands only in tests may look anywhere.
        let code = text.split("\nmod tests {").next().unwrap();
        let lines = code.lines().filter(|line| !line.trim_start().starts_with("//"));
        for named in lines.flat_map(|line| line.split("crate::").skip(1)) {
            let names = match named.strip_prefix('{') {
                Some(list) => list.split(',').collect(),
                None => vec![named],
            };
            for name in names {
                let name = name.trim().split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap();
                let below = floor(name) < floor(room) || (floor(name) == floor(room) && floor(name) > ROOMS.len());
                if !below && name != room && floor(name) > 0 {
                    wrong.push(format!("{inside} names {name}"));
                }
            }
        }
    }
    assert!(files.len() > 100 && wrong.is_empty(), "arrows that point up: {wrong:#?}");
}

/// Clippy forbids the methods that open and seal values. It cannot forbid a table, so this test does.
#[test]
fn only_the_secret_store_names_the_tables_of_secrets() {
    // Each pattern, with the files and folders that may have it beside the store.
    let rules: [(&[&str], &[&str]); 6] = [
        // The clients of external stores and files, which only their providers use.
        (&["providers::vault", "providers::yaml", "providers::file"], &["engines/store/", "engines/folder.rs"]),
        // The table of a mount's secrets, by its engine.
        (&["engine.names", "engine?.names", "engine?.names"], &["core/mounts.rs", "system/restore/secrets.rs"]),
        // The look-ups for decisions, by their function pointers.
        (
            &["engine?.attributes", "engine.attributes", "endpoint.exists"],
            &["core/decision.rs", "core/grants/cache.rs", "core/pep/verdict.rs", "core/login.rs", "system/openapi.rs"],
        ),
        // No API uses a secret for the caller yet.
        (&["Reason::Egress"], &["core/authorization/"]),
        (
            &["Table::Secrets", "Table::SecretIds", ".secret(&", "SecretRecord::decode"],
            &[
                "engines/kv2.rs",        // declares the table of its engine
                "core/events/change.rs", // keeps the rows of a command, still encrypted
                "core/events/place.rs",  // writes a name into a command
                "backup/manifest.rs",    // counts rows
                "backup/unpack.rs",      // checks offline that rows decrypt
            ],
        ),
        (
            &["Table::Entries", "Table::Folders", "tree::"],
            &[
                "auth/",                      // roles and users are entries of their own mounts
                "core/login/",                // reads those
                "core/provider/elsewhere.rs", // the settings of an external store
                "core/token/revoke.rs",       // removes a cubbyhole
                "engines/kv1.rs",             // declares the table of its engine
                "backup/manifest.rs",
            ],
        ),
    ];
    let source = suite::root().join("server/src");
    let mut files = Vec::new();
    collect(&source, &mut files);
    let mut wrong = Vec::new();
    for path in &files {
        let inside = path.strip_prefix(&source).unwrap().to_string_lossy().into_owned();
        if inside.starts_with("secrets/") || inside.contains("tests") {
            continue;
        }
        let text = suite::read(path);
        let code = text.split("\nmod tests {").next().unwrap();
        for (patterns, _) in rules.iter().filter(|(_, allowed)| !allowed.iter().any(|place| inside.starts_with(place)))
        {
            let found = patterns.iter().filter(|pattern| code.contains(**pattern));
            wrong.extend(found.map(|pattern| format!("{inside} has `{pattern}`")));
        }
    }
    assert!(files.len() > 100 && wrong.is_empty(), "use SecretStore: {wrong:#?}");
}

#[test]
fn every_crate_says_what_it_is_and_takes_the_lints() {
    for room in members() {
        let folder = suite::root().join(&room);
        let entry = ["src/lib.rs", "src/main.rs"].map(|path| folder.join(path)).into_iter().find(|path| path.exists());
        let entry = entry.unwrap_or_else(|| panic!("{room} has neither src/lib.rs nor src/main.rs"));
        assert!(suite::read(&entry).starts_with("//! "), "{}: no crate docs at its top", entry.display());
        let lints = manifest(&folder).get("lints").and_then(|lints| lints.get("workspace")).cloned();
        assert_eq!(lints, Some(toml::Value::Boolean(true)), "{room} does not take the workspace's lints");
    }
}

#[test]
fn no_file_holds_two_nouns() {
    let mut files = Vec::new();
    for room in members() {
        collect(&suite::root().join(room), &mut files);
    }
    assert!(files.len() > 50, "found {} files only", files.len());
    let long: Vec<_> = files
        .iter()
        .map(|path| (suite::read(path).lines().count(), path))
        .filter(|(lines, _)| *lines > LINES_MAX)
        .collect();
    assert!(long.is_empty(), "more than {LINES_MAX} lines; what is the second noun? {long:?}");
}

fn members() -> BTreeSet<String> {
    let manifest = manifest(suite::root());
    let members = manifest["workspace"]["members"].as_array().unwrap();
    members.iter().map(|member| member.as_str().unwrap().to_owned()).collect()
}

fn manifest(folder: &Path) -> toml::Table {
    let path = folder.join("Cargo.toml");
    suite::read(&path).parse().unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// All Rust files below a folder.
fn collect(folder: &Path, files: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() && path.file_name().is_some_and(|name| name != "target") {
            collect(&path, files);
        } else if path.extension().is_some_and(|ending| ending == "rs") {
            files.push(path);
        }
    }
}
