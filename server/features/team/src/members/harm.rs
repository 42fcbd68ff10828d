//! The harm of removing or disabling members: what would stop with them.

use std::collections::{BTreeMap, HashMap};

use keyward_api::outcome::{Finding, HarmKind};
use keyward_core::authorization::secret::ReadMetadata;
use keyward_core::error::Refusal;
use keyward_core::pipeline::author::Author;
use keyward_core::pipeline::author::settings::{self, Setting, SettingKind};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::names::{Kind, Party};
use keyward_core::runtime::worker::Worker;
use keyward_model::text::quoted;
use keyward_model::{Id, Timestamp};
use keyward_usage::{DEPENDENCE_DAYS, Subjects};
use tokio::task::coop::consume_budget;

use super::rights::find_entity;

/// The secrets that machines have read within [`DEPENDENCE_DAYS`].
#[derive(Default)]
pub(crate) struct RecentReads<'a> {
    /// Each machine that has read something, with the paths. The caller may not be allowed to know them.
    pub(crate) by_machine: Vec<(&'a Party, Vec<String>)>,
    /// The finding that a node could not be asked.
    pub(crate) gap: Option<Finding>,
}

/// The programs, rotation schedules and egress rules that would stop without these members.
pub(crate) async fn of_leaving(context: &Context<'_>, parties: &[Party]) -> Result<Vec<Finding>, Refusal> {
    let RecentReads { by_machine, gap } = recent_reads(context, parties).await?;
    let in_use = |name: &str| {
        let text = format!("`{name}` has read secrets within {DEPENDENCE_DAYS} days, and could not log in again");
        let remedy = format!("once it is retired, run `keyward machine remove {}`", quoted(name));
        Finding::new(HarmKind::InUse, text).remedy(remedy)
    };

    let mut findings: Vec<_> = by_machine.iter().map(|(party, _)| in_use(&party.name)).chain(gap).collect();
    findings.extend(of_settings(context, parties).await?);
    Ok(findings)
}

/// The rotation schedules and the egress rules of folders that apply in the names of these members.
pub(crate) async fn of_settings(context: &Context<'_>, parties: &[Party]) -> Result<Vec<Finding>, Refusal> {
    of_some_settings(context, parties, &|_, _, _| true).await
}

/// Those of them that would stop. `stops` gets the author, the kind, and the path with its mount.
pub(crate) async fn of_some_settings(
    context: &Context<'_>,
    parties: &[Party],
    stops: &dyn Fn(&Party, SettingKind, &str) -> bool,
) -> Result<Vec<Finding>, Refusal> {
    let worker = context.worker;
    let mut places = HashMap::new();
    for (at, party) in parties.iter().enumerate() {
        consume_budget().await;
        let Some(id) = party.id else { continue };
        places.extend(find_entity(worker, id)?.merged.into_iter().chain([id]).map(|own| (own, at)));
    }
    if places.is_empty() {
        return Ok(Vec::new());
    }

    // The settings of an author who is gone have stopped already.
    let owner_of = |author: &Author| -> Result<Option<usize>, Refusal> {
        let Some(at) = author.entities().find_map(|id| places.get(&id).copied()) else { return Ok(None) };
        Ok(author.caller(worker)?.departure().is_none().then_some(at))
    };

    let mut findings = Vec::new();
    let mut unnamed = BTreeMap::<_, usize>::new();
    for setting in settings::find(worker, &owner_of).await? {
        let Setting { kind, mount, path, owner } = &setting;
        if !stops(&parties[*owner], *kind, &format!("{}{path}", mount.path)) {
            continue;
        }
        if context.authorizer()?.permits_locally(mount, path, &ReadMetadata)? {
            let name = setting.name();
            findings.push(stopped(*kind, &parties[*owner], &name).secret(name));
        } else {
            *unnamed.entry((*owner, *kind)).or_default() += 1;
        }
    }
    for ((owner, kind), count) in unnamed {
        findings.push(stopped(kind, &parties[owner], &format!("paths that you may not see ({count})")));
    }
    Ok(findings)
}

/// The finding that too few approvers would remain without these entities.
pub(crate) async fn of_approvers(worker: &Worker, leaving: &[Id]) -> Result<Option<Finding>, Refusal> {
    let shortage = keyward_auth::members::shortage_without(worker, leaving).await?;
    Ok(shortage.map(|text| Finding::new(HarmKind::LocksOut, text)))
}

/// The reads of those among `parties` that are machines and can still log in.
pub(crate) async fn recent_reads<'a>(context: &Context<'_>, parties: &'a [Party]) -> Result<RecentReads<'a>, Refusal> {
    let worker = context.worker;
    let mut places = HashMap::new();
    for (at, party) in parties.iter().enumerate() {
        consume_budget().await;
        if party.kind == Kind::Machine && !party.disabled && !worker.blocks(party.id.as_slice(), Timestamp::MAX)? {
            places.extend(party.logins.iter().map(|login| (login.name(), at)));
        }
    }
    if places.is_empty() {
        return Ok(RecentReads::default());
    }

    let counted = keyward_usage::recent_reads(worker, None, Subjects::All).await?;
    let mut paths = BTreeMap::<usize, Vec<String>>::new();
    for secret in &counted.rows {
        for at in secret.readers.iter().filter_map(|read| places.get(&*read.subject)) {
            let path = secret.name.as_ref().map(|name| [name.mount_path(), name.path()].concat());
            paths.entry(*at).or_default().extend(path);
        }
        consume_budget().await;
    }

    let gap = counted.coverage.unanswered().map(|cause| {
        Finding::new(HarmKind::InUse, format!("the reads of machines could not be checked, because {cause}"))
            .remedy("try again when it is back")
    });
    Ok(RecentReads { by_machine: paths.into_iter().map(|(at, read)| (&parties[at], read)).collect(), gap })
}

fn stopped(kind: SettingKind, author: &Party, place: &str) -> Finding {
    let name = &author.name;
    let text = match kind {
        SettingKind::Schedule => format!("the rotation schedule that `{name}` set for {place} would stop"),
        SettingKind::EgressRules => {
            format!("the egress rules that `{name}` set for {place} would stop, and calls that need them would fail")
        }
    };
    let remedy =
        format!("`keyward offboard {} -successor=NAME` ends the access at once, and hands this over", quoted(name));
    Finding::new(HarmKind::InUse, text).remedy(remedy)
}
