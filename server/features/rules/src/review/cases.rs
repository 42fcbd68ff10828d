//! The test cases of a draft: decisions that must come out as stated once it is active.

use keyward_api::questions::PolicyTest;
use keyward_api::{Null, parse_text};
use keyward_core::audit::denial::Outcome;
use keyward_core::authorization::decision::RuleEvaluator;
use keyward_core::authorization::decision::explain::ExplainDepth;
use keyward_core::error::{Detail, Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::subject;
use keyward_core::request::access::AccessRequest;
use keyward_core::request::input::{self, invalid};
use keyward_core::tables::rules::active::ActiveRules;
use serde_json::Value;
use tokio::task::yield_now;

use crate::check::CheckedChange;
use crate::explain;

/// Most test cases of a draft.
const TESTS_MAX: usize = 100;
/// Most bytes of all its test cases.
const TESTS_BYTES_MAX: usize = 32 << 10;

/// Checks the `tests` of a request.
///
/// # Errors
/// One is not a complete case, or the list is too long.
pub(crate) fn check(cases: &[Value]) -> Result<(), Refusal> {
    const MESSAGE: &str = "`tests` must be a list of objects with a `subject` other than \"self\", a `uri`, and `expect`: \
                           \"allow\" or \"deny\"";

    if cases.len() > TESTS_MAX || cases.iter().map(|case| case.to_string().len()).sum::<usize>() > TESTS_BYTES_MAX {
        return Err(invalid("`tests` must have at most 100 cases and 32 KiB"));
    }

    for case in cases {
        let case = read(case)?;
        // `self` would mean somebody else for each caller who runs the test.
        if case.subject == "self" || !matches!(case.expect.as_str(), "allow" | "deny") {
            return Err(invalid(MESSAGE));
        }
    }
    Ok(())
}

fn read(case: &Value) -> Result<PolicyTest, Refusal> {
    parse_text(&case.to_string(), Null::Invalid).map_err(|error| {
        if error.is_unknown_field() {
            return error.into();
        }
        Refusal::Described(Problem::INVALID_FIELD, format!("in a case of `tests`, {error}").into())
    })
}

/// Returns one message for each case that fails under the changed rules. None are run if the change is invalid.
///
/// # Errors
/// The node is sealed, or a row cannot be read.
pub(crate) async fn failures(
    context: &Context<'_>,
    checked: &CheckedChange,
    cases: &[Value],
) -> Result<Vec<String>, Refusal> {
    let Some(rules) = &checked.after else { return Ok(Vec::new()) };

    let mut failures = Vec::new();
    for (number, case) in (1..).zip(cases) {
        yield_now().await;
        match read(case).and_then(|case| Ok((decide(context, rules, &case)?, case.expect))) {
            Ok((decision, expected)) if decision == expected => {}
            Ok((decision, expected)) => {
                failures.push(format!("test {number} expects `{expected}`, but the decision is `{decision}`"))
            }
            Err(Refusal::Explained(_, Detail::Text(text))) => {
                failures.push(format!("test {number} cannot run: {text}"))
            }
            // A fault of the server says nothing about the test.
            Err(refusal) if refusal.parts().status >= 500 => return Err(refusal),
            Err(refusal) => {
                let body = refusal.parts().body.unwrap_or_default();
                failures.push(format!("test {number} cannot run: {}", body["errors"][0].as_str().unwrap_or_default()));
            }
        }
    }

    Ok(failures)
}

/// Like [`failures`], as a check.
///
/// # Errors
/// `POLICY_TESTS_FAILED`, with the first failure.
pub(crate) async fn require_passing(
    context: &Context<'_>,
    checked: &CheckedChange,
    cases: &[Value],
) -> Result<(), Refusal> {
    let first = failures(context, checked, cases).await?.into_iter().next();
    first.map_or(Ok(()), |text| Err(Refusal::Described(Problem::POLICY_TESTS_FAILED, text.into())))
}

fn decide(context: &Context<'_>, rules: &ActiveRules, case: &PolicyTest) -> Result<&'static str, Refusal> {
    let worker = context.worker;
    let asked = case.question();
    let uri = explain::parse_uri(context, &asked)?;
    let session = subject::resolve(context, &case.subject)?;
    let action = explain::action(context, &asked, &uri)?;
    let purpose = case.purpose.clone().map(input::check_purpose).transpose()?;
    let changes = case.context.clone().unwrap_or_default();
    let question = AccessRequest { purpose: purpose.as_deref(), ..explain::question(context, &asked, &uri, action)? };

    let rights = worker.rights(&session)?;
    let principal = worker.principal(&session)?;
    let tables = worker.tables()?;
    let evaluator =
        RuleEvaluator { worker, mounts: &tables.mounts, rules, principal: &principal, acl: rights.policies() };
    let why = evaluator.explain(&rights.acl_for(&question, None)?, None, &question, ExplainDepth::Full(&changes))?;

    if why.rules.as_ref().is_some_and(|rules| rules.schema_error.is_some()) {
        return Err(invalid("`context` has an unknown member, or the action does not apply to this resource"));
    }
    Ok(if why.outcome == Outcome::Allowed { "allow" } else { "deny" })
}
