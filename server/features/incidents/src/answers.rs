//! The steps in which a person answers for rows: `confirm` and `close`.

use std::collections::BTreeSet;

use keyward_api::incidents::{Action, Fate, Incident, Row, RowKind, RowState};
use keyward_api::outcome::{Accepted, HarmKind};
use keyward_api::routes::incidents as routes;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;

use crate::checklist::Checklist;
use crate::record::{Answer, CLOSED, Closure, time};
use crate::update::{BlockWrite, Update};
use crate::{copies, credentials, input, retire, review, view};

/// An issuer may take days, so this also counts after the close.
pub(crate) async fn confirm(context: &Context<'_>, id: &str) -> Result<Incident, Refusal> {
    let request = context.input(&routes::CONFIRM_INCIDENT_ROWS)?;
    let mut update = Update::of(context, id, request.reason.as_deref()).await?.if_independent()?;
    let mut accepted = input::paths(request.secrets, "secrets")?;
    accepted.extend(input::ids(&request.items, "items")?);
    let revoked = input::paths(request.revoked, "revoked")?;
    let is_complete = if accepted.is_empty() { !revoked.is_empty() } else { update.reason.is_some() };
    if !is_complete {
        return Err(Refusal::malformed("a confirmation needs `secrets` or `items`, and a `reason`; or else `revoked`"));
    }

    update.refresh().await?;
    Box::pin(answer(context, &mut update, &revoked, &accepted)).await?;
    if update.record.is_open() {
        retire::advance(&update.run, &mut update.record).await?;
        update.run.save_lists(&update.record).await?;
    }
    update.show().await
}

pub(crate) async fn close(context: &Context<'_>, id: &str) -> Result<Incident, Refusal> {
    let request = context.input(&routes::CLOSE_INCIDENT)?;
    let mut update = Update::of(context, id, request.reason.as_deref()).await?.if_independent()?;
    let accepted = if update.reason.is_some() { request.force } else { Accepted::NONE };
    update.refresh().await?;

    // These count even if the close is refused.
    let revoked = input::paths(request.revoked, "revoked")?;
    if !revoked.is_empty() {
        Box::pin(answer(context, &mut update, &revoked, &[])).await?;
    }
    if !update.record.is_open() {
        return update.show().await;
    }

    let is_forced = accepted.covers(HarmKind::Exposes);
    let mut shown = advance(&mut update, is_forced).await?;
    if let Some(harm) = shown.harm_of_closing().filter(|_| !is_forced) {
        Refusal::unless_accepted(&accepted, vec![harm.remedy(safe_closing(id, !revoked.is_empty()))])?;
        shown = advance(&mut update, true).await?;
    }
    let count = shown.open_count();

    // A closed incident searches only its own secrets, and would lose this row with its answer.
    if update.record.lists.findings.doubts.contains(copies::UNREADABLE) {
        update.record.progress.item_gaps.push(copies::UNREADABLE.into());
    }

    update.record.summary.closed_at = Some(time(update.run.now()));
    update.record.progress.closure = Some(if count == 0 { Closure::Complete } else { Closure::Forced });
    let notification = update.record.notification("closed", "An incident was closed").field("accepted", count);
    let step = if count == 0 { CLOSED.to_owned() } else { format!("{CLOSED}, and accepted its open rows ({count})") };
    update.commit(&step, &[notification], BlockWrite::None).await?;

    let mut closed = update.show().await?;
    if count > 0 && accepted.is_all() {
        closed.warnings.push(format!("the closing was forced, and has accepted the open rows ({count})"));
    }
    Ok(closed)
}

/// Takes the steps that are due. If it `is_last`, none waits for a later comparison.
async fn advance(update: &mut Update<'_>, is_last: bool) -> Result<Incident, Refusal> {
    update.record.lists.findings.is_last = is_last;
    retire::advance(&update.run, &mut update.record).await?;
    update.run.save_lists(&update.record).await?;
    update.show().await
}

