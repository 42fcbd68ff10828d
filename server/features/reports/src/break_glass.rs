//! `break-glass`: the emergency accesses of the period, and older ones that still need a review or a rotation.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::Duration;

use keyward_api::break_glass::{Access, ReportRow, Rotation, SecretUse};
use keyward_break_glass::viewer::Viewer;
use keyward_break_glass::{Emergency, Secret, follow_up};
use keyward_core::authorization::secret::ReadMetadata;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::runtime::worker::Worker;
use keyward_kv::external::Fault;
use keyward_model::Id;
use keyward_secrets::store::SecretStore;
use keyward_secrets::store::credentials::Classifier;
use keyward_secrets::store::leaked::{Contents, Fingerprints, TextSearch};
use keyward_secrets::store::sweep::{self, Sweep};
use keyward_usage::Name;

use crate::output::{Encoded, Head};
use crate::selection::Selection;

/// The most secrets whose current version one report asks of external stores. The others are `unknown`.
const LOOKUPS_MAX: usize = 200;
/// The time for the search for credentials that other secrets serve.
const SEARCH_MAX: Duration = Duration::from_secs(10);

/// Credentials that their own secret no longer serves. They may have been moved or copied.
struct Withdrawn {
    /// The index of their row.
    row: usize,
    credentials: Fingerprints,
    /// The state of the rotation if they are still served.
    if_served: Option<Rotation>,
}

/// The current versions of secrets in external stores.
#[derive(Default)]
struct Lookups {
    current: HashMap<(Id, String), Option<u64>>,
    /// Mounts whose store has failed, and is not asked again.
    failed: HashSet<Id>,
    /// The number of versions that were compared with the current one.
    compared: usize,
}

pub(crate) async fn report(context: &Context<'_>, selection: &Selection<'_>) -> Result<Encoded, Refusal> {
    let viewer = Viewer::of(context)?;
    let mut lookups = Lookups::default();
    let mut rows = Vec::new();
    let mut withdrawn = Vec::new();
    let mut after = None;
    while !selection.is_empty() {
        let page = keyward_break_glass::page(selection.worker, after)?;
        for emergency in &page.emergencies {
            let access = viewer.describe(emergency)?;
            let is_listed = emergency.created >= selection.start() || !access.state.is_final();
            for (secret, used) in emergency.secrets.iter().zip(&access.secrets) {
                let is_settled = |rotation: Option<Rotation>| rotation.is_none_or(|it| it == Rotation::Done);
                if !is_listed && is_settled(used.rotation) {
                    continue;
                }
                let Some(name) = show(selection, &viewer, emergency, secret)? else { continue };

                let mut rotation = used.rotation;
                if rotation == Some(Rotation::Unknown)
                    && let Some(current) = lookups.current(selection, secret).await?
                {
                    rotation = follow_up::by_current_version(selection.worker, emergency, secret, current);

                    // A newer version may have kept the value that was read.
                    if rotation == Some(Rotation::Done) {
                        rotation = Box::pin(lookups.by_values(selection, emergency, secret)).await;
                    }
                }

                if is_listed && used.rotation == Some(Rotation::Done) {
                    for (number, credentials) in follow_up::credentials(selection.worker, secret)? {
                        let if_served = follow_up::by_current_version(selection.worker, emergency, secret, number);
                        withdrawn.push(Withdrawn { row: rows.len(), credentials, if_served });
                    }
                }

                rows.extend((is_listed || !is_settled(rotation)).then(|| row(&access, used, name, rotation)));
            }

            tokio::task::yield_now().await;
        }

        after = page.next;
        if after.is_none() {
            break;
        }
    }

    Box::pin(find_served(selection.worker, &withdrawn, &mut rows)).await?;

    selection.checked.set(rows.iter().map(|row| &row.secret).collect::<HashSet<_>>().len() as u64);
    let mut head = Head::new(selection);
    if rows.iter().any(|row| row.rotation == Some(Rotation::Unknown)) {
        head.note(
            "rotation `unknown`: a key has kept its value, the values could not be compared, or the store did not \
             tell its current version",
        );
    }

    let people = rows.iter().flat_map(|row| row.approvers.iter().chain(&row.reviewer).chain([&row.requester]));
    head.name_people(people.collect()).await?;
    head.encode(rows, |a, b| (&b.id, &a.secret).cmp(&(&a.id, &b.secret)))
}

