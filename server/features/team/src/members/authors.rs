//! The rotation schedules and egress rules that stop when their authors lose access. A revocation names them afterwards,
//! since it must not wait.

use std::collections::{BTreeMap, BTreeSet};

use keyward_api::team::Level;
use keyward_core::authorization::secret::ReadMetadata;
use keyward_core::error::Refusal;
use keyward_core::pipeline::author::Author;
use keyward_core::pipeline::author::settings::{self, Setting, SettingKind};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::names;
use keyward_core::runtime::worker::Worker;
use keyward_model::Id;
use keyward_model::secret_uri::covers;
use tokio::task::coop::consume_budget;

use super::roles::Role;
use crate::access::removal::entries_reaching;

/// The levels with which a schedule rotates.
pub(crate) const ROTATING: &[Level] = &[Level::Rotate, Level::Write];

/// The settings that entries and the administrators' role keep running; `None` if they could not be read.
pub(crate) struct RunningSettings(Option<Vec<Setting<Id>>>);

/// The rights of an author on which settings depend.
struct AuthorRights {
    rotating_paths: Vec<String>,
    is_admin: bool,
}

impl RunningSettings {
    /// Call it before the revocation.
    pub(crate) async fn load(worker: &Worker) -> Self {
        Self(Box::pin(running(worker)).await.ok())
    }

    /// A note for each of them that has stopped since.
    pub(crate) async fn stopped(self, context: &Context<'_>) -> Vec<String> {
        let notes = match self.0 {
            Some(before) => Box::pin(describe_stopped(context, before)).await.ok(),
            None => None,
        };
        notes.unwrap_or_else(|| vec!["rotation schedules or egress rules may stop: they could not be checked".into()])
    }
}

impl AuthorRights {
    async fn of(worker: &Worker, id: Id) -> Result<Self, Refusal> {
        let entries = entries_reaching(worker, id).await?;
        let rotating = entries.into_iter().filter(|entry| ROTATING.contains(&entry.level));
        let identity = worker.identity_of(id)?;
        Ok(Self {
            rotating_paths: rotating.map(|entry| entry.path).collect(),
            is_admin: identity.policies.iter().any(|policy| policy == Role::Admin.policy()),
        })
    }

    fn keep_running(&self, setting: &Setting<Id>) -> bool {
        let name = setting.name();
        match setting.kind {
            SettingKind::Schedule => self.rotating_paths.iter().any(|path| covers(path, &name)),
            SettingKind::EgressRules => self.is_admin,
        }
    }
}

async fn running(worker: &Worker) -> Result<Vec<Setting<Id>>, Refusal> {
    // The settings of an author who is gone have stopped already.
    let owner_of = |author: &Author| -> Result<Option<Id>, Refusal> {
        let Some(id) = author.entities().next() else { return Ok(None) };
        if author.caller(worker)?.departure().is_some() {
            return Ok(None);
        }
        Ok(names::of_id(worker, id)?.and_then(|party| party.id))
    };

    let all = settings::find(worker, &owner_of).await?;
    select(worker, all, true).await
}

/// The settings that their authors' present rights keep running, or else the others.
async fn select(worker: &Worker, mut all: Vec<Setting<Id>>, is_running: bool) -> Result<Vec<Setting<Id>>, Refusal> {
    let authors: BTreeSet<Id> = all.iter().map(|setting| setting.owner).collect();
    let mut rights = BTreeMap::new();
    for id in authors {
        consume_budget().await;
        rights.insert(id, AuthorRights::of(worker, id).await?);
    }

    all.retain(|setting| rights.get(&setting.owner).is_some_and(|own| own.keep_running(setting)) == is_running);
    Ok(all)
}

async fn describe_stopped(context: &Context<'_>, before: Vec<Setting<Id>>) -> Result<Vec<String>, Refusal> {
    let worker = context.worker;
    let mut notes = BTreeSet::new();
    for setting in select(worker, before, false).await? {
        consume_budget().await;
        let author = names::of_id(worker, setting.owner)?.ok_or(Refusal::Absent)?.name;
        let is_visible = context.authorizer()?.permits_locally(&setting.mount, &setting.path, &ReadMetadata)?;
        let place = if is_visible { setting.name() } else { "a path that you may not see".to_owned() };
        notes.insert(match setting.kind {
            SettingKind::Schedule => format!(
                "the rotation schedule that `{author}` set for {place} stops, until somebody who may rotate there sets \
                 it again"
            ),
            SettingKind::EgressRules => format!(
                "the egress rules that `{author}` set for {place} stop, and calls that need them fail until an \
                 administrator sets them again"
            ),
        });
    }
    Ok(notes.into_iter().collect())
}