fn safe_closing(id: &str, has_ticked: bool) -> String {
    let ticked = if has_ticked { "; the rows that you named are ticked all the same" } else { "" };
    format!(
        "see `keyward incident status {id}`, name each row that no longer works with `-revoked=ROW`, or accept the rest \
         with `-force -reason=TEXT`{ticked}"
    )
}

/// Ticks the rows with these ids or places.
async fn answer(
    context: &Context<'_>,
    update: &mut Update<'_>,
    revoked: &[String],
    accepted: &[String],
) -> Result<(), Refusal> {
    let items = view::items(&update.run, &update.record).await?;
    let rows = Box::pin(Checklist::of(&update.run, &update.record, &items)).await?.rows;
    let revoked = select(&rows, revoked, Action::Revoke)?;
    let accepted = select(&rows, accepted, Action::Accept)?;

    let answered = || rows.iter().filter(|row| revoked.contains(row.id.as_str()) || accepted.contains(row.id.as_str()));
    if answered().any(|row| matches!(row.kind, RowKind::Login | RowKind::Change)) {
        update.record.require_block_right(context)?;
    }
    for change in update.record.lists.changes.iter().filter(|it| accepted.contains(review::shown_id(it).as_str())) {
        Box::pin(review::check_deleted(&update.run, &update.record, change)).await?;
    }

    credentials::revoke(&update.run, &mut update.record, &revoked).await?;
    for row in answered() {
        let is_revoked = revoked.contains(row.id.as_str());
        if !row.is_open() && (!is_revoked || row.state != RowState::Accepted) {
            continue;
        }

        let answer = Answer {
            id: row.id.clone(),
            state: if is_revoked { RowState::Revoked } else { RowState::Accepted },
            by: Some(update.run.caller_name()),
            at: Some(time(update.run.now())),
            reason: update.reason.clone().unwrap_or_default(),
            was_served: row.fate == Some(Fate::Served),
        };
        let lists = &mut update.record.lists;
        lists.answers.push(answer);
        lists.confirmed.extend((row.kind != RowKind::Credential).then(|| row.id.clone()));
    }
    if update.record.is_open() {
        credentials::follow(&update.run, &mut update.record)?;
    }

    // It names no variable, because the timeline is also for those who may not know them.
    let steps = [("stated that rows are revoked", revoked.len()), ("accepted rows", accepted.len())];
    let steps: Vec<_> = steps.iter().filter(|it| it.1 > 0).map(|(text, count)| format!("{text} ({count})")).collect();
    update.commit(&steps.join(", and "), &[], BlockWrite::None).await?;
    update.run.save_lists(&update.record).await
}

/// The ids of the rows that `names` mean. A row that is ticked already is no error, so a request can be repeated.
fn select<'a>(rows: &'a [Row], names: &[String], action: Action) -> Result<BTreeSet<&'a str>, Refusal> {
    let mut ids = BTreeSet::new();
    for name in names {
        let is_meant = |row: &&Row| {
            let is_title = row.kind == RowKind::Credential && row.title == *name;
            row.id == *name || is_title || row.places.iter().any(|it| it.path == *name || it.to_string() == *name)
        };
        let mut meant: Vec<_> =
            rows.iter().filter(is_meant).filter(|row| !row.is_open() || row.offers(action)).collect();

        // A variable can be a place of other rows too, such as that of a file with its password.
        if meant.iter().any(|row| row.title == *name) {
            meant.retain(|row| row.title == *name);
        }
        // Whoever names a variable that had several values does not mean the one that it still serves.
        if action == Action::Revoke && meant.iter().any(|row| row.fate != Some(Fate::Served)) {
            meant.retain(|row| row.fate != Some(Fate::Served));
        }
        if meant.is_empty() {
            return Err(Refusal::malformed(format!(
                "nothing was changed, because `{name}` is no row to which this step applies"
            )));
        }
        ids.extend(meant.into_iter().map(|row| row.id.as_str()));
    }
    Ok(ids)
}
