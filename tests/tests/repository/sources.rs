//! Finds and reads source files.

use std::path::{Path, PathBuf};

use keyward_tests::suite;

/// A source file that is part of the product.
pub(crate) struct Source {
    /// The path below the directory that was searched.
    pub(crate) path: String,
    /// The text without comment lines and without the test module.
    pub(crate) code: String,
}

impl Source {
    pub(crate) fn new(path: &str, text: &str) -> Self {
        let lines = text.split("\nmod tests {").next().unwrap().lines();
        let code = lines.filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n");
        Self { path: path.to_owned(), code }
    }
}

/// The source files below a directory of the repository, except those of tests.
pub(crate) fn product_sources(directory: &str) -> Vec<Source> {
    let directory = suite::root().join(directory);
    let read = |file: &PathBuf| {
        let path = file.strip_prefix(&directory).unwrap().to_str().unwrap();
        let is_test = path.split(['/', '.']).any(|part| part == "tests" || part == "testing");
        (!is_test).then(|| Source::new(path, &suite::read(file)))
    };
    rust_files(&directory).iter().filter_map(read).collect()
}

/// All Rust files below a directory.
pub(crate) fn rust_files(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() && !path.ends_with("target") {
            files.extend(rust_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    files
}
