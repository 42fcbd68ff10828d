//! Prerequisites of tests, and the only way to skip a test that lacks one.
//!
//! `tests/prerequisites.txt` lists the prerequisites. `test.sh` collects the skips and reports them at the end of the run.

use std::fmt::Display;
use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::PathBuf;

use crate::suite;

const PREREQUISITES: &str = include_str!("../prerequisites.txt");
const OLDER_RELEASES: &str = include_str!("../older-releases.txt");
/// Programs whose path can be set by an environment variable.
const VARIABLES: &[(&str, &str)] = &[
    ("docker-compose", "KEYWARD_DOCKER_COMPOSE"),
    ("vault", "KEYWARD_VAULT"),
    ("minio", "KEYWARD_MINIO"),
    ("cerbos", "KEYWARD_CERBOS"),
    ("terraform", "KEYWARD_TERRAFORM"),
];

/// Records that the current test, or a part of it, does not run because `prerequisite` is missing.
///
/// The skip goes to the file `KEYWARD_SKIP_LOG`, or else to the terminal.
///
/// # Panics
/// If `tests/prerequisites.txt` does not list `prerequisite`.
pub fn skip(prerequisite: &str, detail: impl Display) {
    let remedy = rows(PREREQUISITES).find(|(name, _)| *name == prerequisite).map(|(_, remedy)| remedy);
    let remedy = remedy.unwrap_or_else(|| panic!("`{prerequisite}` is not in tests/prerequisites.txt"));
    let test = std::env::var("KEYWARD_TEST_NAME").ok();
    let test = test.unwrap_or_else(|| std::thread::current().name().unwrap_or("unnamed test").to_owned());
    let detail = detail.to_string().split_whitespace().collect::<Vec<_>>().join(" ");
    if let Some(log) = std::env::var_os("KEYWARD_SKIP_LOG") {
        // A single write, so that the lines of concurrent tests do not interleave.
        let mut log = OpenOptions::new().create(true).append(true).open(log).unwrap();
        log.write_all(format!("{prerequisite}\t{test}\t{detail}\n").as_bytes()).unwrap();
        return;
    }
    let message = format!("SKIPPED {test} ({detail}): {remedy}\n");
    // Unlike `eprintln!`, this bypasses the output capture of `cargo test`.
    std::io::stderr().write_all(message.as_bytes()).unwrap();
}

/// Returns the value of `result`, or records a [`skip`] with its error.
pub fn require<T>(prerequisite: &str, result: Result<T, impl Display>) -> Option<T> {
    result.map_err(|error| skip(prerequisite, error)).ok()
}

/// Finds the program `name`, which is also the name of a prerequisite, or records a [`skip`].
pub fn program(name: &str) -> Option<PathBuf> {
    require(name, find_program(name))
}

/// Finds Node.js and the directory with the packages of `tests/browser/package.json`, and checks that Chromium is there.
/// Otherwise it records a [`skip`].
pub fn browser() -> Option<(PathBuf, PathBuf)> {
    require("browser", node_and_packages())
}

fn node_and_packages() -> Result<(PathBuf, PathBuf), String> {
    find_program("chromium-headless-shell").or_else(|_| find_program("chromium"))?;
    let packages = std::env::var_os("KEYWARD_NODE_MODULES");
    let packages = packages.map_or_else(|| suite::data("browser/node_modules"), PathBuf::from);
    if !packages.join("playwright-core").is_dir() {
        return Err(format!("playwright-core is not in {}", packages.display()));
    }
    Ok((find_program("node")?, packages))
}

/// Finds a program through its environment variable, if it has one, or on the `PATH`.
///
/// # Errors
/// If there is no such file.
pub fn find_program(name: &str) -> Result<PathBuf, String> {
    let variable = VARIABLES.iter().find(|(program, _)| *program == name);
    let wanted = PathBuf::from(variable.and_then(|(_, variable)| std::env::var_os(variable)).unwrap_or(name.into()));
    let path = std::env::var_os("PATH").unwrap_or_default();
    // Joining an absolute path ignores the directory.
    let found = std::env::split_paths(&path).map(|directory| directory.join(&wanted)).find(|file| file.is_file());
    found.ok_or_else(|| format!("{} not found", wanted.display()))
}

/// Returns the binary of the previous release, or records a [`skip`] if it is not built.
///
/// `tests/older-releases.txt` names the release, and `.ci/older-releases` builds it.
pub fn require_previous_release() -> Option<PathBuf> {
    require("older-release", previous_release().ok_or("the previous release is not built".to_owned()))
}

/// Returns the binary of the previous release, if it is built.
pub fn previous_release() -> Option<PathBuf> {
    let (commit, _) = rows(OLDER_RELEASES).next()?;
    Some(suite::cache_dir("releases").join(commit).join("keyward")).filter(|binary| binary.is_file())
}

/// Returns the newest data format that the previous release knows.
///
/// # Panics
/// `tests/older-releases.txt` names none.
pub fn previous_format() -> u32 {
    rows(OLDER_RELEASES).next().and_then(|(_, format)| format.parse().ok()).expect("a commit and its format")
}

/// Splits each line of a table into its first word and the rest, without comments.
fn rows(table: &str) -> impl Iterator<Item = (&str, &str)> {
    let lines = table.lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| line.split_once(' ')).map(|(name, rest)| (name, rest.trim()))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Runs `tests/report-skips` on `log`, and returns whether it succeeded and what it printed.
    fn report(log: &str, in_ci: bool) -> (bool, String) {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, log).unwrap();
        let mut command = Command::new(suite::data("report-skips"));
        let output = command.arg(file.path()).env("CI", if in_ci { "true" } else { "" }).output().unwrap();
        (output.status.success(), String::from_utf8(output.stdout).unwrap())
    }

    #[test]
    fn report_counts_tests_and_says_what_to_install() {
        let (passed, text) = report("vault\tone\tnot found\nvault\ttwo\tnot found\nminio\tone\tnot found\n", false);
        assert!(passed, "{text}");
        for part in ["in part: 2", "conda-forge: vault", "conda-forge: minio-server", "two (not found)"] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }

    #[test]
    fn only_allowed_skips_pass_in_ci() {
        let allowed = "snapshot-samples\tone\tnot set\n";
        assert!(report("", true).0 && report(allowed, true).0);
        let (passed, text) = report(&format!("{allowed}vault\ttwo\tnot found\n"), true);
        assert!(!passed && text.contains("FAILED: vault"), "{text}");
    }

    #[test]
    fn allowed_skips_name_prerequisites() {
        let allowed = suite::read(suite::root().join(".ci/allowed-skips"));
        for (name, _) in rows(&allowed) {
            assert!(rows(PREREQUISITES).any(|(known, _)| known == name), "{name}");
        }
    }
}
