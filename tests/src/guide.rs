//! Runs the `console` blocks of a guide.

use std::path::Path;
use std::process::{Command, Stdio};

use crate::server::{ROOT, Server, binary};
use crate::suite;

/// Runs each `$` line of `docs/guides/<name>` with `sh` in `folder`, as root of a development server, after the
/// `replacements`. It must succeed and print the lines below it, in which `…` stands for any text.
pub fn run(name: &str, server: &Server, folder: &Path, replacements: &[(&str, &str)]) {
    let page = suite::read(suite::root().join("docs/guides").join(name));
    let page = replacements.iter().fold(page, |page, (from, to)| page.replace(from, to));
    let blocks = page.split("```console").skip(1).filter_map(|rest| rest.split("```").next());
    let steps: Vec<_> = blocks.flat_map(|block| block.split("\n$ ").skip(1)).collect();
    assert!(!steps.is_empty(), "{name} has no command");
    let path = format!("{}:{}", binary().parent().unwrap().display(), std::env::var("PATH").unwrap());
    for step in steps {
        let (command, expected) = step.split_once('\n').unwrap_or((step, ""));
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(format!("exec 2>&1; {command}")).current_dir(folder).stdin(Stdio::null()).env_clear();
        shell.env("PATH", &path).env("HOME", folder).env("KEYWARD_ADDR", &server.address).env("KEYWARD_TOKEN", ROOT);
        let output = shell.output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{command}:\n{printed}");
        let mut lines = printed.lines();
        for line in expected.lines() {
            assert!(lines.any(|printed| matches(line, printed)), "{command} did not print `{line}`:\n{printed}");
        }
    }
}

fn matches(pattern: &str, line: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('…') else { return pattern == line.trim_end() };
    let Some(line) = line.strip_prefix(start) else { return false };
    (0..=line.len()).filter_map(|at| line.get(at..)).any(|tail| matches(rest, tail))
}
