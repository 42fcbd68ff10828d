//! Which tests run, in which order and with which weights. `tests/schedule.txt` describes its own format.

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
    /// The test runs alone in the long mode.
    Alone,
    /// A default run leaves the test out.
    Large,
    /// A default run has the test, although it is in a large suite.
    Always,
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

    /// Whether a run of that scope has the test.
    pub(crate) fn selects(&self, scope: Scope, test: &Test) -> bool {
        let is_marked = |effect| self.0.iter().any(|rule| rule.effect == effect && rule.matches(test));
        let is_default = is_marked(Effect::Always) || !is_marked(Effect::Large);
        match scope {
            Scope::Default => is_default,
            Scope::Rest => !is_default,
            Scope::All => true,
        }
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
}

impl Rule {
    fn parse(line: &str) -> Option<Self> {
        let (word, prefix) = line.split_once(' ')?;
        let effect = match word {
            "alone" => Effect::Alone,
            "large" => Effect::Large,
            "always" => Effect::Always,
            number => Effect::Weight(number.parse().ok().filter(|weight| *weight > 0)?),
        };
        Some(Self { effect, prefix: prefix.trim().to_owned() })
    }

    fn weight(&self, options: &Options) -> Option<usize> {
        match self.effect {
            Effect::Weight(weight) => Some(weight),
            Effect::Alone => options.is_long.then_some(options.slots),
            Effect::Large | Effect::Always => None,
        }
    }

    fn matches(&self, test: &Test) -> bool {
        test.name.starts_with(&self.prefix)
    }
}
