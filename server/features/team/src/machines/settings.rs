//! Reads a machine's login back as the settings with which it would be added. It checks no right.

use std::sync::Arc;

use keyward_api::team::NewMachine;
use keyward_auth::jwt::job;
use keyward_core::error::Refusal;
use keyward_core::pipeline::names::{Login, Party};
use keyward_core::pipeline::subject::auth_mount_name;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::{self, Mount};
use keyward_state::Draft;
use serde_json::Value;

use super::ci::{DEFAULT_BRANCH, System};

/// Other bound claims for the role of a job.
pub(crate) struct ClaimsChange {
    pub(crate) mount: Arc<Mount>,
    pub(crate) role: String,
    pub(crate) before: Value,
    pub(crate) after: Value,
}

/// The name and the settings of the login, without those that are the default. `None` if `machine add` makes no such
/// login, or the role of a job is gone.
pub(crate) fn of(worker: &Worker, party: &Party) -> Result<Option<NewMachine>, Refusal> {
    for login in &party.logins {
        let mut machine = NewMachine { name: party.name.clone(), ..NewMachine::default() };
        let mut usual_mount = login.mount.type_name().to_owned();
        match login.mount.type_name() {
            "approle" => {}
            "kubernetes" if login.alias.as_ref().is_some_and(|alias| alias.contains('/')) => {
                machine.kubernetes.clone_from(&login.alias);
            }
            "jwt" => {
                let Some(system) = read_job(worker, login, &mut machine)? else { continue };
                usual_mount = system.usual_mount(&party.name);
            }
            _ => continue,
        }

        machine.mount = Some(auth_mount_name(&login.mount).to_owned()).filter(|path| *path != usual_mount);
        return Ok(Some(machine));
    }
    Ok(None)
}

/// Whether two settings admit the same project or service account. The branch, the mount and a cluster do not count.
pub(super) fn is_same_caller(one: &NewMachine, other: &NewMachine) -> bool {
    let system = if one.github.is_some() { System::GitHub } else { System::GitLab };
    let [issuer, other_issuer] = [one, other].map(|it| it.issuer.as_deref().unwrap_or(system.issuer()));

    one.github == other.github
        && one.gitlab == other.gitlab
        && one.kubernetes == other.kubernetes
        && one.id == other.id
        && one.pull_requests == other.pull_requests
        && (issuer == other_issuer || one.kubernetes.is_some())
}

/// Writes the new claims of a role. Returns whether it still had those with which they were compared.
pub(crate) fn set_claims(draft: &mut Draft<'_>, change: &ClaimsChange) -> Result<bool, Refusal> {
    mounts::ensure_unchanged(draft, &change.mount)?;
    let mut is_current = false;
    job::change_claims(draft, change.mount.id, &change.role, |claims| {
        is_current = std::mem::replace(claims, change.after.clone()) == change.before;
    })?;
    Ok(is_current)
}

fn read_job(worker: &Worker, login: &Login, machine: &mut NewMachine) -> Result<Option<System>, Refusal> {
    let Some(name) = &login.role else { return Ok(None) };
    let Some(role) = job::find(worker, login.mount.id, name)? else { return Ok(None) };
    let Some(system) = System::with_id_claim(&role.user_claim) else { return Ok(None) };

    let claim = |name: &str| role.claims[name].as_str();
    let reference = claim("ref").map(|it| it.strip_prefix("refs/heads/").unwrap_or(it));
    machine.pull_requests = system.admits_pull_requests(&role.claims);
    let (Some(project), Some(id)) = (claim(system.name_claim()), claim(system.id_claim())) else { return Ok(None) };
    if reference.is_none() && !machine.pull_requests {
        return Ok(None);
    }

    match system {
        System::GitHub => machine.github = Some(project.to_owned()),
        System::GitLab => machine.gitlab = Some(project.to_owned()),
    }
    machine.id = Some(id.to_owned());
    machine.branch = reference.filter(|branch| *branch != DEFAULT_BRANCH).map(str::to_owned);
    machine.issuer = Some(role.issuer).filter(|issuer| issuer != system.issuer());
    machine.issuer_ca = Some(role.issuer_ca).filter(|pem| !pem.is_empty());
    Ok(Some(system))
}
