//! Small bar charts.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use keyward_model::OrderBy as _;

use super::rows::Links;
use crate::view::Count;

/// Bars in a chart.
const BARS_MAX: usize = 6;

pub(super) struct Chart {
    pub(super) title: &'static str,
    /// The largest first.
    pub(super) bars: Vec<(String, Count)>,
    /// The number of smaller bars that are left out.
    pub(super) others: usize,
    /// The class of the bars.
    pub(super) tone: &'static str,
    has_people: bool,
}

impl Chart {
    /// Adds up the amounts of each label.
    pub(super) fn new<'a>(title: &'static str, amounts: impl IntoIterator<Item = (&'a str, u64)>) -> Self {
        let mut sums = BTreeMap::<&str, u64>::new();
        for (label, amount) in amounts.into_iter().filter(|(_, amount)| *amount > 0) {
            *sums.entry(label).or_default() += amount;
        }
        let mut sums: Vec<_> = sums.into_iter().collect();
        sums.order_by_key(|(_, sum)| Reverse(*sum));
        let bars = sums.iter().take(BARS_MAX).map(|(label, sum)| ((*label).to_owned(), Count(*sum))).collect();
        Self { title, bars, others: sums.len().saturating_sub(BARS_MAX), tone: "info", has_people: false }
    }

    pub(super) fn of_people(self) -> Self {
        Self { has_people: true, ..self }
    }

    pub(super) fn with_names(mut self, links: &Links<'_>) -> Self {
        if self.has_people {
            for (label, _) in &mut self.bars {
                *label = links.name(label);
            }
        }
        self
    }

    pub(super) fn with_tone(self, tone: &'static str) -> Self {
        Self { tone, ..self }
    }

    pub(super) fn largest(&self) -> u64 {
        self.bars.first().map_or(1, |(_, count)| count.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_sums_are_shown() {
        let labels = ["a", "b", "c", "d", "e", "f", "g", "g"];
        let chart = Chart::new("", labels.map(|label| (label, 2)).into_iter().chain([("none", 0)]));
        assert_eq!((chart.bars[0].0.as_str(), chart.largest(), chart.bars.len(), chart.others), ("g", 4, BARS_MAX, 1));
    }
}
