//! The changes that part a value such as `db://${HOST}` from the variable that it refers to.
//!
//! A name that was never beside the value is left alone: another secret or the program's environment may set it.

use std::collections::BTreeSet;

use keyward_api::outcome::{Finding, HarmKind, Outcome};
use keyward_dotenv::needed_references;

use super::Comparison;
use super::values::one;

impl Comparison<'_> {
    /// The references that lose their variable, or arrive without it.
    pub(super) fn broken(&self, outcome: &Outcome) -> Vec<Finding> {
        let mut findings = Vec::new();
        // The finding would tell a writer a part of a value.
        if self.may_read && !outcome.removed.is_empty() {
            for (key, value) in &self.new {
                let is_gone = |name: &&str| self.old.contains_key(*name) && !self.new.contains_key(*name);
                for gone in needed_references(value.text()).filter(is_gone).collect::<BTreeSet<_>>() {
                    let text = format!("{} in {} refers to `${{{gone}}}`", one(key), self.name());
                    let remedy = "first change that; `keyward kv copy` gives a variable a second name";
                    findings.push(self.finding(HarmKind::Breaks, text).variable(gone).remedy(remedy));
                }
            }
        }

        // These are the lists for a caller who may know the names.
        let written = outcome.added.iter().chain(&outcome.changed);
        for arrival in written.filter_map(|name| self.intent.arrivals.get(name)) {
            let is_found = |name: &str| self.may_read && self.old.contains_key(name);
            for needed in arrival.needs.iter().filter(|it| !self.new.contains_key(it.as_str()) && !is_found(it)) {
                let text = format!("{} refers to `${{{needed}}}`, which {} would lack", one(&arrival.key), self.name());
                let remedy = "first set that, unless another secret provides it";
                findings.push(self.finding(HarmKind::Breaks, text).variable(needed).remedy(remedy));
            }
        }
        findings
    }
}
