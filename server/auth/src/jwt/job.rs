//! The settings of a role that say which CI jobs it admits. These functions check no right.

use keyward_core::error::Refusal;
use keyward_core::rows::folder::Folder;
use keyward_core::runtime::worker::Worker;
use keyward_model::Id;
use keyward_state::Draft;
use serde_json::{Value, json};

use super::config::Config;
use super::role::Role;
use crate::entries::{self, Entry as _};

/// A role, with the issuer of its mount. None of this is secret.
pub struct JobRole {
    /// The claim that is the alias.
    pub user_claim: String,
    /// The bound claims.
    pub claims: Value,
    /// The URL at which the issuer's keys are discovered.
    pub issuer: String,
    /// The CA of that URL, in PEM; empty for the system's.
    pub issuer_ca: String,
}

/// Reads a role; `None` if it or the configuration is missing.
///
/// # Errors
/// A row cannot be read.
pub fn find(worker: &Worker, mount: Id, name: &str) -> Result<Option<JobRole>, Refusal> {
    let Some(role) = Folder::<Role>::TOP.find(worker, mount, &path(name))? else { return Ok(None) };
    let Some(config) = Folder::<Config>::TOP.find(worker, mount, entries::CONFIG)? else { return Ok(None) };

    Ok(Some(JobRole {
        user_claim: role.user_claim,
        claims: json!(role.bound_claims),
        issuer: config.public.oidc_discovery_url,
        issuer_ca: config.public.oidc_discovery_ca_pem,
    }))
}

/// Changes the bound claims of a role.
///
/// # Errors
/// The role is gone, or a row cannot be read.
pub fn change_claims(
    draft: &mut Draft<'_>,
    mount: Id,
    name: &str,
    change: impl FnOnce(&mut Value),
) -> Result<(), Refusal> {
    let mut role: Role = entries::get(draft, mount, &path(name))?.ok_or(Refusal::Absent)?;
    let mut claims = json!(role.bound_claims);
    change(&mut claims);
    role.bound_claims = serde_json::from_value(claims).map_err(Refusal::internal)?;
    entries::put(draft, mount, &path(name), &role)
}

fn path(name: &str) -> String {
    format!("{}/{}", Role::FOLDER, name.to_lowercase())
}
