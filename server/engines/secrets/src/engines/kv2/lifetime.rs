//! The harm of a new `delete_version_after` for a whole mount.

use keyward_api::outcome::{Finding, HarmKind};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_usage::{DEPENDENCE_DAYS, Subjects};

use crate::store::comparison::{DELETES_CURRENT, shortens};

/// Refuses a shorter lifetime of versions if programs use the mount, unless the request accepts that.
pub(super) async fn check(context: &Context<'_>, seconds: Option<i64>) -> Result<(), Refusal> {
    let mount = context.mount()?;
    let accepted = context.request.accepted();
    let before = mount.kv.unwrap_or_default().delete_version_after;
    if accepted.covers(HarmKind::InUse) || !seconds.is_some_and(|seconds| shortens(seconds, before)) {
        return Ok(());
    }

    let secrets = keyward_usage::recent_reads(context.worker, Some((mount.id, String::new())), Subjects::All).await?;
    let unanswered = secrets.coverage.unanswered();
    let mut text =
        unanswered.map(|why| format!("programs may use this mount, which could not be checked because {why}"));
    for read in secrets.rows.iter().flat_map(|secret| &secret.readers) {
        if keyward_usage::is_other_program(context.worker, context.session()?, &read.subject)? {
            text = Some(format!("programs have used this mount within {DEPENDENCE_DAYS} days"));
            break;
        }
    }

    let finding = text.map(|text| Finding::new(HarmKind::InUse, text).remedy(DELETES_CURRENT));
    Refusal::unless_accepted(&accepted, Vec::from_iter(finding))
}
