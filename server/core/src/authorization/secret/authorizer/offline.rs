//! The part of the rules in the decision about an offline copy.

use keyward_cedar::{Action, Decision};
use keyward_model::Timestamp;

use super::Authorizer;
use crate::audit::denial::Outcome;
use crate::authorization::decision::{self, Circumstances};
use crate::authorization::secret::VersionSelector;
use crate::error::Refusal;
use crate::request::access::AccessRequest;
use crate::tables::mounts::Mount;

impl Authorizer<'_> {
    /// The time until which rules let the caller use an offline copy of a version. Nobody checks a purpose, a second
    /// factor or a ticket when a copy is used, so the whole secret must be readable without them.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn offline_end(
        self,
        mount: &Mount,
        path: &str,
        version: &VersionSelector,
    ) -> Result<Option<Timestamp>, Refusal> {
        // A holder is recorded by its entity. A remote decision point must see each read.
        let may_keep = mount.is_local() && !mount.is_fixed() && self.serves(mount);
        if !may_keep || self.session.token.entity.is_none() || self.worker.needs_remote_permit() {
            return Ok(None);
        }
        let rights = self.rights()?;
        let Some(evaluator) = rights.rule_evaluator() else { return Ok(None) };

        let selector = version.for_rules();
        let question =
            AccessRequest { sender: self.sender, selector, ..AccessRequest::for_secret(mount, path, Action::Read) };
        let verdict = rights.acl_for(&question, Some(self.request))?;
        let given = evaluator.circumstances(Some(self.request), &question);
        let permit_at = |now: Timestamp| -> Result<Option<Decision>, Refusal> {
            let plain = Circumstances { now, mfa_age_s: None, ticket: None, ..given };
            let (outcome, rules) = evaluator.simulate_in(&verdict, &plain, &question, None)?;
            Ok(rules.filter(|rules| outcome == Outcome::Allowed && !decision::demands_full_audit(&rules.obligations)))
        };

        let now = self.worker.app.barrier.effective_now();
        let terms = permit_at(now)?.map(|rules| rules.offline).unwrap_or_default();
        let Some(end) = terms.into_iter().map(|terms| terms.end(now)).max() else { return Ok(None) };

        // A rule may forbid the read from a later time on.
        let is_still_permitted = permit_at(end.plus_seconds(-1).max(now))?.is_some();
        Ok((is_still_permitted && !self.worker.lacks_binding(self.session, &question, None)?).then_some(end))
    }
}
