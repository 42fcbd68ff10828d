//! Secrets engines, and the health and migration of their external stores.

use askama::Template;
use futures_util::future::join_all;
use keyward_api::migration::{MigrationState, MigrationStatus};
use keyward_api::mounts::{MountEntry, MountTable, StoreInfo};
use keyward_api::routes::engines::{GET_MIGRATION, GET_STORE};
use keyward_api::routes::tenants::LIST_TENANTS;
use keyward_model::OrderBy as _;
use serde_json::json;

use super::{call_if, or_dash};
use crate::call::{Call, Failure};
use crate::context::Context;
use crate::pages::manage::form::Receipt;
use crate::pages::manage::mount_warning;
use crate::reply::{Outcome, Page, Reply};
use crate::view::{Command, Count, Link, Time};

/// Mounts on a page. Each costs up to three calls.
const MOUNTS_PER_PAGE: usize = 50;
/// Findings of a migration that are shown.
const MIGRATION_NOTES_MAX: usize = 5;
const MOUNTS: &str = "sys/mounts";

#[derive(Template)]
#[template(path = "cluster/mounts.html")]
struct Mounts {
    rows: Vec<Mount>,
    /// Whether these are all mounts, and not only those in which the person has a right.
    is_complete: bool,
    may_enable: bool,
    sees_tenants: bool,
    /// `None` in a tenant, which can have no external store.
    stores: Option<Link>,
    next: Option<Link>,
}

struct Mount {
    path: String,
    entry: MountEntry,
}

impl Mount {
    fn is_kv(&self) -> bool {
        self.entry.kind.as_deref() == Some("kv")
    }

    fn engine(&self) -> String {
        match self.entry.version() {
            version if self.is_kv() => format!("KV version {}", version.unwrap_or("1")),
            _ => or_dash(self.entry.kind.as_ref()),
        }
    }
}

/// The mounts from the parameter `after` on, with one more than fit the page, and whether the person may see all.
async fn list(context: &Context) -> Result<(Vec<Mount>, bool), Failure> {
    let is_complete = context.may("read", MOUNTS).await;
    let table: MountTable = if is_complete {
        context.data(Call::get(MOUNTS)).await?
    } else {
        keyward_api::parse(&context.visible_mounts("secret").await?)?
    };
    let later = table.0.into_iter().filter(|(path, _)| path.as_str() > context.param("after"));
    let mut mounts: Vec<_> = later.map(|(path, entry)| Mount { path, entry }).collect();
    mounts.order_by(|a, b| a.path.cmp(&b.path));
    mounts.truncate(MOUNTS_PER_PAGE + 1);
    Ok((mounts, is_complete))
}

pub(super) async fn page(context: &Context) -> Outcome {
    let (mut rows, is_complete) = list(context).await?;
    let has_more = rows.len() > MOUNTS_PER_PAGE;
    rows.truncate(MOUNTS_PER_PAGE);
    let next = context.next_page(rows.last().filter(|_| has_more).map(|last| &last.path));
    let [may_enable, sees_tenants] =
        context.permits([("update", "sys/mounts/secret"), ("list", LIST_TENANTS.declaration.path)]).await;
    let stores = Link::to("mount-stores").with("after", context.param("after"));
    let stores = context.tenant().is_empty().then_some(stores);
    let title = if stores.is_some() { "Mounts and stores" } else { "Mounts" };
    let view = Mounts { rows, is_complete, may_enable, sees_tenants, stores, next };
    Ok(Page::new(title, &view)?.command(Command::new("secrets list")).reply())
}

pub(super) async fn enable(context: &Context) -> Outcome {
    let path = context.typed("path").trim_matches('/');
    if path.is_empty() {
        return Err(Failure::invalid("The mount needs a path."));
    }

    // These would change the settings of an existing mount.
    if path.rsplit_once('/').is_some_and(|(_, last)| matches!(last, "tune" | "store" | "migration")) {
        return Err(Failure::invalid("The path of a mount cannot end in /tune, /store or /migration."));
    }

    let body = json!({"type": "kv", "options": {"version": "2"}, "description": context.typed("description")});
    context.send(Call::post(MOUNTS).path(path).body(body)).await?;

    let next = Link::folder(format!("{path}/"));
    let notice = format!("The mount {path}/ is enabled.");
    let Some(warning) = mount_warning(path) else { return Ok(Reply::done(next, notice)) };
    let mut receipt = Receipt::new(notice, next);
    receipt.warnings.push(warning);
    Reply::fragment(&receipt)
}

#[derive(Template)]
#[template(path = "cluster/stores.html")]
struct Stores {
    stores: Vec<Store>,
}

struct Store {
    mount: String,
    /// `None` once a migration has switched the mount to Keyward.
    info: Option<Result<StoreInfo, Failure>>,
    /// `None` if there is no migration.
    migration: Option<Result<MigrationStatus, Failure>>,
}

impl Store {
    fn name(&self) -> &str {
        self.mount.trim_end_matches('/')
    }

    fn info_path(&self) -> String {
        GET_STORE.at([self.name()], &()).request.path()
    }

    fn migration_path(&self) -> String {
        GET_MIGRATION.at([self.name()], &()).request.path()
    }

    /// The command for the step after the migration's present state.
    fn next_step(&self) -> Option<Command> {
        let step = match self.migration.as_ref()?.as_ref().ok()?.state {
            MigrationState::Copied => "migrate verify",
            MigrationState::Verified => "migrate switch",
            MigrationState::Switched => "migrate finish",
            _ => return None,
        };
        Some(Command::new(step).arg(&self.mount))
    }
}

pub(super) async fn stores(context: &Context) -> Outcome {
    let (mounts, _) = list(context).await?;
    let mut asked = Vec::new();
    for mount in mounts.iter().take(MOUNTS_PER_PAGE) {
        if mount.is_kv() || mount.entry.provider.is_some() {
            asked.push(store(context, mount));
        }
    }
    let mut stores = join_all(asked).await;
    stores.retain(|store| store.info.is_some() || matches!(store.migration, Some(Ok(_))));
    Reply::fragment(&Stores { stores })
}

async fn store(context: &Context, mount: &Mount) -> Store {
    let mut store = Store { mount: mount.path.clone(), info: None, migration: None };
    let info = store.info_path();
    let migration = store.migration_path();
    let [may_read_info, may_read_migration] = context.permits([("read", &info), ("read", &migration)]).await;
    if mount.entry.provider.is_some() {
        store.info = Some(call_if(context, may_read_info, GET_STORE.at([store.name()], &())).await);
    }

    if mount.is_kv() {
        let status = call_if(context, may_read_migration, GET_MIGRATION.at([store.name()], &())).await;
        store.migration =
            Some(status).filter(|status| !matches!(status, Ok(status) if status.state == MigrationState::None));
    }

    store
}
