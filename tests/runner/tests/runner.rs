//! Runs the runner on a small workspace of its own.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const MANIFEST: &str = "[package]\nname = 'sample'\nedition = '2024'\n[workspace]\n";
const LIBRARY: &str = "//! ```\n//! panic!(\"from the docs\");\n//! ```\n";
const SUITE: &str = r#"
use std::env::var;

fn skip_a_part() {
    use std::io::Write;
    if var("SKIP").is_ok() {
        let mut log = std::fs::File::options().append(true).open(var("KEYWARD_SKIP_LOG").unwrap()).unwrap();
        let line = format!("vault\t{}\tnot found\n", var("KEYWARD_TEST_NAME").unwrap());
        log.write_all(line.as_bytes()).unwrap();
    }
}

#[test]
fn passes() {
    skip_a_part();
    println!("from the passing test");
    assert_eq!(var("CARGO_BIN_EXE_sample").unwrap(), env!("CARGO_BIN_EXE_sample"));
    assert_eq!(var("CARGO_MANIFEST_DIR").unwrap(), env!("CARGO_MANIFEST_DIR"));
}

#[test]
fn fails() {
    skip_a_part();
    panic!("from the failing test");
}

#[test]
fn starts_a_daemon() {
    use std::os::unix::process::CommandExt;
    let daemon = std::process::Command::new("sleep").arg("600").process_group(0).spawn().unwrap();
    std::fs::write("remains", format!("/proc/{}\n{}", daemon.id(), var("TMPDIR").unwrap())).unwrap();
    println!("started");
    while var("HANG").is_ok() {
        std::thread::park();
    }
}
"#;

#[test]
fn failures_are_printed_twice_and_counted() {
    let sample = Sample::new("failures", "");
    let output = expect_exit(1, &mut sample.runner(&["--all"]));
    assert!(output.ends_with("\n2 passed, 2 failed\n"), "{output}");
    for (text, count) in [("from the failing test", 2), ("from the docs", 2), ("from the passing test", 0)] {
        assert_eq!(output.matches(text).count(), count, "{text}: {output}");
    }
    assert_eq!(fs::read_to_string(sample.0.join("target/test-times.tsv")).unwrap().lines().count(), 5);
    sample.assert_nothing_remains();
}

#[test]
fn a_skip_counts_neither_as_passed_nor_instead_of_a_failure() {
    let sample = Sample::new("skips", "");
    let output = expect_exit(1, sample.runner(&["--test", "suite"]).env("SKIP", "1").env_remove("CI"));
    assert!(output.ends_with("\n1 passed, 1 failed, 1 skipped\n"), "{output}");
}

#[test]
fn a_default_run_and_the_rest_add_up_to_all() {
    let sample = Sample::new("scopes", "default suite\nexcept suite fails\nexcept suite starts\n");
    for (arguments, code, end) in [
        (&[][..], 0, "\n1 passed, 0 failed\n"),
        (&["--rest"], 1, "\n1 passed, 2 failed\n"),
        (&["--all"], 1, "\n2 passed, 2 failed\n"),
        (&["daemon"], 0, "\n\n1 passed, 0 failed\n"),
    ] {
        let output = expect_exit(code, &mut sample.runner(arguments));
        assert!(output.ends_with(end), "{arguments:?}: {output}");
    }
}

#[test]
fn a_landing_run_has_a_selection_of_a_large_suite_and_all_other_targets() {
    let sample =
        Sample::new("landing", "default suite passes\nfull suite\nlanding suite starts\nlanding suite passes\n");

    let output = expect_exit(1, &mut sample.runner(&["--landing"]));

    assert!(output.ends_with("\n1 passed, 1 failed\n"), "{output}");
    assert!(output.contains("suite starts_a_daemon") && output.contains("from the docs"), "{output}");
}

#[test]
fn a_default_run_builds_only_its_targets_and_names_the_others() {
    let sample = Sample::new("targets", "default suite passes\n");
    fs::write(sample.0.join("tests/large.rs"), "compile_error!(\"it was built\");").unwrap();

    let output = expect_exit(0, &mut sample.runner(&[]));

    assert!(output.contains("  2 more tests of these suites"), "{output}");
    assert!(output.ends_with("  the suites large\n1 passed, 0 failed\n"), "{output}");
}

