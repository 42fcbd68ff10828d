//! The steps that end, keep or hand over the items of an open incident.
//!
//! These steps are about shared items: the principal made them, but a service or another person may depend on them. A
//! person's choice is stored under the item's id. Keeping a credential adds it to `spared`, the exceptions of the
//! block. If that makes it work again, the write passes the approval gate.

use keyward_api::incidents::{Incident, Item, ItemState};
use keyward_api::routes::incidents as routes;
use keyward_approvals::changes::Change;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_model::Id;

use crate::inventory::{self, Scope, setting_kind};
use crate::shared::{self, Choice};
use crate::successor::Successor;
use crate::update::{BlockWrite, Update};
use crate::{contain, input, open};

/// Ends the things that an incident has only blocked so far.
pub(crate) async fn contain(context: &Context<'_>, id: &str) -> Result<Incident, Refusal> {
    let request = context.input(&routes::CONTAIN_INCIDENT)?;
    let mut update = Update::of(context, id, request.reason.as_deref()).await?.if_open()?.if_blocking()?;
    update.record.summary.block_only = false;
    let step = update.describe("began to end the items");
    Box::pin(open::begin(context, &update.run, &mut update.record, &step, &[])).await?;
    update.show().await
}

pub(crate) async fn end(context: &Context<'_>, id: &str) -> Result<Incident, Refusal> {
    let request = context.input(&routes::END_INCIDENT_ITEMS)?;
    let mut update = Update::of(context, id, request.reason.as_deref()).await?.if_open()?;
    if update.record.has_principal() {
        update = update.if_blocking()?;
    }
    update.record.require_block_right(context)?;

    let (items, credentials) = choose(context, &mut update, &request.items, &Choice::End).await?;
    if let Some(Item { kind, .. }) = items.iter().find(|item| setting_kind(item).is_some()) {
        return Err(Refusal::malformed(format!("an incident stops this only by its block: remove the {kind} itself")));
    }

    let step = update.describe(&format!("ended shared items ({})", items.len()));
    Box::pin(open::begin(context, &update.run, &mut update.record, &step, &credentials)).await?;
    update.show().await
}

pub(crate) async fn keep(context: &Context<'_>, id: &str) -> Result<Incident, Refusal> {
    let request = context.input(&routes::KEEP_INCIDENT_ITEMS)?;
    let mut update =
        Update::of(context, id, request.reason.as_deref()).await?.if_open()?.if_blocking()?.if_independent()?;
    let successor = Successor::of(context, request.successor.as_deref(), &update.record.principal).await?;
    let choice = successor.as_ref().map_or(Choice::Keep, |it| Choice::HandOver(it.name.clone()));
    let (items, credentials) = choose(context, &mut update, &request.items, &choice).await?;
    let settings: Vec<&Item> = items.iter().filter(|item| setting_kind(item).is_some()).collect();
    if !settings.is_empty() && successor.is_none() {
        return Err(Refusal::malformed(shared::SETTING_NEEDS_SUCCESSOR));
    }

    let block = &mut update.record.principal.block;
    let mut unblocked: Vec<Id> = credentials.iter().copied().filter(|id| !block.spared.contains(id)).collect();
    block.spared.extend(&unblocked);

    for certificate in &update.record.principal.certificates {
        let item_id = Some(shared::item_id(context.worker, *certificate)?);
        if items.iter().any(|item| item.id == item_id) {
            unblocked.extend(block.ids.extract_if(.., |blocked| *blocked == *certificate));
        }
    }

    let mut step = format!("kept shared items ({})", items.len());
    if let Some(successor) = &successor {
        block.holders.retain(|(credential, _)| !credentials.contains(credential));
        block.holders.extend(credentials.iter().map(|credential| (*credential, successor.entity)));
        update.record.progress.holders.extend(items.iter().filter_map(|it| Some((it.id.clone()?, successor.entity))));
        step = format!("{step} for {}", successor.name);
    }

    shared::check_limit(&update.record)?;
    let lines = items.iter().map(|item| format!("{} {}\n", item.kind, item.id.as_deref().unwrap_or_default()));
    let summary = format!("lift the block of {id} for items that {:?} made", update.record.summary.target);
    let change = Change::new("incident", summary).with_texts("", lines.collect::<String>());
    let write = if unblocked.is_empty() { BlockWrite::Plain } else { BlockWrite::Widening(&change) };
    update.commit(&step, &[], write).await?;

    if let Some(successor) = &successor {
        for setting in settings {
            Box::pin(hand_over(&mut update, setting, successor)).await?;
        }
    }

    update.refresh().await?;
    update.run.save(&update.record).await?;
    update.show().await
}

async fn hand_over(update: &mut Update<'_>, setting: &Item, successor: &Successor) -> Result<(), Refusal> {
    let tables = update.run.worker.tables()?;
    let (kind, (mount, path)) =
        setting_kind(setting).zip(tables.mounts.resolve(&setting.name)).ok_or(Refusal::Absent)?;
    let request = contain::hand_over(&update.run, &update.record, (kind, mount, path), Some(&successor.author)).await?;
    for item in update.record.lists.items.iter_mut().filter(|item| item.id == setting.id) {
        item.state = ItemState::HandedOver;
        item.detail = None;
        item.request_id = Some(request.to_uuid());
    }
    update.run.save_lists(&update.record).await
}

/// Notes the choice for the items of the request. Returns them, and the origins of those that are credentials.
async fn choose(
    context: &Context<'_>,
    update: &mut Update<'_>,
    ids: &[String],
    choice: &Choice,
) -> Result<(Vec<Item>, Vec<Id>), Refusal> {
    let ids = input::ids(ids, "items")?;
    if ids.is_empty() {
        return Err(Refusal::malformed("give the ids of shared items as `items`"));
    }

    let record = &mut *update.record;
    contain::survey(&update.run, record).await?;
    let mut items = Vec::new();
    for id in &ids {
        let earlier = record.progress.choices.insert(id.clone(), choice.clone());
        let applies = |item: &&Item| match choice {
            Choice::End => !shared::is_untraced(item),
            _ if setting_kind(item).is_some() => item.state != ItemState::HandedOver,
            _ => item.state != ItemState::Ended && earlier != Some(Choice::End),
        };

        let item = record.lists.items.iter().filter(|item| item.id.as_ref() == Some(id)).find(applies);
        items.push(item.ok_or_else(|| shared::unknown(id))?.clone());
    }

    shared::check_limit(record)?;
    let holdings = Box::pin(inventory::take(context.worker, record, Scope::Credentials)).await?.holdings;
    let live = holdings.iter().filter_map(|it| it.shared.as_ref()).filter(|it| it.is_credential()).map(|it| it.id);

    let mut credentials = Vec::new();
    for id in live.chain(record.principal.block.spared.iter().copied()) {
        if ids.contains(&shared::item_id(context.worker, id)?) && !credentials.contains(&id) {
            credentials.push(id);
        }
    }

    Ok((items, credentials))
}
