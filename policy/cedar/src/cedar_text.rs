//! Compiles documents written in the Cedar language.

use std::collections::HashMap;
use std::sync::Arc;

use cedar_policy::{Policy, PolicyId, PolicySet, ValidationMode, ValidationWarning};
use miette::Diagnostic;

use crate::document::{Draft, Placed, Site};
use crate::ground::Ground;
use crate::rule::{GUARD, Rule};
use crate::source::{Source, Statement, statements};
use crate::{Fault, annotations, lint};

/// Maximum nesting depth of expressions. Cedar traverses them recursively.
pub(crate) const DEPTH_MAX: usize = 100;
/// Maximum length of a chain of entity dereferences, starting from the request.
const LEVEL_MAX: u32 = 2;
const ID_BYTES_MAX: usize = 200;

pub(crate) fn read(ground: &Ground, source: &Source<'_>, site: &Site<'_>) -> Draft {
    let mut draft = Draft::default();
    let mut seen: HashMap<String, u32> = HashMap::new();
    for statement in statements(source.text) {
        if draft.is_full(source, statement.start) {
            break;
        }
        let (line, column) = source.position(statement.start);
        let policy = match parse(source, &statement) {
            Ok(policy) => policy,
            Err(faults) => {
                draft.faults.extend(faults);
                continue;
            }
        };
        let id = policy.annotation("id").unwrap_or_default().to_owned();
        if let Err(text) = check_id(&id) {
            draft.faults.push(source.fault(statement.start, text));
        } else if let Some(first) = seen.insert(id.clone(), line) {
            draft
                .faults
                .push(source.fault(statement.start, format!("`@id(\"{id}\")` is already used at line {first}")));
        }
        let spot = Spot { source, start: statement.start };
        let policy = policy.new_id(PolicyId::new(&id));
        validate(ground, &policy, &spot, &mut draft);
        if let Some(rule) = finish(ground, policy, &spot, &mut draft) {
            spot.lint(&rule, site, &mut draft.warnings);
            draft.rules.push(Placed { rule: Arc::new(rule), line, column });
        }
    }
    draft
}

/// Compiles the built-in guards.
pub(crate) fn guards(ground: &Ground, text: &str) -> Result<Vec<Arc<Rule>>, Vec<Fault>> {
    let source = Source::new(text);
    let mut draft = Draft::default();
    for statement in statements(text) {
        let policy = parse(&source, &statement)?;
        let id = PolicyId::new(policy.annotation("id").unwrap_or_default());
        let spot = Spot { source: &source, start: statement.start };
        let policy = policy.new_id(id);
        validate(ground, &policy, &spot, &mut draft);
        if let Some(rule) = finish(ground, policy, &spot, &mut draft) {
            draft.rules.push(Placed { rule: Arc::new(rule), line: 0, column: 0 });
        }
    }
    if draft.faults.is_empty() {
        Ok(draft.rules.into_iter().map(|placed| placed.rule).collect())
    } else {
        Err(draft.faults)
    }
}

/// The position of a policy in its document, used for diagnostics.
pub(crate) struct Spot<'a> {
    pub(crate) source: &'a Source<'a>,
    pub(crate) start: usize,
}

/// Reads the annotations of a policy whose ID is set, and builds a rule. Returns `None` once the document has an error.
pub(crate) fn finish(ground: &Ground, policy: Policy, spot: &Spot<'_>, draft: &mut Draft) -> Option<Rule> {
    let (terms, obligations, faults) = annotations::read(&policy);
    draft.faults.extend(faults.into_iter().map(|text| spot.source.fault(spot.start, text)));
    if draft.faults.is_empty() { Rule::new(ground, policy, terms, obligations) } else { None }
}

/// Validates a policy against the schema, and adds the errors and warnings to the draft.
pub(crate) fn validate(ground: &Ground, policy: &Policy, spot: &Spot<'_>, draft: &mut Draft) {
    let Ok(set) = PolicySet::from_policies([policy.clone()]) else {
        draft.faults.push(spot.source.fault(spot.start, "this policy cannot be validated"));
        return;
    };
    let result = ground.validator.validate_with_level(&set, ValidationMode::Strict, LEVEL_MAX);
    draft.faults.extend(result.validation_errors().map(|error| spot.say(error)));
    for warning in result.validation_warnings() {
        match warning {
            ValidationWarning::ImpossiblePolicy(_) | ValidationWarning::InvalidActionApplication(_) => {
                let text = "this can never apply: no request matches both its scope and its conditions";
                draft.faults.push(spot.source.fault(spot.start, text));
            }
            _ => draft.warnings.push(spot.say(warning)),
        }
    }
}

impl Spot<'_> {
    pub(crate) fn lint(&self, rule: &Rule, site: &Site<'_>, warnings: &mut Vec<Fault>) {
        for text in lint::of(rule, site.tenant) {
            let fault = self.source.fault(self.start, text);
            if !warnings.contains(&fault) {
                warnings.push(fault);
            }
        }
    }

    /// Converts a Cedar diagnostic, keeping its position.
    fn say(&self, diagnostic: &(impl Diagnostic + ?Sized)) -> Fault {
        let offset = diagnostic.labels().and_then(|mut labels| labels.next()).map_or(0, |label| label.offset());
        let text = diagnostic.to_string();
        // Strip the leading policy ID: the line number identifies the policy.
        let text =
            text.strip_prefix("for policy `").and_then(|rest| rest.split_once("`, ")).map_or(&*text, |(_, text)| text);
        // Strip the action, so that an error shared by several actions is reported once.
        let text = match text.split_once(" in context for Keyward::Action::\"") {
            Some((before, after)) => format!("{before}{}", after.split_once('"').map_or("", |(_, after)| after)),
            None => text.to_owned(),
        };
        let help = diagnostic.help().map(|help| format!(" ({help})")).unwrap_or_default();
        self.source.fault(self.start + offset, format!("{text}{help}"))
    }
}

fn parse(source: &Source<'_>, statement: &Statement<'_>) -> Result<Policy, Vec<Fault>> {
    if statement.depth > DEPTH_MAX {
        return Err(vec![source.fault(statement.start, format!("nested deeper than {DEPTH_MAX} levels"))]);
    }
    Policy::parse_with_depth_limit(None, statement.text, DEPTH_MAX).map_err(|errors| {
        let say = |error: &cedar_policy::ParseError| {
            let label = error.labels().and_then(|mut labels| labels.next());
            let offset = label.as_ref().map_or(0, |label| label.offset());
            let more = label.as_ref().and_then(|label| label.label()).map(|text| format!(": {text}"));
            let help = error.help().map(|help| format!(" ({help})"));
            let text = format!("{error}{}{}", more.unwrap_or_default(), help.unwrap_or_default());
            source.misspelt(statement.start + offset, text)
        };
        errors.iter().map(say).collect()
    })
}

fn check_id(id: &str) -> Result<(), String> {
    if id.is_empty() {
        Err("the policy has no name: write `@id(\"…\")` before it".to_owned())
    } else if id.to_ascii_lowercase().starts_with(GUARD) {
        Err(format!("`@id(\"{id}\")`: names that begin with `{GUARD}` are reserved for built-in rules"))
    } else if id.len() > ID_BYTES_MAX || id.chars().any(char::is_control) {
        Err(format!("`@id`: at most {ID_BYTES_MAX} bytes without control characters"))
    } else {
        Ok(())
    }
}
