//! Tests the services that tell a mount about revocations.

use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::Engine;
use keyward_core::pipeline::probe::Probe;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;

use super::role::Role;
use super::{KIND, crl_source, ocsp};
use crate::entries::{self, Entry as _};

pub(super) fn probes<'a>(context: &'a Context<'a>, mount: &'a Mount) -> Result<Vec<Probe<'a>>, Refusal> {
    let mut probes = crl_source::probes(context, mount)?;
    for (path, urls) in responders(context.worker, mount)?.into_iter().filter(|(_, urls)| !urls.is_empty()) {
        probes.push(Probe::new(mount, &path, async move {
            for url in &urls {
                ocsp::probe(context.worker, url).await?;
            }
            Ok::<(), String>(())
        }));
    }
    Ok(probes)
}

/// The paths of a mount's roles whose OCSP responders are named only in the certificates of clients.
///
/// # Errors
/// The server is sealed, or a row cannot be read.
pub fn unprobed(worker: &Worker, mount: &Mount) -> Result<Vec<String>, Refusal> {
    if Engine::of(mount).is_none_or(|engine| engine.kind != KIND) {
        return Ok(Vec::new());
    }
    let roles = responders(worker, mount)?.into_iter().filter(|(_, urls)| urls.is_empty());
    Ok(roles.map(|(path, _)| format!("{}{path}", mount.path)).collect())
}

/// The path of each role that uses OCSP, with the responders that it names.
fn responders(worker: &Worker, mount: &Mount) -> Result<Vec<(String, Vec<String>)>, Refusal> {
    let mut roles = Vec::new();
    for (name, role) in entries::all::<Role>(worker, mount)? {
        if role.ocsp.ocsp_enabled {
            let urls = role.ocsp.overrides().into_iter().map(str::to_owned).collect();
            roles.push((format!("{}/{name}", Role::FOLDER), urls));
        }
    }
    Ok(roles)
}
