//! Groups questions into calls, and writes their bodies.

use std::collections::HashMap;

use serde_json::{Value, json};

use crate::request::consultation::{Question, QuestionKey};

/// Most questions in one call. Cerbos refuses more by default.
const BATCH_QUESTIONS_MAX: usize = 50;

/// Splits questions into calls, in their order. Those of a call have the same subject and context.
///
/// A call names a resource in only one way: Cerbos answers all items with the same id by the properties of the first, so
/// a permit for one key of a secret would also be given for another.
pub(super) fn split(questions: &[Question], has_batches: bool) -> Vec<Vec<&Question>> {
    let size = if has_batches { BATCH_QUESTIONS_MAX } else { 1 };
    let (mut batches, mut open) = (Vec::<Vec<&Question>>::new(), HashMap::<QuestionKey, Vec<usize>>::new());
    for question in questions {
        let conflicts =
            |other: &&Question| other.resource_id() == question.resource_id() && other.resource != question.resource;
        let candidates = open.entry(question.batch_key).or_default();
        candidates.retain(|at| batches[*at].len() < size);
        match candidates.iter().copied().find(|at| !batches[*at].iter().any(conflicts)) {
            Some(at) => batches[at].push(question),
            None => {
                candidates.push(batches.len());
                batches.push(vec![question]);
            }
        }
    }
    batches
}

/// The body of an evaluation, or of several.
pub(super) fn body(batch: &[&Question]) -> Value {
    let item =
        |it: &Question| json!({ "action": { "name": it.action.name(), "properties": {} }, "resource": it.resource });
    let mut body = match batch {
        [only] => item(only),
        all => json!({
            "options": { "evaluations_semantic": "execute_all" },
            "evaluations": all.iter().copied().map(item).collect::<Vec<_>>(),
        }),
    };
    if let Some(first) = batch.first() {
        body["subject"] = first.subject.clone();
        body["context"] = first.context.clone();
    }
    body
}

/// The fixed request by which a decision point is probed. Either decision shows that it works.
pub(super) fn probe() -> Value {
    json!({
        "subject": { "type": "workload", "id": "keyward:probe" },
        "action": { "name": "read_metadata", "properties": {} },
        "resource": { "type": "secret", "id": "keyward+kv2://keyward-internal/probe" },
    })
}
