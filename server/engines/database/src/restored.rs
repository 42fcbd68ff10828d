//! `sys/database-passwords`: finds the passwords whose last change was lost in a restore or a recovery.

use std::collections::HashSet;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use keyward_api::backup::{PasswordCheck, PasswordFault};
use keyward_api::routes::engines::CHECK_DATABASE_PASSWORDS;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{Endpoint, Handler, RunsOn};
use keyward_core::rows::folder;
use keyward_core::runtime::pause::{self, Restored};
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::MountTable;
use keyward_model::Id;
use keyward_sql::{Error, ErrorKind};
use keyward_state::tenant::directory;
use keyward_wire::response::ApiResponse;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, timeout};

use crate::connection::CONNECTIONS;
use crate::static_roles::STATIC_ROLES;
use crate::{KIND, pool, static_roles};

/// A request starts logins for this long. With [`LOGIN_TIMEOUT`], it ends within the timeout of `doctor`.
const START_PERIOD: Duration = Duration::from_millis(1500);
const LOGIN_TIMEOUT: Duration = Duration::from_secs(3);
const CONCURRENT_LOGINS: usize = 16;

/// The endpoint, below `sys/`.
pub static ENDPOINTS: &[Endpoint] = &[Endpoint {
    name: "sys.database-passwords",
    runs_on: RunsOn::Leader,
    handler: Handler::Async(|context, _| Box::pin(read(context))),
    ..crate::endpoints::reads("database passwords").serving(&CHECK_DATABASE_PASSWORDS)
}];

/// The paths and tenants whose passwords have worked on this node, so that monitoring does not log in again and again.
#[derive(Default)]
struct Confirmed(Mutex<HashSet<String>>);

impl NodeState for Confirmed {
    fn on_snapshot(&self) {
        self.0.lock().clear();
    }
}

fn confirmed(worker: &Worker) -> MutexGuard<'_, HashSet<String>> {
    worker.app.state::<Confirmed>().0.lock()
}

async fn read(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let worker = context.worker;
    let until = Instant::now() + START_PERIOD;
    let may_lack_writes =
        Restored::load(worker.reader())?.is_some() || keyward_peers::rows::has_predecessor(worker.reader())?;
    if !may_lack_writes || pause::is_paused(worker)? {
        return respond(&CHECK_DATABASE_PASSWORDS, &PasswordCheck::default());
    }

    let mut result = check(worker, until).await?;
    let is_operator = std::ptr::eq(worker.app.default_tenant(), &*worker.app);
    let mut tenants = if is_operator { directory::names(&*context.keys()?, worker.reader())? } else { Vec::new() };
    tenants.retain(|name| !confirmed(worker).contains(name));

    for name in tenants {
        if Instant::now() >= until {
            result.remaining += 1;
        } else if let Some(tenant) = worker.for_tenant(&name)?.filter(|tenant| tenant.ensure_tenant_active().is_ok()) {
            let PasswordCheck { faults, remaining } = check(&tenant, until).await?;
            result.remaining += remaining;
            if !faults.is_empty() {
                // The operator does not see a tenant's paths.
                result.faults.push(PasswordFault {
                    subject: format!("tenant {name}"),
                    is_refused: faults.iter().any(|fault| fault.is_refused),
                    cause: format!("failed logins: {}", faults.len()),
                    repair: format!("keyward read -namespace={name} sys/database-passwords    # as its administrator"),
                });
            } else if remaining == 0 {
                confirmed(worker).insert(name);
            }
        }
    }

    respond(&CHECK_DATABASE_PASSWORDS, &result)
}

async fn check(worker: &Worker, until: Instant) -> Result<PasswordCheck, Refusal> {
    let mounts = MountTable::load(&*worker.app.barrier.keyring()?, worker.reader(), &worker.app)?;
    let mut accounts = Vec::new();
    for mount in mounts.iter().filter(|mount| mount.kind == KIND && mount.is_local()) {
        for folder in [CONNECTIONS.name, STATIC_ROLES.name] {
            let names = folder::names(worker, mount.id, folder)?.into_iter();
            accounts.extend(names.map(|name| (format!("{}{folder}/{name}", mount.path), mount, folder, name)));
        }
    }

    accounts.retain(|(path, ..)| !confirmed(worker).contains(path));
    let mut result = PasswordCheck { faults: Vec::new(), remaining: accounts.len() };
    let logins = accounts.iter().take_while(|_| Instant::now() < until).map(|account| async move {
        let (_, mount, folder, name) = account;
        (account, timeout(LOGIN_TIMEOUT, log_in(worker, mount.id, folder, name)).await)
    });

    let mut logins = stream::iter(logins).buffer_unordered(CONCURRENT_LOGINS);
    while let Some(((path, mount, folder, name), login)) = logins.next().await {
        result.remaining -= 1;
        let (is_refused, cause) = match login {
            Ok(Ok(Ok(()))) => {
                confirmed(worker).insert(path.clone());
                continue;
            }
            Ok(Ok(Err(error))) => (error.kind == ErrorKind::LoginRefused, error.message),
            Ok(Err(refusal)) => (false, refusal.to_string()),
            Err(_) => (false, "the database did not answer in time".to_owned()),
        };

        let repair = match (is_refused, *folder == STATIC_ROLES.name) {
            (false, _) => "keyward doctor    # once the database is reachable".to_owned(),
            (true, true) => {
                format!("keyward write {}rotate-role/{name} force=true", mount.path)
            }
            (true, false) => {
                format!("keyward write {path} password=-    # a new one that you have set in the database")
            }
        };
        result.faults.push(PasswordFault { subject: path.clone(), is_refused, cause, repair });
    }

    // A connection must be repaired before its roles.
    result.faults.sort_unstable_by(|one, other| one.subject.cmp(&other.subject));
    Ok(result)
}

async fn log_in(worker: &Worker, mount: Id, folder: &str, name: &str) -> Result<Result<(), Error>, Refusal> {
    if folder == STATIC_ROLES.name {
        return static_roles::test_current(worker, mount, name).await;
    }
    let Some(connection) = CONNECTIONS.parsed(worker, mount, name)? else { return Ok(Ok(())) };
    Ok(pool::log_in(worker, &connection).await.map(drop))
}
