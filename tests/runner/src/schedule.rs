//! Which tests run, in which order and with which weights. `tests/schedule.txt` describes its own format.

use std::collections::BTreeSet;

use crate::Result;
use crate::cargo::Test;
use crate::options::{Options, Scope};

const PATH: &str = "tests/schedule.txt";

pub(crate) struct Schedule(Vec<Rule>);

pub(crate) struct Job {
    pub(crate) test: Test,
    /// The slots that the test occupies, at most all.
    pub(crate) weight: usize,
}

struct Rule {
    effect: Effect,
    prefix: String,
}

#[derive(Clone, Copy, PartialEq)]
enum Effect {
    Weight(usize),
    /// The test asserts a speed in the long mode, and then runs alone.
    Benchmark,
    /// The test runs only in the long mode.
    Nightly,
    /// A default run has the test.
    Default,
    /// A default run leaves the test out, although a `default` line matches it.
    Except,
    /// The test need not pass before a change lands.
    Full,
    /// The test must pass before a change lands, although a `full` line matches it.
    Landing,
    /// The test starts an older release, which only a full run builds.
    Older,
}

impl Schedule {
    pub(crate) fn read() -> Result<Self> {
        let text = std::fs::read_to_string(PATH).map_err(|error| format!("{PATH}: {error}"))?;
        let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        let rule = |line| Ok(Rule::parse(line).ok_or_else(|| format!("{PATH}: `{line}` is not a weight and a name"))?);
        lines.map(rule).collect::<Result<_>>().map(Self)
    }

    /// Fails if a rule matches none of the tests, as after a rename.
    pub(crate) fn check(&self, tests: &[Test]) -> Result<()> {
        let unused = self.0.iter().filter(|rule| !tests.iter().any(|test| rule.matches(test)));
        let unused: Vec<_> = unused.map(|rule| rule.prefix.as_str()).collect();
        if unused.is_empty() {
            Ok(())
        } else {
            Err(format!("{PATH}: no test matches `{}`", unused.join("`, `")).into())
        }
    }

    /// The suites and crates that a default run needs.
    pub(crate) fn default_targets(&self) -> Vec<String> {
        let rules = self.0.iter().filter(|rule| rule.effect == Effect::Default);
        let targets: BTreeSet<_> = rules.map(Rule::target).collect();
        targets.into_iter().map(String::from).collect()
    }

    /// Whether a run with these options has the test.
    pub(crate) fn selects(&self, options: &Options, test: &Test) -> bool {
        let is_marked = |effect| self.is_marked(test, effect);
        if is_marked(Effect::Nightly) {
            return options.is_long;
        }

        let is_default = is_marked(Effect::Default) && !is_marked(Effect::Except);
        match options.scope {
            Scope::Default => is_default,
            Scope::Rest => !is_default,
            Scope::Landing if is_default || is_marked(Effect::Older) => false,
            Scope::Landing => is_marked(Effect::Landing) || !is_marked(Effect::Full),
            Scope::All => true,
            Scope::Benchmarks => is_marked(Effect::Benchmark),
        }
    }

    /// Whether one of the tests starts an older release.
    pub(crate) fn needs_older_release(&self, tests: &[Test]) -> bool {
        tests.iter().any(|test| self.is_marked(test, Effect::Older))
    }

    /// Returns the tests in the order in which they start.
    pub(crate) fn jobs(&self, tests: Vec<Test>, options: &Options) -> Vec<Job> {
        let rules: Vec<_> = self.0.iter().filter_map(|rule| Some((rule, rule.weight(options)?))).collect();
        let rank = |test: &Test| rules.iter().position(|(rule, _)| rule.matches(test)).unwrap_or(rules.len());
        let job = |test| {
            let weight = rules.get(rank(&test)).map_or(1, |(_, weight)| *weight);
            Job { test, weight: weight.min(options.slots) }
        };
        let mut jobs: Vec<_> = tests.into_iter().map(job).collect();
        jobs.sort_by_cached_key(|job| rank(&job.test));
        jobs
    }

    fn is_marked(&self, test: &Test, effect: Effect) -> bool {
        self.0.iter().any(|rule| rule.effect == effect && rule.matches(test))
    }
}

impl Rule {
    fn parse(line: &str) -> Option<Self> {
        let (word, prefix) = line.split_once(' ')?;
        let effect = match word {
            "benchmark" => Effect::Benchmark,
            "nightly" => Effect::Nightly,
            "default" => Effect::Default,
            "except" => Effect::Except,
            "full" => Effect::Full,
            "landing" => Effect::Landing,
            "older" => Effect::Older,
            number => Effect::Weight(number.parse().ok().filter(|weight| *weight > 0)?),
        };
        Some(Self { effect, prefix: prefix.trim().to_owned() })
    }

    fn weight(&self, options: &Options) -> Option<usize> {
        match self.effect {
            Effect::Weight(weight) => Some(weight),
            Effect::Benchmark => options.is_long.then_some(options.slots),
            Effect::Nightly | Effect::Default | Effect::Except | Effect::Full | Effect::Landing | Effect::Older => None,
        }
    }

    fn target(&self) -> &str {
        self.prefix.split(' ').next().unwrap_or_default()
    }

    fn matches(&self, test: &Test) -> bool {
        // The name of one target can be the beginning of another's.
        test.name.split(' ').next() == Some(self.target()) && test.name.starts_with(&self.prefix)
    }
}
