//! `sys/engines`: the declarations of the engines, and the places where rules do not reach them yet.
//!
//! Rules are Keyward's own policy documents, as opposed to Vault's ACL policies. An uncovered mount is one that they do
//! not reach in full: its engine predates them, and it was neither made with all rules nor has opted in with the option
//! `rules=all`.

mod permits;

use keyward_api::engines::{Engines, Login, UncoveredMount, UnmatchedPermit};
use keyward_api::routes::engines::GET_ENGINES;
use keyward_api::routes::tenants::LIST_TENANTS;
use keyward_cedar::ResolvedResource;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{Endpoint, Guard, Handler, SYS_READ};
use keyward_core::pipeline::registry::Registry;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::Tables;
use keyward_core::tables::engine::MountPoint;
use keyward_core::tables::mounts::MountTable;
use keyward_core::tables::resources::Resources;
use keyward_policy::Operation;
use keyward_wire::response::ApiResponse;

/// Every token may read the declarations, which depend only on the release.
pub static ENDPOINTS: &[Endpoint] = &[Endpoint {
    name: "sys.engines",
    guard: Guard::Authenticated,
    handler: Handler::Async(|context, _| Box::pin(read(context))),
    ..SYS_READ.serving(&GET_ENGINES)
}];

async fn read(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let worker = context.worker;
    let rights = context.rights()?;
    let tables = worker.tables()?;
    let mut engines = declarations(Registry::of(&worker.app));
    engines.pki_url = worker.app.config.listeners.iter().find_map(|listen| listen.pki_url.clone());
    let may_read = |path: &str| rights.allows(Operation::Read, path);

    // The token of `keyward doctor` reads the metrics, and so learns that there are such mounts.
    if may_read("sys/mounts") || may_read("sys/metrics") {
        let has_controls = has_controls(worker) || !tables.rules.documents.is_empty();
        engines.uncovered_mounts = uncovered(&tables.mounts, has_controls, None, may_read("sys/mounts"));
    }

    if worker.app.tenant().is_default() && may_read("sys/metrics") {
        engines
            .uncovered_mounts
            .extend(of_tenants(worker, rights.allows(Operation::List, LIST_TENANTS.declaration.path)).await?);
    }

    if may_read("sys/authz/policies") {
        engines.misread_documents = misread_documents(&tables);
        engines.unmatched_permits = permits::unmatched(worker, &tables).await?;
        engines.unmatched_names = keyward_rules::unmatched_names(worker).await?;
    } else if may_read("sys/metrics") {
        if !permits::unmatched(worker, &tables).await?.is_empty() {
            engines.unmatched_permits.push(UnmatchedPermit::default());
        }
        if !keyward_rules::unmatched_names(worker).await?.is_empty() {
            engines.unmatched_names.push("a rule names nobody; `read` on sys/authz/policies shows which".into());
        }
    }

    let settings = keyward_approvals::Settings::of(worker)?;
    let reads_settings = may_read(keyward_api::routes::approvals::GET_APPROVAL_SETTINGS.declaration.path);
    engines.unguarded_memberships = reads_settings && settings.is_on() && !settings.guards_memberships();

    if settings.is_on() && (reads_settings || may_read("sys/metrics")) {
        engines.root_tokens = keyward_approvals::root_tokens::live(worker).await?;
        if !rights.allows(Operation::List, "auth/token/accessors/") {
            engines.root_tokens.truncate(1);
            engines.root_tokens.iter_mut().for_each(String::clear);
        }
    }

    respond(&GET_ENGINES, &engines)
}

fn declarations(registry: &Registry) -> Engines {
    let mut engines = Engines::default();
    for engine in registry.engines {
        if engine.mount_point == MountPoint::Secrets {
            engines.secrets.insert(engine.kind.into(), engine.resources.map(Resources::describe));
        } else if engine.mount_point == MountPoint::Auth {
            let logins = engine.login.iter();
            let logins =
                logins.map(|it| Login { path: it.pattern.into(), form: format!("{:?}", it.form).to_lowercase() });
            engines.auth.insert(engine.kind.into(), logins.collect());
        }
    }

    engines
}

fn has_controls(worker: &Worker) -> bool {
    worker.app.config.enforcement.strict || worker.app.config.enforcement.pdp_url.is_some()
}

/// Every tenant has an identity mount, so mounts of credentials are listed only if there is a control that they escape.
fn uncovered(mounts: &MountTable, has_controls: bool, tenant: Option<&str>, with_paths: bool) -> Vec<UncoveredMount> {
    let paths = mounts
        .iter()
        .filter(|it| it.is_uncovered() || (has_controls && it.predates_rules()))
        .map(|it| if with_paths { it.path.as_str() } else { "" });
    paths.map(|path| UncoveredMount { tenant: tenant.map(str::to_owned), path: path.to_owned() }).collect()
}

/// Loads no tenant, and leaves out the paths, which belong to the tenants.
async fn of_tenants(worker: &Worker, with_names: bool) -> Result<Vec<UncoveredMount>, Refusal> {
    let mut found = Vec::new();
    super::tenants::each(worker, |record, keys, reader| {
        let name = if with_names { record.tenant.name() } else { "" };
        found.extend(uncovered(&MountTable::load(keys, reader, &worker.app)?, has_controls(worker), Some(name), false));
        Ok(())
    })
    .await?;
    Ok(found)
}

/// A stored document keeps its meaning, also if rules did not reach the mount when it was written.
fn misread_documents(tables: &Tables) -> Vec<String> {
    let is_misread = |reading: &ResolvedResource| {
        tables.mounts.resolve(&reading.given).is_some_and(|(mount, _)| {
            mount.resources().is_some_and(|it| it.predates_rules && !reading.read_as.starts_with(it.scheme))
        })
    };
    let documents = tables.rules.documents.iter();
    let misread =
        documents.filter(|(_, it)| it.rules.iter().flat_map(|rules| rules.resolved_resources()).any(is_misread));
    misread.map(|(name, _)| name.clone()).collect()
}
