//! The arguments and variables of a run.

use std::num::NonZero;

use crate::Result;

const USAGE: &str = "usage: ./test.sh [--all | --rest | --landing | --benchmarks] [--test SUITE-OR-CRATE]… [--lib] \
                     [--release] [--features LIST] [--no-capture] [PART-OF-A-NAME]…";
/// Most tests wait for other processes, so one test does not keep a core busy.
const SLOTS_PER_CORE: usize = 3;
const SPARE_SLOTS_PER_CORE: usize = 2;
const LIMIT_SECONDS: usize = 20 * 60;
const LONG_LIMIT_SECONDS: usize = 12 * 60 * 60;

/// The tests of a run, before targets and names narrow them.
#[derive(Clone, Copy)]
pub(crate) enum Scope {
    /// Those that the schedule marks as `default`.
    Default,
    /// All others.
    Rest,
    /// Those others that must pass before a change lands.
    Landing,
    All,
    /// Those that need the long mode to assert everything.
    Benchmarks,
}

pub(crate) struct Options {
    pub(crate) scope: Scope,
    /// The suites and crates whose tests are built, or none for all.
    pub(crate) targets: Vec<String>,
    /// Further arguments for `cargo test`.
    pub(crate) cargo: Vec<String>,
    /// A test runs if its name contains one of these, or if there are none.
    pub(crate) filters: Vec<String>,
    /// Whether a test's output is shown only if it fails.
    pub(crate) captures: bool,
    pub(crate) is_long: bool,
    /// The weight that may run at once.
    pub(crate) slots: usize,
    /// The weight that may be added while cores are idle.
    pub(crate) spare_slots: usize,
    /// The time limit of each test.
    pub(crate) limit_seconds: usize,
}

impl Options {
    pub(crate) fn parse(arguments: Vec<String>) -> Result<Self> {
        let is_long = arguments.iter().any(|argument| argument == "--benchmarks")
            || std::env::var_os("KEYWARD_LONG").is_some_and(|value| value == "1");
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        let mut options = Self {
            scope: Scope::Default,
            targets: Vec::new(),
            cargo: Vec::new(),
            filters: Vec::new(),
            captures: true,
            is_long,
            slots: number("KEYWARD_TEST_SLOTS", SLOTS_PER_CORE * cores)?,
            spare_slots: if std::env::var_os("KEYWARD_TEST_SLOTS").is_some() {
                0
            } else {
                SPARE_SLOTS_PER_CORE * cores
            },
            limit_seconds: number("KEYWARD_TEST_LIMIT", if is_long { LONG_LIMIT_SECONDS } else { LIMIT_SECONDS })?,
        };
        let mut arguments = arguments.into_iter();
        while let Some(argument) = arguments.next() {
            match argument.as_str() {
                "--test" => options.targets.push(arguments.next().ok_or(USAGE)?),
                "--features" => options.cargo.extend([argument, arguments.next().ok_or(USAGE)?]),
                "--lib" | "--release" => options.cargo.push(argument),
                "--no-capture" | "--nocapture" => (options.captures, options.slots) = (false, 1),
                "--all" => options.scope = Scope::All,
                "--rest" => options.scope = Scope::Rest,
                "--landing" => options.scope = Scope::Landing,
                "--benchmarks" => options.scope = Scope::Benchmarks,
                "--" => {}
                flag if flag.starts_with('-') => return Err(USAGE.into()),
                _ => options.filters.push(argument),
            }
        }

        if matches!(options.scope, Scope::Default) && (options.names_tests() || is_long) {
            options.scope = Scope::All;
        }
        Ok(options)
    }

    /// Whether the arguments choose targets or names.
    pub(crate) fn names_tests(&self) -> bool {
        !self.filters.is_empty() || !self.targets.is_empty() || self.cargo.iter().any(|argument| argument == "--lib")
    }
}

fn number(variable: &str, default: usize) -> Result<usize> {
    let Ok(text) = std::env::var(variable) else { return Ok(default) };
    Ok(text.parse().map(NonZero::<usize>::get).map_err(|_| format!("{variable} must be a positive number"))?)
}