/// Corrects the rows whose credentials another secret serves.
async fn find_served(worker: &Worker, withdrawn: &[Withdrawn], rows: &mut [ReportRow]) -> Result<(), Refusal> {
    let mut wanted = Fingerprints::default();
    let mut texts = TextSearch::default();
    for Withdrawn { credentials, .. } in withdrawn {
        wanted.distinctive.extend(&credentials.distinctive);
        texts.add(credentials);
    }
    if wanted.distinctive.is_empty() {
        return Ok(());
    }

    let classifier = Classifier::load(worker)?;
    let mut served = BTreeSet::new();
    let mut visit = |_: &str, contents: &Contents| {
        let copies = contents.copies(&wanted, &texts, &classifier);
        served.extend(copies.iter().filter(|copy| copy.is_served).flat_map(|copy| copy.parts.iter().copied()));
        !copies.is_empty()
    };
    let mut search = Sweep::default();
    let name = ("break-glass", &wanted.distinctive);
    search.all(sweep::Viewer::Server(worker), name, Some(SEARCH_MAX), &mut visit).await?;

    for Withdrawn { row, credentials, if_served } in withdrawn {
        let rotation = &mut rows[*row].rotation;
        if !credentials.distinctive.is_disjoint(&served) {
            *rotation = *if_served;
        } else if (search.is_cut || search.stores_left.is_some()) && *rotation == Some(Rotation::Done) {
            *rotation = Some(Rotation::Unknown);
        }
    }
    Ok(())
}

/// The name of a secret, if it is selected and the caller may see it or the access.
fn show(
    selection: &Selection<'_>,
    viewer: &Viewer<'_>,
    emergency: &Emergency,
    secret: &Secret,
) -> Result<Option<String>, Refusal> {
    if selection.has_other_owner(secret.mount, &secret.path)? {
        return Ok(None);
    }

    let requested = secret.name();
    let mount_path = requested.split_inclusive('/').next().unwrap_or_default();
    if let Some(name) = selection.show(&Name::new(secret.mount, mount_path, &secret.path), "")? {
        return Ok(Some(name));
    }

    // Without a right to the secret, its name is still shown to those who may see the access.
    let Some(mount) = selection.mount(secret.mount) else { return Ok(None) };
    if !selection.covers("", &secret.path) {
        return Ok(None);
    }
    Ok(viewer.sees(emergency)?.then(|| format!("{}{}", mount.path, secret.path)))
}

fn row(access: &Access, used: &SecretUse, secret: String, rotation: Option<Rotation>) -> ReportRow {
    ReportRow {
        id: access.id.clone(),
        created_at: access.created_at.clone(),
        requester: access.requester.clone(),
        secret,
        state: access.state,
        reads: used.uses.into(),
        approvers: access.approvals.iter().filter_map(|approval| approval.by.clone()).collect(),
        reviewer: access.review.as_ref().map(|review| review.by.clone()),
        outcome: access.review.as_ref().map(|review| review.outcome),
        rotation,
        ticket: access.ticket.as_ref().map(|ticket| ticket.id.clone()),
        reason: access.reason.clone(),
    }
}

impl Lookups {
    /// The state of the rotation of an external secret that has a newer version.
    async fn by_values(
        &mut self,
        selection: &Selection<'_>,
        emergency: &Emergency,
        secret: &Secret,
    ) -> Option<Rotation> {
        for number in follow_up::read_versions(secret) {
            self.compared += 1;
            if self.compared > LOOKUPS_MAX {
                return Some(Rotation::Unknown);
            }

            let Some(mount) = selection.mount(secret.mount) else {
                return Some(Rotation::Unknown);
            };
            let only = secret.key.as_slice();
            match SecretStore::keeps_an_external_credential(selection.caller, mount, &secret.path, number, only).await {
                Ok(false) => {}
                Ok(true) => return follow_up::by_current_version(selection.worker, emergency, secret, number),
                Err(_) => return Some(Rotation::Unknown),
            }
        }
        Some(Rotation::Done)
    }

    /// `None` unless the secret is in an external store that answers, and the caller may read its metadata.
    async fn current(&mut self, selection: &Selection<'_>, secret: &Secret) -> Result<Option<u64>, Refusal> {
        let key = (secret.mount, secret.path.clone());
        if let Some(known) = self.current.get(&key) {
            return Ok(*known);
        }

        let may_ask = self.current.len() < LOOKUPS_MAX && !self.failed.contains(&secret.mount);
        let Some(mount) = selection.mount(secret.mount).filter(|mount| may_ask && !mount.is_local()) else {
            return Ok(None);
        };
        let Some(readable) = selection.caller.try_authorize(mount, &secret.path, ReadMetadata)? else {
            return Ok(None);
        };

        let metadata = SecretStore::metadata(&readable).await;
        if metadata.as_ref().is_err_and(|refusal| *refusal != Refusal::from(Fault::Absent)) {
            self.failed.insert(secret.mount);
        }
        Ok(*self.current.entry(key).or_insert(metadata.ok().map(|metadata| metadata.current)))
    }
}
