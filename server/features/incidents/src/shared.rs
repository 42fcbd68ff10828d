//! Shared items: the principal made them, but a service or another person may hold them.
//!
//! A credential is kept if the block spares it. A certificate is kept by neither revoking nor blocking it.

use std::collections::HashSet;

use keyward_api::incidents::{Item, ItemState, Kind};
use keyward_core::error::Refusal;
use keyward_core::identity::origins;
use keyward_core::pipeline::author::settings::SettingKind;
use keyward_core::pipeline::certificates::{Certificate, KeyHolder};
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, Timestamp};
use serde::{Deserialize, Serialize};

use crate::certificates;
use crate::inventory::{self, End, Holding};
use crate::record::Record;

/// The most credentials that an incident keeps or lists one by one, and the most choices that it stores.
pub(crate) const SHARED_MAX: usize = 1000;
pub(crate) const SETTING_NEEDS_SUCCESSOR: &str =
    "a schedule or egress rule acts in a person's name, so it needs a `successor`";

pub(crate) struct SharedItem {
    pub(crate) id: Id,
    pub(crate) created: Option<Timestamp>,
    form: Form,
}

enum Form {
    /// `name` tells it from the others of its role or display name.
    Credential {
        name: String,
        origins: Vec<Id>,
    },
    Certificate(KeyHolder),
    /// A schedule, or the egress rules of a folder.
    Setting,
}

/// The operator's decision about a shared item.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Choice {
    End,
    Keep,
    /// Has the successor's name.
    HandOver(String),
}

impl SharedItem {
    /// `id` is among the origins of everything that stems from the credential.
    pub(crate) fn credential(id: Id, name: String, origins: &[Id], created: Timestamp) -> Self {
        Self { id, created: Some(created), form: Form::Credential { name, origins: origins.to_vec() } }
    }

    pub(crate) fn certificate(certificate: &Certificate) -> Self {
        let created = certificate.requester.as_ref().and_then(|it| it.at).or(Some(certificate.not_before));
        Self { id: origins::of_accessor(&certificate.serial), created, form: Form::Certificate(certificate.key_holder) }
    }

    pub(crate) fn setting(kind: SettingKind, path: &str) -> Self {
        // A folder may have both kinds, and no path begins with a slash.
        let prefix = if kind == SettingKind::Schedule { "" } else { "/egress/" };
        Self { id: origins::of_accessor(&format!("{prefix}{path}")), created: None, form: Form::Setting }
    }

    pub(crate) const fn is_credential(&self) -> bool {
        matches!(self.form, Form::Credential { .. })
    }

    fn stems_from(&self, others: &HashSet<Id>) -> bool {
        let Form::Credential { origins, .. } = &self.form else { return false };
        origins.iter().any(|id| *id != self.id && others.contains(id))
    }

    pub(crate) fn is_wanted(&self, record: &Record, item_id: &str) -> bool {
        if let Some(choice) = record.progress.choices.get(item_id) {
            return *choice != Choice::End;
        }
        let has_successor = record.progress.successor.is_some();
        let is_earlier = self.created.zip(record.since).is_some_and(|(created, since)| created < since);
        // A departure is no leak, so no service loses its login before somebody has decided that.
        let is_departure = record.summary.kind == Kind::Offboarding;
        match self.form {
            Form::Certificate(KeyHolder::ThisServer) => true,
            Form::Certificate(KeyHolder::Requester) => false,
            Form::Certificate(KeyHolder::Service) | Form::Credential { .. } => is_departure || is_earlier,
            Form::Setting => has_successor,
        }
    }
}

/// The id in the API. It is keyed, so that nobody can test guesses at a hidden name.
pub(crate) fn item_id(worker: &Worker, id: Id) -> Result<String, Refusal> {
    let hash = worker.app.barrier.keyring()?.accessor_hash(&[b"\0item".as_slice(), &id.0].concat());
    Ok(format!("it_{:016x}", u64::from_be_bytes(hash.first_chunk().copied().unwrap_or_default())))
}

/// The id of a row about `subject`, keyed in the same way.
pub(crate) fn row_id(worker: &Worker, prefix: &str, subject: &str) -> Result<String, Refusal> {
    Ok(item_id(worker, origins::of_accessor(subject))?.replacen("it", prefix, 1))
}

/// Earlier releases stored some gaps as items, which no step can end.
pub(crate) fn is_untraced(item: &Item) -> bool {
    item.kind.starts_with("untraced ") || item.kind == "root token"
}

/// Finds the credentials that a new block spares. It comes before the block, or their services would stop meanwhile.
pub(crate) async fn spare(worker: &Worker, record: &mut Record) -> Result<(), Refusal> {
    let mut unused = spare_credentials(worker, record).await?;
    if Box::pin(certificates::block_logins(worker, record)).await? {
        // Those logins may have made further shared items.
        unused = spare_credentials(worker, record).await?;
    }
    unused.map_or_else(|| check_limit(record), |id| Err(unknown(&id)))
}

