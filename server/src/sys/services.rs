//! `sys/services`: probes the outside services of the tenant's mounts and issuers from this node.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use keyward_api::engines::Services;
use keyward_api::routes::engines::PROBE_SERVICES;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{Endpoint, Engine, Handler, SYS_READ};
use keyward_core::pipeline::probe::Probe;
use keyward_core::runtime::pause;
use keyward_core::tables::mounts::Mount;
use keyward_wire::response::ApiResponse;
use tokio::time::{Instant, timeout_at};

/// The time for all probes together, which is within the timeout of `doctor`.
const PROBE_TIME: Duration = Duration::from_secs(4);
/// Each probe holds a connection.
const CONCURRENT_PROBES: usize = 64;

/// The endpoint, below `sys/`.
pub static ENDPOINTS: &[Endpoint] = &[Endpoint {
    name: "sys.services",
    is_essential: true,
    handler: Handler::Async(|context, _| Box::pin(read(context))),
    ..SYS_READ.serving(&PROBE_SERVICES)
}];

async fn read(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    pause::ensure_resumed(context.worker)?;
    let tables = context.worker.tables()?;
    let deadline = Instant::now() + PROBE_TIME;

    let mut all = keyward_auth::external::probes(context.worker)?;
    let mut unprobed = Vec::new();
    let mut unchecked = Vec::new();
    for mount in tables.mounts.iter().filter(|mount| mount.closed.is_none()) {
        all.extend(probes(context, mount).unwrap_or_else(|refusal| vec![Probe::new(mount, "", ready(Err(refusal)))]));
        // The line above reports an unreadable role or configuration.
        unprobed.extend(keyward_auth::cert::unprobed(context.worker, mount).unwrap_or_default());
        unchecked.extend(keyward_auth::ldap::unchecked(context.worker, mount).unwrap_or_default());
    }

    let calls = all.into_iter().map(|Probe { path, call }| async move { (path, timeout_at(deadline, call).await) });
    let results: Vec<_> = stream::iter(calls).buffer_unordered(CONCURRENT_PROBES).collect().await;
    let mut services = Services { working: Vec::new(), failing: BTreeMap::new(), unprobed, unchecked };
    for (path, result) in results {
        if let Err(cause) = result.unwrap_or_else(|_| Err(format!("no answer in {} seconds", PROBE_TIME.as_secs()))) {
            services.failing.insert(path, cause);
        } else {
            services.working.push(path);
        }
    }

    services.working.sort_unstable();
    respond(&PROBE_SERVICES, &services)
}

fn probes<'a>(context: &'a Context<'a>, mount: &'a Arc<Mount>) -> Result<Vec<Probe<'a>>, Refusal> {
    let Some(engine) = Engine::of(mount) else { return Ok(Vec::new()) };
    let Some(store) = engine.external_store else {
        return engine.probes.map_or(Ok(Vec::new()), |probes| probes(context, mount));
    };
    Ok(vec![Probe::new(mount, "", async move {
        let shown = (store.describe)(context, mount).await.map_err(|refusal| refusal.to_string())?;
        shown.state.error.map_or(Ok(()), Err)
    })])
}
