//! The harm that the server has found in a change, as a refusal and a review show it.

use askama::Template;
use keyward_api::outcome::{Accepted, Finding, HarmKind};

use crate::prose::{Prose, prose_with_code};

/// The parameter of a form that lists the harm which the person has seen and accepts.
pub(crate) const ACCEPT: &str = "accept";

/// A list of findings.
#[derive(Clone, Default, Template)]
#[template(path = "harm.html")]
pub(crate) struct Harm {
    pub(crate) findings: Vec<Finding>,
    /// The harm that the person has accepted before she sees these findings.
    pub(crate) earlier: Accepted,
}

impl askama::filters::HtmlSafe for Harm {}

/// One finding of the list.
struct Line {
    kind: Option<HarmKind>,
    sentence: Prose,
}

impl Harm {
    pub(crate) fn of(findings: Vec<Finding>) -> Self {
        Self { findings, earlier: Accepted::NONE }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.findings.is_empty()
    }

    /// The value of [`ACCEPT`] with which the person goes on in spite of these findings, and of no others.
    pub(crate) fn accepted(&self) -> Accepted {
        let mut accepted = self.earlier.clone();
        accepted.add_shown(&self.findings);
        accepted
    }

    fn lines(&self) -> Vec<Line> {
        self.findings.iter().map(Line::of).collect()
    }
}

impl Line {
    fn of(finding: &Finding) -> Self {
        let kind = Some(finding.kind).filter(|kind| *kind != HarmKind::Other);
        Self { kind, sentence: prose_with_code(finding) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_shown_as_code_and_stays_text() {
        let finding = Finding::new(HarmKind::Drops, "`<b>` would be lost").remedy("run `keyward set -keep`");
        let html = Harm::of(vec![finding]).render().unwrap();
        assert!(html.contains("</code> would be lost: use the page of the secret"), "{html}");
        assert!(!html.contains('`') && !html.contains("<b>"), "{html}");
    }

    #[test]
    fn the_command_of_a_step_without_a_page_is_folded_away() {
        let finding = Finding::new(HarmKind::Drops, "it would be lost").remedy("first run `keyward write a/b`");
        let html = Harm::of(vec![finding]).render().unwrap();
        let (sentence, folded) = html.split_once(" <button").unwrap();
        assert!(sentence.ends_with("first use the command line") && folded.contains("keyward write a/b"), "{html}");
    }

    #[test]
    fn only_the_findings_that_are_shown_are_accepted() {
        let [shown, other] = ["A", "B"].map(|name| Finding::new(HarmKind::Drops, "it would be lost").variable(name));
        let accepted = Harm::of(vec![shown.clone().identified()]).accepted();
        assert!(accepted.accepts(&shown) && !accepted.accepts(&other));
    }
}
