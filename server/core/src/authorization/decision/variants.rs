//! The reads that policies or rules may permit although they deny the plain read of a secret.

use keyward_cedar::{Action, Attributes, Qualifiers, RuleRequest, RuleSet};
use keyward_model::secret_uri::Selector;
use serde_json::Value;

use super::{RuleEvaluator, RuleVerdict};
use crate::authorization::rights::Rights;
use crate::error::Refusal;
use crate::request::access::AccessRequest;
use crate::tables::mounts::Mount;

/// Most pairs of a purpose and a key that are tried for one secret and version. A right to any other is not found.
const READ_VARIANTS_MAX: usize = 16;
/// Most aliases that are tried. A right to any other is not found.
const ALIASES_TRIED_MAX: usize = 2;

/// The parts of a read that its caller chooses. The default is the whole current version, without a purpose.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadVariant {
    /// The stated purpose.
    pub purpose: Option<String>,
    /// One key of the value.
    pub key: Option<String>,
    /// A version other than the current one.
    pub selector: Option<Selector>,
}

impl Rights<'_> {
    /// The variants of a read that the caller's policies and rules distinguish from the plain one. A version number in
    /// them is one that the ACL policies allow, if they list any.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn read_variants(&self, mount: &Mount, path: &str) -> Result<Vec<ReadVariant>, Refusal> {
        let mut variants = self.variants(&AccessRequest::for_secret(mount, path, Action::Read), mount.has_uris())?;
        variants.retain(|variant| *variant != ReadVariant::default());
        Ok(variants)
    }

    /// The variants of any question, with the plain one; none if neither a policy nor a rule could permit it.
    pub(super) fn variants(
        &self,
        question: &AccessRequest<'_>,
        has_versions: bool,
    ) -> Result<Vec<ReadVariant>, Refusal> {
        let operation = question.acl.0;
        let route = &*question.acl.1;
        let named = self.rule_evaluator().map(|rules| rules.qualifiers(question)).transpose()?.unwrap_or_default();
        let by_acl = self.policies().is_root() || self.deciding_rule(operation, route).is_some_and(|rule| rule.grants);
        // The right to read a value may allow its use.
        if !by_acl && !named.has_permit && !question.is_outgoing_call() {
            return Ok(Vec::new());
        }
        let mut selectors = vec![None];
        let has_limits = self.policies().has_parameter_rules(operation, route);
        if has_versions && (has_limits || !named.aliases.is_empty()) {
            let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            let allowed = |name: &str| self.policies().allowed_values(operation, route, name).iter().map(text);
            let number = allowed("version").find_map(|number| number.parse::<u32>().ok().filter(|number| *number > 0));
            selectors.push(Some(Selector::Version(number.unwrap_or(u32::MAX))));
            let aliases = allowed("alias").chain(named.aliases).take(ALIASES_TRIED_MAX);
            selectors.extend(aliases.map(|alias| Some(Selector::Alias(alias))));
        }
        // Naming a purpose or a key rarely takes a right away, so the variants without them come last.
        let or_none = |values: Vec<String>| values.into_iter().map(Some).chain([None]).collect::<Vec<_>>();
        let purposes = or_none(named.purposes);
        let keys = or_none(named.keys);
        let mut variants = Vec::new();
        for selector in selectors {
            let pairs = keys.iter().flat_map(|key| purposes.iter().map(move |purpose| (purpose.clone(), key.clone())));
            let with_selector = |(purpose, key)| ReadVariant { purpose, key, selector: selector.clone() };
            variants.extend(pairs.take(READ_VARIANTS_MAX).map(with_selector));
        }
        Ok(variants)
    }
}

impl RuleEvaluator<'_> {
    fn qualifiers(&self, question: &AccessRequest<'_>) -> Result<Qualifiers, Refusal> {
        // Neither attributes nor circumstances change which rules are in scope.
        let circumstances = self.circumstances(None, question);
        let attributes = Some(Attributes::DEFAULT);
        let query = |rules: &RuleSet, request: &RuleRequest<'_>| rules.qualifiers(request, READ_VARIANTS_MAX);
        Ok(match self.with_rules(&circumstances, question, attributes, query)? {
            RuleVerdict::Evaluated(qualifiers) => qualifiers,
            RuleVerdict::NotApplicable | RuleVerdict::Denied(_) => Qualifiers::default(),
        })
    }
}