/// Returns a choice that names no item.
async fn spare_credentials(worker: &Worker, record: &mut Record) -> Result<Option<String>, Refusal> {
    record.principal.block.spared.clear();
    let has_choices = !record.progress.choices.is_empty();
    let has_successor = record.progress.successor.is_some();
    if !has_choices && record.summary.kind != Kind::Offboarding && record.since.is_none() {
        return Ok(None);
    }

    let scope = if has_choices { inventory::Scope::All } else { inventory::Scope::Credentials };
    let holdings = Box::pin(inventory::take(worker, record, scope)).await?.holdings;
    let all = ids(&holdings);
    let mut unused = record.progress.choices.clone();

    let mut spared = Vec::new();
    for shared in holdings.iter().filter_map(|it| it.shared.as_ref()).filter(|it| !it.stems_from(&all)) {
        let id = item_id(worker, shared.id)?;
        unused.remove(&id);
        match shared.form {
            _ if !shared.is_wanted(record, &id) => {}
            Form::Credential { .. } if record.progress.choices.contains_key(&id) => spared.insert(0, shared.id),
            Form::Credential { .. } => spared.push(shared.id),
            Form::Setting if !has_successor => return Err(Refusal::malformed(SETTING_NEEDS_SUCCESSOR)),
            Form::Setting | Form::Certificate(_) => {}
        }
    }

    if spared.len() > SHARED_MAX && !has_successor {
        // A refusal would leave a thief unblocked.
        spared.truncate(SHARED_MAX);
        record.summary.block_only = true;
    }

    record.principal.block.spared = spared;
    Ok(unused.into_keys().next())
}

/// Applies the choices to an inventory, and gives each shared item a name of its own.
pub(crate) fn apply(worker: &Worker, record: &mut Record, holdings: &mut Vec<Holding>) -> Result<(), Refusal> {
    let spared = &record.principal.block.spared;
    let is_spared = |holding: &Holding| holding.shared.as_ref().is_some_and(|it| spared.contains(&it.id));

    // A credential stands for everything that stems from it.
    holdings.retain(|holding| !matches!(holding.end, End::Spared) || is_spared(holding));
    let all = ids(holdings);

    let mut listed: HashSet<String> =
        record.lists.items.iter().filter(|item| !is_untraced(item)).filter_map(|item| item.id.clone()).collect();
    for holding in holdings {
        let Some(shared) = &holding.shared else { continue };
        let id = item_id(worker, shared.id)?;
        match &shared.form {
            Form::Credential { name, origins } => {
                let is_kept = is_spared(holding);
                if !is_kept && !listed.contains(&id) && (listed.len() >= SHARED_MAX || shared.stems_from(&all)) {
                    continue;
                }
                if is_kept && worker.blocks(origins, shared.created.unwrap_or_default())? {
                    holding.detail = Some("another incident blocks it".into());
                }
                holding.name.clone_from(name);
            }
            Form::Certificate(_) if shared.is_wanted(record, &id) => holding.end = End::Spared,
            Form::Setting if !shared.is_wanted(record, &id) => holding.end = End::Block,
            Form::Certificate(_) | Form::Setting => {}
        }

        listed.insert(id.clone());
        holding.id = Some(id);
    }

    // A kept certificate ends once the inventory lacks it. A spared credential does not, since its tokens outlast it.
    let spared = spared.iter().map(|id| item_id(worker, *id)).collect::<Result<HashSet<_>, _>>()?;
    let is_kept = |item: &Item| item.state == ItemState::HandedOver && inventory::setting_kind(item).is_none();
    for item in record.lists.items.iter_mut().filter(|item| is_kept(item)) {
        item.detail = None;
        if !is_untraced(item) && item.id.as_ref().is_some_and(|id| !spared.contains(id)) {
            item.state = ItemState::Pending;
        }
    }

    Ok(())
}

pub(crate) fn check_limit(record: &Record) -> Result<(), Refusal> {
    if record.principal.block.spared.len().max(record.progress.choices.len()) <= SHARED_MAX {
        return Ok(());
    }
    Err(Refusal::malformed(format!(
        "nothing was changed, because an incident can keep or name at most {SHARED_MAX} items: \
         to block all without loss, give `block_only` and no `successor`"
    )))
}

pub(crate) fn unknown(id: &str) -> Refusal {
    Refusal::malformed(format!("nothing was changed, because `{id}` is no item to which this step applies"))
}

fn ids(holdings: &[Holding]) -> HashSet<Id> {
    holdings.iter().filter_map(|holding| Some(holding.shared.as_ref()?.id)).collect()
}