#[test]
fn a_nightly_test_runs_with_the_benchmarks_and_counts_in_no_other_run() {
    let sample = Sample::new("nightly", "benchmark suite passes\nnightly suite fails\n");

    let output = expect_exit(0, &mut sample.runner(&["--test", "suite"]));
    assert!(output.ends_with("\n2 passed, 0 failed\n"), "{output}");

    let output = expect_exit(1, &mut sample.runner(&["--benchmarks"]));
    assert!(output.ends_with("\n1 passed, 1 failed\n"), "{output}");
}

#[test]
fn schedule_orders_the_selected_tests() {
    let sample = Sample::new("order", "benchmark suite passes\n99 suite starts\n");
    for (long, first) in [("0", "suite starts_a_daemon"), ("1", "suite passes")] {
        let output = expect_exit(0, sample.runner(&["--test", "suite", "passes", "daemon"]).env("KEYWARD_LONG", long));
        assert!(output.lines().any(|line| line.contains(" 1/2 ") && line.ends_with(first)), "{output}");
    }
}

#[test]
fn names_that_match_no_test_are_errors() {
    let sample = Sample::new("names", "1 suite renamed\n");
    assert!(expect_exit(2, &mut sample.runner(&["--all"])).contains("no test matches `suite renamed`"));
    assert!(expect_exit(2, &mut sample.runner(&["passes", "typo"])).contains("no test matches `typo`"));
    assert!(expect_exit(2, &mut sample.runner(&["--lib"])).contains("have no test"));
}

#[test]
fn time_limit_fails_a_test() {
    let sample = Sample::new("limit", "");
    let output = expect_exit(1, sample.runner(&["daemon"]).env("HANG", "1").env("KEYWARD_TEST_LIMIT", "1"));
    assert!(output.contains("not done after 1 s"), "{output}");
}

#[test]
fn killed_runner_leaves_nothing_behind() {
    let sample = Sample::new("killed", "");
    let mut runner =
        sample.runner(&["daemon", "--no-capture"]).env("HANG", "1").stdout(Stdio::piped()).spawn().unwrap();
    // The output ends when the supervisor does.
    for line in BufReader::new(runner.stdout.take().unwrap()).lines() {
        if line.unwrap().ends_with("started") {
            runner.kill().unwrap();
        }
    }
    assert_eq!(runner.wait().unwrap().code(), None);
    sample.assert_nothing_remains();
}

struct Sample(PathBuf);

impl Sample {
    fn new(name: &str, schedule: &str) -> Self {
        let root = std::env::temp_dir().join(format!("runner-{name}-{}", std::process::id()));
        for (path, text) in [
            ("Cargo.toml", MANIFEST),
            ("src/lib.rs", LIBRARY),
            ("src/main.rs", "fn main() {}"),
            ("tests/suite.rs", SUITE),
            ("tests/schedule.txt", schedule),
            ("tests/prerequisites.txt", "vault install it\n"),
        ] {
            fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
            fs::write(root.join(path), text).unwrap();
        }
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../report-skips");
        std::os::unix::fs::symlink(script, root.join("tests/report-skips")).unwrap();
        Self(root)
    }

    fn runner(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_keyward-test-runner"));
        command.args(arguments).current_dir(&self.0).env_remove("KEYWARD_LONG");
        command.envs(["CARGO_TARGET_DIR", "CARGO_BUILD_BUILD_DIR"].map(|name| (name, self.0.join("target"))));
        command
    }

    fn assert_nothing_remains(&self) {
        for path in fs::read_to_string(self.0.join("remains")).unwrap().lines() {
            assert!(!Path::new(path).exists(), "{path}");
        }
    }
}

impl Drop for Sample {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.0).ok();
    }
}

/// Returns the standard error, followed by the standard output.
fn expect_exit(code: i32, command: &mut Command) -> String {
    let output = command.output().unwrap();
    let text = String::from_utf8([output.stderr, output.stdout].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}
