//! Saving the environments of an application together. A conflict or harm in one of them refuses all.

use http::StatusCode;
use keyward_api::error::Code;
use keyward_api::outcome::Accepted;
use keyward_api::variables::BulkEdit;
use serde::Serialize;
use serde_json::json;

use super::{Plan, Write};
use crate::call::Failure;
use crate::context::Context;
use crate::harm::Harm;
use crate::pages::secret::place::{conflict, is_cas_mismatch};
use crate::pages::secret::verbs;
use crate::reply::{Outcome, Reply};

/// The parameter that has the encoded form of one environment. It is repeated for each.
pub(super) const ENVIRONMENT: &str = "environment";
/// The most forms in one request, which is the limit of a batch.
const ENVIRONMENTS_MAX: usize = 200;

/// The response to the script.
#[derive(Default, Serialize)]
struct Report {
    /// The paths of the secrets that were saved.
    written: Vec<String>,
    /// The server's warnings about them.
    warnings: Vec<String>,
    /// The failure that came after the first write. With one, the response has the status of an error.
    failure: Option<Interruption>,
}

/// The failure that has ended a save.
#[derive(Serialize)]
struct Interruption {
    /// The code of the API, or empty.
    code: String,
    message: String,
}

pub(super) async fn save(context: &Context) -> Outcome {
    let forms = context.params(ENVIRONMENT);
    if forms.len() > ENVIRONMENTS_MAX {
        return Err(Failure::invalid(format!("One save changes at most {ENVIRONMENTS_MAX} environments.")));
    }

    let mut accepted = context.accepted()?;
    let mut parts = Vec::with_capacity(forms.len());
    for form in forms {
        let part = context.of_part(form)?;
        // A conflict names its secret itself.
        let name = |failure: Failure| {
            if failure.status == StatusCode::CONFLICT { failure } else { naming(part.param("path"), failure) }
        };
        let mut plan = Plan::reviewed(&part).await.map_err(name)?;
        Box::pin(plan.try_whole(&part)).await.map_err(name)?;
        accepted.add(&part.accepted()?);
        parts.push((part, plan));
    }

    // A whole value goes to Vault's path and not into the batch, so the dry runs must refuse for it.
    let findings = parts.iter().flat_map(|(_, plan)| &plan.harm.findings);
    let findings: Vec<_> = findings.filter(|finding| !accepted.accepts(finding)).cloned().collect();
    if !findings.is_empty() {
        let harm = Box::new(Harm { findings, earlier: accepted });
        return Err(Failure { harm, ..Failure::conflict("This would do harm, so nothing was saved.") });
    }

    let mut report = Report::default();
    if let Err(failure) = Box::pin(write(context, &parts, accepted, &mut report)).await {
        if report.written.is_empty() {
            return Err(explain(failure));
        }
        report.failure = Some(Interruption { code: failure.code, message: crate::view::prose_text(failure.message) });
    }
    report.warnings = report.warnings.iter().map(crate::view::prose_text).collect();
    let others = context.with_warnings(String::new());
    report.warnings.extend((!others.is_empty()).then(|| others.trim_start().to_owned()));
    Ok(if report.failure.is_some() { Reply::Unfinished(json!(report)) } else { Reply::Json(json!(report)) })
}

/// Sends all edits as one batch, and then the whole values. It stops at the first failure.
async fn write(
    context: &Context,
    parts: &[(Context, Plan)],
    accepted: Accepted,
    report: &mut Report,
) -> Result<(), Failure> {
    let mut edited = Vec::new();
    let mut edits = Vec::new();
    for (_, plan) in parts {
        if let Write::Edit(changes) = &plan.write {
            edited.push(plan);
            edits.push(BulkEdit { uri: plan.place.path.clone(), expected_version: plan.cas, ..changes.clone() });
        }
    }

    if !edits.is_empty() {
        let is_atomic = edited.len() > 1 && edited.iter().all(|plan| plan.place.is_own());
        let results = verbs::edit_all(context, edits, accepted, is_atomic).await;
        let results = results.map_err(|failure| naming_stores(&edited, failure))?;
        for (plan, result) in edited.into_iter().zip(results) {
            report.add(plan, verbs::require_done(result).map(|result| result.warnings))?;
        }
    }

    for (part, plan) in parts {
        if matches!(plan.write, Write::Whole(_)) {
            let sent = Box::pin(plan.send(part, false)).await;
            report.add(plan, sent.map(|(_, warnings)| warnings))?;
        }
    }
    Ok(())
}

impl Report {
    fn add(&mut self, plan: &Plan, result: Result<Vec<String>, Failure>) -> Result<(), Failure> {
        let path = &plan.place.path;
        let warnings = result.map_err(|failure| naming(path, failure))?;
        self.written.push(path.clone());
        self.warnings.extend(warnings.iter().map(|warning| format!("{path}: {warning}")));
        Ok(())
    }
}

/// Puts the path of an environment before the message of its failure.
fn naming(path: &str, failure: Failure) -> Failure {
    Failure { message: format!("{path}: {}", failure.message), ..failure }
}

/// A store's failure of a whole batch does not say which edit has met it, so this names each that it can be.
fn naming_stores(plans: &[&Plan], failure: Failure) -> Failure {
    let in_stores = plans.iter().filter(|plan| plan.place.is_in_other_store());
    let paths: Vec<_> = in_stores.map(|plan| plan.place.path.as_str()).collect();
    if paths.is_empty() || !Code::parse(&failure.code).is_some_and(Code::is_about_store) {
        return failure;
    }
    naming(&paths.join(" or "), failure)
}

fn explain(failure: Failure) -> Failure {
    if !is_cas_mismatch(&failure) {
        return failure;
    }
    conflict(
        "Somebody else has changed one of these secrets since your review. Nothing was saved.",
        "Your input is still here. Review it again to compare it with the present values.",
    )
}
