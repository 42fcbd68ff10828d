//! The format of the data (`core::formats`) in the hands of operators: what is in use, what each member knows, and the switch.

use keyward_core::error::Refusal;
use keyward_core::formats;
use keyward_core::pipeline::context::Context;
use keyward_core::runtime::worker::Worker;
use keyward_node::build;
use keyward_peers::rows;
use keyward_wire::answer::Answer;
use serde_json::{Value, json};

/// The format that is in use, and the newest one that every member knows.
///
/// # Errors
/// Sealed, or a row cannot be read.
pub(super) fn told(worker: &Worker) -> Result<Value, Refusal> {
    let rows = rows::nodes(worker.reader())?;
    let others = rows.iter().filter(|(number, _)| *number != worker.app.cluster.number());
    let known = others.map(|(_, row)| row.knows()).fold(build::FORMAT, u32::min);
    Ok(json!({ "in_use": worker.tables()?.format, "known_by_all": known }))
}

/// Puts the newest format in use that this node knows, before a feature needs it.
///
/// # Errors
/// [`formats::demand`].
pub(super) async fn upgrade(context: &Context<'_>) -> Result<Answer, Refusal> {
    context.write_answer(|draft| formats::demand(draft, build::FORMAT), |()| Ok(Answer::no_content())).await
}
