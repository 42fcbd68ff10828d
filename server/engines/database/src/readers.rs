//! The programs that depend on a role, as the read counts show them.

use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_usage::{DEPENDENCE_DAYS, Subjects};

/// The evidence that a program other than the caller gets its credentials from the role, if there is any.
pub(crate) async fn evidence(context: &Context<'_>, role: &str) -> Result<Option<String>, Refusal> {
    let within = Some((context.mount()?.id, role.to_owned()));
    let counts = keyward_usage::recent_reads(context.worker, within, Subjects::All).await?;
    let own = counts.rows.iter().filter(|it| it.name.as_ref().is_some_and(|name| name.path() == role));
    for read in own.flat_map(|it| &it.readers) {
        if keyward_usage::is_other_program(context.worker, context.authorizer()?.session(), &read.subject)? {
            return Ok(Some(format!(
                "a program has got its credentials within {DEPENDENCE_DAYS} days, which `keyward report reads` names"
            )));
        }
    }
    let unanswered = counts.coverage.unanswered();
    Ok(unanswered.map(|why| format!("programs may get its credentials, which could not be checked because {why}")))
}
