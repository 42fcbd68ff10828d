//! Ends the pause, unless the cluster from which the data came is evidently alive.

use keyward_api::outcome::{Finding, HarmKind};
use keyward_api::restore::Resumed;
use keyward_api::routes::backups::RESUME_CLUSTER;
use keyward_cluster::relocation;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::runtime::app::App;
use keyward_core::runtime::pause::{Pause, Restored};
use keyward_state::Draft;
use keyward_wire::response::ApiResponse;

use crate::second_cluster::Search;
use crate::status::BackupStatus;

/// `sys/resume`.
pub(super) async fn resume(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let request = context.input(&RESUME_CLUSTER)?;
    let app = &context.worker.app;
    if !relocation::await_arrival(app).await {
        return Err(Refusal::unavailable("the move of this cluster is not complete yet; try again"));
    }

    let restored = Restored::load(context.reader())?.filter(|restored| restored.paused);
    let pause = Pause::load(context.reader())?;
    let Some(began) = restored.map(|restored| restored.at).max(pause.as_ref().map(|pause| pause.since)) else {
        return respond(&RESUME_CLUSTER, &Resumed { was_paused: false });
    };

    let now = app.barrier.now();
    let cluster = BackupStatus::load(context.reader())?.cluster;
    if request.check_original && !request.force.covers(HarmKind::InUse) {
        // A running cluster stores a backup in each interval.
        let since = now.plus_seconds(-2 * i64::from(app.config.backup.interval_s)).max(began);
        let mut search = Search::new(context.worker, cluster)?;
        if let Some(pause) = pause.filter(|pause| !pause.former_addresses.is_empty()) {
            search.add_move(context.worker, pause.former_addresses).await;
        }
        let found = match search.ask_nodes().await {
            None => search.read_destinations(app, since).await.into_iter().next(),
            found => found,
        };

        if let Some(found) = found {
            let text = "resumed, this cluster would drop database accounts and rotate passwords that the original's clients use";
            let remedy = format!(
                "the original cluster {found}; this one stays paused\n\
                 a remaining node or replica may have later writes: stop it, and see `keyward operator recover -check`\n\
                 if the original is stopped for good, or this copy cannot reach those systems: \
                 keyward operator resume -force"
            );
            Refusal::unless_accepted(&request.force, vec![Finding::new(HarmKind::InUse, text).remedy(remedy)])?;
        }
    }

    let decide = |draft: &mut Draft<'_>| {
        BackupStatus::change(draft, cluster, |status| status.alone_since = now)?;
        if let Some(restored) = restored {
            Restored { paused: false, ..restored }.put(draft)?;
        }
        Pause::end(draft)
    };
    context.write_with_response(decide, |()| respond(&RESUME_CLUSTER, &Resumed { was_paused: true })).await
}

/// The addresses at which a restored copy may find this node. A single node has no member row that would say so.
pub(crate) fn own_addresses(app: &App) -> Vec<String> {
    let listen = &app.config.listen;
    if app.config.cluster.api_address.is_some() || !listen.address.ip().is_unspecified() {
        return vec![app.address()];
    }

    // A node has the name of its host by default.
    let hosts = listen.names.iter().map(String::as_str).chain([app.cluster.name(), "localhost"]);
    let scheme = if app.address().starts_with("http:") { "http" } else { "https" };
    hosts.map(|host| format!("{scheme}://{host}:{}", listen.address.port())).collect()
}
