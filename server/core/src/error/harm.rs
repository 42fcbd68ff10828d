//! The refusal of harm that the caller has not accepted.

use std::collections::HashSet;

use keyward_api::error::FORCE_SUFFIX;
use keyward_api::outcome::{Accepted, Finding};

use super::{Problem, Refusal};

/// The most findings in a message. A folder can have a finding for each of its secrets.
const LINES_MAX: usize = 20;

impl Refusal {
    /// 409 `NEEDS_FORCE` for one finding. The caller has checked that the request does not accept it.
    pub fn harm(finding: Finding) -> Self {
        Self::Harm(Problem::NEEDS_FORCE, vec![finding.identified()])
    }

    /// Refuses a request with 409 `NEEDS_FORCE` and all findings that it does not accept. Give it every finding of the
    /// request at once, so that no refusal hides another.
    ///
    /// # Errors
    /// A finding is not accepted.
    pub fn unless_accepted(accepted: &Accepted, findings: Vec<Finding>) -> Result<(), Self> {
        Self::unless_accepted_as(Problem::NEEDS_FORCE, accepted, findings)
    }

    /// Like [`Refusal::unless_accepted`], for a route whose refusal has a code of its own.
    ///
    /// # Errors
    /// A finding is not accepted.
    pub fn unless_accepted_as(problem: Problem, accepted: &Accepted, findings: Vec<Finding>) -> Result<(), Self> {
        let open = findings.into_iter().filter(|finding| !accepted.accepts(finding));
        let mut open: Vec<_> = open.map(Finding::identified).collect();
        if open.is_empty() {
            return Ok(());
        }

        let mut ids = HashSet::new();
        open.retain(|finding| ids.insert(finding.id.clone()));
        Err(Self::Harm(problem, open))
    }

    /// The harm that this refusal is about. Other refusals have none.
    pub fn findings(&self) -> &[Finding] {
        if let Self::Harm(_, findings) = self { findings } else { &[] }
    }
}

/// The message of a refusal of harm, with one line for each of the first findings.
pub fn harm_message(findings: &[Finding]) -> String {
    let mut lines: Vec<_> = findings.iter().take(LINES_MAX).map(ToString::to_string).collect();
    if findings.len() > LINES_MAX {
        lines.push(format!("and {} more", findings.len() - LINES_MAX));
    }
    format!("{}{FORCE_SUFFIX}", lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use keyward_api::outcome::HarmKind;

    use super::*;

    #[test]
    fn accepting_one_kind_leaves_the_others() {
        let dropped = Finding::new(HarmKind::Drops, "A would be dropped");
        let used = Finding::new(HarmKind::InUse, "B is in use").remedy("stop its reader");
        let findings = vec![dropped, used.clone(), used.clone()];

        let mut accepted = Accepted::kinds([HarmKind::Drops]);
        let refusal = Refusal::unless_accepted(&accepted, findings.clone()).unwrap_err();
        assert_eq!(refusal, Refusal::harm(used));
        assert_eq!(refusal.to_string(), format!("B is in use: stop its reader{FORCE_SUFFIX}"));

        accepted.add_shown(refusal.findings());
        assert_eq!(Refusal::unless_accepted(&accepted, findings), Ok(()));
    }

    #[test]
    fn only_the_message_is_cut() {
        let findings = (0..25).map(|number| Finding::new(HarmKind::Erases, format!("secret {number}"))).collect();
        let body = Refusal::unless_accepted(&Accepted::NONE, findings).unwrap_err().parts().body.unwrap();
        assert!(body["errors"][0].as_str().unwrap().ends_with(&format!("secret 19\nand 5 more{FORCE_SUFFIX}")));
        assert_eq!(body["findings"].as_array().unwrap().len(), 25);
        assert!(body["findings"][24]["id"].is_string());
    }
}
